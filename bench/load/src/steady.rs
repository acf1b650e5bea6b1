//! The steady-state workload: a table larger than memory is loaded, then overwritten and read at uniformly random keys.
//!
//! Every system runs it through its [`Session`], so all get the same operations and are measured the same way.

use crate::cgroup::{Cgroup, DriveLimit};
use crate::closed_loop::{self, FromFn, Outcome, RunLength, Slot};
use crate::device::{DeviceIo, disk_number};
use crate::open_loop::{self, RateResult};
use crate::random::{Random, mix};
use crate::tally::PhaseResult;
use crate::{Dataset, Kind, Operation, Session};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// Operations in flight in a [`Plan`].
pub const IN_FLIGHT: u32 = 32;
/// The operations that a plan can measure besides puts and gets.
pub const OTHER_KINDS: [Kind; 4] = [Kind::Update, Kind::Query, Kind::BatchPut, Kind::Transaction];
/// A Query reads all items of a partition key, of which its dataset needs this many.
pub const QUERY_ITEMS: u32 = 20;
pub const BATCH_ITEMS: usize = 25;
pub const TRANSACTION_ITEMS: usize = 2;
/// The unmeasured overwrites last for this share of the measured ones. An ordered load leaves nothing to compact, so
/// the first overwrites are cheaper than later ones.
const WARM_UP_SHARE: f64 = 0.25;
/// A load at full speed can overload a system or cause an election, which is no reason to give up.
const LOAD_ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// One for each replica of the table's three partitions.
const FOLDS_MIN: u64 = 9;
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// How long a window may overrun. Without a quorum or a standby, some puts never complete.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Totals of background work by name, such as flushes. A steady state has some of each.
pub type Background = BTreeMap<String, u64>;

/// The measurement of one replicated system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub dataset: Dataset,
    /// Their size, or the mean size of an order or event.
    pub item_bytes: u32,
    /// The memory limit of each server.
    pub memory_bytes: u64,
    /// Time limit of the load.
    pub load_seconds_max: f64,
    pub put_seconds: f64,
    pub get_seconds: f64,
    /// Puts per second of additional open loops. Rates above that of the closed loop are left out.
    pub put_rates: Vec<u32>,
    /// The same for gets.
    pub get_rates: Vec<u32>,
    /// The duration of each open loop, if not that of its closed loop.
    pub rate_seconds: Option<f64>,
    /// Some of [`OTHER_KINDS`], each measured for as long as the gets.
    pub other_kinds: Vec<Kind>,
    /// The limit on each server's drive, from the end of the load.
    pub drive_limit: Option<DriveLimit>,
    /// One for each server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cgroups: Vec<Cgroup>,
    /// A directory on the device of their data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<std::path::PathBuf>,
}

/// The result of a [`Plan`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Measurement {
    /// Version and configuration.
    pub about: String,
    pub load_seconds: f64,
    /// The overwrites.
    pub puts: Window,
    /// The consistent gets that follow them.
    pub gets: Window,
    /// The background work that completed during the overwrites.
    pub background: Background,
    /// The highest memory use of a server, page cache included.
    pub memory_peak_bytes: Option<u64>,
    /// The open loops that the plan asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_loops: Vec<OpenLoop>,
    /// The closed loops of the plan's other kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<(Kind, Window)>,
}

/// A system's [`Measurement`], or why there is none.
#[derive(Serialize, Deserialize)]
pub struct SystemReport {
    pub system: String,
    #[serde(flatten)]
    pub measurement: Option<Measurement>,
    pub failure: Option<String>,
}

impl Measurement {
    /// Whether each kind of background work has occurred during the puts, often enough for them to have paid for it.
    pub fn is_steady(&self) -> bool {
        self.background.values().all(|count| *count > 0)
            && self.background.get("folds").is_none_or(|folds| *folds >= FOLDS_MIN)
    }

    /// All closed loops.
    pub fn windows(&self) -> impl Iterator<Item = (Kind, &Window)> {
        let others = self.others.iter().map(|(kind, window)| (*kind, window));
        [(Kind::Put, &self.puts), (Kind::Get, &self.gets)].into_iter().chain(others)
    }
}

/// A period in which operations arrive at a fixed rate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OpenLoop {
    pub kind: Kind,
    pub offered_per_second: u32,
    #[serde(flatten)]
    pub result: RateResult,
    /// The background work that completed meanwhile.
    pub background: Background,
}

/// A measured period.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Window {
    /// Rate, latencies and errors.
    #[serde(flatten)]
    pub result: PhaseResult,
    /// CPU time of all servers per successful operation.
    pub cpu_us: f64,
    /// The same for the reads and writes of their device, if the kernel counts them, and for the bytes of those.
    pub device_operations: Option<f64>,
    pub device_bytes: Option<f64>,
}

