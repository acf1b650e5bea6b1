//! Restore points in a timeline that the cluster has left.
//!
//! The present catalogue says nothing of it: ids that were assigned after a rollback name other tables and partitions
//! there. So the table is looked up in that timeline's own catalogue. No leader can close a time in it either, so a later
//! entry or a watermark must prove that each partition is complete.

use crate::archiver::Archiver;
use crate::context::ArchiverError;
use crate::gaps::{Gap, gap_spans};
use crate::limits::GETS_MAX;
use crate::names::Folder;
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use crate::store_proxy::StoreProxy;
use crate::{Watermarks, children};
use bytes::Bytes;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, ObjectError, ObjectListing, Objects, Runtime};
use evenkeel_model::catalogue::{PartitionRow, TableRow, TableStatus, partitions_prefix, tables_prefix};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::time::time_text;
use evenkeel_model::{ClusterId, ItemView, Part, PartitionId, Source, TableId, Timestamp, encode_item};
use evenkeel_wire::message::TableRestorePoint;
use std::collections::BTreeMap;

const NS_PER_MS: u64 = 1_000_000;

#[derive(Debug, thiserror::Error)]
enum PointError {
    #[error(transparent)]
    Archive(#[from] RebuildError),
    #[error(
        "another copy of the cluster has written it since, so choose one with `evenkeel restore cluster --timeline`"
    )]
    Concurrent,
    #[error("it has no such table at that time")]
    NoTable,
    #[error("it does not have partition {0} completely up to that time")]
    Incomplete(PartitionId),
    #[error("the time is in a gap, which {0}")]
    Gap(Gap),
}

impl From<ObjectError> for PointError {
    fn from(error: ObjectError) -> PointError {
        PointError::Archive(error.into())
    }
}

/// A timeline at one time.
#[derive(Clone)]
struct Reader {
    store: StoreProxy,
    timeline: ClusterId,
    time: Timestamp,
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// A table's restore point in a timeline that the cluster left at `left_ms`.
    pub async fn earlier_restore_point(
        &self,
        timeline: ClusterId,
        left_ms: u64,
        table: &str,
        time: Timestamp,
    ) -> Result<TableRestorePoint, ArchiverError> {
        let reader = Reader { store: self.context.store_proxy.clone(), timeline, time };
        reader.restore_point(table, left_ms).await.map_err(|error| match error {
            PointError::Archive(RebuildError::Store(error)) => ArchiverError::InProgress(error.to_string()),
            error => ArchiverError::Failed(format!(
                "'{}' belongs to timeline {timeline}, which this cluster left at '{}', and {error}",
                time_text(time.0 / NS_PER_MS),
                time_text(left_ms)
            )),
        })
    }
}

impl Reader {
    async fn restore_point(&self, name: &str, left_ms: u64) -> Result<TableRestorePoint, PointError> {
        let watermarks = Watermarks::read(self, self.timeline).await?;
        let watermarks = watermarks.unwrap_or(Watermarks { since: self.time, partitions: SortedMap::new() });
        if watermarks.written_until().0 / NS_PER_MS > left_ms {
            return Err(PointError::Concurrent);
        }
        let (table, listed) = self.table(name).await?;
        let list = async |folder: String, after: String| self.store.list(folder, after).await;
        let gaps = gap_spans((self.timeline, table.id), list).await?;
        if let Some(gap) = Gap::at(&gaps, self.time.0 / NS_PER_MS) {
            return Err(PointError::Gap(gap));
        }
        let descendants = listed.into_iter().map(|row| children(self, self.timeline, row));
        let mut rows = BTreeMap::new();
        for found in at_most(GETS_MAX, descendants).await {
            // During a split the catalogue may list both a parent and its children.
            rows.extend(found?.into_iter().map(|row| (row.lower.clone(), row)));
        }
        let parts = at_most(GETS_MAX, rows.into_values().map(|row| self.part(row, &watermarks))).await;
        let parts = parts.into_iter().collect::<Result<_, _>>()?;
        Ok(TableRestorePoint { row: encode_item(&table.to_attributes()), time: self.time, parts })
    }

    /// The table of this name, and its partitions.
    async fn table(&self, name: &str) -> Result<(TableRow, Vec<PartitionRow>), PointError> {
        let folder =
            Folder { cluster: self.timeline, table: TableId::CATALOGUE, partition: PartitionId::CATALOGUE };
        let mut wanted = RebuildRequest::all(folder, RebuildLimit::Time(self.time));
        if let Err(RebuildError::Missing(MissingData::NotYet { .. })) = self.store.plan(wanted.clone()).await
        {
            wanted.until = RebuildLimit::End;
        }
        let mut items = self.store.rebuild(wanted).items();
        let mut table = None;
        let mut partitions = Vec::new();
        let is_wanted = |row: &TableRow| row.name == name && row.status == TableStatus::Active;
        while let Some(item) = items.next().await {
            let attributes = || Some(ItemView::parse(&item.image).ok()?.to_attributes());
            if item.key.starts_with(&tables_prefix()) {
                table = table.or_else(|| TableRow::from_attributes(&attributes()?).ok().filter(is_wanted));
            } else if item.key.starts_with(&partitions_prefix()) {
                partitions.extend(attributes().and_then(|row| PartitionRow::from_attributes(&row).ok()));
            }
        }
        items.end().await?;
        let table = table.ok_or(PointError::NoTable)?;
        partitions.retain(|row| row.table == table.id);
        Ok((table, partitions))
    }

    async fn part(&self, row: PartitionRow, watermarks: &Watermarks) -> Result<Part, PointError> {
        let mut source =
            Source { cluster: self.timeline, table: row.table, partition: row.id, time: self.time };
        match self.store.plan(RebuildRequest::of(&source, &[], None)).await {
            Err(RebuildError::Missing(MissingData::NotYet { .. })) => {
                source.time = Source::NEWEST;
                let plan = self.store.plan(RebuildRequest::of(&source, &[], None)).await?;
                let watermark = watermarks.partitions.get(&row.id);
                if !watermark
                    .is_some_and(|watermark| watermark.time >= self.time && watermark.holds_for(&plan))
                {
                    return Err(PointError::Incomplete(row.id));
                }
            }
            plan => drop(plan?),
        }
        Ok(Part { lower: row.lower, upper: row.upper, source })
    }
}

/// A cluster changes nothing in a timeline that it has left.
fn read_only(name: &str) -> ObjectError {
    ObjectError::Refused(format!("{name} belongs to an earlier timeline"))
}

impl Objects for Reader {
    async fn put(&self, name: &str, _: Bytes) -> Result<(), ObjectError> {
        Err(read_only(name))
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.store.get(name.to_owned()).await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        self.store.list(folder.to_owned(), after.to_owned()).await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        Err(read_only(name))
    }
}
