//! Divides a stream of items into leaves, and compresses those where it pays.
//!
//! A leaf takes whole blocks, so it should end just before a block does. Where that is depends on how well its items
//! compress, and finding out is the largest cost of a flush. The packer therefore *plans* a leaf with the ratio of the
//! previous ones, and tries again only if the result is too large or badly filled.
//!
//! *Cost* is the plain size of items in a leaf. All other sizes are stored sizes.

use super::{
    TreeLayout,
    compression::compress,
    leaf::{self, ITEM_OVERHEAD_BYTES},
    page::{KIND_LEAF, KIND_RUN_LEAF, PAGE_HEADER_BYTES, PageHeader},
};
use evenkeel_host::BLOCK_BYTES;
use std::mem;

/// The most that a leaf of more than [`FEW_ITEMS`] holds beside its largest. A cold get decompresses all of it.
const OTHERS_COST_MAX: usize = 32 * 1024;
/// A larger item is alone in its leaf, however well it compresses.
const SHARED_COST_MAX: usize = 96 * 1024;
/// A leaf of several items grows to at most this. The page file counts only gaps of this length as usable.
const BLOCKS_MAX: usize = 8;
/// A leaf grows beyond its usual size until it is this full.
const FILL_MIN: f64 = 0.8;
/// This many items of one size can always fill a leaf that well.
const FEW_ITEMS: usize = 5;
/// Items that compress worse than this are packed as if they were incompressible.
const RATIO_MAX: f64 = 0.875;
/// Plans expect a ratio that is worse by this factor, so that about nine in ten hold.
const MARGIN: f64 = 1.025;
/// A ratio within this factor of the expected one is noise, and is averaged. Any other replaces it.
const NOISE: f64 = 1.15;
const ATTEMPTS_MAX: usize = 4;
/// The most leaves in a row that are not tried, in a long sequence of incompressible ones.
const SKIPPED_LEAVES_MAX: u32 = 31;
/// Minimum bytes written per byte moved when compacting the buffer.
const PASSED_TO_MOVED: usize = 8;

/// The items of the next leaves.
pub(super) struct Packer {
    layout: TreeLayout,
    /// What encryption takes of each leaf.
    trailer_bytes: usize,
    items: Items,
    /// The next leaf is planned once the items have this cost.
    awaited_cost: usize,
    /// Stored bytes per cost of the recent leaves; `None` before the first attempt to compress.
    ratio: Option<f64>,
    /// Attempts in a row that have found incompressible items, and the leaves to skip before the next.
    failures: u32,
    skipped_leaves: u32,
    /// Reused buffers: the two forms of an attempt, and the blocks of the best one.
    plain: Vec<u8>,
    compressed: Vec<u8>,
    page: Vec<u8>,
}

/// A leaf of the first items.
#[derive(Clone, Copy, Debug, Default)]
struct Plan {
    count: usize,
    cost: usize,
    /// The cost of its largest item.
    largest: usize,
    blocks: usize,
    /// Whether more items might have given a better one.
    lacks_items: bool,
}

impl Plan {
    fn is_denser_than(&self, other: &Plan) -> bool {
        other.count == 0 || self.cost * other.blocks > other.cost * self.blocks
    }

    /// Whether dividing it would give leaves that may be badly filled.
    fn has_few_items(&self) -> bool {
        self.cost < FEW_ITEMS * self.largest + self.largest / 2
    }

    fn is_filled(&self, ratio: f64) -> bool {
        self.cost as f64 * ratio >= FILL_MIN * (self.blocks * BLOCK_BYTES) as f64
    }
}

impl Packer {
    pub(super) fn new(layout: TreeLayout, trailer_bytes: usize) -> Self {
        // The first leaf may turn out to hold the most that any does.
        let awaited_cost = layout.limits.compressed_leaf_bytes.map_or(0, |_| OTHERS_COST_MAX * 3 / 2);
        Packer {
            layout,
            trailer_bytes,
            items: Items::default(),
            awaited_cost,
            ratio: None,
            failures: 0,
            skipped_leaves: 0,
            plain: Vec::new(),
            compressed: Vec::new(),
            page: Vec::new(),
        }
    }

