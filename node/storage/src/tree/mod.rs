//! A partition's tree: an immutable B+tree in the shard's page file.
//!
//! - [`page`] is the common page format; [`leaf`] and [`inner`] are the two kinds.
//! - `merge` flushes a memtable, copying only changed pages; `builder` assembles pages, `load` builds a tree from a
//!   stream, and `split` splits one.
//! - `get` and `cursor` read keys and ranges, [`verify`] checks every page, [`compare`] diffs two trees, and `split_key`
//!   finds the middle.
//! - `runs` keeps sparse changes in front of a large tree. One root covers both.
//!
//! A tree is identified by its root reference, and each page by its parent's reference: location, checksum and subtree
//! sums. Pages never change, so readers need no latches and a tree stays valid while pinned.
//!
//! This module is unaware of logs and slots, and does not interpret images.

mod builder;
mod change;
mod changes;
pub mod compare;
pub mod compression;
mod correction;
mod cursor;
mod filter;
mod get;
pub mod inner;
pub mod leaf;
mod load;
mod merge;
mod packer;
pub mod page;
mod pages;
mod range_hash;
mod read;
mod read_ahead;
mod remove;
mod routes;
mod runs;
mod split;
mod split_key;
mod subtree;
#[cfg(test)]
mod tests;
pub mod verify;
mod versions;

pub use correction::PageCorrector;
pub(crate) use cursor::{Cursor, Leaf};
pub use cursor::{DamagedRange, PageProof, Surroundings, UncertainEntry, UnreadablePage};
pub(crate) use get::{get, try_get};
pub(crate) use load::{LoadFault, load};
pub use range_hash::DividedRange;
pub(crate) use range_hash::{divide, hash_parts};
pub(crate) use read::{RangeHint, release};
pub(crate) use routes::Condensed;
pub use runs::RunLimits;
pub(crate) use runs::{Flush, Garbage, RewriteBudget, garbage, run_count};
pub(crate) use split::split_tree;
pub(crate) use split_key::{range_bytes, split_key};

use crate::{
    key_prefixes::KeyPrefixes,
    space::{DecodeError, PageKind},
};
use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::PartitionId;
use page::{PageHeader, PageView};

pub use evenkeel_model::log::item_hash;
pub use pages::TreeError;

/// Sizes of pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The size of a plain leaf. It takes more blocks if its items would fill these badly.
    pub leaf_bytes: usize,
    /// Size of an inner page, unless its separators are very long.
    pub inner_bytes: usize,
    /// The size to which a compressed leaf is filled; `None` turns compression off.
    pub compressed_leaf_bytes: Option<usize>,
    /// When runs are written and merged.
    pub runs: RunLimits,
}

impl Limits {
    /// For tests: plain pages of one block.
    pub const SMALL: Limits = Limits {
        leaf_bytes: BLOCK_BYTES,
        inner_bytes: BLOCK_BYTES,
        compressed_leaf_bytes: None,
        runs: RunLimits::DEFAULT,
    };

    /// For tests: the same with compression, and with runs on the smallest trees.
    pub const EAGER: Limits =
        Limits { compressed_leaf_bytes: Some(BLOCK_BYTES), runs: RunLimits::EAGER, ..Limits::SMALL };

    /// Enlarges the leaves of a shard with much data, so that their references fit into its cache beside the filters of
    /// its runs. One larger read is faster than two.
    pub(crate) fn scaled(self, stored_bytes: u64, items: u64, cache_bytes: u64) -> Limits {
        const CACHED_BYTES_PER_LEAF: u64 = 16;
        /// Between those of a key with and without a sort key.
        const FILTER_BYTES_PER_CHANGE: u64 = 3;
        /// 1/N of the cache is left to leaves and upper pages.
        const OTHER_PAGES_PART: u64 = 8;
        const LEAF_BYTES_MAX: u64 = 16 * 1024;
        let Some(compressed) = self.compressed_leaf_bytes else { return self };
        let filter_bytes = items * self.runs.fold_percent / 100 * FILTER_BYTES_PER_CHANGE;
        let available = (cache_bytes - cache_bytes / OTHER_PAGES_PART).saturating_sub(filter_bytes);
        let needed = stored_bytes.saturating_mul(CACHED_BYTES_PER_LEAF) / available.max(1);
        let needed = (needed.min(LEAF_BYTES_MAX) as usize).next_multiple_of(BLOCK_BYTES);
        Limits {
            leaf_bytes: self.leaf_bytes.max(needed),
            compressed_leaf_bytes: Some(compressed.max(needed)),
            ..self
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            leaf_bytes: 8 * 1024,
            inner_bytes: 16 * 1024,
            compressed_leaf_bytes: Some(BLOCK_BYTES),
            runs: RunLimits::DEFAULT,
        }
    }
}

/// The partition of a tree, and the sizes of its pages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TreeLayout {
    pub(crate) partition: PartitionId,
    pub(crate) limits: Limits,
    /// Whether the values are changes instead of items.
    pub(crate) is_run: bool,
}

/// A typed view of a page of one kind.
trait View<'a>: Sized {
    const KIND: PageKind;

    fn open(bytes: &'a [u8]) -> Result<(PageHeader, Self), DecodeError>;
    fn reopen(bytes: &'a [u8], heads: &'a KeyPrefixes) -> Self;
    fn page(&self) -> &PageView<'a>;
}

const _: () = assert!(page::PAGE_HEADER_BYTES < BLOCK_BYTES);
