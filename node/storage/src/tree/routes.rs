//! What reads need of an inner page, and the condensed form in which the cache keeps that.
//!
//! A cold get takes one device read only while the parents of all leaves are cached, so their size decides how much data
//! a cache covers. Reads need no hashes or key ids, and neighbouring leaves have similar addresses and sizes. Stored as
//! differences, with as many bits as the page needs, a reference shrinks from about 65 bytes to 15.

use super::View;
use super::filter::{BITS_PER_ENTRY, Probe};
use super::inner::{InnerView, Sums};
use crate::bytes::u64_at;
use crate::key_prefixes::head_of;
use crate::space::{Extent, PageReference};
use std::{cmp::Ordering, hint::select_unpredictable};

/// Condensed pages round a leaf's item bytes to this.
const SIZE_UNIT_BYTES: u64 = 128;
/// A field is read with one load of eight bytes, and may start at any bit of the first.
const FIELD_BITS_MAX: u32 = 57;
const WORD_BYTES: usize = 8;
/// A search first tries the children this far on either side of its guess.
const GUESS_MARGIN: usize = 4;

/// The number and the recorded size of the items in a leaf, approximately. Neither includes system rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SizeHint {
    pub items: u64,
    pub bytes: u64,
}

/// The children of an inner page, without their sums.
#[derive(Clone, Copy)]
pub(super) enum Routes<'a> {
    Complete(InnerView<'a>),
    Condensed(&'a Condensed),
}

impl<'a> Routes<'a> {
    pub fn count(&self) -> usize {
        match self {
            Routes::Complete(page) => page.count(),
            Routes::Condensed(page) => page.count,
        }
    }

    pub fn reference(&self, index: usize) -> PageReference {
        match self {
            Routes::Complete(page) => page.reference(index),
            Routes::Condensed(page) => PageReference {
                extent: Extent {
                    first_block: page.field(index, Field::FirstBlock),
                    blocks: page.field(index, Field::Blocks) as u32,
                },
                checksum: u64_at(&page.bytes, page.checksums_at + index * WORD_BYTES),
            },
        }
    }

    /// The filter of a run's leaf, or the fields of a stack's layer.
    pub fn extra(&self, index: usize) -> &'a [u8] {
        match self {
            Routes::Complete(page) => page.extra(index),
            Routes::Condensed(page) => {
                let extra = &page.text(index)[page.field(index, Field::KeyBytes) as usize..];
                &extra[..page.field(index, Field::ExtraBytes) as usize]
            }
        }
    }

    pub fn size_hint(&self, index: usize) -> SizeHint {
        match (self, self.extra(index)) {
            (Routes::Complete(page), []) => {
                let sums = page.child(index).sums;
                SizeHint { items: sums.items, bytes: sums.bytes }
            }
            (Routes::Condensed(page), []) => SizeHint {
                items: page.field(index, Field::Items),
                bytes: page.field(index, Field::SizeUnits) * SIZE_UNIT_BYTES,
            },
            // A run's sums are differences, which say nothing about its size.
            (_, filter) => SizeHint {
                items: (filter.len() * 8 / BITS_PER_ENTRY) as u64,
                bytes: self.reference(index).extent.bytes() as u64,
            },
        }
    }

    /// See [`InnerView::separator`].
    pub fn separator(&self, index: usize) -> Option<Vec<u8>> {
        match self {
            Routes::Complete(page) => page.separator(index),
            Routes::Condensed(page) => (index > 0).then(|| [page.prefix(), page.key(index)].concat()),
        }
    }

    /// See [`InnerView::find`].
    pub fn find(&self, key: &[u8]) -> usize {
        match self {
            Routes::Complete(page) => page.find(key),
            Routes::Condensed(page) => page.last_child(key, Ordering::Equal),
        }
    }

    /// See [`InnerView::find_before`].
    pub fn find_before(&self, key: &[u8]) -> usize {
        match self {
            Routes::Complete(page) => page.find_before(key),
            Routes::Condensed(page) => page.last_child(key, Ordering::Less),
        }
    }

    /// The child that covers a key, unless its filter excludes the probe.
    pub fn route(&self, key: &[u8], probe: Option<Probe>) -> Option<PageReference> {
        let index = self.find(key);
        probe.is_none_or(|probe| probe.passes(self.extra(index))).then(|| self.reference(index))
    }

    /// The root page and height of each layer of a stack, oldest first.
    pub fn layers(self) -> impl DoubleEndedIterator<Item = (PageReference, u32)> + use<'a> {
        (0..self.count())
            .map(move |at| (self.reference(at), self.extra(at).first().map_or(0, |&height| height.into())))
    }
}

