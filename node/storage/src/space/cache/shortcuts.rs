//! Remembers which leaf has a recently read key, so that the next get need not search every run.
//!
//! Pages never change, so the leaf depends only on the key and the root. Entries of an earlier root are never found again.

use crate::space::{Extent, PageReference};
use std::cell::RefCell;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// About one entry per cached leaf, which adds 0.4 % to the cache.
const CACHE_BYTES_PER_ENTRY: u64 = 8192;
const ENTRIES_MIN: u64 = 64;
const ENTRIES_MAX: u64 = 1 << 20;

/// A direct-mapped table. An entry is a tag and a page reference, as integers, so that unused ones take no memory.
pub(crate) struct Shortcuts(RefCell<Vec<[u64; 4]>>);

/// The entry for one key under one root.
pub(crate) struct Shortcut<'a> {
    table: &'a Shortcuts,
    index: usize,
    tag: u64,
}

impl Shortcuts {
    pub(super) fn new(cache_bytes: u64) -> Self {
        let count = (cache_bytes / CACHE_BYTES_PER_ENTRY).clamp(ENTRIES_MIN, ENTRIES_MAX);
        Shortcuts(RefCell::new(vec![[0; 4]; count as usize]))
    }

    pub(crate) fn of(&self, root: &PageReference, key: &[u8]) -> Shortcut<'_> {
        let hash = xxh3_128_with_seed(key, root.checksum);
        Shortcut { table: self, index: (hash >> 64) as usize % self.0.borrow().len(), tag: hash as u64 }
    }
}

impl Shortcut<'_> {
    pub(crate) fn leaf(&self) -> Option<PageReference> {
        let [tag, first_block, blocks, checksum] = self.table.0.borrow()[self.index];
        (tag == self.tag)
            .then_some(PageReference { extent: Extent { first_block, blocks: blocks as u32 }, checksum })
    }

    pub(crate) fn set(&self, PageReference { extent, checksum }: PageReference) {
        self.table.0.borrow_mut()[self.index] =
            [self.tag, extent.first_block, extent.blocks.into(), checksum];
    }
}
