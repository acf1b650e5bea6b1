//! Schedules a shard's background I/O.
//!
//! A drive serves operations roughly in order, so a WAL write or a cold read waits for all bytes that were submitted before
//! it. Those two therefore wait for no budget. Everything else passes the shard's [`BackgroundQueue`], which takes turns
//! with the other shards on the drive's [`DriveBudget`].

mod budget;
mod meter;
mod rates;
#[cfg(test)]
mod tests;
mod timeline;

pub use budget::{DriveBudget, DriveLimits};
pub use rates::{DEFAULT_RATE, PacedWork};

use crate::mutants;
use budget::{Direction, IoAmount, OPERATION_BYTES, Priority, TURN_BYTES, WAIT_NS_MIN};
use evenkeel_host::{FillPace, Histogram, HistogramSnapshot, Runtime};
use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a waiting job checks whether it has become urgent, or its turn has moved.
const RECHECK_NS: u64 = 10_000_000;
/// The shortest time over which the rate of foreground I/O is taken.
const FOREGROUND_INTERVAL_NS: u64 = 100_000_000;
/// The replicas of a group do periodic work in this many different phases.
pub(crate) const PHASES: u64 = 3;

/// What a background operation is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IoClass {
    /// New WAL segments, and growth of the page file.
    ZeroFill,
    /// Memtable flushes and tree splits.
    Flush,
    /// Compactions, folds and defragmentation.
    Fold,
    /// Manifests, and the release of dropped trees.
    Checkpoint,
    /// Verification of pages and WAL frames.
    Scrub,
    /// Snapshot transfers, restores and bulk loads.
    Snapshot,
    /// Reads for the archive and for backups.
    Archive,
    /// Scans for new indexes, TTL and other regions.
    Backfill,
    /// Hole punching, which takes time but moves no bytes.
    Punch,
}

impl IoClass {
    /// Every class, with its metric label.
    pub const ALL: [(IoClass, &str); 9] = [
        (IoClass::ZeroFill, "zero_fill"),
        (IoClass::Flush, "flush"),
        (IoClass::Fold, "fold"),
        (IoClass::Checkpoint, "checkpoint"),
        (IoClass::Scrub, "scrub"),
        (IoClass::Snapshot, "snapshot"),
        (IoClass::Archive, "archive"),
        (IoClass::Backfill, "backfill"),
        (IoClass::Punch, "punch"),
    ];

    fn priority(self) -> Priority {
        match self {
            IoClass::ZeroFill | IoClass::Flush | IoClass::Fold | IoClass::Checkpoint => Priority::Required,
            IoClass::Snapshot | IoClass::Archive => Priority::Copy,
            IoClass::Scrub | IoClass::Backfill | IoClass::Punch => Priority::Optional,
        }
    }
}

/// A class's totals since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IoCounts {
    /// Bytes read and written.
    pub bytes: u64,
    /// The waits for its turns.
    pub waits: HistogramSnapshot,
}

#[derive(Default)]
struct Account {
    bytes: Cell<u64>,
    waits: Histogram,
    /// The I/O since the class's last turn, by [`Direction`].
    unpaid: [Cell<IoAmount>; 2],
}

/// A shard's last report of its foreground I/O.
#[derive(Clone, Copy)]
struct Foreground {
    reported_ns: u64,
    total: IoAmount,
    per_second: IoAmount,
}

/// The queue through which all of a shard's background I/O passes.
pub struct BackgroundQueue<R> {
    runtime: R,
    drive: RefCell<Arc<DriveBudget>>,
    /// The origin of the runtime's clock, on the drive's.
    origin_ns: Cell<u64>,
    phase: Cell<u64>,
    /// The class of the job that is being polled; `None` for requests.
    current: Cell<Option<IoClass>>,
    flush_pressure: OnceCell<Box<dyn Fn() -> f64>>,
    accounts: [Account; IoClass::ALL.len()],
    foreground: Cell<Option<Foreground>>,
    counted_periods: rates::CountedPeriods,
}

impl<R: Runtime> BackgroundQueue<R> {
    /// The queue of a shard, or of another thread, that has a drive to itself.
    pub fn new(runtime: R) -> Self {
        BackgroundQueue {
            runtime,
            drive: RefCell::default(),
            origin_ns: Cell::new(0),
            phase: Cell::new(0),
            current: Cell::new(None),
            flush_pressure: OnceCell::new(),
            accounts: Default::default(),
            foreground: Cell::new(None),
            counted_periods: Default::default(),
        }
    }

