//! Block sets stored as coalesced extents, and their encoding.
//!
//! [`ExtentSet`] is the set; `FreeMap` indexes one by extent size for allocation.

use super::{
    Extent,
    codec::{DecodeError, Reader, put_varint, varint_bytes},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// Extents that a checkpoint commit handles between two chances to yield.
pub(super) const EXTENTS_PER_STEP: usize = 32;

/// A set of blocks, kept as extents that do not touch each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExtentSet {
    /// First block and number of blocks.
    extents: BTreeMap<u64, u64>,
    blocks: u64,
}

impl ExtentSet {
    pub fn new() -> Self {
        ExtentSet::default()
    }

    pub fn blocks(&self) -> u64 {
        self.blocks
    }

    pub fn extent_count(&self) -> usize {
        self.extents.len()
    }

    pub fn is_empty(&self) -> bool {
        self.extents.is_empty()
    }

    /// The extents in order, as ranges of blocks.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.extents.iter().map(|(&first, &blocks)| first..first + blocks)
    }

    /// The extents that start at block `from` or later.
    pub(super) fn iter_from(&self, from: u64) -> impl Iterator<Item = Range<u64>> {
        self.extents.range(from..).map(|(&first, &blocks)| first..first + blocks)
    }

    /// Splits the set into small ones, freeing its memory gradually.
    pub(super) fn into_steps(self) -> impl Iterator<Item = ExtentSet> {
        let mut rest = self.extents.into_iter();
        std::iter::from_fn(move || {
            let extents: BTreeMap<u64, u64> = rest.by_ref().take(EXTENTS_PER_STEP).collect();
            (!extents.is_empty()).then(|| ExtentSet { blocks: extents.values().sum(), extents })
        })
    }

    /// Appends the number of extents, then for each its distance from the end of the previous one and its length.
    ///
    /// One call encodes a few extents from block `from`, at first 0, and returns where to continue if there may be
    /// more.
    pub(super) fn encode_step(&self, from: u64, bytes: &mut Vec<u8>) -> Option<u64> {
        if from == 0 {
            put_varint(bytes, self.extents.len() as u64);
        }
        let mut end = from;
        for (&first, &blocks) in self.extents.range(from..).take(EXTENTS_PER_STEP) {
            put_varint(bytes, first - end);
            put_varint(bytes, blocks);
            end = first + blocks;
        }
        (end > from).then_some(end)
    }

    #[cfg(test)]
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        std::iter::successors(Some(0), |&from| self.encode_step(from, bytes)).for_each(drop);
    }

    pub fn first(&self) -> Option<Range<u64>> {
        self.iter().next()
    }

    pub fn last(&self) -> Option<Range<u64>> {
        self.extents.last_key_value().map(|(&first, &blocks)| first..first + blocks)
    }

    /// Whether all of `range` is in the set.
    pub fn contains(&self, range: &Range<u64>) -> bool {
        self.extent_at(range.start).is_some_and(|extent| extent.end >= range.end)
    }

    /// Whether any block of `range` is in the set.
    pub fn overlaps(&self, range: &Range<u64>) -> bool {
        let before = self.extents.range(..range.end).next_back();
        before.is_some_and(|(&first, &blocks)| first + blocks > range.start)
    }

    /// The last part of `range` that is in the set.
    pub(super) fn last_within(&self, range: &Range<u64>) -> Option<Range<u64>> {
        let (&first, &blocks) = self.extents.range(..range.end).next_back()?;
        Some(first.max(range.start)..(first + blocks).min(range.end)).filter(|part| !part.is_empty())
    }

    /// The extent that contains a block.
    pub(super) fn extent_at(&self, block: u64) -> Option<Range<u64>> {
        let (&first, &blocks) = self.extents.range(..=block).next_back()?;
        (block < first + blocks).then_some(first..first + blocks)
    }

    /// Adds blocks, and returns the extent that now contains them.
    ///
    /// # Panics
    /// If any of them is in the set already: a block cannot become free twice.
    pub fn insert(&mut self, range: Range<u64>) -> Range<u64> {
        self.join(range).0
    }

    /// Like [`insert`](Self::insert), but also returns the neighbouring extents that were coalesced.
    fn join(&mut self, range: Range<u64>) -> (Range<u64>, Option<u64>, Option<u64>) {
        assert!(range.start < range.end, "a run has blocks");
        let mut joined = range.clone();
        let mut before = None;
        let mut after = None;
        if let Some((&first, &blocks)) = self.extents.range(..range.end).next_back() {
            assert!(first + blocks <= range.start, "blocks {range:?} are in the set already");
            if first + blocks == range.start {
                joined.start = first;
                before = Some(blocks);
            }
        }
        if let Some(&blocks) = self.extents.get(&range.end) {
            self.extents.remove(&range.end);
            joined.end += blocks;
            after = Some(blocks);
        }
        self.blocks += range.end - range.start;
        self.extents.insert(joined.start, joined.end - joined.start);
        (joined, before, after)
    }

    /// Takes blocks out of the extent that contains them.
    ///
    /// # Panics
    /// If any of them is not in the set.
    pub fn remove(&mut self, range: Range<u64>) {
        let extent =
            self.extent_at(range.start).filter(|extent| extent.end >= range.end && range.start < range.end);
        let extent = extent.unwrap_or_else(|| panic!("blocks {range:?} are not in the set"));
        self.extents.remove(&extent.start);
        if extent.start < range.start {
            self.extents.insert(extent.start, range.start - extent.start);
        }
        if range.end < extent.end {
            self.extents.insert(range.end, extent.end - range.end);
        }
        self.blocks -= range.end - range.start;
    }
}

