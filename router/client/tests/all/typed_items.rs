//! Typed items on an in-memory cluster.

use evenkeel_client::KeyType::{N, S};
use evenkeel_client::testing::{Cluster, Failure, Request};
use evenkeel_client::{
    BatchFailure, Cause, CreateTable, Error, Items, PageKey, Projection, Set, SortCondition, StoredItem,
    StreamView, TableDefinition, TableStatus, TransactionFailure, attribute,
};
use evenkeel_model::changes::{Change, FeedPosition};
use evenkeel_model::{AttributeValue, ItemView};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Berth {
    port: String,
    number: u32,
    ship: String,
}

fn berth(port: &str, number: u32, ship: &str) -> Berth {
    Berth { port: port.to_owned(), number, ship: ship.to_owned() }
}

fn table(name: &str) -> CreateTable {
    CreateTable::with_keys(name, ("port", S), Some(("number", N)))
}

fn definition() -> TableDefinition {
    table("berths").into()
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, reason: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

async fn berths() -> (Cluster, Items) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.create_table_if_missing(table("berths")).await.unwrap();
    (cluster, client.items("berths"))
}

fn numbers(items: &[StoredItem]) -> Vec<u32> {
    items.iter().map(|item| item.to::<Berth>().unwrap().number).collect()
}

#[tokio::test]
async fn an_item_is_put_read_changed_and_deleted() {
    let (_cluster, berths) = berths().await;
    let meteor = berth("Hull", 1, "Meteor");
    assert!(berths.get(("Hull", 1)).await.unwrap().is_none());
    let written = berths.put(&meteor).returning_old().await.unwrap();
    assert!(written.old.is_none() && written.new.is_none());
    let read = berths.get(("Hull", 1)).eventually().await.unwrap().unwrap();
    assert_eq!(read.to(), Ok(meteor));

    let is_meteor = || attribute("ship").equals("Meteor");
    let update = || berths.update(("Hull", 1)).set("ship", "Aurora").add("calls", 2).append("crew", &["Ada"]);
    let written = update().when(is_meteor()).returning_old().returning_new().await.unwrap();
    assert_eq!(written.old.unwrap().to::<Berth>().unwrap().ship, "Meteor");
    assert_eq!(written.new.unwrap().to::<Berth>().unwrap().ship, "Aurora");
    match update().when(is_meteor()).returning_old().await {
        Err(Error::ConditionFailed { old: Some(old), .. }) => {
            assert_eq!(old.to::<Berth>().unwrap().ship, "Aurora");
            assert_eq!(old.view().unwrap().to_attributes().as_slice().len(), 5);
        }
        other => panic!("{other:?}"),
    }
    let refused = berths.delete(("Hull", 1)).when(is_meteor()).await;
    assert!(matches!(refused, Err(Error::ConditionFailed { old: None, .. })), "{refused:?}");
    let deleted = berths.delete(("Hull", 1)).returning_old().await.unwrap();
    assert_eq!(deleted.old.unwrap().to::<Berth>().unwrap().ship, "Aurora");
    assert!(berths.get(("Hull", 1)).await.unwrap().is_none());
}

#[tokio::test]
async fn requests_do_nothing_before_they_are_awaited() {
    let (_cluster, berths) = berths().await;
    drop(berths.put(&berth("Hull", 1, "Meteor")));
    drop(berths.update(("Hull", 1)).set("ship", "Aurora").into_future());
    assert!(berths.scan().await.unwrap().is_empty());
}

#[tokio::test]
async fn builder_errors_surface_on_await() {
    let (_cluster, berths) = berths().await;
    let text = |error: Error| error.to_string();
    let refused = [
        berths.put("Meteor").await.map_err(text),
        berths.put(&HashMap::from([("port", "Hull")])).await.map_err(text),
        berths.delete("Hull").await.map_err(text),
        berths.update(("Hull", 1)).set("number", 2).await.map_err(text),
        berths.update(("Hull", 1)).set("tons", f64::NAN).set("ship", Set([0; 0])).await.map_err(text),
    ];
    let expected = [
        "an item must be a struct or a map, not a value of type S",
        "key attribute number is missing",
        "key attribute number is missing",
        "attribute number is part of the key, which an update cannot change",
        "attribute tons: The parameter cannot be converted to a numeric value: NaN",
    ];
    for (refused, expected) in refused.into_iter().zip(expected) {
        assert_eq!(refused.map(drop), Err(format!("invalid request: {expected}")));
    }
}

