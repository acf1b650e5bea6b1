//! Builds a tree from left to right out of items and whole subtrees in key order.
//!
//! Each level buffers up to two pages of entries and writes full pages. On closing it splits the remainder in half,
//! unless one larger leaf takes less space. Pages are thus at least half full, except the last of a run. If
//! that would be less than a [quarter](UNDERFULL_PART) full, the next subtree is [not taken as a
//! whole](Builder::can_take): its first page is merged with the remainder.
//!
//! A separator can be nearly as long as an inner page. Pages then grow to preserve the [fan-out](FANOUT_MIN) and a
//! logarithmic height.
//!
//! The order of keys is not asserted here, because many of them come from pages on disk. `verify` reports it as a fault.

use super::{
    Limits, TreeLayout,
    change::Change,
    filter,
    inner::{self, CHILD_OVERHEAD_BYTES, Child, Sums},
    packer::Packer,
    page::{PAGE_HEADER_BYTES, PageHeader, common_bytes, usable_bytes},
    subtree::Subtree,
};
use crate::{
    encryption::TRAILER_BYTES,
    mutants,
    space::{Batch, PageKind, RootReference, SpaceError},
};
use evenkeel_host::{BURST_BYTES, Disk, Runtime};
use evenkeel_model::{PartitionId, limits::ENCODED_KEY_BYTES_MAX};

/// A page less than 1/N full is merged with the next.
const UNDERFULL_PART: usize = 4;
/// A full inner page has at least this many children, however long their separators are.
const FANOUT_MIN: usize = 8;

const _: () = assert!(FANOUT_MIN / UNDERFULL_PART >= 2, "each level has fewer pages than the one below");
const _: () = assert!(
    PAGE_HEADER_BYTES + FANOUT_MIN * (CHILD_OVERHEAD_BYTES + ENCODED_KEY_BYTES_MAX) <= BURST_BYTES,
    "an inner page with the longest separators is one device write"
);

/// The left boundary of the next page.
enum LeftBound {
    Nothing,
    /// The greatest key so far.
    Key(Vec<u8>),
    /// A key that is greater than all keys so far, and not greater than the next one.
    Separator(Vec<u8>),
}

/// Every call must be given the same batch. Other trees can be written to it in between.
pub(super) struct Builder {
    partition: PartitionId,
    limits: Limits,
    is_run: bool,
    leaf: Packer,
    left: LeftBound,
    /// The bytes of the leaves that were written since the last unchanged subtree.
    adjacent_bytes: usize,
    /// Children for the pages of level 1, of level 2, and so on.
    inner: Vec<Children>,
}

/// An entry of an inner page.
struct Entry {
    separator: Vec<u8>,
    child: Child,
    filter: Vec<u8>,
}

/// Children for the next inner pages.
struct Children {
    list: Vec<Entry>,
    cost: usize,
    /// The most that one child counts towards a full page.
    child_cost_max: usize,
    /// Whether pages have been written.
    has_written: bool,
}

impl Children {
    fn new(limits: Limits) -> Self {
        let child_cost_max = usable_bytes(limits.inner_bytes) / FANOUT_MIN;
        Children { list: Vec::new(), cost: 0, child_cost_max, has_written: false }
    }

    fn cost_of(&self, entry: &Entry) -> usize {
        (CHILD_OVERHEAD_BYTES + entry.separator.len() + entry.filter.len()).min(self.child_cost_max)
    }

    fn push(&mut self, entry: Entry) {
        self.cost += self.cost_of(&entry);
        self.list.push(entry);
    }

    fn first_of_cost(&self, cost: usize) -> usize {
        let mut sum = 0;
        let over = self.list.iter().position(|entry| {
            sum += self.cost_of(entry);
            sum > cost
        });
        over.unwrap_or(self.list.len()).max(1)
    }
}

impl Builder {
    pub(super) fn new<D: Disk, R: Runtime>(batch: &Batch<D, R>, layout: TreeLayout) -> Self {
        let TreeLayout { partition, mut limits, is_run } = layout;
        let trailer_bytes = if batch.key_id() == 0 { 0 } else { TRAILER_BYTES };
        limits.inner_bytes -= trailer_bytes;
        let leaf = Packer::new(layout, trailer_bytes);
        Builder {
            partition,
            limits,
            is_run,
            leaf,
            left: LeftBound::Nothing,
            adjacent_bytes: 0,
            inner: Vec::new(),
        }
    }

