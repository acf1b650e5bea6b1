//! Compactions and folds. Both move a key range out of some runs into the layer below them: a new run, or the base.
//!
//! A job proceeds from the least key, in proportion to what flushes add. A step changes no visible item, so it fails if
//! it would change the partition's sums by more than the errors of the blind entries that it resolves. That catches any
//! lost or altered entry, and a wrong choice among the versions of a key whose entry is exact.

use super::{Flush, Run, RunState, Stack, lookup::stored_bytes, progress::Progress};
use crate::background::IoClass;
use crate::mutants;
use crate::space::{Access, DecodeError, Extent, RootReference};
use crate::tree::TreeLayout;
use crate::tree::builder::Builder;
use crate::tree::change::Change;
use crate::tree::changes::ChangeBuffer;
use crate::tree::compare::KeyRange;
use crate::tree::inner::Sums;
use crate::tree::pages::{TreeError, inner_page, leaf_page};
use crate::tree::remove::remove;
use crate::tree::subtree::Subtree;
use crate::tree::versions::Versions;
use evenkeel_host::{Disk, Runtime};
use std::ops::Range;

/// A compaction moves this multiple of what a flush adds. A higher one leaves fewer runs, and makes flushes less even.
const SPEED: f64 = 2.0;
/// The same for a fold. Folds are most of the work, so one should end only just before the next is due. Faster ones would
/// lower the write capacity while they run, and partitions that fill evenly fold together.
const FOLD_SPEED: f64 = 1.125;
/// The work for what a fold moves, as a multiple of that for a compaction.
const FOLD_COST: f64 = 4.0;
/// A job may yield after moving this weight.
const WEIGHT_PER_PACE_CHECK: u64 = 8 * 1024;
/// What an entry counts towards that, beside its own weight.
const ENTRY_OVERHEAD_WEIGHT: u64 = 128;
/// A purge moves at most this many steps.
const PURGE_STEPS: u64 = 8;

/// The next step of a compaction or fold.
pub(super) struct Job {
    inputs: Range<usize>,
    is_fold: bool,
    /// The weight to move.
    budget: u64,
    /// What the inputs have of that, as far as their weights are known.
    expected: u64,
}

impl Job {
    fn cost_per_byte(&self) -> f64 {
        if self.is_fold { FOLD_COST } else { 1.0 }
    }
}

impl Stack {
    /// Starts a fold if `folds`, and the compactions that are due.
    pub(super) fn start_jobs(&mut self, layout: TreeLayout, folds: bool) {
        let limits = layout.limits.runs;
        if folds {
            for run in &mut self.runs {
                run.state = RunState::Folding;
            }
        }
        let mut draining_tier = None;
        let mut above = None;
        for run in self.runs.iter_mut().rev() {
            if run.state == RunState::Filling && above != Some((RunState::Draining, run.tier)) {
                run.state = RunState::Idle;
            }
            above = Some((run.state, run.tier.saturating_add(1)));
        }
        for group in self.runs.chunk_by_mut(is_same_group) {
            let Run { state, tier, .. } = group[0];
            if state == RunState::Draining {
                draining_tier = Some(tier);
            } else if state == RunState::Idle && group.len() >= limits.fan_in && draining_tier != Some(tier) {
                for run in group.iter_mut() {
                    run.state = RunState::Draining;
                }
            }
        }
    }

    /// The steps that are due after a flush has added this weight, oldest inputs first.
    fn jobs(&self, layout: TreeLayout, added: u64) -> Vec<Job> {
        let limits = layout.limits.runs;
        let mut jobs = Vec::new();
        let mut end = 0;
        for group in self.runs.chunk_by(is_same_group) {
            let Run { state, tier, .. } = group[0];
            let inputs = end..end + group.len();
            end = inputs.end;
            let waiting = match state {
                RunState::Draining => self.runs[end..].iter().take_while(|run| run.tier == tier).count(),
                RunState::Folding => 0,
                RunState::Idle | RunState::Filling => continue,
            };
            // Small flushes can outnumber a large job's steps. Each further run then doubles its speed.
            let urgency = 1 << waiting.saturating_sub(limits.fan_in).min(16);
            let speed = if state == RunState::Folding { FOLD_SPEED } else { SPEED };
            let most = ((speed * added as f64) as u64).max(limits.step_bytes).saturating_mul(urgency);
            // Equal steps end the job as soon as the largest ones would, and keep the work per flush even.
            let weight: u64 = group.iter().map(|run| run.weight).sum();
            let budget = match weight.div_ceil(most.max(1)) {
                0 | 1 => most,
                steps => weight.div_ceil(steps).max(limits.step_bytes),
            };
            jobs.push(Job {
                inputs,
                is_fold: state == RunState::Folding,
                budget,
                expected: budget.min(weight),
            });
        }
        jobs
    }