#[tokio::test]
async fn an_update_that_does_not_suit_the_item_is_refused_with_its_attributes() {
    let (_cluster, berths) = berths().await;
    berths.put(&berth("Hull", 1, "Meteor")).await.unwrap();
    let update = || berths.update(("Hull", 1)).add("ship", 1);
    let many = (0..7).fold(update(), |update, number| update.set(format!("a{number}"), number));
    for (update, told) in [(update(), "changes ship"), (many, "changes ship, a0, a1, a2, a3 and 3 others")] {
        let refused = update.await.unwrap_err().to_string();
        assert!(refused.contains("incorrect data type") && refused.ends_with(told), "{refused}");
    }
}

#[tokio::test]
async fn a_query_finds_what_is_asked_for_in_order() {
    let (_cluster, berths) = berths().await;
    for number in 1..=20 {
        berths.put(&berth("Hull", number, if number % 2 == 0 { "even" } else { "odd" })).await.unwrap();
        berths.put(&berth("Oslo", number, "other")).await.unwrap();
    }
    let query = || berths.query("Hull");
    let odd = || attribute("ship").equals("odd");
    let cases = [
        (query(), (1..=20).collect::<Vec<_>>()),
        (query().reverse().limit(3), vec![20, 19, 18]),
        (query().sort(SortCondition::equals(7)), vec![7]),
        (query().sort(SortCondition::less_than(3)), vec![1, 2]),
        (query().sort(SortCondition::at_most(3)), vec![1, 2, 3]),
        (query().sort(SortCondition::greater_than(18)), vec![19, 20]),
        (query().sort(SortCondition::at_least(18)).reverse(), vec![20, 19, 18]),
        (query().sort(SortCondition::between(4, 6)), vec![4, 5, 6]),
        (query().sort(SortCondition::at_least(4)).sort(SortCondition::less_than(7)), vec![4, 5, 6]),
        (query().sort(SortCondition::at_most(2)).sort(SortCondition::All).reverse(), vec![2, 1]),
        (query().sort(SortCondition::equals(4)).sort(SortCondition::equals(5)), vec![]),
        (query().filter(odd()).limit(4), vec![1, 3, 5, 7]),
        (query().filter(odd()).filter(attribute("number").at_least(16)), vec![17, 19]),
        (query().limit(0), vec![]),
        (berths.query("Bergen"), vec![]),
    ];
    for (query, expected) in cases {
        assert_eq!(numbers(&query.await.unwrap()), expected);
    }
    for filtered in [false, true] {
        let page = || if filtered { query().filter(odd()).limit(3) } else { query().limit(3) };
        let (first, after) = page().page().await.unwrap();
        let (second, _) = page().after(after.unwrap()).page().await.unwrap();
        let expected = if filtered { [1, 3, 5, 7, 9, 11] } else { [1, 2, 3, 4, 5, 6] };
        assert_eq!(numbers(&[first, second].concat()), expected);
    }
}

#[tokio::test]
async fn streams_read_page_after_page_and_end_after_an_error() {
    let (cluster, berths) = berths().await;
    // Several pages of a megabyte.
    let large = "x".repeat(300 * 1024);
    for number in 0..16 {
        berths.put(&berth("Hull", number, &large)).await.unwrap();
    }
    for limit in [16, 9, 1, 100] {
        let mut stream = berths.query("Hull").limit(limit).stream();
        let mut found = Vec::new();
        while let Some(item) = stream.next().await {
            found.push(item.unwrap());
        }
        assert_eq!(numbers(&found), (0..16).take(limit as usize).collect::<Vec<_>>());
        assert!(stream.next().await.is_none());
        let later = berths.scan().filter(attribute("number").at_least(2));
        assert_eq!(later.limit(limit).count().await, Ok(limit.min(14)));
    }
    let mut none = berths.scan().filter(attribute("ship").equals("Meteor")).stream();
    assert!(none.next().await.is_none(), "pages without items are passed over");
    let mut broken = cluster.client().await.items("nowhere").scan().stream();
    assert_eq!(broken.next().await, Some(Err(Error::TableNotFound { table: "nowhere".to_owned() })));
    assert!(broken.next().await.is_none());
}

