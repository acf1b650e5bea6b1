//! Items, and the pages of queries and scans.

use crate::fake::{Action, Cluster, table_row};
use crate::{fill, full_range, item, key, number, plain, text};
use evenkeel_client_core::{
    Change, Consistency, Error, KeyHint, Query, RangeRequest, SortCondition, WriteOptions,
};
use evenkeel_model::key::encode_key;
use evenkeel_model::{Attributes, KeyType, KeyValue, Number, encode_item};
use evenkeel_wire::{Kind, RefusalCode};

#[tokio::test]
async fn items_are_written_read_and_deleted() {
    let (_cluster, client) = plain().await;
    assert_eq!(client.get("plain", key("a")).await, Ok(None));
    client.put("plain", item("a", 1)).await.unwrap();
    assert_eq!(client.get("plain", key("a")).await, Ok(Some(item("a", 1))));
    let table = client.table("plain").await.unwrap();
    let encoded = encode_key(&KeyValue::S("a".to_owned()), None);
    let old = client.put_encoded(&table, &encoded, &encode_item(&item("a", 2)), true).await.unwrap().unwrap();
    assert_eq!(old.view().unwrap().to_attributes(), item("a", 1));
    let old = client.delete_encoded(&table, &encoded, true).await.unwrap().unwrap();
    assert_eq!(old.view().unwrap().to_attributes(), item("a", 2));
    client.delete("plain", key("a")).await.unwrap();
    assert_eq!(client.get("plain", key("a")).await, Ok(None));
}

#[tokio::test]
async fn a_reported_size_is_never_mistaken_for_an_item() {
    let (_cluster, client) = plain().await;
    let table = client.table("plain").await.unwrap();
    let encoded = encode_key(&KeyValue::S("a".to_owned()), None);
    let large = item("a", 123_456_789);
    let small = item("a", 1);
    let large_bytes = large.size_bytes() as u64;
    let small_bytes = small.size_bytes() as u64;
    let large = encode_item(&large);
    let small = encode_item(&small);
    let cases = [
        (Change::Put(&small), false, small_bytes),
        (Change::Put(&large), false, large_bytes),
        (Change::Put(&small), true, large_bytes),
        (Change::Delete, false, small_bytes),
        (Change::Delete, true, 0),
    ];
    for (change, return_old, bytes) in cases {
        let options = WriteOptions { return_old: return_old.into(), ..WriteOptions::default() };
        let written = client.write_encoded(&table, &encoded, change, options).await.unwrap();
        assert_eq!(written.old.is_some(), return_old && bytes > 0, "{change:?}");
        assert_eq!((written.new, written.charged_bytes), (None, Some(bytes)), "{change:?}");
    }
}

#[tokio::test]
async fn operations_are_timed_by_kind_with_their_retries() {
    let (cluster, client) = plain().await;
    cluster.next(Kind::Put, Action::Refuse(RefusalCode::Overloaded));
    client.put("plain", item("a", 1)).await.unwrap();
    client.get("plain", key("a")).await.unwrap();
    client.get("plain", key("b")).await.unwrap();
    client.scan("plain", None, None).await.unwrap();
    cluster.next(Kind::Delete, Action::Refuse(RefusalCode::Forbidden));
    client.delete("plain", key("a")).await.unwrap_err();
    let stats: Vec<_> = client.latencies().iter().map(|stats| (stats.operation, stats.count)).collect();
    assert_eq!(stats, [("get", 2), ("put", 1), ("delete", 1), ("range", 1)]);
    assert!(client.latencies().iter().all(|stats| stats.p50 <= stats.p999 && stats.p999 <= stats.max));
}

#[tokio::test]
async fn invalid_requests_are_rejected_before_sending() {
    let (cluster, client) = plain().await;
    let nameless = Attributes::from_iter([("v", number(1))]);
    assert!(matches!(client.put("plain", nameless.clone()).await, Err(Error::Invalid { .. })));
    assert!(matches!(client.get("plain", nameless.clone()).await, Err(Error::Invalid { .. })));
    assert!(matches!(client.delete("plain", nameless).await, Err(Error::Invalid { .. })));
    assert_eq!(cluster.seen(Kind::Put) + cluster.seen(Kind::Get) + cluster.seen(Kind::Delete), 0);
}

