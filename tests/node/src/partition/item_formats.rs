//! A group stores compact items once all its members read them, and keeps earlier items as they are.

use crate::harness::SECOND;
use crate::partition::compare::compared;
use crate::partition::entry_size::{commit, prepare};
use crate::partition::features::{record, records};
use crate::partition::world::*;
use evenkeel_model::catalogue::{PlannedSplit, TableFeatures};
use evenkeel_model::changes::Change;
use evenkeel_model::compact::{Format, Item};
use evenkeel_model::system_rows::SystemRow;
use evenkeel_model::{AttributeValue, PartitionId, ReplicaDescriptor};
use evenkeel_partition::RangeRequest;
use evenkeel_paxos::ProposeError;

/// A group in which one follower lacks compact items, and its leader's core.
fn before_adoption(tail_bytes_max: u64) -> (World, usize) {
    let mut world = World::new(3, tail_bytes_max);
    world.network.lacks_compact_items.set([true; 4]);
    let leader = world.leader();
    world.network.lacks_compact_items.set([0, 1, 2, 3].map(|core| core == (leader + 1) % 3));
    (world, leader)
}

/// Only the spare core stays behind.
fn adopt(world: &World) {
    world.network.lacks_compact_items.set([false, false, false, true]);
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
fn no_row_holds_a_compact_item_while_a_member_lacks_them() {
    for features in [with_indexes(), by_group(9)] {
        let (mut world, leader) = before_adoption(1 << 20);
        renew(&mut world, leader, 2, features).unwrap();
        prepare(&mut world, leader, 3, indexed_item(1)).unwrap();
        let mut all = rows(&mut world, leader);
        let (compact, is_in) =
            (indexed_item(1), |row: &[u8], part: &[u8]| row.windows(part.len()).any(|at| at == part));
        assert!(
            !all.iter().any(|(_, row)| is_in(row, Item::read(&compact).unwrap().body())),
            "a prepared row"
        );
        commit(&mut world, leader, 3);
        let (partition, (_, items)) = (world.partition(leader), world.content(leader));
        let writing = async move {
            partition.put(&items[0].0, &indexed_item(2)).await.unwrap();
            add_one(&partition, &items[1].0, Default::default()).await.unwrap();
        };
        world.run(5 * SECOND, writing).unwrap();
        all.extend(rows(&mut world, leader));
        for (key, row) in &all {
            assert_eq!(Format::of(row), Format::Archive, "{key:?}");
            if matches!(margin().parse(key), Some((SystemRow::Change, _))) {
                let (_, change) = Change::parse(row).unwrap();
                assert!(
                    change
                        .old
                        .into_iter()
                        .chain(change.new)
                        .all(|image| Format::of(image) == Format::Archive)
                );
            }
        }
    }
}

#[test]
fn overwriting_a_version_1_item_with_the_same_attributes_makes_no_stream_record() {
    let (mut world, leader) = before_adoption(1 << 20);
    for key in [11, 12] {
        put(&mut world, leader, key, "old").unwrap().unwrap();
    }
    renew(&mut world, leader, 2, stream(2)).unwrap();
    adopt(&world);
    put(&mut world, leader, 11, "old").unwrap().unwrap();
    put(&mut world, leader, 12, "new").unwrap().unwrap();
    assert_eq!(formats(&world.content(leader).1), [Format::Compact; 2]);
    assert_eq!(records(&mut world, leader), [record(12, "old", "new")]);
}

#[test]
fn a_transaction_that_was_prepared_before_adoption_commits_after_it() {
    for has_new_leader in [false, true] {
        let (mut world, mut leader) = before_adoption(1 << 20);
        renew(&mut world, leader, 2, with_indexes()).unwrap();
        let item = indexed_item(1);
        prepare(&mut world, leader, 2, item.clone()).unwrap();
        adopt(&world);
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
fn a_group_with_compact_items_admits_no_older_member_under_any_leader() {
    for has_new_leader in [false, true] {
        let (mut world, first) = before_adoption(1 << 20);
        adopt(&world);
        put(&mut world, first, 11, "compact").unwrap().unwrap();
        let gone = if has_new_leader { first } else { (first + 1) % 3 };
        world.crash(gone);
        let leader = world.leader();
        world.start(3);
        let add = ReplicaDescriptor { member: world.reserve_number(leader), ..descriptor(3) };
        world.create(3, add.into());
        let rejected = world.partition(leader).membership().swap(descriptor(gone).member, add);
        assert!(matches!(rejected, Err(ProposeError::Full)), "{rejected:?}");
        world.network.lacks_compact_items.set([false; 4]);
        world.swap(leader, descriptor(gone).member, add, 10 * SECOND);
    }
}

#[test]
fn catch_up_scrub_and_splits_keep_the_bytes_of_both_formats() {
    for (tail_bytes_max, by_snapshot) in [(1 << 20, false), (0, true)] {
        let (mut world, leader) = before_adoption(tail_bytes_max);
        let behind = (leader + 1) % 3;
        world.settle(&[0, 1, 2]);
        world.crash(behind);
        for keys in [[11, 17], [12, 18]] {
            // With the overwrites, a snapshot is smaller than the log.
            for key in keys.repeat(20) {
                put(&mut world, leader, key, &"x".repeat(2000)).unwrap().unwrap();
            }
            adopt(&world);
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
