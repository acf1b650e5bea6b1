//! One group with a replica per core, archiving to a store that fails half of all calls, in virtual time.
//!
//! Unlike in the partition tests, disks and network are reliable.

pub use crate::harness::{GENERATION, SECOND, TestPartition, TestShard, descriptor, item, place};
use crate::harness::{open_engine, small_engine};
use evenkeel_archive::names::Folder;
use evenkeel_archive::{
    ArchiveVerifier, Archiver, ArchiverError, RebuildError, RebuildLimit, RebuildRequest, RebuildSummary,
    RetryStore, Settings, StoreLimits, StoreProxy, rebuild, store_proxy,
};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{CERTAIN_PPM, MemoryDisk, MemoryObjects, StoreFaults, TestRuntime};
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit};
use evenkeel_model::{ClusterId, PartitionId, ReplicaDescriptor, ShardAddr, TableId, Timestamp, encode_item};
use evenkeel_partition::{CoreConfig, CoreMessage, Outbox, Shard, Verifier};
use evenkeel_storage::{DataKeys, Engine, EngineConfig, Position, WalConfig, item_hash};
use evenkeel_wire::message::ArchiveUpTo;
use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

pub type TestArchiver = Archiver<MemoryDisk, TestRuntime>;

pub const CLUSTER: ClusterId = ClusterId(1);
pub const TABLE: TableId = TableId(3);
pub const ID: PartitionId = PartitionId(7);
/// The maximum upload delay.
pub const EVERY: Duration = Duration::from_secs(2);
/// Three cores have members from the beginning; the fourth one is spare.
const CORES: usize = 4;

struct Network {
    runtime: TestRuntime,
    shards: RefCell<Vec<Option<Rc<TestShard>>>>,
    reads_compact_items: Cell<bool>,
    lacks_compact_items: Cell<bool>,
}

/// One core's outbox.
struct Link {
    network: Rc<Network>,
    from: ShardAddr,
}

impl Outbox for Link {
    fn reads_compact_items(&self, _: ShardAddr) -> bool {
        self.network.reads_compact_items.get()
    }

    fn lacks_compact_items(&self, _: ShardAddr) -> bool {
        self.network.lacks_compact_items.get()
    }

    fn send(&self, to: ShardAddr, message: CoreMessage) {
        let (network, from) = (self.network.clone(), self.from);
        self.network.runtime.spawn(async move {
            network.runtime.sleep(Duration::from_micros(50)).await;
            let shard = network.shards.borrow()[to.node.0 as usize - 1].clone();
            if let Some(shard) = shard {
                shard.receive(from, message);
            }
        });
    }
}

pub struct Core {
    process: TestRuntime,
    pub engine: Engine<MemoryDisk, TestRuntime>,
    pub shard: Rc<TestShard>,
    pub archiver: Rc<TestArchiver>,
    pub store_proxy: StoreProxy,
}

pub struct World {
    pub runtime: TestRuntime,
    pub store: MemoryObjects<TestRuntime>,
    network: Rc<Network>,
    disks: Vec<MemoryDisk>,
    cores: Vec<Option<Core>>,
    mark_interval: Duration,
    upload_interval: Duration,
    keys: Option<DataKeys>,
}

impl Drop for World {
    /// Breaks the reference cycle between tasks and cores.
    fn drop(&mut self) {
        self.network.shards.borrow_mut().clear();
        self.cores.clear();
        self.runtime.stop();
    }
}

pub fn row() -> PartitionRow {
    PartitionRow { table: TABLE, id: ID, generation: GENERATION, ..PartitionRow::catalogue(Vec::new()) }
}

pub fn folder(id: PartitionId) -> Folder {
    Folder { cluster: CLUSTER, table: TABLE, partition: id }
}

impl World {
    /// A group of three, and a store of which half of the calls fail.
    pub fn new(seed: u64) -> World {
        World::with(seed, 4 * SECOND, EVERY, None)
    }

    /// The same without consistency checks, which read the archive.
    pub fn without_checks(seed: u64) -> World {
        World::with(seed, 1_000_000 * SECOND, EVERY, None)
    }

    /// The same with encrypted disks, and an hour between uploads.
    pub fn encrypted(seed: u64, keys: DataKeys) -> World {
        World::with(seed, 1_000_000 * SECOND, 3600 * SECOND, Some(keys))
    }

