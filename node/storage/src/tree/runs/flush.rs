//! Flushes a memtable into a base and its runs.
//!
//! Changes that are dense within a leaf of the base go there, as in an ordered load or a queue. The others form a new
//! run. For each of those the flush reads the image that it replaces, which keeps counts and content hash exact.

use super::{
    RewriteBudget, Run, RunState, Stack,
    lookup::{Candidate, Locator, stored_bytes},
};
use crate::memtable::MemtableEntry;
use crate::pace::Pacer;
use crate::space::{Access, Batch, Pages, RootReference};
use crate::tree::change::Change;
use crate::tree::compare::KeyRange;
use crate::tree::filter::Probe;
use crate::tree::get::get_in;
use crate::tree::inner::Sums;
use crate::tree::pages::{LeafPage, TreeError};
use crate::tree::read_ahead::ReadAhead;
use crate::tree::{TreeLayout, merge};
use crate::{memtable, mutants};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use std::{cell::Cell, rc::Rc};

/// Keys that are handled between two chances to yield.
const KEYS_PER_PACE_CHECK: usize = 16;
/// Changes whose leaves are read in the order of their blocks. That reads each leaf once, and neighbours together.
const SORTED_CHANGES: usize = 512;

/// A flush of one partition.
pub(crate) struct Flush<'a, D: Disk, R: Runtime> {
    pub pages: &'a Pages<D, R>,
    pub batch: &'a mut Batch<D, R>,
    pub layout: TreeLayout,
    pub pace: &'a Pacer<D, R>,
    /// Whether a partition without runs may get one.
    pub starts_runs: bool,
    /// A range that is folded first, and whose changes go into the base, because its tombstones slow reads.
    pub purged: Option<KeyRange>,
    /// If it does not cover rewriting the base, all changes go into a run, even without `starts_runs`.
    pub budget: RewriteBudget,
}

/// A change, and the first leaf that may have its key.
struct Located<'a> {
    key: &'a Rc<[u8]>,
    image: &'a MemtableEntry,
    in_run: Option<Candidate>,
    in_base: Option<Candidate>,
}

impl Located<'_> {
    fn bytes(&self) -> u64 {
        (self.key.len() + self.image.as_ref().map_or(0, |image| image.len())) as u64
    }

    fn candidate(&self) -> Option<Candidate> {
        self.in_run.or(self.in_base)
    }
}

