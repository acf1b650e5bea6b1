//! Index rows and their cursor are one entry, so the next leader has both or neither.

use crate::harness::{SECOND, holds_unless};
use crate::partition::world::*;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::catalogue::{PlannedSplit, TableFeatures};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_partition::mutants::{
    CURSOR_APART, CURSORS_LOST_IN_SPLIT, CURSORS_READ_EARLY, FEATURES_AS_APPLIED, LATE_DELETES_APPLIED,
};
use evenkeel_partition::{Batch, WriteError};

/// Three items of this size fill a replication message, so later proposals go into the next.
const LARGE_BYTES: usize = 390_000;

/// Sends an index partition three rows with this text. Returns the new cursor.
async fn take(partition: &TestPartition, (after, upto): (u64, u64), value: &str) -> Result<Slot, WriteError> {
    let (keys, row) = ([[11_u8], [12], [13]], item(value));
    let rows = keys.iter().map(|key| (&key[..], Some(&row[..]))).collect();
    partition
        .index_writer()
        .apply_changes(&Batch { feed: 7, after: Slot(after), upto: Slot(upto), rows })
        .await
}

/// Kills the leader when a follower has only the first entry of a batch, then sends the next leader a late duplicate of
/// an earlier batch. Returns whether that restores an old row.
fn regresses(mutants: &'static [Mutant]) -> bool {
    let mut world = World::new(3, 16 << 20);
    world.runtime.set_mutants(mutants);
    let leader = world.leader();
    renew(&mut world, leader, 5, TableFeatures { role: Role::Index, ..TableFeatures::default() }).unwrap();
    world.settle(&[0, 1, 2]);
    let (successor, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.cut(leader, other, true);
    let (partition, end) = (world.partition(leader), world.partition(successor).report().end);
    let batch = async move { drop(take(&partition, (0, 5), &"x".repeat(LARGE_BYTES)).await) };
    world.runtime.spawn(batch);
    assert!(world.until(SECOND, |world| world.partition(successor).report().end > end));
    world.cut(leader, successor, true);
    world.crash(leader);

    let next = world.leader();
    let partition = world.partition(next);
    world.run(5 * SECOND, async move { take(&partition, (0, 3), "old").await }).unwrap().unwrap();
    get(&mut world, next, 11).unwrap().as_deref() == Some("old")
}

#[test]
fn a_late_batch_changes_nothing_under_any_leader() {
    assert!(!regresses(&[]));
    assert!(regresses(&[CURSOR_APART]));
}

fn index() -> TableFeatures {
    TableFeatures { role: Role::Index, ..TableFeatures::default() }
}

#[test]
fn a_new_leader_has_the_features_of_the_entries_that_it_adopts() {
    holds_unless(&[FEATURES_AS_APPLIED], |mutants| {
        let (mut world, leader) = World::with_leader(3);
        world.runtime.set_mutants(mutants);
        let partition = world.partition(leader);
        let next = world.fail_over_during(leader, async move {
            drop(partition.changelog().update_features(&table(5, index())).await)
        });
        let partition = world.partition(next);
        world.run(5 * SECOND, async move { take(&partition, (0, 5), "new").await }).unwrap().is_ok()
    });
}

#[test]
fn a_new_leader_has_the_cursors_of_the_entries_that_it_adopts() {
    holds_unless(&[CURSORS_READ_EARLY], |mutants| {
        let (mut world, leader) = World::with_leader(3);
        world.runtime.set_mutants(mutants);
        renew(&mut world, leader, 5, index()).unwrap();
        let partition = world.partition(leader);
        let next = world.fail_over_during(leader, async move { drop(take(&partition, (0, 5), "new").await) });
        let partition = world.partition(next);
        world.run(5 * SECOND, async move { take(&partition, (0, 3), "old").await }).unwrap().unwrap()
            == Slot(5)
    });
}

#[test]
fn both_children_of_a_split_have_the_cursors() {
    holds_unless(&[CURSORS_LOST_IN_SPLIT], |mutants| {
        let (mut world, leader) = World::with_leader(3);
        world.runtime.set_mutants(mutants);
        renew(&mut world, leader, 5, index()).unwrap();
        let partition = world.partition(leader);
        world.run(5 * SECOND, async move { take(&partition, (0, 5), "new").await }).unwrap().unwrap();
        world.settle(&[0, 1, 2]);
        let partition = world.partition(leader);
        let split = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        world.run(5 * SECOND, async move { partition.splitter().split(&split).await }).unwrap().unwrap();
        (0..2).all(|side| {
            let child = half(&mut world, side);
            let late = Batch { feed: 7, after: Slot(0), upto: Slot(3), rows: Vec::new() };
            let cursor =
                world.run(5 * SECOND, async move { child.index_writer().apply_changes(&late).await });
            cursor.unwrap().unwrap() == Slot(5)
        })
    });
}

#[test]
fn deletes_that_were_sent_ahead_apply_only_while_the_cursor_stays() {
    holds_unless(&[LATE_DELETES_APPLIED], |mutants| {
        let (mut world, leader) = World::with_leader(3);
        world.runtime.set_mutants(mutants);
        renew(&mut world, leader, 5, index()).unwrap();
        let delete_ahead = |world: &mut World| {
            let partition = world.partition(leader);
            let delete = async move {
                let key = [11_u8];
                let batch = Batch { feed: 7, after: Slot(5), upto: Slot(5), rows: vec![(&key[..], None)] };
                partition.index_writer().apply_changes(&batch).await
            };
            world.run(5 * SECOND, delete).unwrap().unwrap()
        };
        let partition = world.partition(leader);
        world.run(5 * SECOND, async move { take(&partition, (0, 5), "old").await }).unwrap().unwrap();
        assert_eq!(delete_ahead(&mut world), Slot(5));
        assert_eq!(get(&mut world, leader, 11).unwrap(), None);
        let partition = world.partition(leader);
        world.run(5 * SECOND, async move { take(&partition, (5, 9), "new").await }).unwrap().unwrap();
        assert_eq!(delete_ahead(&mut world), Slot(9));
        get(&mut world, leader, 11).unwrap().as_deref() == Some("new")
    });
}
