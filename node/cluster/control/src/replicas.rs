//! Global tables: membership, shared settings and watermarks.
//!
//! Each region keeps one [`GlobalTableRow`] per table, and a reconciler acts on that row alone, so a new catalogue leader
//! resumes at any step. Regions learn from each other by reading these rows. A delayed or duplicated call therefore
//! carries no outdated state.
//!
//! | module | job |
//! |---|---|
//! | `membership`, `progress`, `exchange` | the protocol, as functions on the row |
//! | `template` | the shared settings, as functions on the descriptor |
//! | `reconciler`, `activity`, `partitions`, `local_table` | the background task, and its effects in this region |
//! | `requests`, `ordering`, `capacity` | users' changes, and how they reach the ordering replica |
//! | `inbound`, `authorization` | calls from other regions |

mod activity;
mod authorization;
mod capacity;
mod exchange;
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

use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::ControlError;
use crate::regions::Regions;
use crate::state::replicas::Replicas;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::global::GlobalTableRow;
use evenkeel_wire::message::{AskCatchUp, CatchUp};

/// A change to a row, erased so that the code around it is compiled once.
type Edit<'a> = Box<dyn FnOnce(&mut GlobalTableRow) + 'a>;

controller! {
    /// Manages the local replicas of global tables.
    fn replicas() -> ReplicaController { replicas: Replicas }
}

impl<'a> ReplicaController<'a> {
    fn regions(self) -> Result<&'a dyn Regions, ControlError> {
        let missing = || ControlError::Unsupported("this cluster cannot reach other regions".to_owned());
        self.replicas.regions.as_deref().ok_or_else(missing)
    }

    /// The row of a table that is or was global.
    async fn row_of(self, table: &TableRow) -> Result<Option<GlobalTableRow>, ControlError> {
        // A table gets its stream before its row.
        match table.features.stream {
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
        self.update_erased(known, Box::new(edit)).await
    }

    async fn update_erased(
        self,
        known: &GlobalTableRow,
        edit: Edit<'_>,
    ) -> Result<GlobalTableRow, ControlError> {
        let lock = self.catalogue.lock_table(known.name()).await?;
        let old = self.row(known.name()).await?;
        let mut row = old.clone();
        if membership::is_same_replica(known, &row) {
            edit(&mut row);
        }
        if row != old {
            self.store(lock.tenure, &old, &mut row).await?;
        }
        Ok(row)
    }

    /// Writes a changed row. The caller holds the table lock.
    async fn store(
        self,
        tenure: Tenure,
        old: &GlobalTableRow,
        row: &mut GlobalTableRow,
    ) -> Result<(), ControlError> {
        progress::count_change(old, row, self.control.now_ms());
        self.catalogue.put_global_table(tenure, row).await?;
        if row.descriptor.epoch != old.descriptor.epoch {
            let regions: Vec<_> = row.descriptor.members.iter().map(|member| &member.region).collect();
            tracing::info!(table = row.name(), epoch = row.descriptor.epoch, ?regions, "replicas changed");
        }
        if progress::has_news(old, row) {
            self.wake(tenure, row.name()).has_news.set(true);
        }
        Ok(())
    }

    fn random_id(self) -> u128 {
        u128::from(self.runtime.random()) << 64 | u128::from(self.runtime.random())
    }
}
