//! Supervises a partition's workers for one tenure, including index propagation, backfill and TTL.

use crate::backfill::{is_for_index, run_backfills};
use crate::feed_trim::Trimmer;
use crate::index_propagation::IndexPropagator;
use crate::ledger::recover;
use crate::progress::Progress;
use crate::rate_limit::JobRetry;
use crate::remnant::purge;
use crate::shared::Shared;
use crate::stream_shards::maintain_shards;
use crate::transport::Transport;
use crate::ttl::TtlSweeper;
use crate::ttl_backfill::backfill_ttl;
use evenkeel_host::join::{all, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::GlobalIndex;
use evenkeel_model::changes::Head;
use evenkeel_partition::{Activity, Job, Partition, attributed};
use std::future::pending;
use std::pin::Pin;

/// A worker that runs while its partition is supervised.
type Worker<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Attributes a worker's panics to its activity. It never runs if that is held back.
fn worker<'a, D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    activity: Activity,
    work: impl Future<Output = ()> + 'a,
) -> Worker<'a> {
    if partition.is_held_back(activity) {
        return Box::pin(pending());
    }
    Box::pin(attributed(partition.row().id, activity, work))
}

/// Runs a partition's workers until the tenure ends or the table row is newer than `version`, which queues a new work
/// item. May return earlier if no work is left, but must not miss work that starts in the same event loop turn.
pub(crate) async fn supervise<D: Disk, R: Runtime, W: Transport>(
    partition: &Partition<D, R>,
    tenure: u64,
    version: u64,
    shared: &Shared<R, W>,
) {
    let seeing = async {
        if partition.is_held_back(Activity::Workers) {
            return pending().await;
        }
        let head = head_of(partition, tenure, &shared.runtime).await;
        supervise_all(partition, tenure, &head, shared).await;
        pending::<()>().await;
    };
    // Cancels all workers together, whatever they are waiting for.
    let _ = unless(partition.changelog().until_outdated(tenure, version), seeing).await;
}

/// Returns the feed head once it is readable. It is empty if there is no feed.
async fn head_of<D: Disk, R: Runtime>(partition: &Partition<D, R>, tenure: u64, runtime: &R) -> Head {
    let mut pause = JobRetry::new(partition, Job::IndexPropagation);
    loop {
        match partition.changelog().head(tenure).await {
            Ok(head) => return head.unwrap_or_default(),
            Err(error) => pause.wait(runtime, format!("reading the head of the feed: {error}")).await,
        }
    }
}

async fn supervise_all<D: Disk, R: Runtime, W: Transport>(
    partition: &Partition<D, R>,
    tenure: u64,
    head: &Head,
    shared: &Shared<R, W>,
) {
    let task = partition.table();
    let table = task.as_deref().map(|task| &task.table);
    if task.as_ref().is_some_and(|task| task.is_deleted) {
        let progress = Progress::new(std::iter::empty());
        let trimmer = Trimmer::new(partition, tenure, shared, &progress);
        let workers: [Worker<'_>; 2] = [
            worker(partition, Activity::Streams, purge(partition, tenure, shared)),
            worker(partition, Activity::Streams, trimmer.run()),
        ];
        all(workers).await;
        return;
    }
    let indexes =
        table.into_iter().flat_map(|table| table.features.followed().map(move |index| (table, index)));
    let indexes: Vec<(&TableRow, &GlobalIndex)> = indexes.collect();
    let progress = Progress::new(indexes.iter().map(|(_, index)| index.table));
    let mut parts: Vec<Worker<'_>> = Vec::new();
    for &(table, index) in &indexes {
        // The entry that adds an index to the partition also adds it to the feed head.
        if let Some(&sent) = head.sent.iter().find(|sent| sent.index == index.table) {
            let follower =
                IndexPropagator::new(partition, tenure, shared, (table, index), head.feed, &progress);
            parts.push(worker(partition, Activity::Indexes, follower.run(head, sent)));
        }
    }
    // TTL frees space, so its backfill does not queue behind that of a full index.
    let (index_walks, ttl_walks) = head.walks.iter().cloned().partition(is_for_index);
    // Workers that wait for index progress are polled after the propagators.
    parts.push(worker(
        partition,
        Activity::Indexes,
        run_backfills(partition, tenure, index_walks, &progress, shared),
    ));
    parts.push(worker(
        partition,
        Activity::Ttl,
        run_backfills(partition, tenure, ttl_walks, &progress, shared),
    ));
    if !head.shards.is_empty() {
        let maintenance = maintain_shards(partition, tenure, head.shards.clone(), &shared.runtime);
        parts.push(worker(partition, Activity::Streams, maintenance));
    }
    if table.is_some() && head.feed != 0 {
        let trimmer = Trimmer::new(partition, tenure, shared, &progress);
        parts.push(worker(partition, Activity::Streams, trimmer.run()));
    }
    parts.push(worker(partition, Activity::Ttl, backfill_ttl(partition, tenure, head, shared)));
    parts.push(worker(partition, Activity::Ttl, TtlSweeper::new(partition, tenure, shared).run()));
    let recovery = recover(partition, tenure, &shared.routes, &shared.runtime, &shared.counts);
    parts.push(worker(partition, Activity::Transactions, recovery));
    all(parts).await;
}
