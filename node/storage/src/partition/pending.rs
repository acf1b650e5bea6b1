//! The effect of pending entries on a memtable: the newest image of each key they write, and the net growth.

use super::content::parts;
use crate::{
    engine::{Entry, LatestImage},
    memtable::{Memtable, entry_bytes},
};
use evenkeel_model::Slot;
use std::{
    collections::{HashMap, hash_map::Entry as MapEntry},
    rc::Rc,
};

#[derive(Debug, Default)]
pub(super) struct Pending {
    keys: HashMap<Rc<[u8]>, PendingKey>,
    /// Net memtable growth once all pending entries are applied.
    growth: i64,
}

#[derive(Clone, Debug)]
struct PendingKey {
    image: Option<Rc<[u8]>>,
    /// The newest entry that writes the key.
    slot: Slot,
    /// Number of entries that write it.
    entries: u32,
    /// Memtable memory that the image will use, and that it will free.
    cost: u64,
    replaces: u64,
}

impl PendingKey {
    fn growth(&self) -> i64 {
        self.cost.cast_signed() - self.replaces.cast_signed()
    }
}

impl Pending {
    pub(super) fn growth(&self) -> i64 {
        self.growth
    }

    pub(super) fn newest(&self, key: &[u8]) -> Option<LatestImage> {
        let pending = self.keys.get(key)?;
        Some(LatestImage { image: pending.image.clone(), pending: Some(pending.slot) })
    }

    /// The memtable memory that a key will use, if it has a pending write.
    pub(super) fn cost(&self, key: &[u8]) -> Option<u64> {
        self.keys.get(key).map(|pending| pending.cost)
    }

    pub(super) fn charge(&mut self, entry: &Entry, memtable: &Memtable) {
        for operation in &entry.operations {
            let (key, image) = parts(operation);
            let keeps = image.is_some() || memtable.keeps_tombstones();
            let cost = if keeps { entry_bytes(key, image.map(|image| &image[..])) } else { 0 };
            let newest =
                PendingKey { image: image.cloned(), slot: entry.slot, entries: 1, cost, replaces: 0 };
            let slot = self.keys.entry(Rc::clone(key));
            let (newest, before) = match &slot {
                MapEntry::Occupied(known) => {
                    let known = known.get();
                    let entries = known.entries + 1;
                    (PendingKey { entries, replaces: known.replaces, ..newest }, known.growth())
                }
                MapEntry::Vacant(_) => {
                    (PendingKey { replaces: memtable.replaceable_bytes(key), ..newest }, 0)
                }
            };
            self.growth += newest.growth() - before;
            slot.insert_entry(newest);
        }
    }

    /// Charges memory for an entry that does not affect the memtable.
    pub(super) fn hold(&mut self, bytes: u64) {
        self.growth += bytes.cast_signed();
    }

    /// Releases such memory.
    pub(super) fn release(&mut self, bytes: u64) {
        self.growth -= bytes.cast_signed();
    }

    /// Records that one pending write to `key` was applied.
    pub(super) fn settle(&mut self, key: Rc<[u8]>, memtable: &Memtable) {
        let MapEntry::Occupied(mut known) = self.keys.entry(key) else { return };
        self.growth -= known.get().growth();
        if known.get().entries == 1 {
            known.remove();
            return;
        }
        known.get_mut().entries -= 1;
        known.get_mut().replaces = memtable.replaceable_bytes(known.key());
        self.growth += known.get().growth();
    }

    pub(super) fn shrink(&mut self) {
        self.keys.shrink_to_fit();
    }
}
