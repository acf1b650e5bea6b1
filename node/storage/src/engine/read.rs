//! Reads merge three layers: pending entries, the memtable and the tree.
//!
//! A read captures the memtable and root together and pins the tree before its first await, so concurrent flushes are
//! invisible. A range is read leaf by leaf, each at its own point in time, with read-ahead.
//!
//! Reads unpack packed rows. A [`Pinned`] snapshot does not, because its rows are copied and compared as they are stored.
//!
//! Tombstones never end a page. A read yields while it skips them, and reports them so that a flush removes them.

mod page_builder;

use super::checkpoint::schedule::Schedule;
use super::damage::DamageTracker;
use super::scans::Scans;
use super::state::EngineState;
use super::{LatestImage, Page, RangeQuery, damage::ContentVersion};
use crate::background::IoClass;
use crate::{
    error::{ReadError, TooManyFrozen},
    key_bounds::KeyBounds,
    limits::PAGE_MEMORY_BYTES_MAX,
    memtable, mutants,
    partition::Partition,
    space::{self, RootReference},
    tree::{self, Cursor, Leaf, RangeHint, compare::KeyRange},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::packed::{is_packed, unpacked_shared};
use evenkeel_model::{PartitionId, Slot};
use page_builder::{HIDDEN_BYTES_PER_SKIP, PageBuilder};
use std::cell::RefCell;
use std::{ops::ControlFlow, rc::Rc};

/// Where a page of a range ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeEnd {
    AtLimit,
    /// Also after a few adjacent receipts of transactions. An item may have very many, and the reader seeks past them.
    AtReceipts,
}

/// A tree with pinned pages.
pub(super) struct PinnedTree<D: Disk, R: Runtime> {
    pub(super) epoch: ContentVersion,
    pub(super) root: RootReference,
    pin: space::Pin<D, R>,
}

/// A cursor over a tree's leaves.
struct Leaves<D: Disk, R: Runtime> {
    epoch: ContentVersion,
    root: RootReference,
    cursor: Cursor<D, R>,
}

/// Reads the items of a shard's partitions.
pub struct ItemReader<D: Disk, R: Runtime> {
    pub(super) state: Rc<EngineState<D, R>>,
    pub(super) schedule: Rc<Schedule<D, R>>,
    pub(super) damage: Rc<DamageTracker<D, R>>,
    scans: RefCell<Scans>,
}

impl<D: Disk, R: Runtime> ItemReader<D, R> {
    pub(crate) fn new(
        state: Rc<EngineState<D, R>>,
        schedule: Rc<Schedule<D, R>>,
        damage: Rc<DamageTracker<D, R>>,
    ) -> Rc<Self> {
        Rc::new(Self { state, schedule, damage, scans: RefCell::default() })
    }

    /// The newest image of a key, applied or not. A caller that relies on it must keep others from changing
    /// the key meanwhile.
    pub async fn newest(&self, id: PartitionId, key: &[u8]) -> Result<LatestImage, ReadError> {
        let newest = self.stored_newest(id, key).await?;
        Ok(LatestImage { image: newest.image.map(unpacked_shared), ..newest })
    }

    /// The same without unpacking, for a caller that schedules that work.
    pub async fn stored_newest(&self, id: PartitionId, key: &[u8]) -> Result<LatestImage, ReadError> {
        let tree = {
            let partitions = self.state.partitions.borrow();
            let partition = partitions.get(id).ok_or(ReadError::Unknown { id })?;
            match partition.content.newest(key) {
                Some(newest) => return Ok(newest),
                None => self.pin_tree(id, partition),
            }
        };
        Ok(LatestImage { image: self.get_below(tree, key).await?, pending: None })
    }

    /// The applied image of a key.
    pub async fn get(&self, id: PartitionId, key: &[u8]) -> Result<Option<Rc<[u8]>>, ReadError> {
        Ok(self.stored_get(id, key).await?.map(unpacked_shared))
    }

    /// The same without unpacking.
    pub async fn stored_get(&self, id: PartitionId, key: &[u8]) -> Result<Option<Rc<[u8]>>, ReadError> {
        let tree = {
            let partitions = self.state.partitions.borrow();
            let partition = partitions.get(id).ok_or(ReadError::Unknown { id })?;
            match partition.content.memtable().get(key) {
                Some(held) => return Ok(held.clone()),
                None => self.pin_tree(id, partition),
            }
        };
        self.get_below(tree, key).await
    }

