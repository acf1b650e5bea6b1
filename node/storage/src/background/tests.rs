//! Jobs that never pause, on simulated drives, in virtual time.

use super::*;
use evenkeel_host::memory::{DriveProfile, MemoryDisk, MemoryDrive, TestRuntime};
use evenkeel_host::{BLOCK_BYTES, BURST_BYTES, Disk, FileId};
use std::ops::RangeInclusive;
use std::rc::Rc;

const SHARDS: usize = 32;
const SECOND: Duration = Duration::from_secs(1);
const SERIAL: DriveProfile = DriveProfile::serial(50_000_000);
/// The fast drive at a twentieth of its speed, which saves test time. One operation still gets a tenth of the bandwidth.
const PARALLEL: DriveProfile =
    DriveProfile { bytes_per_second: 200_000_000, stream_bytes_per_second: 20_000_000, ..DriveProfile::NVME };
const DISTANT: DriveProfile = DriveProfile { latency: Duration::from_millis(10), ..DriveProfile::GP3 };
const GP3_LIMITS: DriveLimits = DriveLimits {
    operations_per_second: DriveProfile::GP3.operations_per_second,
    bytes_per_second: DriveProfile::GP3.bytes_per_second,
    background_bytes_per_second: 0,
};

struct Node {
    runtime: TestRuntime,
    drive: MemoryDrive,
    disk: MemoryDisk,
    queues: Vec<Rc<BackgroundQueue<TestRuntime>>>,
    pressure: Rc<Cell<f64>>,
}

impl Node {
    fn new(profile: DriveProfile, limits: DriveLimits) -> Node {
        let runtime = TestRuntime::new(1);
        let drive = MemoryDrive::new(&runtime, profile);
        let disk = MemoryDisk::automatic();
        disk.set_content(FileId::Pages, vec![0; BURST_BYTES]);
        disk.attach(&drive);
        let budget = Arc::new(DriveBudget::new(limits));
        let pressure = Rc::new(Cell::new(0.0));
        let mut queues = Vec::new();
        for _ in 0..SHARDS {
            let queue = BackgroundQueue::new(runtime.clone());
            queue.share(budget.clone(), 0);
            let pressure = pressure.clone();
            queue.follow_pressure(move || pressure.get());
            queues.push(Rc::new(queue));
        }
        Node { runtime, drive, disk, queues, pressure }
    }

    /// Starts a job on each of the first `shards`. Flushes are charged as writes, which the drive does not tell from reads.
    fn start(&self, shards: usize, class: IoClass, bytes: usize) {
        for queue in &self.queues[..shards] {
            let queue = queue.clone();
            let disk = self.disk.clone();
            self.runtime.spawn(async move {
                let mut buffer = disk.buffer(bytes);
                loop {
                    let turn = match class {
                        IoClass::Flush => queue.admit_writes(class, bytes, 1).await,
                        _ => queue.admit(class, bytes).await,
                    };
                    let read = disk.read(FileId::Pages, 0, buffer);
                    buffer = turn.measure(read).await.expect("the disk has no faults");
                }
            });
        }
    }

    fn pass(&self, duration: Duration) {
        self.runtime.pass(&self.disk, duration);
    }

    /// Lets time pass, and returns each class's bytes per second as a percentage of `full`.
    fn shares<const N: usize>(&self, duration: Duration, classes: [IoClass; N], full: u64) -> [f64; N] {
        let total = |class| self.queues.iter().map(|queue| queue.counts(class).bytes).sum::<u64>();
        let before = classes.map(total);
        self.pass(duration);
        let full_bytes = full as f64 * duration.as_secs_f64();
        let shares = std::array::from_fn(|at| (total(classes[at]) - before[at]) as f64 * 100.0 / full_bytes);
        println!("{classes:?}: {shares:.1?} % of {full}");
        shares
    }

    fn drive_share(&self, duration: Duration, class: IoClass) -> f64 {
        self.shares(duration, [class], self.drive.profile().bytes_per_second)[0]
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runtime.stop();
    }
}

#[track_caller]
fn assert_within(share: f64, expected: RangeInclusive<f64>) {
    assert!(expected.contains(&share), "{share:.1} is not in {expected:?}");
}

fn capped(background_bytes_per_second: u64) -> DriveLimits {
    DriveLimits { background_bytes_per_second, ..DriveLimits::default() }
}

#[test]
fn the_measured_bandwidth_is_that_of_the_drive_and_not_of_one_operation() {
    for profile in [SERIAL, DriveProfile::GP3, PARALLEL, DISTANT] {
        for (class, expected) in [(IoClass::Flush, 22.0..=70.0), (IoClass::Snapshot, 55.0..=100.0)] {
            let node = Node::new(profile, DriveLimits::default());
            node.start(SHARDS, class, BURST_BYTES);
            node.pass(2 * SECOND);
            // Each interval counts, because writers are paced to this rate.
            for _ in 0..2 {
                assert_within(node.drive_share(SECOND * 2 / 5, class), expected.clone());
            }
        }
    }
}

#[test]
fn the_estimate_follows_a_drive_that_only_reads() {
    let node = Node::new(SERIAL, DriveLimits::default());
    node.start(4, IoClass::Scrub, BURST_BYTES);
    for bytes_per_second in [20_000_000, 100_000_000, 20_000_000] {
        node.drive.set_profile(DriveProfile::serial(bytes_per_second));
        node.pass(2 * SECOND);
        assert_within(node.drive_share(SECOND, IoClass::Scrub), 42.0..=58.0);
    }
}

