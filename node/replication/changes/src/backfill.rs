//! Backfill scans for new indexes and TTL, rate-limited across all partitions of a core.
//!
//! Backfilled items reach the index like any other change. The next page waits until the index has them, so a backfill
//! never fills the feed or blocks writers. It also waits while the disk of the table or the index is full.

use crate::progress::{Progress, until};
use crate::rate_limit::JobRetry;
use crate::shared::Shared;
use crate::transport::Transport;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::Backfill;
use evenkeel_model::{Slot, TableId};
use evenkeel_partition::{Job, Partition, WriteError};

/// Maximum rows per read.
const PAGE_ROWS: usize = 256;

/// Whether a backfill is for an index, and not for TTL.
pub(crate) fn is_for_index(walk: &Backfill) -> bool {
    walk.index != TableId(0)
}

/// Runs a partition's backfills to completion, one at a time.
pub(crate) async fn run_backfills<D: Disk, R: Runtime, W: Transport>(
    partition: &Partition<D, R>,
    tenure: u64,
    walks: Vec<Backfill>,
    progress: &Progress,
    shared: &Shared<R, W>,
) {
    for mut walk in walks {
        let mut pause = JobRetry::new(partition, Job::Backfill);
        loop {
            let walked = match partition.changelog().walk(tenure, &walk, PAGE_ROWS).await {
                Ok(walked) => walked,
                Err(error) => {
                    pause.wait_to_write(partition, &shared.runtime, error).await;
                    continue;
                }
            };
            if is_for_index(&walk) {
                shared.counts.refilled.set(shared.counts.refilled.get() + walked.rows as u64);
            }
            while let Err(error) = save_progress(partition, tenure, walk.index, walked.next.as_deref()).await
            {
                pause.wait(&shared.runtime, error).await;
            }
            pause.end();
            let Some(next) = walked.next else { break };
            shared
                .backfills
                .charge(&shared.runtime, walked.bytes, &shared.limits.refill_bytes_per_second)
                .await;
            if is_for_index(&walk) {
                until(|| progress.of(walk.index).is_some_and(|upto| upto >= walked.slot)).await;
            }
            assert!(next > walk.from, "a backfill advances");
            walk.from = next;
        }
    }
}

/// Records a backfill's resume point or completion in the feed head.
async fn save_progress<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    tenure: u64,
    index: TableId,
    next: Option<&[u8]>,
) -> Result<(), WriteError> {
    // All changes that the backfill has produced are at or before this slot.
    let found = partition.applied().max(Slot(1));
    let change = partition.changelog().update_head(tenure, |head| match next {
        Some(next) => {
            let walks = head.walks.iter_mut().filter(|walk| walk.index == index);
            for walk in walks {
                walk.from = next.to_vec();
            }
        }
        None => {
            head.walks.retain(|walk| walk.index != index);
            let sent = head.sent.iter_mut().filter(|sent| sent.index == index);
            for sent in sent {
                sent.filled = found;
            }
        }
    });
    change.await
}
