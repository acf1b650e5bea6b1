//! The requests that the control plane serves, and the controller that handles each.
//!
//! Their futures are boxed. The body of a public `async fn` would be compiled again in every crate that awaits it.

use crate::catalogue::tokens::Once;
use crate::control::Control;
use crate::error::ControlError;
use crate::health::census::Overview;
use crate::host::{BoxFuture, Fallible};
use evenkeel_audit::{Event, Head, Trail};
use evenkeel_model::catalogue::global::GlobalTableRow;
use evenkeel_model::{NodeId, ShardAddr, Timestamp};
use evenkeel_wire::control_token::StepToken;
use evenkeel_wire::message::{
    ArchivedChangeSecurity, ArchivedChangeUser, ArchivedRegisterNode, ArchivedResealSecret, ArchivedSetUser,
    AuditPage, ChangeReplicas, ClusterHealth, ClusterState, HealthReport, HealthReportAck, NodeChange,
    RecordStep, RecordedSteps, Recovery, RecoveryChange, ReplicaCall, ReplicaReply, Restoring,
    SecurityChanged, ShardHealth, ShardReport, ShardReportAck, ShardWishes, TableRestorePoint,
};
use evenkeel_wire::table_command::TableCommand;
use std::rc::Rc;
use std::time::Duration;

