//! A partition's memtable: the changes applied since its last flush, in key order.
//!
//! One *active* generation takes writes, above a few immutable *frozen* ones. Newer generations shadow older ones, and
//! all shadow the tree. A delete leaves a tombstone if any lower layer may hold the key.
//!
//! Pinning freezes the active generation and shares the frozen ones, so a snapshot is free until items change. A flush
//! reads the pinned generations and removes them once they are in the tree. When a frozen generation is no longer
//! shared, the active one is folded into it, a few items per write, to amortise the cost.
//!
//! A split yields two memtables that share all generations, each clipped to its key range and charged half of the
//! shared memory.
//!
//! The memtable is unaware of slots, the WAL, budgets and the tree's contents.

mod deleted_ranges;
mod generation;
mod key;
mod merge;
mod skips;

pub(crate) use generation::{MemtableEntry, entry_bytes};

use crate::{engine::Counts, error::TooManyFrozen, key_bounds::KeyBounds, limits::FROZEN_GENERATIONS_MAX};
use evenkeel_model::Slot;
use generation::Generation;
use merge::Merge;
use skips::Skips;
use std::rc::Rc;

/// Items folded with each applied change. More than one, so that folding ends.
const FOLDED_PER_CHANGE: usize = 4;
/// Fold steps performed by a pin that would otherwise be rejected.
const FOLDS_PER_PIN: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Memtable {
    active: Generation,
    /// Oldest first. Without a tree, the oldest has no tombstones.
    frozen: Vec<Layer>,
    /// Whether there is a tree below.
    has_tree: bool,
    /// How many splits the tree has gone through.
    tree_splits: u32,
    /// Keys outside this range in the frozen generations and the tree belong to other partitions.
    bounds: KeyBounds,
    skips: Skips,
}

/// A frozen generation.
#[derive(Clone, Debug)]
struct Layer {
    generation: Rc<Generation>,
    /// Number of splits it has been through. If nonzero it is shared, and nothing may be folded into it.
    splits: u32,
}

/// One memtable's share of a total: halved for each split.
fn part(total: u64, splits: u32) -> u64 {
    total >> splits.min(u64::BITS - 1)
}

