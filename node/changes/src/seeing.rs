//! Supervises a partition's workers for one leader term, including index propagation, backfill and TTL.

use crate::behind::Last;
use crate::filling::fill;
use crate::followers::Follower;
use crate::ledger::recover;
use crate::pacing::{Pages, Pause, Rate};
use crate::progress::Progress;
use crate::routes::Routes;
use crate::sweeping::Sweeper;
use crate::trimming::Trimmer;
use crate::ttl_backfill::backfill_ttl;
use crate::{Counts, Pace, Way};
use evenkeel_host::together::{all, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::duties::GlobalIndex;
use evenkeel_model::changes::Head;
use evenkeel_partition::{Job, Partition};
use std::future::pending;
use std::pin::Pin;
use std::rc::Rc;

/// State shared by all workers on a core.
pub(crate) struct Shared<R, W> {
    pub routes: Routes<W>,
    pub runtime: R,
    pub pace: Rc<Pace>,
    pub counts: Rc<Counts>,
    /// The index with the greatest lag.
    pub last: Last,
    /// In-flight pages of changes.
    pub pages: Pages,
    /// Rate limiter for index backfills.
    pub fills: Rate,
    /// Rate limiter for TTL deletes.
    pub expiries: Rate,
}

impl<R, W> Shared<R, W> {
    /// Creates the idle state.
    pub fn new(routes: Routes<W>, runtime: R, pace: Rc<Pace>, counts: Rc<Counts>) -> Shared<R, W> {
        let (last, pages, fills, expiries) = Default::default();
        Shared { routes, runtime, pace, counts, last, pages, fills, expiries }
    }
}

/// A worker that runs while its partition is supervised.
type Part<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Runs a partition's workers until the term ends or the table row is newer than `version`, which queues a new work
/// item. May return earlier if no work is left, but must not miss work that starts in the same event loop turn.
pub(crate) async fn see_to<D: Disk, R: Runtime, W: Way>(
    partition: &Partition<D, R>,
    reign: u64,
    version: u64,
    shared: &Shared<R, W>,
) {
    let seeing = async {
        let head = head_of(partition, reign, &shared.runtime).await;
        see_to_all(partition, reign, &head, shared).await;
        pending::<()>().await;
    };
    // Cancels all workers together, whatever they are waiting for.
    let _ = unless(partition.changelog().until_seen_to(reign, version), seeing).await;
}

/// Returns the feed head once it is readable. It is empty if there is no feed.
async fn head_of<D: Disk, R: Runtime>(partition: &Partition<D, R>, reign: u64, runtime: &R) -> Head {
    let mut pause = Pause::new(partition, Job::IndexPropagation);
    loop {
        match partition.changelog().head(reign).await {
            Ok(head) => return head.unwrap_or_default(),
            Err(error) => pause.wait(runtime, format!("reading the head of the feed: {error}")).await,
        }
    }
}

async fn see_to_all<D: Disk, R: Runtime, W: Way>(
    partition: &Partition<D, R>,
    reign: u64,
    head: &Head,
    shared: &Shared<R, W>,
) {
    let task = partition.table();
    let table = task.as_deref().map(|task| &task.table);
    let indexes =
        table.into_iter().flat_map(|table| table.duties.followed().map(move |index| (table, index)));
    let indexes: Vec<(&TableRow, &GlobalIndex)> = indexes.collect();
    let progress = Progress::new(indexes.iter().map(|(_, index)| index.table));
    let mut parts: Vec<Part<'_>> = Vec::new();
    for &(table, index) in &indexes {
        // The entry that adds an index to the partition also adds it to the feed head.
        if let Some(&sent) = head.sent.iter().find(|sent| sent.index == index.table) {
            let follower = Follower::new(partition, reign, shared, (table, index), head.feed, &progress);
            parts.push(Box::pin(follower.run(head, sent)));
        }
    }
    // Workers that wait for index progress are polled after the propagators.
    parts.push(Box::pin(fill(partition, reign, head.walks.clone(), &progress, shared)));
    if let Some(table) = table.filter(|_| head.feed != 0) {
        let trimmer = Trimmer::new(partition, reign, shared, table.duties.stream, &progress);
        parts.push(Box::pin(trimmer.run()));
    }
    parts.push(Box::pin(backfill_ttl(partition, reign, head, shared)));
    parts.push(Box::pin(Sweeper::new(partition, reign, shared).run()));
    parts.push(Box::pin(recover(partition, reign, &shared.routes, &shared.runtime, &shared.counts)));
    all(parts).await;
}
