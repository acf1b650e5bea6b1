//! The state of the control plane, which all controllers share.

use crate::agent::reconfiguration::Reconfigurator;
use crate::catalogue::{Catalogue, Tenure};
use crate::host::{CatalogueReplica, DynRuntime, Local, LocalShard};
use crate::limits::{MEMBERS_AT_ONCE, TABLES_AT_ONCE};
use crate::members::Members;
use crate::nodes::Nodes;
use crate::regions::Regions;
use crate::state::background_task::BackgroundTask;
use crate::state::census::CachedCensus;
use crate::state::changes::Changes;
use crate::state::health_reports::HealthReports;
use crate::state::recoveries::Recoveries;
use crate::state::rejoins::RejoinProgress;
use crate::state::replicas::Replicas;
use crate::state::reports::Reports;
use crate::state::restores::Restores;
use crate::state::row_updates::RowUpdates;
use crate::state::splits::Splits;
use crate::state::survey::Survey;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::{ClusterId, NodeId, PartitionId, ShardAddr, TableId};
use evenkeel_partition::{Job, Partition, Retry, Shard};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The dependencies of the control plane.
pub struct ControlParts<D: Disk, R: Runtime> {
    pub runtime: R,
    pub shard: Rc<Shard<D, R>>,
    /// The RPC client for replicas on other shards.
    pub members: Rc<dyn Members>,
    /// Runs membership changes for the groups that this shard leads.
    pub reconfigurator: Rc<Reconfigurator<D, R>>,
    pub nodes: Rc<Nodes>,
    pub own: ShardAddr,
    pub cluster: ClusterId,
    /// How long a node may be down before its replicas are rebuilt elsewhere. Read on each use, because it can change.
    pub replace_after: Box<dyn Fn() -> Duration>,
}

/// The cluster's control plane, co-located with a replica of partition 0. It is active only while that replica leads.
pub struct Control {
    pub(crate) runtime: DynRuntime,
    pub(crate) shard: Rc<dyn LocalShard>,
    pub(crate) members: Rc<dyn Members>,
    pub(crate) nodes: Rc<Nodes>,
    pub(crate) own: ShardAddr,
    pub(crate) cluster: ClusterId,
    pub(crate) replace_after: Box<dyn Fn() -> Duration>,
    pub(crate) remove_after: Box<dyn Fn() -> Option<Duration>>,
    pub(crate) catalogue: Catalogue,
    /// One permit per table whose groups are being created or dropped.
    pub(crate) tables_at_once: Semaphore,
    /// One permit per in-flight request to a replica.
    pub(crate) members_at_once: Semaphore,
    closing: Cell<bool>,
    /// The number of running background tasks.
    working: Cell<usize>,
    /// Creates the replicas that are still missing.
    pub(crate) completing: BackgroundTask,
    /// Drops the members of deleted tables.
    pub(crate) sweeping: BackgroundTask,
    /// Deletes expired streams.
    pub(crate) stream_expiry: BackgroundTask,
    /// Deletes expired tokens of requests.
    pub(crate) token_expiry: BackgroundTask,
    pub(crate) changes: Changes,
    pub(crate) row_updates: RowUpdates,
    pub(crate) splits: Splits,
    /// Tables whose indexes are being created, backfilled or deleted, each with the tenure of its task.
    pub(crate) indexing: RefCell<SortedSet<(Tenure, TableId)>>,
    pub(crate) recoveries: Recoveries,
    pub(crate) restores: Restores,
    /// Shards that have lost records.
    pub(crate) rejoining: RefCell<SortedMap<ShardAddr, RejoinProgress>>,
    pub(crate) reports: Reports,
    pub(crate) health: HealthReports,
    pub(crate) counted: CachedCensus,
    pub(crate) survey: Survey,
    pub(crate) replicas: Replicas,
}

impl Control {
    /// Creates the control plane for this replica of partition 0; [`Control::run`] starts it.
    pub fn new<D: Disk, R: Runtime>(parts: ControlParts<D, R>, partition: Rc<Partition<D, R>>) -> Control {
        let ControlParts { runtime, shard, members, reconfigurator, nodes, own, cluster, replace_after } =
            parts;
        let runtime = DynRuntime::new(runtime);
        let shard = Rc::new(Local { shard, reconfigurator });
        Control::on(runtime, (shard, partition), members, nodes, own, cluster, replace_after)
    }