impl<D: Disk, R: Runtime> Flush<'_, D, R> {
    /// Applies `changes` and returns the new root. `on_change_flushed` is called once per change, evenly over the work.
    pub async fn run(
        mut self,
        root: Option<RootReference>,
        changes: &memtable::Pinned,
        on_change_flushed: &dyn Fn(),
    ) -> Result<Option<RootReference>, TreeError> {
        let limits = self.layout.limits.runs;
        let has_runs = root.is_some_and(|root| root.has_runs());
        if has_runs || self.starts_runs || self.budget.is_limited() {
            let stack = Stack::read(self.pages, root).await?;
            let base_bytes = stored_bytes(self.pages, stack.base).await?;
            // Every leaf may split. A single one still takes less than a run.
            let changes_base =
                stack.base.is_none_or(|base| base.height == 0) || self.budget.try_spend(2 * base_bytes);
            // The changes are not compressed, so they are compared with the size of the items.
            let plain_bytes = base_bytes.max(stack.base.map_or(0, |base| base.item_bytes));
            let is_large = plain_bytes > limits.base_bytes_min.max(changes.bytes() * limits.size_ratio_min);
            if has_runs || !changes_base || self.starts_runs && is_large {
                if has_runs && let Some(root) = root {
                    self.batch.release(root.page.extent);
                }
                let flushed =
                    Box::pin(self.run_on_stack(stack, base_bytes, changes_base, changes, on_change_flushed))
                        .await;
                return flushed.map_err(|error| self.root_cause(error));
            }
        }
        merge(self.pages, self.batch, self.layout, root, changes, self.pace, on_change_flushed).await
    }

    /// Folds the keys from `lower` on out of all runs, as far as the budget allows. Returns the new root, and the key at
    /// which to continue.
    pub async fn fold_from(
        mut self,
        root: RootReference,
        lower: Vec<u8>,
    ) -> Result<(Option<RootReference>, Option<Vec<u8>>), TreeError> {
        assert!(root.has_runs() && !self.budget.is_spent(), "a fold makes progress");
        let mut stack = Stack::read(self.pages, Some(root)).await?;
        let mut range = KeyRange { lower, upper: None };
        self.batch.release(root.page.extent);
        self.purge(&mut stack, &mut range).await.map_err(|error| self.root_cause(error))?;
        self.pages.count(|counts| counts.folds += u64::from(stack.runs.is_empty()));
        Ok((stack.write(self.batch, self.layout.partition).await?, range.upper))
    }

    /// A flush reads back pages that it has not synced yet. A failed sync may lose those, which is no damage to the replica.
    fn root_cause(&self, error: TreeError) -> TreeError {
        self.pages.failed().map_or(error, TreeError::Space)
    }

    async fn run_on_stack(
        &mut self,
        mut stack: Stack,
        base_bytes: u64,
        changes_base: bool,
        changes: &memtable::Pinned,
        on_change_flushed: &dyn Fn(),
    ) -> Result<Option<RootReference>, TreeError> {
        if let Some(mut range) = self.purged.clone() {
            self.purge(&mut stack, &mut range).await?;
        }
        stack.start_jobs(self.layout, self.is_fold_due(&stack, base_bytes).await?);
        let mut rest = changes.range(&[], None).peekable();
        let mut run = None;
        let mut weight = 0;
        while rest.peek().is_some() {
            let located = self.locate(&stack, &mut rest).await?;
            let bytes = located.iter().map(Located::bytes).sum::<u64>();
            // Writers are paced by a flush's progress. A change counts once when it is read and once when it is written,
            // and the compactions count too.
            let moved_bytes = stack.jobs(self.layout, bytes).iter().map(|job| job.budget).sum::<u64>();
            let total_bytes = 2 * bytes + moved_bytes;
            let left = Cell::new(located.len());
            let credit = Cell::new(0);
            let advance = || {
                credit.set(credit.get() + bytes);
                if credit.get() >= total_bytes && left.get() > 0 {
                    credit.set(credit.get() - total_bytes);
                    left.set(left.get() - 1);
                    on_change_flushed();
                }
            };
            let (dense, sparse) = self.divide(&located, changes_base, &advance).await;
            let (entries, added) = self.run_entries(&stack, &sparse, &advance).await?;
            stack.base = self.merge_into(stack.base, false, dense, &advance).await?;
            run = self.merge_into(run, true, entries, &advance).await?;
            weight += added;
            self.advance_jobs(&mut stack, added, &advance).await?;
            (0..left.get()).for_each(|_| on_change_flushed());
        }
        stack.runs.extend(run.map(|root| Run { root, weight, tier: 0, state: RunState::Idle }));
        self.pages.count(|counts| counts.runs += u64::from(run.is_some()));
        self.rewrite_old_keys(&mut stack).await?;
        Ok(stack.write(self.batch, self.layout.partition).await?)
    }

    /// Locates one step's worth of changes.
    async fn locate<'a>(
        &self,
        stack: &Stack,
        changes: &mut impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)>,
    ) -> Result<Vec<Located<'a>>, TreeError> {
        let mut locators: Vec<Locator<D>> = stack.roots().rev().map(Locator::new).collect();
        let mut located: Vec<Located<'a>> = Vec::new();
        let mut bytes = 0;
        while bytes < self.layout.limits.runs.step_bytes
            && let Some((key, image)) = changes.next()
        {
            assert!(located.last().is_none_or(|last| last.key < key), "locators only move forwards");
            let probe = Probe::of_key(key);
            let mut one = Located { key, image, in_run: None, in_base: None };
            for (age, locator) in locators.iter_mut().enumerate() {
                let found = if age < stack.runs.len() { &mut one.in_run } else { &mut one.in_base };
                if found.is_none() {
                    if !locator.covers(key) {
                        locator.seek(self.pages, key).await?;
                    }
                    *found = locator.locate(key, probe)?;
                }
            }
            bytes += one.bytes();
            located.push(one);
            if located.len().is_multiple_of(KEYS_PER_PACE_CHECK) {
                self.pace.yield_if_due().await;
            }
        }
        Ok(located)
    }

    /// Returns the changes for the base, and the others.
    async fn divide<'a>(
        &self,
        located: &'a [Located<'a>],
        changes_base: bool,
        advance: &dyn Fn(),
    ) -> (memtable::Pinned, Vec<&'a Located<'a>>) {
        let mut dense = memtable::Pinned::default();
        let mut sparse = Vec::new();
        let mut count = 0usize;
        let parent = |one: &Located<'_>| one.in_base.and_then(|leaf| leaf.parent);
        for of_parent in located.chunk_by(|one, other| parent(one) == parent(other)) {
            let leaves = of_parent.chunk_by(|one, other| one.in_base == other.in_base);
            let saved: Vec<u64> = leaves.clone().map(|of_leaf| self.bytes_saved(of_leaf)).collect();
            // The leaves must also pay for their parent.
            let pays =
                saved.iter().sum::<u64>() >= parent(&of_parent[0]).map_or(0, |page| page.bytes() as u64);
            let changes =
                leaves.zip(saved).flat_map(|(of_leaf, saved)| of_leaf.iter().map(move |one| (one, saved)));
            for (one, saved) in changes {
                let is_purged = self.purged.as_ref().is_some_and(|range| range.contains(one.key));
                let is_dense = one.in_base.is_none() || changes_base && (pays && saved > 0 || is_purged);
                // A run's entry would hide a newer one in the base.
                if is_dense && one.in_run.is_none() {
                    dense.push(Rc::clone(one.key), one.image.clone());
                    advance();
                } else {
                    sparse.push(one);
                }
                count += 1;
                if count.is_multiple_of(8 * KEYS_PER_PACE_CHECK) {
                    self.pace.yield_if_due().await;
                }
            }
        }
        (dense, sparse)
    }

    /// How much less is written if these changes go straight into their leaf of the base, instead of through runs.
    fn bytes_saved(&self, changes: &[Located<'_>]) -> u64 {
        let Some(leaf) = changes[0].in_base else { return 0 };
        let limits = self.layout.limits;
        let leaf_bytes = leaf.page.extent.bytes() as u64;
        // A tombstone counts as an average item. A single one may be for a key that the leaf lacks.
        let deleted_bytes = if changes.len() > 1 { leaf_bytes / leaf.size.items.max(1) } else { 0 };
        let movable = changes.iter().filter(|one| one.in_run.is_none());
        let sizes =
            movable.map(|one| one.image.as_ref().map_or(deleted_bytes, |image| leaf.stored_bytes_of(image)));
        let saved = (sizes.sum::<u64>() * 100 / limits.runs.dense_percent).saturating_sub(leaf_bytes);
        // A leaf that is rewritten alone may split, and leaves a gap. A small saving does not make up for that.
        if saved > limits.leaf_bytes as u64 { saved } else { 0 }
    }

    /// The changes as entries of a run, and the weight of those.
    async fn run_entries(
        &self,
        stack: &Stack,
        changes: &[&Located<'_>],
        advance: &dyn Fn(),
    ) -> Result<(memtable::Pinned, u64), TreeError> {
        let replaced = self.read_replaced(stack, changes, advance).await?;
        let mut entries = memtable::Pinned::default();
        let mut weight = 0;
        let mut buffer = Vec::new();
        for (index, (Located { key, image, .. }, replaced)) in changes.iter().zip(replaced).enumerate() {
            let change = Change { image: image.as_deref(), replaced };
            let is_dropped = image.is_none() && self.pages.mutant_enabled(mutants::TOMBSTONE_DROPPED);
            if let Some(value) = change.encode(&mut buffer)
                && !is_dropped
            {
                entries.push(Rc::clone(key), Some(value));
                weight += change.weight(key);
            }
            if index.is_multiple_of(KEYS_PER_PACE_CHECK) || buffer.len() > BLOCK_BYTES {
                self.pace.yield_if_due().await;
            }
        }
        Ok((entries, weight))
    }

    /// The sums of the image that each change replaces.
    async fn read_replaced(
        &self,
        stack: &Stack,
        changes: &[&Located<'_>],
        advance: &dyn Fn(),
    ) -> Result<Vec<Option<Sums>>, TreeError> {
        let page_of =
            |index: usize| changes[index].candidate().expect("a key without any leaf goes to the base").page;
        let mut order = Vec::from_iter(0..changes.len());
        let mut ahead = self.read_ahead(Access::Once);
        let mut last = None;
        for chunk in order.chunks_mut(SORTED_CHANGES) {
            chunk.sort_by_cached_key(|&index| page_of(index).extent.first_block);
            ahead.want(
                chunk.iter().map(|&index| page_of(index)).filter(|&page| last.replace(page) != Some(page)),
            );
            self.pace.yield_if_due().await;
        }
        let mut replaced = vec![None; changes.len()];
        let mut current: Option<LeafPage<D>> = None;
        for index in order {
            let Located { key, in_run, .. } = changes[index];
            let page = page_of(index);
            let leaf = match current.take().filter(|leaf| leaf.0.reference == page) {
                Some(leaf) => leaf,
                None => ahead.leaf(page).await?,
            };
            replaced[index] = match current.insert(leaf).view()?.find(key) {
                None if in_run.is_some() => {
                    let mut layers = stack.roots().rev().map(|root| (root.page, root.height));
                    let old = get_in(self.pages, &mut layers, key, Some(Probe::of_key(key))).await?;
                    old.map(|(_, old)| Sums::of_item(key, &old))
                }
                found => found.and_then(|old| old.image).map(|old| Sums::of_item(key, old)),
            };
            advance();
            self.pace.yield_if_due().await;
        }
        Ok(replaced)
    }

    pub(super) fn read_ahead(&self, access: Access) -> ReadAhead<D, R> {
        ReadAhead::new(self.pages.clone(), self.pages.pin_partition(self.layout.partition), access)
    }

    /// Merges entries into one layer. Its new pages can be read on return.
    pub(super) async fn merge_into(
        &mut self,
        root: Option<RootReference>,
        is_run: bool,
        entries: memtable::Pinned,
        on_change_flushed: &dyn Fn(),
    ) -> Result<Option<RootReference>, TreeError> {
        let layout = TreeLayout { is_run, ..self.layout };
        let root =
            Box::pin(merge(self.pages, self.batch, layout, root, &entries, self.pace, on_change_flushed))
                .await?;
        self.pace.free(entries.free()).await;
        self.batch.make_readable().await?;
        Ok(root)
    }

    /// Spends what is left of a key rotation's step.
    async fn rewrite_old_keys(&mut self, stack: &mut Stack) -> Result<(), TreeError> {
        let runs = stack.runs.iter_mut().map(|run| (&mut run.root, true));
        for (root, is_run) in stack.base.iter_mut().map(|base| (base, false)).chain(runs) {
            if root.key_id < self.batch.key_id() && self.batch.rewrite_bytes > 0 {
                let rewritten =
                    self.merge_into(Some(*root), is_run, memtable::Pinned::default(), &|| ()).await?;
                *root = rewritten.expect("nothing was removed");
            }
        }
        Ok(())
    }
}
