//! Inner pages: references to the pages of the next level, each with the sums of what is below it.
//!
//! ```text
//! behind the rest of an entry's key:
//!      0      8  first block
//!      8      4  blocks
//!     12      4  oldest key id        of the page and those below it; 0: plain
//!     16      8  checksum             xxh3-64 of all bytes of the page
//!     24      8  item count           below it
//!     32      8  item bytes
//!     40     16  content hash         sum of the items' hashes, modulo 2^128
//!     56         extra                the filter of a run's leaf, or the fields of a stack's layer
//! ```
//!
//! The key of an entry separates the keys below it from those below the previous entry. It is the shortest
//! key that does so, not the key of an item. The first entry has an empty key, which does not count for the
//! common prefix: all keys before the second separator are below the first entry.

use super::{
    View,
    page::{KEY_LENGTH_BYTES, KIND_INNER, OFFSET_BYTES, PageHeader, PageView, PageWriter, common_bytes},
};
use crate::{
    bytes::{u32_at, u64_at, u128_at},
    key_prefixes::KeyPrefixes,
    space::{DecodeError, Extent, HEAD_BLOCKS, PageKind, PageReference},
};
use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::item::{is_system_row, stored_item_bytes};

/// The level of a page whose children are a base and its runs.
pub(super) const STACK_LEVEL: u8 = u8::MAX;
/// The same if a run has [blind](super::change) entries.
pub(super) const BLIND_STACK_LEVEL: u8 = STACK_LEVEL - 1;
const LAYER_FIELDS_BYTES: usize = 11;

/// Bytes of a child reference.
pub const CHILD_BYTES: usize = 56;
/// Overhead per child in an inner page, excluding its separator.
pub const CHILD_OVERHEAD_BYTES: usize = OFFSET_BYTES + KEY_LENGTH_BYTES + CHILD_BYTES;

/// Sums over the items below a page, or in a leaf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    pub items: u64,
    /// The items' sizes, from their headers.
    pub bytes: u64,
    /// The sum of their hashes.
    pub hash: u128,
}

impl Sums {
    /// An item's sums. Its hash covers key and stored image, which are identical on all replicas. System rows are hashed
    /// but not counted as items.
    pub(super) fn of_item(key: &[u8], image: &[u8]) -> Sums {
        let hash = evenkeel_model::log::item_hash(key, image);
        Sums { items: u64::from(!is_system_row(image)), bytes: stored_item_bytes(image), hash }
    }

    pub(super) fn minus(self, Sums { items, bytes, hash }: Sums) -> Sums {
        self.plus(Sums {
            items: items.wrapping_neg(),
            bytes: bytes.wrapping_neg(),
            hash: hash.wrapping_neg(),
        })
    }

    pub fn plus(self, other: Sums) -> Sums {
        Sums {
            items: self.items.wrapping_add(other.items),
            bytes: self.bytes.wrapping_add(other.bytes),
            hash: self.hash.wrapping_add(other.hash),
        }
    }
}

/// A page of the next level, and what is below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Child {
    pub page: PageReference,
    /// What is below it.
    pub sums: Sums,
    /// Neither it nor a page below it has an older data key; 0 if they are not encrypted.
    pub key_id: u32,
}

#[derive(Clone, Copy, Debug)]
pub struct InnerView<'a>(PageView<'a>);

impl<'a> InnerView<'a> {
    /// Checks that `bytes` are an inner page, except for the order of its keys.
    ///
    /// # Errors
    /// The first field with an impossible value.
    pub fn open(bytes: &'a [u8]) -> Result<(PageHeader, Self), DecodeError> {
        let (header, view) = PageView::open(bytes, KIND_INNER, CHILD_BYTES)?;
        if header.level == 0 || view.count() == 0 || !view.entry(0).0.is_empty() {
            return Err(DecodeError { what: "level of an inner page", at: 7, found: header.level.into() });
        }
        for index in 0..view.count() {
            let (_, child) = view.entry(index);
            let blocks = u32_at(child, 8);
            let has_valid_extra = match (header.level, &child[CHILD_BYTES..]) {
                (BLIND_STACK_LEVEL.., fields) => {
                    fields.len() == LAYER_FIELDS_BYTES && fields[0] < BLIND_STACK_LEVEL
                }
                (level, filter) => level == 1 || filter.is_empty(),
            };
            let fits = has_valid_extra && u64_at(child, 0).checked_add(blocks.into()).is_some();
            if !fits || u64_at(child, 0) < HEAD_BLOCKS || blocks == 0 {
                return Err(DecodeError { what: "page address", at: index, found: u64_at(child, 0) });
            }
        }
        Ok((header, InnerView(view)))
    }

