//! Which item format nodes and programs get.

use crate::{full_range, item, key, plain};
use evenkeel_client::testing::Cluster;
use evenkeel_client_core::{Consistency, CreateTable, KeyType, Transact, TransactKind, TransactName};
use evenkeel_model::compact::{self, Format};
use evenkeel_model::encode_item;
use evenkeel_wire::decode;
use evenkeel_wire::message::{Prepare, Put, Update};
use std::sync::mpsc;

#[tokio::test]
async fn the_encoded_api_takes_either_format_and_returns_version_1() {
    let (_cluster, client) = plain().await;
    let table = client.table("plain").await.unwrap();
    let key = table.schema.key_of(&key("a")).unwrap();
    let archive = encode_item(&item("a", 1));
    let compact = compact::encode(&item("a", 1));
    for sent in [&archive, &compact] {
        client.put_encoded(&table, &key, sent, false).await.unwrap();
        let found = client.get_encoded(&table, &key, Consistency::Strong).await.unwrap().unwrap();
        assert_eq!((&*found, found.received()), (&archive[..], &compact[..]));
        let page = client.range_encoded(&table, &full_range(9)).await.unwrap();
        assert!(page.rows().eq([(&key[..], &archive[..])]));
        assert!(page.received_rows().eq([(&key[..], &compact[..])]));
        assert!(page.into_items().eq([found]));
    }
}

#[tokio::test]
async fn nodes_get_compact_items() {
    let cluster = Cluster::start().await;
    let (seen, formats) = mpsc::channel();
    cluster.intercept(move |request| {
        let record = |item: &[u8]| seen.send(Format::of(item)).unwrap();
        if let Ok(put) = decode::<Put>(request.frame()) {
            record(&put.item);
        } else if let Ok(update) = decode::<Update>(request.frame()) {
            record(&update.key_item);
        } else if let Ok(prepare) = decode::<Prepare>(request.frame()) {
            prepare.actions.iter().filter_map(|action| action.item.as_deref()).for_each(record);
        }
        Some(request)
    });
    let client = cluster.client().await;
    client.create_table_if_missing(CreateTable::with_keys("plain", ("pk", KeyType::S), None)).await.unwrap();
    client.put("plain", item("a", 1)).await.unwrap();
    client.items("plain").update("a").set("v", 2).await.unwrap();
    client.transaction().put("plain", item("b", 3)).await.unwrap();
    assert_eq!(formats.try_iter().collect::<Vec<_>>(), [Format::Compact; 3]);
    assert_eq!(client.get("plain", key("a")).await, Ok(Some(item("a", 2))));
}

#[tokio::test]
async fn the_name_of_a_transaction_does_not_depend_on_the_format() {
    let (_cluster, client) = plain().await;
    let table = client.table("plain").await.unwrap();
    let name = |item| {
        let table = table.clone();
        let kind = TransactKind::Put(item);
        TransactName::new(
            7,
            &[Transact { table, key: vec![1], kind, condition: None, return_old_on_failure: false }],
        )
    };
    assert_eq!(name(compact::encode(&item("a", 1))), name(encode_item(&item("a", 1))));
    assert_ne!(name(compact::encode(&item("a", 2))), name(encode_item(&item("a", 1))));
}
