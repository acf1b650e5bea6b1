//! The requests that the control plane serves, and the controller that handles each.
//!
//! Their futures are boxed. The body of a public `async fn` would be compiled again in every crate that awaits it.

use crate::host::BoxFuture;
use crate::{Control, ControlError, Overview};
use evenkeel_model::catalogue::SettingsChange;
use evenkeel_model::{NodeId, Place, Timestamp};
use evenkeel_wire::message::{
    ArchivedChangeUser, ArchivedCreateFullTable, ArchivedCreateTable, ArchivedRegisterNode,
    ArchivedRestoreTable, ArchivedSetUser, ArchivedUpdateFullTable, ArchivedUpdateTable, ClusterHealth,
    ClusterState, HealthHeard, HealthReport, Heard, NodeChange, Recovery, RecoveryChange, Restoring,
    ShardReport, ShardWishes, TableCut,
};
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
    /// Creates a table; yields its row as a stored item: ACTIVE, or CREATING if that takes longer than `patience`.
    tables.create_table(asked: &'a ArchivedCreateTable, settings: SettingsChange, patience: Duration)
        -> Vec<u8>;

    /// Changes the settings of a table; yields its row as a stored item. Its partitions hear of it soon.
    tables.update_table(asked: &'a ArchivedUpdateTable, settings: SettingsChange) -> Vec<u8>;

    /// Deletes a table; yields its row, DELETING, as a stored item. The table is gone by then, unless that takes longer
    /// than `patience`.
    tables.delete_table(name: &'a str, patience: Duration) -> Vec<u8>;

    /// As [`Control::create_table`], for a table that has more to do than keep its items.
    tables.create_full_table(asked: &'a ArchivedCreateFullTable<'_>, patience: Duration) -> Vec<u8>;

    /// As [`Control::update_table`], also for what a table does besides keeping its items. Returns when its partitions know
    /// that, unless it takes longer than `patience` or is about an index.
    tables.update_full_table(asked: &'a ArchivedUpdateFullTable, patience: Duration) -> Vec<u8>;

    /// Makes the ledger, unless it is there; yields its row as [`Control::create_table`] does.
    tables.make_ledger(patience: Duration) -> Vec<u8>;

    /// Registers a node; durable when it returns.
    ///
    /// # Errors
    /// [`ControlError::OtherDisk`] if the node has come with another disk than before, [`ControlError::Removed`] if it was
    /// removed, and [`ControlError::Replaced`] if another node has its place.
    registry.register_node(asked: &'a ArchivedRegisterNode) -> ();

    /// Takes in the report of a shard. A node that was joining is up when the report of its last shard is answered.
    ///
    /// # Errors
    /// [`ControlError::Removed`] if the node does not belong to the cluster any more; others if this member does not
    /// lead the catalogue.
    registry.hear(report: &'a ShardReport) -> Heard;

    /// Changes the life of a node as an operator says; durable when it returns. May be repeated.
    ///
    /// # Errors
    /// [`ControlError::NodeNotFound`] and [`ControlError::NodeInUse`], and those of the catalogue.
    registry.change_node(id: NodeId, change: NodeChange) -> ();

    /// Repairs the members of a shard that has lost records, once for each start of its node. Yields whether all
    /// members that the catalogue places there are whole by now.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    rejoins.rejoin(at: Place, incarnation: u64) -> bool;

    /// Makes a table whose partitions begin with content; yields its row as a stored item: ACTIVE, or CREATING if that
    /// takes longer than `patience`.
    restores.restore_table(asked: &'a ArchivedRestoreTable, patience: Duration) -> Vec<u8>;

    /// How far the restore of a table is.
    restores.ask_restore(table: &'a str) -> Restoring;

    /// Changes a table's point-in-time recovery, if that is wanted, and tells how it is by then. It answers when the
    /// archive has all partitions, or after `patience`.
    backups.change_recovery(table: &'a str, change: Option<RecoveryChange>, patience: Duration) -> Recovery;

    /// Has the archive take everything that a table held at a time, or holds now; yields where that is. After `patience`
    /// it gives up, and the next attempt goes on from there.
    backups.cut_table(table: &'a str, time: Option<Timestamp>, patience: Duration) -> TableCut;

    /// Takes in the report of a shard together with its health.
    ///
    /// # Errors
    /// Those of [`Control::hear`].
    health.hear_health(message: &'a HealthReport) -> HealthHeard;

    /// The state of the cluster and its problems.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    health.describe_health() -> ClusterHealth;

    /// How the cluster is.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    health.describe_cluster() -> ClusterState;

    /// Makes, changes or deletes a user; durable when it returns.
    users.change_user(asked: &'a ArchivedChangeUser) -> ();

    /// Sets what else belongs to a user, or makes one with it; durable when it returns.
    users.set_user(asked: &'a ArchivedSetUser) -> ();
}

impl Control {
    /// Runs the controllers whenever this replica leads the catalogue, until the shard stops.
    pub fn run(self: Rc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(self.lead())
    }

    /// Has partitions split as their leaders wish, as far as that is possible now and of use.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    pub fn hear_wishes(self: &Rc<Self>, wishes: &ShardWishes) -> Result<(), ControlError> {
        self.splits().hear_wishes(wishes)
    }

    /// The cluster in a few numbers; nothing if this member does not lead the catalogue, or has not counted yet.
    pub fn overview(self: &Rc<Self>) -> Option<Overview> {
        self.health().overview()
    }
}