    pub(super) fn pin_tree(&self, id: PartitionId, partition: &Partition) -> Option<PinnedTree<D, R>> {
        let epoch = ContentVersion::of(id, partition);
        partition.content.tree().map(|root| PinnedTree {
            epoch,
            root,
            pin: self.state.pin_pages(id, partition),
        })
    }

    async fn get_below(
        &self,
        tree: Option<PinnedTree<D, R>>,
        key: &[u8],
    ) -> Result<Option<Rc<[u8]>>, ReadError> {
        let Some(tree) = tree else { return Ok(None) };
        let found = tree::get(&self.state.pages, &tree.root, key).await;
        Ok(found.inspect_err(|error| self.damage.on_error(tree.epoch, error))?)
    }

    /// A page of the applied items of a range.
    pub async fn range(&self, id: PartitionId, query: RangeQuery) -> Result<Page, ReadError> {
        let mut page = self.stored_range(id, query).await?;
        for (_, image) in page.items.iter_mut().filter(|(_, image)| is_packed(image)) {
            *image = unpacked_shared(Rc::clone(image));
        }
        Ok(page)
    }

    /// The same page with packed rows as they are stored, for a reader that needs the content of only some.
    pub async fn stored_range(&self, id: PartitionId, query: RangeQuery) -> Result<Page, ReadError> {
        self.stored_range_until(id, query, RangeEnd::AtLimit).await
    }

    /// The same, where the reader chooses what else ends the page.
    pub async fn stored_range_until(
        &self,
        id: PartitionId,
        query: RangeQuery,
        end: RangeEnd,
    ) -> Result<Page, ReadError> {
        let is_scan = self.scans.borrow_mut().resume(id, &query);
        let RangeQuery { lower, upper, reverse, items_max, bytes_max } = query;
        let mut rest = RemainingRange { lower, upper, reverse, leaf: None };
        let mut page = PageBuilder::new(items_max, bytes_max as u64, PAGE_MEMORY_BYTES_MAX);
        page.is_scan = is_scan;
        page.ends_at_receipts = end == RangeEnd::AtReceipts;
        let present = |rest: &mut RemainingRange| {
            let partitions = self.state.partitions.borrow();
            let partition = partitions.get(id).ok_or(ReadError::Unknown { id })?;
            if !self.state.runtime.mutant_enabled(mutants::CLIP_FORGOTTEN) {
                rest.clip_to(partition.content.memtable().bounds());
            }
            Ok::<_, ReadError>(self.pin_tree(id, partition).map(|tree| self.leaves(&tree, is_scan)))
        };
        let mut leaves = present(&mut rest)?;
        let mut deleted = leaves.as_ref().map(|leaves| self.skip_deleted(id, leaves.root, &mut rest));
        // A scan reads each leaf of a run once, and uses all of it.
        let mut counts_leaves = !is_scan;
        loop {
            let leaf = self.next_leaf(leaves.as_mut(), &mut rest, &page).await?;
            let step = {
                let partitions = self.state.partitions.borrow();
                let partition = partitions.get(id).ok_or(ReadError::Unknown { id })?;
                if partition.content.tree() != leaves.as_ref().map(|leaves| leaves.root) {
                    // A flush has moved memtable items into the tree, so this leaf is stale.
                    leaves = present(&mut rest)?;
                    deleted = None;
                    continue;
                }
                let part = rest.within(&leaf);
                let memtable = partition.content.memtable();
                let skipped_before = page.skips;
                let step = page.take(&leaf, memtable.range(part.lower, part.upper, reverse), &part);
                let excess = page.take_excess_skips();
                if let Some(Leaves { root, cursor, .. }) = &leaves {
                    let skips = memtable.skips();
                    if std::mem::take(&mut counts_leaves) {
                        skips.add_extra_leaves(cursor.extra_leaves());
                    }
                    if root.has_runs() && page.skips > skipped_before {
                        let skipped = part.extend(&mut page.skipped);
                        if excess > 0 {
                            skips.add_in_runs(skipped);
                        }
                    }
                    if let Some(range) = deleted.as_mut().and_then(|start| start.extend(&page, &part, &step))
                    {
                        skips.deleted.insert(root.page, range);
                    }
                }
                self.schedule.count_skips(id, partition, excess);
                step
            };
            if self.advance(step, leaf, &mut rest).await.is_break() {
                if let Some(end) = page.end_of_scan() {
                    self.scans.borrow_mut().pause(id, reverse, end);
                }
                return Ok(page.done());
            }
        }
    }

