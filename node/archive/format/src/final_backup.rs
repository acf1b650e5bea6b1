//! Stores the system backup of a table that is being deleted.
//!
//! A deletion can fail after its backup is stored, and a router of release 0.4.0 stores one of its own first. So a new
//! backup replaces the recent ones of its table.

use crate::check::check_chain;
use crate::limits::GETS_MAX;
use crate::names::{backups, job_in};
use crate::request::{RebuildError, RebuildRequest};
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Backup, BackupKind, ClusterId, JobId};

/// Older backups stay, because their ARNs may be in use by now.
const REPLACED_MS: u64 = 3600 * 1000;
/// The id that a router gives a backup does not tell its table, so this many of the latest are read.
const LATEST_READ_MAX: usize = 32;

/// Checks that the archive has a backup's content, and stores the backup unless its id exists. All backups of one table
/// must have the same [`JobId::random`].
///
/// # Errors
/// What is missing, or an error of the store.
pub async fn store_final_backup(
    store: &impl Objects,
    cluster: ClusterId,
    backup: &Backup,
) -> Result<(), RebuildError> {
    let folder = backups(cluster);
    let name = format!("{folder}{}", backup.id);
    match store.get(&name).await {
        Err(ObjectError::Absent(_)) => {}
        existing => return Ok(existing.map(drop)?),
    }
    let checks = backup.parts.iter().map(|part| async move {
        check_chain(store, &RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref())).await
    });
    at_most(GETS_MAX, checks).await.into_iter().collect::<Result<(), _>>()?;
    store.put(&name, backup.encode().into()).await?;
    // A store that locks its objects must not prevent the deletion.
    if let Err(error) = keep_newest(store, &folder, backup).await {
        tracing::warn!(
            backup = backup.name,
            "an earlier backup of the table stays until it expires: {error}"
        );
    }
    Ok(())
}

/// Deletes all recent system backups of a table but the newest. That need not be `backup`, if it was delayed.
async fn keep_newest(store: &impl Objects, folder: &str, backup: &Backup) -> Result<(), ObjectError> {
    let mut after = format!("{folder}{:014}", backup.id.ms.saturating_sub(REPLACED_MS));
    let mut ids = Vec::new();
    loop {
        let listed = store.list(folder, &after).await?;
        ids.extend(listed.objects.iter().filter_map(|object| job_in(&object.name)));
        match listed.objects.last() {
            Some(last) if listed.more => after.clone_from(&last.name),
            _ => break,
        }
    }
    let latest = ids.split_off(ids.len().saturating_sub(LATEST_READ_MAX));
    ids.retain(|id| id.random == backup.id.random);
    let name = |id: JobId| format!("{folder}{id}");
    let read = |id: JobId| async move { Backup::decode(&store.get(&name(id)).await.ok()?).ok() };
    let table = |backup: &Backup| backup.parts.first().map(|part| (part.source.cluster, part.source.table));
    let found = at_most(GETS_MAX, ids.into_iter().chain(latest).map(read)).await.into_iter().flatten();
    let mut found: Vec<Backup> =
        found.filter(|other| other.kind == BackupKind::System && table(other) == table(backup)).collect();
    found.sort_indirect_by_key(|other| (other.time, other.id.ms));
    found.pop();
    for replaced in found {
        store.delete(&name(replaced.id)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::PartBuilder;
    use crate::names::Folder;
    use evenkeel_host::memory::{MemoryDisk, MemoryObjects, TestRuntime};
    use evenkeel_model::log::Position;
    use evenkeel_model::{Generation, Part, PartitionId, Slot, Source, TableId, Timestamp};

    const CLUSTER: ClusterId = ClusterId(7);

    fn backup(kind: BackupKind, table: u64, ms: u64, random: u32) -> Backup {
        let table = TableId(table);
        let partition = PartitionId(9);
        let source = Source { cluster: CLUSTER, table, partition, time: Source::NEWEST };
        Backup {
            id: JobId { ms, random },
            name: "ships".to_owned(),
            kind,
            table: Vec::new(),
            time: Timestamp(ms),
            items: 0,
            bytes: 0,
            expires_ms: None,
            parts: vec![Part { lower: Vec::new(), upper: None, source }],
        }
    }

    /// Archives table 5, and returns the name of the object with its items.
    async fn archive_table(store: &impl Objects) -> String {
        let folder = Folder { cluster: CLUSTER, table: TableId(5), partition: PartitionId(9) };
        let at = Position { slot: Slot(5), checksum: 6 };
        let mut parts = PartBuilder::new(folder, Generation(1), at.slot, 8);
        assert!(parts.add(b"key", b"item").is_none());
        let (part, (base, manifest)) = parts.finish(at, Timestamp(1), true);
        let (part, content) = part.unwrap();
        store.put(&part.in_folder(folder), content).await.unwrap();
        store.put(&base.in_folder(folder), manifest).await.unwrap();
        part.in_folder(folder)
    }

    async fn listed_ms(store: &impl Objects) -> Vec<u64> {
        let objects = store.list(&backups(CLUSTER), "").await.unwrap().objects;
        objects.iter().map(|object| job_in(&object.name).unwrap().ms).collect()
    }

    #[test]
    fn a_table_keeps_only_its_newest_recent_system_backup() {
        const NOW: u64 = 2 * REPLACED_MS;
        let runtime = TestRuntime::new(1);
        let store = MemoryObjects::new(runtime.clone(), 1);
        runtime.block_on(&MemoryDisk::automatic(), async {
            archive_table(&store).await;
            for earlier in [
                backup(BackupKind::System, 5, 1, 5),
                backup(BackupKind::User, 5, NOW - 4, 77),
                backup(BackupKind::System, 6, NOW - 3, 6),
                backup(BackupKind::System, 5, NOW - 2, 5),
                // Of a router.
                backup(BackupKind::System, 5, NOW - 1, 78),
            ] {
                let name = format!("{}{}", backups(CLUSTER), earlier.id);
                store.put(&name, earlier.encode().into()).await.unwrap();
            }
            // The second was delayed.
            for ms in [NOW, NOW - 5] {
                store_final_backup(&store, CLUSTER, &backup(BackupKind::System, 5, ms, 5)).await.unwrap();
                assert_eq!(listed_ms(&store).await, [1, NOW - 4, NOW - 3, NOW]);
            }
        });
    }

    #[test]
    fn a_backup_whose_content_is_missing_is_not_stored() {
        let runtime = TestRuntime::new(1);
        let store = MemoryObjects::new(runtime.clone(), 1);
        runtime.block_on(&MemoryDisk::automatic(), async {
            let part = archive_table(&store).await;
            store.delete(&part).await.unwrap();
            let stored = store_final_backup(&store, CLUSTER, &backup(BackupKind::System, 5, 1, 5)).await;
            assert!(stored.unwrap_err().to_string().contains(&format!("{part} is missing")));
            assert!(listed_ms(&store).await.is_empty());
        });
    }
}
