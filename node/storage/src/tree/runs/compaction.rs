//! Compactions and folds. Both move a key range out of some runs into the layer below them: a new run, or the base.
//!
//! A job proceeds from the least key, in proportion to what flushes add. A step changes no visible item, so it fails if
//! it would change the partition's sums.

use super::{Flush, Run, RunState, Stack, lookup::stored_bytes};
use crate::background::IoClass;
use crate::space::{Access, DecodeError, Extent};
use crate::tree::TreeLayout;
use crate::tree::change::Change;
use crate::tree::compare::KeyRange;
use crate::tree::cursor::Cursor;
use crate::tree::pages::TreeError;
use crate::tree::read::RangeHint;
use crate::tree::remove::remove;
use crate::{memtable, mutants};
use evenkeel_host::{Disk, Runtime};
use std::{ops::Range, rc::Rc};

/// A compaction moves this multiple of what a flush adds. A higher one leaves fewer runs, and makes flushes less even.
const SPEED: u64 = 3;
/// The same for a fold. It rewrites about four times what it moves, and the file must hold both copies until the commit.
const FOLD_SPEED: u64 = 2;
/// A purge moves at most this many steps.
const PURGE_STEPS: u64 = 8;

/// The next step of a compaction or fold.
pub(super) struct Job {
    inputs: Range<usize>,
    is_fold: bool,
    /// The weight to move.
    pub budget: u64,
}

impl Stack {
    /// Starts a fold if `folds`, and the compactions that are due.
    pub(super) fn start_jobs(&mut self, layout: TreeLayout, folds: bool) {
        let limits = layout.limits.runs;
        if folds {
            self.runs.iter_mut().for_each(|run| run.state = RunState::Folding);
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
                group.iter_mut().for_each(|run| run.state = RunState::Draining);
            }
        }
    }

    /// The steps that are due after a flush has added this weight, oldest inputs first.
    pub(super) fn jobs(&self, layout: TreeLayout, added: u64) -> Vec<Job> {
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
            let budget = (speed * added).max(limits.step_bytes).saturating_mul(urgency);
            jobs.push(Job { inputs, is_fold: state == RunState::Folding, budget });
        }
        jobs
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
        if item_bytes.saturating_sub(stack.sums().bytes) > share_of(item_bytes) {
            return Ok(true);
        }
        let mut run_bytes = 0;
        for run in &stack.runs {
            run_bytes += stored_bytes(self.pages, Some(run.root)).await?;
        }
        Ok(run_bytes >= share_of(base_bytes))
    }

    /// Takes a step of each job.
    pub(super) async fn advance_jobs(
        &mut self,
        stack: &mut Stack,
        added: u64,
        on_change_flushed: &dyn Fn(),
    ) -> Result<(), TreeError> {
        // A step shifts the runs above it.
        for job in stack.jobs(self.layout, added).iter().rev() {
            if self.budget.is_spent() {
                break;
            }
            let queue = self.pages.background();
            let mut all = KeyRange { lower: Vec::new(), upper: None };
            let is_done =
                queue.run_as(IoClass::Fold, self.step(stack, job, &mut all, on_change_flushed)).await?;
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
            let job = Job { inputs: 0..stack.runs.len(), is_fold: true, budget };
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
        on_change_flushed: &dyn Fn(),
    ) -> Result<bool, TreeError> {
        let sums = stack.sums();
        let inputs = stack.runs[job.inputs.clone()].to_vec();
        let tier = inputs[0].tier.saturating_add(1);
        let output = stack.runs[..job.inputs.start].last().copied();
        let output = output.filter(|run| (run.state, run.tier) == (RunState::Filling, tier));
        let mut target = if job.is_fold { stack.base } else { output.map(|run| run.root) };
        let mut source = Source {
            cursor: Cursor::of_runs(&self.read_ahead(Access::Scan), inputs.iter().map(|run| run.root)),
            next: Some(range.lower.clone()),
            taken: vec![None; inputs.len()],
            output_weight: output.map_or(0, |run| run.weight),
            // A compaction writes about what it moves, but a fold may rewrite a leaf per change.
            entries_max: if job.is_fold { self.budget.chunk_changes() } else { u64::MAX },
        };
        let chunk_weight = self.layout.limits.runs.step_bytes.min(self.budget.chunk_weight());
        while source.next.is_some() && source.taken_weight() < job.budget && !self.budget.is_spent() {
            let mut entries = memtable::Pinned::default();
            let until = job.budget.min(source.taken_weight() + chunk_weight);
            while source.next.is_some() && source.taken_weight() < until && entries.len() < source.entries_max
            {
                source.take_window(job, range.upper.as_deref(), &mut entries).await?;
                self.pace.yield_if_due().await;
            }
            let before = self.batch.allocated_bytes();
            target = self.merge_into(target, !job.is_fold, entries, on_change_flushed).await?;
            self.budget.spend(self.batch.allocated_bytes() - before);
        }
        if !(job.is_fold && self.pages.mutant_enabled(mutants::FOLD_INTERRUPTED)) {
            range.upper = source.next.or(range.upper.take());
        }
        let layout = TreeLayout { is_run: true, ..self.layout };
        let mut left = Vec::new();
        for (run, taken) in inputs.iter().zip(source.taken) {
            let root = match taken {
                Some(_) => remove(self.pages, self.batch, layout, &run.root, range).await?,
                None => Some(run.root),
            };
            left.extend(root.map(|root| Run {
                root,
                weight: run.weight.saturating_sub(taken.unwrap_or(0)),
                ..*run
            }));
        }
        self.batch.make_readable().await?;
        let is_done = left.is_empty();
        match target {
            _ if job.is_fold => stack.base = target,
            Some(root) => {
                left.insert(0, Run { root, weight: source.output_weight, tier, state: RunState::Filling })
            }
            None => {}
        }
        stack.runs.splice(job.inputs.start - usize::from(output.is_some())..job.inputs.end, left);
        if stack.sums() != sums {
            let Extent { first_block: block, blocks } = inputs[0].root.page.extent;
            let fault =
                DecodeError { what: "content hash of merged runs", at: 0, found: stack.sums().hash as u64 };
            return Err(TreeError::Malformed { block, blocks, fault });
        }
        Ok(is_done)
    }
}

