//! Flushes a memtable into a base and its runs.
//!
//! Changes that are dense within a leaf of the base go there, as in an ordered load or a queue. The others form a new
//! run. In a large partition that run is *blind*: the flush reads only a sample of the images that it replaces.

use super::{
    RewriteBudget, Run, RunState, Stack,
    lookup::{Candidate, Locator, stored_bytes},
    progress::Progress,
};
use crate::pace::Pacer;
use crate::space::{Access, Batch, Pages, RootReference};
use crate::tree::TreeLayout;
use crate::tree::builder::Builder;
use crate::tree::change::Change;
use crate::tree::changes::{ChangeBuffer, Changes};
use crate::tree::compare::KeyRange;
use crate::tree::filter::Probe;
use crate::tree::inner::Sums;
use crate::tree::merge::Merge;
use crate::tree::pages::TreeError;
use crate::tree::read_ahead::ReadAhead;
use crate::{memtable, mutants};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};

/// Keys that are handled between two chances to yield.
const KEYS_PER_PACE_CHECK: usize = 16;
/// Rewriting some adjacent leaves alone takes a read and a write, which cost a drive about as much as this many bytes. They
/// also break up the long extents of a large base.
const SCATTERED_BYTES: u64 = 64 * 1024;
/// That is ignored for items of this stored size. Through runs, they would be written twice as often as in their leaf.
const LARGE_ITEM_BYTES: u64 = 6 * 1024;
/// A base with this many bytes of items is worth keeping in long extents, even if it has too few items for blind runs.
const LARGE_BASE_BYTES: u64 = 32 << 20;
/// Blind runs are cheap, so they start at a lower [size ratio](super::RunLimits::size_ratio_min). Below that, a flush changes
/// most leaves and rewrites all in long extents. Above it, most changes would take a read and a write of their own.
const BLIND_RATIO_DIVISOR: u64 = 2;
/// The work for a change whose replaced image is read, as a multiple of that for a blind one.
const EXACT_COST: f64 = 4.0;

/// A flush of one partition.
pub(crate) struct Flush<'a, D: Disk, R: Runtime> {
    pub pages: &'a Pages<D, R>,
    pub batch: &'a mut Batch<D, R>,
    pub layout: TreeLayout,
    pub pace: &'a Pacer<D, R>,
    /// The shard's data as a multiple of its memtable budget. A small shard starts no runs.
    pub shard_ratio: u64,
    /// Whether a large partition may get blind runs.
    pub may_be_blind: bool,
    /// A range that is folded first, and whose changes go into the base, because its tombstones slow reads.
    pub purged: Option<KeyRange>,
    /// If it does not cover rewriting the base, all changes go into a run, also in a small shard.
    pub budget: RewriteBudget,
}

/// A change, and the first leaf that may have its key.
pub(super) struct Located<'a> {
    pub key: &'a [u8],
    pub image: Option<&'a [u8]>,
    pub in_run: Option<Candidate>,
    in_base: Option<Candidate>,
}

impl Located<'_> {
    fn is_large_in_base(&self) -> bool {
        self.in_base
            .zip(self.image)
            .is_some_and(|(leaf, image)| leaf.stored_bytes_of(image) >= LARGE_ITEM_BYTES)
    }

    pub fn candidate(&self) -> Candidate {
        self.in_run.or(self.in_base).expect("a key without any leaf goes to the base")
    }
}

