//! Writes a partition's records to the WAL, and relocates pending entries that would pin old segments.

use super::Entry;
use crate::error::Refused;
use crate::limits::{MOVED_BYTES_MAX, STALLED_PART, WAITING_BYTES_MAX};
use crate::partition::Partition;
use crate::wal::log::{Class, Log};
use crate::wal::record::{Payload, RecordHeader, RecordKind, record_bytes};
use crate::wal::recovery::RecordLocation;
use evenkeel_host::Disk;
use evenkeel_model::{Ballot, Generation, PartitionId, Slot, Timestamp};

/// Panic message: callers guarantee that the partition exists.
pub(super) const HERE: &str = "only a partition that is here is written to";

/// Rewrites pending entries of older segments if they are few or stalled, so that their partition does not block
/// segment recycling. The original records must be kept until `moved_frame` is durable.
pub(super) fn move_pending<D: Disk>(log: &mut Log<D>, id: PartitionId, partition: &mut Partition) {
    let current = log.ring.current();
    let is_old = partition.tail.pending().next().is_some_and(|(_, _, at)| at.segment < current);
    let must_move = blocks_wal(log, partition);
    if must_move {
        log.make_space(pending_record_bytes(partition));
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
    let mut locations = Vec::with_capacity(pending.len());
    for (entry, checksum) in &pending {
        let header = RecordHeader { is_rewrite: true, ..entry.header(id, partition.status.generation()) };
        let (frame, segment) = write_entry(log, &header, *checksum, entry)?;
        pin(log, partition, segment, entry.slot);
        locations.push((entry.slot, RecordLocation { segment, frame }));
    }
    for (slot, at) in locations {
        partition.tail.moved(slot, at);
    }
    Ok(())
}

/// Whether the pending entries are small enough to rewrite. A log replica may hold them for long; its leader limits
/// their size.
pub(super) fn can_move(partition: &Partition) -> bool {
    partition.content.is_log_replica() || partition.tail.pending_bytes() <= MOVED_BYTES_MAX
}

/// Whether entries have been pending for a whole segment, and the WAL has space to rewrite them. Otherwise a replica that
/// waits for a snapshot or a quorum would let the WAL fill up, which stops all partitions of the shard.
pub(super) fn can_move_stalled<D: Disk>(log: &Log<D>, partition: &Partition) -> bool {
    let tail = &partition.tail;
    let config = log.config();
    let current = log.ring.current();
    tail.segment_after_applied(current) + 1 < current
        && tail.pending_bytes() <= WAITING_BYTES_MAX.min(config.wal_bytes_max / STALLED_PART)
        && log.admit_together(Class::Entry, pending_record_bytes(partition) + config.frame_bytes).is_ok()
}

/// Whether stalled entries pin the oldest segment of a nearly full WAL. They must move whatever their size: resolving them
/// takes WAL space, so replicas with full WALs would wait for each other forever.
pub(super) fn blocks_wal<D: Disk>(log: &Log<D>, partition: &Partition) -> bool {
    let ring = &log.ring;
    let needed = partition.tail.segment_after_applied(log.ring.current());
    ring.is_nearly_full()
        && !ring.is_starved()
        && ring.oldest() == Some(needed)
        && needed + 1 < ring.current()
}

fn pending_record_bytes(partition: &Partition) -> usize {
    partition.tail.pending_bytes() as usize + partition.tail.pending().count() * record_bytes(0)
}

pub(crate) fn write_entry<D: Disk>(
    log: &mut Log<D>,
    header: &RecordHeader,
    checksum: u128,
    entry: &Entry,
) -> Result<(u64, u32), Refused> {
    let payload = Payload { operations: &entry.operations, metadata: &entry.metadata, shares_images: true };
    log.append(header, checksum, payload.bytes(), |bytes| payload.write(bytes))
}

/// Pins the segment of a record that a partition needs.
pub(super) fn pin<D: Disk>(log: &mut Log<D>, partition: &mut Partition, segment: u32, slot: Slot) {
    if partition.tail.oldest_records_in().is_none() {
        log.ring.pin(segment);
    }
    partition.tail.track_segment(segment, slot);
}

pub(crate) fn control_record(
    partition: PartitionId,
    generation: Generation,
    kind: RecordKind,
    slot: Slot,
) -> RecordHeader {
    RecordHeader {
        partition,
        generation,
        kind,
        lasting: false,
        has_kind: false,
        is_rewrite: false,
        ballot: Ballot::default(),
        slot,
        chosen: Slot(0),
        timestamp: Timestamp(0),
    }
}
