//! A shard's storage engine, through which partitions read and write.
//!
//! An append adds its record to the current WAL frame before returning, so the WAL preserves call order; only the wait
//! for durability is asynchronous. Reads see applied entries. A rejected call has no effect. An append out of order or
//! to an unknown partition is a bug and panics.
//!
//! The engine neither interprets images nor decides when a slot may be applied.

mod admission;
mod append;
mod bounded_replay;
mod cached_read;
mod checkpoint;
pub(crate) mod congestion;
mod consistency_trees;
mod damage;
mod defragment;
mod fold_advisor;
mod frames;
mod freeze;
pub mod inspect;
mod install;
mod layout;
mod load;
mod loss;
mod margin;
mod memo;
pub mod offline;
mod open;
mod quarantine;
mod read;
mod read_back;
mod reclaim;
mod records;
mod retention;
mod run_totals;
mod scans;
mod scrub;
mod snapshot_space;
mod spill;
mod split;
mod split_key;
mod state;
mod take_over;
mod tree_rewrite;
mod tree_split;
mod types;
mod versions;
mod wal_tail;

pub use crate::entry::{Entry, MetadataBytes, Operations};
pub use crate::partition::frozen::ConsistencyPoint;
pub(crate) use crate::partition::frozen::{Frozen, Isolation};
pub use crate::wal::recovery::TornTail;
pub use crate::wal::split::Child;
pub use admission::{DiskReport, Fullness, Source};
pub use checkpoint::TreeWriter;
pub use checkpoint::commit::Committer;
pub use checkpoint::error::CheckpointError;
pub use checkpoint::key_rotation::KeyRotation;
pub use checkpoint::schedule::Schedule;
pub use consistency_trees::ConsistencyTree;
pub use damage::{Damage, DamageTracker};
pub use frames::WalReader;
pub use install::{InstalledSnapshot, PreparedSnapshot};
pub use load::{Content, LoadError, NewPartition};
pub(crate) use quarantine::Quarantine;
pub use read::{ItemReader, Pinned, RangeEnd};
pub use read_back::ReadBack;
pub use reclaim::Reclaimer;
pub use scrub::{ScrubCounts, ScrubFault, Scrubber};
pub use spill::Spilled;
pub use state::FlushCounts;
pub use tree_split::PendingTreeSplit;
pub use types::{
    Counts, EngineConfig, EngineStatistics, KeyAndImage, LatestImage, Operation, Page, PageSettings,
    Position, RangeQuery, RecoveredPartition, Recovery,
};
pub use wal_tail::LogRead;

use crate::background::BackgroundQueue;
use crate::limits::SCRUB_SAVE_TIMEOUT;
use crate::space::bookmarks::ScrubPosition;
use crate::{
    error::{PartitionError, Refused, WalFailed},
    limits::META_BYTES_MAX,
    partition::Partition,
    space::Pages,
    wal::{
        Durable, WriteLatency,
        log::Class,
        record::{RecordKind, record_bytes},
        recovery::RecordLocation,
    },
};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, HistogramSnapshot, Runtime};
use evenkeel_model::{Generation, MemberKind, PartitionId, Slot};
use records::control_record;
use state::EngineState;
use std::{
    future::{Future, poll_fn},
    rc::Rc,
};

/// A handle to a shard's engine; clones share it. When the last one is dropped, pending appends are written and the WAL
/// task exits.
pub struct Engine<D: Disk, R: Runtime> {
    inner: Rc<Components<D, R>>,
}

impl<D: Disk, R: Runtime> Clone for Engine<D, R> {
    fn clone(&self) -> Self {
        Engine { inner: Rc::clone(&self.inner) }
    }
}

