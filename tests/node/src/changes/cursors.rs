//! An index partition applies each batch once and in order, across senders and leader changes.

use crate::changes::world::*;
use evenkeel_host::join::all;
use evenkeel_model::{Slot, encode_item};
use evenkeel_partition::{Batch, NotReady, WriteError};

const FEED: u64 = 7;

/// Sends a batch that puts an item with this value. Returns the new cursor.
fn take(
    world: &World,
    partition: &TestPartition,
    (after, upto): (u64, u64),
    value: u64,
) -> Result<u64, WriteError> {
    let item = attributes(1, &[("value", number(value))]);
    let (key, item) = (key_of(&item), encode_item(&item));
    let rows = vec![(&key[..], Some(&item[..]))];
    let batch = Batch { feed: FEED, after: Slot(after), upto: Slot(upto), rows };
    world.run(partition.index_writer().apply_changes(&batch)).map(|Slot(upto)| upto)
}

fn value(world: &World) -> Option<evenkeel_model::AttributeValue> {
    world.content(INDEXES).into_values().next()?.get("value").cloned()
}

#[test]
fn late_duplicate_and_early_batches_return_the_cursor() {
    let mut world = World::new(1);
    let partition = world.partitions(INDEXES).remove(0);
    assert_eq!(take(&world, &partition, (0, 5), 1).unwrap(), 5);
    for (span, other) in [((0, 5), 1), ((0, 3), 2), ((0, 9), 3), ((6, 9), 4)] {
        assert_eq!(take(&world, &partition, span, other).unwrap(), 5, "{span:?}");
        assert_eq!(value(&world), Some(number(1)));
    }
    assert_eq!(take(&world, &partition, (5, 9), 5).unwrap(), 9);

    world.restart(INDEXES);
    let partition = world.partitions(INDEXES).remove(0);
    assert_eq!(take(&world, &partition, (5, 9), 6).unwrap(), 9, "the next leader knows");
    assert_eq!(value(&world), Some(number(5)));
}

/// Sends batches at once, each with a feed, its slots, and the value of the feed's own item. Returns the cursors, and the
/// number of log entries that they took.
fn take_together(world: &World, batches: &[(u64, (u64, u64), u64)]) -> (Vec<u64>, u64) {
    let partition = world.partitions(INDEXES).remove(0);
    let before = partition.applied();
    let send = async |&(feed, (after, upto), value): &(u64, (u64, u64), u64)| {
        let item = attributes(feed, &[("value", number(value))]);
        let (key, item) = (key_of(&item), encode_item(&item));
        let batch =
            Batch { feed, after: Slot(after), upto: Slot(upto), rows: vec![(&key[..], Some(&item[..]))] };
        partition.index_writer().apply_changes(&batch).await.unwrap().0
    };
    (world.run(all(batches.iter().map(send))), partition.applied().0 - before.0)
}

#[test]
fn the_batches_of_all_feeds_of_a_core_take_one_entry() {
    let mut world = World::new(1);
    take_together(&world, &[(100, (0, 1), 0)]);
    let turn = |span, value| Vec::from_iter((0..48).map(|feed| (feed, span, value)));
    assert_eq!(take_together(&world, &turn((0, 5), 1)), (vec![5; 48], 1));
    world.restart(INDEXES);
    // This waits for the new leader's first entry, which would otherwise be counted below.
    take_together(&world, &[(100, (0, 1), 0)]);
    assert_eq!(take_together(&world, &turn((0, 3), 2)), (vec![5; 48], 0), "the entry has every cursor");
    let has_first_value = |item: &&evenkeel_model::Attributes| item.get("value") == Some(&number(1));
    assert_eq!(world.content(INDEXES).values().filter(has_first_value).count(), 48);
}

#[test]
fn a_late_batch_does_not_overwrite_one_that_waits_for_its_entry() {
    let world = World::new(1);
    take_together(&world, &[(100, (0, 1), 9)]);
    assert_eq!(take_together(&world, &[(1, (0, 9), 9), (1, (0, 5), 5), (2, (0, 4), 9)]), (vec![9, 9, 4], 2));
    assert!(world.content(INDEXES).values().all(|item| item.get("value") == Some(&number(9))));
}

#[test]
fn both_children_inherit_the_cursors() {
    let mut world = World::new(1);
    let partition = world.partitions(INDEXES).remove(0);
    take(&world, &partition, (0, 5), 1).unwrap();
    world.split(INDEXES);
    let children = world.partitions(INDEXES);
    assert_eq!(children.len(), 2);
    for half in children {
        let batch = Batch { feed: FEED, after: Slot(0), upto: Slot(3), rows: Vec::new() };
        assert_eq!(world.run(half.index_writer().apply_changes(&batch)).unwrap(), Slot(5));
    }
}

#[test]
fn a_partition_not_yet_marked_as_an_index_rejects_batches() {
    let world = World::new(1);
    let partition = world.partitions(TABLES).remove(0);
    let refused = take(&world, &partition, (0, 5), 1);
    assert!(matches!(refused, Err(WriteError::NotReady(NotReady::NotAnIndex))), "{refused:?}");
}
