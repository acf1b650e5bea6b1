//! Schedules a shard's background I/O.
//!
//! A drive serves operations roughly in order, so a WAL write or a cold read waits for all bytes that were submitted before
//! it. Those two therefore go straight to the drive. Everything else passes the shard's [`BackgroundQueue`], which takes turns
//! with the other shards on the drive's [`DriveBudget`].

mod budget;

pub use budget::DriveBudget;

use crate::mutants;
use evenkeel_host::{BURST_BYTES, FillPace, Histogram, HistogramSnapshot, Runtime};
use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

/// Small operations share a turn of this size. A job that reads page by page would otherwise get a page per turn.
const TURN_BYTES: u64 = BURST_BYTES as u64 / 2;
/// Timers are too coarse for shorter waits. The budget is charged all the same.
const WAIT_NS_MIN: u64 = 100_000;
/// The interval at which a waiting job checks whether it has become urgent.
const RECHECK_NS: u64 = 10_000_000;
/// The urgency of work that restores redundancy, or that loses its place in the WAL if it falls behind.
const COPY_URGENCY: f64 = 0.75;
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
    /// Bytes since the class's last turn.
    unpaid_bytes: Cell<u64>,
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
}

impl<R: Runtime> BackgroundQueue<R> {
    /// The queue of a shard that has a drive to itself.
    pub(crate) fn new(runtime: R) -> Self {
        let (drive, origin_ns, phase, current, flush_pressure, accounts) = Default::default();
        BackgroundQueue { runtime, drive, origin_ns, phase, current, flush_pressure, accounts }
    }

    /// Joins the other shards of a drive. Adding `origin_ns` to the runtime's clock must give the same time on all of them.
    pub fn share(&self, drive: Arc<DriveBudget>, origin_ns: u64) {
        self.drive.replace(drive);
        self.origin_ns.set(origin_ns);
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
        match class {
            IoClass::ZeroFill | IoClass::Flush | IoClass::Fold | IoClass::Checkpoint => {
                self.flush_pressure.get().map_or(0.0, |pressure| pressure())
            }
            IoClass::Snapshot | IoClass::Archive => COPY_URGENCY,
            IoClass::Scrub | IoClass::Backfill | IoClass::Punch => 0.0,
        }
    }

    fn now_ns(&self) -> u64 {
        self.origin_ns.get() + self.runtime.now_ns()
    }

    /// Waits until the caller may submit `bytes`.
    pub(crate) async fn admit(&self, class: IoClass, bytes: usize) -> Turn<'_, R> {
        self.admit_under(class, bytes, &|| self.urgency(class)).await
    }

    /// The same for a job that knows its own urgency.
    pub(crate) async fn admit_under(
        &self,
        class: IoClass,
        bytes: usize,
        urgency: &dyn Fn() -> f64,
    ) -> Turn<'_, R> {
        let (account, bytes) = (&self.accounts[class as usize], bytes as u64);
        let mut turn = Turn { queue: self, bytes, began_ns: None };
        account.unpaid_bytes.update(|unpaid| unpaid + bytes);
        if account.unpaid_bytes.get() >= TURN_BYTES && !self.runtime.mutant_enabled(mutants::BUDGET_IGNORED) {
            let (drive, queued_ns) = (Arc::clone(&self.drive.borrow()), self.now_ns());
            let wait_ns = drive.reserve_bytes(queued_ns, account.unpaid_bytes.take(), urgency());
            let left_ns = || (queued_ns + drive.shorten(wait_ns, urgency())).saturating_sub(self.now_ns());
            while let pause_ns @ WAIT_NS_MIN.. = left_ns() {
                self.runtime.sleep(Duration::from_nanos(pause_ns.min(RECHECK_NS))).await;
            }
            let now_ns = self.now_ns();
            account.waits.record(now_ns.saturating_sub(queued_ns));
            // A small write shows the drive's latency, and an urgent one the other shards' writes, instead of its bandwidth.
            turn.began_ns = (bytes >= TURN_BYTES && urgency() < 1.0).then_some(now_ns);
        }
        account.bytes.update(|total| total + bytes);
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
        self.admit(IoClass::ZeroFill, bytes).await.measure(write).await
    }
}

/// The permission to submit an operation now.
pub(crate) struct Turn<'a, R> {
    queue: &'a BackgroundQueue<R>,
    bytes: u64,
    /// Set if the operation's duration is a sample of the drive's bandwidth.
    began_ns: Option<u64>,
}

impl<R: Runtime> Turn<'_, R> {
    /// Runs a write, and lets the budget follow its duration.
    pub(crate) async fn measure<T>(self, write: impl Future<Output = T>) -> T {
        let written = write.await;
        if let Some(began_ns) = self.began_ns {
            self.queue.drive.borrow().observe(self.bytes, self.queue.now_ns().saturating_sub(began_ns));
        }
        written
    }
}
