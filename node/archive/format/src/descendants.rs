//! Finds a partition's descendants in the archive.

use crate::format::{FormatError, Log};
use crate::names::{Folder, LogName};
use crate::plan::Archive;
use crate::request::RebuildError;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::log::PayloadView;
use evenkeel_model::log::entry_metadata::children_of;
use evenkeel_model::log::record::RecordView;
use evenkeel_model::{ClusterId, Slot};

/// The rows of a partition's descendants in key order, or its own row if it was never split.
pub async fn children(
    store: &impl Objects,
    cluster: ClusterId,
    row: PartitionRow,
) -> Result<Vec<PartitionRow>, RebuildError> {
    let archive = Archive::of(store);
    let mut open = vec![row];
    let mut children = Vec::new();
    while let Some(row) = open.pop() {
        let folder = Folder { cluster, table: row.table, partition: row.id };
        match archive.child_rows(folder).await? {
            Some(child_rows) => open.extend(child_rows),
            None => children.push(row),
        }
    }
    children.sort_indirect_by(|one, other| one.lower.cmp(&other.lower));
    Ok(children)
}

/// The child partitions' rows, if this is a split entry.
pub(crate) fn children_in(entry: &RecordView<'_>) -> Option<[PartitionRow; 2]> {
    children_of(entry.header.has_kind, PayloadView::read(entry.payload).ok()?.metadata())
}

impl<O: Objects> Archive<'_, O> {
    /// A partition's children, if it was split.
    async fn child_rows(&self, folder: Folder) -> Result<Option<[PartitionRow; 2]>, RebuildError> {
        let base = self.bases(folder).await?.iter().map(|base| base.slot.0).max().unwrap_or_default();
        let logs = self.list(&folder.logs(), &LogName::behind(folder, Slot(base.saturating_sub(1)))).await?;
        let mut corrupt = None;
        for object in logs {
            let Some(name) = LogName::parse(&object.name).filter(|name| name.is_end) else { continue };
            match self.last_children(folder, &name).await {
                Ok(child_rows) => return Ok(Some(child_rows)),
                // Another object may have the entry too.
                Err(error @ (RebuildError::Corrupt { .. } | RebuildError::Store(ObjectError::Absent(_)))) => {
                    corrupt = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        corrupt.map_or(Ok(None), Err)
    }

    async fn last_children(&self, folder: Folder, name: &LogName) -> Result<[PartitionRow; 2], RebuildError> {
        let full_name = name.in_folder(folder);
        let object = self.store.get(&full_name).await?;
        let corrupt = |reason: String| RebuildError::Corrupt { name: full_name, reason };
        let log = match Log::open(name, folder, &object) {
            Ok(log) => log,
            Err(fault @ FormatError::Newer { .. }) => return Err(RebuildError::Newer(fault)),
            Err(fault) => return Err(corrupt(fault.to_string())),
        };
        let last = log.records().last().and_then(Result::ok);
        let child_rows = last.and_then(|last| children_in(&last));
        child_rows.ok_or_else(|| corrupt("it does not end with a split".to_owned()))
    }
}
