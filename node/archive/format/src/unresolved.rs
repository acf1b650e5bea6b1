//! Finds transactions whose outcome the archive lacks. A partition cannot be restored to a time at which one was prepared.

use crate::format::{FormatError, Log, SnapshotManifest, take_item};
use crate::names::{Folder, SnapshotName};
use crate::plan::Plan;
use crate::request::RebuildError;
use crate::runs::{MergeError, SnapshotParts};
use evenkeel_host::Objects;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::log::PayloadView;
use evenkeel_model::log::record::RecordView;
use evenkeel_model::system_rows::{SystemRow, is_item, kind_of};
use evenkeel_model::{StoredHeader, Timestamp};

/// When each prepared row was written, by key.
type PrepareTimes = SortedMap<Vec<u8>, Timestamp>;

/// When the oldest transaction was prepared that is still open at the end of a plan. Those prepared up to `resolved_until`
/// are known to have ended, so only newer objects are read.
///
/// # Errors
/// The store fails, or an object is corrupt.
pub async fn oldest_unresolved(
    store: &impl Objects,
    plan: &Plan,
    resolved_until: Timestamp,
) -> Result<Option<Timestamp>, RebuildError> {
    let mut prepared = match plan.base.filter(|(_, base)| base.time > resolved_until) {
        Some((folder, base)) => read_snapshot(store, folder, &base).await?,
        None => PrepareTimes::new(),
    };
    let mut replay = |record: &RecordView<'_>, payload: &PayloadView<'_>| {
        for (key, image) in payload.changes().filter(|(key, _)| kind_of(key) == Some(SystemRow::Prepared)) {
            match image {
                Some(_) => prepared.insert(key.to_vec(), record.header.timestamp),
                None => prepared.remove(key),
            };
        }
    };
    visit_entries(store, plan, resolved_until, &mut replay).await?;
    Ok(prepared.into_values().min())
}

/// Passes the entries of a plan's log objects to `visit`, except for objects that end by the time `after`.
///
/// # Errors
/// The store fails, or an object is corrupt.
pub async fn visit_entries(
    store: &impl Objects,
    plan: &Plan,
    after: Timestamp,
    visit: &mut dyn FnMut(&RecordView<'_>, &PayloadView<'_>),
) -> Result<(), RebuildError> {
    for (folder, log) in plan.chain.iter().filter(|(_, log)| log.time > after) {
        let name = log.in_folder(*folder);
        let object = store.get(&name).await?;
        let visited = Log::open(log, *folder, &object).and_then(|log| {
            log.records().try_for_each(|record| {
                let record = record?;
                visit(&record, &PayloadView::read(record.payload)?);
                Ok(())
            })
        });
        visited.map_err(|fault| corrupt(&name, fault))?;
    }
    Ok(())
}

/// At most one item of a snapshot sorts before the prepare rows.
async fn read_snapshot(
    store: &impl Objects,
    folder: Folder,
    base: &SnapshotName,
) -> Result<PrepareTimes, RebuildError> {
    let name = base.in_folder(folder);
    let manifest = SnapshotManifest::open(base, folder, &store.get(&name).await?)
        .map_err(|fault| corrupt(&name, fault))?;
    let mut parts = SnapshotParts::new(folder, base, &manifest, &[], None);
    let unreadable = |fault| match fault {
        MergeError::Base(name, reason) => RebuildError::Corrupt { name, reason },
        MergeError::Store(error) => error.into(),
        MergeError::Newer(fault) => RebuildError::Newer(fault),
    };
    let mut prepared = PrepareTimes::new();
    let mut items = 0;
    while items < 2
        && let Some(part) = parts.next(store).await.map_err(unreadable)?
    {
        let mut rest = &part[..];
        while items < 2 && !rest.is_empty() {
            let (key, image) = take_item(&mut rest).map_err(|fault| unreadable(parts.corrupt(fault)))?;
            items += u32::from(is_item(key));
            if let (Some(SystemRow::Prepared), Some(image)) = (kind_of(key), image) {
                let malformed = |_| unreadable(parts.corrupt(FormatError::Corrupt("a row has no header")));
                prepared.insert(key.to_vec(), StoredHeader::read(image).map_err(malformed)?.timestamp);
            }
        }
    }
    Ok(prepared)
}

fn corrupt(name: &str, fault: FormatError) -> RebuildError {
    match fault {
        FormatError::Newer { .. } => RebuildError::Newer(fault),
        FormatError::Corrupt(reason) => {
            RebuildError::Corrupt { name: name.to_owned(), reason: reason.to_owned() }
        }
    }
}