    /// Adds an item. `write_value` appends its value.
    pub(super) fn push(&mut self, key: &[u8], write_value: impl FnOnce(&mut Vec<u8>)) {
        self.items.push(key, write_value);
    }

    pub(super) fn item(&self, index: usize) -> (&[u8], &[u8]) {
        self.items.item(index)
    }

    pub(super) fn drop_first(&mut self, count: usize) {
        self.items.drop_first(count);
    }

    /// The cost of the buffered items.
    pub(super) fn cost(&self) -> usize {
        self.items.cost
    }

    /// The cost of a full leaf of the usual size.
    pub(super) fn leaf_cost(&self) -> usize {
        let ratio = planned(self.ratio);
        (((self.usual_blocks(ratio) * BLOCK_BYTES) as f64 / ratio) as usize).min(OTHERS_COST_MAX)
    }

    /// The blocks of the leaf that was packed last.
    pub(super) fn page(&self) -> &[u8] {
        &self.page
    }

    /// Packs a leaf if enough items for another would remain. Returns the number of its items.
    pub(super) fn pack_if_full(&mut self) -> Option<usize> {
        if self.items.cost < self.awaited_cost || self.items.spans.len() < 2 {
            return None;
        }
        let plan = self.plan(planned(self.ratio), usize::MAX, 0);
        let needed = plan.cost + plan.cost.min(OTHERS_COST_MAX);
        if plan.lacks_items || self.items.cost < needed {
            self.awaited_cost = needed.max(self.items.cost + self.items.cost / 4);
            return None;
        }
        let count = self.pack(false);
        self.awaited_cost = 2 * self.leaf_cost();
        Some(count)
    }

    /// Packs a leaf when no more items follow. Returns the number of its items.
    pub(super) fn pack_rest(&mut self) -> usize {
        self.pack(true)
    }

    fn pack(&mut self, is_closing: bool) -> usize {
        let mut ratio = self.ratio;
        let mut count_max = usize::MAX;
        let mut best = Plan::default();
        let mut best_fill = 0.0;
        let mut blocks_min = 0;
        for attempt in 1..=ATTEMPTS_MAX {
            // A plain leaf's size is known, so that plan cannot fail.
            let expected = if attempt == ATTEMPTS_MAX && best.count == 0 { 1.0 } else { planned(ratio) };
            let plan = self.plan(expected, count_max, blocks_min);
            let plan = if is_closing { self.balance_rest(plan, expected, count_max) } else { plan };
            if plan.count == best.count {
                break;
            }
            self.encode(plan.count);
            let compressed_bytes = self.compress(&plan, expected);
            let is_guess = ratio.is_none();
            ratio = compressed_bytes.map(|bytes| bytes as f64 / plan.cost as f64);
            let plain_blocks = self.blocks(self.plain.len());
            let compressed_bytes = compressed_bytes.filter(|&bytes| self.blocks(bytes) < plain_blocks);
            let leaf =
                Plan { blocks: compressed_bytes.map_or(plain_blocks, |bytes| self.blocks(bytes)), ..plan };
            let fill =
                compressed_bytes.unwrap_or(self.plain.len()) as f64 / (leaf.blocks * BLOCK_BYTES) as f64;
            // Among a few large items the ratio is hard to predict, and another block is no loss.
            let blocks_max = if leaf.has_few_items() { BLOCKS_MAX } else { 0 }.max(plan.blocks);
            if leaf.blocks > blocks_max && leaf.count > 1 {
                count_max = leaf.count - 1;
                continue;
            }
            let is_last = is_closing && leaf.cost == self.items.cost;
            if fill > best_fill || is_last {
                best = leaf;
                best_fill = fill;
                self.keep(compressed_bytes, leaf.blocks);
            }
            if is_last || ratio.is_none() || fill >= FILL_MIN && !is_guess {
                break;
            }
            // Where items differ, a shorter leaf has yet another ratio. A longer one averages them.
            blocks_min = if leaf.blocks > plan.blocks { leaf.blocks.min(BLOCKS_MAX) } else { blocks_min };
        }
        best.count
    }

