//! A node of 32 shards with default settings, on one drive like gp3 or like a fast NVMe drive.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::memory::{DriveProfile, MemoryDisk, MemoryDrive, TestRuntime};
use evenkeel_host::queue::{DriveQueue, Flow, QueuedDisk};
use evenkeel_host::{BURST_BYTES, Runtime};
use evenkeel_model::{Ballot, Slot, Timestamp};
use evenkeel_storage::{
    DEFAULT_RATE, DriveBudget, Engine, EngineConfig, Entry, IoClass, KeyAndImage, Limits, NewPartition,
    Position,
};
use std::{cell::Cell, future::poll_fn, pin::pin, rc::Rc, sync::Arc, time::Duration};

const SHARD_COUNT: usize = 32;
const PROFILES: [(&str, DriveProfile); 2] = [("gp3", DriveProfile::GP3), ("NVMe", DriveProfile::NVME)];
const SECOND: u64 = 1_000_000_000;
const MS: u64 = 1_000_000;
/// Each such item fills a leaf.
const SMALL_ITEM_BYTES: usize = 7_000;
/// Large pages cost the test less CPU time per byte, and the drive sees the same bursts.
const LARGE_ITEM_BYTES: usize = 60_000;

type ShardEngine = Engine<QueuedDisk<MemoryDisk, TestRuntime>, TestRuntime>;

struct Node {
    runtime: TestRuntime,
    drive: MemoryDrive,
    engines: Vec<ShardEngine>,
    /// The image of every item. It does not compress.
    image: Rc<[u8]>,
}

impl Node {
    /// Each shard has `item_count` cold items in `P1`, and an empty `P2`. As after a restart, the drive is not measured yet.
    fn start(profile: DriveProfile, item_count: u64, item_bytes: usize) -> Node {
        let runtime = TestRuntime::new(1);
        let drive = MemoryDrive::new(&runtime, profile);
        let queue = Arc::new(DriveQueue::new(profile.queue_depth as u32, BURST_BYTES));
        let mut image = evenkeel_model::item::outline(item_bytes as u32).to_vec();
        for _ in 1..item_bytes / 8 {
            image.extend(runtime.random().to_le_bytes());
        }
        let image: Rc<[u8]> = Rc::from(image);
        let open = |_| {
            let disk = MemoryDisk::automatic();
            disk.attach(&drive);
            runtime.block_on(&disk, async {
                let queued = QueuedDisk::new(disk.clone(), runtime.clone(), &queue);
                let (engine, _) = Engine::open(queued, runtime.clone(), small_files()).await.unwrap();
                engine.create_partition(P2, G1, b"").await.unwrap();
                engine.trees().load(loaded_partition(), item_source(item_count, &image)).await.unwrap();
                engine
            })
        };
        let engines: Vec<ShardEngine> = (0..SHARD_COUNT).map(open).collect();
        let budget = Arc::new(DriveBudget::default());
        for engine in &engines {
            engine.background().share(Arc::clone(&budget), 0);
        }
        drive.take_counts();
        Node { runtime, drive, engines, image }
    }

    /// Starts a task on every shard.
    fn spawn<F: Future<Output = ()> + 'static>(&self, task: impl Fn(ShardEngine) -> F) {
        for engine in &self.engines {
            self.runtime.spawn(task(engine.clone()));
        }
    }

    /// Returns the nanoseconds until `is_done`.
    #[track_caller]
    fn run_until(&self, is_done: impl Fn() -> bool) -> u64 {
        let began_ns = self.runtime.now_ns();
        let no_disk = MemoryDisk::automatic();
        while !is_done() {
            assert!(
                self.runtime.now_ns() - began_ns < 60 * SECOND,
                "no end after a minute: {:?}, bytes by class {:?}",
                self.drive.counts(),
                IoClass::ALL.map(|(class, name)| (name, self.class_bytes(class)))
            );
            self.runtime.pass(&no_disk, Duration::from_millis(1));
        }
        self.runtime.now_ns() - began_ns
    }

    fn class_bytes(&self, class: IoClass) -> u64 {
        self.engines.iter().map(|engine| engine.background().counts(class).bytes).sum()
    }

    fn start_scrub(&self) {
        self.spawn(|engine| async move {
            engine.scrubber().scrub(|| DEFAULT_RATE, |fault| panic!("{fault}")).await;
        });
    }

    fn is_scrubbed(&self) -> bool {
        self.engines.iter().all(|engine| engine.scrubber().scrub_counts().rounds > 0)
    }

    /// Reads `P1` again and again, as fast as `class` may.
    fn start_scans(&self, class: IoClass) {
        self.spawn(|engine| async move {
            let snapshot = engine.reader().pin(P1).unwrap();
            loop {
                engine.background().run_as(class, snapshot.items_from(&[], 4 << 20)).await.unwrap();
            }
        });
    }

    /// Runs a job on all shards at once. Returns the nanoseconds until the last one has ended.
    fn run_on_all<F: Future<Output = ()> + 'static>(&self, job: impl Fn(ShardEngine) -> F) -> u64 {
        let running = Rc::new(Cell::new(SHARD_COUNT));
        self.spawn(|engine| {
            let job = job(engine);
            let running = Rc::clone(&running);
            async move {
                job.await;
                running.update(|count| count - 1);
            }
        });
        self.run_until(|| running.get() == 0)
    }

    /// Puts `item_count` new items on every shard.
    fn fill_memtables(&self, item_count: u64) {
        self.run_on_all(|engine| {
            let image = Rc::clone(&self.image);
            async move {
                for _ in 0..item_count {
                    put_next(&engine, &image).await;
                }
            }
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runtime.stop();
    }
}

/// Only the sizes of files and of the cache are smaller than a node's.
fn small_files() -> EngineConfig {
    let mut config = config();
    config.wal.segment_bytes = 5 * BURST_BYTES as u64;
    config.wal.wal_bytes_max = 64 << 20;
    config.wal.frame_bytes_max = 64 << 10;
    config.pages.step_bytes = 2 * BURST_BYTES as u64;
    config.pages.cache_bytes = 128 << 10;
    config.pages.limits = Limits::default();
    config
}

fn loaded_partition() -> NewPartition<'static> {
    NewPartition {
        id: P1,
        generation: G1,
        meta: b"",
        state: b"",
        base: Position { slot: Slot(1), checksum: 1 },
        timestamp: Timestamp(1),
        promised: Ballot { round: 1, replica: 3 },
    }
}

