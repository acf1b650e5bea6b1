//! Backups. Each is one archive object with a restore point and the table's metadata at that time. Nodes do not manage
//! backups, but retain the objects that they reference.

use super::control_retries::{claim, claim_id, claimed, claimed_id};
use super::recovery::{backup_error, exists, ms_of};
use super::tables::counts;
use super::{Call, respond};
use crate::archive::{Archive, JobFilter, new_id, store_error, store_write_error};
use crate::response::{ApiResponse, api_error, malformed};
use bytes::Bytes;
use evenkeel_archive_format::names::backups;
use evenkeel_client_core::{TableStatus, index_tables};
use evenkeel_dynamodb::reply::{self, BackupDescription};
use evenkeel_dynamodb::request::{self, no_such_job};
use evenkeel_dynamodb::{ApiError, ArnKind, ErrorKind, JobArn};
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::catalogue::{Restored, RowError, TableRow};
use evenkeel_model::{Backup, BackupKind, ItemView, JobId};
use evenkeel_process::system::now_ms;
use std::time::Duration;

pub(super) const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(25);

pub async fn create(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::CreateBackup::parse).await?;
    let archive = call.archive()?;
    let earlier = match claimed_id(call)? {
        Some(id) => lookup(archive, id).await?,
        None => None,
    };
    let created = match earlier {
        Some(created) => created,
        None => {
            exists(call, &request.table).await?;
            take_backup(call, archive, &request.table, request.name).await?
        }
    };
    Ok(respond(|out| reply::write_backup_details(out, &created.describe(call.region))))
}

async fn take_backup(
    call: &Call<'_>,
    archive: &Archive,
    table: &str,
    name: String,
) -> Result<StoredBackup, ApiError> {
    let _place = archive.backup_permit()?;
    archive.enable(call.client).await?;
    let cut = call.client.within(ARCHIVE_TIMEOUT).cut_table(table, None).await;
    let cut = cut.map_err(|error| backup_error(table, error))?;
    archive.check_restorable(call.client, &cut.parts).await?;
    let (items, bytes) = counts(call.client, &cut.table).await?;
    let indexes = index_tables::read(call.client, &cut.table).await.map_err(api_error)?;
    let id = claim_id(call, new_id()).await?;
    let backup = Backup {
        id,
        name,
        kind: BackupKind::User,
        table: index_tables::encode(&cut.table, &indexes),
        time: cut.time,
        items,
        bytes,
        expires_ms: None,
        parts: cut.parts,
    };
    archive.store.put(&object(archive, id), Bytes::from(backup.encode())).await.map_err(store_write_error)?;
    Ok(StoredBackup { backup, table: cut.table })
}

/// A backup, with the table's row that it holds.
pub(super) struct StoredBackup {
    pub backup: Backup,
    pub table: TableRow,
}

impl StoredBackup {
    fn read(object: &[u8]) -> Result<StoredBackup, ApiError> {
        let unreadable = |error: RowError| {
            let text = "The backup cannot be read: it is corrupt, or was created by a later version";
            ApiError::new(ErrorKind::InternalServerError, text).with_cause(error.to_string())
        };
        let backup = Backup::decode(object).map_err(unreadable)?;
        let row = ItemView::parse(&backup.table).map_err(malformed)?.to_attributes();
        Ok(StoredBackup { table: TableRow::from_attributes(&row).map_err(unreadable)?, backup })
    }

    fn describe<'a>(&'a self, region: &'a str) -> BackupDescription<'a> {
        BackupDescription { region, backup: &self.backup, table: &self.table }
    }

    /// Whether it has expired, although not yet deleted.
    fn is_expired(&self) -> bool {
        self.backup.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms())
    }
}

fn object(archive: &Archive, id: JobId) -> String {
    format!("{}{id}", backups(archive.cluster))
}

/// The backup with this id, if there is one.
async fn lookup(archive: &Archive, id: JobId) -> Result<Option<StoredBackup>, ApiError> {
    match archive.store.get(&object(archive, id)).await {
        Ok(object) => Ok(Some(StoredBackup::read(&object)?).filter(|kept| !kept.is_expired())),
        Err(ObjectError::Absent(_)) => Ok(None),
        Err(error) => Err(store_error(error)),
    }
}

