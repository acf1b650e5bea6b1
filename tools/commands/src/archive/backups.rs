//! `evenkeel archive backups`: the backups in an object store, read without any cluster.

use super::{Archive, ReadArguments, shown_moment};
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json, size};
use evenkeel_archive::limits::GETS_MAX;
use evenkeel_archive::names;
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use evenkeel_model::catalogue::{RowError, TableRow};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Backup, ClusterId, ItemView};
use evenkeel_process::system::now_ms;
use serde_json::json;

/// A backup's manifest.
pub struct StoredBackup {
    pub backup: Backup,
    /// The table's definition at the time of the backup.
    pub table: TableRow,
    /// The cluster whose archive holds the items.
    pub cluster: ClusterId,
}

/// The unexpired backups in a store.
pub struct Backups {
    /// Oldest first.
    pub readable: Vec<StoredBackup>,
    /// The name of each damaged manifest, with its fault.
    pub unreadable: Vec<String>,
}

impl Backups {
    /// Fails if there are [unreadable](Self::unreadable) backups.
    pub fn check(unreadable: &[String]) -> Result<(), CommandError> {
        if unreadable.is_empty() {
            return Ok(());
        }
        Err(failure!(
            "these backups are damaged, and were left out; restore their objects from a copy of the store, or delete \
             them: {}",
            unreadable.join(", ")
        ))
    }
}

impl StoredBackup {
    /// The backups of these clusters.
    ///
    /// # Errors
    /// The store fails, or the root key fits none of the backups.
    pub async fn read_all(archive: &Archive, clusters: &[ClusterId]) -> Result<Backups, ObjectError> {
        let now_ms = now_ms();
        // A restored cluster has the same manifests as the lost one.
        let mut backups = SortedMap::new();
        let (mut unreadable, mut key_error) = (Vec::new(), None);
        for cluster in clusters {
            let objects = list_all(&archive.store, &names::backups(*cluster)).await?;
            let contents =
                at_most(GETS_MAX, objects.iter().map(|object| archive.store.get(&object.name))).await;
            for (object, content) in objects.iter().zip(contents) {
                if matches!(content, Err(ObjectError::Absent(_))) {
                    continue;
                }
                // Clusters that share a store may have different root keys.
                if let Err(error @ ObjectError::Key(_)) = &content
                    && clusters.len() > 1
                {
                    eprint(format_args!("warning: backups of cluster {cluster} are skipped: {error}"));
                    key_error = Some(error.clone());
                    break;
                }
                match StoredBackup::decode(&content?) {
                    Ok(found) if found.backup.expires_ms.is_some_and(|ms| ms <= now_ms) => {}
                    Ok(found) => drop(backups.insert(found.backup.id, found)),
                    Err(error) => unreadable.push(format!("{} ({error})", object.name)),
                }
            }
        }
        match key_error {
            Some(error) if backups.is_empty() => Err(error),
            _ => Ok(Backups { readable: backups.into_values().collect(), unreadable }),
        }
    }

    fn decode(object: &[u8]) -> Result<StoredBackup, RowError> {
        StoredBackup::of(Backup::decode(object)?)
    }

    /// Reads the table's definition from a manifest.
    pub fn of(backup: Backup) -> Result<StoredBackup, RowError> {
        let row = ItemView::parse(&backup.table).map_err(|_| RowError { attribute: "table" })?;
        let cluster = backup.parts.first().ok_or(RowError { attribute: "parts" })?.source.cluster;
        Ok(StoredBackup { table: TableRow::from_attributes(&row.to_attributes())?, cluster, backup })
    }
}

/// All objects in a folder, ordered by name.
///
/// # Errors
/// The store fails.
pub async fn list_all(store: &impl Objects, folder: &str) -> Result<Vec<ObjectInfo>, ObjectError> {
    let mut objects: Vec<ObjectInfo> = Vec::new();
    loop {
        let page = store.list(folder, objects.last().map_or("", |last| &last.name)).await?;
        let is_last = !page.more || page.objects.is_empty();
        objects.extend(page.objects);
        if is_last {
            return Ok(objects);
        }
    }
}

pub(super) async fn run(look: &ReadArguments) -> Result<(), CommandError> {
    let (archive, clusters) = look.place.open_all().await?;
    let Backups { readable: mut backups, unreadable } = StoredBackup::read_all(&archive, &clusters).await?;
    backups.retain(|found| look.table.as_ref().is_none_or(|name| *name == found.table.name));
    let row = |StoredBackup { backup, table, cluster }: &StoredBackup| {
        [
            backup.id.to_string(),
            backup.name.clone(),
            table.name.clone(),
            backup.kind.name().to_owned(),
            shown_moment(backup.time),
            size(backup.bytes),
            cluster.to_string(),
        ]
    };
    let as_json = |StoredBackup { backup, table, cluster }: &StoredBackup| {
        json!({
            "id": backup.id.to_string(),
            "name": backup.name,
            "table": table.name,
            "type": backup.kind.name(),
            "at": shown_moment(backup.time),
            "items": backup.items,
            "bytes": backup.bytes,
            "cluster": cluster.to_string(),
        })
    };
    let header = ["ID", "NAME", "TABLE", "TYPE", "AT", "SIZE", "CLUSTER"];
    match look.output {
        Output::Table => print(&columns(header, &backups.iter().map(row).collect::<Vec<_>>()))?,
        Output::Json => print_json(&backups.iter().map(as_json).collect())?,
    }
    Backups::check(&unreadable)
}