#[tokio::test]
async fn the_segments_of_a_scan_hold_each_item_once() {
    let (_cluster, berths) = berths().await;
    let all: Vec<Berth> = (0..50).map(|number| berth(&format!("port {number}"), number, "Meteor")).collect();
    for item in &all {
        berths.put(item).await.unwrap();
    }
    let mut found = Vec::new();
    for number in 0..3 {
        found.extend(numbers(&berths.scan().segment(number, 3).await.unwrap()));
    }
    assert_eq!((found.len(), found.into_iter().collect::<BTreeSet<_>>()), (50, (0..50).collect()));
    let refused = berths.scan().segment(3, 3).await.unwrap_err().to_string();
    assert_eq!(refused, "invalid request: there is no segment 3 of 3; the first one is 0");
}

#[tokio::test]
async fn many_items_are_written_and_read_at_once() {
    let (cluster, berths) = berths().await;
    let client = cluster.client().await;
    for _ in 0..50 {
        cluster.fail_next(Request::Put, Failure::Overloaded);
    }
    let batch =
        (0..100).fold(client.batch(), |batch, number| batch.put("berths", &berth("Hull", number, "a")));
    batch.await.unwrap();
    let batch =
        (0..100).step_by(2).fold(client.batch(), |batch, number| batch.delete("berths", ("Hull", number)));
    batch.await.unwrap();
    let read = berths.get_many((0..100).map(|number| ("Hull", number))).await.unwrap();
    let found: Vec<Option<u32>> =
        read.iter().map(|item| item.as_ref().map(|item| item.to::<Berth>().unwrap().number)).collect();
    assert_eq!(found, (0..100).map(|number| (number % 2 == 1).then_some(number)).collect::<Vec<_>>());
    assert!(matches!(berths.get_many(["Hull"]).await, Err(Error::Invalid { .. })));
}

#[tokio::test]
async fn the_last_write_of_an_item_in_a_batch_wins() {
    let (cluster, berths) = berths().await;
    let arn = "arn:aws:dynamodb:local:000000000000:table/berths";
    // The first write is retried after a backoff, so an unordered later one would overtake it.
    for (number, table) in [(1, "berths"), (2, arn)] {
        cluster.fail_next(Request::Put, Failure::Overloaded);
        let batch = cluster.client().await.batch().put("berths", &berth("Hull", number, "earlier"));
        batch.put(table, &berth("Hull", number, "later")).await.unwrap();
    }
    cluster.fail_next(Request::Put, Failure::Overloaded);
    let batch = cluster.client().await.batch().put("berths", &berth("Hull", 3, "earlier"));
    let batch = batch.delete("berths", ("Hull", 3));
    let batch = (0..100).fold(batch, |batch, turn| batch.put("berths", &berth("Hull", 4, &turn.to_string())));
    batch.await.unwrap();
    let found: Vec<Berth> =
        berths.query("Hull").await.unwrap().iter().map(|item| item.to().unwrap()).collect();
    assert_eq!(found, [berth("Hull", 1, "later"), berth("Hull", 2, "later"), berth("Hull", 4, "99")]);
}

#[tokio::test]
async fn a_batch_does_not_write_an_item_whose_earlier_write_may_still_arrive() {
    let (cluster, berths) = berths().await;
    let client = cluster.client().await;
    client.items("berths").put(&berth("Hull", 1, "first")).await.unwrap();
    for _ in 0..100 {
        cluster.fail_next(Request::Put, Failure::Silence(Duration::from_secs(30)));
    }
    let batch = client.batch().put("berths", &berth("Hull", 1, "second")).delete("berths", ("Hull", 1));
    let failure = batch.within(Duration::from_millis(200)).await.unwrap_err();
    assert_eq!((failure.done, failure.left.len()), (0, 2));
    assert!(berths.get(("Hull", 1)).await.unwrap().is_some());
}

#[tokio::test]
async fn a_batch_names_the_writes_that_were_not_made() {
    let (cluster, berths) = berths().await;
    let hull = |number| berth("Hull", number, "Meteor");
    let batch = cluster.client().await.batch();
    let batch = batch
        .put("berths", &hull(1))
        .put("nowhere", &hull(2))
        .delete("berths", "Hull")
        .put("berths", &hull(3));
    let failure = batch.await.unwrap_err();
    assert_eq!((failure.done, failure.left.len()), (2, 2));
    assert_eq!(failure.left[0], (1, Error::TableNotFound { table: "nowhere".to_owned() }));
    assert!(matches!(failure.left[1], (2, Error::Invalid { .. })));
    assert_eq!(failure.to_string(), "2 of 4 writes failed, the first at index 1: there is no table nowhere");
    assert_eq!(numbers(&berths.query("Hull").await.unwrap()), [1, 3]);
}