#[tokio::test]
async fn a_scan_visits_every_item_of_every_partition_once() {
    let cluster = Cluster::start(2).with_table("spread", 5);
    let client = cluster.client().await;
    fill(&client, "spread", 40).await;
    for limit in [None, Some(1), Some(7), Some(40), Some(41)] {
        let mut values = Vec::new();
        let mut after = None;
        loop {
            let page = client.scan("spread", limit, after.as_ref()).await.unwrap();
            assert!(page.items.len() <= limit.unwrap_or(u32::MAX) as usize);
            values.extend(page.items.iter().map(|item| item.get("v").unwrap().clone()));
            match page.after {
                Some(key) => after = Some(key),
                None => break,
            }
        }
        assert_eq!(values.len(), 40, "limit {limit:?}");
        assert!((0..40).all(|at| values.contains(&number(at))), "limit {limit:?}");
    }
    let table = client.table("spread").await.unwrap();
    assert_eq!(client.table_counts(&table).await.unwrap().0, 40);
}

#[tokio::test]
async fn a_range_walks_partitions_in_key_order_and_says_whether_it_ended() {
    let cluster = Cluster::start(2).with_table("spread", 4);
    let client = cluster.client().await;
    let table = client.table("spread").await.unwrap();
    fill(&client, "spread", 30).await;
    let mut keys: Vec<Vec<u8>> =
        (0..30).map(|at| encode_key(&KeyValue::S(format!("key {at}")), None)).collect();
    keys.sort();
    let size = item("key 00", 10).size_bytes() as u32;
    for reverse in [false, true] {
        let whole = RangeRequest { reverse, ..full_range(1000) };
        let inner = RangeRequest { lower: keys[3].clone(), upper: Some(keys[27].clone()), ..whole.clone() };
        let cases = [
            (whole.clone(), 0..30, false),
            (RangeRequest { items_max: 30, ..whole.clone() }, 0..30, true),
            (RangeRequest { items_max: 11, ..whole.clone() }, 0..11, true),
            (RangeRequest { bytes_max: 1, ..whole.clone() }, 0..1, true),
            (inner.clone(), 3..27, false),
            (RangeRequest { items_max: 5, ..inner.clone() }, 3..8, true),
            (RangeRequest { upper: Some(keys[3].clone()), ..inner.clone() }, 3..3, false),
        ];
        for (request, expected, more) in cases {
            let page = client.range_encoded(&table, &request).await.unwrap();
            let found: Vec<&[u8]> = page.rows().map(|(key, _)| key).collect();
            let mut expected: Vec<&[u8]> = keys[expected].iter().map(Vec::as_slice).collect();
            if reverse {
                let end =
                    request.upper.as_ref().map_or(30, |upper| keys.iter().filter(|k| *k < upper).count());
                expected = keys[end - expected.len()..end].iter().rev().map(Vec::as_slice).collect();
            }
            assert_eq!((found, page.more), (expected, more), "{request:?}");
        }
        let some = RangeRequest { bytes_max: 4 * size, ..whole };
        assert!((4..=6).contains(&client.range_encoded(&table, &some).await.unwrap().len()));
    }
}

#[tokio::test]
async fn a_query_returns_one_collection_in_order_in_either_direction() {
    let cluster = Cluster::start(1);
    cluster.add_table(&table_row(6, "sorted", Some(KeyType::N)), 2);
    let client = cluster.client().await;
    for pk in ["a", "b", "c"] {
        for sk in 0..10 {
            let item = Attributes::from_iter([("pk", text(pk)), ("sk", number(sk))]);
            client.put("sorted", item).await.unwrap();
        }
    }
    let from = |sk: u64| SortCondition::GreaterOrEqual(KeyValue::N(Number::from(sk)));
    for (sort, reverse, expected) in [
        (SortCondition::All, false, (0..10).collect::<Vec<u64>>()),
        (SortCondition::All, true, (0..10).rev().collect()),
        (from(6), false, (6..10).collect()),
        (from(6), true, (6..10).rev().collect()),
    ] {
        let mut query = Query { sort, reverse, limit: Some(3), ..Query::new(KeyValue::S("b".to_owned())) };
        let mut found = Vec::new();
        loop {
            let page = client.query("sorted", &query).await.unwrap();
            found.extend(page.items.iter().map(|item| item.get("sk").unwrap().clone()));
            match page.after {
                Some(key) => query.after = Some(key),
                None => break,
            }
        }
        assert_eq!(found, expected.into_iter().map(number).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn the_futures_of_item_requests_stay_small() {
    let (_cluster, client) = plain().await;
    let table = client.table("plain").await.unwrap();
    let open = size_of_val(&client.open_table("plain", || KeyHint::Nothing));
    let get = size_of_val(&client.get_encoded(&table, b"key", Consistency::Strong));
    let write = size_of_val(&client.write_encoded(&table, b"key", Change::Delete, WriteOptions::default()));
    assert!(open <= 128 && get <= 1024 && write <= 1536, "{open}, {get} and {write} bytes");
}
