//! Finds the partitions whose runs should be folded although no flush comes to do it.
//!
//! Runs make writes cheaper and range reads dearer, so a table that is only read should lose them. But a fold rewrites
//! the whole base, and doing that in every pause between writes would give up what runs save. So a fold waits until
//! reads have wasted about as much as it costs, or for a time that grows with the data.

use super::state::EngineState;
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, Slot};

/// Folding items of this size takes about as long as one read of a leaf.
const BYTES_PER_LEAF_READ: u64 = 16 * 1024;
/// The least time without writes after which a partition is folded.
const IDLE_SECONDS_MIN: u64 = 30;
/// A larger shard waits as long as rewriting it at this rate would take, which bounds the wear from such folds.
const IDLE_BYTES_PER_SECOND: u64 = 8 << 20;
/// Partitions that one search looks at.
const PARTITIONS_PER_SEARCH: usize = 256;

/// What changes when a partition is written, but not when it is folded.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Writes {
    flushed: Option<Slot>,
    memtable_entries: u64,
}

#[derive(Default)]
pub(super) struct FoldAdvisor {
    /// The partitions with runs, and since when they have not been written.
    unchanged: SortedMap<PartitionId, (Writes, u64)>,
    /// The next search continues after this one.
    last: Option<PartitionId>,
}

impl FoldAdvisor {
    /// The next partition that is due, and that `can_fold`.
    pub fn search<D: Disk, R: Runtime>(
        &mut self,
        state: &EngineState<D, R>,
        can_fold: impl Fn(PartitionId) -> bool,
    ) -> Option<PartitionId> {
        let partitions = state.partitions.borrow();
        let now_ns = state.runtime.now_ns();
        let shard_bytes = state.pages.used().used_blocks * BLOCK_BYTES as u64;
        let idle_ns = IDLE_SECONDS_MIN.max(shard_bytes / IDLE_BYTES_PER_SECOND) * 1_000_000_000;
        for _ in 0..PARTITIONS_PER_SEARCH {
            self.last = partitions.tree_after(self.last);
            let Some(id) = self.last else {
                self.unchanged.retain(|&id, _| partitions.get(id).is_some());
                return None;
            };
            let content = &partitions.get(id)?.content;
            let Some(root) = content.tree().filter(|root| root.has_runs()) else {
                self.unchanged.remove(&id);
                continue;
            };
            let flushed = content.checkpoint().map(|row| row.applied);
            let writes = Writes { flushed, memtable_entries: content.memtable().len() };
            let (seen, since_ns) = self.unchanged.entry(id).or_insert((writes, now_ns));
            if *seen != writes {
                *seen = writes;
                *since_ns = now_ns;
            }
            // The count starts again with each flush, so steady writes keep their own schedule of folds.
            let wasted_bytes = content.memtable().skips().extra_leaves() * BYTES_PER_LEAF_READ;
            let is_slow = wasted_bytes > root.counts().bytes.max(state.limits.runs.base_bytes_min);
            if (is_slow || now_ns - *since_ns >= idle_ns) && can_fold(id) {
                return Some(id);
            }
        }
        None
    }
}
