//! Tests the bound on simulated drives, and the pools on real threads.

use super::*;
use crate::memory::{DriveProfile, MemoryDisk, MemoryDrive, TestRuntime};
use crate::{BLOCK_BYTES, Disk, FileId, Runtime, Unpaced};
use std::{
    future::poll_fn,
    pin::pin,
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    task::{Wake, Waker},
    thread,
    time::Duration,
};

const SPLIT_BYTES: usize = 4 * BLOCK_BYTES;
const FILE: FileId = FileId::Pages;

type TestDisk = QueuedDisk<MemoryDisk, TestRuntime>;

/// Shards on one drive.
struct Node {
    runtime: TestRuntime,
    drive: MemoryDrive,
    queue: Arc<DriveQueue>,
    shards: Vec<TestDisk>,
}

impl Node {
    fn new(profile: DriveProfile, shard_count: usize) -> Node {
        let runtime = TestRuntime::new(1);
        let drive = MemoryDrive::new(&runtime, profile);
        let queue = Arc::new(DriveQueue::new(profile.queue_depth as u32, SPLIT_BYTES));
        let new_shard = |_| {
            let disk = MemoryDisk::automatic();
            runtime.block_on(&disk, disk.create(FILE, 4 * SPLIT_BYTES as u64, &Unpaced)).unwrap();
            disk.attach(&drive);
            QueuedDisk::new(disk, runtime.clone(), &queue)
        };
        let shards = (0..shard_count).map(new_shard).collect();
        Node { runtime, drive, queue, shards }
    }

    /// Starts clients that repeat an operation of `flow` on a shard. Returns the number that they complete.
    fn repeat(&self, shard: usize, flow: Flow, clients: usize) -> Rc<Cell<u64>> {
        let count = Rc::new(Cell::new(0));
        for _ in 0..clients {
            let disk = self.shards[shard].clone();
            let count = Rc::clone(&count);
            self.runtime.spawn(async move {
                loop {
                    operate(&disk, flow).await;
                    count.update(|count| count + 1);
                }
            });
        }
        count
    }

    fn pass_ms(&self, ms: u64) {
        self.runtime.pass(&MemoryDisk::held(), Duration::from_millis(ms));
    }

    /// The drive's operations that start while one of `flow` waits and runs.
    fn operations_during(&self, shard: usize, flow: Flow) -> u64 {
        self.drive.take_counts();
        self.runtime.block_on(&MemoryDisk::held(), operate(&self.shards[shard], flow));
        self.drive.counts().operations
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runtime.stop();
    }
}

async fn operate(disk: &TestDisk, flow: Flow) {
    let buffer = disk.buffer(BLOCK_BYTES);
    let done = match flow {
        Flow::Wal => disk.append(FILE, 0, buffer, BLOCK_BYTES).await,
        Flow::Flush => disk.write(FILE, 0, buffer).await,
        Flow::Background => disk.read(FILE, 0, buffer).await,
        Flow::Table(_) => {
            let permit = disk.queue().unwrap().admit(flow, BLOCK_BYTES).await;
            disk.read_admitted(Some(permit), FILE, 0, buffer).await
        }
    };
    done.unwrap();
}

#[test]
fn more_shards_than_slots_stay_below_the_depth_and_all_make_progress() {
    for queue_depth in [8, 64] {
        let node = Node::new(DriveProfile { queue_depth, ..DriveProfile::GP3 }, 64);
        let mut counts = Vec::new();
        for shard in 0..64 {
            // The first shard has far more clients, and must not get more turns for that.
            let readers = if shard == 0 { 200 } else { 2 };
            let clients =
                [(Flow::Wal, 2), (Flow::Flush, 2), (Flow::Background, 2), (Flow::Table(1), readers)];
            counts.push(clients.map(|(flow, clients)| node.repeat(shard, flow, clients)));
        }
        node.pass_ms(100);
        counts.iter().flatten().for_each(|count| count.set(0));
        node.pass_ms(1_000);
        let in_flight_max = node.drive.counts().in_flight_max;
        assert!(in_flight_max < queue_depth, "{in_flight_max} of {queue_depth}");
        for flow in 0..4 {
            let by_shard: Vec<u64> = counts.iter().map(|shard| shard[flow].get()).collect();
            let least = *by_shard.iter().min().unwrap();
            let is_fair = least > 0 && by_shard.iter().all(|count| *count <= least + 3);
            assert!(is_fair, "depth {queue_depth}, flow {flow}: {by_shard:?}");
        }
    }
}

