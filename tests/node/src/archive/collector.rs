//! The collector reports as chosen exactly what recovery finds chosen in the same WAL.

use crate::harness::{GENERATION, TestEngine, open_engine, place, small_engine};
use evenkeel_archive::format::encode_log;
use evenkeel_archive::names::Folder;
use evenkeel_archive::testing::{Buffering, Collector, LogRun, PartitionInfo, Suffix};
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime, seeds};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Ballot, ClusterId, PartitionId, Slot, TableId, Timestamp, encode_item};
use evenkeel_partition::{CoreConfig, Shard};
use evenkeel_storage::{Child, EngineConfig, Entry, LogRead, MetadataBytes, Position, Recovery, WalConfig};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

const TABLE: TableId = TableId(3);
/// The highest partition id that can be created.
const PARTITIONS: u64 = 20;

/// An engine with short segments, and more of them than are written.
fn open(runtime: &TestRuntime, disk: &MemoryDisk) -> (TestEngine, Recovery) {
    let wal = WalConfig {
        segment_bytes: 32 * 1024,
        frame_bytes: 8 * 1024,
        frame_bytes_max: 20 * 1024,
        frames_queued_max: 1000,
        ..WalConfig::new(8 << 20, 256 << 20)
    };
    open_engine(runtime, disk, EngineConfig { wal, metadata_ns: 0, ..small_engine(place(0), 64 << 20) })
}

/// The description that a shard would persist for each partition.
fn descriptions() -> Vec<Vec<u8>> {
    let (runtime, disk) = (TestRuntime::new(1), MemoryDisk::automatic());
    let (engine, recovery) = open(&runtime, &disk);

    let shard = Shard::open(engine, runtime.clone(), CoreConfig::alone(place(0)), &recovery).unwrap();
    for id in (1..=PARTITIONS).map(PartitionId) {
        let row =
            PartitionRow { id, table: TABLE, generation: GENERATION, ..PartitionRow::catalogue(Vec::new()) };
        runtime.block_on(&disk, shard.create(id, &encode_item(&row.to_attributes()))).unwrap();
    }
    drop(shard);
    let (_, recovery) = open(&runtime, &disk.cut_power(|_, _, _| true));
    runtime.stop();
    recovery.partitions.into_iter().map(|partition| partition.meta).collect()
}

struct World {
    runtime: TestRuntime,
    process: TestRuntime,
    disk: MemoryDisk,
    engine: TestEngine,
    random: Random,
    descriptions: Rc<Vec<Vec<u8>>>,
    /// The partitions that are here, and how many there have been.
    hosted: Vec<PartitionId>,
    count: u64,
    applied: BTreeMap<(PartitionId, Slot), Position>,
    /// Whether a checkpoint has released part of the WAL.
    is_checkpointed: bool,
}

impl World {
    fn new(seed: u64, descriptions: &Rc<Vec<Vec<u8>>>) -> World {
        println!("seed={seed}");
        let (runtime, disk) = (TestRuntime::new(seed), MemoryDisk::automatic());
        let process = runtime.begin_incarnation();
        let (engine, _) = open(&process, &disk);
        let mut world = World {
            runtime,
            process,
            disk,
            engine,
            random: Random(seed),
            descriptions: Rc::clone(descriptions),
            hosted: Vec::new(),
            count: 0,
            applied: BTreeMap::new(),
            is_checkpointed: false,
        };
        (0..3).for_each(|_| world.create());
        world
    }

    fn description(&self, id: PartitionId) -> &[u8] {
        &self.descriptions[id.0 as usize - 1]
    }

    fn create(&mut self) {
        if self.count < PARTITIONS {
            self.count += 1;
            let id = PartitionId(self.count);
            let created = self.engine.create_partition(id, GENERATION, self.description(id));
            self.runtime.block_on(&self.disk, created).unwrap();
            self.hosted.push(id);
        }
    }

    /// Appends an entry in a slot, which may replace others.
    fn append(&mut self, id: PartitionId, slot: Slot) {
        let before = self.engine.position(id, Slot(slot.0 - 1)).unwrap();
        let metadata = vec![self.random.below(256) as u8; self.random.below(300) as usize];
        let entry = Entry {
            slot,
            ballot: Ballot { round: self.random.below(99), replica: 1 },
            timestamp: Timestamp(self.random.below(1 << 60)),
            metadata: MetadataBytes::from_vec(metadata),
            chosen: self.engine.applied(id).slot,
            ..Entry::default()
        };
        let checksum = entry.checksum(id, GENERATION, before.checksum);
        let durable = self.engine.append(id, entry, checksum).unwrap();
        if self.random.once_in(3) {
            self.runtime.block_on(&self.disk, durable).unwrap();
        }
    }

    fn apply(&mut self, id: PartitionId, upto: Slot) {
        let from = self.engine.applied(id).slot.0 + 1;
        for slot in (from..=upto.0).map(Slot) {
            self.applied.insert((id, slot), self.engine.position(id, slot).unwrap());
        }
        self.engine.apply(id, upto, |_| ControlFlow::Continue(()));
    }

