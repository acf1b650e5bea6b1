//! Keeps the [`CatalogueView`] current, and serves reads from it.

use super::view::{CatalogueView, Subset};
use super::{Catalogue, Tenure, catalogue_name};
use crate::error::ControlError;
use crate::limits::DIRTY_KEYS_MAX;
use crate::slices::Slices;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionRow, TableRow, partitions_prefix, table_key, tables_prefix};
use evenkeel_model::{KeyValue, NodeId, PartitionId, key};
use tokio::sync::MutexGuard;

impl Catalogue {
    /// The current view. Other readers wait for the guard, so its holder must not take a lock or call a shard.
    pub(crate) async fn view(&self) -> Result<MutexGuard<'_, CatalogueView>, ControlError> {
        // Before the lock, so that concurrent readers share a round of confirmation.
        self.partition.confirm_lease().await?;
        let mut view = self.view.lock().await;
        loop {
            let tenure = self.tenure()?;
            match self.partition.take_writes().filter(|_| view.tenure == Some(tenure)) {
                Some(writes) => break view.pending.extend(writes),
                None => self.load(&mut view, tenure).await?,
            }
        }
        while let Some((key, stored)) = view.pending.pop_front() {
            self.apply(&mut view, &key, stored.as_deref()).inspect_err(|_| view.tenure = None)?;
            self.runtime.yield_if_due().await;
        }
        self.partition_count.set(view.partitions.len());
        Ok(view)
    }

    /// Frees the view of a tenure that has ended.
    pub(crate) async fn release_view(&self, tenure: Tenure) {
        let mut view = self.view.lock().await;
        if view.tenure.is_none_or(|loaded| loaded == tenure) {
            self.partition.watch_writes(0);
            view.clear(Slices::new(&self.runtime)).await;
        }
    }

    /// Reads all rows. The writes made meanwhile must be applied afterwards.
    async fn load(&self, view: &mut CatalogueView, tenure: Tenure) -> Result<(), ControlError> {
        view.clear(Slices::new(&self.runtime)).await;
        self.partition.watch_writes(DIRTY_KEYS_MAX);
        let add_table = |row: TableRow| view.set_table(&table_key(&row.name), Some(row));
        self.scan(tables_prefix(), TableRow::from_attributes, add_table).await?;
        let add_partition = |row: PartitionRow| view.set_partition(row.id, Some(row));
        self.scan(partitions_prefix(), PartitionRow::from_attributes, add_partition).await?;
        view.tenure = Some(tenure);
        Ok(())
    }

    fn apply(&self, view: &mut CatalogueView, key: &[u8], stored: Option<&[u8]>) -> Result<(), ControlError> {
        if key.starts_with(&partitions_prefix()) {
            let row = stored.map(|stored| self.decode(key, stored, PartitionRow::from_attributes));
            view.set_partition(partition_id(key)?, row.transpose()?);
        } else if key.starts_with(&tables_prefix()) {
            let row = stored.map(|stored| self.decode(key, stored, TableRow::from_attributes));
            view.set_table(key, row.transpose()?);
        }
        Ok(())
    }

    /// All tables, by name.
    pub async fn tables(&self) -> Result<Vec<TableRow>, ControlError> {
        let view = self.view().await?;
        Ok(self.cloned(view.table_ids.values().filter_map(|&id| view.table(id))).await)
    }

    /// The partitions of a table, by id.
    pub async fn partitions_of(&self, table: &TableRow) -> Result<Vec<PartitionRow>, ControlError> {
        self.partitions_in(Subset::Table(table.id)).await
    }

    /// The partitions with a member on a node, by id.
    pub async fn partitions_on(&self, node: NodeId) -> Result<Vec<PartitionRow>, ControlError> {
        self.partitions_in(Subset::Node(node)).await
    }

    /// The partitions of a subset, by id.
    pub(crate) async fn partitions_in(&self, subset: Subset) -> Result<Vec<PartitionRow>, ControlError> {
        Ok(self.cloned(self.view().await?.rows(subset)).await)
    }

    /// The partitions whose tables have no row.
    pub async fn partitions_without_table(&self) -> Result<Vec<PartitionRow>, ControlError> {
        let view = self.view().await?;
        let mut rows = Vec::new();
        for &subset in view.index.keys() {
            self.runtime.yield_if_due().await;
            if matches!(subset, Subset::Table(id) if view.status(id).is_none()) {
                rows.append(&mut self.cloned(view.rows(subset)).await);
            }
        }
        Ok(rows)
    }

    async fn cloned<'a, T: Clone + 'a>(&self, rows: impl Iterator<Item = &'a T>) -> Vec<T> {
        let mut cloned = Vec::with_capacity(rows.size_hint().1.unwrap_or(0));
        Slices::new(&self.runtime).for_each(rows, |row| cloned.push(row.clone())).await;
        cloned
    }
}

/// The id in the key of a partition's row.
fn partition_id(key: &[u8]) -> Result<PartitionId, ControlError> {
    if let Some((_, Some(KeyValue::S(name)))) = key::decode_key(key)
        && let Ok(id) = name.parse()
    {
        return Ok(PartitionId(id));
    }
    Err(ControlError::Malformed {
        key: catalogue_name(key),
        reason: "its key has no partition id".to_owned(),
    })
}
