//! One worker's latency histograms.

use crate::metric_table::{REQUEST_DURATION, STALL, WORKER_DURATION};
use evenkeel_dynamodb::Operation;
use evenkeel_process::{Histogram, HistogramHandle};
use metrics::Label;
use std::cell::OnceCell;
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

/// Request latencies by operation.
pub struct Latencies([Histogram; UNKNOWN + 1]);

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies(std::array::from_fn(|_| Histogram::default()))
    }
}

impl Latencies {
    pub fn record(&self, operation: Option<Operation>, took: Duration) {
        self.0[operation.map_or(UNKNOWN, |operation| operation as usize)].record(took.as_nanos() as u64);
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
            let (operation, snapshot) = (Operation::ALL.get(index), histogram.snapshot());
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
            handles.iter().for_each(|handle| handle.publish(snapshot));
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
