//! A leader stores compact items, and reads what earlier releases have stored as it is.

use crate::harness::{SECOND, holds_unless};
use crate::partition::compare::compared;
use crate::partition::entry_size::{commit, prepare};
use crate::partition::features::{record, records};
use crate::partition::world::*;
use evenkeel_model::catalogue::{PlannedSplit, TableFeatures};
use evenkeel_model::compact::{Format, Item};
use evenkeel_model::item::packed::testing::pack;
use evenkeel_model::system_rows::SystemRow;
use evenkeel_model::{AttributeValue, PartitionId};
use evenkeel_partition::testing::store_rows;
use evenkeel_partition::{RangeRequest, mutants};

/// A group that stores version 1 until it is upgraded, and its leader's core.
fn before_upgrade(tail_bytes_max: u64) -> (World, usize) {
    let mut world = World::new(3, tail_bytes_max);
    world.runtime.set_mutants(writing(Format::Archive));
    let leader = world.leader();
    (world, leader)
}

fn upgrade(world: &World) {
    world.runtime.set_mutants(writing(Format::Compact));
}

/// Rewrites the images of changes in version 1, and packs all rows that hold items. Returns how many those are.
fn pack_rows(world: &mut World, leader: usize) -> usize {
    let packed = rows(world, leader).into_iter().filter_map(|(key, row)| {
        let packed = match margin().parse(&key) {
            Some((SystemRow::Head, _)) => None,
            Some((SystemRow::Change, _)) => pack(&Format::Archive.convert_change(&row)),
            _ => pack(&row),
        };
        Some((key, packed?))
    });
    let (partition, packed) = (world.partition(leader), packed.collect::<Items>());
    let count = packed.len();
    world.run(5 * SECOND, async move { store_rows(&partition, packed, None).await }).unwrap();
    count
}

fn formats(items: &Items) -> Vec<Format> {
    items.iter().map(|(_, image)| Format::of(image)).collect()
}

fn indexed_item(value: u64) -> Vec<u8> {
    item_of(&[("group", AttributeValue::S(value.to_string())), ("value", number(value))])
}

fn with_indexes() -> TableFeatures {
    TableFeatures { local: by_value().local, global: by_group(9).global, ..stream(2) }
}

#[test]
fn a_restarted_leader_writes_compact_items_while_a_member_is_down() {
    holds_unless(&[mutants::VERSION_1_ITEMS], |mutants| {
        let (mut world, _) = World::with_leader(3);
        world.runtime.set_mutants(mutants);
        (0..3).for_each(|core| world.crash(core));
        (0..2).for_each(|core| world.start(core));
        let leader = world.leader();
        put(&mut world, leader, 11, "new").unwrap().unwrap();
        formats(&world.content(leader).1) == [Format::Compact]
    });
}

#[test]
fn packed_items_and_changes_are_read_and_replaced() {
    let (mut world, leader) = before_upgrade(1 << 20);
    renew(&mut world, leader, 2, stream(2)).unwrap();
    for text in ["first", "second"] {
        put(&mut world, leader, 11, text).unwrap().unwrap();
    }
    let mut expected = records(&mut world, leader);
    assert_eq!(pack_rows(&mut world, leader), 3);
    upgrade(&world);
    put(&mut world, leader, 11, "third").unwrap().unwrap();
    expected.push(record(11, "second", "third"));
    assert_eq!(records(&mut world, leader), expected);
}

#[test]
fn overwriting_a_version_1_item_with_the_same_attributes_makes_no_stream_record() {
    let (mut world, leader) = before_upgrade(1 << 20);
    for key in [11, 12] {
        put(&mut world, leader, key, "old").unwrap().unwrap();
    }
    renew(&mut world, leader, 2, stream(2)).unwrap();
    upgrade(&world);
    put(&mut world, leader, 11, "old").unwrap().unwrap();
    put(&mut world, leader, 12, "new").unwrap().unwrap();
    assert_eq!(formats(&world.content(leader).1), [Format::Compact; 2]);
    assert_eq!(records(&mut world, leader), [record(12, "old", "new")]);
}

#[test]
fn a_transaction_that_was_prepared_in_version_1_commits_after_an_upgrade() {
    for (has_new_leader, is_packed) in [(false, false), (true, false), (true, true)] {
        let (mut world, mut leader) = before_upgrade(1 << 20);
        renew(&mut world, leader, 2, with_indexes()).unwrap();
        let item = indexed_item(1);
        prepare(&mut world, leader, 2, item.clone()).unwrap();
        if is_packed {
            assert_eq!(pack_rows(&mut world, leader), 2);
        }
        upgrade(&world);
        if has_new_leader {
            world.crash(leader);
            leader = world.leader();
        }
        commit(&mut world, leader, 2);
        let partition = world.partition(leader);
        let reading = async move { partition.range_of_index(2, true, RangeRequest::all(), true).await };
        let page = world.run(5 * SECOND, reading).unwrap().unwrap();
        let attributes = |image: &[u8]| Item::check(image).unwrap().to_attributes();
        let found: Vec<_> = page.items.iter().map(|(_, image)| attributes(image)).collect();
        assert_eq!(found, vec![attributes(&item); 2]);
    }
}

#[test]
fn catch_up_scrub_and_splits_keep_the_bytes_of_both_formats() {
    for (tail_bytes_max, by_snapshot) in [(1 << 20, false), (0, true)] {
        let (mut world, leader) = before_upgrade(tail_bytes_max);
        let behind = (leader + 1) % 3;
        world.settle(&[0, 1, 2]);
        world.crash(behind);
        for keys in [[11, 17], [12, 18]] {
            // With the overwrites, a snapshot is smaller than the log.
            for key in keys.repeat(20) {
                put(&mut world, leader, key, &"x".repeat(2000)).unwrap().unwrap();
            }
            upgrade(&world);
        }
        let (_, items) = world.content(leader);
        assert_eq!(formats(&items), [Format::Archive, Format::Compact].repeat(2));
        world.start(behind);
        world.settle(&[0, 1, 2]);
        assert_eq!(world.network.snapshots.get() > 0, by_snapshot);

        world.pass(MARK_INTERVAL);
        let found = compared(&mut world, leader);
        assert_eq!((found.sums.len(), found.differences, found.failure), (3, Vec::new(), None));

        world.pass(2 * MARK_INTERVAL);
        let partition = world.partition(leader);
        let plan = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        world.run(5 * SECOND, async move { partition.splitter().split(&plan).await }).unwrap().unwrap();
        for (side, expected) in items.chunks(2).enumerate() {
            let reading = read_all(half(&mut world, side));
            assert!(world.run(5 * SECOND, reading).unwrap().1 == expected, "child {side}");
        }
    }
}