fn key(number: u64) -> String {
    format!("{number:05}")
}

fn item_source(count: u64, image: &Rc<[u8]>) -> impl AsyncFnMut() -> Option<KeyAndImage> + use<> {
    let mut numbers = 0..count;
    let image = Rc::clone(image);
    async move || {
        let number = numbers.next()?;
        Some((Rc::from(key(number).as_bytes()), Rc::clone(&image)))
    }
}

async fn put_next(engine: &ShardEngine, image: &[u8]) {
    let slot = engine.end(P2).slot.next();
    let entry = Entry { chosen: slot, ..put(slot.0, &key(slot.0), image) };
    engine.append_next(P2, entry).unwrap().await.unwrap();
    engine.apply_to(P2, slot);
}

async fn flush(engine: ShardEngine) {
    engine.trees().checkpoint(P2, b"").await.unwrap();
    engine.committer().commit_checkpoint().await.unwrap();
}

/// Puts four items per second, and flushes after every eighth.
async fn write_steadily(engine: ShardEngine, runtime: TestRuntime, image: Rc<[u8]>) {
    loop {
        put_next(&engine, &image).await;
        if engine.end(P2).slot.0 % 8 == 1 {
            flush(engine.clone()).await;
        }
        runtime.sleep(Duration::from_millis(250)).await;
    }
}

/// Gets an item as a table's request does. All readers start together, up to four times per second.
async fn get_in_waves(engine: ShardEngine, runtime: TestRuntime, key: String) {
    const WAVE_NS: u64 = SECOND / 4;
    let began_ns = runtime.now_ns();
    loop {
        let mut get = pin!(engine.reader().get(P1, key.as_bytes()));
        let found = poll_fn(|context| {
            let _scope = engine.pages().drive_queue().unwrap().enter(Flow::Table(1));
            get.as_mut().poll(context)
        });
        assert!(found.await.unwrap().is_some());
        runtime.sleep(Duration::from_nanos(WAVE_NS - (runtime.now_ns() - began_ns) % WAVE_NS)).await;
    }
}

#[test]
fn under_a_flood_of_cold_reads_no_core_blocks_and_flushes_and_the_scrub_finish() {
    const ITEM_COUNT: u64 = 64;
    for (name, profile) in PROFILES {
        let node = Node::start(profile, ITEM_COUNT, SMALL_ITEM_BYTES);
        for number in 0..ITEM_COUNT {
            node.spawn(|engine| get_in_waves(engine, node.runtime.clone(), key(number)));
        }
        node.spawn(|engine| write_steadily(engine, node.runtime.clone(), Rc::clone(&node.image)));
        node.start_scrub();
        let is_flushed = || node.engines.iter().all(|engine| engine.flush_counts().flushes > 0);
        let flushed_ms = node.run_until(is_flushed) / MS;
        let scrubbed_ms = flushed_ms + node.run_until(|| node.is_scrubbed()) / MS;
        let counts = node.drive.counts();
        let queued = |engine: &ShardEngine| engine.pages().drive_queue().unwrap().counts().queued_reads;
        let queued_reads: u64 = node.engines.iter().map(queued).sum();
        println!(
            "{name}: flushed in {flushed_ms} ms, scrubbed in {scrubbed_ms} ms, {queued_reads} queued, {counts:?}"
        );
        assert_eq!(counts.beyond_depth, 0);
        assert!(queued_reads > profile.queue_depth as u64, "the flood would have overfilled the queue");
        assert!(counts.in_flight_max >= profile.queue_depth / 4, "the bound leaves the drive busy");
        assert!(counts.append_ns_max < 50 * MS, "the WAL finds a short queue");
    }
}