/// The fields of a condensed reference, in the order of a row.
#[derive(Clone, Copy)]
enum Field {
    /// Where its key suffix starts after the prefix. Its filter follows that.
    TextStart,
    KeyBytes,
    ExtraBytes,
    FirstBlock,
    Blocks,
    Items,
    SizeUnits,
}

const FIELDS: usize = Field::SizeUnits as usize + 1;

/// How a page stores one field.
#[derive(Clone, Copy, Debug)]
struct Column {
    least: u64,
    first_bit: u32,
    bits: u32,
}

/// A parent of leaves, reduced to its [`Routes`]. It exists only in the cache.
#[derive(Debug)]
pub(crate) struct Condensed {
    /// The packed rows, the checksums, the common prefix, and each child's key suffix and filter.
    bytes: Box<[u8]>,
    count: usize,
    row_bits: usize,
    checksums_at: usize,
    texts_at: usize,
    columns: [Column; FIELDS],
    /// The head of the first separator, and the mean distance between heads.
    first_head: u64,
    head_step: u64,
}

impl Condensed {
    /// `None` unless the page is a valid parent of leaves.
    pub fn of(page: &[u8]) -> Option<Condensed> {
        let (_, view) = InnerView::open(page).ok().filter(|(header, _)| header.level == 1)?;
        let count = view.count();
        let mut texts = Vec::new();
        let mut checksums = Vec::new();
        let row = |index| {
            let child = view.child(index);
            let key = view.page().entry(index).0;
            let filter = view.extra(index);
            let [start, key_bytes, filter_bytes] = [&texts[..], key, filter].map(|text| text.len() as u64);
            texts.extend_from_slice(key);
            texts.extend_from_slice(filter);
            checksums.extend(child.page.checksum.to_le_bytes());
            let Extent { first_block, blocks } = child.page.extent;
            let sums = if filter.is_empty() { child.sums } else { Sums::default() };
            let units = sums.bytes.div_ceil(SIZE_UNIT_BYTES);
            [start, key_bytes, filter_bytes, first_block, blocks.into(), sums.items, units]
        };
        let rows: Vec<[u64; FIELDS]> = (0..count).map(row).collect();
        let mut row_bits = 0;
        let columns: [Column; FIELDS] = std::array::from_fn(|field| {
            let widen = |(least, most), row: &[u64; FIELDS]| (row[field].min(least), row[field].max(most));
            let (least, most) = rows.iter().fold((u64::MAX, 0), widen);
            let bits = u64::BITS - (most - least).leading_zeros();
            row_bits += bits;
            Column { least, first_bit: row_bits - bits, bits }
        });
        if columns.iter().any(|column| column.bits > FIELD_BITS_MAX) {
            return None;
        }
        let row_bits = row_bits as usize;
        let checksums_at = (count * row_bits).div_ceil(8);
        // With this padding, eight bytes can be loaded at every field and every key.
        texts.extend([0; WORD_BYTES]);
        let mut bytes = [&vec![0; checksums_at][..], &checksums, view.page().prefix(), &texts].concat();
        for (index, row) in rows.iter().enumerate() {
            for (value, column) in row.iter().zip(&columns) {
                let bit = index * row_bits + column.first_bit as usize;
                let word = u64_at(&bytes, bit / 8) | (value - column.least) << (bit % 8);
                bytes[bit / 8..][..WORD_BYTES].copy_from_slice(&word.to_le_bytes());
            }
        }
        let texts_at = bytes.len() - texts.len();
        let [first_head, last_head] =
            [1.min(count - 1), count - 1].map(|index| head_of(view.page().entry(index).0));
        let head_step = (last_head.saturating_sub(first_head) / count.saturating_sub(2).max(1) as u64).max(1);
        let bytes = bytes.into();
        Some(Condensed { bytes, count, row_bits, checksums_at, texts_at, columns, first_head, head_step })
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Condensed>() + self.bytes.len()
    }