    /// Creates the control plane on any shard and catalogue replica.
    pub(crate) fn on(
        runtime: DynRuntime,
        (shard, partition): (Rc<dyn LocalShard>, Rc<dyn CatalogueReplica>),
        members: Rc<dyn Members>,
        nodes: Rc<Nodes>,
        own: ShardAddr,
        cluster: ClusterId,
        replace_after: Box<dyn Fn() -> Duration>,
    ) -> Control {
        Control {
            catalogue: Catalogue::new(partition, shard.clone(), runtime.clone()),
            runtime,
            shard,
            members,
            nodes,
            own,
            cluster,
            replace_after,
            remove_after: Box::new(|| None),
            tables_at_once: Semaphore::new(TABLES_AT_ONCE),
            members_at_once: Semaphore::new(MEMBERS_AT_ONCE),
            closing: Cell::new(false),
            working: Cell::new(0),
            completing: BackgroundTask::default(),
            sweeping: BackgroundTask::default(),
            stream_expiry: BackgroundTask::default(),
            token_expiry: BackgroundTask::default(),
            changes: Changes::default(),
            row_updates: RowUpdates::default(),
            splits: Splits::default(),
            indexing: RefCell::default(),
            recoveries: Recoveries::default(),
            restores: Restores::default(),
            rejoining: RefCell::default(),
            reports: Reports::default(),
            health: HealthReports::default(),
            counted: CachedCensus::default(),
            survey: Survey::default(),
            replicas: Replicas::default(),
        }
    }

    /// Enables global tables.
    #[must_use]
    pub fn with_regions(mut self, regions: Rc<dyn Regions>) -> Control {
        self.replicas.regions = Some(regions);
        self
    }

    /// Enables the removal of dead nodes, for as long as `remove_after` returns a grace period.
    #[must_use]
    pub fn with_retirement(mut self, remove_after: Box<dyn Fn() -> Option<Duration>>) -> Control {
        self.remove_after = remove_after;
        self
    }

    /// Stops starting work. The next leader completes anything unfinished.
    pub fn close(&self) {
        self.closing.set(true);
    }

    /// Whether it is attached to this replica.
    pub fn is_attached<D: Disk, R: Runtime>(&self, partition: &Rc<Partition<D, R>>) -> bool {
        std::ptr::addr_eq(self.catalogue.partition(), Rc::as_ptr(partition))
    }

    /// Whether no background task is running.
    pub fn is_idle(&self) -> bool {
        self.working.get() == 0
    }

    /// Counts as work in the background until the returned guard is dropped.
    pub(crate) fn begin_work(&self) -> scopeguard::ScopeGuard<(), impl FnOnce(())> {
        self.working.set(self.working.get() + 1);
        scopeguard::guard((), |()| self.working.set(self.working.get() - 1))
    }

    /// Milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.shard.wall_ns() / 1_000_000
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// The number of catalogue rows that this control plane has decoded since the last call.
    pub fn take_rows_decoded(&self) -> u64 {
        self.catalogue.take_rows_decoded()
    }

    /// Shard reports received since this member became catalogue leader.
    pub fn reports(&self) -> &Reports {
        &self.reports
    }

    /// Whether a node is currently unreachable, judging by its links or heartbeats.
    pub(crate) fn is_offline(&self, node: NodeId) -> bool {
        self.shard.is_silent(node) || self.reports.is_silent(node, self.runtime.now_ns())
    }

    /// The partitions with a replica that a running shard reports as quarantined.
    pub fn quarantined(&self) -> BTreeSet<PartitionId> {
        self.health.quarantined()
    }

    /// Starts the record of a retry loop of the control plane.
    pub(crate) fn retry(&self) -> Retry {
        self.shard.health().retry(Job::Control, None)
    }
}

/// Declares a controller, and the method of [`Control`] that returns it. A controller is a handle, passed by value, that
/// borrows the catalogue and the listed fields of [`Control`].
macro_rules! controller {
    ($(#[$doc:meta])* fn $accessor:ident() -> $name:ident { $($field:ident: $state:ty),* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy)]
        #[allow(dead_code, reason = "not every controller needs all shared fields")]
        pub(crate) struct $name<'a> {
            control: &'a std::rc::Rc<$crate::control::Control>,
            catalogue: &'a $crate::catalogue::Catalogue,
            reports: &'a $crate::state::reports::Reports,
            runtime: &'a $crate::host::DynRuntime,
            $($field: &'a $state,)*
        }

        impl $crate::control::Control {
            pub(crate) fn $accessor(self: &std::rc::Rc<Self>) -> $name<'_> {
                let catalogue = &self.catalogue;
                let reports = &self.reports;
                let runtime = &self.runtime;
                $name { control: self, catalogue, reports, runtime, $($field: &self.$field),* }
            }
        }
    };
}
pub(crate) use controller;
