//! Item request outcomes, which measure client-observed availability.
//!
//! Each worker counts in plain cells. Once per second it adds them to the metrics, and to the windows reported to the
//! cluster.

use crate::consumption::{Consumption, TableCounts};
use crate::injection::Fault;
use crate::invocation::Attempts;
use crate::latency::Latency;
use crate::metric_table as metric;
use crate::sampler::WorkerActivity;
use evenkeel_admission::AccessKind;
use evenkeel_availability::{BUCKETS, Tally, Window, Windows};
use evenkeel_dynamodb::operation::Class;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_model::catalogue::{TableRow, is_hidden};
use evenkeel_process::{HistogramHandle, HistogramSnapshot};
use metrics::{Counter, Label};
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A disconnect before this counts as a cancellation, and a later one as a timeout.
const CANCEL_WINDOW: Duration = Duration::from_secs(1);
/// The label for requests whose table is unknown; not a valid table name.
const UNKNOWN: &str = "(unknown)";

/// What an item request has accessed so far.
#[derive(Default)]
pub struct RequestTarget {
    pub tables: RefCell<SmallVec<[Arc<TableRow>; 1]>>,
    /// The tables that could not be opened because of a cluster failure.
    pub unopened: RefCell<Vec<String>>,
    /// Whether it writes, where its statements determine that.
    pub writes: Cell<bool>,
    /// Whether its caller has the permission for it.
    pub is_authorized: Cell<bool>,
    /// Whether it was sent to the region for which it is signed.
    pub is_forwarded: Cell<bool>,
    /// Whether it was throttled, where the error kind does not show that.
    pub throttled: Cell<bool>,
    /// The error that `evenkeel dev` injects into it.
    pub injected: Cell<Option<Fault>>,
    /// The denials of single statements, which do not fail their batch.
    pub denials: RefCell<Vec<ApiError>>,
    /// The tables with data events, if there are any.
    pub audited: OnceCell<Arc<evenkeel_audit::Selection>>,
    /// The keys for those events, by table.
    pub keys: RefCell<Vec<(evenkeel_model::TableId, serde_json::Value)>>,
}

impl RequestTarget {
    /// The name of the first table. Only an authorized item request has one.
    pub fn first_table(&self) -> Option<String> {
        let opened = self.tables.borrow().first().map(|table| table.name.clone());
        opened.or_else(|| self.unopened.borrow().first().cloned())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// Served, including failed conditions and duplicate items.
    Done,
    Failed,
    Throttled,
    /// The request lacked a valid signature or a permission.
    Denied,
    /// The request was invalid.
    Refused,
}

impl RequestOutcome {
    pub fn of(status: u16, error: Option<ErrorKind>) -> RequestOutcome {
        match error {
            // A successful response may have been replaced for lack of memory.
            _ if status >= 500 => RequestOutcome::Failed,
            None
            | Some(
                ErrorKind::ConditionalCheckFailed | ErrorKind::DuplicateItem | ErrorKind::TransactionCanceled,
            ) => RequestOutcome::Done,
            Some(ErrorKind::ThroughputExceeded | ErrorKind::Throttling) => RequestOutcome::Throttled,
            Some(ErrorKind::AccessDenied | ErrorKind::Authentication(_)) => RequestOutcome::Denied,
            Some(_) => RequestOutcome::Refused,
        }
    }

    fn tally(self, attempts: Attempts) -> Tally {
        let is_failed = self == RequestOutcome::Failed;
        Tally {
            done: (self == RequestOutcome::Done).into(),
            failed: is_failed.into(),
            lost: (is_failed && attempts.is_last()).into(),
            throttled: (self == RequestOutcome::Throttled).into(),
            repeated: attempts.is_repeated().into(),
        }
    }
}

/// One table's unreported outcomes: reads, then writes.
#[derive(Default)]
pub struct TableAvailability {
    tallies: [Cell<Tally>; 2],
    /// Counters of the requests that were done, and of those that failed.
    handles: [OnceCell<[Counter; 2]>; 2],
    latency: RefCell<HistogramSnapshot>,
    latency_handle: OnceCell<HistogramHandle>,
}

impl TableAvailability {
    fn count(&self, access: AccessKind, one: Tally) {
        let cell = &self.tallies[access as usize];
        let mut tally = cell.get();
        tally.add(one);
        cell.set(tally);
    }

    pub fn take(&self) -> Option<[Tally; 2]> {
        let result = self.tallies.each_ref().map(Cell::take);
        result.iter().any(|tally| !tally.is_empty()).then_some(result)
    }

    fn publish(&self, table: &str, result: &[Tally; 2]) {
        let register =
            || HistogramHandle::new(metric::TABLE_DURATION, &[Label::new("table", table.to_owned())]);
        self.latency_handle.get_or_init(register).publish(*self.latency.borrow());
        for ((access, tally), handles) in ["read", "write"].into_iter().zip(result).zip(&self.handles) {
            if tally.done + tally.failed == 0 {
                continue;
            }
            // Register both, so that the first failure is an increase and not a new series.
            let [done, failed] = handles.get_or_init(|| {
                ["done", "failed"].map(|outcome| {
                    metric::TABLE_REQUESTS.register_counter(vec![
                        Label::new("table", table.to_owned()),
                        Label::new("way", access),
                        Label::new("outcome", outcome),
                    ])
                })
            });
            done.increment(tally.done);
            failed.increment(tally.failed);
        }
    }
}

/// One worker's outcomes that are not counted by table.
pub struct WorkerAvailability {
    unknown: TableAvailability,
    /// Latency histograms of application requests: reads, then writes.
    latency: [[Cell<u64>; BUCKETS]; 2],
    repeated: Counter,
    lost: Counter,
    denied: Counter,
    /// The counts for the console.
    pub activity: WorkerActivity,
}

impl WorkerAvailability {
    pub fn new() -> WorkerAvailability {
        WorkerAvailability {
            unknown: TableAvailability::default(),
            latency: Default::default(),
            activity: WorkerActivity::new(),
            repeated: metric::REPEATED.register_counter(Vec::new()),
            lost: metric::LOST.register_counter(Vec::new()),
            denied: metric::DENIED.register_counter(Vec::new()),
        }
    }

