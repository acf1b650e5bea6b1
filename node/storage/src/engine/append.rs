//! The engine's interface for appending and applying log entries.
//!
//! Records are written in call order. [`Engine::admits`] does admission control before consensus commits to an entry.
//! After that, writes fail only if the WAL is completely full or has stopped.

use super::{Engine, Entry, Operation, Position, control_record};
use crate::{
    error::Refused,
    limits::{MOVED_BYTES_MAX, PROPOSED_BYTES_MIN, PROPOSED_PART, STALLED_PART, WAITING_BYTES_MAX},
    mutants,
    partition::Partition,
    partitions::Partitions,
    wal::{
        Durable,
        log::{Class, Log},
        record::{Payload, RecordHeader, RecordKind, payload_bytes, record_bytes},
        recovery::RecordLocation,
    },
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::is_system_row;
use evenkeel_model::{Ballot, Generation, PartitionId, Slot, Timestamp};
use std::ops::ControlFlow;

/// Panic message: callers guarantee that the partition exists.
pub(super) const HERE: &str = "only a partition that is here is written to";

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Checks that all these entries can be appended in sequence.
    ///
    /// # Errors
    /// See [`Refused`]; nothing was done.
    pub fn admits<'a>(
        &self,
        id: PartitionId,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Result<(), Refused> {
        let partitions = self.inner.partitions.borrow();
        partitions.get(id).map_or(Ok(()), |partition| self.check_unsealed(partition))?;
        let admitted = self.check_space(id, &partitions, entries);
        drop(partitions);
        admitted.map_err(|refused| {
            // This may be the only call that wakes the checkpoint task to free space.
            self.wake_upkeep();
            self.refuse(refused)
        })
    }

    /// Checks that a leader may take a new write. This bounds the shard's pending entries, whose WAL space no flush frees.
    /// Followers and transaction commits are exempt, because they complete earlier writes.
    ///
    /// # Errors
    /// See [`Refused`]; nothing was done.
    pub fn admits_new_write(&self, id: PartitionId) -> Result<(), Refused> {
        let is_over = self.has_many_pending() && !self.inner.partitions.borrow().get(id).is_none_or(can_move);
        if is_over { Err(self.refuse(Refused::Busy)) } else { Ok(()) }
    }

    pub(super) fn has_many_pending(&self) -> bool {
        let limit = PROPOSED_BYTES_MIN.max(self.inner.log.borrow().config().wal_bytes_max / PROPOSED_PART);
        self.inner.partitions.borrow().unapplied_bytes() > limit
    }

    fn check_space<'a>(
        &self,
        id: PartitionId,
        partitions: &Partitions,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Result<(), Refused> {
        let log = self.inner.log.borrow();
        let (mut all, mut together) = (Class::Relief, 0);
        for entry in entries {
            let (class, bytes) =
                (class_of(id, entry), record_bytes(payload_bytes(&entry.operations, &entry.note)));
            let logged = log.admit(class, bytes);
            // A permanent rejection comes first, or the caller would wait for space that cannot help.
            if let Err(too_large @ Refused::TooLarge { .. }) = logged {
                return Err(too_large);
            }
            match partitions.check_space(id, &entry.operations) {
                Ok(()) => {}
                Err(refused) if !self.inner.upkeep.is_out_of_space() => return Err(refused),
                // No flush can make room for their system rows. The remaining WAL bounds them.
                Err(_) if only_deletes(entry) => {}
                Err(_) => return Err(Refused::DiskFull),
            }
            if log.ring.is_nearly_full() {
                partitions.check_log_share(id, bytes as u64, log.config().wal_bytes_max)?;
            }
            logged?;
            if class == Class::Entry {
                all = class;
            }
            together += bytes;
        }
        log.admit_together(all, together)
    }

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
        let mut partitions = self.inner.partitions.borrow_mut();
        let mut log = self.inner.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let partition = partitions.get(id).expect(HERE);
        self.check_unsealed(partition)?;
        let slots = partition.tail.applied().slot.next()..=partition.tail.end().slot.next();
        assert!(slots.contains(&entry.slot), "slots of partition {id} have no holes, and applied ones stay");
        let header = entry.header(id, partition.standing.generation());
        let (frame, segment) =
            write_entry(&mut log, &header, checksum, entry).map_err(|refused| self.refuse(refused))?;
        let slot = entry.slot;
        partitions.counted(id, |partition| {
            pin(&mut log, partition, segment, slot);
            partition.append(entry, checksum, RecordLocation { segment, frame });
        });
        let mutant_enabled = self.inner.runtime.mutant_enabled(mutants::ACKNOWLEDGED_UNFLUSHED);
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
        let mut partitions = self.inner.partitions.borrow_mut();
        let mut log = self.inner.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let partition = partitions.get(id).expect(HERE);
        self.check_unsealed(partition)?;
        let header = RecordHeader {
            ballot,
            chosen,
            ..control_record(id, partition.standing.generation(), kind, at.slot)
        };
        let (frame, segment) =
            write(&mut log, &header, at.checksum, 0, |_| ()).map_err(|full| self.refuse(full))?;
        partitions.counted(id, |partition| {
            pin(&mut log, partition, segment, Slot(0));
            partition.standing.note_promise(ballot);
            partition.accept(ballot, at.slot);
        });
        let durable = log.commits.wait(frame);
        drop((partitions, log));
        // A group stuck in elections keeps writing these records without applying anything.
        self.wake_upkeep();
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
        let mut partitions = self.inner.partitions.borrow_mut();
        let mut log = self.inner.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let partition = partitions.get(id).expect(HERE);
        self.check_unsealed(partition)?;
        assert!(base.slot >= partition.tail.applied().slot, "a log never begins before what is applied");
        let kind = RecordKind::Begin;
        let header = RecordHeader {
            timestamp,
            ..control_record(id, partition.standing.generation(), kind, base.slot)
        };
        // Replay would skip the record in a checkpoint's frame. New log replicas have no checkpoint, and share frames
        // because thousands start at once when a node is lost.
        if partition.content.checkpoint().is_some() {
            log.end_frame();
        }
        let (frame, segment) = write(&mut log, &header, base.checksum, state.len(), |payload| {
            payload.copy_from_slice(state);
        })
        .map_err(|refused| self.refuse(refused))?;
        partitions.counted(id, |partition| {
            pin(&mut log, partition, segment, base.slot);
            partition.begin(base, timestamp, frame, None);
        });
        let durable = log.commits.wait(frame);
        drop((partitions, log));
        self.wake_upkeep();
        Ok(durable)
    }

    /// A result that is durable already, for callers that have nothing to write.
    pub fn nothing_to_write(&self) -> Durable {
        let log = self.inner.log.borrow();
        match log.stopped() {
            Some(reason) => log.commits.refused(reason),
            None => log.commits.wait(0),
        }
    }

    /// Resolves when everything appended so far is durable, for callers that did not append it themselves.
    pub fn until_written(&self) -> Durable {
        let log = self.inner.log.borrow();
        match log.stopped() {
            Some(reason) => log.commits.refused(reason),
            None => log.commits.wait(log.newest_frame()),
        }
    }

    /// A loaded or installed partition accepts records only once it is durable.
    fn check_unsealed(&self, partition: &Partition) -> Result<(), Refused> {
        if partition.standing.is_sealed() { Err(self.refuse(Refused::Busy)) } else { Ok(()) }
    }

    /// Applies entries up to `slot` to the memtable; a log replica discards them. `visit` sees each entry first and may
    /// stop after it. Already applied entries and dropped partitions are ignored. `visit` must not call the engine.
    pub fn apply(&self, id: PartitionId, slot: Slot, visit: impl FnMut(&Entry) -> ControlFlow<()>) {
        self.inner.partitions.borrow_mut().counted(id, |partition| partition.apply(slot, visit));
        self.commit_if_segment_is_new();
        self.wake_upkeep();
    }

    /// Sets how many bytes of applied entries a partition caches for follower catch-up. When memtables need the memory,
    /// partitions with the smallest limit are evicted first, oldest entries first.
    pub fn keep(&self, id: PartitionId, bytes_max: u64) {
        self.inner.partitions.borrow_mut().counted(id, |partition| partition.tail.keep(bytes_max));
    }

    /// Charges `bytes` of the caller's per-partition state to the memtable budget. Returns how many bytes it may use.
    pub fn remember(&self, id: PartitionId, bytes: u64) -> u64 {
        self.inner.partitions.borrow_mut().remember(id, bytes)
    }

    /// Frees an idle partition's spare memory.
    pub fn rest(&self, id: PartitionId) {
        if let Some(partition) = self.inner.partitions.borrow_mut().get_mut(id) {
            partition.rest();
        }
    }

    /// The last position in a partition's log; the log's start if the partition is unknown.
    pub fn end(&self, id: PartitionId) -> Position {
        self.inner.partitions.borrow().get(id).map_or(Position::default(), |partition| partition.tail.end())
    }

    /// The greatest timestamp in a partition's log; 0 if the partition is not here.
    pub fn last_timestamp(&self, id: PartitionId) -> Timestamp {
        let partitions = self.inner.partitions.borrow();
        partitions.get(id).map_or(Timestamp(0), |partition| partition.standing.last_timestamp())
    }

    /// The generation of a local partition.
    pub fn generation(&self, id: PartitionId) -> Option<Generation> {
        self.inner.partitions.borrow().get(id).map(|partition| partition.standing.generation())
    }

    /// An entry that is still in memory, and its chained checksum. All entries that are not applied are in memory.
    pub fn entry(&self, id: PartitionId, slot: Slot) -> Option<(Entry, u128)> {
        let partitions = self.inner.partitions.borrow();
        partitions.get(id)?.tail.entry(slot).map(|(entry, checksum)| (entry.clone(), checksum))
    }

    /// The position of an entry that is still in memory, or of the entry before the first of these.
    pub fn position(&self, id: PartitionId, slot: Slot) -> Option<Position> {
        self.inner.partitions.borrow().get(id)?.tail.position(slot)
    }
}