    /// Joins the other shards of a drive. Adding `origin_ns` to the runtime's clock must give the same time on all of them.
    pub fn share(&self, drive: Arc<DriveBudget>, origin_ns: u64) {
        self.drive.replace(drive);
        self.origin_ns.set(origin_ns);
        self.foreground.set(None);
    }

    /// Reports the totals of the shard's WAL and requests. Background work leaves their rate out of a drive's stated limits.
    pub fn report_foreground(&self, operations: u64, bytes: u64) {
        let now_ns = self.now_ns();
        let mut per_second = IoAmount::default();
        if let Some(last) = self.foreground.get() {
            let elapsed_ns = now_ns.saturating_sub(last.reported_ns);
            if elapsed_ns < FOREGROUND_INTERVAL_NS {
                return;
            }
            let rate = |new: u64, old: u64| (new.saturating_sub(old) as f64 * 1e9 / elapsed_ns as f64) as u64;
            per_second.operations = rate(operations, last.total.operations);
            per_second.bytes = rate(bytes, last.total.bytes);
            self.drive.borrow().replace_foreground(last.per_second, per_second);
        }
        self.foreground.set(Some(Foreground {
            reported_ns: now_ns,
            total: IoAmount { operations, bytes },
            per_second,
        }));
    }

    /// Offsets zero-fill and flushes by the rank of the node's zone. The replicas of a group receive the same bytes, so they
    /// would otherwise be slow at the same time, when a quorum cannot hide it.
    pub fn set_phase(&self, zone_rank: u64) {
        self.phase.set(zone_rank % PHASES);
    }

    pub(crate) fn phase(&self) -> u64 {
        self.phase.get()
    }

    /// Sets the source of the urgency of all work that writers can end up waiting for.
    pub(crate) fn follow_pressure(&self, pressure: impl Fn() -> f64 + 'static) {
        self.flush_pressure.get_or_init(|| Box::new(pressure));
    }

    pub fn counts(&self, class: IoClass) -> IoCounts {
        let account = &self.accounts[class as usize];
        IoCounts { bytes: account.bytes.get(), waits: account.waits.snapshot() }
    }

    /// Runs a job whose page reads and writes belong to `class`. Tasks that it spawns do not inherit that. Allocates once.
    pub fn run_as<F: Future>(&self, class: IoClass, job: F) -> impl Future<Output = F::Output> {
        let mut job = Box::pin(job);
        poll_fn(move |context| {
            let outer = self.current.replace(Some(class));
            let polled = job.as_mut().poll(context);
            self.current.set(outer);
            polled
        })
    }

    /// The class of the calling job; `None` for a request.
    #[inline]
    pub(crate) fn current(&self) -> Option<IoClass> {
        self.current.get()
    }

    /// How close a class is to delaying requests, from 0 to 1.
    fn urgency(&self, class: IoClass) -> f64 {
        match self.flush_pressure.get() {
            Some(pressure) if class.priority() == Priority::Required => pressure(),
            _ => 0.0,
        }
    }

    fn now_ns(&self) -> u64 {
        self.origin_ns.get() + self.runtime.now_ns()
    }

