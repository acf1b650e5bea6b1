//! What the components of a core's archiver share.

use crate::accepted_loss::AcceptedLosses;
use crate::claim::ClaimState;
use crate::collector::{Buffering, Collector, PartitionInfo};
use crate::counts::{Counts, add};
use crate::gaps::{Span, gap_spans};
use crate::limits::{POLL_EVERY, WATERMARK_CLOCK_MARGIN};
use crate::names::Folder;
use crate::request::{RebuildError, RebuildLimit, RebuildRequest};
use crate::shutdown::Shutdown;
use crate::store_proxy::StoreProxy;
use bytes::Bytes;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{ClusterId, Generation, MemberKind, PartitionId, TableId, Timestamp};
use evenkeel_partition::{Partition, Redirect, Shard};
use evenkeel_storage::Engine;
use evenkeel_wire::refusal::RestoreProgress;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

pub struct Settings {
    /// Maximum delay between a write and its upload.
    pub every: Duration,
    /// Memory for records awaiting upload.
    pub kept_bytes: usize,
    /// Read rate limit for comparisons with the archive. A closure, because it can change at runtime.
    pub verify_bytes_per_second: Box<dyn Fn() -> u64>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiverError {
    #[error("the partition is not on this shard")]
    NotHere,
    /// Another member leads its group.
    #[error("this replica is not the leader: {0}")]
    NotLeader(Box<Redirect>),
    /// In progress. The command may be repeated.
    #[error("{0}")]
    InProgress(String),
    /// A restored replica is loading its data. The command may be repeated.
    #[error("{0}")]
    Loading(RestoreProgress),
    #[error("{0}")]
    Failed(String),
}

pub(crate) struct ArchiveContext<D: Disk, R: Runtime> {
    pub cluster: ClusterId,
    pub claim: ClaimState,
    pub accepted_losses: AcceptedLosses,
    pub shard: Rc<Shard<D, R>>,
    pub engine: Engine<D, R>,
    pub runtime: R,
    pub store_proxy: StoreProxy,
    pub settings: Settings,
    pub counts: Counts,
    /// WAL entries that may not be archived yet.
    pub log: RefCell<Collector<R>>,
    /// When the store last failed, and whether no request has succeeded since.
    pub failed_ns: Cell<Option<u64>>,
    pub is_failing: Cell<bool>,
    /// The monotonic clock, and a wall clock at that moment that is free of recent forward jumps.
    pub trusted_clocks_ns: Cell<Option<(u64, u64)>>,
    pub closing: Shutdown,
}

impl<D: Disk, R: Runtime> ArchiveContext<D, R> {
    /// Runs a task that ends with this archiver.
    #[track_caller]
    pub(crate) fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let context = Rc::clone(self);
        self.runtime.spawn(async move {
            unless(context.closing.closed(), task).await;
        });
    }

    /// Maximum upload delay.
    pub(crate) fn every_ns(&self) -> u64 {
        self.settings.every.as_nanos() as u64
    }

    /// How long a hole waits for other replicas if no survey settles it: longer than followers wait for their leader.
    pub(crate) fn hole_timeout_ns(&self) -> u64 {
        3 * self.every_ns() + 8 * self.pause_ns()
    }

    pub(crate) fn pause_ns(&self) -> u64 {
        self.every_ns().min(POLL_EVERY.as_nanos() as u64)
    }

    /// The time that a sample may close. Closing a time of a clock that has jumped would move the partition into the future.
    pub(crate) fn closable_time(&self) -> Timestamp {
        let now_ns = self.runtime.now_ns();
        let wall_ns = self.shard.wall_ns();
        let trusted_ns =
            self.trusted_clocks_ns.get().map(|(then_ns, then_wall_ns)| then_wall_ns + (now_ns - then_ns));
        let wall_ns = trusted_ns.map_or(wall_ns, |trusted_ns| trusted_ns.min(wall_ns));
        Timestamp(wall_ns.saturating_sub(WATERMARK_CLOCK_MARGIN.as_nanos() as u64))
    }

    /// The collector's information on a partition with new WAL records.
    pub(crate) fn info(&self, id: PartitionId, generation: Generation) -> PartitionInfo {
        let Some(partition) = self.shard.serving(id, generation) else {
            return PartitionInfo { keeps: Buffering::Unchanged, table: None };
        };
        let keeps = match partition.kind() {
            MemberKind::Log => Buffering::Nothing,
            MemberKind::Storage if partition.tenure().is_some() => Buffering::Records,
            MemberKind::Storage if partition.is_split() => Buffering::Unchanged,
            MemberKind::Storage => Buffering::Positions,
        };
        PartitionInfo { keeps, table: Some(partition.row().table) }
    }

    /// A partition, if it is led here.
    pub(crate) fn led_here(&self, id: PartitionId, generation: Generation) -> Option<Rc<Partition<D, R>>> {
        self.shard.serving(id, generation).filter(|partition| partition.tenure().is_some())
    }

    pub(crate) fn folder(&self, table: TableId, partition: PartitionId) -> Folder {
        Folder { cluster: self.timeline(), table, partition }
    }

    /// A table's gaps.
    pub(crate) async fn gaps(&self, cluster: ClusterId, table: TableId) -> Result<Vec<Span>, ObjectError> {
        let list = async |folder: String, after: String| self.store_proxy.list(folder, after).await;
        gap_spans((cluster, table), list).await
    }

    /// The restore target for a partition's key range. Child partitions may share objects with others.
    pub(crate) fn wanted(&self, row: &PartitionRow, until: RebuildLimit) -> RebuildRequest {
        let lower = row.lower.clone();
        let upper = row.upper.clone();
        RebuildRequest { lower, upper, ..RebuildRequest::all(self.folder(row.table, row.id), until) }
    }

    /// Stores an object, and counts it.
    pub(crate) async fn put(&self, name: String, object: Bytes) -> Result<(), ObjectError> {
        let bytes = object.len() as u64;
        self.check_claim().await?;
        self.store_proxy.put(name, object).await?;
        self.succeeded();
        add(&self.counts.objects, 1);
        add(&self.counts.sent_bytes, bytes);
        Ok(())
    }

    pub(crate) fn succeeded(&self) {
        self.is_failing.set(false);
    }

    pub(crate) fn failed(&self, error: &RebuildError) {
        add(&self.counts.failures, 1);
        if let RebuildError::Store(_) = error {
            self.failed_ns.set(Some(self.runtime.now_ns()));
            self.is_failing.set(true);
        } else {
            tracing::warn!("the archive cannot be used: {error}");
        }
    }
}