/// Delete-only entries free space. So do catalogue entries, since they are needed to delete tables.
fn class_of(id: PartitionId, entry: &Entry) -> Class {
    if only_deletes(entry) || id == PartitionId::CATALOGUE { Class::Relief } else { Class::Entry }
}

/// Whether an entry puts nothing but the system rows that accompany a delete: changes, tombstones and cursors.
fn only_deletes(entry: &Entry) -> bool {
    let mut has_delete = entry.operations.is_empty();
    for operation in &entry.operations {
        match operation {
            Operation::Delete { .. } => has_delete = true,
            Operation::Put { image, .. } if is_system_row(image) => {}
            Operation::Put { .. } => return false,
        }
    }
    has_delete
}

/// Rewrites pending entries of older segments if they are few or stalled, so that their partition does not block
/// segment recycling. The original records must be kept until `moved_frame` is durable.
pub(super) fn move_pending<D: Disk>(log: &mut Log<D>, id: PartitionId, partition: &mut Partition) {
    let current = log.ring.current();
    let is_old = partition.tail.pending().next().is_some_and(|(_, _, at)| at.segment < current);
    let must_move = blocks_wal(log, partition);
    if must_move {
        log.make_room(pending_record_bytes(partition));
    }
    if is_old && (must_move || can_move(partition) || can_move_stalled(log, partition)) {
        // If not all fit, the original records stay valid.
        let _ = rewrite_pending(log, id, partition);
    }
}

