//! Folds runs without a flush: to free space when the page file cannot grow, or [to speed up reads](super::fold_advisor).
//!
//! ```text
//! poll ── choose a partition ── fold a key range ── commit ── fold the next range ── commit …
//! ```
//!
//! Deleted and overwritten items stay in a base until the runs that hide them are folded. Folds normally advance with
//! flushes, which a full disk stops. A step here folds a range that fits into the [reserve](super::margin), and its
//! commit frees the space for the next.

use super::checkpoint::TreeWriter;
use super::checkpoint::error::CheckpointError;
use super::checkpoint::schedule::deletes_much;
use super::defragment::Defragmenter;
use super::fold_advisor::FoldAdvisor;
use super::margin::Margin;
use crate::background::IoClass;
use crate::limits::{
    NEARLY_FULL_FLUSH_INTERVAL_NS, PAUSE_NS_PER_WASTED_BYTE, RECLAIM_PAUSE_NS_MAX, SPACE_POLL_INTERVAL,
};
use crate::space::RootReference;
use crate::tree::{self, Garbage};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// A step's budget is 1/N of the free space, and at most half a growth step. It may take twice that.
const BUDGET_PART: u64 = 8;
/// Even if space is not short, runs are folded once they delete 1/N of their base. The space is then reported as available.
const DELETED_PART: u64 = 16;
/// While the file can grow, memtables are searched for deletes at every Nth poll.
const POLLS_PER_SEARCH: u64 = 5;
/// A step that runs out of space is repeated with half the budget, up to this many times.
const HALVINGS_MAX: u32 = 8;

/// A pass over one partition's runs.
struct Pass {
    id: PartitionId,
    is_for_space: bool,
    /// Where the next step begins.
    next_key: Vec<u8>,
    halvings: u32,
    /// The backoff for the steps that were discarded or have failed; 0 if there were none.
    pause_ns: u64,
}

/// A pass that could not fold everything.
struct IncompletePass {
    /// It is repeated once the partition has another root, and not before this time.
    root: Option<RootReference>,
    retry_at_ns: u64,
}

/// Watches a shard's free space and runs, and folds those when it pays.
pub struct Reclaimer<D: Disk, R: Runtime> {
    trees: Rc<TreeWriter<D, R>>,
    defragmenter: Defragmenter<D, R>,
    advisor: RefCell<FoldAdvisor>,
    is_polling: Cell<bool>,
    /// The pass in progress; a step takes it.
    pass: RefCell<Option<Pass>>,
    incomplete: RefCell<SortedMap<PartitionId, IncompletePass>>,
    /// The number of writes that the full disk had rejected at the last poll.
    rejected: Cell<u64>,
    /// When a nearly full file is flushed next.
    flush_at_ns: Cell<u64>,
}

impl<D: Disk, R: Runtime> Reclaimer<D, R> {
    pub(super) fn new(trees: Rc<TreeWriter<D, R>>) -> Rc<Self> {
        Rc::new(Self {
            defragmenter: Defragmenter::new(Rc::clone(&trees)),
            trees,
            advisor: RefCell::default(),
            is_polling: Cell::default(),
            pass: RefCell::default(),
            incomplete: RefCell::default(),
            rejected: Cell::default(),
            flush_at_ns: Cell::default(),
        })
    }

    /// Takes the next step, if there is one, and commits it. The task that flushes calls this after each commit, so that
    /// steps and flushes never compete for space. While steps remain, [checkpoints are due](crate::Schedule::checkpoints_due).
    ///
    /// # Errors
    /// The step had no effect, or is not durable yet. It is retried.
    pub async fn step(self: &Rc<Self>) -> Result<(), CheckpointError> {
        if !self.watch().is_capped() {
            self.pass.borrow_mut().take_if(|pass| pass.is_for_space);
            self.trees.state.pages.clear_wanted_extent();
            return self.advance_pass().await;
        }
        let defragmented = if self.defragmenter.is_due() { self.defragmenter.step().await } else { Ok(()) };
        self.trees.state.count_failure(&defragmented);
        self.advance_pass().await.and(defragmented)
    }

    async fn advance_pass(&self) -> Result<(), CheckpointError> {
        let Some(mut pass) = self.pass.take() else { return Ok(()) };
        let folded = self.fold(&mut pass).await;
        self.trees.state.count_failure(&folded.clone().map(drop));
        let is_complete = match &folded {
            Ok(Progress::Blocked) => {
                // The next poll tries again, unless the partition stays blocked.
                self.pass.replace(Some(pass));
                return Ok(());
            }
            Ok(Progress::More) => false,
            Err(error) if error.is_space_shortage() && pass.halvings < HALVINGS_MAX => {
                pass.halvings += 1;
                false
            }
            Ok(Progress::Done) => true,
            Err(_) => {
                pass.pause_ns = RECLAIM_PAUSE_NS_MAX;
                true
            }
        };
        let committed = self.trees.committer.commit_checkpoint().await;
        if is_complete {
            self.end_pass(&pass);
        } else {
            self.pass.replace(Some(pass));
        }
        committed?;
        self.request_step().await;
        folded.map(drop)
    }