    /// The work of those steps, in bytes of a compaction.
    pub(super) fn job_cost(&self, layout: TreeLayout, added: u64) -> f64 {
        self.jobs(layout, added).iter().map(|job| job.expected as f64 * job.cost_per_byte()).sum()
    }
}

fn is_same_group(one: &Run, other: &Run) -> bool {
    one.state == other.state && (one.tier == other.tier || one.state == RunState::Folding)
}

impl<D: Disk, R: Runtime> Flush<'_, D, R> {
    /// Whether a fold should start. Each test compares sizes of one kind, so compression does not change how often that is.
    pub(super) async fn is_fold_due(&self, stack: &Stack, base_bytes: u64) -> Result<bool, TreeError> {
        let TreeLayout { partition, limits, .. } = self.layout;
        // Partitions that fill evenly would otherwise keep folding at the same time.
        let share_of = |bytes: u64| bytes * limits.runs.fold_percent / 100 * (29 + partition.0 % 7) / 32;
        if stack.runs.first().is_none_or(|run| run.state == RunState::Folding) {
            return Ok(false);
        }
        let item_bytes = stack.base.map_or(0, |base| base.item_bytes);
        // An estimate can be negative.
        if item_bytes.cast_signed() - stack.sums().bytes.cast_signed() > share_of(item_bytes).cast_signed() {
            return Ok(true);
        }
        let mut run_bytes = 0;
        for run in &stack.runs {
            run_bytes += stored_bytes(self.pages, Some(run.root)).await?;
        }
        Ok(run_bytes >= share_of(base_bytes))
    }

    /// Takes a step of each job, after a flush has added this weight in entries of `mean_weight`.
    pub(super) async fn advance_jobs(
        &mut self,
        stack: &mut Stack,
        added: u64,
        mean_weight: u64,
        progress: &Progress<'_>,
    ) -> Result<(), TreeError> {
        let changes_per_cost = progress.remaining() / stack.job_cost(self.layout, added).max(1.0);
        // A step shifts the runs above it.
        for job in stack.jobs(self.layout, added).iter().rev() {
            if self.budget.is_spent() {
                break;
            }
            let on_moved = || progress.advance(mean_weight as f64 * job.cost_per_byte() * changes_per_cost);
            let queue = self.pages.background();
            let mut all = KeyRange { lower: Vec::new(), upper: None };
            let is_done = queue.run_as(IoClass::Fold, self.step(stack, job, &mut all, &on_moved)).await?;
            self.pages.count(|counts| {
                if job.is_fold {
                    counts.folds += u64::from(is_done);
                } else {
                    counts.compactions += u64::from(is_done);
                }
            });
        }
        Ok(())
    }

    /// Folds the start of a range out of all runs, and narrows the range to that part.
    pub(super) async fn purge(&mut self, stack: &mut Stack, range: &mut KeyRange) -> Result<(), TreeError> {
        if !stack.runs.is_empty() && !self.budget.is_spent() {
            let budget = PURGE_STEPS * self.layout.limits.runs.step_bytes;
            let job = Job { inputs: 0..stack.runs.len(), is_fold: true, budget, expected: budget };
            self.pages.background().run_as(IoClass::Fold, self.step(stack, &job, range, &|| ())).await?;
        }
        Ok(())
    }

    /// Moves the start of `range`, and narrows it to that part. Returns whether that has emptied the inputs.
    async fn step(
        &mut self,
        stack: &mut Stack,
        job: &Job,
        range: &mut KeyRange,
        on_moved: &dyn Fn(),
    ) -> Result<bool, TreeError> {
        let sums = stack.sums();
        let inputs = stack.runs[job.inputs.clone()].to_vec();
        let tier = inputs[0].tier.saturating_add(1);
        let filling = stack.runs[..job.inputs.start].last().copied();
        let filling = filling.filter(|run| (run.state, run.tier) == (RunState::Filling, tier));
        // Each input is expected to contribute in proportion to its weight.
        let weight: u64 = inputs.iter().map(|run| run.weight).sum();
        let part_of = |run: &Run| (job.budget as f64 * run.weight as f64 / weight.max(1) as f64) as u64;
        let layers = inputs.iter().map(|run| (run.root, part_of(run)));
        let versions = Versions::open(&self.read_ahead(Access::Scan), layers, range).await?;
        let mut source = Source::new(versions, inputs.len());
        self.batch.is_sequential = self.is_large(stack.base);
        let mut left = Vec::new();
        if job.is_fold {
            stack.base = self.fold(stack.base, job, &mut source, on_moved).await?;
        } else {
            left.extend(self.compact(filling, tier, job, &mut source, on_moved).await?);
        }
        if !(job.is_fold && self.pages.mutant_enabled(mutants::FOLD_INTERRUPTED)) {
            range.upper = source.versions.key().map(<[u8]>::to_vec).or(range.upper.take());
        }
        let layout = TreeLayout { is_run: true, ..self.layout };
        let output_count = left.len();
        for (run, taken) in inputs.iter().zip(source.taken) {
            let root = match taken {
                Some(_) => remove(self.pages, self.batch, layout, &run.root, range).await?,
                None => Some(run.root),
            };
            let weight = run.weight.saturating_sub(taken.unwrap_or(0));
            left.extend(root.map(|root| Run { root, weight, ..*run }));
        }
        let is_done = left.len() == output_count;
        stack.runs.splice(job.inputs.start - usize::from(filling.is_some())..job.inputs.end, left);
        if stack.sums() != sums.plus(source.correction) {
            let Extent { first_block: block, blocks } = inputs[0].root.page.extent;
            let fault =
                DecodeError { what: "content hash of merged runs", at: 0, found: stack.sums().hash as u64 };
            return Err(TreeError::Malformed { block, blocks, fault });
        }
        Ok(is_done)
    }

    /// Merges a step's entries into the base. They are gathered in chunks, which show the leaves to read ahead.
    async fn fold(
        &mut self,
        mut base: Option<RootReference>,
        job: &Job,
        source: &mut Source<D, R>,
        on_moved: &dyn Fn(),
    ) -> Result<Option<RootReference>, TreeError> {
        let chunk_weight = self.layout.limits.runs.step_bytes.min(self.budget.chunk_weight());
        let mut chunk = ChangeBuffer::default();
        while source.has_more(job.budget) && !self.budget.is_spent() {
            let until = job.budget.min(source.taken_weight + chunk_weight);
            // A fold may rewrite a leaf per change.
            while source.has_more(until) && (chunk.len() as u64) < self.budget.chunk_changes() {
                let (key, change) = source.merged();
                chunk.push(key, change);
                let guess = change.replaced.filter(|_| change.is_blind);
                source.correction = source.correction.plus(guess.unwrap_or_default());
                if source.advance().await? {
                    self.pace.yield_if_due().await;
                }
            }
            let before = self.batch.allocated_bytes();
            let rewrites_ranges = self.is_large(base) && !self.budget.is_limited();
            let mut merge = self.merge(false, on_moved);
            merge.rewrites_ranges = rewrites_ranges;
            base = Box::pin(merge.apply(base, &chunk)).await?;
            source.correction = source.correction.minus(merge.overwritten);
            self.budget.spend(self.batch.allocated_bytes() - before);
            chunk.clear();
        }
        Ok(base)
    }

    /// Appends a step's entries to the output of a compaction.
    async fn compact(
        &mut self,
        output: Option<Run>,
        tier: u8,
        job: &Job,
        source: &mut Source<D, R>,
        on_moved: &dyn Fn(),
    ) -> Result<Option<Run>, TreeError> {
        let mut builder = Builder::new(self.batch, TreeLayout { is_run: true, ..self.layout });
        let mut weight = output.map_or(0, |run| run.weight);
        let mut is_blind = output.is_some_and(|run| run.is_blind);
        if let Some(run) = output {
            self.reopen(&mut builder, &run.root).await?;
        }
        while source.has_more(job.budget)
            && (source.taken_weight == 0 || self.budget.outlasts(builder.buffered_bytes()))
        {
            let before = self.batch.allocated_bytes();
            let (key, change) = source.merged();
            if !change.is_void() {
                builder.add(self.batch, key, change).await?;
                weight += change.weight(key);
                is_blind |= change.is_blind;
            }
            self.budget.spend(self.batch.allocated_bytes() - before);
            on_moved();
            if source.advance().await? {
                self.pace.yield_if_due().await;
            }
        }
        let before = self.batch.allocated_bytes();
        let root = builder.finish(self.batch).await?;
        self.budget.spend(self.batch.allocated_bytes() - before);
        Ok(root.map(|root| Run { root, weight, tier, state: RunState::Filling, is_blind }))
    }

    /// Gives a builder the content of a run, so that greater keys can follow. Only the path to the last leaf is rewritten.
    async fn reopen(&mut self, builder: &mut Builder, root: &RootReference) -> Result<(), TreeError> {
        self.batch.make_readable(root.page).await?;
        let mut last = Subtree::of_root(root);
        while last.level > 0 {
            self.batch.release(last.child.page.extent);
            let mut below = last.below(&inner_page(self.pages, last.child.page).await?.view()?);
            last = below.pop().expect("an inner page has children");
            for subtree in below {
                builder.take(self.batch, subtree).await?;
            }
        }
        self.batch.release(last.child.page.extent);
        let page = leaf_page(self.pages, last.child.page).await?;
        let leaf = page.view()?;
        let mut key = Vec::new();
        for index in 0..leaf.count() {
            let change = leaf.change(index, &mut key);
            builder.add(self.batch, &key, change).await?;
        }
        Ok(())
    }
}

