//! Local indexes match their items, sort differently, and are invisible to other reads.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_expression::{Condition, ConditionView};
use evenkeel_host::Runtime;
use evenkeel_model::compact::Item;
use evenkeel_model::index::in_local_index;
use evenkeel_model::key::{collection_prefix, decode_key, encode_key, successor};
use evenkeel_model::{AttributeValue, KeyValue, Timestamp};
use evenkeel_partition::{Action, Change, Page, Preparation, RangeRequest, ReadError};

/// The index id of `by_value`.
const INDEX: u8 = 2;

/// A group with a local index by `value`.
fn indexed() -> (World, usize) {
    let (mut world, leader) = World::with_leader(7);
    renew(&mut world, leader, 5, by_value()).unwrap();
    (world, leader)
}

/// Puts the item with this number into a collection.
fn put_value(world: &mut World, core: usize, of: &KeyValue, number: u64, value: Option<u64>) {
    let pairs = [("number", Some(number)), ("value", value)];
    let pairs = pairs.into_iter().filter_map(|(name, value)| Some((name, AttributeValue::N(value?.into()))));
    let item = item_of(&pairs.collect::<Vec<_>>());
    let (partition, key) = (world.partition(core), encode_key(of, Some(&KeyValue::N(number.into()))));
    world.run(5 * SECOND, async move { partition.put(&key, &item).await }).unwrap().unwrap();
}

/// A page of the index, or of the items if none is named.
struct PageQuery {
    index: Option<u8>,
    whole: bool,
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
    reverse: bool,
    items_max: usize,
    filter: Option<Condition>,
}

fn all(index: Option<u8>) -> PageQuery {
    let (lower, upper, items_max) = (Vec::new(), None, usize::MAX);
    PageQuery { index, whole: false, lower, upper, reverse: false, items_max, filter: None }
}

fn read(world: &mut World, core: usize, wanted: &PageQuery) -> Result<Page, ReadError> {
    let PageQuery { index, whole, reverse, items_max, .. } = *wanted;
    let (lower, upper) = (wanted.lower.clone(), wanted.upper.clone());
    let (partition, filter) = (world.partition(core), wanted.filter.as_ref().map(|filter| filter.encode()));
    let read = async move {
        let filter = filter.as_deref().map(|filter| ConditionView::check(filter).unwrap());
        let (upper, bytes_max) = (upper.as_deref(), usize::MAX);
        let request = RangeRequest { lower: &lower, upper, reverse, items_max, bytes_max, filter };
        match index {
            Some(index) => partition.range_of_index(index, whole, request, true).await,
            None => partition.range(request).await,
        }
    };
    world.run(5 * SECOND, read).unwrap()
}

fn numbers(page: &Page) -> Vec<u64> {
    let number = |image: &[u8]| match Item::check(image).unwrap().to_attributes().get("number") {
        Some(AttributeValue::N(number)) => u64::try_from(number).unwrap(),
        other => panic!("{other:?}"),
    };
    page.items.iter().map(|(_, image)| number(image)).collect()
}

/// Reads everything in pages of the requested size.
fn in_pages(world: &mut World, core: usize, mut wanted: PageQuery) -> Vec<u64> {
    let mut found = Vec::new();
    loop {
        let page = read(world, core, &wanted).unwrap();
        assert!(page.scanned <= wanted.items_max);
        found.extend(numbers(&page));
        let Some(last) = page.last.filter(|_| page.more) else { return found };
        if wanted.reverse {
            wanted.upper = Some(last.to_vec());
        } else {
            wanted.lower = [&last[..], &[0]].concat();
        }
    }
}

#[test]
fn rows_follow_their_items_in_the_order_of_the_index() {
    let (mut world, leader) = indexed();
    let of = partition_key("a");
    for (number, value) in [(1, Some(30)), (2, Some(20)), (3, None), (4, Some(10)), (5, Some(20))] {
        put_value(&mut world, leader, &of, number, value);
    }
    let index = |world: &mut World| numbers(&read(world, leader, &all(Some(INDEX))).unwrap());
    assert_eq!(index(&mut world), [4, 2, 5, 1]);
    put_value(&mut world, leader, &of, 1, Some(5));
    put_value(&mut world, leader, &of, 4, None);
    put_value(&mut world, leader, &of, 3, Some(7));
    let (partition, key) = (world.partition(leader), encode_key(&of, Some(&KeyValue::N(5.into()))));
    world.run(5 * SECOND, async move { partition.delete(&key).await }).unwrap().unwrap();
    assert_eq!(index(&mut world), [1, 3, 2]);

    let lower = in_local_index(INDEX, collection_prefix(&of));
    let upper = in_local_index(INDEX, encode_key(&of, Some(&KeyValue::N(20.into()))));
    let wanted = PageQuery { lower: lower.clone(), upper: Some(upper), reverse: true, ..all(Some(INDEX)) };
    assert_eq!(numbers(&read(&mut world, leader, &wanted).unwrap()), [3, 1]);
    let wanted = PageQuery { upper: successor(&lower), lower, ..all(Some(INDEX)) };
    assert_eq!(numbers(&read(&mut world, leader, &wanted).unwrap()), [1, 3, 2]);
    assert!(read(&mut world, leader, &all(Some(INDEX + 1))).unwrap().items.is_empty());
}