    /// Appends an entry of a leaf.
    pub(super) async fn add<D: Disk, R: Runtime>(
        &mut self,
        batch: &mut Batch<D, R>,
        key: &[u8],
        change: Change<'_>,
    ) -> Result<(), SpaceError> {
        match change.image {
            _ if self.is_run => self.leaf.push(key, |value| change.encode(value)),
            Some(image) => self.leaf.push(key, |value| value.extend_from_slice(image)),
            None => return Ok(()),
        }
        while let Some(count) = self.leaf.pack_if_full() {
            self.write_leaf(batch, count).await?;
        }
        Ok(())
    }

    /// The plain size of the entries that are not written yet.
    pub(super) fn buffered_bytes(&self) -> u64 {
        self.leaf.cost() as u64
    }

    /// Whether a subtree with its page at `level` can be added unchanged, without leaving a nearly empty
    /// page before it.
    pub(super) fn can_take(&self, level: usize) -> bool {
        let mut carried = 0;
        (0..=level).all(|level| {
            let (cost, full) = match level {
                0 => (self.leaf.cost(), self.leaf.leaf_cost()),
                _ => (self.inner.get(level - 1).map_or(0, |children| children.cost), self.limits.inner_bytes),
            };
            let cost = cost + carried;
            carried = if cost > 0 { CHILD_OVERHEAD_BYTES } else { 0 };
            cost == 0 || cost >= full / UNDERFULL_PART
        })
    }

    /// Appends an unchanged subtree.
    pub(super) async fn take<D: Disk, R: Runtime>(
        &mut self,
        batch: &mut Batch<D, R>,
        subtree: Subtree,
    ) -> Result<(), SpaceError> {
        for level in 0..=subtree.level {
            self.close(batch, level).await?;
        }
        assert!(self.is_closed_through(subtree.level), "buffered entries would end up after greater keys");
        let separator = match &self.left {
            LeftBound::Nothing => Vec::new(),
            LeftBound::Key(_) | LeftBound::Separator(_) => subtree.lower,
        };
        self.adjacent_bytes = 0;
        // Nothing follows a subtree without an upper bound.
        self.left = subtree.upper.map_or(LeftBound::Nothing, LeftBound::Separator);
        self.push_child(
            batch,
            subtree.level,
            Entry { separator, child: subtree.child, filter: subtree.filter },
        )
        .await
    }

    async fn push_child<D: Disk, R: Runtime>(
        &mut self,
        batch: &mut Batch<D, R>,
        level: usize,
        entry: Entry,
    ) -> Result<(), SpaceError> {
        if self.inner.len() <= level {
            self.inner.resize_with(level + 1, || Children::new(self.limits));
        }
        self.inner[level].push(entry);
        // A page written here may fill the level above, and so on.
        for level in level..self.inner.len() {
            while self.inner[level].cost >= 2 * self.limits.inner_bytes {
                let count = self.inner[level].first_of_cost(usable_bytes(self.limits.inner_bytes));
                let entry = self.write_inner(batch, level, count).await?;
                if self.inner.len() == level + 1 {
                    self.inner.push(Children::new(self.limits));
                }
                self.inner[level + 1].push(entry);
            }
        }
        Ok(())
    }

    /// Writes everything gathered for pages of `level`.
    async fn close<D: Disk, R: Runtime>(
        &mut self,
        batch: &mut Batch<D, R>,
        level: usize,
    ) -> Result<(), SpaceError> {
        if level == 0 {
            while self.leaf.cost() > 0 {
                let count = self.leaf.pack_rest();
                self.write_leaf(batch, count).await?;
            }
            return Ok(());
        }
        let at = level - 1;
        while self.inner.get(at).is_some_and(|children| !children.list.is_empty()) {
            let children = &self.inner[at];
            let needs_two_pages =
                children.cost > usable_bytes(self.limits.inner_bytes) && children.list.len() > 1;
            let count =
                children.first_of_cost(if needs_two_pages { children.cost / 2 } else { children.cost });
            let entry = self.write_inner(batch, at, count).await?;
            self.push_child(batch, level, entry).await?;
        }
        Ok(())
    }

