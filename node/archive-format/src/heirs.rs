//! Finds a partition's descendants in the archive.

use crate::form::{FormFault, Log};
use crate::names::{Folder, LogName};
use crate::plan::Archive;
use crate::wanted::RebuildError;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{ClusterId, Slot};
use evenkeel_record::PayloadView;
use evenkeel_record::note::halves_of;
use evenkeel_record::record::RecordView;

/// The rows of a partition's descendants in key order, or its own row if it was never split.
///
/// # Errors
/// See [`RebuildError`].
pub async fn heirs(
    store: &impl Objects,
    cluster: ClusterId,
    row: PartitionRow,
) -> Result<Vec<PartitionRow>, RebuildError> {
    let archive = Archive::of(store);
    let (mut open, mut heirs) = (vec![row], Vec::new());
    while let Some(row) = open.pop() {
        let folder = Folder { cluster, table: row.table, partition: row.id };
        match archive.halves(folder).await? {
            Some(halves) => open.extend(halves),
            None => heirs.push(row),
        }
    }
    heirs.sort_by(|one, other| one.lower.cmp(&other.lower));
    Ok(heirs)
}

/// The child partitions' rows, if this is a split entry.
pub(crate) fn halves_in(entry: &RecordView<'_>) -> Option<[PartitionRow; 2]> {
    halves_of(entry.header.has_kind, PayloadView::read(entry.payload).ok()?.note())
}

impl<O: Objects> Archive<'_, O> {
    /// A partition's children, if it was split.
    async fn halves(&self, folder: Folder) -> Result<Option<[PartitionRow; 2]>, RebuildError> {
        let base = self.bases(folder).await?.iter().map(|base| base.slot.0).max().unwrap_or_default();
        let logs = self.list(&folder.logs(), &LogName::behind(folder, Slot(base.saturating_sub(1)))).await?;
        let mut spoilt = None;
        for object in logs {
            let Some(name) = LogName::parse(&object.name).filter(|name| name.is_end) else { continue };
            match self.last_halves(folder, &name).await {
                Ok(halves) => return Ok(Some(halves)),
                // Another object may have the entry too.
                Err(error @ (RebuildError::Spoilt { .. } | RebuildError::Store(ObjectError::Absent(_)))) => {
                    spoilt = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        spoilt.map_or(Ok(None), Err)
    }

    async fn last_halves(&self, folder: Folder, name: &LogName) -> Result<[PartitionRow; 2], RebuildError> {
        let whole_name = name.in_folder(folder);
        let object = self.store.get(&whole_name).await?;
        let spoilt = |reason: String| RebuildError::Spoilt { name: whole_name, reason };
        let log = match Log::open(name, folder, &object) {
            Ok(log) => log,
            Err(fault @ FormFault::Later { .. }) => return Err(RebuildError::Later(fault)),
            Err(fault) => return Err(spoilt(fault.to_string())),
        };
        let last = log.records().last().and_then(Result::ok);
        let halves = last.and_then(|last| halves_in(&last));
        halves.ok_or_else(|| spoilt("it does not end with a split".to_owned()))
    }
}
