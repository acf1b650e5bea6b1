//! Management of global tables, for routers and the `evenkeel` command.

pub use evenkeel_model::catalogue::global::*;
pub use evenkeel_wire::message::ReplicaChange;

use crate::admin::control::control_requests;
use crate::client::Client;
use crate::routing::catalogue::catalogue_table;
use evenkeel_caller::Error;
pub use evenkeel_wire::message::REPLICA_DENIED;
use evenkeel_wire::message::{AskCatchUp, CatchUp, ChangeReplicas, ExpelReplica, GlobalTable};
use evenkeel_wire::{DecodeError, Frame, decode};

#[doc(hidden)]
impl Client {
    /// The local row of a table that has replicas in other regions. Contacts no other region.
    pub async fn global_table(&self, table: &str) -> Result<Option<GlobalTableRow>, Error> {
        Ok(self.replica_row(table).await?.filter(GlobalTableRow::is_global))
    }

    /// The local row of a table that is or was global.
    pub async fn replica_row(&self, table: &str) -> Result<Option<GlobalTableRow>, Error> {
        let key = global_table_key(self.local_name(table).await?);
        let stored = self.get_encoded(catalogue_table(), &key, self.catalogue_consistency).await?;
        stored.map(|stored| decode_row(&stored)).transpose().map_err(Error::internal)
    }

    /// The rows of all global tables by name, and of those that are [`GlobalTableRow::detached`].
    pub async fn global_tables(&self) -> Result<Vec<GlobalTableRow>, Error> {
        let mut rows = self.catalogue_rows(global_tables_prefix(), GlobalTableRow::from_attributes).await?;
        rows.retain(|row| row.is_global() || row.detached.is_some());
        Ok(rows)
    }

    /// Starts a change to a table's replicas.
    ///
    /// # Errors
    /// [`Error::TableInUse`] while another change is in progress or a required region is unreachable, and those of
    /// [`Client::update_table`].
    pub async fn change_replicas(&self, table: &str, change: ReplicaChange) -> Result<GlobalTableRow, Error> {
        let request = ChangeReplicas { table: self.local_name(table).await?.to_owned(), change };
        self.submit(&request).await.map_err(|error| with_name(error, table))
    }

    /// Removes a replica without its region's consent. Its writes after [`Link::received`] may be lost. The returned
    /// row lists it as [`GlobalTableRow::expelled`] if a remaining region has yet to agree.
    pub async fn expel_replica(&self, table: &str, region: &str) -> Result<GlobalTableRow, Error> {
        let request =
            ExpelReplica { table: self.local_name(table).await?.to_owned(), region: region.to_owned() };
        self.submit(&request).await.map_err(|error| with_name(error, table))
    }
}

fn with_name(error: Error, table: &str) -> Error {
    match error {
        Error::TableNotFound { .. } => Error::TableNotFound { table: table.to_owned() },
        other => other,
    }
}

fn decode_row(item: &[u8]) -> Result<GlobalTableRow, DecodeError> {
    GlobalTableRow::decode(item).ok_or_else(|| DecodeError::Malformed("invalid global table row".to_owned()))
}

fn read_row(frame: &Frame) -> Result<GlobalTableRow, DecodeError> {
    decode_row(&decode::<GlobalTable>(frame)?.row)
}

control_requests!(ChangeReplicas => GlobalTableRow, read_row; ExpelReplica => GlobalTableRow, read_row);
control_requests!(as RepeatableWrite: AskCatchUp => CatchUp, |frame| decode::<CatchUp>(frame).map(CatchUp::from));
