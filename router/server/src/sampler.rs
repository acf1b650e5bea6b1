//! Takes a router's monitoring samples for the console, and sends them to nodes.

mod missing_retries;
mod stream_lags;

use crate::archive::Archive;
use crate::frontend::Frontend;
use crate::latency::Latency;
use crate::metric_table::LOST;
use evenkeel_availability::{Tally, is_own};
use evenkeel_client_core::health::SampleWriter;
use evenkeel_model::cold::SortedMap;
use evenkeel_process::samples::{Detail, INTERVAL, LATENCY_BUCKETS, Rates, Sample, Source, Summary};
use missing_retries::MissingRetries;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use stream_lags::StreamLags;
use tokio::time::{MissedTickBehavior, interval_at};

/// Workers flush on whole seconds since they started. Sampling in between gives each interval equally many flushes.
const PHASE: Duration = Duration::from_millis(500);
/// Undelivered summaries that are kept: the console's 15 minutes, in about 1 MiB at most.
const BACKLOG_SAMPLES_MAX: usize = 450;

/// Reads and writes by table; `None` if the table is unknown.
type Outcomes = Vec<(Option<String>, [Tally; 2])>;

/// What all workers have counted since the last sample.
#[derive(Default)]
pub struct Activity {
    tables: BTreeMap<Option<String>, [Tally; 2]>,
    latency: BTreeMap<u8, u64>,
    rejected: u64,
    denied: u64,
    stream_lag_ms: BTreeMap<String, u64>,
}

/// What one worker has counted since its last flush.
pub struct WorkerActivity {
    /// Filled once per second.
    pub outcomes: RefCell<Outcomes>,
    /// Invalid or unauthorized item requests.
    pub rejected: Cell<u64>,
    /// The unauthorized ones among them.
    pub denied: Cell<u64>,
    stream_lag_ms: RefCell<BTreeMap<String, u64>>,
    latency: [Cell<u64>; LATENCY_BUCKETS],
}

impl WorkerActivity {
    pub fn new() -> WorkerActivity {
        let latency = std::array::from_fn(|_| Cell::new(0));
        let (outcomes, rejected, denied, stream_lag_ms) = Default::default();
        WorkerActivity { outcomes, rejected, denied, stream_lag_ms, latency }
    }

    /// Records the age of a record that a stream's reader gets; 0 if the reader has caught up.
    pub fn record_stream_lag(&self, table: &str, lag_ms: u64) {
        keep_greatest(&mut self.stream_lag_ms.borrow_mut(), table, lag_ms);
    }

    pub fn record_latency(&self, latency: Latency) {
        let count = &self.latency[usize::from(latency.console_bucket)];
        count.set(count.get() + 1);
    }

    pub fn flush(&self, total: &Mutex<Activity>) {
        let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
        total.rejected += self.rejected.take();
        total.denied += self.denied.take();
        for (table, lag_ms) in self.stream_lag_ms.take() {
            keep_greatest(&mut total.stream_lag_ms, &table, lag_ms);
        }
        for (table, tallies) in self.outcomes.take() {
            total
                .tables
                .entry(table)
                .or_default()
                .iter_mut()
                .zip(tallies)
                .for_each(|(sum, more)| sum.add(more));
        }
        for (bucket, count) in (0..).zip(&self.latency).filter(|(_, count)| count.get() > 0) {
            *total.latency.entry(bucket).or_default() += count.take();
        }
    }
}

fn keep_greatest(lags_ms: &mut BTreeMap<String, u64>, table: &str, lag_ms: u64) {
    match lags_ms.get_mut(table) {
        Some(greatest_ms) => *greatest_ms = lag_ms.max(*greatest_ms),
        None => drop(lags_ms.insert(table.to_owned(), lag_ms)),
    }
}

impl Activity {
    /// The requests of applications to all tables.
    fn total(&self) -> Tally {
        let mut total = Tally::default();
        let tables = self.tables.iter().filter(|(table, _)| !table.as_deref().is_some_and(is_own));
        tables.flat_map(|(_, tallies)| tallies).for_each(|tally| total.add(*tally));
        total
    }

