//! Latency histograms by operation.

use evenkeel_caller::lock;
use evenkeel_model::TableId;
use hdrhistogram::Histogram;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Significant digits of latencies.
const DIGITS: u8 = 3;

/// The operation kinds, as indexes into [`NAMES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Get,
    Put,
    Update,
    Delete,
    Range,
    Transact,
    Together,
}

const NAMES: [&str; 7] = ["get", "put", "update", "delete", "range", "transact", "together"];

/// End-to-end latencies of one kind of operation, including retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationLatencies {
    /// `get`, `put`, `update`, `delete`, `range` (one page of a query or scan), `transact`, or `together` (a
    /// transactional read).
    pub operation: &'static str,
    /// The number of operations, including failures.
    pub count: u64,
    /// The mean.
    pub mean: Duration,
    /// The median.
    pub p50: Duration,
    /// The 99th percentile.
    pub p99: Duration,
    /// The 99.9th percentile.
    pub p999: Duration,
    /// The maximum.
    pub max: Duration,
}

/// The latencies of a client's operations, in microseconds.
pub(crate) struct Timing([Mutex<Histogram<u64>>; NAMES.len()]);

/// A timer for one operation. Cancelled operations are not recorded.
pub(crate) struct Timed<'a> {
    latencies_us: Option<&'a Mutex<Histogram<u64>>>,
    pub(crate) began: Instant,
}

impl Timing {
    pub(crate) fn new() -> Timing {
        let empty = |_| Mutex::new(Histogram::new(DIGITS).expect("so few digits are supported"));
        Timing(NAMES.map(empty))
    }

    /// Starts timing an operation. Catalogue operations are internal and not recorded.
    pub(crate) fn begin(&self, operation: Operation, table: TableId) -> Timed<'_> {
        let latencies_us = (table != TableId::CATALOGUE).then_some(&self.0[operation as usize]);
        Timed { latencies_us, began: Instant::now() }
    }

    /// The latencies of each kind of operation that has run.
    pub(crate) fn latencies(&self) -> Vec<OperationLatencies> {
        let named = NAMES.into_iter().zip(&self.0);
        named.filter_map(|(operation, latencies)| summary(operation, &lock(latencies))).collect()
    }
}

impl Timed<'_> {
    /// Records the elapsed time.
    pub(crate) fn end(self) {
        let Some(latencies_us) = self.latencies_us else {
            return;
        };
        let took_us = u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX);
        // Fails only if the histogram cannot grow to this value, which must not fail the operation.
        let _ = lock(latencies_us).record(took_us);
    }
}

fn summary(operation: &'static str, latencies_us: &Histogram<u64>) -> Option<OperationLatencies> {
    let at = |quantile| Duration::from_micros(latencies_us.value_at_quantile(quantile));
    (!latencies_us.is_empty()).then(|| OperationLatencies {
        operation,
        count: latencies_us.len(),
        mean: Duration::from_secs_f64(latencies_us.mean() / 1e6),
        p50: at(0.5),
        p99: at(0.99),
        p999: at(0.999),
        max: Duration::from_micros(latencies_us.max()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_has_its_index() {
        use Operation::{Delete, Get, Put, Range, Together, Transact, Update};
        let all = [Get, Put, Update, Delete, Range, Transact, Together];
        let names = all.map(|operation| format!("{operation:?}").to_lowercase());
        assert_eq!(names, NAMES);
        let timing = Timing::new();
        timing.begin(Update, TableId(7)).end();
        timing.begin(Get, TableId::CATALOGUE).end();
        let _dropped = timing.begin(Put, TableId(7));
        let stats: Vec<_> = timing.latencies().iter().map(|stats| (stats.operation, stats.count)).collect();
        assert_eq!(stats, [("update", 1)]);
    }

    #[test]
    fn latencies_are_reported_to_three_digits() {
        let mut latencies_us = Histogram::new(DIGITS).unwrap();
        for took_us in 1..=10_000 {
            latencies_us.record(took_us).unwrap();
        }
        let stats = summary("get", &latencies_us).unwrap();
        let expected = [(stats.mean, 5_000), (stats.p50, 5_000), (stats.p99, 9_900), (stats.p999, 9_990)];
        for (found, expected) in expected.into_iter().chain([(stats.max, 10_000)]) {
            assert!(found.as_micros().abs_diff(expected) <= 10, "{stats:?}");
        }
        assert_eq!(stats.count, 10_000);
    }
}
