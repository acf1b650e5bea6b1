//! Fills a page of a range read from leaves and the memtable, and counts the work that tombstones waste.

use super::{Part, Step};
use crate::engine::{KeyAndImage, Page, scans::SCAN_PAGE_BYTES_MIN};
use crate::memtable::MemtableEntry;
use crate::tree::{Leaf, compare::KeyRange};
use evenkeel_host::BURST_BYTES;
use evenkeel_model::item::{is_system_row, packed::unpacked_bytes, stored_item_bytes};
use evenkeel_model::system_rows::{SystemRow, kind_of};
use std::{cmp::Ordering, iter::Peekable, rc::Rc};

/// A read yields to other tasks each time it has skipped this many tombstones.
const SKIPS_PER_YIELD: u64 = 128;
/// A read may skip this many tombstones, and one per item that it returns, before they count towards a flush.
const FREE_SKIPS: u64 = 16;
/// Fetching deleted items of this size costs about as much as skipping one tombstone.
pub(super) const HIDDEN_BYTES_PER_SKIP: u64 = 512;
/// Reading this many receipts costs about as much as a seek.
const RECEIPTS_PER_SEEK: usize = 8;

pub(super) struct PageBuilder {
    pub page: Page,
    items_max: usize,
    bytes_max: u64,
    memory_bytes_max: usize,
    item_bytes: u64,
    memory_bytes: usize,
    /// Whether the reader will probably want the next page too.
    pub is_scan: bool,
    /// Whether the reader would rather seek than read the many receipts of an item.
    pub ends_at_receipts: bool,
    /// The receipts at the end of the page.
    receipts: usize,
    /// Tombstones skipped, and how many of them were counted towards a flush.
    pub skips: u64,
    counted_skips: u64,
    /// The fetched items that they hide, their bytes, and how many skips were counted for those.
    hidden_items: u64,
    pub hidden_bytes: u64,
    counted_hidden: u64,
    /// Their range, if the tree has runs.
    pub skipped: Option<Box<KeyRange>>,
}

impl PageBuilder {
    pub fn new(items_max: usize, bytes_max: u64, memory_bytes_max: usize) -> Self {
        let page = Page { items: Vec::new(), more: false };
        PageBuilder {
            page,
            items_max,
            bytes_max,
            memory_bytes_max,
            item_bytes: 0,
            memory_bytes: 0,
            is_scan: false,
            ends_at_receipts: false,
            receipts: 0,
            skips: 0,
            counted_skips: 0,
            hidden_items: 0,
            hidden_bytes: 0,
            counted_hidden: 0,
            skipped: None,
        }
    }

    /// How many more items the reader will use, and how many bytes of them: what the page takes, and for a scan the start
    /// of the next. As many deleted items as were fetched so far may follow.
    pub fn remaining(&self) -> (u64, u64) {
        let (next_items, next_bytes) = if self.is_scan { (self.items_max, BURST_BYTES) } else { (0, 0) };
        let items = self.items_max.saturating_sub(self.page.items.len()).saturating_add(next_items);
        let memory_bytes = self.memory_bytes_max.saturating_sub(self.memory_bytes);
        let bytes = self.bytes_max.saturating_sub(self.item_bytes).min(memory_bytes as u64);
        (
            (items as u64).saturating_add(self.counted_skips.min(self.hidden_items)),
            bytes.saturating_add(next_bytes as u64),
        )
    }

    /// The skips beyond the [free ones](FREE_SKIPS), since the last call. Hidden bytes count beyond those returned.
    pub fn take_excess_skips(&mut self) -> u64 {
        let excess =
            self.skips.saturating_sub(FREE_SKIPS + self.page.items.len() as u64 + self.counted_skips);
        self.counted_skips += excess;
        let hidden = self.hidden_bytes.saturating_sub(self.memory_bytes as u64) / HIDDEN_BYTES_PER_SKIP;
        let hidden = hidden.saturating_sub(FREE_SKIPS + self.counted_hidden);
        self.counted_hidden += hidden;
        excess + hidden
    }