    /// Lets a read start without the tree, as far as an earlier one has found all items there deleted.
    fn skip_deleted(&self, id: PartitionId, root: RootReference, rest: &mut RemainingRange) -> DeletedStart {
        let partitions = self.state.partitions.borrow();
        let known = partitions.get(id).and_then(|partition| {
            let ranges = &partition.content.memtable().skips().deleted;
            ranges.find(root.page, &rest.lower, rest.upper.as_deref(), rest.reverse)
        });
        rest.leaf =
            known.map(|KeyRange { lower, upper }| Leaf { lower: Some(lower), upper, ..Leaf::default() });
        DeletedStart { range: None, is_known: rest.leaf.is_some() }
    }

    /// Moves past what a step has covered. Breaks if the page is complete.
    async fn advance(&self, step: Step, leaf: Leaf, rest: &mut RemainingRange) -> ControlFlow<()> {
        match step {
            Step::PageFull => ControlFlow::Break(()),
            Step::LeafDone => {
                if leaf.tombstones > leaf.items.len() as u64 {
                    self.state.pages.disk().yield_now().await;
                }
                rest.leave(&leaf)
            }
            Step::YieldAt(tombstone) => {
                rest.resume_after(&tombstone, leaf);
                self.state.pages.disk().yield_now().await;
                ControlFlow::Continue(())
            }
        }
    }

    fn leaves(&self, tree: &PinnedTree<D, R>, is_scan: bool) -> Leaves<D, R> {
        let cursor = Cursor::new(&self.state.pages, tree.pin.clone(), tree.root, is_scan);
        Leaves { epoch: tree.epoch, root: tree.root, cursor }
    }

    /// The first leaf of the remaining range; empty if the tree is. Read-ahead is limited to what fits the page.
    async fn next_leaf(
        &self,
        leaves: Option<&mut Leaves<D, R>>,
        rest: &mut RemainingRange,
        page: &PageBuilder,
    ) -> Result<Leaf, ReadError> {
        if let Some(leaf) = rest.leaf.take() {
            return Ok(leaf);
        }
        let Some(Leaves { epoch, cursor, .. }) = leaves else { return Ok(Leaf::default()) };
        let (items, bytes) = page.remaining();
        let RemainingRange { lower, upper, reverse, .. } = rest;
        let wanted = RangeHint { lower, upper: upper.as_deref(), reverse: *reverse, items, bytes };
        let found = cursor.next(wanted).await;
        Ok(found.inspect_err(|error| self.damage.on_error(*epoch, error))?)
    }

    /// Takes a snapshot of the applied state.
    ///
    /// # Panics
    /// If the partition is not here.
    pub fn pin(self: &Rc<Self>, id: PartitionId) -> Result<Pinned<D, R>, TooManyFrozen> {
        let mut partitions = self.state.partitions.borrow_mut();
        let pinned = partitions.counted(id, |partition| {
            let memtable = partition.content.pin(partition.tail.applied().slot)?;
            Ok::<_, TooManyFrozen>((memtable, self.pin_tree(id, partition)))
        });
        let (memtable, tree) = pinned.expect("only a partition that is here is pinned")?;
        Ok(Pinned { reader: self.clone(), memtable, tree: tree.map(Rc::new) })
    }
}

/// An immutable snapshot of a partition. Clones share it.
pub struct Pinned<D: Disk, R: Runtime> {
    reader: Rc<ItemReader<D, R>>,
    memtable: memtable::Pinned,
    tree: Option<Rc<PinnedTree<D, R>>>,
}

impl<D: Disk, R: Runtime> Clone for Pinned<D, R> {
    fn clone(&self) -> Self {
        Pinned { reader: self.reader.clone(), memtable: self.memtable.clone(), tree: self.tree.clone() }
    }
}

impl<D: Disk, R: Runtime> Drop for Pinned<D, R> {
    fn drop(&mut self) {
        // If the memtable has been flushed meanwhile, this is its last owner.
        self.reader.state.free_in_background(std::mem::take(&mut self.memtable));
    }
}

impl<D: Disk, R: Runtime> Pinned<D, R> {
    /// The last slot applied to it.
    pub fn slot(&self) -> Slot {
        self.memtable.slot()
    }

    /// The items in key order from `lower` (inclusive) on: at least one, and not many more than fit into
    /// `memory_bytes` of keys and images.
    ///
    /// # Errors
    /// A page could not be read.
    pub async fn items_from(&self, lower: &[u8], memory_bytes: usize) -> Result<Page, ReadError> {
        let queue = self.reader.state.pages.background();
        queue.run_as(queue.current().unwrap_or(IoClass::Snapshot), self.read_page(lower, memory_bytes)).await
    }

