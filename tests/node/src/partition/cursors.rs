//! The rows of an index and what it has of their feed are one entry: whoever leads next has both or nothing.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::{Mistake, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::Duties;
use evenkeel_model::catalogue::duties::Role;
use evenkeel_partition::mistakes::CURSOR_APART;
use evenkeel_partition::{Batch, WriteError};

/// Three items of this size fill a message between members, so what is proposed behind them is in the next one.
const LARGE_BYTES: usize = 390_000;

/// Sends a partition of an index three rows with this text; yields up to where it has the feed then.
async fn take(partition: &TestPartition, (after, upto): (u64, u64), value: &str) -> Result<Slot, WriteError> {
    let (keys, row) = ([[11_u8], [12], [13]], item(value));
    let rows = keys.iter().map(|key| (&key[..], Some(&row[..]))).collect();
    partition
        .index_writer()
        .take_changes(&Batch { feed: 7, after: Slot(after), upto: Slot(upto), rows })
        .await
}

/// Has the leader die when another member has the first entry that it has made of a batch, and no more. The next leader gets
/// a late copy of an earlier batch; yields whether that puts an old row back.
fn goes_back(mistakes: &'static [Mistake]) -> bool {
    let mut world = World::new(3, 16 << 20);
    world.runtime.set_mistakes(mistakes);
    let leader = world.leader();
    renew(&mut world, leader, 5, Duties { role: Role::Index, ..Duties::default() }).unwrap();
    world.settle(&[0, 1, 2]);
    let (heir, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.cut(leader, other, true);
    let (partition, end) = (world.partition(leader), world.partition(heir).report().end);
    let batch = async move { drop(take(&partition, (0, 5), &"x".repeat(LARGE_BYTES)).await) };
    world.runtime.spawn(batch);
    assert!(world.until(SECOND, |world| world.partition(heir).report().end > end));
    world.cut(leader, heir, true);
    world.crash(leader);

    let next = world.leader();
    let partition = world.partition(next);
    world.run(5 * SECOND, async move { take(&partition, (0, 3), "old").await }).unwrap().unwrap();
    get(&mut world, next, 11).unwrap().as_deref() == Some("old")
}

#[test]
fn a_late_batch_changes_nothing_whoever_leads_by_then() {
    assert!(!goes_back(&[]));
    assert!(goes_back(&[CURSOR_APART]));
}
