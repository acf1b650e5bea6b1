//! Sorted runs in front of a partition's base tree, so that a sparse flush does not rewrite a leaf per change.
//!
//! A run is a tree of [changes](super::change). While a partition has runs, its root page is a *stack*: an inner page
//! without keys, whose children are the base and then the runs, oldest first. After each child reference follow:
//!
//! ```text
//! bytes  field
//!     1  height
//!     1  state: 0 base, 1 idle, 2 filling, 3 draining, 4 folding; plus 128 if the run has blind entries
//!     1  tier
//!     8  weight
//! ```
//!
//! `flush` writes runs, and `compaction` merges them with each other and folds them into the base. Each flush does a
//! share of that work and leaves a complete stack, so nothing has to be resumed after a crash.

mod budget;
mod compaction;
mod flush;
mod garbage;
mod lookup;
mod progress;
mod relocation;
mod replaced;

pub(crate) use budget::RewriteBudget;
pub(crate) use flush::Flush;
pub(crate) use garbage::{Garbage, garbage};

use super::inner;
use super::inner::{BLIND_STACK_LEVEL, STACK_LEVEL, Sums};
use super::page::PageHeader;
use super::pages::{TreeError, inner_page};
use super::subtree::Subtree;
use crate::{
    bytes::u64_at,
    engine::Counts,
    space::{Batch, DecodeError, PageKind, Pages, RootReference, SpaceError},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;

const BLIND_FLAG: u8 = 0x80;

/// When runs are written and merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunLimits {
    /// A smaller base gets no runs.
    pub base_bytes_min: u64,
    /// Nor does one below this multiple of the flushed bytes, or a shard below this multiple of its memtable budget.
    pub size_ratio_min: u64,
    /// Changes go straight into a leaf of the base if their stored size is this share of what that writes. Its inverse is
    /// about how often a run's entry is written until it is folded.
    pub dense_percent: u64,
    /// Runs of one tier that are merged into one of the next.
    pub fan_in: usize,
    /// A fold starts when the runs take this share of the base's space, or delete this share of its data.
    pub fold_percent: u64,
    /// The changes that are held in memory at a time, and the least that a compaction moves per flush.
    pub step_bytes: u64,
    /// A base with fewer items gets no blind runs, because a sample of their keys would be too small.
    pub blind_items_min: u64,
    /// A blind flush reads the replaced image for one put in this many.
    pub sample_interval: usize,
}

impl RunLimits {
    /// The limits of a node.
    pub const DEFAULT: RunLimits = RunLimits {
        base_bytes_min: 4 << 20,
        size_ratio_min: 8,
        dense_percent: 12,
        fan_in: 8,
        fold_percent: 25,
        step_bytes: 2 << 20,
        blind_items_min: 50_000,
        sample_interval: 128,
    };
    /// For tests: even a tree of one leaf gets runs, compactions and folds.
    pub const EAGER: RunLimits = RunLimits {
        base_bytes_min: 0,
        size_ratio_min: 0,
        dense_percent: 150,
        fan_in: 2,
        fold_percent: 150,
        step_bytes: 2048,
        blind_items_min: 0,
        sample_interval: 3,
    };
}

/// The layers of a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Stack {
    pub base: Option<RootReference>,
    /// Oldest first.
    pub runs: Vec<Run>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub root: RootReference,
    /// The sum of its changes' weights; an estimate after a split.
    pub weight: u64,
    /// The compactions that its changes have passed.
    pub tier: u8,
    pub state: RunState,
    /// Whether it may have blind entries.
    pub is_blind: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunState {
    Idle = 1,
    /// The output of a compaction. Its inputs follow it in the stack, and have only greater keys.
    Filling = 2,
    /// An input of a compaction.
    Draining = 3,
    /// An input of a fold. These are the oldest runs.
    Folding = 4,
}