/// Each component refers only to those above it.
struct Components<D: Disk, R: Runtime> {
    state: Rc<EngineState<D, R>>,
    schedule: Rc<Schedule<D, R>>,
    damage: Rc<DamageTracker<D, R>>,
    scrubber: Rc<Scrubber<D, R>>,
    committer: Rc<Committer<D, R>>,
    trees: Rc<TreeWriter<D, R>>,
    reclaimer: Rc<Reclaimer<D, R>>,
    key_rotation: Rc<KeyRotation<D, R>>,
    reader: Rc<ItemReader<D, R>>,
    wal: Rc<WalReader<D, R>>,
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    fn assemble(state: Rc<EngineState<D, R>>, scrub: ScrubPosition) -> Self {
        let schedule = Schedule::new(state.clone());
        let damage = DamageTracker::new(state.clone(), schedule.clone());
        let scrubber = Scrubber::new(state.clone(), schedule.clone(), damage.clone(), scrub);
        let committer = Committer::new(state.clone(), schedule.clone(), scrubber.clone());
        let trees = TreeWriter::new(
            state.clone(),
            schedule.clone(),
            damage.clone(),
            scrubber.clone(),
            committer.clone(),
        );
        let reclaimer = Reclaimer::new(trees.clone());
        let key_rotation = KeyRotation::new(state.clone(), schedule.clone(), damage.clone());
        let reader = ItemReader::new(state.clone(), schedule.clone(), damage.clone());
        let wal = WalReader::new(state.clone());
        let components = Components {
            state,
            schedule,
            damage,
            scrubber,
            committer,
            trees,
            reclaimer,
            key_rotation,
            reader,
            wal,
        };
        Engine { inner: Rc::new(components) }
    }

    /// What is due to be flushed.
    pub fn schedule(&self) -> &Rc<Schedule<D, R>> {
        &self.inner.schedule
    }

    /// Corrupt replicas.
    pub fn damage(&self) -> &Rc<DamageTracker<D, R>> {
        &self.inner.damage
    }

    /// Background verification.
    pub fn scrubber(&self) -> &Rc<Scrubber<D, R>> {
        &self.inner.scrubber
    }

    pub fn committer(&self) -> &Rc<Committer<D, R>> {
        &self.inner.committer
    }

    /// Flushes, physical splits and loads.
    pub fn trees(&self) -> &Rc<TreeWriter<D, R>> {
        &self.inner.trees
    }

    /// Folds that free space on a full disk.
    pub fn reclaimer(&self) -> &Rc<Reclaimer<D, R>> {
        &self.inner.reclaimer
    }

    /// Data key rotation.
    pub fn key_rotation(&self) -> &Rc<KeyRotation<D, R>> {
        &self.inner.key_rotation
    }

    pub fn reader(&self) -> &Rc<ItemReader<D, R>> {
        &self.inner.reader
    }

    pub fn wal(&self) -> &Rc<WalReader<D, R>> {
        &self.inner.wal
    }

    /// The durable WAL format version.
    pub fn log_version(&self) -> u16 {
        self.inner.state.log.borrow().version()
    }