    fn into_figures(self, span: Duration) -> (Summary, Detail) {
        let rate = |count: u64| count as f32 / span.as_secs_f32();
        let all = |tally: Tally| rate(tally.done + tally.failed + tally.throttled);
        let mut summary =
            Summary { rejected: rate(self.rejected), latency: self.latency, ..Summary::default() };
        let mut detail =
            Detail { denied: rate(self.denied), stream_lag_ms: self.stream_lag_ms, ..Detail::default() };
        for (table, [reads, writes]) in self.tables {
            let rates = Rates {
                reads: all(reads),
                writes: all(writes),
                failed: rate(reads.failed + writes.failed),
                throttled: rate(reads.throttled + writes.throttled),
            };
            if table.as_deref().is_some_and(is_own) {
                summary.internal += rates.reads + rates.writes;
            } else {
                summary.requests.add(rates, 1.0);
            }
            match table {
                Some(name) => drop(detail.tables.insert(name, rates)),
                None => detail.others = rates,
            }
        }
        (summary, detail)
    }
}

/// Summaries that no node has stored, by the end of their interval. Details expire too soon to be kept.
#[derive(Default)]
struct Backlog(RefCell<SortedMap<Instant, Sample<Summary>>>);

impl Backlog {
    /// Sends a sample and then the backlog, one at a time, until an attempt fails.
    async fn deliver(
        &self,
        mut ended: Instant,
        mut summary: Sample<Summary>,
        mut detail: String,
        send: impl AsyncFn(String, String) -> bool,
    ) {
        while send(summary.to_json(), std::mem::take(&mut detail)).await {
            let Some(next) = self.0.borrow_mut().pop_last() else { return };
            (ended, summary) = next;
            summary.delay_ms = Some(ended.elapsed().as_millis() as u64);
        }
        let mut kept = self.0.borrow_mut();
        kept.insert(ended, summary);
        if kept.len() > BACKLOG_SAMPLES_MAX {
            kept.pop_first();
        }
    }
}

/// Sends a sample after each interval, also an idle one. One worker runs this.
pub async fn run(front: Rc<Frontend>, name: String, activity: Arc<Mutex<Activity>>) {
    let source = Source::Router(name, RandomState::new().hash_one(()));
    let writer = Rc::<SampleWriter>::default();
    let backlog = Rc::<Backlog>::default();
    let mut sampled_at = Instant::now() + PHASE;
    let mut stream_lags = StreamLags::default();
    let mut ticks = interval_at((sampled_at + INTERVAL).into(), INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut missing_retries = MissingRetries::default();
    let lost = LOST.register_counter(Vec::new());
    for sequence in 0.. {
        ticks.tick().await;
        let span = sampled_at.elapsed();
        sampled_at += span;
        let counted = std::mem::take(&mut *activity.lock().unwrap_or_else(PoisonError::into_inner));
        lost.increment(missing_retries.update(counted.total()));
        let (summary, mut detail) = counted.into_figures(span);
        detail.stream_lag_ms = stream_lags.update(detail.stream_lag_ms, sampled_at);
        detail.jobs = front.archive.as_ref().map(Archive::running_jobs).unwrap_or_default();
        detail.lacks_archive = front.archive.is_none();
        detail.issuers_without_keys = front.issuers.without_keys();
        let summary = Sample::new(&source, sequence, span, summary);
        let detail = Sample::encode(&source, sequence, span, detail);
        let front = front.clone();
        let writer = writer.clone();
        let backlog = backlog.clone();
        // An attempt that times out must not delay the next sample.
        evenkeel_tasks::spawn_local(async move {
            let send = async |summary, detail| writer.send(&front.client, summary, detail).await;
            backlog.deliver(sampled_at, summary, detail, send).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_newest_undelivered_samples_are_sent_later_with_their_delay() {
        let backlog = Backlog::default();
        let stored = RefCell::new(Vec::new());
        let began = Instant::now();
        // The path returns for ten samples, fails again, and then stays.
        for (sequence, stored_max) in (0..500).map(|sequence| (sequence, 0)).chain([(500, 10), (501, 1000)]) {
            let send = async |summary: String, _| {
                let sample: Sample<Summary> = serde_json::from_str(&summary).unwrap();
                assert_eq!(sample.delay_ms.is_some(), sample.sequence != sequence);
                let is_reachable = stored.borrow().len() < stored_max;
                stored.borrow_mut().extend(is_reachable.then_some(sample.sequence));
                is_reachable
            };
            let sample =
                Sample::new(&Source::Router("a".to_owned(), 1), sequence, INTERVAL, Summary::default());
            backlog.deliver(began + Duration::from_nanos(sequence), sample, String::new(), send).await;
        }
        stored.borrow_mut().sort_unstable();
        assert_eq!(stored.take(), Vec::from_iter(50..=501));
    }
}
