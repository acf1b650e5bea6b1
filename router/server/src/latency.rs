//! One worker's latency histograms.

use crate::metric_table::{REQUEST_DURATION, STALL, WORKER_DURATION};
use evenkeel_availability::{BUCKETS_US, bucket};
use evenkeel_dynamodb::Operation;
use evenkeel_host::histogram::BOUNDS_US;
use evenkeel_model::cold::IndirectSort;
use evenkeel_process::samples::{LATENCY_BUCKETS, bucket_start_us, latency_bucket};
use evenkeel_process::{Histogram, HistogramHandle, HistogramSnapshot};
use metrics::Label;
use std::cell::{OnceCell, RefCell};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The index of requests without a known operation.
const UNKNOWN: usize = Operation::ALL.len();
/// Operations whose series exist from the start. The others appear with their first request.
const COMMON: [Operation; 6] = [
    Operation::GetItem,
    Operation::PutItem,
    Operation::UpdateItem,
    Operation::DeleteItem,
    Operation::Query,
    Operation::Scan,
];
const STALL_PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The inclusive upper bounds of the buckets of all three scales, in order.
static BOUNDS: LazyLock<Vec<Latency>> = LazyLock::new(|| {
    let prometheus = BOUNDS_US.map(|bound_us| bound_us * 1000);
    let availability = BUCKETS_US.map(|bound_us| bound_us * 1000 + 999);
    let console = (0..LATENCY_BUCKETS).map(|bucket| bucket_start_us(bucket) as u64 * 1000 - 1);
    let mut bounds: Vec<u64> = console.chain(prometheus).chain(availability).chain([u64::MAX]).collect();
    bounds.sort_indirect();
    bounds.into_iter().map(Latency::on_each_scale).collect()
});

/// A request's latency with its buckets, found in one search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    pub ns: u64,
    prometheus_bucket: u8,
    pub availability_bucket: u8,
    pub console_bucket: u8,
}

impl Latency {
    pub fn of(took: Duration) -> Latency {
        let ns = took.as_nanos() as u64;
        Latency { ns, ..BOUNDS[BOUNDS.partition_point(|bound| bound.ns < ns)] }
    }

    pub fn add_to(self, histogram: &mut HistogramSnapshot) {
        histogram.buckets[usize::from(self.prometheus_bucket)] += 1;
        histogram.sum_ns = histogram.sum_ns.wrapping_add(self.ns);
    }

    fn on_each_scale(ns: u64) -> Latency {
        Latency {
            ns,
            prometheus_bucket: BOUNDS_US.partition_point(|bound_us| bound_us * 1000 < ns) as u8,
            availability_bucket: bucket(ns / 1000) as u8,
            console_bucket: latency_bucket(ns / 1000) as u8,
        }
    }
}

pub struct Latencies([RefCell<HistogramSnapshot>; UNKNOWN + 1]);

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies(std::array::from_fn(|_| RefCell::default()))
    }
}

impl Latencies {
    pub fn record(&self, operation: Option<Operation>, latency: Latency) {
        latency.add_to(&mut self.0[operation.map_or(UNKNOWN, |operation| operation as usize)].borrow_mut());
    }
}

/// Publishes each histogram by operation and by worker. Both labels on one metric would multiply its series.
pub struct LatencyReporter {
    worker: Vec<Label>,
    handles: Vec<OnceCell<[HistogramHandle; 2]>>,
}

impl LatencyReporter {
    pub fn new(worker: Vec<Label>) -> LatencyReporter {
        LatencyReporter { worker, handles: (0..=UNKNOWN).map(|_| OnceCell::new()).collect() }
    }

    pub fn report(&self, latencies: &Latencies) {
        for (index, histogram) in latencies.0.iter().enumerate() {
            let operation = Operation::ALL.get(index);
            let snapshot = *histogram.borrow();
            if snapshot.count() == 0 && !operation.is_some_and(|operation| COMMON.contains(operation)) {
                continue;
            }
            let handles = self.handles[index].get_or_init(|| {
                let name = operation.map_or("(unknown)", |operation| operation.name());
                [
                    HistogramHandle::new(REQUEST_DURATION, &[Label::new("operation", name)]),
                    HistogramHandle::new(WORKER_DURATION, &self.worker),
                ]
            });
            for handle in handles {
                handle.publish(snapshot);
            }
        }
    }
}

/// Samples how late a timer fires on this worker: tokio has no stable hook for the turns of a busy event loop.
pub async fn watch_stalls(worker: usize) {
    let handle = HistogramHandle::new(STALL, &[Label::new("worker", worker.to_string())]);
    let stalls = Histogram::default();
    loop {
        let due = Instant::now() + STALL_PROBE_INTERVAL;
        sleep_until(due).await;
        stalls.record(due.elapsed().as_nanos() as u64);
        handle.publish(stalls.snapshot());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_search_finds_the_bucket_on_every_scale() {
        let latencies = Latencies::default();
        let histogram = Histogram::default();
        for ns in BOUNDS.iter().flat_map(|bound| [bound.ns, bound.ns.wrapping_add(1)]) {
            let latency = Latency::of(Duration::from_nanos(ns));
            assert_eq!(latency, Latency::on_each_scale(ns));
            latencies.record(None, latency);
            histogram.record(ns);
        }
        assert_eq!(latencies.0[UNKNOWN].take(), histogram.snapshot());
    }
}