/// The inputs of a step.
struct Source<D: Disk, R: Runtime> {
    cursor: Cursor<D, R>,
    /// Where the next window begins; `None` at the end of the range.
    next: Option<Vec<u8>>,
    /// The weight taken from each input, if any.
    taken: Vec<Option<u64>>,
    output_weight: u64,
    /// The most entries that are merged at once.
    entries_max: u64,
}

impl<D: Disk, R: Runtime> Source<D, R> {
    fn taken_weight(&self) -> u64 {
        self.taken.iter().flatten().sum()
    }

    /// Adds one entry per key of the next window, until the budget is spent.
    async fn take_window(
        &mut self,
        job: &Job,
        upper: Option<&[u8]>,
        entries: &mut memtable::Pinned,
    ) -> Result<(), TreeError> {
        let Some(lower) = &self.next.take() else { return Ok(()) };
        let bytes = job.budget.saturating_sub(self.taken_weight());
        let wanted = RangeHint { lower, upper, reverse: false, items: u64::MAX, bytes };
        self.cursor.seek(wanted).await?;
        let mut buffer = Vec::new();
        for versions in self.cursor.versions(wanted)?.chunk_by(|one, other| one.key == other.key) {
            let oldest = &versions[0];
            let newest = &versions[versions.len() - 1];
            if self.taken_weight() >= job.budget || entries.len() >= self.entries_max {
                self.next = Some(oldest.key.to_vec());
                return Ok(());
            }
            for version in versions {
                *self.taken[version.layer].get_or_insert(0) += version.change.weight(&version.key);
            }
            let change = Change { image: newest.change.image, replaced: oldest.change.replaced };
            if job.is_fold {
                entries.push(Rc::clone(&newest.key), change.image.map(Rc::from));
            } else if let Some(value) = change.encode(&mut buffer) {
                entries.push(Rc::clone(&newest.key), Some(value));
                self.output_weight += change.weight(&newest.key);
            }
        }
        self.next =
            self.cursor.upper().filter(|end| upper.is_none_or(|upper| *end < upper)).map(<[u8]>::to_vec);
        Ok(())
    }
}
