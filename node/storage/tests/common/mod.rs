//! Shared test helpers: a small configuration, entries, and reading everything back.

pub mod mutant;
pub mod shard;
pub mod table;

use evenkeel_host::Disk;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{Ballot, ClusterId, Generation, NodeId, PartitionId, ShardId, Slot, Timestamp};
use evenkeel_storage::{
    DataKey, DataKeys, Durable, Engine, EngineConfig, Entry, Limits, Operation, PageSettings,
    RecoveredPartition, Refused, WalConfig,
};
use std::{cell::RefCell, ops::ControlFlow, rc::Rc, time::Duration};

pub use evenkeel_storage::testing::{Items, TestEngine, flush_and_commit, is_due, open, try_items};

pub type TestPinned = evenkeel_storage::Pinned<MemoryDisk, TestRuntime>;

pub const P1: PartitionId = PartitionId(7);
pub const P2: PartitionId = PartitionId(8);
pub const G1: Generation = Generation(1);

thread_local! {
    static KEYS: RefCell<Option<DataKeys>> = const { RefCell::new(None) };
}

pub fn data_key(id: u32) -> DataKey {
    DataKey::new(id, &[id as u8; 32])
}

/// Runs a test in which [`config`] has keys.
pub fn encrypted<T>(test: impl FnOnce() -> T) -> T {
    KEYS.set(Some(DataKeys::new([data_key(1)])));
    let result = test();
    KEYS.set(None);
    result
}

/// Segments of 32 KiB, frames of 8 KiB, entries up to 16 KiB.
pub fn config() -> EngineConfig {
    EngineConfig {
        cluster: ClusterId(0xC1),
        node: NodeId(3),
        shard: ShardId(1),
        wal: WalConfig {
            segment_bytes: 32 * 1024,
            frame_bytes: 8 * 1024,
            frame_bytes_max: 20 * 1024,
            writes_in_flight_max: 2,
            gathered_bytes_min: 0,
            frames_queued_max: 4,
            wal_bytes_max: 64 * 32 * 1024,
            retains: false,
            idle_frame_after: Duration::from_millis(10),
            idle_frame_every: Duration::from_secs(1),
            keys: KEYS.with_borrow(Clone::clone),
        },
        memtable_bytes_max: 1 << 30,
        pages: PageSettings {
            step_bytes: 66 * 4096,
            bytes_max: 1 << 30,
            cache_bytes: 64 * 1024,
            limits: Limits::SMALL,
        },
        metadata_ns: 1_000,
        shrink_recent: |_| (),
        held_log_bytes: 0,
    }
}

/// The same with a WAL of at most four segments.
pub fn short_log() -> EngineConfig {
    let mut config = config();
    config.wal.wal_bytes_max = 4 * config.wal.segment_bytes;
    config
}

pub fn put(slot: u64, key: &str, image: &[u8]) -> Entry {
    entry(slot, vec![Operation::Put { key: Rc::from(key.as_bytes()), image: Rc::from(image) }])
}

pub fn delete(slot: u64, key: &str) -> Entry {
    entry(slot, vec![Operation::Delete { key: Rc::from(key.as_bytes()) }])
}

pub fn entry(slot: u64, operations: Vec<Operation>) -> Entry {
    Entry {
        slot: Slot(slot),
        ballot: Ballot { round: 1, replica: 3 },
        timestamp: Timestamp(1000 + slot),
        operations: operations.into(),
        ..Entry::default()
    }
}

/// Frequent operations of the tests on an engine, each in one call.
pub trait Appends {
    /// Appends the next entry, if admitted.
    fn append_next(&self, id: PartitionId, entry: Entry) -> Result<Durable, Refused>;

    /// Applies up to a slot.
    fn apply_to(&self, id: PartitionId, slot: Slot);
}

impl<D: Disk> Appends for Engine<D, TestRuntime> {
    fn append_next(&self, id: PartitionId, entry: Entry) -> Result<Durable, Refused> {
        self.admits(id, [&entry])?;
        let checksum =
            entry.checksum(id, self.generation(id).expect("the partition is here"), self.end(id).checksum);
        self.append(id, entry, checksum)
    }

    fn apply_to(&self, id: PartitionId, slot: Slot) {
        self.apply(id, slot, |_| ControlFlow::Continue(()));
    }
}

/// An engine without partitions on a new disk that completes at once.
pub fn empty_engine(config: EngineConfig) -> (TestRuntime, MemoryDisk, TestEngine) {
    let runtime = TestRuntime::new(1);
    let disk = MemoryDisk::automatic();
    let (engine, _) = open(&runtime, &disk, config).expect("the disk is empty");
    (runtime, disk, engine)
}

/// The same with one partition.
pub fn started_with(config: EngineConfig) -> (TestRuntime, MemoryDisk, TestEngine) {
    let (runtime, disk, engine) = empty_engine(config);
    runtime.block_on(&disk, engine.create_partition(P1, G1, b"meta")).expect("there is space");
    (runtime, disk, engine)
}

/// Closes and reopens an engine; also returns the first recovered partition.
pub fn restarted(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    engine: TestEngine,
) -> (TestRuntime, MemoryDisk, TestEngine, RecoveredPartition) {
    restarted_with(runtime, disk, engine, config())
}

/// The same with another configuration.
pub fn restarted_with(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    engine: TestEngine,
    config: EngineConfig,
) -> (TestRuntime, MemoryDisk, TestEngine, RecoveredPartition) {
    runtime.block_on(disk, engine.close()).expect("what is under way becomes durable");
    drop(engine);
    let runtime = TestRuntime::new(2);
    let disk = disk.cut_power(|_, _, _| false);
    let (engine, mut recovery) = open(&runtime, &disk, config).expect("the log is intact");
    (runtime, disk, engine, recovery.partitions.remove(0))
}

/// Everything in a partition, through pages of three.
pub fn items(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine, id: PartitionId) -> Items {
    try_items(runtime, disk, engine, id).expect("the partition is there, and its pages are intact")
}
