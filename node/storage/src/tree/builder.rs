//! Builds a tree from left to right out of items and whole subtrees in key order.
//!
//! Each level buffers up to two pages of entries and writes full pages. On closing it splits the remainder in half,
//! unless one larger leaf [takes less room](is_halved). Pages are thus at least half full, except the last of a run. If
//! that would be less than a [quarter](UNDERFULL_PART) full, the next subtree is [not taken as a
//! whole](Builder::can_take): its first page is merged with the remainder.
//!
//! A separator can be nearly as long as an inner page. Pages then grow to preserve the [fan-out](FANOUT_MIN) and a
//! logarithmic height.

use super::{
    Limits,
    inner::{self, CHILD_OVERHEAD_BYTES, Child, Sums},
    leaf::{self, ITEM_OVERHEAD_BYTES},
    page::{PAGE_HEADER_BYTES, PageHeader, common_bytes},
};
use crate::{
    encryption::TRAILER_BYTES,
    space::{Batch, PageKind, RootReference, SpaceError},
};
use evenkeel_host::{BLOCK_BYTES, BURST_BYTES, Disk, Runtime};
use evenkeel_model::{
    PartitionId,
    item::{is_system_row, stored_item_bytes},
    limits::ENCODED_KEY_BYTES_MAX,
};

/// A page less than 1/N full is merged with the next.
const UNDERFULL_PART: usize = 4;
/// Minimum bytes written per byte moved when compacting the buffer.
const PASSED_TO_MOVED: usize = 8;
/// A full inner page has at least this many children, however long their separators are.
const FANOUT_MIN: usize = 8;

const _: () = assert!(FANOUT_MIN / UNDERFULL_PART >= 2, "each level has fewer pages than the one below");
const _: () = assert!(
    PAGE_HEADER_BYTES + FANOUT_MIN * (CHILD_OVERHEAD_BYTES + ENCODED_KEY_BYTES_MAX) <= BURST_BYTES,
    "an inner page with the longest separators is one device write"
);

/// An unchanged subtree: a page, and the range of keys that it covers.
#[derive(Clone, Debug)]
pub(super) struct Subtree {
    pub(super) child: Child,
    /// Levels of pages below the page.
    pub(super) level: usize,
    /// The lower bound of its keys, inclusive; empty if there is none.
    pub(super) lower: Vec<u8>,
    /// The upper bound of its keys, exclusive; `None` if there is none.
    pub(super) upper: Option<Vec<u8>>,
}

impl Subtree {
    /// A whole tree.
    pub(super) fn of_root(root: &RootReference) -> Self {
        let sums = Sums { items: root.item_count, bytes: root.item_bytes, hash: root.content_hash };
        let child = Child { page: root.page, sums, key_id: root.key_id };
        Subtree { child, level: root.height as usize, lower: Vec::new(), upper: None }
    }

    /// Whether this subtree's range ends after `key`.
    pub(super) fn ends_behind(&self, key: &[u8]) -> bool {
        self.upper.as_deref().is_none_or(|upper| key < upper)
    }

    /// The trees below an inner page, in order.
    pub(super) fn below(&self, page: &inner::InnerView<'_>) -> Vec<Subtree> {
        let bound = |index| if index < page.count() { page.separator(index) } else { self.upper.clone() };
        let each = |index| Subtree {
            child: page.child(index),
            level: self.level - 1,
            lower: page.separator(index).unwrap_or_else(|| self.lower.clone()),
            upper: bound(index + 1),
        };
        (0..page.count()).map(each).collect()
    }

    /// The reference to this subtree as a tree of its own.
    pub(super) fn root(self) -> RootReference {
        let Child { page, sums, key_id } = self.child;
        RootReference {
            page,
            key_id,
            height: u32::try_from(self.level).expect("trees are shallow"),
            item_count: sums.items,
            item_bytes: sums.bytes,
            content_hash: sums.hash,
        }
    }
}

/// The left boundary of the next page.
enum LeftBound {
    Nothing,
    /// The greatest key so far.
    Key(Vec<u8>),
    /// A key that is greater than all keys so far, and not greater than the next one.
    Separator(Vec<u8>),
}

/// A tree being built.
pub(super) struct Builder<'a, D: Disk, R: Runtime> {
    batch: &'a mut Batch<D, R>,
    partition: PartitionId,
    limits: Limits,
    leaf: Items,
    left: LeftBound,
    /// Children for the pages of level 1, of level 2, and so on.
    inner: Vec<Children>,
}

