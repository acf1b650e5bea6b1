//! Archive operations: point-in-time recovery settings, restore points and restores.

use crate::admin::Admin;
use crate::admin::control::{Control, control_requests};
use crate::admin::tables::{CreateTable, not_found_as, response_row, table_row};
use crate::api::indexes::{IndexCapacity, billings, index_settings};
use crate::client::Client;
use crate::health;
use bytes::Bytes;
use evenkeel_caller::{Blame, Cause, Error, Target};
use evenkeel_model::catalogue::{Restored, SettingsChange, TableRow};
use evenkeel_model::{Backup, Part, PartitionId, ShardAddr, Source, Timestamp};
use evenkeel_wire::message::{self, AskArchive, CompareReference};
use evenkeel_wire::{Kind, decode};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub use evenkeel_wire::message::{
    ArchiveState, KeyRange, Recovery, RecoveryChange, ReferenceCompared, Restoring,
};

/// Retry interval while a table is not fully archived.
const ARCHIVE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Short, because the caller's own deadline has passed.
const WAIT_REASON_TIMEOUT: Duration = Duration::from_secs(1);
/// Short, because the caller has an error to return.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// A restore point: where the archive holds a table as of one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableRestorePoint {
    /// The table.
    pub table: TableRow,
    /// The time.
    pub time: Timestamp,
    /// Its content, in the order of keys.
    pub parts: Vec<Part>,
}

/// A request to restore a table from the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreTable {
    /// The table.
    pub table: CreateTable,
    /// Its settings.
    pub settings: SettingsChange,
    /// Its table features, encoded as an item; empty for none.
    pub features: Vec<u8>,
    /// The restore source.
    pub restored: Restored,
    /// Its content, in the order of keys.
    pub parts: Vec<Part>,
}

/// A shard's archiving state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoreArchive {
    /// The shard.
    pub core: ShardAddr,
    /// How much of its WAL is archived, or the error.
    pub state: Result<ArchiveState, String>,
}

impl RestoreTable {
    async fn into_message(self, client: &Client) -> Result<message::RestoreTable, Error> {
        let RestoreTable { table, settings, features, restored, parts } = self;
        let table = table.into_message(client).await?;
        Ok(message::RestoreTable { table, settings: settings.into(), features, restored, parts })
    }
}

impl Admin<'_> {
    /// Applies the change, if any, and returns a table's point-in-time recovery state.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::TableInUse`], [`Error::Invalid`], and other write errors; [`Error::Unsupported`]
    /// from a cluster without an archive.
    pub async fn recovery(self, table: &str, change: Option<RecoveryChange>) -> Result<Recovery, Error> {
        let request =
            message::ChangeRecovery { table: self.client.local_name(table).await?.to_owned(), change };
        let recovery = match request.change {
            Some(_) => self.client.submit(&request).await,
            None => self.client.inner().call(&Control(&request), self.client.deadline()).await,
        };
        recovery.map_err(not_found_as(table))
    }
}

#[doc(hidden)]
impl Client {
    /// Creates a restore point of a table at this time, or now. Waits until its data is archived.
    ///
    /// # Errors
    /// [`Error::Overloaded`] with what it still waits for, if the deadline passes.
    pub async fn cut_table(&self, table: &str, time: Option<Timestamp>) -> Result<TableRestorePoint, Error> {
        let request = message::CutTable { table: self.local_name(table).await?.to_owned(), time };
        let deadline = self.deadline();
        let cut = loop {
            match self.inner().call(&Control(&request), deadline).await {
                // The next attempt resumes the work.
                Err(Error::Overloaded { .. }) if Instant::now() + ARCHIVE_POLL_INTERVAL < deadline => {
                    sleep(ARCHIVE_POLL_INTERVAL).await;
                }
                // The last attempt had too little time to say why.
                Err(error) if error.blame() == Blame::Network => {
                    let reason = self.archive_wait_reason(&request.table).await;
                    return Err(reason
                        .map_or(error, |message| Error::Overloaded { cause: Cause::InProgress, message }));
                }
                cut => break cut.map_err(not_found_as(table))?,
            }
        };
        Ok(TableRestorePoint { table: table_row(&cut.row)?, time: cut.time, parts: cut.parts })
    }

    /// What a restore point of a table waits for, if the cluster says so in time.
    pub async fn archive_wait_reason(&self, table: &str) -> Option<String> {
        let restorable = health::restorable(&self.within(WAIT_REASON_TIMEOUT), false).await.ok()?;
        restorable.tables.into_iter().find(|found| found.name == table)?.wait_reason
    }