    /// Updates the margin, and starts polling if the shard keeps any or cannot grow.
    pub(super) fn watch(self: &Rc<Self>) -> Margin {
        let margin = self.trees.state.update_margin();
        let is_watched = margin.is_kept() || margin.is_capped() || self.trees.schedule.is_out_of_space();
        if is_watched && !self.is_polling.get() {
            self.is_polling.set(true);
            // A sleeping task must not keep the engine open.
            let weak = Rc::downgrade(self);
            let runtime = self.trees.state.runtime.clone();
            self.trees.state.runtime.spawn(async move {
                runtime.set_task_name("flush");
                for poll in 1u64.. {
                    runtime.sleep(SPACE_POLL_INTERVAL).await;
                    let Some(this) = weak.upgrade().filter(|this| !this.trees.schedule.is_closed()) else {
                        return;
                    };
                    this.trees.state.pages.check_file_system().await;
                    if this.trees.schedule.is_closed() {
                        return;
                    }
                    if this.trees.state.update_margin().is_capped() {
                        this.poll_space().await;
                    } else if poll.is_multiple_of(POLLS_PER_SEARCH) {
                        this.flush_deletes().await;
                    }
                    this.retry_failed_flush();
                    this.request_step().await;
                }
            });
        }
        margin
    }

    /// The disk counts as full until a flush succeeds, and on an idle shard nothing else would make one due.
    fn retry_failed_flush(&self) {
        let schedule = &self.trees.schedule;
        if !schedule.is_out_of_space() {
            return;
        }
        if self.trees.state.partitions.borrow().flushable_bytes().0 == 0 {
            // The data that did not fit was deleted or dropped.
            schedule.clear_out_of_space();
        } else {
            schedule.request_space_flush();
        }
    }

    async fn poll_space(&self) {
        let state = &self.trees.state;
        let pages = &state.pages;
        // A snapshot may have ended, or the disk may have been enlarged. No rejected put would notice either.
        pages.free_released().await;
        let margin = state.margin();
        let is_short = state.lacks_long_extents(&margin) || margin.is_short();
        let is_low = is_short || margin.free() < pages.step_blocks() * BLOCK_BYTES as u64 / 2;
        if is_low && pages.try_grow().await.is_ok() && !state.margin().is_capped() {
            return;
        }
        let rejected = state.refusals.borrow().disk_full;
        let has_rejected = self.rejected.replace(rejected) < rejected;
        let now_ns = state.runtime.now_ns();
        let is_nearly_full = margin.is_nearly_full(pages.used().used_blocks * BLOCK_BYTES as u64);
        let is_due = is_nearly_full && now_ns >= self.flush_at_ns.get();
        if margin.is_kept() && (is_short || has_rejected || is_due || self.has_many_deletes().await) {
            // Deletes take little memory, so nothing else would make their flush due.
            self.trees.schedule.request_space_flush();
            self.flush_at_ns.set(now_ns + NEARLY_FULL_FLUSH_INTERVAL_NS);
        }
        if self.defragmenter.is_due() {
            self.trees.schedule.request_checkpoint();
        }
    }

    /// Whether the memtables delete enough of the trees' items that a fold would follow their flush.
    async fn has_many_deletes(&self) -> bool {
        let (deleted_bytes, _) = self.unflushed_deletes().await;
        deleted_bytes > self.trees.state.partitions.borrow().tree_counts().bytes / DELETED_PART
    }

    /// Flushes deletes that free more than a growth step. Until they are flushed and folded, their items keep their space.
    async fn flush_deletes(&self) {
        let (deleted_bytes, ids) = self.unflushed_deletes().await;
        if deleted_bytes > self.trees.state.pages.step_blocks() * BLOCK_BYTES as u64 && !ids.is_empty() {
            self.trees.schedule.request_flush_of_deletes(ids);
        }
    }

    /// The bytes of the trees' items that the memtables delete, and the partitions that lose much by that.
    async fn unflushed_deletes(&self) -> (u64, Vec<PartitionId>) {
        let state = &self.trees.state;
        let slicer = state.pages.slicer();
        let mut last = None;
        let mut deleted_bytes = 0;
        let mut ids = Vec::new();
        loop {
            slicer.yield_if_due().await;
            let partitions = state.partitions.borrow();
            last = partitions.tree_after(last);
            let Some(partition) = last.and_then(|id| partitions.get(id)) else {
                return (deleted_bytes, ids);
            };
            ids.extend(last.filter(|_| deletes_much(partition)));
            let tree = partition.content.tree_counts();
            let deleted_items = tree.items.saturating_sub(partition.content.counts().items);
            deleted_bytes += deleted_items * (tree.bytes / tree.items.max(1));
        }
    }

