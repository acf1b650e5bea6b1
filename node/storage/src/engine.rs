//! A shard's storage engine, through which partitions read and write.
//!
//! An append adds its record to the current WAL frame before returning, so the WAL preserves call order; only the wait
//! for durability is asynchronous. Reads see applied entries. A rejected call has no effect. An append out of order or
//! to an unknown partition is a bug and panics.
//!
//! The engine neither interprets images nor decides when a slot may be applied.

mod append;
mod cached_read;
mod checkpoint;
pub(crate) mod congestion;
mod consistency_trees;
mod damage;
mod frames;
mod freeze;
pub mod inspect;
mod install;
mod layout;
mod load;
mod loss;
mod memo;
pub mod offline;
mod open;
mod quarantine;
mod read;
mod read_back;
mod retention;
mod scans;
mod scrub;
mod spill;
mod split;
mod split_key;
mod take_over;
mod tree_split;
mod types;
mod versions;
mod wal_tail;

pub use checkpoint::{CheckpointError, FlushCounts};
pub use consistency_trees::ConsistencyTree;
pub use damage::Damage;
pub use freeze::ConsistencyPoint;
pub(crate) use freeze::Frozen;
pub use install::{InstalledSnapshot, PreparedSnapshot};
pub use load::{Content, LoadError, NewPartition};
pub(crate) use quarantine::{Isolation, Quarantine};
pub use read::Pinned;
pub use read_back::ReadBack;
pub use scrub::{ScrubCounts, ScrubFault};
pub use spill::Spilled;
pub use split::Child;
pub use tree_split::PendingTreeSplit;
pub use types::{
    Counts, EngineConfig, EngineStatistics, Entry, KeyAndImage, LatestImage, MetadataBytes, Operation,
    Operations, Page, PageSettings, Position, RangeQuery, RecoveredPartition, Recovery, TornTail,
};
pub use wal_tail::LogRead;

use crate::{
    error::{PartitionError, Refused, WalFailed},
    limits::META_BYTES_MAX,
    partition::Partition,
    partitions::Partitions,
    space::Pages,
    tree::Limits,
    wal::{
        Durable,
        log::{Class, Log},
        record::{RecordHeader, RecordKind, record_bytes},
        recovery::RecordLocation,
    },
};
use checkpoint::CheckpointState;
use consistency_trees::ConsistencyTrees;
use damage::UnreportedDamage;
use evenkeel_host::{BLOCK_BYTES, Disk, HistogramSnapshot, Runtime};
use evenkeel_model::{Ballot, Generation, MemberKind, PartitionId, Slot, Timestamp};
use scans::Scans;
use scrub::ScrubState;
use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    rc::Rc,
};

/// A handle to a shard's engine; clones share it. When the last one is dropped, pending appends are written and the WAL
/// task exits.
pub struct Engine<D: Disk, R: Runtime> {
    inner: Rc<Inner<D, R>>,
}

struct Inner<D: Disk, R: Runtime> {
    runtime: R,
    log: Rc<RefCell<Log<D>>>,
    partitions: RefCell<Partitions>,
    pages: Pages<D, R>,
    limits: Limits,
    upkeep: CheckpointState<D, R>,
    refusals: RefCell<Refusals>,
    scrubbed: RefCell<ScrubState>,
    found: RefCell<UnreportedDamage>,
    marked: RefCell<ConsistencyTrees<D, R>>,
    scans: RefCell<Scans>,
}

#[derive(Clone, Copy, Default)]
struct Refusals {
    memtable_full: u64,
    log_full: u64,
    disk_full: u64,
    busy: u64,
    above_share: u64,
}

impl<D: Disk, R: Runtime> Drop for Inner<D, R> {
    fn drop(&mut self) {
        self.log.borrow_mut().close();
    }
}

impl<D: Disk, R: Runtime> Clone for Engine<D, R> {
    fn clone(&self) -> Self {
        Engine { inner: Rc::clone(&self.inner) }
    }
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Creates a storage replica. It accepts appends immediately and is durable when the future resolves.
    pub fn create_partition(
        &self,
        id: PartitionId,
        generation: Generation,
        meta: &[u8],
    ) -> impl Future<Output = Result<(), PartitionError>> + use<D, R> {
        self.create_partition_of(MemberKind::Storage, id, generation, meta)
    }

    /// Creates a storage replica or a log replica.
    pub fn create_partition_of(
        &self,
        kind: MemberKind,
        id: PartitionId,
        generation: Generation,
        meta: &[u8],
    ) -> impl Future<Output = Result<(), PartitionError>> + use<D, R> {
        let submitted = self.submit_create(kind, id, generation, meta);
        async move { Ok(submitted?.await?) }
    }

    fn submit_create(
        &self,
        kind: MemberKind,
        id: PartitionId,
        generation: Generation,
        meta: &[u8],
    ) -> Result<Durable, PartitionError> {
        assert!(meta.len() <= META_BYTES_MAX, "a partition's description is small");
        let mut partitions = self.inner.partitions.borrow_mut();
        if let Some(present) = partitions.get(id) {
            return Err(PartitionError::Exists { id, generation: present.standing.generation() });
        }
        let mut log = self.inner.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let record = match kind {
            MemberKind::Storage => RecordKind::Created,
            MemberKind::Log => RecordKind::CreatedLog,
        };
        let header = control_record(id, generation, record, Slot(0));
        let segment = log.ring.current();
        let frame = log
            .append(Class::Control, &header, 0, meta.len(), |payload| payload.copy_from_slice(meta))
            .map_err(|refused| self.refuse(refused))?;
        log.ring.pin(segment);
        let at = RecordLocation { segment, frame };
        partitions.insert(id, Partition::new(generation, kind, meta.to_vec(), Some(at)));
        Ok(log.commits.wait(frame))
    }