/// The inputs of a step.
struct Source<D: Disk, R: Runtime> {
    versions: Versions<D, R>,
    /// The weight taken from each input, if any, and from all.
    taken: Vec<Option<u64>>,
    taken_weight: u64,
    /// The work since the last chance to yield.
    unpaced_weight: u64,
    /// How the partition's sums change: by what blind entries had guessed, less what they have turned out to replace.
    correction: Sums,
}

impl<D: Disk, R: Runtime> Source<D, R> {
    fn new(versions: Versions<D, R>, inputs: usize) -> Self {
        Source {
            versions,
            taken: vec![None; inputs],
            taken_weight: 0,
            unpaced_weight: 0,
            correction: Sums::default(),
        }
    }

    /// Whether a key is left, and less than `weight` is taken.
    fn has_more(&self, weight: u64) -> bool {
        self.versions.key().is_some() && self.taken_weight < weight
    }

    /// The current key, and the one change that has the effect of all its versions.
    fn merged(&self) -> (&[u8], Change<'_>) {
        let key = self.versions.key().expect("a key is left");
        let changes = self.versions.changes().map(|(_, change)| change);
        (
            key,
            changes
                .reduce(|oldest, newer| Change { image: newer.image, ..oldest })
                .expect("a key has a version"),
        )
    }

    /// Takes the current key. Returns whether the caller should offer to yield.
    async fn advance(&mut self) -> Result<bool, TreeError> {
        let key = self.versions.key().expect("a key is left");
        let mut older: Option<Change<'_>> = None;
        for (layer, change) in self.versions.changes() {
            let weight = change.weight(key);
            *self.taken[layer].get_or_insert(0) += weight;
            self.taken_weight += weight;
            self.unpaced_weight += weight + ENTRY_OVERHEAD_WEIGHT;
            if let Some(older) = older.replace(change)
                && change.is_blind
            {
                let error = change.replaced.unwrap_or_default().minus(older.image_sums(key));
                self.correction = self.correction.plus(error);
            }
        }
        self.versions.advance().await?;
        let is_due = self.unpaced_weight >= WEIGHT_PER_PACE_CHECK;
        if is_due {
            self.unpaced_weight = 0;
        }
        Ok(is_due)
    }
}