impl Window {
    /// Those of the rates that this closed loop has reached. An open loop at a higher one would only build a backlog.
    fn sustained(&self, rates: &[u32]) -> impl Iterator<Item = u32> {
        rates.iter().copied().filter(|rate| f64::from(*rate) <= self.result.per_second)
    }
}

/// Runs the workload with one operation in flight per session.
pub struct Driver<S> {
    sessions: Vec<Rc<S>>,
    items: u64,
    item_bytes: u32,
    loaded_items: Rc<Cell<u64>>,
    /// Differs for every operation, and selects its key.
    version: Rc<Cell<u32>>,
}

impl<S: Session> Driver<S> {
    /// A session may be listed several times.
    pub fn new(sessions: Vec<Rc<S>>, items: u64, item_bytes: u32) -> Driver<S> {
        Driver { sessions, items, item_bytes, loaded_items: Rc::default(), version: Rc::default() }
    }

    /// Puts these items in batches. Every system loads fastest in the order of its keys.
    pub async fn load(&self, order: Vec<u64>, batch_items: usize) -> Result<(), String> {
        let (order, next, bytes) = (Rc::new(order), Rc::new(Cell::new(0)), self.item_bytes);
        let (tasks, mut loaders) = (tokio::task::LocalSet::new(), Vec::new());
        for session in &self.sessions {
            let (session, order, next) = (Rc::clone(session), Rc::clone(&order), Rc::clone(&next));
            let loaded = Rc::clone(&self.loaded_items);
            loaders.push(tasks.spawn_local(async move {
                while let Some(batch) = order.chunks(batch_items).nth(next.replace(next.get() + 1)) {
                    let operation = Operation::BatchPut { items: batch.to_vec(), version: 0, bytes };
                    let mut attempts = 1;
                    while let Err(fault) = session.execute(&operation).await {
                        if attempts == LOAD_ATTEMPTS {
                            next.set(order.len());
                            return Err(fault.message);
                        }
                        attempts += 1;
                        sleep(RETRY_PAUSE).await;
                    }
                    loaded.set(loaded.get() + batch.len() as u64);
                }
                Ok(())
            }));
        }
        tasks.await;
        for loader in loaders {
            loader.await.map_err(|error| error.to_string())??;
        }
        Ok(())
    }

    /// Runs operations of one kind on random items.
    pub async fn run(&self, kind: Kind, length: RunLength) -> PhaseResult {
        closed_loop::run(self.workers(kind), length).await
    }

    fn workers(&self, kind: Kind) -> Vec<impl Slot + use<S>> {
        let (items, bytes) = (self.items, self.item_bytes);
        let worker = |session: &Rc<S>| {
            let (session, last) = (Rc::clone(session), Rc::clone(&self.version));
            FromFn(async move || {
                let version = last.get().wrapping_add(1);
                last.set(version);
                match session.execute(&operation(kind, version, items, bytes)).await {
                    Ok(()) => Outcome::Right,
                    Err(fault) => {
                        // A session that fails without waiting would keep the runtime's timers from running.
                        tokio::task::yield_now().await;
                        Outcome::Failed(fault.message)
                    }
                }
            })
        };
        self.sessions.iter().map(worker).collect()
    }
}

/// The operation that writes this version, or reads in its place, in a table of `item_count` items.
fn operation(kind: Kind, version: u32, item_count: u64, bytes: u32) -> Operation {
    let mut random = Random(mix(version.into()));
    let item = random.uniform(item_count);
    // In order, so that systems which lock rows do not deadlock.
    let mut distinct = |count: usize| {
        let mut items = BTreeSet::new();
        items.insert(item);
        while items.len() < count {
            items.insert(random.uniform(item_count));
        }
        Vec::from_iter(items)
    };
    match kind {
        Kind::Put => Operation::Put { item, version, bytes },
        Kind::Get => Operation::Get { item, is_consistent: true },
        Kind::Update => Operation::Update { item, version },
        Kind::Query => {
            Operation::Query { item: item - item % u64::from(QUERY_ITEMS), items_max: QUERY_ITEMS }
        }
        Kind::BatchPut => Operation::BatchPut { items: distinct(BATCH_ITEMS), version, bytes },
        Kind::Transaction => Operation::Transaction { items: distinct(TRANSACTION_ITEMS), version, bytes },
        Kind::GetAny | Kind::ReadModifyWrite | Kind::Scan | Kind::BatchGet => {
            unreachable!("no plan has {kind}")
        }
    }
}