    /// Waits until the caller may submit one read of `bytes`.
    pub(crate) async fn admit(&self, class: IoClass, bytes: usize) -> Turn<'_, R> {
        self.admit_reads(class, bytes, 1).await
    }

    /// Waits until the caller may submit `operations` reads, of `bytes` in all.
    pub(crate) async fn admit_reads(&self, class: IoClass, bytes: usize, operations: usize) -> Turn<'_, R> {
        let amount = IoAmount { operations: operations as u64, bytes: bytes as u64 };
        self.take_turn(class, Direction::Read, amount, &|| self.urgency(class)).await
    }

    /// Waits until the caller may submit `operations` writes, of `bytes` in all.
    pub(crate) async fn admit_writes(&self, class: IoClass, bytes: usize, operations: usize) -> Turn<'_, R> {
        let amount = IoAmount { operations: operations as u64, bytes: bytes as u64 };
        self.take_turn(class, Direction::Write, amount, &|| self.urgency(class)).await
    }

    /// Waits until the caller may submit one write of a zero-fill that knows its own urgency.
    pub(crate) async fn admit_fill(&self, bytes: usize, urgency: &dyn Fn() -> f64) -> Turn<'_, R> {
        let amount = IoAmount { operations: 1, bytes: bytes as u64 };
        self.take_turn(IoClass::ZeroFill, Direction::Write, amount, urgency).await
    }

    /// Waits until the archive may read or write `bytes` of one of its own files.
    pub async fn admit_scratch(&self, bytes: usize) {
        let amount = IoAmount { operations: 1, bytes: bytes as u64 };
        self.take_turn(IoClass::Archive, Direction::Write, amount, &|| 0.0).await;
        self.drive.borrow().count_scratch(amount.bytes);
    }

    /// Adds to this shard's counts the drive's scratch bytes that no shard has counted yet.
    pub fn claim_scratch_bytes(&self) {
        let claimed = self.drive.borrow().claim_scratch();
        self.accounts[IoClass::Archive as usize].bytes.update(|total| total + claimed);
    }

    async fn take_turn(
        &self,
        class: IoClass,
        direction: Direction,
        amount: IoAmount,
        urgency: &dyn Fn() -> f64,
    ) -> Turn<'_, R> {
        let priority = class.priority();
        let account = &self.accounts[class as usize];
        let unpaid = &account.unpaid[direction as usize];
        unpaid.update(|old| IoAmount {
            operations: old.operations + amount.operations,
            bytes: old.bytes + amount.bytes,
        });
        let mut turn = Turn { queue: self, sample: None };
        let fills_turn = self.drive.borrow().fills_turn(priority, unpaid.get());
        if fills_turn && !self.runtime.mutant_enabled(mutants::BUDGET_IGNORED) {
            let drive = Arc::clone(&self.drive.borrow());
            let queued_ns = self.now_ns();
            let ticket = drive.reserve(queued_ns, priority, direction, unpaid.take(), urgency());
            while let pause_ns @ WAIT_NS_MIN.. = drive.wait_ns(self.now_ns(), ticket, urgency()) {
                self.runtime.sleep(Duration::from_nanos(pause_ns.min(RECHECK_NS))).await;
            }
            let began_ns = self.now_ns();
            account.waits.record(began_ns.saturating_sub(queued_ns));
            // A small operation shows the drive's latency instead of its bandwidth, and so do scattered reads.
            let is_scattered =
                direction == Direction::Read && amount.bytes < amount.operations * OPERATION_BYTES;
            if amount.bytes >= TURN_BYTES && !is_scattered {
                turn.sample = Some(Sample { direction, bytes: amount.bytes, began_ns });
            }
        }
        account.bytes.update(|total| total + amount.bytes);
        turn
    }

    /// Charges an operation whose cost is known only afterwards. Returns the pause before the job's next one.
    pub(crate) fn charge_time(&self, class: IoClass, took_ns: u64) -> Duration {
        let pause_ns = self.drive.borrow().reserve_time(self.now_ns(), took_ns);
        self.accounts[class as usize].waits.record(pause_ns);
        Duration::from_nanos(pause_ns)
    }
}

impl<R: Runtime> FillPace for BackgroundQueue<R> {
    async fn write<T>(&self, bytes: usize, write: impl Future<Output = T>) -> T {
        self.admit_writes(IoClass::ZeroFill, bytes, 1).await.measure(write).await
    }
}

/// The permission to submit an operation now.
pub(crate) struct Turn<'a, R> {
    queue: &'a BackgroundQueue<R>,
    /// Set if the operation is large enough to show the drive's bandwidth.
    sample: Option<Sample>,
}

#[derive(Clone, Copy)]
struct Sample {
    direction: Direction,
    bytes: u64,
    began_ns: u64,
}

impl<R: Runtime> BackgroundQueue<R> {
    /// Measures reads that the job starts now and does not await. `None` if they would not show the drive's bandwidth.
    pub(crate) fn stopwatch(self: &Rc<Self>, turn: Turn<'_, R>) -> Option<Rc<Stopwatch<R>>> {
        turn.sample.map(|sample| Rc::new(Stopwatch { queue: Rc::clone(self), sample }))
    }

    /// Records an operation that ends now.
    fn observe(&self, sample: Sample) {
        let Sample { direction, bytes, began_ns } = sample;
        self.drive.borrow().observe(direction, bytes, began_ns, self.now_ns());
    }
}

impl<R: Runtime> Turn<'_, R> {
    /// Runs the operation, and lets the budget follow its duration.
    pub(crate) async fn measure<T>(self, operation: impl Future<Output = T>) -> T {
        let result = operation.await;
        if let Some(sample) = self.sample {
            self.queue.observe(sample);
        }
        result
    }
}

/// Records the duration of a turn's operations when it is dropped.
pub(crate) struct Stopwatch<R: Runtime> {
    queue: Rc<BackgroundQueue<R>>,
    sample: Sample,
}

impl<R: Runtime> Drop for Stopwatch<R> {
    fn drop(&mut self) {
        self.queue.observe(self.sample);
    }
}