#[test]
fn the_wal_flushes_and_a_quiet_table_do_not_wait_for_a_flood_of_reads() {
    let node = Node::new(DriveProfile { operations_per_second: 300, ..DriveProfile::GP3 }, 4);
    for shard in 0..4 {
        node.repeat(shard, Flow::Table(1), 250);
    }
    node.pass_ms(500);
    let slots = node.queue.slots(Flow::Table(1));
    assert_eq!(node.drive.in_flight(), slots as usize);
    for flow in [Flow::Wal, Flow::Flush, Flow::Background, Flow::Table(2)] {
        // The drive works in order, so each waits for the reads in flight, but for none of the 1,000 that are queued.
        let operations = node.operations_during(0, flow);
        assert!(operations <= u64::from(slots) + 4, "{flow:?}: {operations}");
    }
}

#[test]
fn a_cancelled_operation_holds_its_slots_until_the_drive_completes_it() {
    let node = Node::new(DriveProfile::GP3, 1);
    let disk = &node.shards[0];
    for _ in 0..100 {
        let read = pin!(disk.read(FILE, 0, disk.buffer(4 * SPLIT_BYTES)));
        assert!(read.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(disk.write(FILE, 0, disk.buffer(SPLIT_BYTES)));
    }
    // The block layer would split each read into four.
    let expected = node.queue.slots(Flow::Background) / 4 + node.queue.slots(Flow::Flush);
    assert_eq!(node.drive.in_flight(), expected as usize);
    node.pass_ms(1_000);
    let counts = node.drive.counts();
    assert_eq!((counts.in_flight_max, counts.operations), (expected as usize, 200));
}

#[test]
fn a_fast_drive_is_not_limited_and_its_lock_is_rarely_taken() {
    for (shard_count, clients) in [(64, 4), (1, 256)] {
        let node = Node::new(DriveProfile::NVME, shard_count);
        let counts: Vec<_> =
            (0..shard_count).map(|shard| node.repeat(shard, Flow::Table(1), clients)).collect();
        node.pass_ms(10);
        let reads: u64 = counts.iter().map(|count| count.get()).sum();
        assert!(reads * 100 >= 500_000, "{shard_count} shards: {reads} reads in 10 ms");
        for disk in &node.shards {
            let counts = disk.queue().unwrap().counts();
            assert_eq!(
                (counts.queued_reads, counts.lease_misses),
                (0, clients as u64),
                "{shard_count} shards"
            );
        }
    }
}

#[test]
fn a_shard_takes_the_slots_that_an_idle_shard_has_leased() {
    let drive = Arc::new(DriveQueue::new(64, SPLIT_BYTES));
    let slots = drive.slots(Flow::Background) as usize;
    for _ in 0..3 {
        let shard = ShardQueue::new(&drive);
        let try_admit = |_| {
            let admission = pin!(shard.admit(Flow::Background, BLOCK_BYTES));
            admission.poll(&mut Context::from_waker(Waker::noop()))
        };
        let permits: Vec<_> = (0..=slots).map(try_admit).collect();
        assert_eq!(permits.iter().filter(|permit| permit.is_ready()).count(), slots);
        assert_eq!(shard.counts().dropped_reads, 1);
    }
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Polls only when woken, so a lost wake-up hangs.
fn block_on<F: Future>(future: F) -> F::Output {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

#[test]
fn threads_neither_exceed_nor_lose_slots() {
    let drive = Arc::new(DriveQueue::new(QUEUE_DEPTH_MIN, SPLIT_BYTES));
    let slots = drive.slots(Flow::Background);
    let held = AtomicU32::new(0);
    let run_shard = |table: u64| {
        let shard = ShardQueue::new(&drive);
        for round in 0..2_000 {
            let weight = 1 + round % slots;
            let mut admission = shard.admit(Flow::Table(table), weight as usize * SPLIT_BYTES);
            if round % 7 == 0 {
                drop(block_on(poll_fn(|context| Poll::Ready(Pin::new(&mut admission).poll(context)))));
                continue;
            }
            let _permit = block_on(admission);
            assert!(held.fetch_add(weight, SeqCst) + weight <= slots);
            held.fetch_sub(weight, SeqCst);
        }
    };
    thread::scope(|scope| {
        for table in [1, 1, 2, 3] {
            scope.spawn(move || run_shard(table));
        }
    });
    let all = pin!(ShardQueue::new(&drive).admit(Flow::Background, usize::MAX));
    assert!(all.poll(&mut Context::from_waker(Waker::noop())).is_ready());
}
