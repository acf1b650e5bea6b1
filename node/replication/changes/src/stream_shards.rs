//! Rotates a partition's stream shard every few hours, and unlists closed shards once their records have expired.
//!
//! An open shard thus has no expired records, which matters to consumers that take a trimmed shard for a finished one.

use crate::progress::until;
use crate::rate_limit::JobRetry;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::StreamShard;
use evenkeel_model::limits::STREAM_KEPT_MS;
use evenkeel_partition::{Job, Partition};
use std::error::Error;
use std::time::Duration;

const HOUR_MS: u64 = 3_600_000;
/// The maximum time for which a shard is open.
const OPEN_MS_MAX: u64 = 4 * HOUR_MS;
/// Shards close up to this much earlier, so that those of a table do not close together.
const JITTER_MS: u64 = HOUR_MS / 2;
/// The minimum time between two passes, which matters while due work waits for the trimmer.
const PAUSE_MS: u64 = 60_000;

/// When an open shard is to be closed, or a closed one unlisted.
fn due_ms(shard: &StreamShard, all: &[StreamShard]) -> u64 {
    let latest_end_ms = shard.began_ms + OPEN_MS_MAX;
    if shard.ends.is_none() {
        return latest_end_ms - shard.partition.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) % JITTER_MS;
    }
    let child = all.iter().find(|child| child.parent == Some(shard.partition));
    child.map_or(latest_end_ms, |child| child.began_ms) + STREAM_KEPT_MS
}

/// Maintains the shards of the latest stream until none is left.
pub(crate) async fn maintain_shards<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    tenure: u64,
    mut shards: Vec<StreamShard>,
    runtime: &R,
) {
    let now_ms = || partition.wall_ns() / 1_000_000;
    let mut backoff = JobRetry::new(partition, Job::Trim);
    let mut paused_until_ms = 0;
    while let Some(next_ms) = shards.iter().map(|shard| due_ms(shard, &shards)).min() {
        let next_ms = next_ms.max(paused_until_ms);
        let rest = Duration::from_millis(next_ms.saturating_sub(now_ms()));
        // The wall clock may step ahead of the timer.
        runtime.within(rest, until(|| now_ms() >= next_ms)).await;
        match pass(partition, tenure, now_ms()).await {
            Ok(left) => {
                (shards, paused_until_ms) = (left, now_ms() + PAUSE_MS);
                backoff.end();
            }
            Err(error) => backoff.wait(runtime, format!("rotating a stream shard: {error}")).await,
        }
    }
}

/// Does what is due, and returns the remaining shards.
async fn pass<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    tenure: u64,
    now_ms: u64,
) -> Result<Vec<StreamShard>, Box<dyn Error>> {
    let log = partition.changelog();
    let shards = log.head(tenure).await?.unwrap_or_default().shards;
    let mut due: Vec<_> = shards.iter().filter(|shard| due_ms(shard, &shards) <= now_ms).collect();
    if due.iter().any(|shard| shard.ends.is_none()) {
        log.rotate_shard(tenure).await?;
    }
    log.delete_replaced_streams(tenure, now_ms.saturating_sub(STREAM_KEPT_MS + HOUR_MS)).await?;
    let oldest =
        log.stored_changes(log.changes_start(), 1, 0).await?.rows.first().map(|(position, _)| position.slot);
    due.retain(|shard| shard.ends.is_some_and(|end| oldest.is_none_or(|oldest| oldest > end)));
    if !due.is_empty() {
        log.update_head(tenure, |head| head.shards.retain(|shard| !due.contains(&shard))).await?;
    }
    Ok(log.head(tenure).await?.unwrap_or_default().shards)
}
