//! Point-in-time recovery: its status and restorable window.

use super::{Call, respond, strong_tables};
use crate::archive::{store_error, unavailable};
use crate::audit::now_ms;
use crate::effect::Effect;
use crate::response::{ApiResponse, api_error};
use evenkeel_archive_format::gaps::{Gap, Span};
use evenkeel_archive_format::timelines::lineage_gaps;
use evenkeel_client_core::{Error, RecoveryChange};
use evenkeel_dynamodb::reply::{self, ContinuousBackups};
use evenkeel_dynamodb::request::{DescribeFeature, UpdateContinuousBackups};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_host::Objects;
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::timelines::{LINEAGE_SETTING, Lineage};
use evenkeel_model::cold::IndirectSort;
use std::time::Duration;

/// Timeout of a settings change. Any remaining archiving continues afterwards.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const WINDOW_POLL_INTERVAL: Duration = Duration::from_millis(200);
const NS_PER_MS: u64 = 1_000_000;

pub async fn describe(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(DescribeFeature::parse).await?;
    let table = exists(call, &request.table).await?;
    if strong_tables::declines_recovery(call, &table) {
        return Ok(answer(&disabled(call)));
    }
    let backups = pitr_status(call, &request.table, None).await?;
    Ok(answer(&backups))
}

pub async fn update(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(UpdateContinuousBackups::parse).await?;
    let table = exists(call, &request.table).await;
    let strong = table.as_ref().ok().filter(|table| table.region_roles().next().is_some());
    let mut effect = Effect::None;
    // Terraform disables recovery on every new replica.
    if let Some(table) = strong.filter(|_| !request.is_on || call.archive.is_some()) {
        let was_on = is_enabled(call, &table.name).await?;
        let is_shared = strong_tables::choose_recovery(call, table, request.is_on, was_on).await?;
        effect = Effect::Partial;
        if !request.is_on && (is_shared || !was_on) {
            return Ok(answer(&disabled(call)));
        }
    }
    let change = if request.is_on {
        let archive = call.archive()?;
        table?;
        archive.enable(call.client).await.map_err(|error| effect.report(error))?;
        RecoveryChange::On(request.days)
    } else {
        // This needs no archive, because a table cannot be deleted without one until recovery is off.
        table?;
        RecoveryChange::Off
    };
    let mut backups =
        pitr_status(call, &request.table, Some(change)).await.map_err(|error| effect.report(error))?;
    // The window opens once the table is archived.
    let is_opening = |backups: &ContinuousBackups| backups.window.is_none() || backups.is_latest_unknown;
    while backups.days.is_some() && is_opening(&backups) && call.began.elapsed() < CHANGE_TIMEOUT {
        tokio::time::sleep(WINDOW_POLL_INTERVAL).await;
        let Ok(later) = pitr_status(call, &request.table, None).await else { break };
        backups = later;
    }
    Ok(answer(&backups))
}

async fn is_enabled(call: &Call<'_>, table: &str) -> Result<bool, ApiError> {
    match call.client.admin().recovery(table, None).await {
        Ok(recovery) => Ok(recovery.days.is_some()),
        // Nodes without an archive return this.
        Err(Error::Unsupported { .. }) => Ok(false),
        Err(error) => Err(backup_error(table, error)),
    }
}

fn disabled(call: &Call<'_>) -> ContinuousBackups {
    ContinuousBackups { is_available: call.archive.is_some(), ..ContinuousBackups::default() }
}

fn answer(backups: &ContinuousBackups) -> ApiResponse {
    respond(|out| reply::write_continuous_backups(out, backups))
}

pub(super) async fn exists(call: &Call<'_>, table: &str) -> Result<TableRow, ApiError> {
    call.client.describe_table(table).await.map_err(|error| backup_error(table, error))
}

