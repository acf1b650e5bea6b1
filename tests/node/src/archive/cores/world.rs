//! One group with a replica per core, archiving to a store that fails half of all calls, in virtual time.
//!
//! Unlike in the partition tests, disks and network are reliable.

use crate::harness::{Boot, Cluster, Delivery, Ordered, Topic, small_engine};
pub use crate::harness::{GENERATION, SECOND, TestPartition, TestShard, descriptor, item, place};
use evenkeel_archive::names::Folder;
use evenkeel_archive::{
    ArchiveVerifier, Archiver, ArchiverError, RebuildError, RebuildLimit, RebuildRequest, RebuildSummary,
    RetryStore, Settings, StoreLimits, StoreProxy, rebuild, store_proxy,
};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{CERTAIN_PPM, MemoryDisk, MemoryObjects, StoreFaults, TestRuntime};
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit};
use evenkeel_model::{ClusterId, PartitionId, ReplicaDescriptor, ShardAddr, TableId, Timestamp, encode_item};
use evenkeel_partition::mutants::VERSION_1_ITEMS;
use evenkeel_partition::{CoreConfig, Verifier};
use evenkeel_storage::{DataKeys, EngineConfig, Position, RunLimits, WalConfig, item_hash};
use evenkeel_wire::message::ArchiveUpTo;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

pub type TestArchiver = Archiver<MemoryDisk, TestRuntime>;

pub const CLUSTER: ClusterId = ClusterId(1);
pub const TABLE: TableId = TableId(3);
pub const ID: PartitionId = PartitionId(7);
/// The maximum upload delay.
pub const EVERY: Duration = Duration::from_secs(2);

pub struct Core {
    pub archiver: Rc<TestArchiver>,
    pub store_proxy: StoreProxy,
}

pub type World = Cluster<Archiving>;

pub struct Archiving {
    pub store: MemoryObjects<TestRuntime>,
    cores: BTreeMap<usize, Core>,
    mark_interval: Duration,
    upload_interval: Duration,
    keys: Option<DataKeys>,
    /// Whether cores that start from now on write blind runs.
    pub is_blind: bool,
}

impl Topic for Archiving {
    type Id = usize;
    const DELIVERY: Delivery = Delivery::After(Duration::from_micros(50));

    fn place(core: usize) -> ShardAddr {
        place(core)
    }

    fn configure(&self, config: &mut CoreConfig) -> EngineConfig {
        // Lagging members quickly fall back to a snapshot.
        (config.tail_bytes_max, config.read_back_bytes) = (0, 0);
        config.check_interval_ns = self.mark_interval.as_nanos() as u64;
        let wal = WalConfig { keys: self.keys.clone(), ..WalConfig::new(8 << 20, 128 << 20) };
        let mut small = small_engine(config.place, 16 << 20);
        if self.is_blind {
            let runs = RunLimits { step_bytes: 32 << 10, ..RunLimits::EAGER };
            small.pages.limits = evenkeel_storage::Limits { runs, ..evenkeel_storage::Limits::SMALL };
        }
        EngineConfig { held_log_bytes: wal.wal_bytes_max / 4, wal, metadata_ns: 0, ..small }
    }

    fn start(&mut self, core: usize, mut boot: Boot) -> Rc<TestShard> {
        let (process, engine) = (boot.process.clone(), boot.engine.clone());
        let (store_proxy, runner) = store_proxy(CLUSTER, StoreLimits::default());
        let scratch = MemoryObjects::new(process.clone(), 1);
        process.spawn(runner.run(self.store.with(process.clone()), scratch, process.clone()));
        let verifier = ArchiveVerifier::new(store_proxy.clone());
        boot.config.verifier = Some(verifier.clone() as Rc<dyn Verifier>);
        let shard = boot.open_shard();
        let settings = Settings {
            every: self.upload_interval,
            kept_bytes: 1 << 20,
            verify_bytes_per_second: Box::new(|| 1 << 30),
        };
        // One core reads everything from its disk, and one has little memory.
        engine.wal().cache_tail([64 << 10, 4 << 10, 0][core % 3]);
        let archiver =
            Archiver::new(CLUSTER, shard.clone(), engine, process.clone(), store_proxy.clone(), settings);
        verifier.attach(&archiver);
        process.spawn(archiver.clone().run());
        self.cores.insert(core, Core { archiver, store_proxy });
        shard
    }

