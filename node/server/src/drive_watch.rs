//! Watches a shard's drive without ever waiting for it.
//!
//! A drive that hangs makes the node unready. It must not make it look dead: if all drives stall, a restart of every
//! machine would not help.

use crate::core_types::ShardDisk;
use evenkeel_driver::CoreRuntime;
use evenkeel_host::queue::{PoolProgress, ShardQueue};
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Health, Job};
use evenkeel_storage::Engine;
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Duration;

const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// A write of the WAL that takes this long is reported.
const SLOW_WRITE: Duration = Duration::from_millis(500);
/// A drive hangs if it has completed no operation of some kind for this long.
const HANG_AFTER: Duration = Duration::from_secs(5);

pub struct DriveWatch {
    disk: ShardDisk,
    engine: Engine<ShardDisk, CoreRuntime>,
    directory: PathBuf,
    free_bytes: Cell<Option<u64>>,
    waits: RefCell<[PoolWait; 3]>,
}

/// How long a pool's operations have been in flight without any completion.
#[derive(Clone, Copy, Default)]
struct PoolWait {
    ended: u64,
    since_ns: Option<u64>,
}

impl PoolWait {
    fn observe(&mut self, progress: PoolProgress, now_ns: u64) -> Duration {
        let has_progress = std::mem::replace(&mut self.ended, progress.ended) != progress.ended;
        let since_ns = self.since_ns.filter(|_| !has_progress).unwrap_or(now_ns);
        self.since_ns = (progress.begun > progress.ended).then_some(since_ns);
        Duration::from_nanos(now_ns - since_ns)
    }
}

impl DriveWatch {
    pub async fn new(
        disk: ShardDisk,
        engine: Engine<ShardDisk, CoreRuntime>,
        directory: PathBuf,
    ) -> DriveWatch {
        DriveWatch {
            free_bytes: Cell::new(disk.free_bytes().await),
            disk,
            engine,
            directory,
            waits: RefCell::default(),
        }
    }

    /// The free bytes of the file system, when it last reported them.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.get().unwrap_or(u64::MAX)
    }

    /// Never resolves.
    pub async fn follow_free_space(&self, runtime: &CoreRuntime) {
        loop {
            runtime.until_round(FREE_SPACE_INTERVAL).await;
            self.free_bytes.set(self.disk.free_bytes().await);
        }
    }

    /// Records the drive's problems, and describes a hang. Call it every second.
    pub fn check(&self, health: &Health, now_ns: u64) -> Option<String> {
        let directory = self.directory.display();
        let progress = self.disk.queue().map(ShardQueue::progress).unwrap_or_default();
        let mut waits = self.waits.borrow_mut();
        let waited =
            waits.iter_mut().zip(progress).map(|(wait, progress)| wait.observe(progress, now_ns)).max();
        let hang = waited.filter(|waited| *waited >= HANG_AFTER).map(|waited| {
            format!(
                "the drive of {directory} hangs: it has not completed an operation for {} s",
                waited.as_secs()
            )
        });
        let latency = self.engine.wal_latency();
        let slow = (Duration::from_nanos(latency.pending_ns) >= SLOW_WRITE).then(|| {
            format!(
                "the drive of {directory} takes {:.1} s per write",
                Duration::from_nanos(latency.expected_ns).as_secs_f64()
            )
        });
        if let Some(problem) = hang.as_ref().or(slow.as_ref()) {
            health.record(Job::SlowDrive, None, &Err::<(), _>(problem));
        }
        let file_error = self.engine.wal_file_error().filter(|error| !error.is_disk_full());
        health.record(
            Job::WalSegment,
            None,
            &file_error.map_or(Ok(()), |error| Err(format!("{directory}: {error}"))),
        );
        hang
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operations_without_any_completion_add_up_to_a_wait() {
        let mut wait = PoolWait::default();
        let samples = [(0, 0), (0, 0), (2, 0), (3, 0), (3, 0), (3, 1), (3, 1), (3, 3), (3, 3), (4, 3)];
        let observe =
            |(now_ns, (begun, ended))| wait.observe(PoolProgress { begun, ended }, now_ns).as_nanos();
        assert_eq!((0..).zip(samples).map(observe).collect::<Vec<_>>(), [0, 0, 0, 1, 2, 0, 1, 0, 0, 0]);
    }
}
