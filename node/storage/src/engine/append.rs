//! The engine's interface for appending and applying log entries.
//!
//! Records are written in call order. [`Engine::admits`] does admission control before consensus commits to an entry.
//! After that, writes fail only if the WAL is completely full or has stopped.

use super::records::{HERE, control_record, pin, write_entry};
use super::{Engine, Entry, Position};
use crate::{
    error::Refused,
    mutants,
    partition::Partition,
    wal::{
        Durable,
        record::{RecordHeader, RecordKind},
        recovery::RecordLocation,
    },
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Ballot, Generation, PartitionId, Slot, Timestamp};
use std::ops::ControlFlow;

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Adds `entry` to the current WAL frame; the future resolves when it is durable. Its slot either follows the
    /// partition's last or is an earlier one, which drops the old entries from there on. `checksum` is
    /// [`Entry::checksum`] chained to the previous entry.
    ///
    /// # Errors
    /// Only if the WAL is completely full or the partition is sealed; see [`Engine::admits`].
    ///
    /// # Panics
    /// If the partition is unknown, the slot leaves a gap, or it is already applied.
    pub fn append(&self, id: PartitionId, mut entry: Entry, checksum: u128) -> Result<Durable, Refused> {
        self.append_from(id, &mut entry, checksum)
    }

    /// Like [`append`](Self::append), but moves the entry only once, and leaves a default one in its place.
    ///
    /// # Errors
    /// As [`Engine::append`].
    pub fn append_from(
        &self,
        id: PartitionId,
        entry: &mut Entry,
        checksum: u128,
    ) -> Result<Durable, Refused> {
        let mut partitions = self.inner.state.partitions.borrow_mut();
        let mut log = self.inner.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let partition = partitions.get(id).expect(HERE);
        self.check_unsealed(partition)?;
        let slots = partition.tail.applied().slot.next()..=partition.tail.end().slot.next();
        assert!(slots.contains(&entry.slot), "slots of partition {id} have no holes, and applied ones stay");
        let header = entry.header(id, partition.status.generation());
        let (frame, segment) = write_entry(&mut log, &header, checksum, entry)
            .map_err(|refused| self.inner.state.refuse(refused))?;
        let slot = entry.slot;
        let bytes_before = partitions.bytes();
        partitions.counted(id, |partition| {
            pin(&mut log, partition, segment, slot);
            partition.append(entry, checksum, RecordLocation { segment, frame });
        });
        if let Some(backlog) = partitions.backlog(id) {
            let state = &self.inner.state;
            let growth = partitions.bytes().saturating_sub(bytes_before);
            if !state.runtime.mutant_enabled(mutants::FLUSH_RATE_IGNORED) {
                state.throttle.borrow_mut().charge(state.runtime.now_ns(), growth, backlog);
            }
        }
        let mutant_enabled = self.inner.state.runtime.mutant_enabled(mutants::ACKNOWLEDGED_UNFLUSHED);
        Ok(log.commits.wait(if mutant_enabled { 0 } else { frame }))
    }

    /// Logs a promise to accept nothing below `ballot`.
    ///
    /// # Errors
    /// As [`Engine::append`].
    pub fn promise(&self, id: PartitionId, ballot: Ballot) -> Result<Durable, Refused> {
        self.control(id, RecordKind::Promise, ballot, Position::default(), Slot(0))
    }

    /// Logs that everything up to `upto` is accepted under `ballot`, and chosen up to `chosen`.
    ///
    /// # Errors
    /// As [`Engine::append`].
    pub fn accepted(
        &self,
        id: PartitionId,
        ballot: Ballot,
        upto: Position,
        chosen: Slot,
    ) -> Result<Durable, Refused> {
        self.control(id, RecordKind::Accepted, ballot, upto, chosen)
    }

    fn control(
        &self,
        id: PartitionId,
        kind: RecordKind,
        ballot: Ballot,
        at: Position,
        chosen: Slot,
    ) -> Result<Durable, Refused> {
        let mut partitions = self.inner.state.partitions.borrow_mut();
        let mut log = self.inner.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let partition = partitions.get(id).expect(HERE);
        self.check_unsealed(partition)?;
        let header = RecordHeader {
            ballot,
            chosen,
            ..control_record(id, partition.status.generation(), kind, at.slot)
        };
        let (frame, segment) =
            log.append(&header, at.checksum, 0, |_| ()).map_err(|full| self.inner.state.refuse(full))?;
        partitions.counted(id, |partition| {
            pin(&mut log, partition, segment, Slot(0));
            partition.status.record_promise(ballot);
            partition.accept(ballot, at.slot);
        });
        let durable = log.commits.wait(frame);
        drop((partitions, log));
        // A group stuck in elections keeps writing these records without applying anything.
        self.inner.schedule.wake_flusher();
        Ok(durable)
    }

    /// Restarts the log after `base` without data, keeping only entries that chain to `base`. Log replicas use this to
    /// skip ahead. Recovery returns `state`. `timestamp` is the highest up to `base`. To install data, use
    /// [`PreparedSnapshot::install`](super::PreparedSnapshot::install).
    ///
    /// # Errors
    /// As [`Engine::append`].
    pub fn begin(
        &self,
        id: PartitionId,
        base: Position,
        timestamp: Timestamp,
        state: &[u8],
    ) -> Result<Durable, Refused> {
        let mut partitions = self.inner.state.partitions.borrow_mut();
        let mut log = self.inner.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let partition = partitions.get(id).expect(HERE);
        self.check_unsealed(partition)?;
        assert!(base.slot >= partition.tail.applied().slot, "a log never begins before what is applied");
        let kind = RecordKind::Begin;
        let header =
            RecordHeader { timestamp, ..control_record(id, partition.status.generation(), kind, base.slot) };
        // Replay would skip the record in a checkpoint's frame. New log replicas have no checkpoint, and share frames
        // because thousands start at once when a node is lost.
        if partition.content.checkpoint().is_some() {
            log.end_frame();
        }
        let (frame, segment) = log
            .append(&header, base.checksum, state.len(), |payload| {
                payload.copy_from_slice(state);
            })
            .map_err(|refused| self.inner.state.refuse(refused))?;
        partitions.counted(id, |partition| {
            pin(&mut log, partition, segment, base.slot);
            partition.begin(base, timestamp, frame, None);
        });
        let durable = log.commits.wait(frame);
        drop((partitions, log));
        self.inner.schedule.wake_flusher();
        Ok(durable)
    }

    /// A result that is durable already, for callers that have nothing to write.
    pub fn already_durable(&self) -> Durable {
        let log = self.inner.state.log.borrow();
        match log.stopped() {
            Some(reason) => log.commits.refused(reason),
            None => log.commits.wait(0),
        }
    }

    /// Resolves when everything appended so far is durable, for callers that did not append it themselves.
    pub fn until_written(&self) -> Durable {
        let log = self.inner.state.log.borrow();
        match log.stopped() {
            Some(reason) => log.commits.refused(reason),
            None => log.commits.wait(log.newest_frame()),
        }
    }

    /// A loaded or installed partition accepts records only once it is durable.
    fn check_unsealed(&self, partition: &Partition) -> Result<(), Refused> {
        if partition.status.is_sealed() { Err(self.inner.state.refuse(Refused::Sealed)) } else { Ok(()) }
    }

    /// Applies entries up to `slot` to the memtable; a log replica discards them. `visit` sees each entry first and may
    /// stop after it. Already applied entries and dropped partitions are ignored. `visit` must not call the engine.
    pub fn apply(&self, id: PartitionId, slot: Slot, visit: impl FnMut(&Entry) -> ControlFlow<()>) {
        self.inner.state.partitions.borrow_mut().counted(id, |partition| partition.apply(slot, visit));
        self.inner.committer.commit_if_segment_is_new();
        self.inner.schedule.wake_flusher();
        self.inner.state.waiters.wake();
    }

    /// Sets how many bytes of applied entries a partition caches for follower catch-up. When memtables need the memory,
    /// partitions with the smallest limit are evicted first, oldest entries first.
    pub fn set_entry_cache_bytes(&self, id: PartitionId, bytes_max: u64) {
        self.inner.state.partitions.borrow_mut().counted(id, |partition| partition.tail.keep(bytes_max));
    }

    /// Charges `bytes` of the caller's per-partition state to the memtable budget. Returns how many bytes it may use,
    /// which are fewer on a full disk.
    pub fn charge_state_bytes(&self, id: PartitionId, bytes: u64) -> u64 {
        let state = &self.inner.state;
        state.partitions.borrow_mut().remember(id, bytes).min(state.state_bytes_max.get())
    }

    /// Charges a total of `bytes` of the caller's state to the page cache's budget. Returns how many bytes it may use.
    pub fn borrow_cache(&self, bytes: u64) -> u64 {
        self.inner.state.pages.cache().lend(bytes)
    }

    /// Frees an idle partition's spare memory.
    pub fn shrink_idle(&self, id: PartitionId) {
        if let Some(partition) = self.inner.state.partitions.borrow_mut().get_mut(id) {
            partition.shrink();
        }
    }

    /// The last position in a partition's log; the log's start if the partition is unknown.
    pub fn end(&self, id: PartitionId) -> Position {
        self.inner
            .state
            .partitions
            .borrow()
            .get(id)
            .map_or(Position::default(), |partition| partition.tail.end())
    }

    /// The greatest timestamp in a partition's log; 0 if the partition is not here.
    pub fn last_timestamp(&self, id: PartitionId) -> Timestamp {
        let partitions = self.inner.state.partitions.borrow();
        partitions.get(id).map_or(Timestamp(0), |partition| partition.status.last_timestamp())
    }

    /// The generation of a local partition.
    pub fn generation(&self, id: PartitionId) -> Option<Generation> {
        self.inner.state.partitions.borrow().get(id).map(|partition| partition.status.generation())
    }

    /// An entry that is still in memory, and its chained checksum. All entries that are not applied are in memory.
    pub fn entry(&self, id: PartitionId, slot: Slot) -> Option<(Entry, u128)> {
        let partitions = self.inner.state.partitions.borrow();
        partitions.get(id)?.tail.entry(slot).map(|(entry, checksum)| (entry.clone(), checksum))
    }

    /// The position of an entry that is still in memory, or of the entry before the first of these.
    pub fn position(&self, id: PartitionId, slot: Slot) -> Option<Position> {
        self.inner.state.partitions.borrow().get(id)?.tail.position(slot)
    }
}
