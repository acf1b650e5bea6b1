//! Table schemas, settings and restores.

pub(crate) mod requests;

pub use crate::model::catalogue::TableRow;
pub use evenkeel_model::catalogue::features::StreamView;
pub use evenkeel_model::catalogue::{TableStatus, Throughput};
pub use evenkeel_model::index::Projection;
pub use evenkeel_model::vector::{Distance, VectorIndex};
pub use evenkeel_model::{KeyAttribute, KeySchema, KeyType};
pub use evenkeel_wire::message::{
    ExpiryChange, IndexChange, Recovery, RecoveryChange, Restoring, StreamChange,
};
pub use requests::{FeaturesChange, IndexCapacity, RestoreTable, TableChange, TableRestorePoint};

use crate::model::Timestamp;
use crate::model::catalogue::{SettingsChange, TableFeatures, convert_all};
use crate::{Client, CreateTable, Error, TableDefinition};
use requests::index_settings;

/// For applications and operators: tables.
impl Client {
    /// Creates a table, or adds the global and vector indexes, stream, TTL and deletion protection that it lacks, and waits
    /// until they are ready. It changes and removes nothing else, so every instance of a service can call it at startup.
    ///
    /// # Errors
    /// [`Error::TableExists`] if the table contradicts the definition. [`Error::TableInUse`] if it is not ready at the
    /// timeout, as during a long backfill: call again, or use [`Client::within`]. Those of [`Client::create_table`].
    pub async fn ensure_table(&self, definition: TableDefinition) -> Result<(), Error> {
        Ok(self.core.ensure_table(definition.0).await?)
    }

    /// Creates a table. The returned row shows whether it is still being created or active.
    ///
    /// # Errors
    /// [`Error::TableExists`], [`Error::Invalid`], and other write errors.
    pub async fn create_table(&self, table: CreateTable) -> Result<TableRow, Error> {
        Ok(self.core.create_table(table.into()).await?.into())
    }

    /// Creates a table with initial settings.
    ///
    /// # Errors
    /// Those of [`Client::create_table`].
    pub async fn create_table_with(
        &self,
        table: CreateTable,
        settings: SettingsChange,
    ) -> Result<TableRow, Error> {
        Ok(self.core.create_table_with(table.into(), settings.into()).await?.into())
    }

    /// Creates a table and waits until it is active. An existing table with the same key schema is left unchanged.
    /// [`Client::ensure_table`] also creates indexes, a stream and TTL.
    ///
    /// # Errors
    /// [`Error::TableExists`] if it has other keys; those of [`Client::create_table`].
    pub async fn create_table_if_missing(&self, table: CreateTable) -> Result<(), Error> {
        Ok(self.core.create_table_if_missing(table.into()).await?)
    }

    /// Updates a table and returns its row.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::TableInUse`], [`Error::Invalid`], and other write errors.
    pub async fn update_table(&self, name: &str, change: TableChange) -> Result<TableRow, Error> {
        Ok(self.core.update_table(name, change.into()).await?.into())
    }

    /// Updates a table and its settings, and returns its row.
    ///
    /// # Errors
    /// Those of [`Client::update_table`].
    pub async fn update_table_with(
        &self,
        name: &str,
        change: TableChange,
        settings: SettingsChange,
    ) -> Result<TableRow, Error> {
        Ok(self.core.update_table_with(name, change.into(), settings.into()).await?.into())
    }

    /// Sets or clears the preferred zone for the leaders of a table and its indexes. The leaders move in the
    /// background. [`TableRow::leader_zone`] returns the setting.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the cluster has no such zone, and those of [`Client::update_table`].
    pub async fn set_leader_zone(&self, name: &str, zone: Option<&str>) -> Result<TableRow, Error> {
        Ok(self.core.set_leader_zone(name, zone).await?.into())
    }

    /// Deletes a table and what it holds. The row returned is that of a table being deleted.
    ///
    /// A table with point-in-time recovery leaves a system backup, or is not deleted.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::Protected`], and other write errors. [`Error::TableInUse`] also if the backup
    /// fails, or needs more time than the timeout: see [`Client::within`]. [`Error::Invalid`] if it lacks an archive.
    pub async fn delete_table(&self, name: &str) -> Result<TableRow, Error> {
        Ok(self.core.delete_table(name).await?.into())
    }

    /// The table's current row in the catalogue, whatever its status.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], and read errors.
    pub async fn describe_table(&self, name: &str) -> Result<TableRow, Error> {
        Ok(self.core.describe_table(name).await?.into())
    }

    /// Returns up to `limit` sorted table names following `after`, and whether there are more. Omits hidden tables,
    /// such as those of indexes.
    pub async fn list_tables(&self, after: Option<&str>, limit: usize) -> Result<(Vec<String>, bool), Error> {
        Ok(self.core.list_tables(after, limit).await?)
    }

    /// All tables, by name, whatever their status.
    pub async fn tables(&self) -> Result<Vec<TableRow>, Error> {
        Ok(convert_all(self.core.tables().await?))
    }

    /// A table's item count and size by DynamoDB's rules. Not a snapshot across partitions; with many partitions, the
    /// counts may be a few seconds old.
    pub async fn table_counts(&self, table: &TableRow) -> Result<(u64, u64), Error> {
        Ok(self.core.table_counts(&self.rows.internal(table)).await?)
    }
}