    /// How many children there are, at least one.
    pub fn count(&self) -> usize {
        self.0.count()
    }

    pub(super) fn reference(&self, index: usize) -> PageReference {
        let (_, child) = self.0.entry(index);
        let extent = Extent { first_block: u64_at(child, 0), blocks: u32_at(child, 8) };
        PageReference { extent, checksum: u64_at(child, 16) }
    }

    /// What follows a child's reference.
    pub(super) fn extra(&self, index: usize) -> &'a [u8] {
        &self.0.entry(index).1[CHILD_BYTES..]
    }

    /// A child.
    pub fn child(&self, index: usize) -> Child {
        let (_, child) = self.0.entry(index);
        Child {
            page: self.reference(index),
            key_id: u32_at(child, 12),
            sums: Sums { items: u64_at(child, 24), bytes: u64_at(child, 32), hash: u128_at(child, 40) },
        }
    }

    /// The key that separates a child from the one before; `None` for the first.
    pub fn separator(&self, index: usize) -> Option<Vec<u8>> {
        (index > 0).then(|| [self.0.prefix(), self.0.entry(index).0].concat())
    }

    /// The child with the range that contains `key`.
    pub fn find(&self, key: &[u8]) -> usize {
        self.0.count_to(key).saturating_sub(1)
    }

    /// The child with the greatest key before `key`, if there can be such a key.
    pub fn find_before(&self, key: &[u8]) -> usize {
        self.0.count_before(key).saturating_sub(1)
    }
}

impl<'a> View<'a> for InnerView<'a> {
    const KIND: PageKind = PageKind::Inner;

    fn open(bytes: &'a [u8]) -> Result<(PageHeader, Self), DecodeError> {
        InnerView::open(bytes)
    }

    fn reopen(bytes: &'a [u8], heads: &'a KeyPrefixes) -> Self {
        InnerView(PageView::reopen(bytes, heads))
    }

    fn page(&self) -> &PageView<'a> {
        &self.0
    }
}

/// The bytes of an inner page with these children; there must be at least one. The first separator is
/// ignored.
pub fn encode<'a>(
    header: PageHeader,
    children: impl ExactSizeIterator<Item = (&'a [u8], Child, &'a [u8])> + Clone,
) -> Vec<u8> {
    let second = children.clone().nth(1).map_or(&[][..], |(separator, ..)| separator);
    let last = children.clone().skip(1).last().map_or(&[][..], |(separator, ..)| separator);
    let prefix = &second[..common_bytes(second, last)];
    let mut page = Vec::with_capacity(4 * BLOCK_BYTES);
    let mut writer = PageWriter::new(&mut page, KIND_INNER, header, children.len(), prefix);
    for (index, (separator, child, extra)) in children.enumerate() {
        let rest = if index == 0 { &[][..] } else { &separator[prefix.len()..] };
        writer.entry(rest, |bytes| {
            bytes.extend(child.page.extent.first_block.to_le_bytes());
            bytes.extend(child.page.extent.blocks.to_le_bytes());
            bytes.extend(child.key_id.to_le_bytes());
            bytes.extend(child.page.checksum.to_le_bytes());
            bytes.extend(child.sums.items.to_le_bytes());
            bytes.extend(child.sums.bytes.to_le_bytes());
            bytes.extend(child.sums.hash.to_le_bytes());
            bytes.extend(extra);
        });
    }
    writer.finish();
    page.resize(page.len().next_multiple_of(BLOCK_BYTES), 0);
    page
}