    /// The smallest well-filled leaf of at least the usual size, or else the densest that the limits allow.
    fn plan(&self, ratio: f64, count_max: usize, blocks_min: usize) -> Plan {
        let mut best = Plan::default();
        let mut last = Plan::default();
        let blocks_min = blocks_min.max(self.usual_blocks(ratio));
        for next in self.leaves(ratio).take(count_max) {
            if last.count > 0 && next.blocks > last.blocks.max(blocks_min) {
                if last.is_filled(ratio) {
                    return last;
                }
                best = if last.is_denser_than(&best) { last } else { best };
            }
            last = next;
        }
        best = if last.is_denser_than(&best) { last } else { best };
        Plan { lacks_items: last.count == self.items.spans.len(), ..best }
    }

    /// Changes a plan so that no nearly empty leaf remains at the end.
    fn balance_rest(&self, full: Plan, ratio: f64, count_max: usize) -> Plan {
        let total = self.items.cost;
        let leaves = || self.leaves(ratio).take(count_max);
        let all = leaves().find(|leaf| leaf.cost == total);
        if let Some(all) = all.filter(Plan::has_few_items) {
            return all;
        }
        if total >= 2 * full.cost || total == full.cost {
            return full;
        }
        let with_rest = |first: &Plan| first.blocks + self.planned_blocks(total - first.cost, ratio);
        // Halves have space for new items, so they are preferred unless they take more blocks.
        let half = leaves().find(|leaf| 2 * leaf.cost >= total);
        let first = half.filter(|half| with_rest(half) <= with_rest(&full)).unwrap_or(full);
        let Some(mut all) = all else { return first };
        if ratio < 1.0 {
            // These items are often a full leaf that is being rewritten, so a second attempt is worth the risk.
            all.blocks = self.planned_blocks(total, ratio / NOISE);
        }
        if all.blocks <= full.blocks + 1 && all.blocks < with_rest(&half.unwrap_or(full)) {
            all
        } else {
            first
        }
    }

    /// The leaves of one item, of two, and so on, as far as the limits allow.
    fn leaves(&self, ratio: f64) -> impl Iterator<Item = Plan> {
        let mut cost = 0;
        let mut largest = 0;
        let blocks_max = BLOCKS_MAX.max(self.usual_blocks(ratio));
        self.items.spans.iter().enumerate().map_while(move |(index, span)| {
            let own = span.cost();
            cost += own;
            largest = own.max(largest);
            let blocks = self.planned_blocks(cost, ratio);
            let are_few = index < FEW_ITEMS && cost <= SHARED_COST_MAX;
            let is_small = largest <= SHARED_COST_MAX && cost - largest <= OTHERS_COST_MAX;
            let may_share = blocks <= blocks_max && (are_few || is_small);
            (index == 0 || may_share).then_some(Plan {
                count: index + 1,
                cost,
                largest,
                blocks,
                lacks_items: false,
            })
        })
    }

    fn usual_blocks(&self, ratio: f64) -> usize {
        let limits = &self.layout.limits;
        match limits.compressed_leaf_bytes {
            Some(bytes) if ratio < 1.0 => bytes / BLOCK_BYTES,
            _ => limits.leaf_bytes / BLOCK_BYTES,
        }
    }

    fn planned_blocks(&self, cost: usize, ratio: f64) -> usize {
        // A measured ratio includes the headers.
        self.blocks(if ratio < 1.0 { (cost as f64 * ratio) as usize + 1 } else { PAGE_HEADER_BYTES + cost })
    }

    fn blocks(&self, bytes: usize) -> usize {
        (bytes + self.trailer_bytes).div_ceil(BLOCK_BYTES)
    }

    fn encode(&mut self, count: usize) {
        let kind = if self.layout.is_run { KIND_RUN_LEAF } else { KIND_LEAF };
        let header = PageHeader { partition: self.layout.partition, level: 0 };
        leaf::encode(&mut self.plain, kind, header, (0..count).map(|index| self.items.item(index)));
    }