    fn with(seed: u64, mark_interval: Duration, upload_interval: Duration, keys: Option<DataKeys>) -> World {
        println!("seed={seed}");
        let runtime = TestRuntime::new(seed);
        let network = Network {
            runtime: runtime.clone(),
            shards: RefCell::new(vec![None; CORES]),
            reads_compact_items: Cell::default(),
            lacks_compact_items: Cell::default(),
        };
        let mut world = World {
            store: MemoryObjects::new(runtime.clone(), seed),
            runtime,
            network: Rc::new(network),
            disks: (0..CORES).map(|_| MemoryDisk::automatic()).collect(),
            cores: (0..CORES).map(|_| None).collect(),
            mark_interval,
            upload_interval,
            keys,
        };
        world.fail_half();
        (0..3).for_each(|core| world.start(core));
        (0..3).for_each(|core| world.create(core, descriptor(core)));
        world
    }

    pub fn fail_half(&self) {
        self.store.set_faults(StoreFaults { failed_ppm: CERTAIN_PPM / 2, ..StoreFaults::default() });
    }

    /// Makes the cores report that their peers have not adopted compact items, or ends that.
    pub fn set_lacks_compact_items(&self, lacks: bool) {
        self.network.lacks_compact_items.set(lacks);
    }

    pub fn set_down(&self) {
        self.store.set_faults(StoreFaults { is_away: true, ..StoreFaults::default() });
    }

    /// Creates a member of the group.
    pub fn create(&self, core: usize, local_replica: ReplicaDescriptor) {
        let initial_members = [descriptor(0), descriptor(1), descriptor(2)];
        let row = encode_item(&row().to_attributes());
        self.run(self.core(core).shard.create_member(ID, &row, &initial_members, local_replica.into()))
            .unwrap();
    }

    /// Starts a core on what its disk holds.
    pub fn start(&mut self, core: usize) {
        let process = self.runtime.begin_incarnation();
        let wal = WalConfig { keys: self.keys.clone(), ..WalConfig::new(8 << 20, 128 << 20) };
        let small = small_engine(place(core), 16 << 20);
        let config = EngineConfig { held_log_bytes: wal.wal_bytes_max / 4, wal, notes_ns: 0, ..small };
        let (engine, recovery) = open_engine(&process, &self.disks[core], config);
        let (store_proxy, runner) = store_proxy(CLUSTER, StoreLimits::default());
        let scratch = MemoryObjects::new(process.clone(), 1);
        process.spawn(runner.run(self.store.with(process.clone()), scratch, process.clone()));
        let verifier = ArchiveVerifier::new(store_proxy.clone());
        let outbox = Rc::new(Link { network: self.network.clone(), from: place(core) });
        let mut config = CoreConfig::new(place(core), outbox);
        // Lagging members quickly fall back to a snapshot.
        (config.tail_bytes_max, config.read_back_bytes) = (0, 0);
        config.check_interval_ns = self.mark_interval.as_nanos() as u64;
        config.verifier = Some(verifier.clone() as Rc<dyn Verifier>);
        let shard = Rc::new(Shard::open(engine.clone(), process.clone(), config, &recovery).unwrap());
        let settings = Settings {
            every: self.upload_interval,
            kept_bytes: 1 << 20,
            reference_bytes_per_second: Box::new(|| 1 << 30),
        };
        // One core reads everything from its disk, and one has little memory.
        engine.wal().cache_tail([64 << 10, 4 << 10, 0][core % 3]);
        let archiver = Archiver::new(
            CLUSTER,
            shard.clone(),
            engine.clone(),
            process.clone(),
            store_proxy.clone(),
            settings,
        );
        verifier.attach(&archiver);
        process.spawn(archiver.clone().run());
        self.network.shards.borrow_mut()[core] = Some(shard.clone());
        self.cores[core] = Some(Core { process, engine, shard, archiver, store_proxy });
    }

    /// Stops a core at once; what was being written is lost.
    pub fn crash(&mut self, core: usize) {
        self.cores[core].take().unwrap().process.end_incarnation();
        self.network.shards.borrow_mut()[core] = None;
        self.disks[core] = self.disks[core].cut_power(|_, _, _| false);
    }

    pub fn core(&self, core: usize) -> &Core {
        self.cores[core].as_ref().unwrap()
    }