#[tokio::test]
async fn a_batch_gives_up_when_a_write_is_out_of_time() {
    let (cluster, _) = berths().await;
    for _ in 0..100 {
        cluster.fail_next(Request::Put, Failure::Silence(Duration::from_secs(30)));
    }
    let batch = cluster.client().await.batch().within(Duration::from_millis(200));
    let batch = (0..500).fold(batch, |batch, number| batch.put("berths", &berth("Hull", number, "a")));
    let failure = batch.await.unwrap_err();
    assert_eq!((failure.done, failure.left.len()), (0, 500));
    let places = failure.left.iter().map(|(place, _)| *place);
    assert!(places.eq(0..500));
    assert!(
        matches!(&failure.left[499].1, Error::Expired { message } if message.starts_with("not attempted"))
    );
}

#[tokio::test]
async fn a_table_is_made_once_and_never_with_other_keys() {
    let (cluster, _) = berths().await;
    let client = cluster.client().await;
    client.create_table_if_missing(table("berths")).await.unwrap();
    assert_eq!(client.describe_table("berths").await.unwrap().status, TableStatus::Active);
    let other = CreateTable::with_keys("berths", ("port", S), None);
    let refused = client.create_table_if_missing(other).await.unwrap_err().to_string();
    let expected =
        "the table already exists: berths has the keys port (S) and number (N), not the key port (S)";
    assert_eq!(refused, expected);
}

/// The table of berths with both kinds of indexes and a stream.
async fn full_berths() -> (Cluster, Items) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let berths = definition()
        .global_index("byShip", &[("ship", S)], &[("number", N)], Projection::All)
        .local_index("ships", ("ship", S), Projection::KeysOnly)
        .stream(StreamView::NewAndOldImages);
    client.ensure_table(berths).await.unwrap();
    (cluster, client.items("berths"))
}

#[tokio::test]
async fn indexes_find_items_by_other_attributes() {
    let (cluster, berths) = full_berths().await;
    for (port, number, ship) in [("Hull", 1, "Meteor"), ("Hull", 2, "Aurora"), ("Oslo", 3, "Meteor")] {
        berths.put(&berth(port, number, ship)).await.unwrap();
    }
    let by_ship = berths.index("byShip");
    let here = berths.index("ships");
    let from = |number: u32| SortCondition::at_least(number);
    let cases = [
        (by_ship.query("Meteor"), vec![1, 3]),
        (by_ship.query("Meteor").reverse().limit(1), vec![3]),
        (by_ship.query("Meteor").sort(from(2)), vec![3]),
        (by_ship.query("Meteor").sort(SortCondition::less_than(3)), vec![1]),
        (by_ship.query("Star"), vec![]),
        (here.query("Hull"), vec![2, 1]),
        (here.query("Hull").sort(SortCondition::begins_with("Me")), vec![1]),
        (here.query("Hull").sort(SortCondition::greater_than("Aurora")), vec![1]),
        (here.query("Hull").filter(attribute("number").equals(2)), vec![2]),
    ];
    for (query, expected) in cases {
        assert_eq!(numbers(&query.await.unwrap()), expected);
    }
    let (first, after) = by_ship.query("Meteor").limit(1).page().await.unwrap();
    let (second, _) = by_ship.query("Meteor").after(after.unwrap()).page().await.unwrap();
    assert_eq!(numbers(&[first, second].concat()), [1, 3]);
    assert_eq!((by_ship.scan().await.unwrap().len(), here.scan().await.unwrap().len()), (3, 3));

    let refused = berths.index("byPort").query("Hull").await.unwrap_err().to_string();
    assert_eq!(refused, "invalid request: table berths has no index byPort");
    let refused = by_ship.query("Meteor").sort(SortCondition::equals("x")).await.unwrap_err();
    assert_eq!(refused.to_string(), "invalid request: key attribute number is of type S, not N");
    let tables = cluster.client().await.list_tables(None, 10).await.unwrap();
    assert_eq!(tables, (vec!["berths".to_owned()], false), "those of indexes are hidden");
}