    /// Whether nothing is buffered for pages of `level` or below.
    fn is_closed_through(&self, level: usize) -> bool {
        self.leaf.cost() == 0 && self.inner.iter().take(level).all(|children| children.list.is_empty())
    }

    /// Writes the leaf that was just packed, which has the first `count` items.
    async fn write_leaf<D: Disk, R: Runtime>(
        &mut self,
        batch: &mut Batch<D, R>,
        count: usize,
    ) -> Result<(), SpaceError> {
        assert!(count > 0, "a reader rejects an empty leaf");
        self.adjacent_bytes += self.leaf.page().len();
        // So many neighbours will probably be read and replaced together.
        batch.is_sequential |= self.adjacent_bytes > BURST_BYTES;
        let page = batch.write(self.leaf.page(), PageKind::Leaf).await?;
        let items = (0..count).map(|index| self.leaf.item(index));
        let sums = items.clone().map(|(key, value)| Change::of_value(value, self.is_run).sums(key));
        let child = Child { page, sums: sums.fold(Sums::default(), Sums::plus), key_id: batch.key_id() };
        let omitted = usize::from(batch.pages().mutant_enabled(mutants::KEY_NOT_IN_FILTER));
        let filter =
            if self.is_run { filter::build(items.skip(omitted).map(|(key, _)| key)) } else { Vec::new() };
        let first = self.leaf.item(0).0;
        let separator = match &self.left {
            LeftBound::Nothing => Vec::new(),
            LeftBound::Key(last) => first[..=common_bytes(last, first)].to_vec(),
            LeftBound::Separator(separator) => separator.clone(),
        };
        self.left = LeftBound::Key(self.leaf.item(count - 1).0.to_vec());
        self.leaf.drop_first(count);
        self.push_child(batch, 0, Entry { separator, child, filter }).await
    }

    /// Writes an inner page with the first `count` children gathered at `at`.
    async fn write_inner<D: Disk, R: Runtime>(
        &mut self,
        batch: &mut Batch<D, R>,
        at: usize,
        count: usize,
    ) -> Result<Entry, SpaceError> {
        assert!(count > 0, "a reader rejects an empty inner page");
        let level = u8::try_from(at + 1).expect("trees are shallow");
        let header = PageHeader { partition: self.partition, level };
        let children = &mut self.inner[at];
        let list: Vec<Entry> = children.list.drain(..count).collect();
        children.cost -= list.iter().map(|entry| children.cost_of(entry)).sum::<usize>();
        children.has_written = true;
        let page =
            inner::encode(header, list.iter().map(|one| (&one.separator[..], one.child, &one.filter[..])));
        let page = batch.write(&page, PageKind::Inner).await?;
        let sums = list.iter().fold(Sums::default(), |sums, entry| sums.plus(entry.child.sums));
        let key_id = list.iter().map(|entry| entry.child.key_id).fold(batch.key_id(), u32::min);
        let separator = list.into_iter().next().expect("there is at least one child").separator;
        Ok(Entry { separator, child: Child { page, sums, key_id }, filter: Vec::new() })
    }

    /// Finishes the tree and returns its root; `None` if nothing was added.
    pub(super) async fn finish<D: Disk, R: Runtime>(
        mut self,
        batch: &mut Batch<D, R>,
    ) -> Result<Option<RootReference>, SpaceError> {
        self.close(batch, 0).await?;
        let mut level = 0;
        while level < self.inner.len() {
            let is_empty = |children: &Children| children.list.is_empty() && !children.has_written;
            let alone = self.inner[level].list.len() == 1 && !self.inner[level].has_written;
            // A run's only leaf still needs a parent for its filter.
            if alone && (level > 0 || !self.is_run) && self.inner[level + 1..].iter().all(is_empty) {
                assert!(self.is_closed_through(level), "the root covers everything that was added");
                return Ok(Some(Subtree::unbounded(self.inner[level].list[0].child, level).root()));
            }
            self.close(batch, level + 1).await?;
            level += 1;
        }
        assert!(self.inner.is_empty(), "a tree with pages has a root");
        Ok(None)
    }
}