    /// Runs a future along with all other tasks.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disks[0], future)
    }

    pub fn pass(&self, duration: Duration) {
        self.run(self.runtime.sleep(duration));
    }

    /// Lets time pass until something holds.
    #[track_caller]
    pub fn until(&self, what: &str, holds: impl Fn(&World) -> bool) {
        for _ in 0..1200 {
            if holds(self) {
                return;
            }
            self.pass(SECOND / 10);
        }
        panic!("{what} does not come true");
    }

    /// The members that lead, each with its core.
    pub fn leaders(&self) -> Vec<(usize, Rc<TestPartition>)> {
        let up = self.cores.iter().enumerate().filter_map(|(core, here)| Some((core, here.as_ref()?)));
        let all = up.flat_map(|(core, here)| here.shard.partitions().into_iter().map(move |one| (core, one)));
        all.filter(|(_, partition)| partition.serves()).collect()
    }

    /// The replica that serves a key.
    #[track_caller]
    pub fn owner(&self, key: u8) -> (usize, Rc<TestPartition>) {
        let find =
            |world: &World| world.leaders().into_iter().find(|(_, partition)| partition.row().owns(&[key]));
        self.until("that there is a leader", |world| find(world).is_some());
        find(self).unwrap()
    }

    /// Writes an item, retrying until it is acknowledged.
    pub fn write(&self, key: u8, text: &str) {
        let item = item(text);
        for _ in 0..600 {
            let (_, partition) = self.owner(key);
            if self.run(partition.put(&[key], &item)).is_ok() {
                return;
            }
            self.pass(SECOND / 10);
        }
        panic!("{key} is not written");
    }

    /// Writes many items. The first call switches to compact items midway, so that tables and archives hold both formats.
    pub fn write_all(&self, text: &str) {
        (11..=27).for_each(|key| self.write(key, text));
        self.network.reads_compact_items.set(true);
        (28..=30).for_each(|key| self.write(key, text));
    }

    /// Splits the partition that owns a key there.
    pub fn split(&self, key: u8, [left, right]: [u64; 2]) {
        let split = PlannedSplit { key: vec![key], left: PartitionId(left), right: PartitionId(right) };
        for _ in 0..600 {
            let (_, partition) = self.owner(key);
            if partition.row().id == split.right || self.run(partition.splitter().split(&split)).is_ok() {
                return;
            }
            self.pass(SECOND / 10);
        }
        panic!("it is not split at {key}");
    }

    /// Archives a partition up to a time.
    pub fn archive_up_to(&self, key: u8, time: Timestamp) -> PartitionId {
        for _ in 0..600 {
            let (core, partition) = self.owner(key);
            let row = partition.row();
            let order = ArchiveUpTo { partition: row.id, generation: row.generation, time };
            match self.run(self.core(core).archiver.waiters.archive_up_to(&order)) {
                Ok(()) => return row.id,
                Err(ArchiverError::Failed(reason)) => panic!("{reason}"),
                Err(_) => self.pass(SECOND / 10),
            }
        }
        panic!("the archive never has it");
    }

    /// Rebuilds from the archive alone.
    pub fn rebuild(&self, wanted: &RebuildRequest) -> Result<RebuildSummary, RebuildError> {
        let store = RetryStore::new(self.store.clone(), self.runtime.clone(), StoreLimits::default());
        let scratch = MemoryObjects::new(self.runtime.clone(), 1);
        self.run(rebuild(&store, &scratch, wanted, 1 << 20, async |_| ControlFlow::Continue(())))
    }

    /// A partition's last entry and content hash.
    fn content(&self, partition: &TestPartition) -> Option<(Position, u128)> {
        let (pinned, at, _) = partition.content().ok()?;
        let page = self.run(pinned.items_from(&[], usize::MAX)).unwrap();
        assert!(!page.more);
        let hashes = page.items.iter().map(|(key, image)| item_hash(key, image));
        Some((at, hashes.fold(0, u128::wrapping_add)))
    }

    /// Waits until all leaders' data can be rebuilt from the archive.
    #[track_caller]
    pub fn until_archived(&self) {
        self.until("that each key has an owner", |world| {
            (11..=30).all(|key| world.leaders().iter().any(|(_, one)| one.row().owns(&[key])))
        });
        let mut last = String::new();
        for _ in 0..240 {
            let differs = self.leaders().into_iter().find_map(|(_, partition)| {
                let (id, content) = (partition.row().id, self.content(&partition));
                let until = RebuildLimit::Slot(content.map_or(partition.applied(), |(at, _)| at.slot));
                let rebuilt = self.rebuild(&wanted(&partition, until));
                let is_same =
                    rebuilt.as_ref().is_ok_and(|rebuilt| Some((rebuilt.at, rebuilt.hash)) == content);
                (!is_same).then(|| format!("partition {id} with {content:?}: {rebuilt:?}"))
            });
            match differs {
                Some(differs) => last = differs,
                None => return,
            }
            self.pass(SECOND / 2);
        }
        panic!("the archive does not have {last}");
    }

    /// The time by the wall clock.
    pub fn now(&self) -> Timestamp {
        Timestamp(self.runtime.wall_ns())
    }

    /// The number of gaps in the archive.
    pub fn gap_count(&self) -> u64 {
        self.cores.iter().flatten().map(|core| core.archiver.counts().gaps.get()).sum()
    }
}

/// A rebuild request for an entire partition.
pub fn wanted(partition: &TestPartition, until: RebuildLimit) -> RebuildRequest {
    let row = partition.row();
    let (lower, upper) = (row.lower.clone(), row.upper.clone());
    RebuildRequest { lower, upper, ..RebuildRequest::all(folder(row.id), until) }
}