#[tokio::test]
async fn a_stream_has_each_change_once_and_in_order() {
    let (cluster, berths) = full_berths().await;
    berths.put(&berth("Hull", 1, "Meteor")).await.unwrap();
    berths.put(&berth("Hull", 1, "Meteor")).await.unwrap();
    berths.update(("Hull", 1)).set("ship", "Aurora").await.unwrap();
    berths.delete(("Hull", 1)).await.unwrap();
    let client = cluster.client().await;
    let table = client.describe_table("berths").await.unwrap();
    let mut changes = Vec::new();
    for shard in client.feed_shards(&table).await.unwrap() {
        let mut next = Some(FeedPosition::first_of(shard.begins));
        while let Some(from) = next {
            let page = client.read_changes(&table, &shard, from, 1).await.unwrap();
            next = page.next.filter(|_| !page.changes.is_empty());
            changes.extend(page.changes);
        }
    }
    let ships = changes.iter().map(|(_, image)| {
        let (_, change) = Change::parse(image).unwrap();
        let ship = |image: &[u8]| {
            let item = ItemView::parse(image).unwrap().to_attributes();
            item.get("ship").cloned()
        };
        (change.old.and_then(ship), change.new.and_then(ship))
    });
    let ship = |name: &str| Some(AttributeValue::S(name.to_owned()));
    let expected = [(None, ship("Meteor")), (ship("Meteor"), ship("Aurora")), (ship("Aurora"), None)];
    assert!(ships.eq(expected), "{changes:?}");
    assert!(changes.is_sorted_by_key(|(turn, _)| *turn));
}

#[tokio::test]
async fn a_definition_adds_what_is_missing_and_rejects_contradictions() {
    let (cluster, _) = berths().await;
    let client = cluster.client().await;
    let index =
        |table: TableDefinition, name: &str, key| table.global_index(name, &[key], &[], Projection::All);
    let full = index(index(definition(), "byShip", ("ship", S)), "byTons", ("tons", N));
    let full = full.stream(StreamView::NewImage).ttl("until");
    client.ensure_table(full.clone()).await.unwrap();
    let row = client.describe_table("berths").await.unwrap();
    assert!(row.features.global.len() == 2 && row.features.stream.is_some() && row.features.expiry.is_some());
    for compatible in [full, definition()] {
        client.ensure_table(compatible).await.unwrap();
    }
    for (other, reason) in [
        (index(definition(), "byShip", ("ship", N)), "index byShip with another key"),
        (definition().global_index("byNothing", &[], &[], Projection::All), "must have 1 to 4"),
        (definition().local_index("ships", ("ship", S), Projection::All), "lacks the local index ships"),
        (definition().stream(StreamView::KeysOnly), "NEW_IMAGE, not KEYS_ONLY"),
        (definition().ttl("expires"), "until, not expires"),
    ] {
        assert_fails(client.ensure_table(other).await, reason);
    }
    assert_eq!(client.describe_table("berths").await, Ok(row));
}

