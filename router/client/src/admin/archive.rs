//! Archives of a cluster: tables that can be restored, cuts through them, and tables that are made of what is there.

use crate::admin::control::{Control, control_requests};
use crate::admin::tables::{CreateTable, answered_row, table_row};
use crate::api::table_lookup::name_of;
use crate::client::Client;
use bytes::Bytes;
use evenkeel_caller::{Error, Target};
use evenkeel_model::catalogue::{Restored, SettingsChange, TableRow};
use evenkeel_model::{Part, PartitionId, Place, Timestamp};
use evenkeel_wire::message::{self, AskArchive, CompareReference};
use evenkeel_wire::{Kind, decode};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub use evenkeel_wire::message::{
    ArchiveState, KeyRange, Recovery, RecoveryChange, ReferenceCompared, Restoring,
};

/// Pause before the archive is asked again that does not have all of a table yet.
const CUT_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Where the archive has a table as of one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableCut {
    /// The table.
    pub table: TableRow,
    /// The time.
    pub time: Timestamp,
    /// Its content, in the order of keys.
    pub parts: Vec<Part>,
}

/// A table to be made with content from the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreTable {
    /// The table.
    pub table: CreateTable,
    /// Its settings.
    pub settings: SettingsChange,
    /// What its partitions do besides keeping items, as an item; empty for nothing.
    pub duties: Vec<u8>,
    /// Where it comes from.
    pub restored: Restored,
    /// Its content, in the order of keys.
    pub parts: Vec<Part>,
}

/// A core, and what it says of the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoreArchive {
    /// The core.
    pub core: Place,
    /// What of its log is there, or why it does not say.
    pub state: Result<ArchiveState, String>,
}

impl Client {
    /// How a table can be restored to a point in time, after that was changed if a change is given.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::TableInUse`], [`Error::Invalid`], and the others of writes; [`Error::Internal`]
    /// from a cluster without an archive.
    pub async fn recovery(&self, table: &str, change: Option<RecoveryChange>) -> Result<Recovery, Error> {
        let request = message::ChangeRecovery { table: name_of(table).to_owned(), change };
        self.inner().call(&Control(&request), self.deadline()).await
    }

    /// Has the archive take everything that a table held at a time, or holds now; tells where that is. As long as the
    /// archive is at it, this waits.
    ///
    /// # Errors
    /// Those of [`Client::recovery`].
    pub async fn cut_table(&self, table: &str, time: Option<Timestamp>) -> Result<TableCut, Error> {
        let request = message::CutTable { table: name_of(table).to_owned(), time };
        let deadline = self.deadline();
        let cut = loop {
            match self.inner().call(&Control(&request), deadline).await {
                // The next attempt goes on from there.
                Err(Error::Overloaded { .. }) if Instant::now() + CUT_AGAIN_AFTER < deadline => {
                    sleep(CUT_AGAIN_AFTER).await;
                }
                cut => break cut?,
            }
        };
        Ok(TableCut { table: table_row(&cut.row)?, time: cut.time, parts: cut.parts })
    }

    /// Makes a table with content from the archive. When this returns, the table is being created or already active; the
    /// row says which.
    ///
    /// # Errors
    /// Those of [`Client::create_table`]; [`Error::Internal`] from a cluster without an archive.
    pub async fn restore_table(&self, order: RestoreTable) -> Result<TableRow, Error> {
        let RestoreTable { table, settings, duties, restored, parts } = order;
        let request =
            message::RestoreTable { table: table.into_message(), settings, duties, restored, parts };
        table_row(&self.inner().call(&Control(&request), self.deadline()).await?)
    }

    /// How far the restore of a table is.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], and those of reads.
    pub async fn restoring(&self, table: &str) -> Result<Restoring, Error> {
        let request = message::AskRestore { table: name_of(table).to_owned() };
        self.inner().call(&Control(&request), self.deadline()).await
    }

    /// Asks every core of every node that has not left what of its log is in the archive, all at the same time.
    ///
    /// # Errors
    /// Those of reads, if nobody says which nodes there are.
    pub async fn archive_states(&self) -> Result<Vec<CoreArchive>, Error> {
        let ask = |core: Target| {
            let client = self.clone();
            tokio::spawn(async move {
                let state = client.archive_state(&core).await;
                CoreArchive { core: core.place, state }
            })
        };
        let asked: Vec<_> = self.cores().await?.into_iter().map(ask).collect();
        let mut states = Vec::with_capacity(asked.len());
        for state in asked {
            states.push(state.await.map_err(Error::internal)?);
        }
        Ok(states)
    }

    async fn archive_state(&self, core: &Target) -> Result<ArchiveState, String> {
        let frame = self.inner().ask_replica(core, &AskArchive {}, Kind::ArchiveState).await?;
        decode::<ArchiveState>(&frame).map(ArchiveState::from).map_err(|error| error.to_string())
    }

    /// Has the leader of a partition compare what it holds with what the archive gives, if `begin`; tells how far the last
    /// comparison is.
    ///
    /// # Errors
    /// If there is no such partition, or nobody who leads it answers.
    pub async fn compare_reference(
        &self,
        partition: PartitionId,
        begin: bool,
    ) -> Result<ReferenceCompared, Error> {
        let route = self.route_of(partition).await?;
        let question = CompareReference { partition, generation: route.generation, begin };
        let answer = self.ask_leader(&route, &question, Kind::ReferenceCompared).await;
        let frame = answer.map_err(|message| Error::Unavailable { message })?;
        decode::<ReferenceCompared>(&frame).map(ReferenceCompared::from).map_err(Error::internal)
    }
}

control_requests!(as Read:
    message::AskRestore => Restoring, |frame| decode::<Restoring>(frame).map(Restoring::from);
);
control_requests!(as RepeatableWrite:
    message::ChangeRecovery => Recovery, |frame| decode::<Recovery>(frame).map(Recovery::from);
    message::CutTable => message::TableCut, |frame| decode::<message::TableCut>(frame).map(message::TableCut::from);
);
control_requests!(message::RestoreTable => Bytes, answered_row;);