/// Rewrites all pending entries to the WAL.
pub(super) fn rewrite_pending<D: Disk>(
    log: &mut Log<D>,
    id: PartitionId,
    partition: &mut Partition,
) -> Result<(), Refused> {
    let pending: Vec<_> =
        partition.tail.pending().map(|(entry, checksum, _)| (entry.clone(), checksum)).collect();
    let mut places = Vec::with_capacity(pending.len());
    for (entry, checksum) in &pending {
        let header = RecordHeader { again: true, ..entry.header(id, partition.standing.generation()) };
        let (frame, segment) = write_entry(log, &header, *checksum, entry)?;
        pin(log, partition, segment, entry.slot);
        places.push((entry.slot, RecordLocation { segment, frame }));
    }
    places.into_iter().for_each(|(slot, at)| partition.tail.moved(slot, at));
    Ok(())
}

/// Whether the pending entries are small enough to rewrite. A log replica may hold them for long; its leader limits
/// their size.
pub(super) fn can_move(partition: &Partition) -> bool {
    partition.content.is_absent() || partition.tail.pending_bytes() <= MOVED_BYTES_MAX
}

/// Whether entries have been pending for a whole segment, and the WAL has space to rewrite them. Otherwise a replica that
/// waits for a snapshot or a quorum would let the WAL fill up, which stops all partitions of the shard.
pub(super) fn can_move_stalled<D: Disk>(log: &Log<D>, partition: &Partition) -> bool {
    let (tail, config, current) = (&partition.tail, log.config(), log.ring.current());
    tail.needed_behind_applied(current) + 1 < current
        && tail.pending_bytes() <= WAITING_BYTES_MAX.min(config.wal_bytes_max / STALLED_PART)
        && log.admit_together(Class::Entry, pending_record_bytes(partition) + config.frame_bytes).is_ok()
}

/// Whether stalled entries pin the oldest segment of a nearly full WAL. They must move whatever their size: resolving them
/// takes WAL space, so replicas with full WALs would wait for each other forever.
pub(super) fn blocks_wal<D: Disk>(log: &Log<D>, partition: &Partition) -> bool {
    let (ring, needed) = (&log.ring, partition.tail.needed_behind_applied(log.ring.current()));
    ring.is_nearly_full()
        && !ring.is_starved()
        && ring.oldest() == Some(needed)
        && needed + 1 < ring.current()
}

fn pending_record_bytes(partition: &Partition) -> usize {
    partition.tail.pending_bytes() as usize + partition.tail.pending().count() * record_bytes(0)
}

fn write_entry<D: Disk>(
    log: &mut Log<D>,
    header: &RecordHeader,
    checksum: u128,
    entry: &Entry,
) -> Result<(u64, u32), Refused> {
    let shares_images = log.version() >= crate::COMPACT_CHANGES_FROM;
    let payload = Payload { operations: &entry.operations, note: &entry.note, shares_images };
    write(log, header, checksum, payload.bytes(), |bytes| payload.write(bytes))
}

/// Puts a record into the frame being built. Returns the frame and the earliest segment that it can be in.
pub(super) fn write<D: Disk>(
    log: &mut Log<D>,
    header: &RecordHeader,
    checksum: u128,
    payload_bytes: usize,
    fill: impl FnOnce(&mut [u8]),
) -> Result<(u64, u32), Refused> {
    let segment = log.ring.current();
    let frame = log.append(Class::Control, header, checksum, payload_bytes, fill)?;
    Ok((frame, segment))
}

/// Pins the segment of a record that a partition needs.
pub(super) fn pin<D: Disk>(log: &mut Log<D>, partition: &mut Partition, segment: u32, slot: Slot) {
    if partition.tail.oldest_records_in().is_none() {
        log.ring.pin(segment);
    }
    partition.tail.note_segment(segment, slot);
}
