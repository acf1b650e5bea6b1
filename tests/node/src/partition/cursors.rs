//! Index rows and their cursor are one entry, so the next leader has both or neither.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::Role;
use evenkeel_partition::mutants::CURSOR_APART;
use evenkeel_partition::{Batch, WriteError};

/// Three items of this size fill a replication message, so later proposals go into the next.
const LARGE_BYTES: usize = 390_000;

/// Sends an index partition three rows with this text. Returns the new cursor.
async fn take(partition: &TestPartition, (after, upto): (u64, u64), value: &str) -> Result<Slot, WriteError> {
    let (keys, row) = ([[11_u8], [12], [13]], item(value));
    let rows = keys.iter().map(|key| (&key[..], Some(&row[..]))).collect();
    partition
        .index_writer()
        .take_changes(&Batch { feed: 7, after: Slot(after), upto: Slot(upto), rows })
        .await
}

/// Kills the leader when a follower has only the first entry of a batch, then sends the next leader a late duplicate of
/// an earlier batch. Returns whether that restores an old row.
fn goes_back(mutants: &'static [Mutant]) -> bool {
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
    assert!(!goes_back(&[]));
    assert!(goes_back(&[CURSOR_APART]));
}