    async fn read_page(&self, lower: &[u8], memory_bytes: usize) -> Result<Page, ReadError> {
        let mut rest = RemainingRange { lower: lower.to_vec(), upper: None, reverse: false, leaf: None };
        rest.clip_to(self.memtable.bounds());
        let mut page = PageBuilder::new(usize::MAX, u64::MAX, memory_bytes);
        let mut leaves = self.tree.as_deref().map(|tree| self.reader.leaves(tree, false));
        loop {
            self.reader.state.runtime.yield_if_due().await;
            let leaf = self.reader.next_leaf(leaves.as_mut(), &mut rest, &page).await?;
            let part = rest.within(&leaf);
            let above = self.memtable.range(part.lower, part.upper);
            let step = page.take(&leaf, above, &part);
            if self.reader.advance(step, leaf, &mut rest).await.is_break() {
                return Ok(page.done());
            }
        }
    }
}

/// The part of a range that is still to be read.
struct RemainingRange {
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
    reverse: bool,
    /// The leaf in which it begins, if the read has yielded inside that leaf, or need not fetch it.
    leaf: Option<Leaf>,
}

/// Why a read stopped taking items from a leaf.
enum Step {
    /// There is one item more than the page takes.
    PageFull,
    LeafDone,
    /// Other tasks run before the read continues after this tombstone.
    YieldAt(Rc<[u8]>),
}

/// The part of a range that one leaf covers.
struct Part<'a> {
    lower: &'a [u8],
    upper: Option<&'a [u8]>,
    reverse: bool,
}

impl Part<'_> {
    /// Extends a range that the read has passed by this part.
    fn extend<'r>(&self, range: &'r mut Option<Box<KeyRange>>) -> &'r KeyRange {
        let lower = self.lower.to_vec();
        let upper = self.upper.map(<[u8]>::to_vec);
        let Some(known) = range else { return range.insert(Box::new(KeyRange { lower, upper })) };
        if self.reverse {
            known.lower = lower
        } else {
            known.upper = upper
        }
        known
    }
}

/// The start of a read's range, as far as it has only deleted items.
struct DeletedStart {
    range: Option<Box<KeyRange>>,
    /// Whether an earlier read has recorded some of it.
    is_known: bool,
}

impl DeletedStart {
    /// Adds a part that was read. Returns the range if it is complete so far, and its items were costly to fetch.
    fn extend(&mut self, page: &PageBuilder, part: &Part<'_>, step: &Step) -> Option<&KeyRange> {
        if !page.page.items.is_empty() {
            return None;
        }
        let range = part.extend(&mut self.range);
        let least_bytes = if self.is_known { 0 } else { page.skips * HIDDEN_BYTES_PER_SKIP };
        (matches!(step, Step::LeafDone) && page.hidden_bytes > least_bytes).then_some(range)
    }
}

impl RemainingRange {
    /// Restricts the range to this partition's keys.
    fn clip_to(&mut self, bounds: &KeyBounds) {
        bounds.narrow(&mut self.lower, &mut self.upper);
    }

    fn within<'a>(&'a self, leaf: &'a Leaf) -> Part<'a> {
        let lower = leaf.lower.as_deref().unwrap_or_default().max(&self.lower);
        let upper = match (leaf.upper.as_deref(), self.upper.as_deref()) {
            (Some(leaf), Some(requested)) => Some(leaf.min(requested)),
            (leaf, requested) => leaf.or(requested),
        };
        Part { lower, upper, reverse: self.reverse }
    }

    /// Continues after a key inside a leaf.
    fn resume_after(&mut self, key: &[u8], leaf: Leaf) {
        if self.reverse {
            self.upper = Some(key.to_vec());
        } else {
            self.lower = [key, &[0]].concat();
        }
        self.leaf = Some(Leaf { tombstones: 0, hidden_bytes: 0, ..leaf });
    }

    /// Continues after the leaf, unless the range ends in it.
    fn leave(&mut self, leaf: &Leaf) -> ControlFlow<()> {
        if self.reverse {
            let Some(next) = leaf.lower.as_deref().filter(|next| *next > &self.lower[..]) else {
                return ControlFlow::Break(());
            };
            self.upper = Some(next.to_vec());
        } else {
            let inside = |next: &&[u8]| self.upper.as_deref().is_none_or(|upper| *next < upper);
            let Some(next) = leaf.upper.as_deref().filter(inside) else { return ControlFlow::Break(()) };
            self.lower = next.to_vec();
        }
        ControlFlow::Continue(())
    }
}