/// Applies the change, if any, and returns a table's continuous backup status.
pub(super) async fn pitr_status(
    call: &Call<'_>,
    table: &str,
    change: Option<RecoveryChange>,
) -> Result<ContinuousBackups, ApiError> {
    let is_change = change.is_some();
    let pending = call.client.within(CHANGE_TIMEOUT).admin().recovery(table, change).await;
    let recovery = pending.map_err(|error| backup_error(table, error))?;
    let is_available = call.archive.is_some() || recovery.days.is_some();
    let mut backups = ContinuousBackups { is_available, days: recovery.days, ..Default::default() };
    // Only the archive has the gaps, so a router without one cannot state the window.
    if let (Some(archive), Some(earliest_ms)) = (call.archive, recovery.earliest_ms) {
        // Restores upload what is pending, so they do not depend on the latest time.
        let latest_ms = recovery.latest_ms.unwrap_or_else(now_ms);
        backups.is_latest_unknown = recovery.latest_ms.is_none();
        let list = async |folder: String, after: String| archive.store.list(&folder, &after).await;
        let lineage = Lineage::of(archive.cluster, call.client.known_security().get(LINEAGE_SETTING));
        let lineage =
            lineage.map_err(|error| unavailable(&format!("the list of timelines is malformed: {error}")))?;
        let gap_spans = match lineage_gaps(&lineage, recovery.table, list).await {
            // The change is committed, so the response only goes without the window.
            Err(_) if is_change => return Ok(backups),
            gap_spans => gap_spans.map_err(store_error)?,
        };
        // Responses state the start as a whole second, so a new window must reach one.
        let second_ms = earliest_ms.next_multiple_of(1000);
        if latest_ms < second_ms {
            tokio::time::sleep(Duration::from_millis(second_ms.saturating_sub(now_ms()).min(1000))).await;
        }
        let (window, gaps) = subtract_gaps((earliest_ms, latest_ms.max(second_ms)), gap_spans);
        (backups.window, backups.gaps) = (window, gaps);
    }
    Ok(backups)
}

/// Subtracts gaps from a window. Gaps at its start shorten it; the others are returned.
fn subtract_gaps((mut earliest, latest): Span, mut gap_spans: Vec<Span>) -> (Option<Span>, Vec<Span>) {
    gap_spans.sort_indirect();
    let mut gaps: Vec<Span> = Vec::new();
    for (from, to) in gap_spans {
        match gaps.last_mut() {
            _ if to <= earliest => {}
            _ if from <= earliest => earliest = to,
            Some((_, end)) if from <= *end => *end = to.max(*end),
            _ => gaps.push((from, to)),
        }
    }
    // Timestamps in the future leave a gap that has not ended yet.
    let latest = Gap::at(&gaps, latest).map_or(latest, |gap| gap.span.0);
    ((earliest <= latest).then_some((earliest, latest)), gaps)
}

pub(super) fn timestamp(ms: u64) -> Timestamp {
    Timestamp(ms.saturating_mul(NS_PER_MS))
}

pub(super) fn ms_of(time: Timestamp) -> u64 {
    time.0 / NS_PER_MS
}

/// Maps a cluster error in a backup operation to an API error.
pub(super) fn backup_error(table: &str, error: Error) -> ApiError {
    match error {
        Error::TableNotFound { .. } => {
            ApiError::new(ErrorKind::TableNotFound, format!("Table not found: {table}"))
        }
        Error::TableInUse { .. } => {
            ApiError::new(ErrorKind::TableInUse, format!("Table is being created or deleted: {table}"))
        }
        Error::Unsupported { message, .. } => {
            unavailable("archiving is not enabled on all nodes; see `evenkeel status`").with_cause(message)
        }
        other => api_error(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_window_excludes_gaps() {
        for (gap_spans, window, gaps) in [
            (vec![], Some((100, 900)), vec![]),
            (vec![(10, 90), (20, 100)], Some((100, 900)), vec![]),
            (vec![(10, 200), (150, 300)], Some((300, 900)), vec![]),
            (vec![(500, 600), (400, 450), (550, 700)], Some((100, 900)), vec![(400, 450), (500, 700)]),
            (vec![(500, 800), (550, 600)], Some((100, 900)), vec![(500, 800)]),
            (vec![(500, 950)], Some((100, 500)), vec![(500, 950)]),
            (vec![(50, 950)], None, vec![]),
        ] {
            assert_eq!(subtract_gaps((100, 900), gap_spans.clone()), (window, gaps), "{gap_spans:?}");
        }
    }
}