    /// Adds the counts to the metrics and to the window containing this Unix time.
    pub fn report(&self, now_s: u64, consumption: &Consumption, windows: &Mutex<Windows>) {
        let unknown = self.unknown.take();
        let tables = consumption.take_observed();
        if unknown.is_none() && tables.is_empty() {
            return;
        }
        let named = tables.iter().map(|(counts, tallies)| (Some(counts.name.clone()), *tallies));
        self.activity.outcomes.replace(named.chain(unknown.map(|tallies| (None, tallies))).collect());
        let mut windows = windows.lock().unwrap_or_else(PoisonError::into_inner);
        let window = windows.at(now_s);
        for (counts, result) in &tables {
            window.add(Some(&counts.name), *result);
            if !counts.is_own {
                self.publish(&counts.observed, &counts.name, result);
            }
        }
        if let Some(result) = unknown {
            window.add(None, result);
            self.publish(&self.unknown, UNKNOWN, &result);
        }
        self.take_latency(window);
    }

    fn publish(&self, observed: &TableAvailability, table: &str, result: &[Tally; 2]) {
        observed.publish(table, result);
        self.repeated.increment(result.iter().map(|tally| tally.repeated).sum());
        self.lost.increment(result.iter().map(|tally| tally.lost).sum());
    }

    fn take_latency(&self, window: &mut Window) {
        for (cell, sum) in self.latency.iter().flatten().zip(window.latency.iter_mut().flatten()) {
            *sum += cell.take();
        }
    }
}

/// An in-flight item request. Being dropped without a response means that the client disconnected.
pub struct InFlight<'a> {
    consumption: &'a Consumption,
    subject: &'a RequestTarget,
    access: AccessKind,
    attempts: Attempts,
    since: Instant,
    is_done: bool,
}

impl<'a> InFlight<'a> {
    /// Starts tracking a request; `None` if it is not an item request.
    pub fn begin(
        consumption: &'a Consumption,
        subject: &'a RequestTarget,
        operation: Operation,
        attempts: Attempts,
        since: Instant,
    ) -> Option<InFlight<'a>> {
        let access = access(operation)?;
        Some(InFlight { consumption, subject, access, attempts, since, is_done: false })
    }

    /// Whether a client that has disconnected by `now` counts as timed out.
    pub fn is_late(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) >= CANCEL_WINDOW
    }

    pub fn end(mut self, result: RequestOutcome, took: Latency) {
        self.is_done = true;
        let result = if self.subject.throttled.get() { RequestOutcome::Throttled } else { result };
        let is_timed = matches!(result, RequestOutcome::Done | RequestOutcome::Failed);
        let is_of_applications = self.count(result, is_timed.then_some(took));
        let activity = &self.consumption.observed.activity;
        if matches!(result, RequestOutcome::Refused | RequestOutcome::Denied) {
            activity.rejected.update(|count| count + 1);
        }
        if result == RequestOutcome::Denied {
            activity.denied.update(|count| count + 1);
            self.consumption.observed.denied.increment(1);
        }
        if is_of_applications && is_timed {
            let count = &self.consumption.observed.latency[self.access() as usize]
                [usize::from(took.availability_bucket)];
            count.set(count.get() + 1);
            activity.record_latency(took);
        }
    }

    fn access(&self) -> AccessKind {
        if self.subject.writes.get() { AccessKind::Write } else { self.access }
    }

    /// Counts it once for each of its tables; returns whether one of them is an application's, or may be.
    fn count(&self, result: RequestOutcome, took: Option<Latency>) -> bool {
        let one = result.tally(self.attempts);
        let mut is_of_applications = false;
        let mut count = |counts: Option<Rc<TableCounts>>| {
            is_of_applications |= counts.as_ref().is_none_or(|counts| !counts.is_own);
            let observed =
                counts.as_ref().map_or(&self.consumption.observed.unknown, |counts| &counts.observed);
            observed.count(self.access(), one);
            if let Some(took) = took {
                took.add_to(&mut observed.latency.borrow_mut());
            }
        };
        let tables = self.subject.tables.borrow();
        let unopened = self.subject.unopened.borrow();
        for (index, table) in tables.iter().enumerate() {
            // A batch may name a table by both name and ARN. An index read also opens the base table.
            if !is_hidden(&table.name) && tables[..index].iter().all(|earlier| earlier.id != table.id) {
                count(Some(self.consumption.of(table)));
            }
        }
        for (index, name) in unopened.iter().enumerate() {
            let is_counted = is_hidden(name)
                || unopened[..index].contains(name)
                || tables.iter().any(|table| table.name == *name);
            if !is_counted {
                count(self.consumption.named(name));
            }
        }
        if tables.is_empty() && unopened.is_empty() {
            count(None);
        }
        is_of_applications
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.is_done && self.is_late(Instant::now()) {
            self.count(RequestOutcome::Failed, None);
        }
    }
}

/// Whether an item operation reads or writes; `None` for table operations. Statements default to reads.
fn access(operation: Operation) -> Option<AccessKind> {
    match operation.class() {
        Class::WritesItems => Some(AccessKind::Write),
        Class::ReadsItems | Class::Statements => Some(AccessKind::Read),
        Class::SeeksStream | Class::ReadsSettings | Class::Manages => None,
    }
}