/// For applications and routers: indexes.
impl Client {
    /// Adds a vector index, which is backfilled in the background. [`Client::ensure_table`] also waits for that.
    ///
    /// # Errors
    /// Those of [`Client::update_table`].
    pub async fn create_vector_index(&self, table: &str, index: VectorIndex) -> Result<TableRow, Error> {
        Ok(self.core.create_vector_index(table, index).await?.into())
    }

    /// Deletes a vector index. The table's items keep their vectors.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the table has no such vector index; those of [`Client::update_table`].
    pub async fn delete_vector_index(&self, table: &str, index: &str) -> Result<TableRow, Error> {
        Ok(self.core.delete_vector_index(table, index).await?.into())
    }

    /// Waits until the leaders of a global or vector index have every write that was acknowledged before this call.
    /// It costs at least one request per table partition, and is meant for tests.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the table has no such global index; [`Error::Expired`] if it still lags at the timeout.
    pub async fn wait_for_index(&self, table: &TableRow, index: &str) -> Result<(), Error> {
        Ok(self.core.wait_for_index(&self.rows.internal(table), index).await?)
    }

    /// Creates a table with indexes, a stream or TTL. The cluster fills in versions, hidden tables and timestamps.
    /// `throughputs` is by global index name; other indexes are billed like the table.
    ///
    /// # Errors
    /// Those of [`Client::create_table`].
    pub async fn create_full_table(
        &self,
        table: CreateTable,
        settings: SettingsChange,
        features: &TableFeatures,
        throughputs: Vec<(String, Option<Throughput>)>,
    ) -> Result<TableRow, Error> {
        Ok(self
            .core
            .create_full_table(table.into(), settings.into(), &features.clone().into(), throughputs)
            .await?
            .into())
    }

    /// Updates a table, its settings and its features, and returns its row.
    ///
    /// # Errors
    /// Those of [`Client::update_table`].
    pub async fn update_full_table(
        &self,
        name: &str,
        change: TableChange,
        settings: SettingsChange,
        features: FeaturesChange,
    ) -> Result<TableRow, Error> {
        Ok(self.core.update_full_table(name, change.into(), settings.into(), features.into()).await?.into())
    }

    /// Like [`Client::update_full_table`], and changes the [settings of global indexes](IndexCapacity::settings).
    ///
    /// # Errors
    /// Those of [`Client::update_table`].
    pub async fn update_table_and_indexes(
        &self,
        name: &str,
        change: TableChange,
        settings: SettingsChange,
        features: FeaturesChange,
        indexes: Vec<(String, SettingsChange)>,
    ) -> Result<TableRow, Error> {
        Ok(self
            .core
            .update_table_and_indexes(
                name,
                change.into(),
                settings.into(),
                features.into(),
                index_settings(indexes),
            )
            .await?
            .into())
    }

    /// The item count and size of each local index, given the table's [item count](Client::table_counts). They are
    /// estimates for tables above about 4 MiB.
    ///
    /// # Errors
    /// Those of a scan.
    pub async fn local_index_counts(
        &self,
        table: &TableRow,
        table_items: u64,
    ) -> Result<Vec<(u64, u64)>, Error> {
        Ok(self.core.local_index_counts(&self.rows.internal(table), table_items).await?)
    }
}

/// For operators: point-in-time recovery and restores.
impl Client {
    /// Applies the change, if any, and returns a table's point-in-time recovery state.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::TableInUse`], [`Error::Invalid`], and other write errors; [`Error::Internal`]
    /// from a cluster without an archive.
    pub async fn recovery(&self, table: &str, change: Option<RecoveryChange>) -> Result<Recovery, Error> {
        Ok(self.core.recovery(table, change).await?)
    }

    /// Creates a restore point of a table at this time, or now. Waits until its data is archived.
    ///
    /// # Errors
    /// Those of [`Client::recovery`].
    pub async fn cut_table(&self, table: &str, time: Option<Timestamp>) -> Result<TableRestorePoint, Error> {
        Ok(self.core.cut_table(table, time).await?.into())
    }

    /// Restores a table from the archive. The returned row shows whether it is still being created or active.
    ///
    /// # Errors
    /// Those of [`Client::create_table`]; [`Error::Internal`] from a cluster without an archive.
    pub async fn restore_table(&self, order: RestoreTable) -> Result<TableRow, Error> {
        Ok(self.core.restore_table(order.into()).await?.into())
    }

    /// Like [`Client::restore_table`], for a table that leaves out local indexes or gives global ones their own capacity.
    ///
    /// # Errors
    /// Those of [`Client::restore_table`]; [`Error::Invalid`] during an upgrade.
    pub async fn restore_table_with(
        &self,
        order: RestoreTable,
        capacity: IndexCapacity,
    ) -> Result<TableRow, Error> {
        Ok(self.core.restore_table_with(order.into(), capacity.into()).await?.into())
    }

    /// Returns the progress of a restore.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], and read errors.
    pub async fn restoring(&self, table: &str) -> Result<Restoring, Error> {
        Ok(self.core.restoring(table).await?)
    }
}
