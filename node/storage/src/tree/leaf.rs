//! Leaves: items in key order.
//!
//! In each entry the stored item follows the rest of its key, up to the end of the entry. An item larger
//! than a leaf is a leaf of its own, in an extent of its own size.

use super::{
    View,
    change::Change,
    page::{
        KEY_LENGTH_BYTES, KIND_LEAF, KIND_RUN_LEAF, OFFSET_BYTES, PAGE_HEADER_BYTES, PageHeader, PageView,
        PageWriter, common_bytes,
    },
};
use crate::{
    key_prefixes::KeyPrefixes,
    space::{DecodeError, PageKind},
};

/// Overhead per item in a leaf, excluding key and image.
pub const ITEM_OVERHEAD_BYTES: usize = OFFSET_BYTES + KEY_LENGTH_BYTES;

#[derive(Clone, Copy, Debug)]
pub struct LeafView<'a>(PageView<'a>);

impl<'a> LeafView<'a> {
    /// Checks that `bytes` are a leaf, except for the order of its keys.
    ///
    /// # Errors
    /// The first field with an impossible value.
    pub fn open(bytes: &'a [u8]) -> Result<(PageHeader, Self), DecodeError> {
        let is_run = bytes.get(6) == Some(&KIND_RUN_LEAF);
        let (header, view) = PageView::open(bytes, if is_run { KIND_RUN_LEAF } else { KIND_LEAF }, 0)?;
        if is_run && let Some(at) = (0..view.count()).find(|&at| Change::decode(view.entry(at).1).is_none()) {
            return Err(DecodeError { what: "entry of a run", at, found: view.entry(at).1.len() as u64 });
        }
        if header.level != 0 || view.count() == 0 {
            return Err(DecodeError { what: "level of a leaf", at: 7, found: header.level.into() });
        }
        Ok((header, LeafView(view)))
    }

    /// How many items there are, at least one.
    pub fn count(&self) -> usize {
        self.0.count()
    }

    /// An item as three parts: the prefix common to all keys, the rest of its key, its image.
    pub fn item(&self, index: usize) -> (&'a [u8], &'a [u8], &'a [u8]) {
        let (rest, image) = self.0.entry(index);
        (self.0.prefix(), rest, image)
    }

    pub fn get(&self, key: &[u8]) -> Option<&'a [u8]> {
        let at = self.first_at(key);
        if at >= self.count() {
            return None;
        }
        let (prefix, rest, image) = self.item(at);
        (key.strip_prefix(prefix) == Some(rest)).then_some(image)
    }

    pub(super) fn is_run(&self) -> bool {
        self.0.kind() == KIND_RUN_LEAF
    }

    /// What this layer holds for a key.
    pub(super) fn find(&self, key: &[u8]) -> Option<Change<'a>> {
        self.get(key).map(|value| Change::of_value(value, self.is_run()))
    }

    /// The entry at an index.
    pub(super) fn value(&self, index: usize) -> Change<'a> {
        Change::of_value(self.0.entry(index).1, self.is_run())
    }

    /// The same. Its key replaces the content of `key`.
    pub(super) fn change(&self, index: usize, key: &mut Vec<u8>) -> Change<'a> {
        let (prefix, rest, value) = self.item(index);
        key.clear();
        key.extend_from_slice(prefix);
        key.extend_from_slice(rest);
        Change::of_value(value, self.is_run())
    }

    /// The indexes of the entries in a key range.
    pub(super) fn indexes(&self, lower: &[u8], upper: Option<&[u8]>) -> std::ops::Range<usize> {
        let first = self.first_at(lower);
        first..upper.map_or(self.count(), |upper| self.first_at(upper).max(first))
    }

    /// Index of the first item whose key is `key` or greater.
    pub fn first_at(&self, key: &[u8]) -> usize {
        self.0.count_before(key)
    }
}

impl<'a> View<'a> for LeafView<'a> {
    const KIND: PageKind = PageKind::Leaf;

    fn open(bytes: &'a [u8]) -> Result<(PageHeader, Self), DecodeError> {
        LeafView::open(bytes)
    }

    fn reopen(bytes: &'a [u8], heads: &'a KeyPrefixes) -> Self {
        LeafView(PageView::reopen(bytes, heads))
    }

    fn page(&self) -> &PageView<'a> {
        &self.0
    }
}

/// Builds a leaf in `page`, without padding. The items must be in order, and there must be at least one.
pub fn encode<'a>(
    page: &mut Vec<u8>,
    kind: u8,
    header: PageHeader,
    items: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + Clone,
) {
    let first = items.clone().next().map_or(&[][..], |(key, _)| key);
    let last = items.clone().last().map_or(&[][..], |(key, _)| key);
    let prefix = &first[..common_bytes(first, last)];
    let mut writer = PageWriter::new(page, kind, header, items.len(), prefix);
    for (key, image) in items {
        writer.entry(&key[prefix.len()..], |bytes| bytes.extend(image));
    }
    writer.finish();
}

const _: () = assert!(PAGE_HEADER_BYTES + ITEM_OVERHEAD_BYTES < evenkeel_host::BLOCK_BYTES);