impl Memtable {
    /// The newest entry for `key`. `None` means that the tree must be consulted.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&MemtableEntry> {
        self.newest_first().find_map(|generation| generation.get(key))
    }

    fn newest_first(&self) -> impl Iterator<Item = &Generation> {
        std::iter::once(&self.active).chain(self.frozen.iter().rev().map(|layer| &*layer.generation))
    }

    /// Memory that a change of `key` would free. Frozen entries stay.
    pub(crate) fn replaceable_bytes(&self, key: &[u8]) -> u64 {
        self.active.get(key).map_or(0, |held| entry_bytes(key, held.as_deref()))
    }

    /// Whether a delete leaves a tombstone.
    pub(crate) fn keeps_tombstones(&self) -> bool {
        self.has_tree || !self.frozen.is_empty()
    }

    /// Makes `image` the entry of `key`.
    pub(crate) fn change(&mut self, key: Rc<[u8]>, image: MemtableEntry) {
        let keeps = image.is_some() || self.keeps_tombstones();
        let before =
            if keeps { self.active.insert(Rc::clone(&key), image.clone()) } else { self.active.remove(&key) };
        let below = || self.frozen.iter().rev().find_map(|layer| layer.generation.get(&key));
        let known = before.as_ref().or_else(below);
        let change = Counts::change(&key, known, image.as_ref(), self.has_tree);
        self.active.count(change);
        self.fold();
    }

    /// This memtable's key range.
    pub(crate) fn bounds(&self) -> &KeyBounds {
        &self.bounds
    }

    /// The entries in a range, forwards or backwards, including tombstones. The range must be within the
    /// [bounds](Self::bounds).
    pub(crate) fn range<'a>(
        &'a self,
        lower: &'a [u8],
        upper: Option<&'a [u8]>,
        reverse: bool,
    ) -> impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)> {
        Merge::new(self.newest_first().filter_map(|generation| generation.slice(lower, upper)), reverse)
    }

    /// Takes a snapshot of the state applied up to `slot`. With too many frozen generations, each call does some
    /// folding, so retries eventually succeed even without writes.
    pub(crate) fn pin(&mut self, slot: Slot) -> Result<Pinned, TooManyFrozen> {
        for _ in 0..FOLDS_PER_PIN {
            if self.own_frozen() < FROZEN_GENERATIONS_MAX {
                break;
            }
            self.fold();
        }
        if !self.active.is_empty() {
            if self.own_frozen() >= FROZEN_GENERATIONS_MAX {
                return Err(TooManyFrozen { max: FROZEN_GENERATIONS_MAX });
            }
            self.freeze();
        }
        let generations = self.frozen.iter().map(|layer| Rc::clone(&layer.generation)).collect();
        Ok(Pinned { generations, slot, bounds: self.bounds.clone() })
    }

    /// Like [`pin`](Self::pin) without a limit, for a memtable that is about to be discarded.
    pub(crate) fn retire(&mut self) -> Pinned {
        self.freeze();
        let generations = self.frozen.iter().map(|layer| Rc::clone(&layer.generation)).collect();
        Pinned { generations, ..Pinned::default() }
    }

    /// Number of frozen generations not shared with another memtable.
    fn own_frozen(&self) -> usize {
        self.frozen.iter().filter(|layer| layer.splits == 0).count()
    }

    fn freeze(&mut self) {
        let generation = Rc::new(std::mem::take(&mut self.active));
        self.frozen.push(Layer { generation, splits: 0 });
    }

    /// Splits at `key` into two memtables that share the current generations and the tree.
    pub(crate) fn split(mut self, key: &[u8]) -> [Memtable; 2] {
        if !self.active.is_empty() {
            self.freeze();
        }
        for layer in &mut self.frozen {
            layer.splits += 1;
        }
        self.bounds.split(key).map(|bounds| Memtable {
            active: Generation::default(),
            frozen: self.frozen.clone(),
            has_tree: self.has_tree,
            tree_splits: self.tree_splits + 1,
            bounds,
            skips: Skips::default(),
        })
    }

    /// Whether the generations of `pinned` are this memtable's oldest.
    pub(crate) fn holds(&self, pinned: &Pinned) -> bool {
        let same = |(ours, theirs): (&Layer, &Rc<Generation>)| Rc::ptr_eq(&ours.generation, theirs);
        let count = pinned.generations.len();
        count <= self.frozen.len() && self.frozen.iter().zip(&pinned.generations).all(same)
    }

    /// The unflushed part of an earlier snapshot.
    pub(crate) fn unflushed(&self, mut pinned: Pinned) -> Pinned {
        let is_own =
            |theirs: &Rc<Generation>| self.frozen.iter().any(|ours| Rc::ptr_eq(&ours.generation, theirs));
        pinned.generations.retain(is_own);
        pinned
    }

    /// Removes the flushed generations of `pinned`, which still holds their memory.
    pub(crate) fn flushed(&mut self, pinned: &Pinned) {
        assert!(self.holds(pinned), "a flush takes the oldest generations");
        self.frozen.drain(..pinned.generations.len());
        self.has_tree = true;
        self.skips.reset();
    }

    /// The work that reads have wasted since the last flush.
    pub(crate) fn skips(&self) -> &Skips {
        &self.skips
    }

    /// Whether reads have skipped enough tombstones to justify a flush.
    pub(crate) fn slows_reads(&self) -> bool {
        self.skips.justify_flush(self.len())
    }

    /// Records that there is now a tree below.
    pub(crate) fn set_has_tree(&mut self) {
        self.has_tree = true;
    }

    /// Records that nothing is shared with another memtable any more.
    pub(crate) fn unshare(&mut self) {
        assert_eq!(self.own_frozen(), self.frozen.len(), "the shared generations have been flushed");
        self.tree_splits = 0;
        self.bounds = KeyBounds::default();
    }

    /// Number of items and tombstones.
    pub(crate) fn len(&self) -> u64 {
        self.total(|generation| generation.len() as u64)
    }

    /// Memory that the generations take, as budgets count it.
    pub(crate) fn bytes(&self) -> u64 {
        self.total(Generation::bytes)
    }

    fn total(&self, of: impl Fn(&Generation) -> u64) -> u64 {
        let frozen = self.frozen.iter().map(|layer| part(of(&layer.generation), layer.splits));
        of(&self.active) + frozen.sum::<u64>()
    }

    /// Combined counts of memtable and tree. An estimate while it is unknown whether a key is in the tree, or the tree
    /// is shared.
    pub(crate) fn counts_over(&self, tree: Counts) -> Counts {
        let share =
            Counts { items: part(tree.items, self.tree_splits), bytes: part(tree.bytes, self.tree_splits) };
        let over = |counts, layer: &Layer| layer.generation.counts_over(counts, layer.splits);
        self.active.counts_over(self.frozen.iter().fold(share, over), 0)
    }

    /// Whether it certainly shows no item over a tree that has none.
    pub(crate) fn adds_no_items(&self) -> bool {
        let frozen = self.frozen.iter().map(|layer| layer.generation.added_items_max());
        self.active.added_items_max() + frozen.sum::<i64>() <= 0
    }

    /// Moves a few items into the newest frozen generation, unless it is shared.
    fn fold(&mut self) {
        let bottom = self.frozen.len() == 1 && !self.has_tree;
        let own = self.frozen.last_mut().filter(|layer| layer.splits == 0);
        let Some(below) = own.and_then(|layer| Rc::get_mut(&mut layer.generation)) else { return };
        for _ in 0..FOLDED_PER_CHANGE {
            let Some((key, image)) = self.active.pop_first() else { break };
            match image {
                None if bottom => below.remove(&key),
                image => below.insert(key, image),
            };
        }
        if self.active.is_empty() {
            below.take_counts(&self.active);
            let below = self.frozen.pop().expect("a frozen memtable exists");
            self.active = Rc::into_inner(below.generation).expect("there is no other reference");
        }
    }
}

