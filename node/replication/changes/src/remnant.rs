//! Deletes the items of a deleted table whose partitions remain for the sake of its streams.

use crate::progress::until;
use crate::rate_limit::JobRetry;
use crate::shared::Shared;
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Job, Partition};

/// Purges the partition at the rate of a backfill. It needs no saved progress, since a new leader finds only the rest.
pub(crate) async fn purge<D: Disk, R: Runtime, W>(
    partition: &Partition<D, R>,
    tenure: u64,
    shared: &Shared<R, W>,
) {
    until(|| partition.is_deleted()).await;
    let mut next = Some(Vec::new());
    let mut backoff = JobRetry::new(partition, Job::Backfill);
    while let Some(from) = &next {
        match partition.changelog().purge_items(tenure, from).await {
            Ok((bytes, rest)) => {
                next = rest;
                backoff.end();
                shared.backfills.charge(&shared.runtime, bytes, &shared.limits.refill_bytes_per_second).await;
            }
            Err(error) => backoff.wait(&shared.runtime, format!("purging a deleted table: {error}")).await,
        }
    }
}
