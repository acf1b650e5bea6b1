//! The span and the latency of each operation, for `tracing`, `metrics` and [`Client::latencies`](crate::Client::latencies).

use evenkeel_caller::{Blame, Error, TRACING_TARGET, lock};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::TableRow;
use hdrhistogram::Histogram;
use metrics::{Key, Label, Level, Metadata, Unit};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tracing::Span;
use tracing::field::{Empty, display};

const DURATION_METRIC: &str = "evenkeel_client_request_duration_seconds";
const METADATA: Metadata<'static> = Metadata::new(TRACING_TARGET, Level::INFO, Some(module_path!()));

/// Global, like the recorder that it concerns.
static ARE_METRICS_ENABLED: AtomicBool = AtomicBool::new(true);

/// Keeps later clients from using the `metrics` recorder. For servers, which export latencies of their own.
pub fn disable_metrics() {
    ARE_METRICS_ENABLED.store(false, Ordering::Relaxed);
}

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
    Search,
    Stream,
    Control,
}

const NAMES: [&str; 10] =
    ["get", "put", "update", "delete", "range", "transact", "together", "search", "stream", "control"];
/// The first kinds, which [`Timing::latencies`] reports.
const ITEM_OPERATIONS: usize = Operation::Search as usize + 1;

/// How an operation has ended, as an index into [`OUTCOMES`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Ok,
    Rejected,
    Throttled,
    Failed,
    Dropped,
}

const OUTCOMES: [&str; 5] = ["ok", "rejected", "throttled", "failed", "dropped"];

/// End-to-end latencies of one kind of operation, including retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OperationLatencies {
    /// `get`, `put`, `update`, `delete`, `range` (one page of a query or scan), `transact`, `together` (a
    /// transactional read), or `search`.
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

/// The latencies of a client's operations.
pub(crate) struct Timing {
    latencies_us: [Mutex<Histogram<u64>>; ITEM_OPERATIONS],
    /// By operation and outcome; empty if metrics are disabled. Handles would miss a recorder that is installed later.
    keys: Vec<[Key; OUTCOMES.len()]>,
}

/// One operation in progress. It is recorded when this is dropped.
pub(crate) struct Timed<'a> {
    timing: Option<&'a Timing>,
    /// Boxed to keep the futures of requests small.
    span: Option<Box<Span>>,
    operation: Operation,
    outcome: Outcome,
    pub(crate) began: Instant,
}

impl Timing {
    pub(crate) fn new() -> Timing {
        let empty = |_| Mutex::new(Histogram::new(DIGITS).expect("so few digits are supported"));
        let key = |operation: &'static str, outcome: &'static str| {
            let labels = vec![Label::new("operation", operation), Label::new("outcome", outcome)];
            Key::from_parts(DURATION_METRIC, labels)
        };
        let mut keys = Vec::new();
        if ARE_METRICS_ENABLED.load(Ordering::Relaxed) {
            metrics::describe_histogram!(
                DURATION_METRIC,
                Unit::Seconds,
                "Request latency, including retries."
            );
            keys.extend(NAMES.map(|operation| OUTCOMES.map(|outcome| key(operation, outcome))));
        }
        Timing { latencies_us: std::array::from_fn(empty), keys }
    }

    /// Starts an operation. Item operations on the catalogue are internal, so their latencies are not recorded.
    pub(crate) fn begin(&self, operation: Operation, table: &TableRow) -> Timed<'_> {
        let is_catalogue = table.id == TableId::CATALOGUE;
        let span = tracing::debug_span!(
            target: TRACING_TARGET,
            "request",
            operation = NAMES[operation as usize],
            table = (!is_catalogue).then_some(table.name.as_str()),
            outcome = Empty,
            error = Empty,
        );
        Timed {
            timing: (!is_catalogue || operation == Operation::Control).then_some(self),
            span: (!span.is_disabled()).then(|| Box::new(span)),
            operation,
            outcome: Outcome::Dropped,
            began: Instant::now(),
        }
    }

    /// The latencies of each kind of operation that has run.
    pub(crate) fn latencies(&self) -> Vec<OperationLatencies> {
        let named = NAMES.into_iter().zip(&self.latencies_us);
        named.filter_map(|(operation, latencies)| summary(operation, &lock(latencies))).collect()
    }
}

impl Timed<'_> {
    /// Runs a future in the operation's span. It is borrowed, so that the caller's future does not hold it twice.
    pub(crate) fn scope<F: Future>(&self, mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let _entered = self.span.as_deref().map(Span::enter);
            future.as_mut().poll(context)
        })
    }

    /// Ends the operation with its result.
    pub(crate) fn end<T>(mut self, result: &Result<T, Error>) {
        self.outcome = match result {
            Ok(_) => Outcome::Ok,
            Err(Error::Throttled { .. }) => Outcome::Throttled,
            Err(error) if error.blame() == Blame::Application => Outcome::Rejected,
            Err(_) => Outcome::Failed,
        };
        if let (Some(span), Err(error)) = (&self.span, result) {
            span.record("error", display(error));
        }
    }

    /// Ends a transaction that was cancelled without an error.
    pub(crate) fn reject(mut self) {
        self.outcome = Outcome::Rejected;
    }
}

impl Drop for Timed<'_> {
    fn drop(&mut self) {
        let operation = self.operation as usize;
        let outcome = self.outcome as usize;
        if let Some(span) = &self.span {
            span.record("outcome", OUTCOMES[outcome]);
        }
        let Some(Timing { latencies_us, keys }) = self.timing else { return };
        let took = self.began.elapsed();
        if let Some(keys) = keys.get(operation) {
            metrics::with_recorder(|recorder| recorder.register_histogram(&keys[outcome], &METADATA))
                .record(took);
        }
        if let Some(latencies_us) = latencies_us.get(operation).filter(|_| self.outcome != Outcome::Dropped) {
            // Fails only if the histogram cannot grow to this value, which must not fail the operation.
            let _ = lock(latencies_us).record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        }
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
        use Operation::{Control, Delete, Get, Put, Range, Search, Stream, Together, Transact, Update};
        let all = [Get, Put, Update, Delete, Range, Transact, Together, Search, Stream, Control];
        let names = all.map(|operation| format!("{operation:?}").to_lowercase());
        assert_eq!(names, NAMES);
        let timing = Timing::new();
        let catalogue = crate::routing::catalogue::catalogue_table();
        let table = TableRow { id: TableId(7), ..catalogue.clone() };
        timing.begin(Update, &table).end(&Ok(()));
        timing.begin(Get, catalogue).end(&Ok(()));
        drop(timing.begin(Put, &table));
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
