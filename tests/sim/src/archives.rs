//! The simulated object store: fault injection and restores.
//!
//! Checkers read it through the same interface as nodes, without advancing time.

mod mount;

pub use mount::EMPTY_STORE_USED;

use crate::names::partition_id;
use crate::routes::Part;
use evenkeel_archive::names::{Folder, GapName};
use evenkeel_archive::{
    Item, RebuildError, RebuildLimit, RebuildRequest, RebuildSummary, StoreLimits, StoreProxy, check_chain,
    store_proxy,
};
use evenkeel_host::memory::{CERTAIN_PPM, MemoryDisk, MemoryObjects, Random, StoreFaults, TestRuntime};
use evenkeel_host::{Mutant, Runtime as _};
use evenkeel_model::{ClusterId, TableId, Timestamp};
use evenkeel_wire::message::TableRestorePoint;
use mount::Mount;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The cluster whose archive it is.
pub const CLUSTER: ClusterId = ClusterId(1);
/// Memory budget of a rebuild, so small that most exceed it.
const REBUILD_BYTES_MAX: usize = 16 * 1024;
/// Longest time of a call of a slow store.
const SLOW_NS_MAX: u64 = 300_000_000;

/// A shared handle to a run's object store.
#[derive(Clone)]
pub struct Archive {
    inner: Rc<Inner>,
}

struct Inner {
    store: MemoryObjects<TestRuntime>,
    /// What cores see while the store is replaced.
    empty: MemoryObjects<TestRuntime>,
    is_replaced: Rc<Cell<bool>>,
    random: RefCell<Random>,
    /// The cluster's mutants also apply to archive readers.
    mutants: &'static [Mutant],
    /// The restore point of the clients' table.
    cut: RefCell<Option<TableRestorePoint>>,
    interval: Duration,
}

/// What a partition held.
pub fn wanted(partition: usize, part: &Part, until: RebuildLimit) -> RebuildRequest {
    let (table, partition) = (TableId(part.table), partition_id(partition));
    let (lower, upper) = (part.lower.clone(), part.upper.clone());
    RebuildRequest {
        lower,
        upper,
        ..RebuildRequest::all(Folder { cluster: CLUSTER, table, partition }, until)
    }
}

impl Archive {
    /// An empty store. Its faults come from `seed`.
    pub fn new(seed: u64, mutants: &'static [Mutant]) -> Archive {
        Archive::with_interval(seed, mutants, Duration::from_millis(500))
    }

    /// The same with another upload interval.
    pub fn with_interval(seed: u64, mutants: &'static [Mutant], interval: Duration) -> Archive {
        let store = MemoryObjects::new(TestRuntime::new(seed), seed);
        let (random, cut) = (RefCell::new(Random(seed)), RefCell::default());
        let (empty, is_replaced) = (MemoryObjects::new(TestRuntime::new(seed), seed), Rc::default());
        Archive { inner: Rc::new(Inner { store, empty, is_replaced, random, mutants, cut, interval }) }
    }

    pub fn interval(&self) -> Duration {
        self.inner.interval
    }

    /// The store itself.
    pub fn store(&self) -> &MemoryObjects<TestRuntime> {
        &self.inner.store
    }

    /// Makes the store healthy, degraded or unavailable. Returns the mode's name.
    pub fn inject_faults(&self) -> &'static str {
        let mut random = self.inner.random.borrow_mut();
        let usual = StoreFaults::default();
        let (faults, name) = match random.below(4) {
            0 => (usual, "object store works"),
            1 => (StoreFaults { latency_ns: random.below(SLOW_NS_MAX), ..usual }, "fault: slow object store"),
            2 => (StoreFaults { failed_ppm: CERTAIN_PPM / 2, ..usual }, "fault: object store that fails"),
            _ => (StoreFaults { is_away: true, ..usual }, "fault: object store away"),
        };
        self.inner.store.set_faults(faults);
        name
    }

    /// Replaces the store by an empty one, or brings it back.
    pub fn set_replaced(&self, is_replaced: bool) {
        self.inner.is_replaced.set(is_replaced);
    }

    fn mount(&self, runtime: &TestRuntime) -> Mount {
        let [store, empty] = [&self.inner.store, &self.inner.empty].map(|store| store.with(runtime.clone()));
        Mount { store, empty, is_replaced: Rc::clone(&self.inner.is_replaced), runtime: runtime.clone() }
    }

    /// The check after which a router calls a backup AVAILABLE.
    pub async fn has_chains(&self, parts: &[evenkeel_model::Part], runtime: &TestRuntime) -> bool {
        for part in parts.iter().filter(|_| !runtime.mutant_enabled(EMPTY_STORE_USED)) {
            let wanted = RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref());
            if check_chain(&self.mount(runtime), &wanted).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Ends its faults.
    pub fn heal(&self) {
        self.inner.store.set_faults(StoreFaults::default());
    }

    /// An object store proxy that lives as long as a core.
    pub fn store_proxy(&self, runtime: &TestRuntime) -> StoreProxy {
        let limits = StoreLimits { rebuild_bytes_max: REBUILD_BYTES_MAX, ..StoreLimits::default() };
        let (store_proxy, runner) = store_proxy(CLUSTER, limits);
        let (store, scratch) = (self.mount(runtime), MemoryObjects::new(runtime.clone(), 0));
        runtime.spawn(runner.run(store, scratch, runtime.clone()));
        store_proxy
    }

    /// Queries the store immediately. It must have no active faults.
    pub fn ask<T>(&self, asks: impl AsyncFnOnce(StoreProxy) -> T) -> T {
        let (runtime, disk) = (TestRuntime::new(0), MemoryDisk::automatic());
        runtime.set_mutants(self.inner.mutants);
        let store_proxy = self.store_proxy(&runtime);
        let answer = runtime.block_on(&disk, asks(store_proxy));
        runtime.stop();
        answer
    }

    /// Rebuilds content from the archive alone.
    pub fn rebuild(&self, wanted: &RebuildRequest) -> Result<(RebuildSummary, Vec<Item>), RebuildError> {
        self.ask(async |store_proxy: StoreProxy| {
            let (mut pages, mut items) = (store_proxy.rebuild(wanted.clone()), Vec::new());
            while let Some(page) = pages.next().await {
                items.extend(page);
            }
            Ok::<_, RebuildError>((pages.end().await?, items))
        })
    }

    /// The periods that the archive reports as not restorable.
    pub fn missing(&self) -> BTreeSet<GapName> {
        self.inner.store.names().iter().filter_map(|name| GapName::parse(name)).collect()
    }

    /// The same without periods before archiving began.
    pub fn gaps(&self) -> BTreeSet<GapName> {
        self.missing().into_iter().filter(|gap| gap.from > Timestamp(0)).collect()
    }

    /// Records the first restore point of the clients' table.
    pub fn record_cut(&self, cut: TableRestorePoint) {
        self.inner.cut.borrow_mut().get_or_insert(cut);
    }

    /// That restore point.
    pub fn cut(&self) -> Option<TableRestorePoint> {
        self.inner.cut.borrow().clone()
    }
}
