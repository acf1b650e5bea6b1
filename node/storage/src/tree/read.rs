//! Finds the leaf of one tree in which a range begins, and reads the following ones ahead.

use super::filter::Probe;
use super::inner::BLIND_STACK_LEVEL;
use super::pages::{LeafPage, TreeError, routing_page};
use super::read_ahead::{ReadAhead, RemainingRange};
use super::routes::Routes;
use super::subtree::Subtree;
use crate::space::{Batch, PageReference, Pages, RootReference};
use evenkeel_host::{Disk, Runtime};

/// Bounds and limits of a range read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeHint<'a> {
    /// The least key, inclusive.
    pub(crate) lower: &'a [u8],
    /// The end, exclusive; `None` for the end of the tree.
    pub(crate) upper: Option<&'a [u8]>,
    /// Whether to begin at the end.
    pub(crate) reverse: bool,
    /// Maximum items that the reader will use.
    pub(crate) items: u64,
    /// Their maximum size in bytes, by item headers.
    pub(crate) bytes: u64,
}

impl<'a> From<&'a [u8]> for RangeHint<'a> {
    /// Everything from a key on, without reading ahead.
    fn from(lower: &'a [u8]) -> Self {
        RangeHint { lower, upper: None, reverse: false, items: 0, bytes: 0 }
    }
}

impl RangeHint<'_> {
    /// The child of an inner page in which the range begins.
    fn first_child(&self, page: &Routes<'_>) -> usize {
        if self.reverse {
            self.upper.map_or(page.count() - 1, |upper| page.find_before(upper))
        } else {
            page.find(self.lower)
        }
    }

    /// Goes from an inner page to the child in which the range begins. Its sums are not updated.
    fn enter(&self, at: &mut Subtree, page: &Routes<'_>) {
        let index = self.first_child(page);
        at.child.page = page.reference(index);
        at.level -= 1;
        if let Some(lower) = page.separator(index) {
            at.lower = lower;
        }
        if index + 1 < page.count() {
            at.upper = page.separator(index + 1);
        }
    }

    /// The leaves below an inner page that are wanted, beginning with the one in which the range begins, and the rest of
    /// the range if more are wanted than these.
    fn leaves(&self, parent: &Subtree, page: &Routes<'_>) -> (Vec<PageReference>, Option<RemainingRange>) {
        let first = self.first_child(page);
        let last = if self.reverse {
            page.find(self.lower)
        } else {
            self.upper.map_or(page.count() - 1, |upper| page.find_before(upper))
        };
        let mut leaves = Vec::new();
        let mut items = self.items;
        let mut bytes = self.bytes;
        let distance = if self.reverse { first.saturating_sub(last) } else { last.saturating_sub(first) };
        for step in 0..=distance {
            if items == 0 || bytes == 0 {
                return (leaves, None);
            }
            let index = if self.reverse { first - step } else { first + step };
            let leaf = page.size_hint(index);
            // System rows are not counted.
            items = items.saturating_sub(leaf.items.max(1));
            bytes = bytes.saturating_sub(if leaf.items > 0 {
                leaf.bytes
            } else {
                page.reference(index).extent.bytes() as u64
            });
            if self.passes(page.extra(index)) {
                leaves.push(page.reference(index));
            }
        }
        if items == 0 || bytes == 0 {
            return (leaves, None);
        }
        let end = if self.reverse {
            Some(&parent.lower[..]).filter(|end| *end > self.lower)
        } else {
            parent.upper.as_deref().filter(|end| self.upper.is_none_or(|upper| *end < upper))
        };
        let beyond = end.map(|end| RemainingRange { from: end.to_vec(), items, bytes });
        (leaves, beyond)
    }

    /// Whether a leaf with this filter may have keys in the range.
    fn passes(&self, filter: &[u8]) -> bool {
        filter.is_empty() || Probe::of_range(self.lower, self.upper).is_none_or(|probe| probe.passes(filter))
    }

    /// Goes from a root to the page above the leaf in which the range begins, unless the root is a leaf.
    pub(super) async fn descend_to_parent<D: Disk, R: Runtime>(
        &self,
        pages: &Pages<D, R>,
        at: &mut Subtree,
    ) -> Result<(), TreeError> {
        while at.level > 1 {
            let page = routing_page(pages, at.child.page).await?;
            self.enter(at, &page.view()?);
        }
        Ok(())
    }
}

/// Moves `at` from the root to the first leaf of a range, and reads that unless its filter excludes the range.
pub(super) async fn seek<D: Disk, R: Runtime>(
    ahead: &mut ReadAhead<D, R>,
    root: &RootReference,
    at: &mut Subtree,
    wanted: RangeHint<'_>,
) -> Result<Option<LeafPage<D>>, TreeError> {
    wanted.descend_to_parent(ahead.pages(), at).await?;
    if at.level > 0 {
        let page = routing_page(ahead.pages(), at.child.page).await?;
        let view = page.view()?;
        if ahead.is_empty() {
            let (leaves, beyond) = wanted.leaves(at, &view);
            if leaves.len() > 1 || beyond.is_some() {
                ahead.want(leaves.into_iter());
            }
            ahead.beyond = beyond;
        }
        wanted.enter(at, &view);
        if !wanted.passes(view.extra(wanted.first_child(&view))) {
            return Ok(None);
        }
    }
    prefetch_next(ahead, root, &wanted).await;
    ahead.leaf(at.child.page).await.map(Some)
}

/// Announces the next inner page's leaves before the queue drains. Read errors are left to the read that needs those
/// leaves.
async fn prefetch_next<D: Disk, R: Runtime>(
    ahead: &mut ReadAhead<D, R>,
    root: &RootReference,
    wanted: &RangeHint<'_>,
) {
    let Some(RemainingRange { from, items, bytes }) = ahead.take_beyond() else { return };
    let RangeHint { lower, upper, reverse, .. } = *wanted;
    let (lower, upper) = if reverse { (lower, Some(&from[..])) } else { (&from[..], upper) };
    let wanted = RangeHint { lower, upper, reverse, items, bytes };
    let mut parent = Subtree::of_root(root);
    let Ok(()) = wanted.descend_to_parent(ahead.pages(), &mut parent).await else { return };
    let Ok(page) = routing_page(ahead.pages(), parent.child.page).await else { return };
    let Ok(view) = page.view() else { return };
    let (leaves, beyond) = wanted.leaves(&parent, &view);
    ahead.want(leaves.into_iter());
    ahead.beyond = beyond;
}

/// Releases all pages of a tree without reading its leaves. Pages under an unreadable inner page leak, since waiting
/// for it would block all later checkpoints. Returns the number of such inner pages.
pub(crate) async fn release<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    batch: &mut Batch<D, R>,
    root: &RootReference,
) -> u64 {
    let mut rest = vec![(root.page, root.height)];
    let mut unread = 0;
    let slicer = pages.slicer();
    while let Some((reference, level)) = rest.pop() {
        slicer.yield_if_due().await;
        batch.release(reference.extent);
        if level == 0 {
            continue;
        }
        let page = routing_page(pages, reference).await;
        match page.as_ref().map_err(TreeError::clone).and_then(|page| page.view()) {
            Ok(view) if level >= u32::from(BLIND_STACK_LEVEL) => rest.extend(view.layers()),
            Ok(view) => rest.extend((0..view.count()).map(|index| (view.reference(index), level - 1))),
            Err(_) => unread += 1,
        }
    }
    unread
}
