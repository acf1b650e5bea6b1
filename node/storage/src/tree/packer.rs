//! Divides a stream of items into leaves, and compresses those where it pays.
//!
//! A compressed leaf is filled to its stored size, which the previous leaf's ratio predicts.

use super::{
    TreeLayout,
    compression::compress,
    leaf::{self, ITEM_OVERHEAD_BYTES},
    page::{KIND_LEAF, KIND_RUN_LEAF, PAGE_HEADER_BYTES, PageHeader, room},
};
use evenkeel_host::BLOCK_BYTES;

/// The most that a compressed leaf of several items holds. A cold get decompresses all of it.
const PLAIN_BYTES_MAX: usize = 32 * 1024;
/// Compression must add 1/N to what a leaf holds, and so must another attempt to fill it.
const GAIN_PART: usize = 10;
/// Predictions leave 1/N of a leaf free, so that most hold.
const MARGIN_PART: usize = 100;
const ATTEMPTS_MAX: usize = 4;
/// Leaves that are not tried after an incompressible one.
const SKIPPED_LEAVES: u32 = 15;
/// Minimum bytes written per byte moved when compacting the buffer.
const PASSED_TO_MOVED: usize = 8;

/// The items of the next leaves.
pub(super) struct Packer {
    layout: TreeLayout,
    /// What encryption takes of each leaf.
    trailer_bytes: usize,
    items: Items,
    /// The cost of the items that are expected to fill a leaf; `None` before the first attempt to compress.
    capacity: Option<usize>,
    is_compressing: bool,
    skipped_leaves: u32,
}

impl Packer {
    pub(super) fn new(layout: TreeLayout, trailer_bytes: usize) -> Self {
        let items = Items::default();
        Packer { layout, trailer_bytes, items, capacity: None, is_compressing: false, skipped_leaves: 0 }
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) {
        self.items.push(key, value);
    }

    pub(super) fn item(&self, index: usize) -> (&[u8], &[u8]) {
        self.items.item(index)
    }

    pub(super) fn drop_first(&mut self, count: usize) {
        self.items.drop_first(count);
    }

    /// The plain size of the buffered items.
    pub(super) fn cost(&self) -> usize {
        self.items.cost
    }

    /// The plain size of a full leaf.
    pub(super) fn leaf_cost(&self) -> usize {
        self.capacity.filter(|_| self.is_compressing).unwrap_or(self.plain_bytes())
    }

    /// Whether a leaf can be filled, and another would remain.
    pub(super) fn is_full(&self) -> bool {
        let is_unknown = self.layout.limits.compressed_leaf_bytes.is_some() && self.capacity.is_none();
        let cost = if is_unknown { PLAIN_BYTES_MAX } else { self.leaf_cost() };
        self.items.cost >= 2 * cost && self.items.places.len() > 1
    }

    /// The blocks of the next leaf, and the number of its items.
    pub(super) fn next_leaf(&mut self) -> (Vec<u8>, usize) {
        let stored_bytes = self.layout.limits.compressed_leaf_bytes.filter(|_| self.skipped_leaves == 0);
        self.skipped_leaves = self.skipped_leaves.saturating_sub(1);
        let is_tiny = self.items.cost <= room(BLOCK_BYTES - self.trailer_bytes);
        let Some(stored_bytes) = stored_bytes.filter(|_| !is_tiny) else { return self.plain_leaf() };
        let filled = self.filled_leaf(stored_bytes);
        self.is_compressing = filled.is_some();
        filled.unwrap_or_else(|| {
            // The items are incompressible, or too large to fill such a leaf.
            let (plain, count) = self.plain_leaf();
            let compressed = self.padded(compress(&plain));
            if compressed.len() < plain.len() {
                return (compressed, count);
            }
            self.skipped_leaves = SKIPPED_LEAVES;
            (plain, count)
        })
    }

    fn plain_bytes(&self) -> usize {
        self.layout.limits.leaf_bytes - self.trailer_bytes
    }

    fn plain_leaf(&self) -> (Vec<u8>, usize) {
        let count = self.items.first_of_cost(match self.items.cost {
            cost if cost >= 2 * self.plain_bytes() => room(self.plain_bytes()),
            cost if is_halved(cost, self.plain_bytes()) => cost / 2,
            cost => cost,
        });
        (self.encode(count), count)
    }

