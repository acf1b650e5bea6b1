//! Background I/O of several shards on a simulated drive, which serves operations in order at a fixed bandwidth.

use crate::common::{shard::Shard, *};
use evenkeel_host::memory::{DriveProfile, MemoryDisk, MemoryDrive, TestRuntime};
use evenkeel_host::{BURST_BYTES, Mutant, Runtime};
use evenkeel_storage::mutants::{BUDGET_IGNORED, FILLED_AT_ONCE};
use evenkeel_storage::{DriveBudget, DriveLimits, Entry, IoClass, Limits, RoomNeeded, WalConfig};
use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

const SECOND: u64 = 1_000_000_000;
const DRIVE_BYTES_PER_SECOND: u64 = 100_000_000;
const BURST: u64 = BURST_BYTES as u64;
/// Each shard gets a put of this size per interval, and so fills a segment in about five seconds.
const ITEM_BYTES: usize = 30_000;
const PUT_INTERVAL: Duration = Duration::from_millis(125);
const WINDOW_NS: u64 = SECOND / 10;

/// What the drive has seen.
#[derive(Debug, Default)]
struct Trace {
    /// The most background bytes that a WAL write found ahead of it.
    ahead_bytes_max: u64,
    /// The most background bytes within one window.
    window_bytes_max: u64,
    background_bytes: u64,
}

struct Node {
    runtime: TestRuntime,
    shards: Vec<Shard>,
    /// Puts that were not durable within their interval, or had to wait for a flush.
    late_puts: Rc<Cell<u64>>,
    drive: MemoryDrive,
}

impl Node {
    /// All shards get the same load, so all their jobs fall due at once.
    fn start(shard_count: usize, bytes_per_second: u64, phase: u64, mutants: &'static [Mutant]) -> Node {
        let runtime = TestRuntime::new(1);
        let limits = DriveLimits { background_bytes_per_second: bytes_per_second, ..DriveLimits::default() };
        let budget = Arc::new(DriveBudget::new(limits));
        runtime.set_mutants(mutants);
        let mut config = config();
        config.wal = WalConfig {
            segment_bytes: 5 * BURST,
            wal_bytes_max: 64 << 20,
            retains: true,
            frame_bytes_max: 64 << 10,
            ..config.wal
        };
        config.memtable_bytes_max = 2 << 20;
        config.pages.step_bytes = 2 * BURST;
        config.pages.limits = Limits::default();
        let late_puts = Rc::<Cell<u64>>::default();
        let open = |_| {
            let shard = Shard::open(runtime.clone(), MemoryDisk::automatic(), config.clone());
            shard.put(P1, 0, ITEM_BYTES);
            shard
        };
        let shards: Vec<Shard> = (0..shard_count).map(open).collect();
        runtime.run_ready();
        let drive = MemoryDrive::new(&runtime, DriveProfile::serial(DRIVE_BYTES_PER_SECOND));
        for (index, shard) in (0..).zip(&shards) {
            shard.disk.attach(&drive);
            shard.engine.background().share(budget.clone(), 0);
            shard.engine.background().set_phase(phase);
            shard.start_flushing();
            let delay = PUT_INTERVAL * index / shard_count as u32;
            runtime.spawn(put_steadily(shard.engine.clone(), runtime.clone(), delay, late_puts.clone()));
        }
        Node { runtime, shards, late_puts, drive }
    }

    fn run(&self, duration_ns: u64) -> Trace {
        let mut trace = Trace::default();
        for _ in 0..duration_ns / WINDOW_NS {
            self.runtime.pass(&self.shards[0].disk, Duration::from_nanos(WINDOW_NS));
            let counts = self.drive.take_counts();
            let background_bytes = counts.bytes - counts.append_bytes;
            trace.ahead_bytes_max = trace.ahead_bytes_max.max(counts.bytes_ahead_of_append_max);
            trace.window_bytes_max = trace.window_bytes_max.max(background_bytes);
            trace.background_bytes += background_bytes;
        }
        trace
    }

    /// Starts a scrub and a snapshot on every shard, without rate limits. Each holds the result until it ends.
    fn start_readers(&self) -> Rc<()> {
        let running = Rc::new(());
        for Shard { engine, .. } in &self.shards {
            let engine = engine.clone();
            let running = running.clone();
            self.runtime.spawn(async move {
                engine.scrubber().scrub_once(u64::MAX, |fault| panic!("{fault}")).await;
                let snapshot = engine.reader().pin(P1).expect("nothing else is pinned");
                let read =
                    engine.background().run_as(IoClass::Backfill, snapshot.items_from(&[], 4 << 20)).await;
                assert!(read.is_ok_and(|page| !page.more));
                drop(running);
            });
        }
        running
    }