impl Plan {
    /// Loads and measures a running system. The error says how much of the data it held.
    pub async fn measure<S: Session>(
        &self,
        about: String,
        driver: &Driver<S>,
        load: impl Future<Output = Result<(), String>>,
        background: impl AsyncFn() -> Result<Background, String>,
    ) -> Result<Measurement, String> {
        let began = Instant::now();
        self.watch(Duration::from_secs_f64(self.load_seconds_max), load).await.map_err(|reason| {
            let loaded_bytes = driver.loaded_items.get() * u64::from(self.item_bytes);
            let times = loaded_bytes as f64 / self.memory_bytes as f64;
            format!("the load stopped at {times:.1} times its memory: {reason} ({about})")
        })?;
        let load_seconds = began.elapsed().as_secs_f64();
        self.limit_drives().map_err(|error| format!("cannot limit the servers' drive: {error}"))?;
        self.run(driver, Kind::Put, WARM_UP_SHARE * self.put_seconds).await?;
        let before = self.watch(STUCK_AFTER, background()).await?;
        let puts = self.window(driver, Kind::Put, self.put_seconds).await?;
        let during_puts = increase(&before, self.watch(STUCK_AFTER, background()).await?);
        // Background work that the puts left behind is not the cost of a get.
        self.run(driver, Kind::Get, WARM_UP_SHARE * self.get_seconds).await?;
        let gets = self.window(driver, Kind::Get, self.get_seconds).await?;
        let mut open_loops = Vec::new();
        // Gets go first, because puts leave background work behind.
        let get_loads = gets.sustained(&self.get_rates).map(|rate| (Kind::Get, rate, self.get_seconds));
        let put_loads = puts.sustained(&self.put_rates).map(|rate| (Kind::Put, rate, self.put_seconds));
        for (kind, offered_per_second, seconds) in get_loads.chain(put_loads) {
            let before = self.watch(STUCK_AFTER, background()).await?;
            let lasts = Duration::from_secs_f64(self.rate_seconds.unwrap_or(seconds));
            let run = open_loop::run(driver.workers(kind), offered_per_second.into(), lasts);
            let run = async { run.await.map_err(|error| error.to_string()) };
            let result = self.watch(lasts + STUCK_AFTER, run).await?;
            let background = increase(&before, self.watch(STUCK_AFTER, background()).await?);
            open_loops.push(OpenLoop { kind, offered_per_second, result, background });
        }
        let mut others = Vec::new();
        for &kind in &self.other_kinds {
            self.run(driver, kind, WARM_UP_SHARE * self.get_seconds).await?;
            others.push((kind, self.window(driver, kind, self.get_seconds).await?));
        }
        let memory_peak_bytes = self.cgroups.iter().filter_map(Cgroup::peak_bytes).max();
        Ok(Measurement {
            about,
            load_seconds,
            puts,
            gets,
            background: during_puts,
            memory_peak_bytes,
            open_loops,
            others,
        })
    }

    fn limit_drives(&self) -> std::io::Result<()> {
        let Some((limit, directory)) = self.drive_limit.zip(self.directory.as_deref()) else { return Ok(()) };
        let device = disk_number(directory)?;
        self.cgroups.iter().try_for_each(|cgroup| cgroup.limit_drive(&device, limit))
    }

    async fn window<S: Session>(
        &self,
        driver: &Driver<S>,
        kind: Kind,
        seconds: f64,
    ) -> Result<Window, String> {
        let cpu_us = || {
            let total = self.cgroups.iter().map(Cgroup::cpu_us).sum::<Option<u64>>();
            total.ok_or("the cgroups do not report CPU time")
        };
        let before = cpu_us()?;
        let device =
            self.directory.as_deref().and_then(|directory| Some((DeviceIo::of(directory)?, directory)));
        let result = self.run(driver, kind, seconds).await?;
        if result.successes == 0 {
            return Err(format!("no {kind} succeeded: {}", result.first_fault.unwrap_or_default()));
        }
        let device = device.and_then(|(before, directory)| before.since(directory));
        let each = |total: u64| total as f64 / result.successes as f64;
        Ok(Window {
            cpu_us: each(cpu_us()? - before),
            device_operations: device.map(|io| each(io.operations)),
            device_bytes: device.map(|io| each(io.bytes)),
            result,
        })
    }

    async fn run<S: Session>(
        &self,
        driver: &Driver<S>,
        kind: Kind,
        seconds: f64,
    ) -> Result<PhaseResult, String> {
        let lasts = Duration::from_secs_f64(seconds);
        let run = async { Ok(driver.run(kind, RunLength::Time(lasts)).await) };
        self.watch(lasts + STUCK_AFTER, run).await.map_err(|reason| format!("{kind}s: {reason}"))
    }

