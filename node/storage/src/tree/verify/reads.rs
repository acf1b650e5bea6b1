//! Reads the pages of a walk in large operations.
//!
//! The read of a page also fetches those of the walk's next pages that lie near it on disk. They wait here, outside the
//! page cache, and each is checked when the walk reaches it. The order and the findings of a walk therefore do not depend on
//! how its pages were read.

use crate::space::{Extent, Page, PageError, PageReference, Pages};
use crate::tree::subtree::Subtree;
use evenkeel_host::{BLOCK_BYTES, BURST_BYTES, Disk, Runtime};
use evenkeel_model::cold::{IndirectSort, SortedMap};

/// Neighbours are sought among this many bytes of the next pages.
const WINDOW_BYTES: usize = 4 * BURST_BYTES;
/// Limit on the pages that wait. The window moves, and pages of a replaced tree are never used.
const HELD_BYTES_MAX: usize = 2 * WINDOW_BYTES;
/// A read spans gaps up to this size, which take a drive less time than another operation.
const GAP_BLOCKS_MAX: u64 = 4;
const READ_BLOCKS_MAX: u64 = (BURST_BYTES / BLOCK_BYTES) as u64;

/// The device reads of a walk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadTotals {
    pub operations: u64,
    pub bytes: u64,
    /// The part of `bytes` that is in gaps, or was discarded.
    pub unused_bytes: u64,
}

struct HeldPage<B> {
    reference: PageReference,
    /// The end of its key range.
    upper: Option<Vec<u8>>,
    /// `None` if the shared read failed. The page is then read alone, so that only an unreadable page is reported.
    content: Option<B>,
}

pub(super) struct PageReader<D: Disk, R: Runtime> {
    pages: Pages<D, R>,
    /// By first block.
    held: SortedMap<u64, HeldPage<D::Buffer>>,
    pub(super) totals: ReadTotals,
}

impl<D: Disk, R: Runtime> PageReader<D, R> {
    pub(super) fn new(pages: Pages<D, R>) -> Self {
        PageReader { pages, held: SortedMap::new(), totals: ReadTotals::default() }
    }

    /// The page as the device has it. `next` are the pages that follow, in order; all must be pinned.
    pub(super) async fn read(
        &mut self,
        subtree: &Subtree,
        next: impl Iterator<Item = &Subtree>,
    ) -> Result<Page<D::Buffer>, PageError> {
        let reference = subtree.child.page;
        if !self.holds(reference) {
            let neighbours = self.neighbours(subtree, next);
            if neighbours.len() > 1 {
                self.read_together(&neighbours).await;
            }
        }
        match self.held.remove(&reference.extent.first_block) {
            Some(HeldPage { reference: held, content: Some(content), .. }) if held == reference => {
                self.pages.check(reference, content)
            }
            _ => {
                self.totals.operations += 1;
                self.totals.bytes += reference.extent.bytes() as u64;
                self.pages.read_from_device(reference).await
            }
        }
    }

    /// Discards the pages that end at or before `key`.
    pub(super) fn discard_before(&mut self, key: &[u8]) {
        self.discard(|page| page.upper.as_deref().is_some_and(|upper| upper <= key));
    }

    fn discard(&mut self, is_unwanted: impl Fn(&HeldPage<D::Buffer>) -> bool) {
        let before = self.entry_bytes();
        self.held.retain(|_, page| !is_unwanted(page));
        self.totals.unused_bytes += (before - self.entry_bytes()) as u64;
    }

    fn holds(&self, reference: PageReference) -> bool {
        self.held.get(&reference.extent.first_block).is_some_and(|page| page.reference == reference)
    }

    fn entry_bytes(&self) -> usize {
        self.held.values().map(|page| page.reference.extent.bytes()).sum()
    }

    /// The pages that one read fetches together with `first`, in disk order.
    fn neighbours<'a, 'b: 'a>(
        &self,
        first: &'a Subtree,
        next: impl Iterator<Item = &'b Subtree>,
    ) -> Vec<&'a Subtree> {
        let mut pages = vec![first];
        let mut bytes = 0;
        for subtree in next {
            bytes += extent(subtree).bytes();
            if bytes > WINDOW_BYTES {
                break;
            }
            if !self.holds(subtree.child.page) {
                pages.push(subtree);
            }
        }
        pages.sort_indirect_by_key(|page| extent(page).first_block);
        let extents: Vec<Extent> = pages.iter().map(|page| extent(page)).collect();
        let index = extents.partition_point(|other| other.first_block < extent(first).first_block);
        pages[span(&extents, index)].to_vec()
    }

    async fn read_together(&mut self, neighbours: &[&Subtree]) {
        let first_block = extent(neighbours[0]).first_block;
        let blocks = end_block(extent(neighbours[neighbours.len() - 1])) - first_block;
        let all = Extent { first_block, blocks: blocks as u32 };
        if self.entry_bytes() + all.bytes() > HELD_BYTES_MAX {
            self.discard(|_| true);
        }
        let read = self.pages.read_extent(all).await.ok();
        let mut unused_bytes = all.bytes();
        for subtree in neighbours {
            let reference = subtree.child.page;
            let start = (reference.extent.offset() - all.offset()) as usize;
            let bytes = reference.extent.bytes();
            let content = read.as_ref().map(|read| {
                let mut content = self.pages.disk().page_buffer(bytes);
                content.copy_from_slice(&read[start..start + bytes]);
                unused_bytes -= bytes;
                content
            });
            let page = HeldPage { reference, upper: subtree.upper.clone(), content };
            self.held.insert(reference.extent.first_block, page);
        }
        self.totals.operations += 1;
        self.totals.bytes += all.bytes() as u64;
        self.totals.unused_bytes += unused_bytes as u64;
    }
}

fn extent(subtree: &Subtree) -> Extent {
    subtree.child.page.extent
}

fn end_block(extent: Extent) -> u64 {
    extent.first_block.saturating_add(extent.blocks.into())
}

/// The sorted extents around `index` that fit one read. Extents that overlap, as only a malformed tree has, are not joined.
fn span(extents: &[Extent], index: usize) -> std::ops::RangeInclusive<usize> {
    let is_near_next = |index: usize| {
        let gap = extents[index + 1].first_block.checked_sub(end_block(extents[index]));
        gap.is_some_and(|gap| gap <= GAP_BLOCKS_MAX)
    };
    let fits =
        |first: usize, last: usize| end_block(extents[last]) - extents[first].first_block <= READ_BLOCKS_MAX;
    let mut first = index;
    let mut last = index;
    while last + 1 < extents.len() && is_near_next(last) && fits(first, last + 1) {
        last += 1;
    }
    while first > 0 && is_near_next(first - 1) && fits(first - 1, last) {
        first -= 1;
    }
    first..=last
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_spans_small_gaps_in_both_directions_up_to_a_burst() {
        let pages = [(0, 1), (10, 1), (12, 2), (18, 1), (24, 1), (100, 40), (140, 24), (164, 1), (165, 100)];
        let extents = pages.map(|(first_block, blocks)| Extent { first_block, blocks });
        assert_eq!([0, 2, 5, 7, 8].map(|index| span(&extents, index)), [0..=0, 1..=3, 5..=6, 6..=7, 8..=8]);
    }
}