#[test]
fn the_first_reads_are_paced_by_the_bandwidth_of_writes() {
    let node = Node::new(SERIAL, DriveLimits::default());
    let mut now_ns = 0;
    for _ in 0..100 {
        let took_ns = BURST_BYTES as u64 * 1_000_000_000 / SERIAL.bytes_per_second;
        node.queues[0].drive.borrow().observe(Direction::Write, BURST_BYTES as u64, now_ns, now_ns + took_ns);
        now_ns += took_ns;
    }
    node.pass(SECOND);
    node.start(4, IoClass::Scrub, BURST_BYTES);
    assert_within(node.drive_share(SECOND / 4, IoClass::Scrub), 42.0..=60.0);
}

#[test]
fn one_stall_hardly_changes_the_budget() {
    let budget = DriveBudget::default();
    let mut now_ns = 0;
    let mut read = |took_ns: u64| {
        budget.observe(Direction::Read, BURST_BYTES as u64, now_ns, now_ns + took_ns);
        now_ns += took_ns;
        budget.bandwidth()
    };
    for _ in 0..200 {
        read(2_500_000);
    }
    let before = read(2_500_000);
    assert!(read(30_000_000_000) >= before * 3 / 4, "{before}");
}

#[test]
fn urgent_flushes_take_the_whole_drive_and_leave_a_floor() {
    for limits in [DriveLimits::default(), GP3_LIMITS] {
        let node = Node::new(DriveProfile::GP3, limits);
        node.pressure.set(1.0);
        node.start(SHARDS, IoClass::Flush, BURST_BYTES);
        node.start(SHARDS, IoClass::Scrub, BURST_BYTES);
        node.pass(SECOND);
        let [flush, scrub] = node.shares(SECOND, [IoClass::Flush, IoClass::Scrub], 125 << 20);
        assert_within(flush, 93.0..=101.0);
        assert_within(scrub, 0.125..=1.25);
    }
}

#[test]
fn a_cap_holds_for_all_classes_together_and_each_priority_keeps_its_floor() {
    const CAP: u64 = 16_000_000;
    let classes = [IoClass::Flush, IoClass::Snapshot, IoClass::Scrub];
    let node = Node::new(DriveProfile::GP3, capped(CAP));
    node.pressure.set(1.0);
    // Each class finds the turns of the lower ones already reserved.
    for (started, expected) in [(2, [0.0, 0.0, 100.0]), (1, [0.0, 98.4, 1.6]), (0, [92.2, 6.25, 1.6])] {
        node.start(8, classes[started], BURST_BYTES);
        node.pass(SECOND);
        let shares = node.shares(8 * SECOND, classes, CAP);
        assert_within(shares.iter().sum(), 98.0..=101.0);
        for (share, expected) in shares.into_iter().zip(expected) {
            assert_within(share, expected - 1.5..=expected + 1.5);
        }
    }
}

#[test]
fn a_flush_does_not_wait_for_the_turns_of_other_shards_optional_work() {
    for limits in [DriveLimits::default(), GP3_LIMITS, capped(16_000_000)] {
        let node = Node::new(DriveProfile::GP3, limits);
        node.start(SHARDS, IoClass::Scrub, BURST_BYTES);
        node.start(SHARDS, IoClass::Backfill, BURST_BYTES);
        node.pass(SECOND);
        let queue = node.queues[0].clone();
        let began_ns = node.runtime.now_ns();
        node.runtime.block_on(&node.disk, async move {
            queue.admit_writes(IoClass::Flush, BURST_BYTES, 1).await;
        });
        assert_eq!(node.runtime.now_ns(), began_ns, "{limits:?}");
    }
}

#[test]
fn copies_take_most_of_what_flushes_leave() {
    let node = Node::new(DriveProfile::GP3, GP3_LIMITS);
    let classes = [IoClass::Flush, IoClass::Snapshot, IoClass::Scrub];
    for class in classes {
        node.start(SHARDS, class, BURST_BYTES);
    }
    node.pass(SECOND / 2);
    let [flush, snapshot, scrub] = node.shares(SECOND, classes, 125 << 20);
    assert_within(flush, 49.0..=51.0);
    assert_within(snapshot, 38.0..=45.0);
    assert_within(scrub, 0.5..=1.0);
}

#[test]
fn small_reads_are_charged_as_operations_and_get_half_of_what_requests_leave() {
    let node = Node::new(DriveProfile::GP3, GP3_LIMITS);
    node.start(SHARDS, IoClass::Backfill, BLOCK_BYTES);
    let report = |operations| {
        for queue in &node.queues[..2] {
            queue.report_foreground(operations, operations * BLOCK_BYTES as u64);
        }
    };
    let share = || node.shares(SECOND, [IoClass::Backfill], 3_000 * BLOCK_BYTES as u64)[0];
    report(0);
    node.pass(SECOND);
    // Two shards report 1,000 operations per second each, and then none.
    report(1_000);
    node.pass(SECOND);
    assert_within(share(), 15.0..=18.0);
    report(1_000);
    node.pass(SECOND);
    assert_within(share(), 48.0..=52.0);
}

#[test]
fn scratch_bytes_are_counted_by_exactly_one_shard() {
    let node = Node::new(SERIAL, DriveLimits::default());
    let archive = BackgroundQueue::new(node.runtime.clone());
    archive.share(node.queues[0].drive.borrow().clone(), 0);
    node.runtime.block_on(&node.disk, async move { archive.admit_scratch(BURST_BYTES).await });
    let claim = |queue: &Rc<BackgroundQueue<TestRuntime>>| {
        queue.claim_scratch_bytes();
        queue.counts(IoClass::Archive).bytes
    };
    assert_eq!(node.queues.iter().map(claim).sum::<u64>(), BURST_BYTES as u64);
}