    #[inline]
    fn field(&self, index: usize, field: Field) -> u64 {
        let Column { least, first_bit, bits } = self.columns[field as usize];
        let bit = index * self.row_bits + first_bit as usize;
        least + (u64_at(&self.bytes, bit / 8) >> (bit % 8) & !(u64::MAX << bits))
    }

    fn prefix(&self) -> &[u8] {
        &self.bytes[self.checksums_at + self.count * WORD_BYTES..self.texts_at]
    }

    /// Everything from a child's key suffix on.
    #[inline]
    fn text(&self, index: usize) -> &[u8] {
        &self.bytes[self.texts_at + self.field(index, Field::TextStart) as usize..]
    }

    #[inline]
    fn key(&self, index: usize) -> &[u8] {
        &self.text(index)[..self.field(index, Field::KeyBytes) as usize]
    }

    /// The [`head_of`] a key suffix.
    #[inline]
    fn head(&self, index: usize) -> u64 {
        let beyond_key = u64::MAX.unbounded_shr(8 * self.field(index, Field::KeyBytes) as u32);
        u64_at(self.text(index), 0).swap_bytes() & !beyond_key
    }

    /// The last child whose separator compares to `key` as `most` or less; the first if there is none.
    fn last_child(&self, key: &[u8], most: Ordering) -> usize {
        let Some(rest) = key.strip_prefix(self.prefix()) else {
            return if key < self.prefix() { 0 } else { self.count - 1 };
        };
        let head = head_of(rest);
        let is_before = |index: usize| {
            let own = self.head(index);
            if own == head { self.key(index).cmp(rest) <= most } else { own < head }
        };
        // Keys start with a hash, so they are usually spread evenly. Each step of a bisection would miss the CPU cache twice.
        let steps = head.saturating_sub(self.first_head) / self.head_step;
        let guess = steps.saturating_add(1).min(self.count as u64 - 1) as usize;
        let low = guess.saturating_sub(GUESS_MARGIN);
        let high = guess + GUESS_MARGIN;
        let mut first = if low > 0 && is_before(low) { low } else { 0 };
        let end = if high < self.count && !is_before(high) { high } else { self.count };
        let mut count = end - first;
        while count > 1 {
            let middle = first + count / 2;
            first = select_unpredictable(is_before(middle), middle, first);
            count -= count / 2;
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::inner::{Child, Sums, encode};
    use crate::tree::page::PageHeader;
    use evenkeel_model::PartitionId;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_condensed_page_routes_like_the_complete_one(
            prefix in vec(0..3u8, 0..3),
            entries in btree_map(vec(0..2u8, 1..12), (any::<u64>(), vec(any::<u8>(), 0..3)), 1..40),
            shift in 8..64u32,
            keys in vec(vec(0..3u8, 0..12), 30),
        ) {
            let separators: Vec<_> = entries.keys().map(|rest| [&prefix[..], rest].concat()).collect();
            let children = separators.iter().zip(entries.values()).map(|(separator, (bits, filter))| {
                let extent = Extent { first_block: 64 + (bits >> shift), blocks: 1 + *bits as u32 % 1100 };
                let sums = Sums { items: bits % 701, bytes: bits % 3203 * SIZE_UNIT_BYTES, hash: 0 };
                let child = Child { page: PageReference { extent, checksum: *bits }, sums, key_id: 0 };
                (&separator[..], child, &filter[..])
            });
            let page = encode(PageHeader { partition: PartitionId(1), level: 1 }, children);
            let answers = |routes: Routes<'_>| {
                let child = |at| {
                    (routes.reference(at), routes.extra(at).to_vec(), routes.size_hint(at), routes.separator(at))
                };
                let found = keys.iter().chain(&separators).map(|key| (routes.find(key), routes.find_before(key)));
                (Vec::from_iter((0..routes.count()).map(child)), Vec::from_iter(found))
            };
            prop_assert_eq!(
                answers(Routes::Condensed(&Condensed::of(&page).unwrap())),
                answers(Routes::Complete(InnerView::open(&page).unwrap().1))
            );
        }
    }
}