/// The run that a flush writes.
struct NewRun {
    builder: Builder,
    weight: u64,
    entries: u64,
    is_blind: bool,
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
        let is_blind = self.is_blind(root);
        let (shard_ratio_min, ratio_min) = match limits.size_ratio_min {
            // Writers slow down before the memtables are full, so a flush has about half of the budget.
            ratio if is_blind => (ratio / BLIND_RATIO_DIVISOR / 2, ratio / BLIND_RATIO_DIVISOR),
            ratio => (ratio, ratio),
        };
        let starts_runs = self.shard_ratio >= shard_ratio_min;
        if has_runs || starts_runs || self.budget.is_limited() {
            let stack = Stack::read(self.pages, root).await?;
            let base_bytes = stored_bytes(self.pages, stack.base).await?;
            // Every leaf may split. A single one still takes less than a run.
            let changes_base =
                stack.base.is_none_or(|base| base.height == 0) || self.budget.try_spend(2 * base_bytes);
            // The changes are not compressed, so they are compared with the size of the items.
            let plain_bytes = base_bytes.max(stack.base.map_or(0, |base| base.item_bytes));
            let is_sparse = plain_bytes > limits.base_bytes_min.max(changes.bytes() * ratio_min);
            if has_runs || !changes_base || starts_runs && is_sparse {
                if has_runs && let Some(root) = root {
                    self.batch.release(root.page.extent);
                }
                let flushed =
                    Box::pin(self.run_on_stack(stack, base_bytes, changes_base, changes, on_change_flushed))
                        .await;
                return flushed.map_err(|error| self.root_cause(error));
            }
        }
        let rewrites_ranges = is_blind && !self.budget.is_limited();
        let mut merge = Merge { rewrites_ranges, ..self.merge(false, on_change_flushed) };
        merge.apply(root, changes).await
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
            self.batch.make_all_readable().await?;
        }
        stack.start_jobs(self.layout, self.is_fold_due(&stack, base_bytes).await?);
        let is_blind = self.is_blind(stack.base);
        let progress = Progress::new(on_change_flushed);
        let own_cost = if is_blind { 1.0 } else { EXACT_COST };
        let job_cost = stack.job_cost(self.layout, changes.bytes()) / changes.bytes().max(1) as f64;
        let on_change_in_run = || progress.add(own_cost / (own_cost + job_cost));
        let builder = Builder::new(self.batch, TreeLayout { is_run: true, ..self.layout });
        let mut run = NewRun { builder, weight: 0, entries: 0, is_blind: false };
        let mut dense = ChangeBuffer::default();
        let mut rest = changes.within(&[], None).peekable();
        while rest.peek().is_some() {
            if let Some(base) = stack.base {
                self.batch.make_readable(base.page).await?;
            }
            let located = self.locate(&stack, &mut rest).await?;
            let sparse = self.divide(&located, changes_base, self.is_large(stack.base), &mut dense).await;
            self.extend_run(&mut run, &stack, &sparse, is_blind, &on_change_in_run).await?;
            if dense.len() > 0 {
                self.batch.is_sequential = false;
                stack.base = self.merge(false, &|| progress.add(1.0)).apply(stack.base, &dense).await?;
                dense.clear();
            }
        }
        let NewRun { builder, weight, entries, is_blind } = run;
        let root = builder.finish(self.batch).await?;
        self.advance_jobs(&mut stack, weight, weight / entries.max(1), &progress).await?;
        progress.advance(progress.remaining());
        stack.runs.extend(root.map(|root| Run { root, weight, tier: 0, state: RunState::Idle, is_blind }));
        self.pages.count(|counts| counts.runs += u64::from(root.is_some()));
        self.rewrite_old_keys(&mut stack).await?;
        Ok(stack.write(self.batch, self.layout.partition).await?)
    }

    /// Whether new runs in front of a base are blind.
    fn is_blind(&self, base: Option<RootReference>) -> bool {
        self.may_be_blind && base.map_or(0, |base| base.item_count) >= self.layout.limits.runs.blind_items_min
    }

    /// Whether a base is written in long extents, at the price of some more bytes.
    pub(super) fn is_large(&self, base: Option<RootReference>) -> bool {
        let items_min = self.layout.limits.runs.blind_items_min;
        base.is_some_and(|base| base.item_count >= items_min || base.item_bytes >= LARGE_BASE_BYTES)
    }

    /// Locates one step's worth of changes.
    async fn locate<'a>(
        &self,
        stack: &Stack,
        changes: &mut impl Iterator<Item = (&'a [u8], Change<'a>)>,
    ) -> Result<Vec<Located<'a>>, TreeError> {
        let mut locators: Vec<Locator<D>> = stack.roots().rev().map(Locator::new).collect();
        let mut located: Vec<Located<'a>> = Vec::new();
        let mut bytes = 0;
        while bytes < self.layout.limits.runs.step_bytes
            && let Some((key, change)) = changes.next()
        {
            assert!(located.last().is_none_or(|last| last.key < key), "locators only move forwards");
            let probe = Probe::of_key(key);
            let mut one = Located { key, image: change.image, in_run: None, in_base: None };
            for (age, locator) in locators.iter_mut().enumerate() {
                let found = if age < stack.runs.len() { &mut one.in_run } else { &mut one.in_base };
                if found.is_none() {
                    if !locator.covers(key) {
                        locator.seek(self.pages, key).await?;
                    }
                    *found = locator.locate(key, probe)?;
                }
            }
            bytes += change.weight(key);
            located.push(one);
            if located.len().is_multiple_of(KEYS_PER_PACE_CHECK) {
                self.pace.yield_if_due().await;
            }
        }
        Ok(located)
    }

    /// Adds the changes for the base to `dense`, and returns the others.
    async fn divide<'a, 'b>(
        &self,
        located: &'b [Located<'a>],
        changes_base: bool,
        is_large: bool,
        dense: &mut ChangeBuffer,
    ) -> Vec<&'b Located<'a>> {
        let mut sparse = Vec::new();
        let mut count = 0usize;
        let parent = |one: &Located<'_>| one.in_base.and_then(|leaf| leaf.parent);
        let index = |of_leaf: &[Located<'_>]| of_leaf[0].in_base.map_or(0, |leaf| leaf.index);
        for of_parent in located.chunk_by(|one, other| parent(one) == parent(other)) {
            let leaves = of_parent.chunk_by(|one, other| one.in_base == other.in_base);
            let mut leaves: Vec<_> = leaves.map(|of_leaf| (of_leaf, self.bytes_saved(of_leaf))).collect();
            if is_large {
                let are_adjacent =
                    |(one, saved): &(&[Located<'_>], u64), (next, next_saved): &(&[Located<'_>], u64)| {
                        index(one) + 1 == index(next) && *saved > 0 && *next_saved > 0
                    };
                for adjacent in leaves.chunk_by_mut(are_adjacent) {
                    let saved: u64 = adjacent.iter().map(|(_, saved)| saved).sum();
                    let mut changes = adjacent.iter().flat_map(|(of_leaf, _)| *of_leaf);
                    if saved > 0 && saved < SCATTERED_BYTES && !changes.any(Located::is_large_in_base) {
                        for (_, saved) in adjacent.iter_mut() {
                            *saved = 0;
                        }
                    }
                }
            }
            // The leaves must also pay for their parent.
            let parent_bytes = parent(&of_parent[0]).map_or(0, |page| page.bytes() as u64);
            let pays = leaves.iter().map(|(_, saved)| saved).sum::<u64>() >= parent_bytes;
            let changes =
                leaves.into_iter().flat_map(|(of_leaf, saved)| of_leaf.iter().map(move |one| (one, saved)));
            for (one, saved) in changes {
                let is_purged = self.purged.as_ref().is_some_and(|range| range.contains(one.key));
                let is_dense = one.in_base.is_none() || changes_base && (pays && saved > 0 || is_purged);
                // A run's entry would hide a newer one in the base.
                if is_dense && one.in_run.is_none() {
                    dense.push(one.key, Change::plain(one.image));
                } else {
                    sparse.push(one);
                }
                count += 1;
                if count.is_multiple_of(8 * KEYS_PER_PACE_CHECK) {
                    self.pace.yield_if_due().await;
                }
            }
        }
        sparse
    }

    /// How much less is written if these changes go straight into their leaf of the base, instead of through runs.
    fn bytes_saved(&self, changes: &[Located<'_>]) -> u64 {
        let Some(leaf) = changes[0].in_base else { return 0 };
        let limits = self.layout.limits;
        let leaf_bytes = leaf.page.extent.bytes() as u64;
        // A tombstone counts as an average item. A single one may be for a key that the leaf lacks.
        let deleted_bytes = if changes.len() > 1 { leaf_bytes / leaf.size.items.max(1) } else { 0 };
        let movable = changes.iter().filter(|one| one.in_run.is_none());
        let sizes = movable.map(|one| one.image.map_or(deleted_bytes, |image| leaf.stored_bytes_of(image)));
        let saved = (sizes.sum::<u64>() * 100 / limits.runs.dense_percent).saturating_sub(leaf_bytes);
        // A leaf that is rewritten alone may split, and leaves a gap. A small saving does not make up for that.
        if saved > limits.leaf_bytes as u64 { saved } else { 0 }
    }

    /// Adds changes to the new run. `on_change` is called for each, when most of its work is done.
    async fn extend_run(
        &mut self,
        run: &mut NewRun,
        stack: &Stack,
        changes: &[&Located<'_>],
        is_blind: bool,
        on_change: &dyn Fn(),
    ) -> Result<(), TreeError> {
        let entries = self.run_entries(stack, changes, is_blind, on_change).await?;
        // A tiny run is better off in a gap.
        let bytes: usize = changes.iter().map(|change| change.image.map_or(0, <[u8]>::len)).sum();
        self.batch.is_sequential |= self.is_large(stack.base) && bytes as u64 >= SCATTERED_BYTES;
        let drops_tombstones = self.pages.mutant_enabled(mutants::TOMBSTONE_DROPPED);
        for (index, (Located { key, .. }, entry)) in changes.iter().zip(entries).enumerate() {
            if entry.is_blind {
                on_change();
            }
            if !(entry.is_void() || drops_tombstones && entry.image.is_none()) {
                run.builder.add(self.batch, key, entry).await?;
                run.weight += entry.weight(key);
                run.entries += 1;
                run.is_blind |= entry.is_blind;
            }
            if index.is_multiple_of(KEYS_PER_PACE_CHECK) || entry.weight(key) > BLOCK_BYTES as u64 {
                self.pace.yield_if_due().await;
            }
        }
        Ok(())
    }

    pub(super) fn read_ahead(&self, access: Access) -> ReadAhead<D, R> {
        ReadAhead::new(self.pages.clone(), self.pages.pin_partition(self.layout.partition), access)
    }

    /// A merge into the base, or into a run.
    pub(super) fn merge<'a>(&'a mut self, is_run: bool, on_change: &'a dyn Fn()) -> Merge<'a, D, R> {
        Merge {
            pages: self.pages,
            batch: self.batch,
            layout: TreeLayout { is_run, ..self.layout },
            pace: self.pace,
            rewrites_ranges: false,
            on_change,
            overwritten: Sums::default(),
        }
    }

    /// Rewrites the pages of a layer that the batch wants moved or encrypted again.
    pub(super) async fn rewrite_unchanged(
        &mut self,
        root: RootReference,
        is_run: bool,
    ) -> Result<RootReference, TreeError> {
        let rewritten =
            Box::pin(self.merge(is_run, &|| ()).apply(Some(root), &ChangeBuffer::default())).await?;
        Ok(rewritten.expect("nothing was removed"))
    }

    /// Spends what is left of a key rotation's step.
    async fn rewrite_old_keys(&mut self, stack: &mut Stack) -> Result<(), TreeError> {
        let runs = stack.runs.iter_mut().map(|run| (&mut run.root, true));
        for (root, is_run) in stack.base.iter_mut().map(|base| (base, false)).chain(runs) {
            if root.key_id < self.batch.key_id() && self.batch.rewrite_bytes > 0 {
                *root = self.rewrite_unchanged(*root, is_run).await?;
            }
        }
        Ok(())
    }
}
