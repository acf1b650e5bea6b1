//! Global tables: membership, shared settings and watermarks.
//!
//! Each region keeps one [`GlobalTableRow`] per table, and a reconciler acts on that row alone, so a new catalogue leader
//! resumes at any step. Regions learn from each other by reading these rows. A delayed or duplicated call therefore
//! carries no outdated state.
//!
//! | module | job |
//! |---|---|
//! | `membership`, `progress` | the protocol, as functions on the row |
//! | `template` | the shared settings, as functions on the descriptor |
//! | `reconciler`, `activity`, `partitions`, `local_table`, `final_backup` | the background task, and its effects in this region |
//! | `requests`, `ordering`, `capacity` | users' changes, and how they reach the ordering replica |
//! | `inbound`, `authorization` | calls from other regions |

mod activity;
mod authorization;
mod capacity;
mod final_backup;
mod inbound;
mod local_table;
mod membership;
mod ordering;
mod partitions;
mod progress;
mod reconciler;
mod requests;
mod template;
#[cfg(test)]
mod tests;

pub(crate) use template::SharedChange;

use crate::catalogue::Term;
use crate::control::controller;
use crate::{ControlError, Reply};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::global::GlobalTableRow;
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::{Backup, ShardAddr, Timestamp};
use evenkeel_wire::message::{
    AskCatchUp, AskPartitionReport, CatchUp, ConfigureReplication, PartitionReport, RegionError,
    ReplicaReply, ReplicaRequest,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// The future of an operation that involves another region.
pub type RegionReply<'a, T> = Pin<Box<dyn Future<Output = Result<T, RegionError>> + 'a>>;

/// What the control plane needs for global tables: other regions, and the replication state of local partitions.
pub trait Regions {
    /// The unit of all periods and timeouts.
    fn interval(&self) -> Duration;

    /// The name of this region, if it has one.
    fn local_region(&self) -> Option<String>;

    /// Fails unless the local pairing lets a table be replicated with a region.
    fn check_pairing<'a>(&'a self, region: &'a str, table: &'a str) -> RegionReply<'a, ()>;

    /// Calls the control plane of another region.
    fn call<'a>(
        &'a self,
        region: &'a str,
        table: &'a str,
        request: ReplicaRequest,
        timeout: Duration,
    ) -> RegionReply<'a, ReplicaReply>;

    /// Sends a configuration to a partition's leader. Returns an upper bound of the times of its writes so far.
    fn configure<'a>(&'a self, at: ShardAddr, request: &'a ConfigureReplication) -> Reply<'a, Timestamp>;

    /// Queries a partition's leader for its progress.
    fn report<'a>(&'a self, at: ShardAddr, request: &'a AskPartitionReport) -> Reply<'a, PartitionReport>;

    /// Queries a partition's estimated items and bytes.
    fn count<'a>(&'a self, at: ShardAddr, row: &'a PartitionRow) -> Reply<'a, (u64, u64)>;

    /// Checks that a backup's content is archived, and stores it unless its id exists. `own` is the calling shard.
    fn store_backup<'a>(&'a self, own: ShardAddr, backup: &'a Backup) -> Reply<'a, ()>;
}

/// The state of the [`ReplicaController`].
#[derive(Default)]
pub(crate) struct Replicas {
    pub regions: Option<Rc<dyn Regions>>,
    /// The running reconcilers, by table name.
    tasks: RefCell<BTreeMap<(Term, String), Rc<reconciler::Signal>>>,
    /// The number of partitions that they poll.
    partition_count: Cell<usize>,
    /// By table, the audit event of a creation or deletion that another region was allowed to start.
    authorized: RefCell<BTreeMap<String, evenkeel_audit::Event>>,
}

controller! {
    /// Manages the local replicas of global tables.
    struct ReplicaController { state: Replicas }
}

impl<'a> ReplicaController<'a> {
    fn regions(self) -> Result<&'a dyn Regions, ControlError> {
        let missing = || ControlError::Unsupported("this cluster cannot reach other regions".to_owned());
        self.state.regions.as_deref().ok_or_else(missing)
    }

    /// The row of a table that is or was global.
    async fn row_of(self, table: &TableRow) -> Result<Option<GlobalTableRow>, ControlError> {
        // A table gets its stream before its row.
        match table.duties.stream {
            Some(_) => self.catalogue.global_table(&table.name).await,
            None => Ok(None),
        }
    }

    /// Whether a table has replicas in other regions.
    pub(crate) async fn is_global(self, table: &TableRow) -> Result<bool, ControlError> {
        Ok(self.row_of(table).await?.is_some_and(|row| row.is_global()))
    }

    /// Whether a table is a new replica that has never served.
    pub(crate) async fn is_joining(self, table: &TableRow) -> Result<bool, ControlError> {
        Ok(self.row_of(table).await?.is_some_and(|row| !row.is_backfilled))
    }

    /// Whether such a replica has yet to receive some items. Its indexes become active after that, and then it serves.
    pub(crate) async fn lacks_items(self, table: &TableRow) -> Result<bool, ControlError> {
        let row = self.row_of(table).await?;
        Ok(row.is_some_and(|row| !row.is_backfilled && progress::least(&row, |link| link.inbound).is_none()))
    }

    /// See [`crate::Control::catch_up`].
    pub(crate) async fn catch_up(self, request: AskCatchUp) -> Result<CatchUp, ControlError> {
        let mut total = CatchUp { region: self.regions()?.local_region(), ..CatchUp::default() };
        let since_ms = self.control.now_ms().saturating_sub(request.age_ms_max);
        for row in self.catalogue.global_tables().await? {
            progress::add_catch_up(&mut total, &row, request.lag_ms_max, since_ms);
        }
        Ok(total)
    }

    async fn row(self, name: &str) -> Result<GlobalTableRow, ControlError> {
        self.catalogue.global_table(name).await?.ok_or_else(|| ControlError::NotFound(name.to_owned()))
    }

    /// Edits the current row of the replica that `known` describes, and returns it. If the table has since left that
    /// global table, its row is returned unchanged.
    async fn update(
        self,
        known: &GlobalTableRow,
        edit: impl FnOnce(&mut GlobalTableRow),
    ) -> Result<GlobalTableRow, ControlError> {
        let lock = self.catalogue.lock_table(known.name()).await?;
        let old = self.row(known.name()).await?;
        let mut row = old.clone();
        if membership::is_same_replica(known, &row) {
            edit(&mut row);
        }
        if row != old {
            self.store(lock.term, &old, &mut row).await?;
        }
        Ok(row)
    }

    /// Writes a changed row. The caller holds the table lock.
    async fn store(
        self,
        term: Term,
        old: &GlobalTableRow,
        row: &mut GlobalTableRow,
    ) -> Result<(), ControlError> {
        progress::count_change(old, row, self.control.now_ms());
        self.catalogue.put_global_table(term, row).await?;
        if row.descriptor.epoch != old.descriptor.epoch {
            let regions: Vec<_> = row.descriptor.members.iter().map(|member| &member.region).collect();
            tracing::info!(table = row.name(), epoch = row.descriptor.epoch, ?regions, "replicas changed");
        }
        if progress::has_news(old, row) {
            self.wake(term, row.name()).has_news.set(true);
        }
        Ok(())
    }

    fn random_id(self) -> u128 {
        u128::from(self.runtime.random()) << 64 | u128::from(self.runtime.random())
    }
}