#[tokio::test]
async fn index_keys_may_have_several_attributes() {
    let (cluster, berths) = berths().await;
    for (number, ship, year, day) in
        [(1, "Meteor", 1, "b"), (2, "Meteor", 1, "ab"), (3, "Meteor", 10, "a"), (4, "Star", 1, "a")]
    {
        berths.update(("Hull", number)).set("ship", ship).set("year", year).set("day", day).await.unwrap();
    }
    let partition = [("port", S), ("ship", S)];
    let sort = [("year", N), ("day", S)];
    let indexed = definition().global_index("calls", &partition, &sort, Projection::KeysOnly);
    cluster.client().await.ensure_table(indexed).await.unwrap();
    let calls = berths.index("calls");
    let query = || calls.query(("Hull", "Meteor"));
    let cursor: PageKey = query().limit(1).page().await.unwrap().1.unwrap().to_string().parse().unwrap();
    for (query, expected) in [
        (query(), vec![2, 1, 3]),
        (query().after(cursor.clone()), vec![1, 3]),
        (query().sort(SortCondition::greater_than(1)), vec![3]),
        (query().leading_sort(1).reverse(), vec![1, 2]),
        (query().leading_sort(1).sort(SortCondition::begins_with("a")), vec![2]),
        (query().leading_sort(1).sort(SortCondition::greater_than("ab")), vec![1]),
        (query().leading_sort(10).sort(SortCondition::at_most("b")), vec![3]),
        (query().leading_sort((1, "b")), vec![1]),
        (query().leading_sort(1).leading_sort("a"), vec![]),
    ] {
        assert_eq!(numbers(&query.await.unwrap()), expected);
    }
    assert_eq!(calls.scan().count().await, Ok(4));
    for (query, reason) in [
        (calls.query("Hull"), r#"["port", "ship"], but the query uses 1"#),
        (calls.query(("Hull", 1)), "ship is of type N"),
        (calls.query(("Hull", "x".repeat(2045))), "exceeds 2044 bytes"),
        (calls.query(("Hull", "Star")).after(cursor), "cursor belongs to another"),
        (query().leading_sort((1, "a")).sort(SortCondition::equals(1)), "but the query uses 3"),
        (query().select(["number", "tons"]), "does not project attribute tons"),
        (berths.query("Hull").leading_sort(1), "is for indexes"),
    ] {
        assert_fails(query.await, reason);
    }
}

#[tokio::test]
async fn a_serialized_cursor_resumes_only_its_own_read() {
    let (cluster, berths) = full_berths().await;
    for number in 1..=3 {
        berths.put(&berth("Hull", number, "Hull")).await.unwrap();
    }
    let (_, cursor) = berths.query("Hull").limit(1).resume(None).page().await.unwrap();
    let parsed = || serde_json::from_value::<Option<PageKey>>(json!(cursor)).unwrap();
    assert_eq!(parsed(), cursor);
    let other = cluster.client().await;
    assert_eq!(numbers(&other.items("berths").query("Hull").resume(parsed()).await.unwrap()), [2, 3]);
    other.create_table_if_missing(table("quays")).await.unwrap();
    for query in
        [berths.query("Oslo"), berths.index("byShip").query("Hull"), other.items("quays").query("Hull")]
    {
        assert_fails(query.resume(parsed()).await, "cursor belongs to another");
    }
    assert_fails(other.scan("berths", None, parsed().as_ref()).await, "cursor belongs to another");
}

#[tokio::test]
async fn every_read_can_select_attributes() {
    let (_cluster, berths) = full_berths().await;
    let key = ("Hull", 1);
    berths.update(key).set("ship", "Meteor").set("tons", 7).await.unwrap();
    for found in [
        berths.get(key).select(["tons"]).await.unwrap(),
        berths.get_many([key]).select(["tons"]).await.unwrap().remove(0),
        berths.get_many([key]).together().select(["tons"]).await.unwrap().remove(0),
        berths.scan().filter(attribute("ship").exists()).select(["tons"]).await.unwrap().pop(),
        berths.index("byShip").query("Meteor").select(["tons"]).await.unwrap().pop(),
        berths.index("ships").query("Hull").select(["tons"]).await.unwrap().pop(),
    ] {
        assert_eq!(found.unwrap().to(), Ok(json!({ "tons": 7 })));
    }
}

#[tokio::test]
async fn an_empty_set_is_a_missing_attribute_in_updates_and_conditions() {
    #[derive(Deserialize)]
    struct Flagged {
        flags: Set<Vec<u8>>,
    }
    let (_cluster, berths) = berths().await;
    let update = || berths.update(("Hull", 1)).returning_new();
    let none = Set([0u8; 0]);
    for (update, expected) in [
        (update().add("flags", Set([1])).when(attribute("flags").equals(none)), vec![1]),
        (update().add("flags", none).when(attribute("flags").differs_from(none)), vec![1]),
        (update().take_from("flags", none), vec![1]),
        (update().take_from("flags", Set([1])), vec![]),
        (update().set_if_missing("flags", none), vec![]),
        (update().set("flags", Set([2])), vec![2]),
        (update().set("flags", none), vec![]),
    ] {
        let new = update.await.unwrap().new.unwrap();
        assert_eq!(new.to::<Flagged>().unwrap().flags.0, expected);
        assert_eq!(new.to::<Value>().unwrap().get("flags").is_none(), expected.is_empty());
    }
}

#[test]
fn converted_failures_are_safe_to_retry_only_if_all_their_parts_are() {
    let conflict = || Error::Conflict { message: String::new() };
    let failed = || Error::ConditionFailed { old: None, charged_bytes: None };
    let unknown = || Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: String::new() };
    assert_eq!(Error::from(TransactionFailure::Refused(vec![(0, conflict()), (1, failed())])), failed());
    let batch = |done, left| Error::from(BatchFailure { done, left });
    assert_eq!(batch(0, vec![(0, conflict())]), conflict());
    assert_eq!(batch(0, vec![(0, failed()), (1, unknown())]), unknown());
    assert!(matches!(batch(1, vec![(0, conflict())]), Error::OutcomeUnknown { .. }));
}