impl Stack {
    pub async fn read<D: Disk, R: Runtime>(
        pages: &Pages<D, R>,
        root: Option<RootReference>,
    ) -> Result<Stack, TreeError> {
        let Some(root) = root.filter(RootReference::has_runs) else {
            return Ok(Stack { base: root, runs: Vec::new() });
        };
        let page = inner_page(pages, root.page).await?;
        let mut stack = Stack::default();
        let view = page.view()?;
        for (at, layer) in Subtree::of_root(&root).below(&view).into_iter().enumerate() {
            let root = layer.root();
            let fields = view.extra(at);
            let state = match fields[1] & !BLIND_FLAG {
                0 if at == 0 => {
                    stack.base = Some(root);
                    continue;
                }
                1 => RunState::Idle,
                2 => RunState::Filling,
                3 => RunState::Draining,
                4 => RunState::Folding,
                other => {
                    return Err(page.0.malformed(DecodeError {
                        what: "state of a run",
                        at,
                        found: other.into(),
                    }));
                }
            };
            let is_blind = fields[1] & BLIND_FLAG != 0;
            stack.runs.push(Run { root, weight: u64_at(fields, 3), tier: fields[2], state, is_blind });
        }
        Ok(stack)
    }

    /// Returns the partition's root, which is the base's if there are no runs.
    pub async fn write<D: Disk, R: Runtime>(
        &self,
        batch: &mut Batch<D, R>,
        partition: PartitionId,
    ) -> Result<Option<RootReference>, SpaceError> {
        if self.runs.is_empty() {
            return Ok(self.base);
        }
        let entry = |root: &RootReference, state: u8, tier: u8, weight: u64| {
            (
                Subtree::of_root(root).child,
                [&[root.height as u8, state, tier][..], &weight.to_le_bytes()].concat(),
            )
        };
        let runs = self.runs.iter().map(|run| {
            let flag = if run.is_blind { BLIND_FLAG } else { 0 };
            entry(&run.root, run.state as u8 | flag, run.tier, run.weight)
        });
        let layers: Vec<_> = self.base.iter().map(|base| entry(base, 0, 0, 0)).chain(runs).collect();
        let level = if self.runs.iter().any(|run| run.is_blind) { BLIND_STACK_LEVEL } else { STACK_LEVEL };
        let header = PageHeader { partition, level };
        let page = inner::encode(header, layers.iter().map(|(child, fields)| (&[][..], *child, &fields[..])));
        let page = batch.write(&page, PageKind::Inner).await?;
        let key_id = self.roots().map(|root| root.key_id).fold(batch.key_id(), u32::min);
        Ok(Some(Subtree::unbounded(inner::Child { page, sums: self.sums(), key_id }, level.into()).root()))
    }

    /// The trees, oldest first.
    pub fn roots(&self) -> impl DoubleEndedIterator<Item = &RootReference> {
        self.base.iter().chain(self.runs.iter().map(|run| &run.root))
    }

    /// The sums of the visible items, apart from the errors of blind entries.
    fn sums(&self) -> Sums {
        self.roots().map(|root| Subtree::of_root(root).child.sums).fold(Sums::default(), Sums::plus)
    }
}

impl RootReference {
    /// Whether the root page lists a base and its runs.
    pub fn has_runs(&self) -> bool {
        self.height >= u32::from(BLIND_STACK_LEVEL)
    }

    /// Whether its sums are those of the visible items. Otherwise the counts are estimates, and the hash is not comparable.
    pub fn is_exact(&self) -> bool {
        self.height != u32::from(BLIND_STACK_LEVEL)
    }

    /// The sum of the hashes of the visible rows; `None` with blind runs.
    pub fn content_hash(&self) -> Option<u128> {
        self.is_exact().then_some(self.hash_sum)
    }

    /// The number and size of the visible items. An estimate never claims that there are none.
    pub fn counts(&self) -> Counts {
        let least = i64::from(!self.is_exact());
        let at_least = |sum: u64| sum.cast_signed().max(least).cast_unsigned();
        Counts { items: at_least(self.item_count), bytes: at_least(self.item_bytes) }
    }
}

/// The number of runs under a partition's root.
pub(crate) async fn run_count<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: RootReference,
) -> Result<usize, TreeError> {
    Ok(Stack::read(pages, Some(root)).await?.runs.len())
}
