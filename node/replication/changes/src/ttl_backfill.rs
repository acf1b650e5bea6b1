//! Runs the scan for stored items whose TTL has a fraction, within the core's rate limit for index backfills.

use crate::rate_limit::JobRetry;
use crate::shared::Shared;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::Head;
use evenkeel_partition::{Job, Partition, WriteError};

/// Rows that are read at once.
const PAGE_ROWS: usize = 256;
/// Progress is saved after this much was scanned.
const SAVE_INTERVAL_BYTES: u64 = 16 * 1024 * 1024;

/// Completes the scan of a partition, if it needs one.
pub(crate) async fn backfill_ttl<D: Disk, R: Runtime, W>(
    partition: &Partition<D, R>,
    tenure: u64,
    head: &Head,
    shared: &Shared<R, W>,
) {
    let mut pause = JobRetry::new(partition, Job::Backfill);
    while let Err(error) = scan(partition, tenure, head, shared, &mut pause).await {
        pause.wait_to_write(partition, &shared.runtime, error).await;
    }
}

async fn scan<D: Disk, R: Runtime, W>(
    partition: &Partition<D, R>,
    tenure: u64,
    head: &Head,
    shared: &Shared<R, W>,
    pause: &mut JobRetry,
) -> Result<(), WriteError> {
    let mut next = partition.ttl().resume_ttl_backfill(tenure, head).await?;
    let mut unsaved_bytes = 0;
    while let Some(from) = next {
        let page = partition.ttl().backfill_ttl(tenure, &from, PAGE_ROWS).await?;
        next = page.next;
        unsaved_bytes += page.bytes;
        // A retry then repeats no writes, so it advances even if many of them are rejected.
        let has_written = page.slot.0 > 0;
        if has_written || next.is_none() || unsaved_bytes >= SAVE_INTERVAL_BYTES {
            partition.ttl().save_ttl_backfill(tenure, next.as_deref()).await?;
            unsaved_bytes = 0;
            pause.end();
        }
        shared.backfills.charge(&shared.runtime, page.bytes, &shared.limits.refill_bytes_per_second).await;
    }
    Ok(())
}