pub(super) async fn find(archive: &Archive, full: &JobArn) -> Result<StoredBackup, ApiError> {
    // Permissions were checked against the ARN's table, so it must match.
    let found = lookup(archive, full.id).await?.filter(|kept| kept.table.name == full.table);
    found.ok_or_else(|| no_such_job(ArnKind::Backup, &full.full))
}

pub async fn describe(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::BackupRequest::parse).await?;
    let found = find(call.mounted_archive().await?, &request.backup).await?;
    Ok(described(call, &found, false))
}

fn described(call: &Call<'_>, found: &StoredBackup, is_deleted: bool) -> ApiResponse {
    respond(|out| reply::write_backup(out, &found.describe(call.region), is_deleted))
}

pub async fn delete(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::BackupRequest::parse).await?;
    let archive = call.mounted_archive().await?;
    let found = match (find(archive, &request.backup).await, claimed(call)) {
        (Err(error), Some(response)) if error.kind == ErrorKind::BackupNotFound => {
            return Ok(ApiResponse::done(response.to_vec()));
        }
        (found, _) => found?,
    };
    if let Some(expires_ms) = found.backup.expires_ms {
        return Err(ApiError::validation(format!(
            "Invalid Request: User is not allowed to delete the system backup with arn {}. It will automatically expire on {}",
            request.backup.full,
            reply::time_text(expires_ms)
        )));
    }
    let content = Restored { source: found.table.id, at_ms: ms_of(found.backup.time) };
    let is_read =
        |table: &TableRow| table.status == TableStatus::Creating && table.settings.restored == Some(content);
    // A deleted backup's objects may be collected within an hour, and restoring a large table takes longer.
    if call.client.tables().await.map_err(api_error)?.iter().any(is_read) {
        let text = format!("A table is being restored from the backup: {}", request.backup.full);
        return Err(ApiError::new(ErrorKind::BackupInUse, text));
    }
    // A retry cannot describe the backup once it is deleted.
    let response = claim(call, described(call, &found, true).body.to_vec()).await?;
    archive.store.delete(&object(archive, found.backup.id)).await.map_err(store_write_error)?;
    Ok(ApiResponse::done(response))
}

/// ListBackups, filtered by the caller's permissions.
pub async fn list(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::ListBackups::parse).await?;
    let archive = call.mounted_archive().await?;
    let is_wanted = |kept: &StoredBackup| {
        let is_of_table = request.table.as_ref().is_none_or(|table| **table == *kept.table.name);
        let is_of_kind = request.kind.is_none_or(|kind| kind == kept.backup.kind) && !request.is_foreign;
        is_of_table && is_of_kind && call.can_see(&kept.table.name)
    };
    let folder = backups(archive.cluster);
    let request::ListBackups { after, from_ms, to_ms, limit, .. } = request;
    let sought = JobFilter { folder: &folder, after, from_ms, to_ms, limit };
    let read = async |id| match lookup(archive, id).await {
        // One unreadable backup must not hide the others.
        Err(error) if error.kind == ErrorKind::InternalServerError => {
            let cause = error.cause.as_ref().map(|cause| &*cause.text);
            tracing::warn!(backup = %id, cause, "a backup cannot be read");
            Ok(None)
        }
        found => found.map(|found| found.filter(is_wanted)),
    };
    let (found, last) = sought.find(&archive.store, read).await?;
    let described: Vec<BackupDescription<'_>> = found.iter().map(|kept| kept.describe(call.region)).collect();
    // The pagination ARN must name a table that the caller may see.
    let table = request.table.as_deref().or(found.last().map(|kept| kept.table.name.as_str()));
    let last = last.map(|id| ArnKind::Backup.arn(call.region, table.unwrap_or("backups"), id));
    Ok(respond(|out| reply::write_backups(out, &described, last.as_deref())))
}