    fn split(&mut self, id: PartitionId) {
        if self.count + 2 > PARTITIONS {
            return;
        }
        let end = self.engine.end(id);
        self.apply(id, end.slot);
        let halves = [self.count + 1, self.count + 2].map(PartitionId);
        self.count += 2;
        let children = halves.map(|id| Child { id, generation: GENERATION, meta: self.description(id) });
        drop(self.engine.split(id, &[128], children).unwrap());
        self.hosted.retain(|hosted| *hosted != id);
        for half in halves {
            self.hosted.push(half);
            self.applied.insert((half, end.slot), end);
        }
    }

    fn step(&mut self) {
        let id = self.hosted[self.random.below(self.hosted.len() as u64) as usize];
        let (applied, end) = (self.engine.applied(id).slot, self.engine.end(id).slot);
        let ahead = end.0 - applied.0;
        match self.random.below(100) {
            0..50 => self.append(id, end.next()),
            50..60 if ahead > 0 => {
                let slot = Slot(applied.0 + 1 + self.random.below(ahead));
                self.append(id, slot);
            }
            60..80 => {
                let upto = Slot(applied.0 + self.random.below(ahead + 1));
                self.apply(id, upto);
            }
            80..88 => {
                let (ballot, upto) = (Ballot { round: 99, replica: 1 }, self.engine.end(id));
                drop(self.engine.accepted(id, ballot, upto, applied).unwrap());
            }
            88..90 => drop(self.engine.promise(id, Ballot { round: 99, replica: 2 }).unwrap()),
            90..93 => self.create(),
            93..95 => self.split(id),
            95 if self.hosted.len() > 2 => {
                let dropped = self.engine.drop_partition(id, GENERATION);
                self.runtime.block_on(&self.disk, dropped).unwrap();
                self.hosted.retain(|hosted| *hosted != id);
            }
            96 if self.is_checkpointed => {
                // Children that still share a tree are skipped.
                let _ = self.runtime.block_on(&self.disk, self.engine.trees().checkpoint(id, b"state"));
                self.runtime.block_on(&self.disk, self.engine.committer().commit_checkpoint()).unwrap();
            }
            97 => self.restart(),
            _ => {}
        }
    }

    /// Cuts the power, then reads the disk with both recovery and a collector.
    fn restart(&mut self) {
        let keeps = self.random.below(3);
        let mut random = self.random.clone();
        self.random.bits();
        self.disk = self.disk.cut_power(|_, _, _| keeps > 0 && (keeps == 1 || random.once_in(2)));
        self.process.end_incarnation();
        self.process = self.runtime.begin_incarnation();
        let (engine, recovery) = open(&self.process, &self.disk);
        self.engine = engine;
        self.hosted = recovery.partitions.iter().map(|partition| partition.id).collect();
        let upto: BTreeMap<PartitionId, Slot> =
            recovery.partitions.iter().map(|partition| (partition.id, partition.applied.slot)).collect();
        self.applied.retain(|(id, slot), _| upto.get(id).is_some_and(|upto| slot <= upto));
        self.check(&recovery);
        if self.hosted.is_empty() {
            self.create();
        }
    }

    fn check(&self, recovery: &Recovery) {
        let mut collector = Collector::new(self.runtime.clone(), Duration::from_secs(5));
        let about = |_, _| PartitionInfo { keeps: Buffering::Records, table: Some(TABLE) };
        let reading =
            self.engine.wal().read_log(0, u64::MAX, |frame, record| collector.take(frame, record, about));
        let read = self.runtime.block_on(&self.disk, reading);
        assert!(matches!(read, LogRead::Upto(_)), "{read:?}");
        for found in &recovery.partitions {
            let stretch = collector.current(found.id);
            let place = stretch.and_then(LogRun::place).unwrap_or_default();
            if !self.is_checkpointed {
                assert_eq!(place, found.applied, "partition {}", found.id);
            }
            let applied = self.applied.get(&(found.id, place.slot)).copied().unwrap_or_default();
            assert!(place == applied && place.slot <= found.applied.slot, "{place:?}, {found:?}");
            if let Some(Suffix::Records(blocks)) = stretch.map(|one| one.behind(Position::default())) {
                let folder = Folder { cluster: ClusterId(1), table: TABLE, partition: found.id };
                let (name, _) = encode_log(folder, GENERATION, Position::default(), &blocks.concat());
                assert_eq!(Position { slot: name.last, checksum: name.after }, place);
            }
        }
    }
}

#[test]
fn entries_reported_as_chosen_are_applied_on_restart() {
    let descriptions = Rc::new(descriptions());
    for seed in seeds(30) {
        let mut world = World::new(seed, &descriptions);
        world.is_checkpointed = seed % 2 == 1;
        (0..400).for_each(|_| world.step());
        world.restart();
    }
}