    /// Drops a partition and its items immediately. When the future resolves, the drop is durable and its records no
    /// longer pin WAL segments.
    pub fn drop_partition(
        &self,
        id: PartitionId,
        generation: Generation,
    ) -> impl Future<Output = Result<(), PartitionError>> + use<D, R> {
        let submitted = self.submit_drop(id, generation);
        async move { Ok(submitted?.await?) }
    }

    fn submit_drop(&self, id: PartitionId, generation: Generation) -> Result<Durable, PartitionError> {
        let mut partitions = self.inner.partitions.borrow_mut();
        let Some(partition) =
            partitions.get(id).filter(|present| present.standing.generation() == generation)
        else {
            return Err(PartitionError::Unknown { id, generation });
        };
        if partition.standing.is_sealed() {
            return Err(self.refuse(Refused::Busy).into());
        }
        let mut log = self.inner.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let header = control_record(id, generation, RecordKind::Dropped, partition.tail.end().slot);
        log.end_frame();
        let keeps_oldest = partition.tail.oldest_segment() == log.ring.oldest();
        if keeps_oldest && matches!(log.admit(Class::Control, record_bytes(0)), Err(Refused::LogFull { .. }))
        {
            // A corrupt partition is never flushed. If it cannot be repaired, only dropping it frees space.
            log.ring.exceed();
        }
        let segment = log.ring.current();
        let frame = log
            .append(Class::Control, &header, partition.tail.end().checksum, 0, |_| ())
            .map_err(|refused| self.refuse(refused))?;
        log.ring.pin(segment);
        let memtable = partitions.get_mut(id).map(|partition| partition.content.retire_memtable());
        let released = partitions.remove(id, RecordLocation { segment, frame });
        self.free_in_background(memtable.unwrap_or_default());
        released.into_iter().for_each(|segment| log.unpin_when_durable(frame, segment));
        let durable = log.commits.wait(frame);
        drop((log, partitions));
        self.wake_upkeep();
        Ok(durable)
    }

    fn refuse(&self, refused: Refused) -> Refused {
        let mut refusals = self.inner.refusals.borrow_mut();
        match refused {
            Refused::MemtableFull { .. } => refusals.memtable_full += 1,
            Refused::LogFull { .. } => refusals.log_full += 1,
            Refused::DiskFull => refusals.disk_full += 1,
            Refused::Busy => refusals.busy += 1,
            Refused::AboveShare { .. } => refusals.above_share += 1,
            Refused::TooLarge { .. } => {}
        }
        refused
    }

    /// Number and size of the items in a partition; zero if it is not here.
    pub fn counts(&self, id: PartitionId) -> Counts {
        self.inner
            .partitions
            .borrow()
            .get(id)
            .map_or(Counts::default(), |partition| partition.content.counts())
    }

    /// The page file, with its usage, write and cache statistics.
    pub fn pages(&self) -> &Pages<D, R> {
        &self.inner.pages
    }

    /// The error that stopped the WAL, if any.
    pub fn log_failure(&self) -> Option<WalFailed> {
        self.inner.log.borrow().stopped()
    }

    /// Whether the disk is too full for the WAL or the page file.
    pub fn is_disk_full(&self) -> bool {
        self.inner.log.borrow().ring.is_starved() || self.inner.upkeep.is_out_of_space()
    }

    /// Latencies of WAL writes, from submission until they are durable.
    pub fn wal_sync_latency(&self) -> HistogramSnapshot {
        self.inner.log.borrow().sync_latency.snapshot()
    }

    /// Counters.
    pub fn statistics(&self) -> EngineStatistics {
        let log = self.inner.log.borrow();
        let partitions = self.inner.partitions.borrow();
        let refusals = *self.inner.refusals.borrow();
        let space = self.inner.pages.used();
        EngineStatistics {
            table_bytes: partitions.bytes(),
            table_items: partitions.items(),
            pending_bytes: partitions.pending_bytes(),
            table_bytes_max: partitions.bytes_max(),
            recent_bytes: partitions.recent_bytes(),
            remembered_bytes: partitions.remembered_bytes(),
            partitions: partitions.len() as u64,
            refused_memtable_full: refusals.memtable_full,
            refused_log_full: refusals.log_full,
            refused_disk_full: refusals.disk_full,
            refused_busy: refusals.busy,
            refused_above_share: refusals.above_share,
            checkpoint_bytes: self.inner.pages.write_counts().manifest_bytes,
            pinned_bytes: space.pinned_blocks * BLOCK_BYTES as u64,
            returned_bytes: space.returned_blocks * BLOCK_BYTES as u64,
            ..log.statistics()
        }
    }

    /// Writes all pending appends and stops the WAL; later appends fail.
    pub async fn close(&self) -> Result<(), WalFailed> {
        self.stop_checkpoints();
        self.stop_scrub();
        self.save_scrub_position().await;
        self.inner.log.borrow_mut().close();
        self.inner.pages.close().await;
        poll_fn(|context| self.inner.log.borrow_mut().poll_finished(context)).await;
        let failed = self.inner.log.borrow().commits.failed();
        match failed {
            Some(WalFailed::Disk(error)) => Err(WalFailed::Disk(error)),
            Some(WalFailed::Closed) | None => Ok(()),
        }
    }
}

fn control_record(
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
        again: false,
        ballot: Ballot::default(),
        slot,
        chosen: Slot(0),
        timestamp: Timestamp(0),
    }
}
