//! A core's archiver: tails the WAL in the background and ensures that all of it is archived.
//!
//! ```text
//! the WAL ──────► Collector ── runs of chosen entries ────────► where does the archive end?
//!      ▲                                                        ├ inside the run: upload the rest
//!      │                                                        ├ after it: nothing to do
//!      └──────────── retained until archived ◄──────────────────┴ before it: other replicas may fill the gap;
//!                                                                 otherwise snapshot the local replica
//! ```
//!
//! The WAL is the queue. Writes never wait for archiving, and restarts, leader changes, splits and store outages are
//! all handled alike. Everything a core knows about the archive can be read from it again.

use crate::buffer_pool::BufferPool;
use crate::collector::{Buffering, Collector, PartitionInfo};
use crate::counts::{Counts, add};
use crate::limits::{LOOK_EVERY, OBJECT_POOL_BYTES_MAX};
use crate::names::Folder;
use crate::pacer::Pacer;
use crate::request::{RebuildLimit, RebuildRequest};
use crate::restore::Loads;
use crate::shutdown::Shutdown;
use crate::snapshots::Snapshots;
use crate::store_proxy::StoreProxy;
use crate::upload::Reader;
use crate::verification::Verifications;
use crate::waiters::Waiters;
use bytes::Bytes;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{ClusterId, Generation, MemberKind, PartitionId, Slot, TableId};
use evenkeel_partition::{Partition, Redirect, Shard};
use evenkeel_storage::Engine;
use evenkeel_wire::message::ArchiveState;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Archiver settings.
pub struct Settings {
    /// Maximum delay between a write and its upload.
    pub every: Duration,
    /// Memory for records awaiting upload.
    pub kept_bytes: usize,
    /// Read rate limit for comparisons with the archive. A closure, because it can change at runtime.
    pub reference_bytes_per_second: Box<dyn Fn() -> u64>,
}

/// Why an archive command did not complete.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiverError {
    /// The partition is not on this shard.
    #[error("the partition is not on this shard")]
    NotHere,
    /// Another member leads its group.
    #[error("this replica is not the leader: {0}")]
    NotLeader(Box<Redirect>),
    /// In progress. The command may be repeated.
    #[error("{0}")]
    InProgress(String),
    /// It failed permanently.
    #[error("{0}")]
    Failed(String),
}

/// Archives one core's WAL.
pub struct Archiver<D: Disk, R: Runtime> {
    pub(crate) cluster: ClusterId,
    pub(crate) shard: Rc<Shard<D, R>>,
    pub(crate) engine: Engine<D, R>,
    pub(crate) runtime: R,
    pub(crate) store_proxy: StoreProxy,
    pub(crate) settings: Settings,
    pub(crate) counts: Counts,
    /// WAL entries that may not be archived yet.
    pub(crate) log: RefCell<Collector<R>>,
    pub(crate) reader: Reader,
    /// Reusable object buffers.
    pub(crate) object_rooms: RefCell<BufferPool>,
    pub(crate) waiters: Waiters,
    pub(crate) bases: Snapshots,
    pub(crate) references: Verifications,
    pub(crate) loads: Loads,
    pub(crate) pacer: Pacer<R>,
    pub(crate) closing: Shutdown,
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// The archiver of this shard. `runtime` runs work in the background.
    pub fn new(
        cluster: ClusterId,
        shard: Rc<Shard<D, R>>,
        engine: Engine<D, R>,
        runtime: R,
        store_proxy: StoreProxy,
        settings: Settings,
    ) -> Rc<Archiver<D, R>> {
        let reader = Reader::new(engine.statistics().wal_bytes_max);
        Rc::new(Archiver {
            cluster,
            shard,
            engine,
            store_proxy,
            counts: Counts::default(),
            log: RefCell::new(Collector::new(runtime.clone(), settings.every)),
            reader,
            object_rooms: RefCell::new(BufferPool::new(OBJECT_POOL_BYTES_MAX)),
            waiters: Waiters::default(),
            bases: Snapshots::default(),
            references: Verifications::default(),
            loads: Loads::default(),
            pacer: Pacer::new(runtime.clone()),
            closing: Shutdown::default(),
            runtime,
            settings,
        })
    }

    /// Runs until [closed](Self::close). All its tasks end within a second of that, even if the store hangs.
    pub async fn run(self: Rc<Self>) {
        let this = Rc::clone(&self);
        self.spawn(async move { this.check_marks().await });
        unless(self.closing.closed(), self.keep()).await;
    }