    /// Adds a subrange's items to the page; memtable entries shadow those of the leaf.
    pub fn take<'a>(
        &mut self,
        leaf: &'a Leaf,
        above: impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)>,
        part: &Part<'_>,
    ) -> Step {
        let first = leaf.items.partition_point(|(key, _)| &key[..] < part.lower);
        let end = part
            .upper
            .map_or(leaf.items.len(), |upper| leaf.items.partition_point(|(key, _)| &key[..] < upper));
        let below = &leaf.items[first..end.max(first)];
        let step = if part.reverse {
            self.take_merged(MergeIterator {
                below: below.iter().rev().peekable(),
                above: above.peekable(),
                reverse: true,
            })
        } else {
            self.take_merged(MergeIterator {
                below: below.iter().peekable(),
                above: above.peekable(),
                reverse: false,
            })
        };
        self.skips += leaf.tombstones;
        self.hidden_items += leaf.tombstones;
        self.hidden_bytes += leaf.hidden_bytes;
        step
    }

    fn take_merged<'a>(&mut self, items: impl Iterator<Item = (&'a Rc<[u8]>, Merged<'a>)>) -> Step {
        for (key, Merged { image, hidden_bytes }) in items {
            let Some(image) = image else {
                self.skips += 1;
                self.hidden_items += u64::from(hidden_bytes > 0);
                self.hidden_bytes += hidden_bytes as u64;
                if self.skips.is_multiple_of(SKIPS_PER_YIELD) {
                    return Step::YieldAt(Rc::clone(key));
                }
                continue;
            };
            let full = self.item_bytes >= self.bytes_max || self.memory_bytes >= self.memory_bytes_max;
            if full || self.page.items.len() >= self.items_max || self.receipts == RECEIPTS_PER_SEEK {
                self.page.more = true;
                return Step::PageFull;
            }
            let is_receipt =
                self.ends_at_receipts && is_system_row(image) && kind_of(key) == Some(SystemRow::Token);
            self.receipts = if is_receipt { self.receipts + 1 } else { 0 };
            self.item_bytes += stored_item_bytes(image);
            self.memory_bytes += key.len() + unpacked_bytes(image);
            self.page.items.push((Rc::clone(key), Rc::clone(image)));
        }
        Step::LeafDone
    }

    /// The last key, if the page is long and does not hold the whole range.
    pub fn end_of_scan(&self) -> Option<Rc<[u8]>> {
        let is_long = self.page.more && self.memory_bytes >= SCAN_PAGE_BYTES_MIN;
        if !is_long {
            return None;
        }
        self.page.items.last().map(|(key, _)| Rc::clone(key))
    }

    pub fn done(self) -> Page {
        self.page
    }
}

/// The newest entry of a key.
struct Merged<'a> {
    /// `None` for a tombstone.
    image: Option<&'a Rc<[u8]>>,
    /// The size of the leaf's image, if the memtable hides that.
    hidden_bytes: usize,
}

/// Merges a leaf's items with newer memtable entries.
struct MergeIterator<B: Iterator, A: Iterator> {
    below: Peekable<B>,
    above: Peekable<A>,
    reverse: bool,
}

impl<'a, B, A> Iterator for MergeIterator<B, A>
where
    B: Iterator<Item = &'a KeyAndImage>,
    A: Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)>,
{
    type Item = (&'a Rc<[u8]>, Merged<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let order = match (self.below.peek(), self.above.peek()) {
            (Some((below, _)), Some((above, _))) if self.reverse => (**above).cmp(below),
            (Some((below, _)), Some((above, _))) => below.cmp(above),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if order == Ordering::Less {
            return self
                .below
                .next()
                .map(|(key, image)| (key, Merged { image: Some(image), hidden_bytes: 0 }));
        }
        let hidden_bytes =
            self.below.next_if(|_| order == Ordering::Equal).map_or(0, |(_, image)| image.len());
        self.above.next().map(|(key, held)| (key, Merged { image: held.as_ref(), hidden_bytes }))
    }
}