    pub fn is_quarantined(&self, id: PartitionId) -> bool {
        self.inner.state.is_quarantined(id)
    }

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
        let mut partitions = self.inner.state.partitions.borrow_mut();
        if let Some(present) = partitions.get(id) {
            return Err(PartitionError::Exists { id, generation: present.status.generation() });
        }
        let mut log = self.inner.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let record = match kind {
            MemberKind::Storage => RecordKind::Created,
            MemberKind::Log => RecordKind::CreatedLog,
        };
        let header = control_record(id, generation, record, Slot(0));
        let (frame, segment) = log
            .append(&header, 0, meta.len(), |payload| payload.copy_from_slice(meta))
            .map_err(|refused| self.inner.state.refuse(refused))?;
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
        let mut partitions = self.inner.state.partitions.borrow_mut();
        let Some(partition) = partitions.get(id).filter(|present| present.status.generation() == generation)
        else {
            return Err(PartitionError::Unknown { id, generation });
        };
        if partition.status.is_sealed() {
            return Err(self.inner.state.refuse(Refused::Sealed).into());
        }
        let mut log = self.inner.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let header = control_record(id, generation, RecordKind::Dropped, partition.tail.end().slot);
        log.end_frame();
        let keeps_oldest = partition.tail.oldest_segment() == log.ring.oldest();
        // The archiver may read the partition's entries only after the drop, and needs its table then.
        let meta = partition.status.meta();
        if keeps_oldest
            && matches!(log.admit(Class::Control, record_bytes(meta.len())), Err(Refused::LogFull { .. }))
        {
            // A corrupt partition is never flushed. If it cannot be repaired, only dropping it frees space.
            log.ring.exceed();
        }
        let (frame, segment) = log
            .append(&header, partition.tail.end().checksum, meta.len(), |payload| {
                payload.copy_from_slice(meta)
            })
            .map_err(|refused| self.inner.state.refuse(refused))?;
        log.ring.pin(segment);
        let memtable = partitions.get_mut(id).map(|partition| partition.content.retire_memtable());
        let released = partitions.remove(id, RecordLocation { segment, frame });
        self.inner.state.free_in_background(memtable.unwrap_or_default());
        for segment in released {
            log.unpin_when_durable(frame, segment);
        }
        let durable = log.commits.wait(frame);
        drop((log, partitions));
        self.inner.schedule.wake_flusher();
        Ok(durable)
    }

    /// Whether a partition is known to have no items. An [estimate](Self::counts) of zero does not show that.
    pub fn is_empty(&self, id: PartitionId) -> bool {
        self.inner.state.partitions.borrow().get(id).is_none_or(|partition| partition.content.is_empty())
    }

    /// Number and size of the items in a partition; zero if it is not here. Unflushed changes and blind runs are estimated.
    pub fn counts(&self, id: PartitionId) -> Counts {
        self.inner
            .state
            .partitions
            .borrow()
            .get(id)
            .map_or(Counts::default(), |partition| partition.content.counts())
    }

    /// The page file, with its usage, write and cache statistics.
    pub fn pages(&self) -> &Pages<D, R> {
        &self.inner.state.pages
    }

    /// The queue of all background I/O.
    pub fn background(&self) -> &BackgroundQueue<R> {
        self.inner.state.pages.background()
    }

    /// The error that stopped the WAL, if any.
    pub fn log_failure(&self) -> Option<WalFailed> {
        self.inner.state.log.borrow().stopped()
    }

    /// Latencies of WAL writes, from submission until they are durable.
    pub fn wal_sync_latency(&self) -> HistogramSnapshot {
        self.inner.state.log.borrow().sync_latency.snapshot()
    }

    pub fn wal_latency(&self) -> WriteLatency {
        self.inner.state.log.borrow().write_latency(self.inner.state.runtime.now_ns())
    }

    /// Why the WAL cannot create its next segment, if that is so.
    pub fn wal_file_error(&self) -> Option<DiskError> {
        self.inner.state.log.borrow().file_error().cloned()
    }

    pub fn statistics(&self) -> EngineStatistics {
        let log = self.inner.state.log.borrow();
        let partitions = self.inner.state.partitions.borrow();
        let refusals = *self.inner.state.refusals.borrow();
        let space = self.inner.state.pages.used();
        EngineStatistics {
            memtable_bytes: partitions.bytes(),
            memtable_items: partitions.items(),
            pending_bytes: partitions.pending_bytes(),
            memtable_bytes_max: partitions.bytes_max(),
            recent_bytes: partitions.recent_bytes(),
            remembered_bytes: partitions.remembered_bytes(),
            partitions: partitions.len() as u64,
            refused_memtable_full: refusals.memtable_full,
            refused_log_full: refusals.log_full,
            refused_disk_full: refusals.disk_full,
            refused_busy: refusals.busy,
            refused_above_share: refusals.above_share,
            checkpoint_bytes: self.inner.state.pages.write_counts().manifest_bytes,
            pinned_bytes: space.pinned_blocks * BLOCK_BYTES as u64,
            returned_bytes: space.returned_blocks * BLOCK_BYTES as u64,
            ..log.statistics()
        }
    }

    /// Writes all pending appends and stops the WAL; later appends fail.
    pub async fn close(&self) -> Result<(), WalFailed> {
        self.stop_checkpoints();
        self.inner.scrubber.stop_scrub();
        self.save_scrub_position().await;
        self.inner.state.log.borrow_mut().close();
        self.inner.state.pages.close().await;
        poll_fn(|context| self.inner.state.log.borrow_mut().poll_finished(context)).await;
        let failed = self.inner.state.log.borrow().commits.failed();
        match failed {
            Some(WalFailed::Disk(error)) => Err(WalFailed::Disk(error)),
            Some(WalFailed::Closed) | None => Ok(()),
        }
    }

    /// Flush and checkpoint counters.
    pub fn flush_counts(&self) -> FlushCounts {
        self.inner.state.flush_counts.get()
    }

    /// Cancels all waits for [checkpoints to be due](crate::Schedule::checkpoints_due) and for [damage](crate::DamageTracker::damaged). Work in
    /// progress continues.
    pub fn stop_checkpoints(&self) {
        self.inner.damage.wake_repairer();
        self.inner.schedule.close();
        // Tasks that wait for room hold the engine until they notice that their partition has gone.
        self.wake_waiters();
    }

    /// Saves the position before the engine closes. If that fails, the scrub repeats a few seconds of work.
    pub(super) async fn save_scrub_position(&self) {
        if self.inner.scrubber.is_scrub_position_unsaved() {
            self.inner
                .state
                .runtime
                .within(SCRUB_SAVE_TIMEOUT, self.inner.committer.commit_checkpoint())
                .await;
        }
    }
}
