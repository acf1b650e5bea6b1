//! Keeps retries from multiplying the work of a slow receiver.
//!
//! A merge goes on after its call has timed out. Its retry waits for it, or finds it complete, so a batch is eventually
//! acknowledged however long it takes.

use crate::RequestError;
use crate::signal::Signal;
use evenkeel_host::Runtime;
use evenkeel_partition::{Merged, RemoteBatch};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;
use xxhash_rust::xxh3::Xxh3Default;

/// Half the timeout of a call within a cluster. A slower merge may be sent again.
const SLOW_NS: u64 = 1_000_000_000;
/// The caller of a merge has given up after this time. No other merge starts until it ends.
const OVERDUE_NS: u64 = 2 * SLOW_NS;
/// Maximum completed batches that are remembered.
const COMPLETED_MAX: usize = 256;

/// The running and recent merges of one partition, by [`batch_id`].
#[derive(Default)]
pub(crate) struct Merges {
    /// With their start times.
    running: RefCell<Vec<(u128, u64)>>,
    /// Only those that were slow or counted conflicts. Repeating the others is harmless.
    completed: RefCell<VecDeque<u128>>,
    ended: Signal,
}

/// Ends a merge on drop.
struct Running<'a>(&'a Merges, u128);

/// Identifies a batch without reading its items: a key and a version determine the item.
pub(crate) fn batch_id(batch: &RemoteBatch<'_>) -> u128 {
    let mut hash = Xxh3Default::new();
    hash.update(&batch.global_table.to_le_bytes());
    hash.update(&batch.epoch.to_le_bytes());
    for row in &batch.rows {
        let numbers = [row.version.time.0, row.version.replica.0, row.key.len() as u64];
        hash.update(numbers.map(u64::to_le_bytes).as_flattened());
        hash.update(row.key);
    }
    hash.digest128()
}

impl Merges {
    /// Runs a merge, unless its batch is known to be durable.
    pub async fn run(
        &self,
        runtime: &impl Runtime,
        id: u128,
        merge: impl Future<Output = Result<Merged, RequestError>>,
    ) -> Result<Merged, RequestError> {
        let arrived_ns = runtime.now_ns();
        let is_complete = || self.completed.borrow().contains(&id);
        let blocks = |&(other, start_ns): &(u128, u64)| other == id || start_ns + OVERDUE_NS <= arrived_ns;
        let is_ready = || is_complete() || !self.running.borrow().iter().any(blocks);
        if !is_ready() {
            let ready = runtime.within(Duration::from_nanos(SLOW_NS), self.ended.until(is_ready));
            ready.await.ok_or(RequestError::Merging)?;
        }
        if is_complete() {
            return Ok(Merged::default());
        }
        assert!(self.running.borrow().iter().all(|(other, _)| *other != id), "a retry waits for its batch");
        self.running.borrow_mut().push((id, runtime.now_ns()));
        let _running = Running(self, id);
        let result = merge.await?;
        if result.conflicts > 0 || runtime.now_ns() - arrived_ns >= SLOW_NS {
            let mut completed = self.completed.borrow_mut();
            completed.truncate(COMPLETED_MAX - 1);
            completed.push_front(id);
        }
        Ok(result)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.borrow_mut().retain(|&(id, _)| id != self.1);
        self.0.ended.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::join::all;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    const APPLIED: Option<Merged> = Some(Merged { applied: 1, conflicts: 0 });
    const LOST: Option<Merged> = Some(Merged { applied: 0, conflicts: 1 });
    const SKIPPED: Option<Merged> = Some(Merged { applied: 0, conflicts: 0 });

    /// The responses to calls, each given as its batch, its arrival time and the result if its merge runs.
    fn responses(duration_ms: u64, calls: &[(u128, u64, Option<Merged>)]) -> Vec<Option<Merged>> {
        let runtime = &TestRuntime::new(1);
        let state = &Merges::default();
        let calls = calls.iter().map(|&(id, at_ms, result)| async move {
            runtime.sleep(Duration::from_millis(at_ms)).await;
            let merge = async {
                runtime.sleep(Duration::from_millis(duration_ms)).await;
                result.ok_or(RequestError::Starting)
            };
            state.run(runtime, id, merge).await.ok()
        });
        runtime.block_on(&MemoryDisk::automatic(), all(calls))
    }

    #[test]
    fn a_slow_merge_runs_once_and_its_retry_is_acknowledged() {
        let calls = [0, 500, 4500, 9000].map(|at_ms| (1, at_ms, APPLIED));
        assert_eq!(responses(5000, &calls), [APPLIED, None, SKIPPED, SKIPPED]);
    }

    #[test]
    fn no_merge_starts_behind_an_overdue_one() {
        let calls = [(1, 0, APPLIED), (2, 100, APPLIED), (3, 2500, APPLIED), (3, 4500, APPLIED)];
        assert_eq!(responses(5000, &calls), [APPLIED, APPLIED, None, APPLIED]);
    }

    #[test]
    fn a_failed_merge_is_repeated() {
        assert_eq!(responses(5000, &[(1, 0, None), (1, 4500, APPLIED)]), [None, APPLIED]);
    }

    #[test]
    fn a_resent_batch_counts_its_conflicts_once() {
        assert_eq!(responses(1, &[(1, 0, LOST), (1, 50, LOST), (2, 50, LOST)]), [LOST, SKIPPED, LOST]);
    }
}
