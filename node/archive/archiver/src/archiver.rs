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

use crate::accepted_loss::AcceptedLosses;
use crate::backup_index::BackupIndex;
use crate::claim::ClaimState;
use crate::collector::Collector;
use crate::context::{ArchiveContext, Settings};
use crate::counts::Counts;
use crate::repair::Repairs;
use crate::request::RebuildLimit;
use crate::restore::Loads;
use crate::shutdown::Shutdown;
use crate::snapshots::Snapshots;
use crate::store_proxy::StoreProxy;
use crate::survey::Surveys;
use crate::timeline_steps::TimelineSteps;
use crate::upload::Uploader;
use crate::verification::Verifications;
use crate::waiters::Waiters;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{ClusterId, Slot};
use evenkeel_partition::Shard;
use evenkeel_storage::Engine;
use evenkeel_wire::message::ArchiveState;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// Archives one core's WAL.
pub struct Archiver<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ArchiveContext<D, R>>,
    pub(crate) snapshots: Rc<Snapshots<D, R>>,
    uploader: Rc<Uploader<D, R>>,
    /// Uploads on request.
    pub waiters: Rc<Waiters<D, R>>,
    /// Responses to the control plane's surveys.
    pub surveys: Surveys<D, R>,
    /// Responses to its choice of a timeline.
    pub timeline: Rc<TimelineSteps<D, R>>,
    /// Comparisons of replicas with the archive.
    pub verifications: Rc<Verifications<D, R>>,
    /// Restores of partitions.
    pub loads: Rc<Loads<D, R>>,
    /// Repairs of partitions whose objects the store has lost.
    pub repairs: Rc<Repairs<D, R>>,
    /// The store's backups.
    pub backups: BackupIndex<D, R>,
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
        let context = Rc::new(ArchiveContext {
            cluster,
            claim: ClaimState::new(cluster),
            accepted_losses: AcceptedLosses::default(),
            shard,
            engine,
            store_proxy,
            counts: Counts::default(),
            log: RefCell::new(Collector::new(runtime.clone(), settings.every)),
            failed_ns: Cell::new(None),
            is_failing: Cell::new(false),
            trusted_clocks_ns: Cell::new(None),
            closing: Shutdown::default(),
            runtime,
            settings,
        });
        let waiters = Waiters::new(context.clone());
        let snapshots = Snapshots::new(context.clone());
        let uploader = Uploader::new(context.clone(), waiters.clone(), snapshots.clone());
        let repairs = Repairs::new(context.clone(), waiters.clone(), snapshots.clone());
        let verifications =
            Verifications::new(context.clone(), waiters.clone(), snapshots.clone(), repairs.clone());
        let backups = BackupIndex::new(context.clone());
        let loads = Loads::new(context.clone());
        let surveys = Surveys::new(uploader.clone(), waiters.clone(), repairs.clone(), verifications.clone());
        let timeline = TimelineSteps::new(context.clone());
        Rc::new(Archiver {
            context,
            snapshots,
            uploader,
            waiters,
            surveys,
            timeline,
            verifications,
            loads,
            repairs,
            backups,
        })
    }

    /// Archives until [closed](Self::close). All its tasks end within a second of that, even if the store hangs.
    pub async fn run(self: Rc<Self>) {
        let this = Rc::clone(&self);
        self.context.spawn(async move { this.verifications.check_points().await });
        self.context.spawn(Rc::clone(&self.snapshots).reseed_after_losses());
        unless(self.context.closing.closed(), self.keep()).await;
    }

    async fn keep(self: &Rc<Self>) {
        self.context.record_timeline().await;
        let mut has_conversion = false;
        loop {
            if !has_conversion && self.context.store_proxy.is_converting() {
                has_conversion = true;
                self.context.spawn(Rc::clone(&self.snapshots).convert());
            }
            self.tail_wal().await;
            self.verifications.take_agreements();
            self.repairs.take_suspects();
            if self.uploader.has_pending_work() {
                self.uploader.poll().await;
            }
        }
    }

    /// Until the next poll, collects new records while they are still in memory.
    async fn tail_wal(&self) {
        let until_ns = self.context.runtime.now_ns() + self.context.pause_ns();
        while let Some(left_ns @ 1..) = until_ns.checked_sub(self.context.runtime.now_ns()) {
            let written = unless(self.waiters.requested(), self.context.engine.wal().wait_for_tail());
            let written = self.context.runtime.within(Duration::from_nanos(left_ns), written).await.flatten();
            if written.is_none() || self.uploader.is_full() {
                return;
            }
            self.uploader.read().await;
        }
    }

    /// Stops starting new work.
    pub fn close(&self) {
        self.context.closing.close();
    }

    pub fn state(&self) -> ArchiveState {
        ArchiveState {
            is_on: true,
            sent_ms: self.uploader.sent_ms(),
            unsent_bytes: self.uploader.unsent_bytes(),
            gaps: self.context.counts.gaps.get(),
            differences: self.context.counts.differences.get(),
            failure: self.context.failure(),
        }
    }

    /// Whether the store has every entry of the local replica that writes anything. Needs no leader.
    pub async fn has_all_writes(&self, row: &PartitionRow) -> bool {
        let Ok(plan) = self.context.store_proxy.plan(self.context.wanted(row, RebuildLimit::End)).await
        else {
            return false;
        };
        let is_empty = |slot| {
            self.context
                .engine
                .entry(row.id, Slot(slot))
                .is_some_and(|(entry, _)| entry.operations.is_empty())
        };
        (plan.end.slot.0 + 1..=self.context.engine.end(row.id).slot.0).all(is_empty)
    }

    pub fn shard(&self) -> &Rc<Shard<D, R>> {
        &self.context.shard
    }

    pub fn counts(&self) -> &Counts {
        &self.context.counts
    }
}