impl From<Extent> for Range<u64> {
    fn from(extent: Extent) -> Range<u64> {
        extent.first_block..extent.first_block + u64::from(extent.blocks)
    }
}

/// Extents of up to this many blocks have a size class each; above it each class covers a power of two.
const EXACT_CLASSES: u64 = 16;
const CLASSES: usize = EXACT_CLASSES as usize + (u64::BITS - EXACT_CLASSES.ilog2()) as usize;

/// Free blocks, searchable by the number needed.
#[derive(Clone, Debug)]
pub(super) struct FreeMap {
    set: ExtentSet,
    /// First blocks of the extents of each size class.
    classes: [BTreeSet<u64>; CLASSES],
    /// Blocks in the extents of each size class.
    class_blocks: [u64; CLASSES],
}

fn class(blocks: u64) -> usize {
    if blocks <= EXACT_CLASSES {
        (blocks - 1) as usize
    } else {
        (EXACT_CLASSES + u64::from(blocks.ilog2() - EXACT_CLASSES.ilog2())) as usize
    }
}

/// The lowest class whose extents all have at least `blocks`.
fn class_of_at_least(blocks: u64) -> usize {
    if blocks > 1 { class(blocks - 1) + 1 } else { 0 }
}

impl FreeMap {
    pub(super) fn new(set: ExtentSet) -> Self {
        let mut classes = [const { Vec::new() }; CLASSES];
        let mut class_blocks = [0; CLASSES];
        for extent in set.iter() {
            classes[class(extent.end - extent.start)].push(extent.start);
            class_blocks[class(extent.end - extent.start)] += extent.end - extent.start;
        }
        FreeMap { set, classes: classes.map(|firsts| firsts.into_iter().collect()), class_blocks }
    }

    pub(super) fn set(&self) -> &ExtentSet {
        &self.set
    }

    pub(super) fn insert(&mut self, range: Range<u64>) {
        let (joined, before, after) = self.set.join(range.clone());
        if let Some(blocks) = before {
            self.unlist(joined.start..joined.start + blocks);
        }
        if let Some(blocks) = after {
            self.unlist(range.end..range.end + blocks);
        }
        self.list(joined);
    }

    fn list(&mut self, extent: Range<u64>) {
        let blocks = extent.end - extent.start;
        self.classes[class(blocks)].insert(extent.start);
        self.class_blocks[class(blocks)] += blocks;
    }