    fn stop(&mut self, core: usize) {
        self.cores.remove(&core);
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
        let schedule = Ordered { poll_interval: SECOND / 10, timeout: 120 * SECOND, drains_first_disk: true };
        let mut world = World::empty(seed, schedule, |runtime| {
            let store = MemoryObjects::new(runtime.clone(), seed);
            Archiving { store, cores: BTreeMap::new(), mark_interval, upload_interval, keys, is_blind: false }
        });
        world.runtime.set_mutants(&[VERSION_1_ITEMS]);
        world.fail_half();
        (0..3).for_each(|core| world.start(core));
        (0..3).for_each(|core| world.create(core, descriptor(core)));
        world
    }

    pub fn fail_half(&self) {
        self.topic.store.set_faults(StoreFaults { failed_ppm: CERTAIN_PPM / 2, ..StoreFaults::default() });
    }

    pub fn set_down(&self) {
        self.topic.store.set_faults(StoreFaults { is_away: true, ..StoreFaults::default() });
    }

    pub fn create(&self, core: usize, local_replica: ReplicaDescriptor) {
        let initial_members = [descriptor(0), descriptor(1), descriptor(2)];
        let row = encode_item(&row().to_attributes());
        self.run(self.shard(core).create_member(ID, &row, &initial_members, local_replica.into())).unwrap();
    }

    pub fn core(&self, core: usize) -> &Core {
        &self.topic.cores[&core]
    }

    /// The members that lead, each with its core.
    pub fn leaders(&self) -> Vec<(usize, Rc<TestPartition>)> {
        self.network.replicas().into_iter().filter(|(_, partition)| partition.serves()).collect()
    }

    #[track_caller]
    pub fn owner(&self, key: u8) -> (usize, Rc<TestPartition>) {
        let find =
            |world: &World| world.leaders().into_iter().find(|(_, partition)| partition.row().owns(&[key]));
        self.wait_for("that there is a leader", |world| find(world).is_some());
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
        if self.runtime.mutant_enabled(VERSION_1_ITEMS) {
            self.runtime.set_mutants(&[]);
        }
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

    pub fn rebuild(&self, wanted: &RebuildRequest) -> Result<RebuildSummary, RebuildError> {
        let store = RetryStore::new(self.topic.store.clone(), self.runtime.clone(), StoreLimits::default());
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
        self.wait_for("that each key has an owner", |world| {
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
                None => return assert_eq!(self.divergence(), None),
            }
            self.pass(SECOND / 2);
        }
        panic!("the archive does not have {last}");
    }

    /// What any core has found of another history.
    pub fn divergence(&self) -> Option<String> {
        let mut failures = self.topic.cores.values().filter_map(|core| core.archiver.state().failure);
        failures.find(|failure| failure.contains("another history"))
    }

    pub fn now(&self) -> Timestamp {
        Timestamp(self.runtime.wall_ns())
    }

    pub fn gap_count(&self) -> u64 {
        self.topic.cores.values().map(|core| core.archiver.counts().gaps.get()).sum()
    }
}

/// A rebuild request for an entire partition.
pub fn wanted(partition: &TestPartition, until: RebuildLimit) -> RebuildRequest {
    let row = partition.row();
    let (lower, upper) = (row.lower.clone(), row.upper.clone());
    RebuildRequest { lower, upper, ..RebuildRequest::all(folder(row.id), until) }
}