/// Items for the next leaves.
#[derive(Default)]
struct Items {
    bytes: Vec<u8>,
    /// Start of each item in `bytes`, and the lengths of its key and image.
    places: Vec<(usize, usize, usize)>,
    cost: usize,
}

/// Children for the next inner pages.
struct Children {
    list: Vec<(Vec<u8>, Child)>,
    cost: usize,
    /// The most that one child counts towards a full page.
    child_cost_max: usize,
    /// Whether pages have been written.
    has_written: bool,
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

    fn sums(&self, count: usize) -> Sums {
        (0..count).fold(Sums::default(), |sums, index| {
            let (key, image) = self.item(index);
            sums.plus(sums_of(key, image))
        })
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

/// Usable bytes in a page of this size.
fn room(page_bytes: usize) -> usize {
    page_bytes - PAGE_HEADER_BYTES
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

/// An item's contribution to the subtree sums. Its hash covers key and stored image, which are identical on all
/// replicas. System rows are hashed but not counted as items.
pub(super) fn sums_of(key: &[u8], image: &[u8]) -> Sums {
    let hash = super::item_hash(key, image);
    Sums { items: u64::from(!is_system_row(image)), bytes: stored_item_bytes(image), hash }
}

impl Children {
    fn new(limits: Limits) -> Self {
        let child_cost_max = room(limits.inner_bytes) / FANOUT_MIN;
        Children { list: Vec::new(), cost: 0, child_cost_max, has_written: false }
    }

    fn cost_of(&self, separator: &[u8]) -> usize {
        (CHILD_OVERHEAD_BYTES + separator.len()).min(self.child_cost_max)
    }

    fn push(&mut self, separator: Vec<u8>, child: Child) {
        self.cost += self.cost_of(&separator);
        self.list.push((separator, child));
    }

    fn first_of_cost(&self, cost: usize) -> usize {
        let mut sum = 0;
        let over = self.list.iter().position(|(separator, _)| {
            sum += self.cost_of(separator);
            sum > cost
        });
        over.unwrap_or(self.list.len()).max(1)
    }
}

impl<'a, D: Disk, R: Runtime> Builder<'a, D, R> {
    pub(super) fn new(batch: &'a mut Batch<D, R>, partition: PartitionId, mut limits: Limits) -> Self {
        if batch.key_id() != 0 {
            limits.leaf_bytes -= TRAILER_BYTES;
            limits.inner_bytes -= TRAILER_BYTES;
        }
        let leaf = Items::default();
        Builder { batch, partition, limits, leaf, left: LeftBound::Nothing, inner: Vec::new() }
    }

    /// The batch that the pages go into.
    pub(super) fn batch(&mut self) -> &mut Batch<D, R> {
        self.batch
    }

    /// Appends an item.
    pub(super) async fn add(&mut self, key: &[u8], image: &[u8]) -> Result<(), SpaceError> {
        self.leaf.push(key, image);
        while self.leaf.cost >= 2 * self.limits.leaf_bytes && self.leaf.places.len() > 1 {
            let count = self.leaf.first_of_cost(room(self.limits.leaf_bytes));
            self.write_leaf(count).await?;
        }
        Ok(())
    }

    /// Whether a subtree with its page at `level` can be added unchanged, without leaving a nearly empty
    /// page before it.
    pub(super) fn can_take(&self, level: usize) -> bool {
        let mut carried = 0;
        (0..=level).all(|level| {
            let (cost, full) = match level {
                0 => (self.leaf.cost, self.limits.leaf_bytes),
                _ => (self.inner.get(level - 1).map_or(0, |children| children.cost), self.limits.inner_bytes),
            };
            let cost = cost + carried;
            carried = if cost > 0 { CHILD_OVERHEAD_BYTES } else { 0 };
            cost == 0 || cost >= full / UNDERFULL_PART
        })
    }

    /// Appends an unchanged subtree.
    pub(super) async fn take(&mut self, subtree: Subtree) -> Result<(), SpaceError> {
        for level in 0..=subtree.level {
            self.close(level).await?;
        }
        let separator = match &self.left {
            LeftBound::Nothing => Vec::new(),
            LeftBound::Key(_) | LeftBound::Separator(_) => subtree.lower,
        };
        // Nothing follows a subtree without an upper bound.
        self.left = subtree.upper.map_or(LeftBound::Nothing, LeftBound::Separator);
        self.push_child(subtree.level, separator, subtree.child).await
    }

    async fn push_child(&mut self, level: usize, separator: Vec<u8>, child: Child) -> Result<(), SpaceError> {
        if self.inner.len() <= level {
            self.inner.resize_with(level + 1, || Children::new(self.limits));
        }
        self.inner[level].push(separator, child);
        // A page written here may fill the level above, and so on.
        for level in level..self.inner.len() {
            while self.inner[level].cost >= 2 * self.limits.inner_bytes {
                let count = self.inner[level].first_of_cost(room(self.limits.inner_bytes));
                let (separator, child) = self.write_inner(level, count).await?;
                if self.inner.len() == level + 1 {
                    self.inner.push(Children::new(self.limits));
                }
                self.inner[level + 1].push(separator, child);
            }
        }
        Ok(())
    }

    /// Writes everything gathered for pages of `level`.
    async fn close(&mut self, level: usize) -> Result<(), SpaceError> {
        if level == 0 {
            while !self.leaf.places.is_empty() {
                let halves = self.leaf.places.len() > 1 && is_halved(self.leaf.cost, self.limits.leaf_bytes);
                let cost = if halves { self.leaf.cost / 2 } else { self.leaf.cost };
                let count = self.leaf.first_of_cost(cost);
                self.write_leaf(count).await?;
            }
            return Ok(());
        }
        let at = level - 1;
        while self.inner.get(at).is_some_and(|children| !children.list.is_empty()) {
            let children = &self.inner[at];
            let halves = children.cost > room(self.limits.inner_bytes) && children.list.len() > 1;
            let count = children.first_of_cost(if halves { children.cost / 2 } else { children.cost });
            let (separator, child) = self.write_inner(at, count).await?;
            self.push_child(level, separator, child).await?;
        }
        Ok(())
    }

    /// Writes a leaf with the first `count` items gathered.
    async fn write_leaf(&mut self, count: usize) -> Result<(), SpaceError> {
        let header = PageHeader { partition: self.partition, level: 0 };
        let page = leaf::encode(header, (0..count).map(|index| self.leaf.item(index)));
        let page = self.batch.write(&page, PageKind::Leaf).await?;
        let child = Child { page, sums: self.leaf.sums(count), key_id: self.batch.key_id() };
        let first = self.leaf.item(0).0;
        let separator = match &self.left {
            LeftBound::Nothing => Vec::new(),
            LeftBound::Key(last) => first[..=common_bytes(last, first)].to_vec(),
            LeftBound::Separator(separator) => separator.clone(),
        };
        self.left = LeftBound::Key(self.leaf.item(count - 1).0.to_vec());
        self.leaf.drop_first(count);
        self.push_child(0, separator, child).await
    }

    /// Writes an inner page with the first `count` children gathered at `at`.
    async fn write_inner(&mut self, at: usize, count: usize) -> Result<(Vec<u8>, Child), SpaceError> {
        let level = u8::try_from(at + 1).expect("trees are shallow");
        let header = PageHeader { partition: self.partition, level };
        let children = &mut self.inner[at];
        let list: Vec<(Vec<u8>, Child)> = children.list.drain(..count).collect();
        children.cost -= list.iter().map(|(separator, _)| children.cost_of(separator)).sum::<usize>();
        children.has_written = true;
        let page = inner::encode(header, list.iter().map(|(separator, child)| (&separator[..], *child)));
        let page = self.batch.write(&page, PageKind::Inner).await?;
        let sums = list.iter().fold(Sums::default(), |sums, (_, child)| sums.plus(child.sums));
        let key_id = list.iter().map(|(_, child)| child.key_id).fold(self.batch.key_id(), u32::min);
        let separator = list.into_iter().next().expect("there is at least one child").0;
        Ok((separator, Child { page, sums, key_id }))
    }

    /// Finishes the tree and returns its root; `None` if nothing was added.
    pub(super) async fn finish(mut self) -> Result<Option<RootReference>, SpaceError> {
        self.close(0).await?;
        let mut level = 0;
        while level < self.inner.len() {
            let is_empty = |children: &Children| children.list.is_empty() && !children.has_written;
            let alone = self.inner[level].list.len() == 1 && !self.inner[level].has_written;
            if alone && self.inner[level + 1..].iter().all(is_empty) {
                let (_, child) = self.inner[level].list[0].clone();
                let root = Subtree { child, level, lower: Vec::new(), upper: None }.root();
                return Ok(Some(root));
            }
            self.close(level + 1).await?;
            level += 1;
        }
        Ok(None)
    }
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