    /// Restores a table from the archive. The returned row shows whether it is still being created or active.
    ///
    /// # Errors
    /// Those of [`Client::create_table`]; [`Error::Unsupported`] from a cluster without an archive.
    pub async fn restore_table(&self, order: RestoreTable) -> Result<TableRow, Error> {
        table_row(&self.submit(&order.into_message(self).await?).await?)
    }

    /// Like [`Client::restore_table`], for a table that leaves out local indexes or gives global ones their own capacity.
    pub async fn restore_table_with(
        &self,
        order: RestoreTable,
        capacity: IndexCapacity,
    ) -> Result<TableRow, Error> {
        let request =
            message::TableRequest::Restore(order.into_message(self).await?, billings(capacity.throughputs));
        let request = message::WithIndexSettings { request, settings: index_settings(capacity.settings) };
        table_row(&self.submit(&request).await?)
    }

    /// Returns the progress of a restore.
    pub async fn restoring(&self, table: &str) -> Result<Restoring, Error> {
        let request = message::AskRestore { table: self.local_name(table).await?.to_owned() };
        self.inner().call(&Control(&request), self.deadline()).await.map_err(not_found_as(table))
    }

    /// Tells the cluster that content cannot be read from the archive, so that the leaders of its table check and repair it.
    /// `corrupt` has the key ranges whose objects exist, but are damaged.
    pub async fn report_hole(&self, source: Source, corrupt: Vec<KeyRange>) -> Result<(), Error> {
        let deadline = self.within(REPORT_TIMEOUT).deadline();
        self.inner().call(&Control(&message::ReportHole { source, corrupt }), deadline).await
    }

    /// The unexpired system backups of the tables that had this name, oldest first, each with the gaps in its table's archive.
    pub async fn system_backups(&self, table: &str) -> Result<Vec<(Backup, Vec<(u64, u64)>)>, Error> {
        let table = self.local_name(table).await?.to_owned();
        let mut request = message::ListSystemBackups { table, after: String::new() };
        let mut backups = Vec::new();
        loop {
            let page = self.inner().call(&Control(&request), self.deadline()).await?;
            if page.backups.is_empty() {
                return Ok(backups);
            }
            for found in page.backups {
                let backup = Backup::decode(&found.manifest).map_err(Error::internal)?;
                request.after = backup.id.to_string();
                backups.push((backup, found.gaps));
            }
        }
    }

    /// Fetches the archiving state of every shard of every current node, concurrently.
    pub async fn archive_states(&self) -> Result<Vec<CoreArchive>, Error> {
        let ask = |core: Target| {
            let client = self.clone();
            evenkeel_tasks::spawn(async move {
                let state = client.archive_state(&core).await;
                CoreArchive { core: core.place, state }
            })
        };
        let calls: Vec<_> = self.cores().await?.into_iter().map(ask).collect();
        let mut states = Vec::with_capacity(calls.len());
        for state in calls {
            states.push(state.await.map_err(Error::internal)?);
        }
        Ok(states)
    }

    async fn archive_state(&self, core: &Target) -> Result<ArchiveState, String> {
        let frame = self.inner().call_replica(core, &AskArchive {}, Kind::ArchiveState).await?;
        decode::<ArchiveState>(&frame).map(ArchiveState::from).map_err(|error| error.to_string())
    }

    /// Returns the progress of the latest comparison of a partition's leader with the archive. Starts one if `begin`.
    pub async fn compare_reference(
        &self,
        partition: PartitionId,
        begin: bool,
    ) -> Result<ReferenceCompared, Error> {
        let route = self.route_of(partition).await?;
        let request = CompareReference { partition, generation: route.generation, begin };
        let answer = self.call_leader(&route, &request, Kind::ReferenceCompared).await;
        let frame = answer.map_err(Error::unavailable)?;
        decode::<ReferenceCompared>(&frame).map(ReferenceCompared::from).map_err(Error::internal)
    }
}

control_requests!(as Read:
    message::AskRestore => Restoring, |frame| decode::<Restoring>(frame).map(Restoring::from);
    message::ListSystemBackups => message::SystemBackups, |frame| decode::<message::SystemBackups>(frame).map(message::SystemBackups::from);
);
control_requests!(as RepeatableWrite:
    message::ReportHole => (), |frame| decode::<message::Done>(frame).map(drop);
    message::ChangeRecovery => Recovery, |frame| decode::<Recovery>(frame).map(Recovery::from);
    message::CutTable => message::TableRestorePoint, |frame| decode::<message::TableRestorePoint>(frame).map(message::TableRestorePoint::from);
);
control_requests!(message::RestoreTable => Bytes, response_row;);