    fn counted_bytes(&self) -> u64 {
        let of = |shard: &Shard| IoClass::ALL.map(|(class, _)| shard.engine.background().counts(class).bytes);
        self.shards.iter().flat_map(of).sum()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runtime.stop();
    }
}

async fn put_steadily(engine: TestEngine, runtime: TestRuntime, delay: Duration, late: Rc<Cell<u64>>) {
    let mut image = evenkeel_model::item::outline(ITEM_BYTES as u32).to_vec();
    runtime.sleep(delay).await;
    loop {
        let slot = engine.end(P1).slot.next();
        let began_ns = runtime.now_ns();
        image.truncate(8);
        for _ in 1..ITEM_BYTES / 8 {
            image.extend(runtime.random().to_le_bytes());
        }
        let is_congested = engine.shortage(P1, RoomNeeded::Heavy(ITEM_BYTES as u64)).is_some();
        if !is_congested {
            let entry = Entry { chosen: slot, ..put(slot.0, &format!("{:05}", slot.0 % 48), &image) };
            engine.append_next(P1, entry).expect("there is room").await.expect("the disk works");
            engine.apply_to(P1, slot);
        }
        let took = Duration::from_nanos(runtime.now_ns() - began_ns);
        late.update(|count| count + u64::from(is_congested || took > PUT_INTERVAL));
        runtime.sleep(PUT_INTERVAL.saturating_sub(took)).await;
    }
}

#[test]
fn sixteen_shards_stay_within_the_budget_of_their_drive_and_finish_in_time() {
    // A turn's burst, the one before it, and the small operations that need no turn yet.
    const AHEAD_BYTES_MAX: u64 = 4 * BURST;
    for (configured, budget) in [(0, DRIVE_BYTES_PER_SECOND / 2), (40_000_000, 40_000_000)] {
        let node = Node::start(16, configured, 0, &[]);
        // The first flush and the first new segment show the drive's bandwidth.
        node.run(6 * SECOND);
        let readers = node.start_readers();
        let counted = node.counted_bytes();
        let trace = node.run(6 * SECOND);
        let counted = node.counted_bytes() - counted;
        println!("configured {configured}: {trace:?}, counted {counted}");
        assert!(trace.ahead_bytes_max <= AHEAD_BYTES_MAX);
        // Each shard may have half a burst unpaid.
        assert!(trace.window_bytes_max <= budget * WINDOW_NS / SECOND + 16 * BURST / 2);
        assert!(counted >= trace.background_bytes * 95 / 100, "all background I/O passes the queue");
        assert_eq!((node.late_puts.get(), Rc::strong_count(&readers)), (0, 1));
        assert!(node.shards.iter().all(|shard| shard.engine.flush_counts().flushes >= 2));
    }
    let unscheduled = Node::start(16, 0, 0, &[BUDGET_IGNORED]).run(5 * SECOND);
    assert!(unscheduled.ahead_bytes_max > 2 * AHEAD_BYTES_MAX, "{unscheduled:?}");
}

#[test]
fn replicas_fill_segments_and_flush_at_different_times() {
    // The windows in which each phase ends its first flush, and completes its first new segment.
    let windows = |mutants| {
        [0, 1, 2].map(|phase| {
            let node = Node::start(1, 0, phase, mutants);
            let files = node.shards[0].disk.file_ids().len();
            let mut flushed = 0u64;
            let mut filled = 0u64;
            while node.shards[0].disk.file_ids().len() == files {
                node.run(WINDOW_NS);
                flushed += u64::from(node.shards[0].engine.flush_counts().flushes == 0);
                filled += 1;
            }
            assert_eq!(node.late_puts.get(), 0);
            (flushed, filled)
        })
    };
    let offset = windows(&[]);
    assert!(offset.is_sorted_by(|one, next| one.0 > next.0 && one.1 + 10 < next.1), "{offset:?}");
    let together = windows(&[FILLED_AT_ONCE]);
    assert!(together[0].1.abs_diff(together[2].1) <= 1, "{together:?}");
}
