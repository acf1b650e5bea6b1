//! One worker's counters: plain cells on the request path, copied to metrics once per second.

use crate::access::{Access, Verdict};
use crate::latency::{Latencies, Latency, LatencyReporter};
use crate::metric_table as table;
use evenkeel_client_core::ClientStatistics;
use evenkeel_dynamodb::Operation;
use metrics::{Counter, Gauge, Label};
use std::cell::Cell;

const CLASSES: [&str; 3] = ["2xx", "4xx", "5xx"];
const OPERATIONS: usize = Operation::ALL.len();

/// Responses by operation and class.
struct ResponseCounts([[Cell<u64>; CLASSES.len()]; OPERATIONS]);

impl Default for ResponseCounts {
    fn default() -> ResponseCounts {
        ResponseCounts(std::array::from_fn(|_| Default::default()))
    }
}

#[derive(Default)]
pub struct Counts {
    answered: ResponseCounts,
    unknown: Cell<u64>,
    durations: Latencies,
    bytes_in: Cell<u64>,
    bytes_out: Cell<u64>,
    open: Cell<u64>,
    ended: [Cell<u64>; CloseReason::ALL.len()],
    streams_ended: [Cell<u64>; StreamEnd::ALL.len()],
}

/// An open connection, counted until this is dropped.
pub struct ConnectionGuard<'a>(&'a Cell<u64>);

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

fn add(cell: &Cell<u64>, amount: u64) {
    cell.set(cell.get() + amount);
}

impl Counts {
    pub fn answered(&self, operation: Option<Operation>, status: u16, took: Latency, bytes: (usize, usize)) {
        match operation {
            Some(operation) => add(&self.answered.0[operation as usize][class(status)], 1),
            None => add(&self.unknown, 1),
        }
        self.durations.record(operation, took);
        add(&self.bytes_in, bytes.0 as u64);
        add(&self.bytes_out, bytes.1 as u64);
    }

    /// How many connections the router has ended, by reason.
    #[cfg(test)]
    pub fn close_counts(&self) -> Vec<u64> {
        self.ended.iter().map(Cell::get).collect()
    }

    pub fn opened(&self) -> ConnectionGuard<'_> {
        add(&self.open, 1);
        ConnectionGuard(&self.open)
    }

    pub fn ended(&self, reason: CloseReason) {
        add(&self.ended[reason as usize], 1);
    }

    pub fn stream_ended(&self, reason: StreamEnd) {
        add(&self.streams_ended[reason as usize], 1);
    }
}

fn class(status: u16) -> usize {
    match status {
        0..400 => 0,
        400..500 => 1,
        _ => 2,
    }
}

pub struct MetricsReporter {
    answered: Vec<[Counter; CLASSES.len()]>,
    unknown: Counter,
    durations: LatencyReporter,
    bytes_in: Counter,
    bytes_out: Counter,
    signatures: [Counter; Verdict::ALL.len()],
    connections: Gauge,
    ended: [Counter; CloseReason::ALL.len()],
    streams_ended: [Counter; StreamEnd::ALL.len()],
    /// Counters of the client that talks to the cluster.
    client: [Counter; table::CLIENT.len()],
}

impl MetricsReporter {
    pub fn new(worker: usize) -> MetricsReporter {
        let own = vec![Label::new("worker", worker.to_string())];
        let with = |name: &'static str, value: String| {
            let mut labels = own.clone();
            labels.push(Label::new(name, value));
            labels
        };
        let of_operation = |operation: &Operation| {
            CLASSES.map(|class| {
                let mut labels = with("operation", operation.name().to_owned());
                labels.push(Label::new("class", class));
                table::REQUESTS.register_counter(labels)
            })
        };
        MetricsReporter {
            answered: Operation::ALL.iter().map(of_operation).collect(),
            unknown: table::REQUESTS_UNKNOWN.register_counter(own.clone()),
            durations: LatencyReporter::new(own.clone()),
            bytes_in: table::RECEIVED.register_counter(own.clone()),
            bytes_out: table::SENT.register_counter(own.clone()),
            signatures: Verdict::ALL.map(|verdict| {
                table::SIGNATURES.register_counter(with("verdict", verdict.name().to_owned()))
            }),
            connections: table::CONNECTIONS.register_gauge(own.clone()),
            ended: CloseReason::ALL.map(|reason| {
                table::CONNECTIONS_ENDED.register_counter(with("reason", reason.name().to_owned()))
            }),
            streams_ended: StreamEnd::ALL.map(|reason| {
                table::STREAMS_ENDED.register_counter(with("reason", reason.name().to_owned()))
            }),
            client: table::CLIENT.map(|metric| metric.register_counter(own.clone())),
        }
    }

    pub fn report(&self, counts: &Counts, access: &Access, client: &ClientStatistics) {
        for (handles, cells) in self.answered.iter().zip(&counts.answered.0) {
            for (handle, cell) in handles.iter().zip(cells) {
                handle.absolute(cell.get());
            }
        }
        self.unknown.absolute(counts.unknown.get());
        self.durations.report(&counts.durations);
        self.bytes_in.absolute(counts.bytes_in.get());
        self.bytes_out.absolute(counts.bytes_out.get());
        self.connections.set(counts.open.get() as f64);
        for (handle, cell) in self.ended.iter().zip(&counts.ended) {
            handle.absolute(cell.get());
        }
        for (handle, cell) in self.streams_ended.iter().zip(&counts.streams_ended) {
            handle.absolute(cell.get());
        }
        for (handle, (_, count)) in self.signatures.iter().zip(access.verdicts()) {
            handle.absolute(count);
        }
        for (handle, (_, count)) in self.client.iter().zip(client.by_name()) {
            handle.absolute(count);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    TooMany,
    /// No request came, or not all of its head.
    NoRequest,
    Unread,
    /// Its peer spoke no TLS, or did not accept the certificate.
    NoTls,
}

impl CloseReason {
    /// All reasons, in the order of their numbers.
    pub const ALL: [CloseReason; 4] =
        [CloseReason::TooMany, CloseReason::NoRequest, CloseReason::Unread, CloseReason::NoTls];

    pub fn name(self) -> &'static str {
        match self {
            CloseReason::TooMany => "too_many",
            CloseReason::NoRequest => "no_request",
            CloseReason::Unread => "unread",
            CloseReason::NoTls => "no_tls",
        }
    }
}

/// Why the router has refused a request, or given up on its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    NoMemory,
    TooSlow,
    Unread,
}

impl StreamEnd {
    /// All reasons, in the order of their numbers.
    pub const ALL: [StreamEnd; 3] = [StreamEnd::NoMemory, StreamEnd::TooSlow, StreamEnd::Unread];

    pub fn name(self) -> &'static str {
        match self {
            StreamEnd::NoMemory => "no_memory",
            StreamEnd::TooSlow => "too_slow",
            StreamEnd::Unread => "unread",
        }
    }
}