    /// A compressed leaf of at most `stored_bytes`; `None` if a plain one would be about as dense.
    fn filled_leaf(&mut self, stored_bytes: usize) -> Option<(Vec<u8>, usize)> {
        let (bytes_max, total) = (stored_bytes - self.trailer_bytes, self.items.cost);
        let mut capacity = *self.capacity.get_or_insert(PLAIN_BYTES_MAX.min(2 * stored_bytes));
        let (mut count_max, mut best) = (self.items.places.len(), None::<(Vec<u8>, usize)>);
        for _ in 0..ATTEMPTS_MAX {
            let may_all_fit = count_max == self.items.places.len()
                && total <= PLAIN_BYTES_MAX.min(capacity + capacity / GAIN_PART);
            let cost = if may_all_fit { total } else { capacity.min(total / 2) };
            let count = self.items.first_of_cost(cost).min(count_max);
            let (cost, best_count) =
                (self.items.cost_of_first(count), best.as_ref().map_or(0, |best| best.1));
            if count <= best_count + best_count / GAIN_PART || cost > PLAIN_BYTES_MAX {
                break;
            }
            let compressed = compress(&self.encode(count));
            capacity = PLAIN_BYTES_MAX.min(cost * (bytes_max - bytes_max / MARGIN_PART) / compressed.len());
            self.capacity = Some(capacity);
            if capacity < stored_bytes + stored_bytes / GAIN_PART {
                break;
            }
            match compressed.len() <= bytes_max {
                true => best = Some((self.padded(compressed), count)),
                false => count_max = count - 1,
            }
        }
        best.filter(|(stored, count)| total < 2 * capacity || self.items.cost_of_first(*count) > stored.len())
    }

    fn encode(&self, count: usize) -> Vec<u8> {
        let kind = if self.layout.is_run { KIND_RUN_LEAF } else { KIND_LEAF };
        let header = PageHeader { partition: self.layout.partition, level: 0 };
        leaf::encode(kind, header, (0..count).map(|index| self.items.item(index)))
    }

    fn padded(&self, mut compressed: Vec<u8>) -> Vec<u8> {
        compressed.resize((compressed.len() + self.trailer_bytes).next_multiple_of(BLOCK_BYTES), 0);
        compressed
    }
}

/// Items for the next leaves.
#[derive(Default)]
struct Items {
    bytes: Vec<u8>,
    /// Start of each item in `bytes`, and the lengths of its key and image.
    places: Vec<(usize, usize, usize)>,
    cost: usize,
}

impl Items {
    fn push(&mut self, key: &[u8], image: &[u8]) {
        self.places.push((self.bytes.len(), key.len(), image.len()));
        self.bytes.extend(key);
        self.bytes.extend(image);
        self.cost += item_cost(key.len(), image.len());
    }

    fn item(&self, index: usize) -> (&[u8], &[u8]) {
        let (at, key_bytes, image_bytes) = self.places[index];
        self.bytes[at..at + key_bytes + image_bytes].split_at(key_bytes)
    }

    /// Number of items from the front that cost at most `cost` together; at least one.
    fn first_of_cost(&self, cost: usize) -> usize {
        let mut sum = 0;
        let over = self.places.iter().position(|&(_, key_bytes, image_bytes)| {
            sum += item_cost(key_bytes, image_bytes);
            sum > cost
        });
        over.unwrap_or(self.places.len()).max(1)
    }

    fn cost_of_first(&self, count: usize) -> usize {
        self.places[..count]
            .iter()
            .map(|&(_, key_bytes, image_bytes)| item_cost(key_bytes, image_bytes))
            .sum()
    }

    /// Drops the first items. Compacts the buffer only when that is cheap relative to the bytes written: on some CPUs,
    /// moving bytes by about a page is ten times slower than copying.
    fn drop_first(&mut self, count: usize) {
        for (_, key_bytes, image_bytes) in self.places.drain(..count) {
            self.cost -= item_cost(key_bytes, image_bytes);
        }
        let passed = self.places.first().map_or(self.bytes.len(), |&(at, ..)| at);
        if passed >= PASSED_TO_MOVED * (self.bytes.len() - passed) {
            self.bytes.drain(..passed);
            self.places.iter_mut().for_each(|(at, ..)| *at -= passed);
        }
    }
}

/// Whether the remaining buffered items, of total `cost`, are split over two leaves. One leaf may be 50% oversize if
/// that saves a block.
fn is_halved(cost: usize, leaf_bytes: usize) -> bool {
    let blocks = |cost: usize| (PAGE_HEADER_BYTES + cost).div_ceil(BLOCK_BYTES);
    let is_one_better = cost <= room(leaf_bytes + leaf_bytes / 2) && blocks(cost) < 2 * blocks(cost / 2);
    cost > room(leaf_bytes) && !is_one_better
}

fn item_cost(key_bytes: usize, image_bytes: usize) -> usize {
    ITEM_OVERHEAD_BYTES + key_bytes + image_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_is_larger_if_two_would_take_more_blocks() {
        let is_one = |leaf_blocks: usize, blocks: usize| {
            !is_halved(blocks * BLOCK_BYTES - 100, leaf_blocks * BLOCK_BYTES)
        };
        let largest = |leaf_blocks| (1..2 * leaf_blocks).filter(|blocks| is_one(leaf_blocks, *blocks)).max();
        assert_eq!([1, 2, 4].map(largest), [Some(1), Some(3), Some(5)]);
    }
}