#[test]
fn the_scrub_of_an_idle_node_takes_a_small_part_of_the_drive() {
    const ITEM_COUNT: u64 = 128;
    for (name, profile) in PROFILES {
        let node = Node::start(profile, ITEM_COUNT, SMALL_ITEM_BYTES);
        node.start_scrub();
        let took_ns = node.run_until(|| node.is_scrubbed());
        let counts = node.drive.counts();
        let operations_per_second = counts.operations * SECOND / took_ns;
        println!("{name}: {} ms, {operations_per_second} operations per second, {counts:?}", took_ns / MS);
        assert!(counts.read_bytes >= ITEM_COUNT * (SHARD_COUNT * SMALL_ITEM_BYTES) as u64);
        assert!(operations_per_second <= profile.operations_per_second / 4);
        assert!(counts.bytes * SECOND / took_ns <= profile.bytes_per_second / 4);
        assert_eq!(counts.beyond_depth, 0);
    }
}

/// The nanoseconds in which all shards flush at once.
fn flush_ns(profile: DriveProfile, has_optional_work: bool) -> u64 {
    const ITEM_COUNT: u64 = 12;
    let node = Node::start(profile, ITEM_COUNT, LARGE_ITEM_BYTES);
    // The first flush shows the drive's bandwidth.
    node.fill_memtables(ITEM_COUNT / 2);
    node.run_on_all(flush);
    node.fill_memtables(ITEM_COUNT);
    if has_optional_work {
        node.start_scans(IoClass::Backfill);
        node.spawn(|engine| async move {
            loop {
                engine.scrubber().scrub_once(u64::MAX, |fault| panic!("{fault}")).await;
            }
        });
    }
    // The optional work gets a head start of the time in which the drive could read 64 MiB.
    let flush_at_ns = node.runtime.now_ns() + (64 << 20) * SECOND / profile.bytes_per_second;
    node.run_until(|| node.runtime.now_ns() >= flush_at_ns);
    let optional_bytes = [IoClass::Scrub, IoClass::Backfill].map(|class| node.class_bytes(class));
    assert_eq!(optional_bytes.map(|bytes| bytes > 0), [has_optional_work; 2]);
    let took_ns = node.run_on_all(flush);
    let counts = node.drive.counts();
    println!("flushed in {} ms after {optional_bytes:?} optional bytes, {counts:?}", took_ns / MS);
    assert_eq!(counts.beyond_depth, 0);
    took_ns
}

#[test]
fn flushes_do_not_wait_behind_optional_work() {
    for (name, profile) in PROFILES {
        let alone_ns = flush_ns(profile, false);
        let beside_ns = flush_ns(profile, true);
        // Optional work keeps its floor, and its reads in flight. Equal turns would triple the time.
        assert!(beside_ns <= alone_ns + alone_ns / 4, "{name}: {alone_ns} ns alone, {beside_ns} ns beside");
    }
}

/// Requires that the snapshot class reaches half of the spare bandwidth, and holds it for two windows.
fn check_rebuild_speed(name: &str, node: &Node) {
    const WINDOWS_MAX: usize = 8;
    let limit = node.drive.profile().bytes_per_second;
    let window_bytes = (limit / 2).min(256 << 20);
    let next_percent = || {
        let before = node.class_bytes(IoClass::Snapshot);
        let took_ns = node.run_until(|| node.class_bytes(IoClass::Snapshot) - before >= window_bytes);
        let copied_bytes = node.class_bytes(IoClass::Snapshot) - before;
        let counts = node.drive.take_counts();
        let spare_bytes =
            (limit * (took_ns / MS) / 1000).saturating_sub(counts.bytes.saturating_sub(copied_bytes));
        let percent = copied_bytes * 100 / spare_bytes.max(1);
        println!("{name}: {percent} % of the spare bandwidth for {} ms, {counts:?}", took_ns / MS);
        assert_eq!(counts.beyond_depth, 0);
        percent
    };
    // The first window does not count: until the drive is measured, nothing is paced.
    next_percent();
    let mut fast_windows = 0;
    for _ in 0..WINDOWS_MAX {
        fast_windows = if next_percent() >= 50 { fast_windows + 1 } else { 0 };
        if fast_windows == 2 {
            return;
        }
    }
    panic!("{name}: the rebuild stays below half of the spare bandwidth");
}

#[test]
fn a_node_that_only_reads_sends_snapshots_at_half_of_the_spare_bandwidth_or_more() {
    for (name, profile) in PROFILES {
        let node = Node::start(profile, 32, LARGE_ITEM_BYTES);
        node.start_scrub();
        node.start_scans(IoClass::Snapshot);
        check_rebuild_speed(name, &node);
    }
}

#[test]
fn a_node_receives_snapshots_at_half_of_the_spare_bandwidth_or_more() {
    for (name, profile) in PROFILES {
        let node = Node::start(profile, 1, LARGE_ITEM_BYTES);
        node.start_scrub();
        node.spawn(|engine| {
            let image = Rc::clone(&node.image);
            async move {
                // Each tree is dropped and its blocks are reused, which bounds the test's memory.
                loop {
                    drop(engine.trees().load_content(P1, item_source(32, &image)).await.unwrap());
                }
            }
        });
        check_rebuild_speed(name, &node);
    }
}