    fn unlist(&mut self, extent: Range<u64>) {
        let blocks = extent.end - extent.start;
        self.classes[class(blocks)].remove(&extent.start);
        self.class_blocks[class(blocks)] -= blocks;
    }

    /// The blocks in the size classes whose extents all have at least `blocks`.
    pub(super) fn blocks_in_extents_of(&self, blocks: u64) -> u64 {
        self.set.blocks - self.class_blocks[..class_of_at_least(blocks)].iter().sum::<u64>()
    }

    /// Whether a size class whose extents all have at least `blocks` is occupied.
    pub(super) fn surely_fits(&self, blocks: u64) -> bool {
        self.blocks_in_extents_of(blocks) > 0
    }

    /// Takes out a whole extent of at least `blocks`: the first one in the smallest class that has one.
    pub(super) fn take(&mut self, blocks: u64) -> Option<Range<u64>> {
        let lowest = class(blocks);
        // A class that covers several sizes may hold extents that are too short.
        let fits = |first: &&u64| self.set.extents[*first] >= blocks;
        let in_lowest = self.classes[lowest].iter().find(fits).copied();
        let above = || self.classes[lowest + 1..].iter().find_map(|class| class.first().copied());
        let first = in_lowest.or_else(above)?;
        let extent = first..first + self.set.extents[&first];
        self.remove(extent.clone());
        Some(extent)
    }

    /// One of the longest extents in the size classes whose extents all have less than `blocks`.
    pub(super) fn longest_below(&self, blocks: u64) -> Option<Range<u64>> {
        let first = *self.classes[..class(blocks)].iter().rev().find_map(BTreeSet::first)?;
        Some(first..first + self.set.extents[&first])
    }

    /// Takes out between `min` and `max` adjacent blocks, from one of the longest extents.
    pub(super) fn take_long(&mut self, min: u64, max: u64) -> Option<Range<u64>> {
        let first = *self.classes.iter().rev().find_map(BTreeSet::first)?;
        let blocks = self.set.extents[&first].min(max);
        if blocks < min {
            return None;
        }
        self.remove(first..first + blocks);
        Some(first..first + blocks)
    }

    pub(super) fn remove(&mut self, range: Range<u64>) {
        let extent = self.set.extent_at(range.start).expect("only blocks of the map are removed");
        self.unlist(extent.clone());
        for rest in
            [extent.start..range.start, range.end..extent.end].into_iter().filter(|rest| !rest.is_empty())
        {
            self.list(rest);
        }
        self.set.remove(range);
    }
}

/// Upper bound on the encoding of `extents` extents in a file of `blocks_total`.
pub(super) fn encoded_bytes_max(extents: usize, blocks_total: u64) -> usize {
    varint_bytes(extents as u64) + extents * 2 * varint_bytes(blocks_total)
}

/// Reads what [`ExtentSet::encode_step`] wrote; all extents must lie in `within`.
pub(super) fn decode_set(reader: &mut Reader<'_>, within: Range<u64>) -> Result<ExtentSet, DecodeError> {
    let count = reader.varint("number of free extents")?;
    let mut extents = Vec::new();
    let mut blocks_of_all = 0;
    let mut end = 0u64;
    for index in 0..count {
        let gap = reader.varint("distance of a free extent")?;
        let blocks = reader.varint("length of a free extent")?;
        let first = end.checked_add(gap).filter(|first| *first >= within.start && (index == 0 || gap > 0));
        let first = first.ok_or_else(|| reader.fault("distance of a free extent", gap))?;
        let extent_end = first.checked_add(blocks).filter(|end| blocks > 0 && *end <= within.end);
        end = extent_end.ok_or_else(|| reader.fault("length of a free extent", blocks))?;
        extents.push((first, blocks));
        blocks_of_all += blocks;
    }
    // The extents are sorted and not adjacent, so the map can be bulk-built.
    Ok(ExtentSet { extents: extents.into_iter().collect(), blocks: blocks_of_all })
}