/// An immutable memtable snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pinned {
    generations: Vec<Rc<Generation>>,
    slot: Slot,
    bounds: KeyBounds,
}

impl Pinned {
    /// The last slot applied to it.
    pub(crate) fn slot(&self) -> Slot {
        self.slot
    }

    /// The keys that belong to it.
    pub(crate) fn bounds(&self) -> &KeyBounds {
        &self.bounds
    }

    /// Number of changes. A key with changes in several generations counts once for each.
    pub(crate) fn len(&self) -> u64 {
        self.generations.iter().map(|generation| generation.len() as u64).sum()
    }

    /// The memory of its generations.
    pub(crate) fn bytes(&self) -> u64 {
        self.generations.iter().map(|generation| generation.bytes()).sum()
    }

    /// Whether the state has no changes.
    pub(crate) fn is_empty(&self) -> bool {
        self.generations.is_empty()
    }

    /// Releases the generations that have other owners.
    pub(crate) fn release_shared(&mut self) {
        self.generations.retain(|generation| Rc::strong_count(generation) == 1);
    }

    /// Frees unshared memory, one entry per iteration, since a large snapshot takes long.
    pub(crate) fn free(self) -> impl Iterator<Item = ()> {
        self.generations.into_iter().filter_map(Rc::into_inner).flat_map(Generation::free)
    }

    /// The entries in a range in key order, including tombstones, clipped to this partition.
    pub(crate) fn range<'a>(
        &'a self,
        lower: &'a [u8],
        upper: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)> {
        let (lower, upper) = self.bounds.within(lower, upper);
        let generations = self.generations.iter().rev();
        Merge::new(generations.filter_map(|generation| generation.slice(lower, upper)), false)
    }
}

#[cfg(test)]
mod tests;
