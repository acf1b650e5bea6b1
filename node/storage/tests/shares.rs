//! At the limits, partitions that exceed their share are rejected first.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime, seeds};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_storage::{
    EngineConfig, Refused, SharedResource,
    limits::{MEMTABLE_ITEM_OVERHEAD_BYTES, RESERVED_PART},
};
use std::collections::BTreeMap;

const SEEDS: u64 = 60;
const TABLE_BYTES_MAX: u64 = 400_000;
const HOG: PartitionId = PartitionId(1);

struct World {
    disk: MemoryDisk,
    runtime: TestRuntime,
    engine: TestEngine,
    /// Entries and memtable bytes.
    partitions: BTreeMap<PartitionId, (u64, u64)>,
}

impl World {
    fn new(count: u64, config: EngineConfig) -> World {
        let (runtime, disk, engine) = empty_engine(config);
        let ids = (1..=count).map(PartitionId);
        for id in ids.clone() {
            runtime.block_on(&disk, engine.create_partition(id, G1, b"")).unwrap();
        }
        World { disk, runtime, engine, partitions: ids.map(|id| (id, (0, 0))).collect() }
    }

    /// Writes a new item of `bytes`; returns its memtable memory.
    fn write(&mut self, id: PartitionId, bytes: usize) -> Result<u64, Refused> {
        let (entries, used) = self.partitions.get_mut(&id).unwrap();
        let slot = *entries + 1;
        let key = format!("key {slot:06}");
        let taken = allocated(key.len()) + allocated(bytes) + MEMTABLE_ITEM_OVERHEAD_BYTES;
        let durable = self.engine.append_next(id, put(slot, &key, &vec![7; bytes]))?;
        self.runtime.block_on(&self.disk, durable).unwrap();
        self.engine.apply_to(id, Slot(slot));
        *entries = slot;
        *used += taken;
        Ok(taken)
    }

    fn checkpoint(&mut self, id: PartitionId) {
        self.runtime.block_on(&self.disk, self.engine.trees().checkpoint(id, &[])).unwrap();
        self.runtime.block_on(&self.disk, self.engine.committer().commit_checkpoint()).unwrap();
        self.partitions.get_mut(&id).unwrap().1 = 0;
    }
}

/// Memory for this many bytes and two reference counts, from an allocator with steps of an eighth of the next power of
/// two, and of 16 bytes at least.
fn allocated(bytes: usize) -> u64 {
    let bytes = bytes as u64 + 16;
    let mut step = 16;
    while 8 * step < bytes {
        step *= 2;
    }
    bytes.div_ceil(step) * step
}

#[test]
fn no_partition_is_rejected_below_its_share() {
    let mut refused = 0;
    for seed in seeds(SEEDS) {
        println!("seed={seed}");
        let mut random = Random(seed);
        let count = 2 + random.below(12);
        let mut config = EngineConfig { memtable_bytes_max: TABLE_BYTES_MAX, ..config() };
        config.wal.wal_bytes_max = 1024 * config.wal.segment_bytes;
        let mut world = World::new(count, config);
        let share = TABLE_BYTES_MAX / RESERVED_PART / count;
        for _ in 0..1500 {
            let id = if random.once_in(2) { HOG } else { PartitionId(1 + random.below(count)) };
            let bytes = random.below(900) as usize;
            let used = world.partitions[&id].1;
            match world.write(id, bytes) {
                Ok(_) => {}
                Err(error) => {
                    let Refused::AboveShare { of: SharedResource::Memtables, used: said, share: its } = error
                    else {
                        panic!("{error}")
                    };
                    assert!(its == share && said > share, "{error}");
                    assert!(used + 2000 > share, "{used} of {share}");
                    assert!(error.retry_after().is_some());
                    refused += u64::from(id == HOG);
                }
            }
            let all: u64 = world.partitions.values().map(|(_, used)| used).sum();
            assert_eq!(world.engine.statistics().memtable_bytes, all);
            assert!(all <= TABLE_BYTES_MAX);
        }
        assert!(world.engine.statistics().refused_above_share > 0);
        world.checkpoint(HOG);
        assert!(world.write(HOG, 500).is_ok(), "a flush has freed memory");
    }
    assert!(refused > 100, "{refused} refusals");
}

#[test]
fn the_wal_reserve_is_kept_for_partitions_within_their_share() {
    let mut config = config();
    config.wal.wal_bytes_max = 32 * config.wal.segment_bytes;
    let mut world = World::new(4, config);
    let error = loop {
        if let Err(error) = world.write(HOG, 3000) {
            break error;
        }
    };
    assert!(matches!(error, Refused::AboveShare { of: SharedResource::Log, .. }), "{error}");
    for id in 2..=4 {
        assert!(world.write(PartitionId(id), 3000).is_ok());
    }
    world.checkpoint(HOG);
    for id in 2..=4 {
        world.checkpoint(PartitionId(id));
    }
    assert!(world.write(HOG, 3000).is_ok(), "a checkpoint has freed space");
}