macro_rules! requests {
    ($($(#[$doc:meta])* $controller:ident.$name:ident($($argument:ident: $type:ty),*) -> $response:ty;)*) => {
        impl Control {$(
            $(#[$doc])*
            pub fn $name<'a>(
                self: &'a Rc<Self>,
                $($argument: $type),*
            ) -> BoxFuture<'a, Result<$response, ControlError>> {
                Box::pin(self.$controller().$name($($argument),*))
            }
        )*}
    };
}

requests! {
    /// Creates, restores or updates a table, and returns its row as a stored item.
    ///
    /// A new table is ACTIVE, or CREATING if that takes longer than `max_wait`. An update with features waits that long
    /// for the partitions to acknowledge, unless it changes an index. Other updates reach them asynchronously.
    tables.run_table_command(command: &'a TableCommand<'a>, max_wait: Duration) -> Vec<u8>;

    /// Deletes a table and returns its DELETING row as a stored item. Waits up to `max_wait` for the deletion to
    /// complete.
    ///
    /// A table with point-in-time recovery is backed up first. If that takes longer, the deletion is rejected, and the
    /// next attempt of the same `call` waits for the same backup.
    tables.delete_table_in_call(name: &'a str, call: Option<u64>, max_wait: Duration) -> Vec<u8>;

    /// Creates the ledger if it does not exist. Returns its row as [`Control::run_table_command`] does.
    tables.make_ledger(max_wait: Duration) -> Vec<u8>;

    /// Starts a change to a table's replicas; durable on return. Waits up to `max_wait` for other regions.
    replicas.change_replicas(request: &'a ChangeReplicas, max_wait: Duration) -> GlobalTableRow;

    /// Removes a replica by force; durable on return. Waits up to `max_wait` for the other regions to agree.
    replicas.expel_replica(table: &'a str, region: &'a str, max_wait: Duration) -> GlobalTableRow;

    /// Whether this region has the recent writes of the others.
    replicas.catch_up(request: evenkeel_wire::message::AskCatchUp) -> evenkeel_wire::message::CatchUp;

    /// Handles an authenticated call from another region's control plane.
    replicas.replica_call(call: &'a ReplicaCall) -> ReplicaReply;

    /// Registers a node; durable on return.
    ///
    /// # Errors
    /// [`ControlError::OtherDisk`] if the node's disk has changed, [`ControlError::Removed`] if it was removed, and
    /// [`ControlError::Replaced`] if another node has replaced it.
    registry.register_node(request: &'a ArchivedRegisterNode) -> ();

    /// Assigns an id to an empty node, or records the name of a member; durable on return.
    registry.enroll(node: &'a evenkeel_wire::message::NamedNode) -> evenkeel_wire::message::Enrolled;
    /// The ids of the current nodes, and whether each is encrypted.
    ///
    /// # Errors
    /// This member does not lead.
    registry.node_encryption() -> Vec<(u32, bool)>;

    /// Handles a shard's heartbeat. A joining node is up once its last shard's heartbeat is acknowledged.
    ///
    /// # Errors
    /// [`ControlError::Removed`] if the node does not belong to the cluster any more; others if this member does not
    /// lead the catalogue.
    registry.on_report(report: &'a ShardReport, health: &'a ShardHealth) -> ShardReportAck;

    /// Changes a node's state at an operator's request. Idempotent, and durable on return.
    ///
    /// # Errors
    /// [`ControlError::NodeNotFound`] and [`ControlError::NodeInUse`], and those of the catalogue.
    registry.change_node(id: NodeId, change: NodeChange) -> ();

    /// Drains all these nodes or none. Idempotent, and durable on return.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if one is not a member, or replicas would have no destination.
    registry.drain_nodes(ids: &'a [NodeId]) -> ();

    /// Repairs the replicas of a shard that has lost records, once per node incarnation. Returns whether all replicas
    /// that the catalogue lists there are now intact.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    rejoins.rejoin(at: ShardAddr, incarnation: u64) -> bool;

    /// The first partition id that a rejoining shard cannot have lost, once it is known.
    rejoins.first_new_partition(at: ShardAddr, incarnation: u64) -> Option<evenkeel_model::PartitionId>;

    /// Returns the progress of a table restore.
    restores.poll_restore(table: &'a str) -> Restoring;

    /// Optionally changes a table's point-in-time recovery, and returns its state. Waits up to `max_wait` for all
    /// partitions to be archived.
    backups.change_recovery(table: &'a str, change: Option<RecoveryChange>, max_wait: Duration) -> Recovery;

    /// Archives a table as of a given time, or now, and returns the restore point. Times out after `max_wait`; a retry
    /// resumes the work.
    backups.cut_table(table: &'a str, time: Option<Timestamp>, max_wait: Duration) -> TableRestorePoint;

    /// The timelines of the cluster's archive.
    backups.lineage() -> evenkeel_model::catalogue::timelines::Lineage;

    /// Has the leaders of a table's partitions check its archive, and repair it.
    backups.report_hole(report: &'a evenkeel_wire::message::ReportHole) -> ();

    /// The newest restorable time of each table, without its gaps. With `is_fresh`, the shards are surveyed first.
    backups.describe_restorable(is_fresh: bool) -> evenkeel_wire::message::Restorable;

    /// Handles a shard's heartbeat with its health report.
    ///
    /// # Errors
    /// Those of [`Control::on_report`].
    health.handle_health_report(message: &'a HealthReport) -> HealthReportAck;

    /// Whether a node that started empty must still wait for replicas.
    ///
    /// # Errors
    /// If this member does not lead the catalogue, or the node is not registered or was removed.
    health.rebuild_state(request: &'a evenkeel_wire::message::AskRebuild) -> evenkeel_wire::message::RebuildState;

    /// The state of the cluster and its problems.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    health.describe_health() -> ClusterHealth;

    /// The sizes of tables, at most a few heartbeats old.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    health.measure_tables(request: &'a evenkeel_wire::message::MeasureTables) -> evenkeel_wire::message::TableSizes;

    /// Blocked work and its causes.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    health.describe_waits() -> evenkeel_wire::message::Waits;

    /// Returns the cluster's state.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    health.describe_cluster() -> ClusterState;

    /// Creates, updates or deletes a user; durable on return.
    users.change_user(request: &'a ArchivedChangeUser) -> ();

    /// Sets a user's additional attributes, or creates a user with them; durable on return.
    users.set_user(request: &'a ArchivedSetUser) -> ();

    /// Writes or deletes a security setting; durable on return.
    security.change_security(request: &'a ArchivedChangeSecurity) -> SecurityChanged;

    /// Switches enforcement on if no node has ever registered.
    security.enforce_if_new() -> ();

    /// Records the choice of a single replica if no node has ever registered.
    security.accept_single_replica_if_new() -> ();

    /// Replaces the encrypted secret of an access key, if it still exists; durable on return.
    users.reseal_secret(request: &'a ArchivedResealSecret) -> ();

    /// The steps that are committed under a token.
    tokens.read_steps(token: u128) -> RecordedSteps;

    /// Records a router's step after any running attempt of its request; durable on return. Returns all its steps.
    tokens.record_step(request: &'a RecordStep) -> RecordedSteps;
}

impl Control {
    /// Runs the controllers whenever this replica leads the catalogue, until the shard stops.
    pub fn run(self: Rc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(self.lead())
    }

    /// [`Control::delete_table_in_call`] for a call of one attempt.
    pub fn delete_table<'a>(
        self: &'a Rc<Self>,
        name: &'a str,
        max_wait: Duration,
    ) -> Fallible<'a, Vec<u8>, ControlError> {
        self.delete_table_in_call(name, None, max_wait)
    }

    /// Grants the split requests of partition leaders that are currently possible and useful.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    pub fn handle_split_requests(self: &Rc<Self>, requests: &ShardWishes) -> Result<(), ControlError> {
        self.splits().handle_split_requests(requests)
    }

    /// Summary counts of the cluster. `None` if this member does not lead the catalogue or has no census yet.
    pub fn overview(self: &Rc<Self>) -> Option<Overview> {
        self.health().overview()
    }

    /// The restorable times that the last survey found. `None` if this member does not lead the catalogue.
    pub fn last_restorable(self: &Rc<Self>) -> Option<Rc<evenkeel_wire::message::Restorable>> {
        self.backups().findings().map(|findings| Rc::clone(&findings.restorable))
    }

    /// The rows of all tables that are or were global.
    ///
    /// # Errors
    /// This member does not lead the catalogue, or cannot read it.
    pub async fn global_tables(&self) -> Result<Vec<GlobalTableRow>, ControlError> {
        self.catalogue.global_tables().await
    }

    /// Runs a request, and stores `event` atomically with its first change to the catalogue. Returns the event if it
    /// made none.
    pub async fn audited<T>(&self, event: Event, request: impl Future<Output = T>) -> (T, Option<Event>) {
        self.catalogue.audited(event, request).await
    }

    /// Runs a request unless another attempt has committed it, and stores its token atomically with its change. Without
    /// a token, it always runs.
    ///
    /// # Errors
    /// Those of the request, and [`ControlError::Invalid`] if a router has recorded the response of another attempt.
    pub async fn once<T>(
        self: &Rc<Self>,
        token: Option<StepToken>,
        request: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<Once<T>, ControlError> {
        self.tokens().once(token, request).await
    }

    /// Stores a batch of events; durable on return.
    pub fn append_audit(&self, events: Vec<Event>) -> Fallible<'_, (), ControlError> {
        Box::pin(self.catalogue.append_audit(events))
    }

    /// The state of a trail.
    pub fn audit_head(&self, trail: Trail) -> Fallible<'_, Head, ControlError> {
        Box::pin(self.catalogue.head(trail))
    }

    /// Consecutive events, from the first row that has one after this number.
    pub fn audit_events(&self, trail: Trail, after: u64) -> Fallible<'_, AuditPage, ControlError> {
        Box::pin(self.catalogue.audit_events(trail, after))
    }

    /// Records that a trail is archived up to this event.
    pub fn set_audit_archived(&self, trail: Trail, last: u64) -> Fallible<'_, (), ControlError> {
        Box::pin(self.catalogue.set_audit_archived(trail, last))
    }
}