    /// Makes a step due, if one is worth taking.
    async fn request_step(&self) {
        let state = &self.trees.state;
        let margin = self.trees.state.margin();
        // A fold for reads may take space, and must not delay one that frees some.
        let is_short = margin.is_capped() && margin.is_short();
        self.pass
            .borrow_mut()
            .take_if(|pass| self.foldable_root(pass.id).is_none() || is_short && !pass.is_for_space);
        if self.pass.borrow().is_none() {
            self.end_pauses();
            let for_space = if margin.is_capped() { self.choose().await } else { None };
            let for_reads =
                || self.advisor.borrow_mut().search(state, |id| !is_short && self.may_start(id).is_some());
            if let Some(id) = for_space.or_else(for_reads) {
                let is_for_space = for_space.is_some();
                self.pass.borrow_mut().get_or_insert(Pass {
                    id,
                    is_for_space,
                    next_key: Vec::new(),
                    halvings: 0,
                    pause_ns: 0,
                });
            }
        }
        if self.pass.borrow().is_some() {
            self.trees.schedule.request_checkpoint();
        }
    }

    fn end_pauses(&self) {
        let partitions = self.trees.state.partitions.borrow();
        let now_ns = self.trees.state.runtime.now_ns();
        self.incomplete.borrow_mut().retain(|&id, pass| {
            partitions.get(id).is_some_and(|one| now_ns < pass.retry_at_ns || one.content.tree() == pass.root)
        });
    }

    /// A partition's root, if a pass over it may start. Under a lasting pin it would take space and free none.
    fn may_start(&self, id: PartitionId) -> Option<RootReference> {
        let is_paused = self.incomplete.borrow().contains_key(&id);
        let root = self.foldable_root(id)?;
        if is_paused || self.trees.state.pages.has_lasting_pin(id) {
            return None;
        }
        Some(root)
    }

    /// The partition whose fold frees the most for what it writes.
    async fn choose(&self) -> Option<PartitionId> {
        let state = &self.trees.state;
        let margin = state.margin();
        let slicer = state.pages.slicer();
        let mut best: Option<(f64, PartitionId)> = None;
        let mut last = None;
        loop {
            slicer.yield_if_due().await;
            last = state.partitions.borrow().tree_after(last);
            let Some(id) = last else { return best.map(|(_, id)| id) };
            let Some(root) = self.may_start(id) else { continue };
            let _pin = state.pages.pin_partition(id);
            // Reads and the scrub report an unreadable page.
            let Ok(Garbage { hidden_bytes, deleted_bytes, base_bytes }) =
                tree::garbage(&state.pages, root).await
            else {
                continue;
            };
            // Once deletes use their half of the reserve, even tombstones that the estimate misses must go.
            let is_worthwhile = deleted_bytes > base_bytes / DELETED_PART
                || margin.is_short() && (hidden_bytes > 0 || margin.spare() == 0);
            let yield_ratio = hidden_bytes as f64 / base_bytes.max(1) as f64;
            if is_worthwhile && best.is_none_or(|(best, _)| yield_ratio > best) {
                best = Some((yield_ratio, id));
            }
        }
    }

    fn foldable_root(&self, id: PartitionId) -> Option<RootReference> {
        self.trees.rewritable_root(id).filter(RootReference::has_runs)
    }

    /// Folds the next range of a pass and installs the new root.
    async fn fold(&self, pass: &mut Pass) -> Result<Progress, CheckpointError> {
        let trees = &self.trees;
        let state = &self.trees.state;
        let id = pass.id;
        state.pages.free_released().await;
        // After a failed commit, the last step's space is not free yet.
        if trees.committer.has_finished() || !state.partitions.borrow().can_flush(id) {
            return Ok(Progress::Blocked);
        }
        if self.foldable_root(id).is_none() || state.pages.has_lasting_pin(id) {
            return Ok(Progress::Done);
        }
        let Some(mut rewrite) = trees.begin_rewrite(id) else {
            return Ok(Progress::Done);
        };
        let root = rewrite.root;
        let margin = state.margin();
        let step_bytes = state.pages.step_blocks() * BLOCK_BYTES as u64;
        let budget = ((margin.free() / BUDGET_PART).min(step_bytes / 2) >> pass.halvings).max(1);
        let fold = async { rewrite.flush(budget).fold_from(root, pass.next_key.clone()).await };
        let folded = crate::attributed(
            id,
            crate::Activity::Flushes,
            state.pages.background().run_as(IoClass::Fold, fold),
        )
        .await;
        let (root, next_key) = folded.inspect_err(|error| rewrite.on_error(error))?;
        // Scattered new items split the leaves of the base, which can take more than their runs did.
        if !rewrite.install(root, margin.spare()).await? {
            pass.pause_ns = RECLAIM_PAUSE_NS_MAX.min(pass.pause_ns + budget * PAUSE_NS_PER_WASTED_BYTE);
        }
        let Some(next_key) = next_key else { return Ok(Progress::Done) };
        pass.next_key = next_key;
        pass.halvings = 0;
        Ok(Progress::More)
    }

    fn end_pass(&self, pass: &Pass) {
        if pass.pause_ns > 0 {
            let state = &self.trees.state;
            let root = state.partitions.borrow().get(pass.id).and_then(|partition| partition.content.tree());
            let retry_at_ns = state.runtime.now_ns().saturating_add(pass.pause_ns);
            self.incomplete.borrow_mut().insert(pass.id, IncompletePass { root, retry_at_ns });
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    /// Other work on the partition must end first.
    Blocked,
    More,
    Done,
}
