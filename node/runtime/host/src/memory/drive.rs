//! A simulated drive, which decides when the operations of its [`MemoryDisk`](super::MemoryDisk)s complete.
//!
//! Operations start in the order of submission, a limited number at a time. Each takes its share of the limits on operations
//! and bytes, and then the latency. The limits save up no credit, and the drive draws no random numbers.
//!
//! It has no volatile cache, which would make bulk writes slow to simulate. Tests of durability use disks without a drive.

use super::TestRuntime;
use crate::disk::BURST_BYTES;
use crate::runtime::Runtime;
use std::{cell::RefCell, cmp::Reverse, collections::BinaryHeap, fmt, rc::Rc, time::Duration};

const SECOND_NS: u64 = 1_000_000_000;

/// The performance of a drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriveProfile {
    /// The operations in flight beyond which Linux would block the submitting core.
    pub queue_depth: usize,
    /// The operations that the drive works on at once.
    pub parallelism: usize,
    /// The time that an operation takes after its transfer.
    pub latency: Duration,
    /// As on cloud volumes, a large operation counts once per [`BURST_BYTES`].
    pub operations_per_second: u64,
    /// The limit for all operations together.
    pub bytes_per_second: u64,
    /// The speed of a single operation.
    pub stream_bytes_per_second: u64,
}

impl DriveProfile {
    /// A default cloud volume, on which a small read takes 1 ms.
    pub const GP3: DriveProfile = DriveProfile {
        queue_depth: 64,
        parallelism: 64,
        latency: Duration::from_micros(667),
        operations_per_second: 3_000,
        bytes_per_second: 125 << 20,
        stream_bytes_per_second: 125 << 20,
    };

    /// A fast local drive. Its limits take about 50 small or 12 large operations in flight.
    pub const NVME: DriveProfile = DriveProfile {
        queue_depth: 1_023,
        parallelism: 128,
        latency: Duration::from_micros(70),
        operations_per_second: 600_000,
        bytes_per_second: 4_000_000_000,
        stream_bytes_per_second: 400_000_000,
    };

    /// A drive that serves one operation at a time, and is limited only by its bandwidth.
    pub const fn serial(bytes_per_second: u64) -> DriveProfile {
        DriveProfile {
            queue_depth: usize::MAX,
            parallelism: 1,
            latency: Duration::ZERO,
            operations_per_second: u64::MAX,
            bytes_per_second,
            stream_bytes_per_second: bytes_per_second,
        }
    }
}

/// What was submitted to a drive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DriveCounts {
    /// Operations of every kind, as the drive's limit counts them.
    pub operations: u64,
    /// Bytes read and written.
    pub bytes: u64,
    /// The part of `bytes` that was read.
    pub read_bytes: u64,
    /// The part of `bytes` that was appended to a WAL.
    pub append_bytes: u64,
    /// The most operations in flight at once.
    pub in_flight_max: usize,
    /// Submissions that found the queue full.
    pub beyond_depth: u64,
    /// The longest time from the submission of an append to its completion.
    pub append_ns_max: u64,
    /// The most bytes of other kinds of operations that an append found in flight.
    pub bytes_ahead_of_append_max: u64,
}

/// The kinds of operations that a drive counts separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationKind {
    Read,
    Append,
    Other,
}

/// A drive that several disks share; see [`MemoryDisk::attach`](super::MemoryDisk::attach). Clones share state.
#[derive(Clone)]
pub struct MemoryDrive {
    runtime: TestRuntime,
    state: Rc<RefCell<DriveState>>,
}

#[derive(Debug)]
struct DriveState {
    profile: DriveProfile,
    counts: DriveCounts,
    in_flight: usize,
    /// Not counting appends.
    in_flight_bytes: u64,
    /// When each of the parallel units finishes the last operation that was assigned to it.
    units_free_ns: BinaryHeap<Reverse<u64>>,
    /// The time up to which the limit on operations is spent.
    operations_free_ns: u64,
    /// The time up to which the limit on bytes is spent.
    bytes_free_ns: u64,
}

impl MemoryDrive {
    /// An idle drive. Its operations complete on the timers of `runtime`.
    pub fn new(runtime: &TestRuntime, profile: DriveProfile) -> Self {
        let state = DriveState {
            profile,
            counts: DriveCounts::default(),
            in_flight: 0,
            in_flight_bytes: 0,
            units_free_ns: BinaryHeap::new(),
            operations_free_ns: 0,
            bytes_free_ns: 0,
        };
        MemoryDrive { runtime: runtime.clone(), state: Rc::new(RefCell::new(state)) }
    }

    pub fn profile(&self) -> DriveProfile {
        self.state.borrow().profile
    }

    /// Changes the performance for operations submitted from now on.
    pub fn set_profile(&self, profile: DriveProfile) {
        self.state.borrow_mut().profile = profile;
    }

    /// The counts since the drive was created, or since [`take_counts`](Self::take_counts).
    pub fn counts(&self) -> DriveCounts {
        self.state.borrow().counts
    }

    /// Returns the counts and resets them.
    pub fn take_counts(&self) -> DriveCounts {
        std::mem::take(&mut self.state.borrow_mut().counts)
    }

    /// Operations that were submitted and have not completed.
    pub fn in_flight(&self) -> usize {
        self.state.borrow().in_flight
    }