    async fn keep(self: &Rc<Self>) {
        let mut has_conversion = false;
        loop {
            if !has_conversion && self.store_proxy.is_converting() {
                has_conversion = true;
                self.spawn(Rc::clone(self).convert());
            }
            self.read_along().await;
            self.take_agreed();
            if self.has_something_to_do() {
                self.look().await;
            }
        }
    }

    /// Until the next poll, collects new records while they are still in memory.
    async fn read_along(&self) {
        let until_ns = self.runtime.now_ns() + self.pause_ns();
        while let Some(left_ns @ 1..) = until_ns.checked_sub(self.runtime.now_ns()) {
            let written = unless(self.waiters.heard(), self.engine.until_fresh());
            let written = self.runtime.within(Duration::from_nanos(left_ns), written).await.flatten();
            if written.is_none() || self.is_full() {
                return;
            }
            self.read().await;
        }
    }

    /// Stops starting new work.
    pub fn close(&self) {
        self.closing.close();
    }

    /// Runs a task that ends with this archiver.
    #[track_caller]
    pub(crate) fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let this = Rc::clone(self);
        self.runtime.spawn(async move {
            unless(this.closing.closed(), task).await;
        });
    }

    /// The archiving progress.
    pub fn state(&self) -> ArchiveState {
        ArchiveState {
            is_on: true,
            sent_ms: self.sent_ms(),
            unsent_bytes: self.unsent_bytes(),
            gaps: self.counts.gaps.get(),
            differences: self.counts.differences.get(),
            failure: self.store_proxy.failing().map(|(_, words)| words),
        }
    }

    /// Whether the store has every entry of the local replica that writes anything. Needs no leader.
    pub async fn has_all_writes(&self, row: &PartitionRow) -> bool {
        let Ok(plan) = self.store_proxy.plan(self.wanted(row, RebuildLimit::End)).await else { return false };
        let is_empty = |slot| {
            self.engine.entry(row.id, Slot(slot)).is_some_and(|(entry, _)| entry.operations.is_empty())
        };
        (plan.end.slot.0 + 1..=self.engine.end(row.id).slot.0).all(is_empty)
    }

    /// The archiver's counters.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Maximum upload delay.
    pub(crate) fn every_ns(&self) -> u64 {
        self.settings.every.as_nanos() as u64
    }

    /// Polling interval.
    pub(crate) fn pause_ns(&self) -> u64 {
        self.every_ns().min(LOOK_EVERY.as_nanos() as u64)
    }

    /// The collector's information on a partition with new WAL records.
    pub(crate) fn about(&self, id: PartitionId, generation: Generation) -> PartitionInfo {
        let Some(partition) = self.shard.serving(id, generation) else {
            return PartitionInfo { keeps: Buffering::Places, table: None };
        };
        let keeps = match partition.kind() {
            MemberKind::Log => Buffering::Nothing,
            MemberKind::Storage if partition.term().is_some() => Buffering::Records,
            MemberKind::Storage => Buffering::Places,
        };
        PartitionInfo { keeps, table: Some(partition.row().table) }
    }

    /// A partition, if it is led here.
    pub(crate) fn led(&self, id: PartitionId, generation: Generation) -> Option<Rc<Partition<D, R>>> {
        self.shard.serving(id, generation).filter(|partition| partition.term().is_some())
    }

    pub(crate) fn folder(&self, table: TableId, partition: PartitionId) -> Folder {
        Folder { cluster: self.cluster, table, partition }
    }

    /// The restore target for a partition's key range. Child partitions may share objects with others.
    pub(crate) fn wanted(&self, row: &PartitionRow, until: RebuildLimit) -> RebuildRequest {
        let (lower, upper) = (row.lower.clone(), row.upper.clone());
        RebuildRequest { lower, upper, ..RebuildRequest::all(self.folder(row.table, row.id), until) }
    }

    /// Stores an object, and counts it.
    pub(crate) async fn put(&self, name: String, object: Bytes) -> Result<(), ObjectError> {
        let bytes = object.len() as u64;
        self.store_proxy.put(name, object).await?;
        self.succeeded();
        add(&self.counts.objects, 1);
        add(&self.counts.sent_bytes, bytes);
        Ok(())
    }
}
