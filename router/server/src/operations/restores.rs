//! Restores tables from a point in time or a backup.

use super::backups::{self, ARCHIVE_TIMEOUT};
use super::control_retries::written_table;
use super::recovery::{self, backup_error, exists, ms_of, timestamp};
use super::tables::created;
use super::{Call, encryption};
use crate::archive::unavailable;
use crate::effect::after_commit;
use crate::response::{ApiResponse, api_error};
use evenkeel_archive_format::gaps::{Gap, Span};
use evenkeel_client_core::control_tokens::Step;
use evenkeel_client_core::{CreateTable, Error, IndexCapacity, RestoreTable, index_tables};
use evenkeel_dynamodb::reply::{ContinuousBackups, RestoreSource, table_arn, time_text};
use evenkeel_dynamodb::request::{self, Overrides, RestoredTable};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::catalogue::streams::remnant_of;
use evenkeel_model::catalogue::{Restored, TableFeatures, TableRow, TableStatus};
use evenkeel_model::{Part, Timestamp};
use evenkeel_process::system::now_ms;

pub async fn to_point_in_time(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::RestoreTableToPointInTime::parse).await?;
    let arn = table_arn(call.region, &request.source);
    if let Some(row) = written_table(call, Step::TABLE)? {
        return finish(call, row, &request.overrides, RestoreSource { table: Some(&arn), backup: None })
            .await;
    }
    encryption::check(call, request.overrides.encryption.as_ref()).await?;
    call.archive()?;
    let source = &*request.source;
    let backups = recovery::pitr_status(call, source, None).await?;
    require_pitr(&backups, source)?;
    let time = request.at_ms.map(|at_ms| restorable(&backups, source, at_ms, now_ms())).transpose()?;
    check_absent(call, &request.target).await?;
    let cut = call.client.within(ARCHIVE_TIMEOUT).cut_table(source, time).await;
    let cut = cut.map_err(|error| match error {
        // The gap was not yet known when the time was validated.
        Error::Invalid { message, .. } if time.is_some() => {
            ApiError::new(ErrorKind::InvalidRestoreTime, message)
        }
        error => backup_error(source, error),
    })?;
    let indexes = index_tables::read(call.client, &cut.table).await.map_err(api_error)?;
    let content =
        Content { row: &cut.table, indexes, time: cut.time, parts: cut.parts, source: (&arn, None) };
    restore(call, &request.target, &request.overrides, content).await
}

pub async fn from_backup(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::RestoreTableFromBackup::parse).await?;
    let arn = table_arn(call.region, &request.backup.table);
    if let Some(row) = written_table(call, Step::TABLE)? {
        let source = RestoreSource { table: Some(&arn), backup: Some(&request.backup.full) };
        return finish(call, row, &request.overrides, source).await;
    }
    encryption::check(call, request.overrides.encryption.as_ref()).await?;
    let found = backups::find(call.mounted_archive().await?, &request.backup).await?;
    check_absent(call, &request.target).await?;
    let content = Content {
        row: &found.table,
        indexes: index_tables::of_backup(&found.backup),
        time: found.backup.time,
        parts: found.backup.parts,
        source: (&arn, Some(&request.backup.full)),
    };
    restore(call, &request.target, &request.overrides, content).await
}

pub(super) fn require_pitr(backups: &ContinuousBackups, table: &str) -> Result<(), ApiError> {
    match backups.days {
        Some(_) => Ok(()),
        None => {
            let text = format!("Point in time recovery is not enabled for table '{table}'");
            Err(ApiError::new(ErrorKind::PointInTimeRecoveryUnavailable, text))
        }
    }
}

/// A time to which a table can be restored. Writes after the latest restorable time are uploaded on demand.
fn restorable(
    backups: &ContinuousBackups,
    table: &str,
    at_ms: i64,
    now_ms: u64,
) -> Result<Timestamp, ApiError> {
    let refused = |text: String| Err(ApiError::new(ErrorKind::InvalidRestoreTime, text));
    let Some((earliest_ms, latest_ms)) = backups.window else {
        return refused(format!(
            "Table '{table}' cannot be restored to a point in time yet: its first backup is still in progress, the \
             nodes have no archive, or a clock error has left a gap (see `evenkeel status`)"
        ));
    };
    let at_ms = u64::try_from(at_ms).unwrap_or(0);
    let at = time_text(at_ms);
    if !(earliest_ms..=latest_ms.max(now_ms)).contains(&at_ms) && Gap::at(&backups.gaps, at_ms).is_none() {
        return refused(format!(
            "RestoreDateTime '{at}' must be within EarliestRestorableDateTime '{}' and LatestRestorableDateTime '{}' for table \
             '{table}'",
            time_text(earliest_ms),
            time_text(latest_ms)
        ));
    }
    // What is before the window cannot be restored either.
    let gaps: Vec<Span> = backups.gaps.iter().copied().chain([(0, earliest_ms)]).collect();
    match Gap::at(&gaps, at_ms) {
        Some(gap) => refused(format!(
            "RestoreDateTime '{at}' is in a gap of the backups of table '{table}', which {gap}"
        )),
        None => Ok(timestamp(at_ms)),
    }
}

