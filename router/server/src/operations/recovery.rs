//! Point-in-time recovery: its status and restorable window.

use super::{Call, replicas, respond};
use crate::archive::{Archive, store_error, unavailable};
use crate::audit::now_ms;
use crate::response::{ApiResponse, api_error};
use evenkeel_archive_format::gaps::{Gap, Span, lacking};
use evenkeel_client::{Error, RecoveryChange};
use evenkeel_dynamodb::reply::{self, ContinuousBackups};
use evenkeel_dynamodb::request::{DescribeOfTable, UpdateContinuousBackups};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_host::Objects;
use evenkeel_model::Timestamp;
use std::time::Duration;

/// Timeout of a settings change. Any remaining archiving continues afterwards.
const CHANGED_WITHIN: Duration = Duration::from_secs(10);
const WINDOW_POLL_INTERVAL: Duration = Duration::from_millis(200);
const NS_PER_MS: u64 = 1_000_000;

/// DescribeContinuousBackups.
pub async fn describe(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(DescribeOfTable::parse).await?;
    let backups = match call.archive {
        Some(archive) => look(call, archive, &request.table, None).await?,
        None => {
            exists(call, &request.table).await?;
            ContinuousBackups::default()
        }
    };
    Ok(answer(&backups))
}

/// UpdateContinuousBackups.
pub async fn update(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(UpdateContinuousBackups::parse).await?;
    // Terraform disables recovery on every new replica.
    if !request.is_on && call.archive.is_none() && replicas::of_table(call, &request.table).await?.is_some() {
        let recovery = call.client.recovery(&request.table, None).await;
        match recovery.map(|recovery| recovery.days) {
            // Nodes without an archive return `Internal`.
            Ok(None) | Err(Error::Internal { .. }) => return Ok(answer(&ContinuousBackups::default())),
            Ok(Some(_)) => {}
            Err(error) => return Err(backing_up(&request.table, error)),
        }
    }
    let archive = call.archive()?;
    exists(call, &request.table).await?;
    let change = match request.is_on {
        true => {
            archive.switch_on(call.client).await?;
            RecoveryChange::On(request.days)
        }
        false => RecoveryChange::Off,
    };
    let mut backups = look(call, archive, &request.table, Some(change)).await?;
    // The window opens once the table is archived.
    while backups.days.is_some() && backups.window.is_none() && call.began.elapsed() < CHANGED_WITHIN {
        tokio::time::sleep(WINDOW_POLL_INTERVAL).await;
        let Ok(later) = look(call, archive, &request.table, None).await else { break };
        backups = later;
    }
    Ok(answer(&backups))
}

fn answer(backups: &ContinuousBackups) -> ApiResponse {
    respond(|out| reply::write_continuous_backups(out, backups))
}

/// Rejects a backup request for a missing table.
pub(super) async fn exists(call: &Call<'_>, table: &str) -> Result<(), ApiError> {
    call.client.describe_table(table).await.map(drop).map_err(|error| backing_up(table, error))
}

/// Applies the change, if any, and returns a table's continuous backup status.
pub(super) async fn look(
    call: &Call<'_>,
    archive: &Archive,
    table: &str,
    change: Option<RecoveryChange>,
) -> Result<ContinuousBackups, ApiError> {
    let is_change = change.is_some();
    let asked = call.client.within(CHANGED_WITHIN).recovery(table, change).await;
    let recovery = asked.map_err(|error| backing_up(table, error))?;
    let mut backups = ContinuousBackups { are_kept: true, days: recovery.days, ..Default::default() };
    if let (Some(earliest_ms), Some(latest_ms)) = (recovery.earliest_ms, recovery.latest_ms) {
        let list = async |folder: String, after: String| archive.store.list(&folder, &after).await;
        let lacking = match lacking((archive.cluster, recovery.table), list).await {
            // The change is committed, so the response only goes without the window.
            Err(_) if is_change => return Ok(backups),
            lacking => lacking.map_err(store_error)?,
        };
        // Responses state the start as a whole second, so a new window must reach one.
        let second_ms = earliest_ms.next_multiple_of(1000);
        if latest_ms < second_ms {
            tokio::time::sleep(Duration::from_millis(second_ms.saturating_sub(now_ms()).min(1000))).await;
        }
        let (window, gaps) = cut_out((earliest_ms, latest_ms.max(second_ms)), lacking);
        (backups.window, backups.gaps) = (window, gaps);
    }
    Ok(backups)
}

/// Subtracts gaps from a window. Gaps at its start shorten it; the others are returned.
fn cut_out((mut earliest, latest): Span, mut lacking: Vec<Span>) -> (Option<Span>, Vec<Span>) {
    lacking.sort_unstable();
    let mut gaps: Vec<Span> = Vec::new();
    for (from, to) in lacking {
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

/// Converts milliseconds to a timestamp.
pub(super) fn timestamp(ms: u64) -> Timestamp {
    Timestamp(ms.saturating_mul(NS_PER_MS))
}

/// Converts a timestamp to milliseconds.
pub(super) fn ms_of(time: Timestamp) -> u64 {
    time.0 / NS_PER_MS
}

/// Maps a cluster error in a backup operation to an API error.
pub(super) fn backing_up(table: &str, error: Error) -> ApiError {
    match error {
        Error::TableNotFound { .. } => {
            ApiError::new(ErrorKind::TableNotFound, format!("Table not found: {table}"))
        }
        Error::TableInUse { .. } => {
            ApiError::new(ErrorKind::TableInUse, format!("Table is being created or deleted: {table}"))
        }
        Error::Internal { message } => {
            unavailable("archiving is not enabled on all nodes; see `evenkeel status`").because(message)
        }
        other => api_error(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_archive_lacks_is_no_part_of_the_window() {
        for (lacking, window, gaps) in [
            (vec![], Some((100, 900)), vec![]),
            (vec![(10, 90), (20, 100)], Some((100, 900)), vec![]),
            (vec![(10, 200), (150, 300)], Some((300, 900)), vec![]),
            (vec![(500, 600), (400, 450), (550, 700)], Some((100, 900)), vec![(400, 450), (500, 700)]),
            (vec![(500, 800), (550, 600)], Some((100, 900)), vec![(500, 800)]),
            (vec![(500, 950)], Some((100, 500)), vec![(500, 950)]),
            (vec![(50, 950)], None, vec![]),
        ] {
            assert_eq!(cut_out((100, 900), lacking.clone()), (window, gaps), "{lacking:?}");
        }
    }
}