    /// Compresses the encoded leaf and returns its size, unless that is not worth trying.
    fn compress(&mut self, plan: &Plan, expected: f64) -> Option<usize> {
        self.layout.limits.compressed_leaf_bytes?;
        // A few small items before a large one, or at the end, save no block and say nothing about the others.
        if self.blocks(self.plain.len()) == 1 && (plan.cost < BLOCK_BYTES / 2 || plan.cost == self.items.cost)
        {
            return None;
        }
        // One large item says little about the next, and LZ4 passes quickly over long incompressible stretches.
        let is_large = |span: &Span| span.image_bytes > 2 * BLOCK_BYTES;
        if expected >= 1.0 && self.skipped_leaves > 0 && !self.items.spans[..plan.count].iter().any(is_large)
        {
            self.skipped_leaves -= 1;
            return None;
        }
        let bytes = compress(&self.plain, &mut self.compressed);
        let ratio = bytes as f64 / plan.cost as f64;
        let similar = self.ratio.filter(|&recent| is_near(ratio, recent));
        self.ratio = Some(similar.map_or(ratio, |recent| (3.0 * recent + ratio) / 4.0));
        self.failures = if ratio > RATIO_MAX { self.failures.saturating_add(1) } else { 0 };
        self.skipped_leaves = self.failures.saturating_sub(1).saturating_pow(2).min(SKIPPED_LEAVES_MAX);
        Some(bytes)
    }

    /// Makes the attempt the leaf to write.
    fn keep(&mut self, compressed_bytes: Option<usize>, blocks: usize) {
        match compressed_bytes {
            Some(bytes) => self.compressed[..bytes].clone_into(&mut self.page),
            None => mem::swap(&mut self.page, &mut self.plain),
        }
        self.page.resize(blocks * BLOCK_BYTES, 0);
    }
}

/// The ratio to plan with; 1 for a plain leaf.
fn planned(measured: Option<f64>) -> f64 {
    measured.filter(|ratio| *ratio <= RATIO_MAX).map_or(1.0, |ratio| ratio * MARGIN)
}

fn is_near(one: f64, other: f64) -> bool {
    one.max(other) <= NOISE * one.min(other)
}

/// Items for the next leaves.
#[derive(Default)]
struct Items {
    bytes: Vec<u8>,
    spans: Vec<Span>,
    cost: usize,
}

impl Items {
    fn push(&mut self, key: &[u8], write_value: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        self.bytes.extend(key);
        write_value(&mut self.bytes);
        let span = Span { start, key_bytes: key.len(), image_bytes: self.bytes.len() - start - key.len() };
        self.spans.push(span);
        self.cost += span.cost();
    }

    fn item(&self, index: usize) -> (&[u8], &[u8]) {
        let Span { start, key_bytes, image_bytes } = self.spans[index];
        self.bytes[start..start + key_bytes + image_bytes].split_at(key_bytes)
    }

    /// Drops the first items. Compacts the buffer only when that is cheap relative to the bytes written: on some CPUs,
    /// moving bytes by about a page is ten times slower than copying.
    fn drop_first(&mut self, count: usize) {
        for span in self.spans.drain(..count) {
            self.cost -= span.cost();
        }
        let passed = self.spans.first().map_or(self.bytes.len(), |span| span.start);
        if passed >= PASSED_TO_MOVED * (self.bytes.len() - passed) {
            self.bytes.drain(..passed);
            for span in &mut self.spans {
                span.start -= passed;
            }
        }
    }
}

/// Where an item's key, and then its image, are in the buffer.
#[derive(Clone, Copy)]
struct Span {
    start: usize,
    key_bytes: usize,
    image_bytes: usize,
}

impl Span {
    fn cost(&self) -> usize {
        ITEM_OVERHEAD_BYTES + self.key_bytes + self.image_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Limits;
    use evenkeel_model::PartitionId;

    #[test]
    fn a_leaf_is_larger_if_two_would_take_more_blocks() {
        let is_one = |leaf_blocks: usize, blocks: usize| {
            let limits = Limits { leaf_bytes: leaf_blocks * BLOCK_BYTES, ..Limits::SMALL };
            let mut packer = Packer::new(TreeLayout { partition: PartitionId(1), limits, is_run: false }, 0);
            let count = blocks * 39;
            for key in 0..count {
                packer.push(&key.to_be_bytes(), |value| value.extend([0; 86]));
            }
            packer.pack_rest() == count
        };
        let largest = |leaf_blocks| (1..2 * leaf_blocks).filter(|blocks| is_one(leaf_blocks, *blocks)).max();
        assert_eq!([1, 2, 4].map(largest), [Some(1), Some(3), Some(5)]);
    }
}