    /// Awaits `work`, unless it takes too long or a server runs out of memory. A quorum would hide the loss of one
    /// server, and the system would then seem cheaper.
    async fn watch<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let (began, mut work) = (Instant::now(), pin!(work));
        loop {
            let ended = timeout(WATCH_INTERVAL, &mut work).await;
            if self.cgroups.iter().any(Cgroup::has_oom_kill) {
                return Err("the kernel killed a server that exceeded its memory".to_owned());
            }
            match ended {
                Ok(result) => return result,
                Err(_) if began.elapsed() > limit => return Err(format!("not finished after {limit:?}")),
                Err(_) => {}
            }
        }
    }
}

/// The work between two readings.
pub fn increase(before: &Background, mut after: Background) -> Background {
    for (name, total) in &mut after {
        *total = total.saturating_sub(before.get(name).copied().unwrap_or(0));
    }
    after
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fault;
    use std::cell::RefCell;

    /// Keeps the version of each item, and never responds to a batch beyond its capacity.
    struct Store {
        versions: RefCell<BTreeMap<u64, u32>>,
        capacity: usize,
        puts: Cell<u64>,
    }

    impl Session for Store {
        async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
            match *operation {
                Operation::BatchPut { .. } if self.versions.borrow().len() >= self.capacity => {
                    std::future::pending().await
                }
                Operation::BatchPut { ref items, version, .. } => {
                    self.versions.borrow_mut().extend(items.iter().map(|item| (*item, version)))
                }
                Operation::Put { item, version, .. } => {
                    self.puts.set(self.puts.get() + 1);
                    assert!(self.versions.borrow_mut().insert(item, version).is_some())
                }
                Operation::Get { item, .. } => assert!(self.versions.borrow().contains_key(&item)),
                Operation::Update { item, .. } => assert!(self.versions.borrow().contains_key(&item)),
                Operation::Query { item, items_max } => {
                    assert_eq!(self.versions.borrow().range(item..).take(20).count(), items_max as usize)
                }
                Operation::Transaction { ref items, .. } => {
                    assert!(matches!(items[..], [one, other] if one < other && other < 100))
                }
                _ => unreachable!(),
            }
            Ok(())
        }
    }

    fn measure(capacity: usize) -> Result<Measurement, String> {
        let plan = Plan {
            dataset: Dataset::new("t", 100, 100),
            item_bytes: 100,
            memory_bytes: 1000,
            load_seconds_max: 0.01,
            put_seconds: 0.2,
            get_seconds: 0.2,
            rate_seconds: None,
            put_rates: vec![500, u32::MAX],
            get_rates: Vec::new(),
            other_kinds: OTHER_KINDS.to_vec(),
            drive_limit: None,
            cgroups: Vec::new(),
            directory: None,
        };
        let store = Rc::new(Store { versions: RefCell::default(), capacity, puts: Cell::default() });
        let driver = Driver::new(vec![Rc::clone(&store); 3], 100, 100);
        let background = async || Ok(Background::from([("puts".to_owned(), store.puts.get())]));
        let load = driver.load((0..100).collect(), 7);
        closed_loop::runtime().unwrap().block_on(plan.measure("mock".to_owned(), &driver, load, background))
    }

    #[test]
    fn background_work_counts_only_within_the_measured_overwrites() {
        let measured = measure(usize::MAX).unwrap();
        assert_eq!(measured.background["puts"], measured.puts.result.successes);
    }

    #[test]
    fn each_other_kind_has_its_window() {
        let measured = measure(usize::MAX).unwrap();
        assert!(measured.windows().skip(2).map(|(kind, _)| kind).eq(OTHER_KINDS));
    }

    #[test]
    fn an_open_loop_keeps_to_its_rate() {
        let began = Instant::now();
        let measured = measure(usize::MAX).unwrap();
        let due_at_most = 500.0 * began.elapsed().as_secs_f64();
        let [open_loop] = &measured.open_loops[..] else { panic!("{:?}", measured.open_loops) };
        assert_eq!((open_loop.kind, open_loop.offered_per_second), (Kind::Put, 500));
        assert!((1.0..due_at_most).contains(&(open_loop.background["puts"] as f64)), "{open_loop:?}");
    }

    #[test]
    fn a_system_that_cannot_hold_the_data_reports_how_much_it_held() {
        let expected = "the load stopped at 2.1 times its memory: not finished after 10ms (mock)";
        assert_eq!(measure(21).unwrap_err(), expected);
    }
}
