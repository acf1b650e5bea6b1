//! One memtable generation: a sorted map that tracks its memory and its effect on item counts.

use super::{
    key::{Keyed, MemtableKey, Probe},
    merge,
};
use crate::{
    engine::Counts,
    limits::{MEMTABLE_ITEM_OVERHEAD_BYTES, SHARED_OVERHEAD_BYTES},
};
use evenkeel_model::{
    item::{is_system_row, stored_item_bytes},
    system_rows::is_item,
};
use std::{collections::BTreeMap, ops::Bound, rc::Rc};

/// A key's image, or `None` for a tombstone.
pub(crate) type MemtableEntry = Option<Rc<[u8]>>;

/// A change to the counts of the layers below, in items and bytes of items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CountsChange {
    items: i64,
    bytes: i64,
    /// The deletes in `items` that may have removed nothing.
    assumed_deletes: i64,
}

/// Keys with their entries.
#[derive(Debug, Default)]
pub(crate) struct Generation {
    items: BTreeMap<MemtableKey, MemtableEntry>,
    bytes: u64,
    change: CountsChange,
}

impl Counts {
    /// The change in counts when a key gets `image`; `known` is its entry so far.
    pub(crate) fn change(
        key: &[u8],
        known: Option<&MemtableEntry>,
        image: Option<&Rc<[u8]>>,
        has_tree: bool,
    ) -> CountsChange {
        let count =
            |image: &Rc<[u8]>| (i64::from(!is_system_row(image)), stored_item_bytes(image).cast_signed());
        let (items_before, bytes_before) = match known {
            Some(Some(before)) => count(before),
            // Deleting a key that is not in the memtable is assumed to remove a tree item.
            None if has_tree && image.is_none() => (i64::from(is_item(key)), 0),
            Some(None) | None => (0, 0),
        };
        let (items, bytes) = image.map_or((0, 0), count);
        let assumed_deletes = if known.is_none() { items_before } else { 0 };
        CountsChange { items: items - items_before, bytes: bytes - bytes_before, assumed_deletes }
    }
}

impl Generation {
    pub(super) fn get(&self, key: &[u8]) -> Option<&MemtableEntry> {
        self.items.get(&Probe::of(key) as &dyn Keyed)
    }

    /// Returns the previous entry of the key, if there was one.
    pub(super) fn insert(&mut self, key: Rc<[u8]>, image: MemtableEntry) -> Option<MemtableEntry> {
        let without_image = entry_bytes(&key, None);
        self.bytes += without_image + image_bytes(image.as_deref());
        let before = self.items.insert(MemtableKey::from(key), image);
        if let Some(before) = &before {
            self.bytes -= without_image + image_bytes(before.as_deref());
        }
        before
    }

    /// Returns the removed entry of the key, if there was one.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<MemtableEntry> {
        let before = self.items.remove(&Probe::of(key) as &dyn Keyed)?;
        self.bytes -= entry_bytes(key, before.as_deref());
        Some(before)
    }

    pub(super) fn pop_first(&mut self) -> Option<(Rc<[u8]>, MemtableEntry)> {
        let (key, image) = self.items.pop_first()?;
        let key = key.into_bytes();
        self.bytes -= entry_bytes(&key, image.as_deref());
        Some((key, image))
    }

    /// Frees one entry per iteration.
    pub(super) fn free(self) -> impl Iterator<Item = ()> {
        self.items.into_iter().map(drop)
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn count(&mut self, change: CountsChange) {
        self.change.items += change.items;
        self.change.bytes += change.bytes;
        self.change.assumed_deletes += change.assumed_deletes;
    }

    pub(super) fn take_counts(&mut self, other: &Generation) {
        self.count(other.change);
    }

    /// Adds this generation's delta to the counts below it, halved for each split.
    pub(super) fn counts_over(&self, below: Counts, splits: u32) -> Counts {
        let part = |change: i64| change >> splits.min(i64::BITS - 1);
        Counts {
            items: below.items.saturating_add_signed(part(self.change.items)),
            bytes: below.bytes.saturating_add_signed(part(self.change.bytes)),
        }
    }

    /// The most by which it raises the number of items.
    pub(super) fn added_items_max(&self) -> i64 {
        self.change.items + self.change.assumed_deletes
    }

    /// The part in a range, unless the range is empty.
    pub(super) fn slice<'a>(&'a self, lower: &[u8], upper: Option<&[u8]>) -> Option<merge::Slice<'a>> {
        let first = Probe::of(lower);
        let end = upper.map(Probe::of);
        let end = end.as_ref().map_or(Bound::Unbounded, |end| Bound::Excluded(end as &dyn Keyed));
        let empty = upper.is_some_and(|upper| upper <= lower);
        (!empty).then(|| self.items.range::<dyn Keyed, _>((Bound::Included(&first as &dyn Keyed), end)))
    }
}

/// Memory used by one memtable entry.
pub(crate) fn entry_bytes(key: &[u8], image: Option<&[u8]>) -> u64 {
    shared_bytes(key) + image_bytes(image) + MEMTABLE_ITEM_OVERHEAD_BYTES
}

fn image_bytes(image: Option<&[u8]>) -> u64 {
    image.map_or(0, shared_bytes)
}

/// Memory for these bytes and their reference counts, from an allocator with four sizes between two powers of two.
fn shared_bytes(bytes: &[u8]) -> u64 {
    let bytes = bytes.len() + SHARED_OVERHEAD_BYTES;
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16)) as u64
}