    /// Accepts an operation, and calls `complete` when it ends.
    pub(super) fn submit(&self, kind: OperationKind, bytes: u64, complete: impl FnOnce() + 'static) {
        let end_ns = self.state.borrow_mut().begin(self.runtime.now_ns(), kind, bytes);
        let drive = self.clone();
        self.runtime.spawn(async move {
            drive.runtime.sleep(Duration::from_nanos(end_ns.saturating_sub(drive.runtime.now_ns()))).await;
            drive.state.borrow_mut().end(kind, bytes);
            complete();
        });
    }
}

impl fmt::Debug for MemoryDrive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.state, f)
    }
}

impl DriveState {
    /// Counts an operation, and returns the time at which it ends.
    fn begin(&mut self, now_ns: u64, kind: OperationKind, bytes: u64) -> u64 {
        let operations = bytes.div_ceil(BURST_BYTES as u64).max(1);
        let end_ns = self.schedule(now_ns, operations, bytes);
        self.in_flight += 1;
        let counts = &mut self.counts;
        counts.operations += operations;
        counts.bytes += bytes;
        counts.in_flight_max = counts.in_flight_max.max(self.in_flight);
        counts.beyond_depth += u64::from(self.in_flight > self.profile.queue_depth);
        if kind == OperationKind::Read {
            counts.read_bytes += bytes;
        }
        if kind == OperationKind::Append {
            counts.append_bytes += bytes;
            counts.append_ns_max = counts.append_ns_max.max(end_ns - now_ns);
            counts.bytes_ahead_of_append_max = counts.bytes_ahead_of_append_max.max(self.in_flight_bytes);
        } else {
            self.in_flight_bytes += bytes;
        }
        end_ns
    }

    fn schedule(&mut self, now_ns: u64, operations: u64, bytes: u64) -> u64 {
        let profile = self.profile;
        let mut start_ns = now_ns;
        while self.units_free_ns.len() >= profile.parallelism {
            let Reverse(free_ns) = self.units_free_ns.pop().expect("a drive has at least one unit");
            start_ns = start_ns.max(free_ns);
        }
        self.operations_free_ns =
            self.operations_free_ns.max(start_ns) + operations * SECOND_NS / profile.operations_per_second;
        self.bytes_free_ns = self.bytes_free_ns.max(start_ns) + bytes * SECOND_NS / profile.bytes_per_second;
        let streamed_ns = start_ns + bytes * SECOND_NS / profile.stream_bytes_per_second;
        let transferred_ns = streamed_ns.max(self.operations_free_ns).max(self.bytes_free_ns);
        let end_ns = transferred_ns + profile.latency.as_nanos() as u64;
        self.units_free_ns.push(Reverse(end_ns));
        end_ns
    }

    fn end(&mut self, kind: OperationKind, bytes: u64) {
        self.in_flight -= 1;
        if kind != OperationKind::Append {
            self.in_flight_bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{BLOCK_BYTES, Disk, FileId};
    use crate::memory::MemoryDisk;

    /// Reads `bytes` from each of `readers` disks in a closed loop, for the time of 100 small reads. Returns operations and
    /// bytes per second, and the counts.
    fn read_in_a_loop(profile: DriveProfile, readers: usize, bytes: usize) -> (u64, u64, DriveCounts) {
        let runtime = TestRuntime::new(1);
        let drive = MemoryDrive::new(&runtime, profile);
        for _ in 0..readers {
            let disk = MemoryDisk::automatic();
            disk.set_content(FileId::Pages, vec![0; bytes]);
            disk.attach(&drive);
            runtime.spawn(async move {
                let mut buffer = disk.buffer(bytes);
                loop {
                    buffer = disk.read(FileId::Pages, 0, buffer).await.expect("the disk has no faults");
                }
            });
        }
        runtime.pass(&MemoryDisk::automatic(), profile.latency * 100);
        runtime.stop();
        let completed = drive.counts().operations - drive.in_flight() as u64;
        let per_second = completed * SECOND_NS / runtime.now_ns();
        (per_second, per_second * bytes as u64, drive.counts())
    }

    #[test]
    fn a_drive_reaches_its_limits_only_with_enough_operations_in_flight() {
        for (profile, single_reads, single_bytes) in
            [(DriveProfile::GP3, 1_000, 98_000_000), (DriveProfile::NVME, 12_400, 360_000_000)]
        {
            let cases = [
                (read_in_a_loop(profile, 1, BLOCK_BYTES).0, single_reads),
                (read_in_a_loop(profile, 64, BLOCK_BYTES).0, profile.operations_per_second),
                (read_in_a_loop(profile, 1, BURST_BYTES).1, single_bytes),
                (read_in_a_loop(profile, 16, BURST_BYTES).1, profile.bytes_per_second),
            ];
            for (measured, expected) in cases {
                assert!((expected * 8 / 10..=expected * 101 / 100).contains(&measured), "{cases:?}");
            }
        }
    }

    #[test]
    fn submissions_beyond_the_queue_depth_are_counted() {
        let full = read_in_a_loop(DriveProfile::GP3, 64, BLOCK_BYTES).2;
        assert_eq!((full.in_flight_max, full.beyond_depth), (64, 0));
        let overfull = read_in_a_loop(DriveProfile::GP3, 65, BLOCK_BYTES).2;
        assert_eq!((overfull.in_flight_max, overfull.beyond_depth), (65, overfull.operations - 64));
    }
}