async fn check_absent(call: &Call<'_>, target: &str) -> Result<(), ApiError> {
    match exists(call, target).await {
        Ok(_) => Err(table_exists(target)),
        Err(error) if error.kind == ErrorKind::TableNotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn table_exists(name: &str) -> ApiError {
    ApiError::new(ErrorKind::TableAlreadyExists, format!("Table already exists: {name}"))
}

struct Content<'a> {
    /// The source table's row at that time.
    row: &'a TableRow,
    /// The hidden tables of its global indexes.
    indexes: Vec<TableRow>,
    time: Timestamp,
    parts: Vec<Part>,
    /// The ARNs of that table and, if there is one, of the backup.
    source: (&'a str, Option<&'a str>),
}

async fn restore(
    call: &Call<'_>,
    target: &str,
    overrides: &Overrides,
    content: Content<'_>,
) -> Result<ApiResponse, ApiError> {
    let Content { row, indexes, time, parts, source: (table, backup) } = content;
    let RestoredTable { throughput, settings, features, throughputs, index_settings } =
        overrides.apply(row, &indexes)?;
    let capacity = IndexCapacity::new(throughputs, index_settings);
    call.archive()?.check_restorable(call.client, &parts).await?;
    let order = RestoreTable {
        table: CreateTable {
            name: target.to_owned(),
            schema: row.schema.clone(),
            throughput,
            deletion_protection: false,
            tags: Vec::new(),
        },
        settings,
        features: if features == TableFeatures::default() { Vec::new() } else { features.encode() },
        restored: Restored { source: row.id, at_ms: ms_of(time) },
        parts,
    };
    let requested = overrides.apply(row, &[])?;
    let is_inherited = requested.throughputs.is_empty() && requested.index_settings.is_empty();
    let result = if is_inherited && features.local.len() == row.features.local.len() {
        index_tables::restore(call.client, order, capacity).await
    } else {
        call.client.restore_table_with(order, capacity).await
    };
    let result = result.map_err(|error| match error {
        Error::TableExists { .. } => table_exists(target),
        // The message gives the remedy and names no node.
        Error::Unsupported { message, .. } => unavailable(&message),
        other => api_error(other),
    })?;
    finish(call, result, overrides, RestoreSource { table: Some(table), backup }).await
}

/// What follows the creation of the restored table's row.
async fn finish(
    call: &Call<'_>,
    row: TableRow,
    overrides: &Overrides,
    source: RestoreSource<'_>,
) -> Result<ApiResponse, ApiError> {
    encryption::store(call, &row, overrides.encryption.as_ref()).await.map_err(after_commit)?;
    // A small table may already be active, but clients expect CREATING.
    let begun = TableRow { status: TableStatus::Creating, ..row };
    created(call, &begun, source).await
}

/// The ARN of a restore's source table, if it or its remnant still exists.
pub(super) async fn source_arn(call: &Call<'_>, row: &TableRow) -> Result<Option<String>, ApiError> {
    let Some(restored) = row.settings.restored.filter(|_| row.status == TableStatus::Creating) else {
        return Ok(None);
    };
    let tables = call.client.tables().await.map_err(api_error)?;
    let source = tables.iter().find(|table| table.id == restored.source);
    let name = source.map(|table| remnant_of(&table.name).unwrap_or(&table.name));
    Ok(name.filter(|name| call.can_see(name)).map(|name| table_arn(call.region, name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_restored_to_a_time_that_the_archive_has() {
        let backups = ContinuousBackups {
            is_available: true,
            days: Some(35),
            window: Some((10_000, 90_000)),
            is_latest_unknown: false,
            gaps: vec![(20_000, 30_000)],
        };
        for at_ms in [10_000, 20_000, 30_000, 90_000, 95_000] {
            assert_eq!(
                restorable(&backups, "ships", at_ms, 95_000).unwrap(),
                Timestamp(at_ms as u64 * 1_000_000)
            );
        }
        let refused = |backups: &ContinuousBackups, at_ms| {
            let error = restorable(backups, "ships", at_ms, 95_000).unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidRestoreTime);
            error.message
        };
        for at_ms in [-1, 9_999, 95_001] {
            assert!(
                refused(&backups, at_ms).contains("must be within EarliestRestorableDateTime '1970-01-01")
            );
        }
        assert!(refused(&backups, 20_001).contains("is in a gap of the backups of table 'ships'"));
        let begun = ContinuousBackups { window: None, ..backups };
        assert!(refused(&begun, 10_000).contains("its first backup is still in progress"));
    }
}