#[test]
fn pages_have_the_rows_of_one_index_only_whatever_their_size() {
    let (mut world, leader) = indexed();
    let mut collections: Vec<KeyValue> = ["a", "b", "c"].map(partition_key).to_vec();
    collections.sort_by_key(|of| encode_key(of, None));
    for (at, of) in (0..).zip(&collections) {
        for number in 1..=5 {
            // The second collection is not in the index.
            put_value(&mut world, leader, of, 10 * at + number, (at != 1).then_some(100 - number));
        }
    }
    let items: Vec<u64> = (0..3).flat_map(|at| (1..=5).map(move |number| 10 * at + number)).collect();
    let rows = [5, 4, 3, 2, 1, 25, 24, 23, 22, 21];
    for items_max in [1, 2, 3, 7, 100] {
        for (index, expected) in [(None, &items[..]), (Some(INDEX), &rows[..])] {
            let mut backwards = expected.to_vec();
            backwards.reverse();
            for (reverse, expected) in [(false, expected.to_vec()), (true, backwards)] {
                let wanted = PageQuery { reverse, items_max, ..all(index) };
                assert_eq!(in_pages(&mut world, leader, wanted), expected, "{index:?}, {items_max} a page");
            }
        }
    }
}

#[test]
fn rows_are_answered_with_their_items_if_these_are_wanted() {
    let (mut world, leader) = indexed();
    let of = partition_key("a");
    for number in 1..=4 {
        put_value(&mut world, leader, &of, number, Some(100 - number));
    }
    let filter = || Some(Condition::equals("value", number(98)));
    let wanted = PageQuery { whole: true, filter: filter(), ..all(Some(INDEX)) };
    let page = read(&mut world, leader, &wanted).unwrap();
    assert_eq!((numbers(&page), page.scanned), (vec![2], 4));
    let (key, image) = &page.items[0];
    assert!(Item::check(image).unwrap().get("value").is_some());
    assert_eq!(decode_key(key), None, "the page goes on in the index");
    let unknown = PageQuery { whole: true, ..all(Some(INDEX + 1)) };
    assert!(matches!(read(&mut world, leader, &unknown), Err(ReadError::NotCaughtUp)));
}

/// Moves everything into the tree, whose leaves are not cached yet.
fn flush(world: &mut World, leader: usize) {
    begin_comparison(world, leader);
    world.pass(5 * SECOND);
}

#[test]
fn a_read_seeks_past_the_receipts_of_an_item() {
    let (mut world, leader) = indexed();
    let of = partition_key("a");
    (1..=3).for_each(|number| put_value(&mut world, leader, &of, number, None));
    let (partition, runtime) = (world.partition(leader), world.runtime.clone());
    let (key, item) = (encode_key(&of, Some(&KeyValue::N(2.into()))), item_of(&[("number", number(2))]));
    let transactions = async move {
        for transaction in 1..=2000 {
            runtime.sleep(SECOND / 1000).await;
            let change = Some(Change::Put(&item));
            let preparation = Preparation {
                transaction,
                time: Timestamp(runtime.wall_ns()),
                is_alone: true,
                request: (transaction, 1),
                has_first: true,
                call: None,
                actions: vec![Action { key: &key, change, condition: None, return_old_on_failure: false }],
            };
            partition.transactions().prepare(&preparation).await.unwrap();
        }
    };
    world.run(300 * SECOND, transactions).unwrap();
    flush(&mut world, leader);
    assert!(rows(&mut world, leader).len() > 2000, "each transaction has left a receipt");
    let leaves = |world: &World| {
        let counts = world.engine(leader).pages().cache_counts();
        counts.leaf_hits + counts.leaf_misses
    };
    for (reverse, expected) in [(false, [1, 2, 3]), (true, [3, 2, 1])] {
        let query = |items_max| PageQuery { reverse, items_max, ..all(None) };
        let before = leaves(&world);
        assert_eq!(in_pages(&mut world, leader, query(4)), expected);
        assert!((1..=8).contains(&(leaves(&world) - before)), "{} leaves", leaves(&world) - before);
        assert_eq!(in_pages(&mut world, leader, query(1)), expected);
        assert_eq!(in_pages(&mut world, leader, query(usize::MAX)), expected);
    }
}

#[test]
fn cold_items_are_fetched_together() {
    const ITEMS: u64 = 100;
    let (mut world, leader) = indexed();
    let of = partition_key("a");
    for id in 0..ITEMS {
        // It does not compress.
        let padding = AttributeValue::B((0..3000).map(|_| world.random.below(256) as u8).collect());
        let item =
            item_of(&[("number", number(id)), ("padding", padding), ("value", number(id * 37 % ITEMS))]);
        let (partition, key) = (world.partition(leader), encode_key(&of, Some(&KeyValue::N(id.into()))));
        world.run(5 * SECOND, async move { partition.put(&key, &item).await }).unwrap().unwrap();
    }
    flush(&mut world, leader);
    let (partition, (sender, mut page)) = (world.partition(leader), tokio::sync::oneshot::channel());
    world.runtime.spawn(async move {
        let lower = in_local_index(INDEX, collection_prefix(&of));
        let request = RangeRequest { lower: &lower, ..RangeRequest::all() };
        sender.send(partition.range_of_index(INDEX, true, request, true).await.unwrap()).unwrap();
    });
    let (disk, mut rounds) = (world.disk(leader).clone(), 0);
    disk.hold_all();
    let page = loop {
        world.runtime.run_ready();
        if let Ok(page) = page.try_recv() {
            break page;
        }
        rounds += 1;
        let reads = disk.operations_since(0);
        println!("round {rounds}: {} reads", reads.len());
        assert!(rounds <= 12, "the reads wait for each other");
        reads.into_iter().for_each(|id| disk.complete_operation(id));
    };
    assert!(rounds > 0, "the items were cold");
    assert!(numbers(&page).into_iter().map(|id| id * 37 % ITEMS).eq(0..ITEMS));
}
