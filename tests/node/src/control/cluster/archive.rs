//! A fake archive: the responses that nodes give the control plane.

use super::TestShard;
use evenkeel_control::CallError;
use evenkeel_model::{Backup, Generation, PartitionId, ShardAddr, Slot, Timestamp};
use evenkeel_storage::Position;
use evenkeel_wire::message::{ArchiveState, ArchiveUpTo, BeginWithContent};
use evenkeel_wire::refusal::RestoreProgress;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The progress of a replica that is loading data.
pub const LOADING: RestoreProgress = RestoreProgress { done_mb: 40, total_mb: 100 };
pub const MISSING: &str = "the archive of partition 7 lacks the entries from slot 3 to 5";

#[derive(Default)]
pub struct Archive {
    /// Whether nodes have an archive.
    pub is_enabled: Cell<bool>,
    /// The partitions whose archiving never completes.
    pub stalled: RefCell<BTreeSet<PartitionId>>,
    /// Restores never complete.
    pub is_slow: Cell<bool>,
    /// The archive has lost data.
    pub is_lost: Cell<bool>,
    /// The archived partitions and times.
    pub taken: RefCell<BTreeSet<(PartitionId, Timestamp)>>,
    /// The nodes that have no archive, although the others do.
    pub lacking: RefCell<BTreeSet<u32>>,
    /// The archive starts on demand, and has not started.
    pub is_idle: Cell<bool>,
    pub backups: RefCell<Vec<Backup>>,
}

fn refused(place: ShardAddr, message: &str) -> CallError {
    CallError::Refused { place, message: message.to_owned() }
}

fn in_flight(place: ShardAddr, message: &str) -> CallError {
    CallError::InProgress { place, message: message.to_owned() }
}

impl Archive {
    fn check(&self, at: ShardAddr) -> Result<(), CallError> {
        let has_archive = self.is_enabled.get() && !self.lacking.borrow().contains(&at.node.0);
        if has_archive { Ok(()) } else { Err(refused(at, "this node has no [archive] section")) }
    }

    pub fn state(&self, at: ShardAddr) -> Result<ArchiveState, CallError> {
        self.check(at)?;
        Ok(ArchiveState { is_on: !self.is_idle.get(), ..ArchiveState::default() })
    }

    pub fn store(&self, at: ShardAddr, backup: &Backup) -> Result<(), CallError> {
        self.check(at)?;
        if self.is_lost.get() {
            return Err(refused(at, MISSING));
        }
        self.backups.borrow_mut().push(backup.clone());
        Ok(())
    }

    /// Archives a partition, if it is led on this shard.
    pub fn take(&self, at: ShardAddr, shard: &TestShard, order: &ArchiveUpTo) -> Result<(), CallError> {
        self.check(at)?;
        let partition = shard.serving(order.partition, order.generation);
        if !partition.is_some_and(|partition| partition.serves()) {
            return Err(refused(at, "it is not led here"));
        }
        if self.stalled.borrow().contains(&order.partition) {
            return Err(in_flight(at, "it is being sent"));
        }
        self.taken.borrow_mut().insert((order.partition, order.time));
        Ok(())
    }

    /// Restores a partition with no items, as of some slot.
    pub async fn restore(
        &self,
        at: ShardAddr,
        shard: &TestShard,
        order: &BeginWithContent<'_>,
    ) -> Result<(), CallError> {
        self.check(at)?;
        if self.is_lost.get() {
            return Err(refused(at, MISSING));
        }
        if self.is_slow.get() {
            return Err(CallError::Loading { place: at, progress: LOADING });
        }
        if shard.serving(order.partition, Generation::WITH_CONTENT).is_some() {
            return Ok(());
        }
        let base = Position { slot: Slot(9), checksum: 9 };
        let begun = shard.begin_with_content(order.row, base, Timestamp(9), async || None).await;
        begun.map_err(|error| in_flight(at, &error.to_string()))
    }
}
