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
pub mod compare;
pub mod compression;
mod cursor;
mod filter;
mod get;
pub mod inner;
pub mod leaf;
mod load;
mod merge;
mod packer;
pub mod page;
mod read;
mod read_ahead;
mod remove;
mod runs;
mod split;
mod split_key;
mod subtree;
#[cfg(test)]
mod tests;
pub mod verify;

pub(crate) use cursor::{Cursor, Leaf};
pub(crate) use get::{get, try_get};
pub(crate) use load::{LoadFault, load};
use merge::merge;
pub(crate) use read::{RangeHint, release};
pub use runs::RunLimits;
pub(crate) use runs::{Flush, run_count};
pub(crate) use split::cut;
pub(crate) use split_key::{middle, weigh};

use crate::{
    key_prefixes::KeyPrefixes,
    space::{DecodeError, Page, PageError, PageKind, PageReference, Pages, SpaceError},
};
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Runtime};
use evenkeel_model::PartitionId;
use inner::InnerView;
use leaf::LeafView;
use page::{PageHeader, PageView};

pub use evenkeel_model::log::item_hash;

/// Sizes of pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Leaf size, unless a single item is larger. A leaf may be 50% larger if two would take more space.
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

    /// Enlarges the leaves of a shard with much data, so that their references fit into half of its cache. One larger
    /// read is faster than two.
    pub(crate) fn scaled(self, stored_bytes: u64, cache_bytes: u64) -> Limits {
        const CACHED_BYTES_PER_LEAF: u64 = 26;
        const LEAF_BYTES_MAX: u64 = 16 * 1024;
        let Some(compressed) = self.compressed_leaf_bytes else { return self };
        let needed = stored_bytes.saturating_mul(2 * CACHED_BYTES_PER_LEAF) / cache_bytes.max(1);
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

/// A tree could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// A page could not be read, or does not match its reference.
    #[error(transparent)]
    Page(#[from] PageError),
    /// A page has a valid checksum but is malformed.
    #[error("{file} at block {block} ({blocks} blocks) is malformed: {fault}", file = FileId::Pages)]
    Malformed {
        /// Its first block.
        block: u64,
        /// Its length in blocks.
        blocks: u32,
        /// What is wrong with it.
        fault: DecodeError,
    },
    /// The page file is full or has failed.
    #[error(transparent)]
    Space(#[from] SpaceError),
}

/// A page of a tree in memory.
struct TreePage<D: Disk> {
    reference: PageReference,
    page: Page<D::Buffer>,
}

struct InnerPage<D: Disk>(TreePage<D>);
struct LeafPage<D: Disk>(TreePage<D>);

async fn inner_page<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    reference: PageReference,
) -> Result<InnerPage<D>, TreeError> {
    Ok(InnerPage(TreePage { reference, page: pages.read(reference, PageKind::Inner).await? }))
}

/// Like [`inner_page`], but it may lack the sums.
async fn routing_page<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    reference: PageReference,
) -> Result<InnerPage<D>, TreeError> {
    Ok(InnerPage(TreePage { reference, page: pages.read_as_cached(reference, PageKind::Inner).await? }))
}

async fn leaf_page<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    reference: PageReference,
) -> Result<LeafPage<D>, TreeError> {
    Ok(LeafPage(TreePage { reference, page: pages.read_as_cached(reference, PageKind::Leaf).await? }))
}

/// A typed view of a page of one kind.
trait View<'a>: Sized {
    const KIND: PageKind;

    fn open(bytes: &'a [u8]) -> Result<(PageHeader, Self), DecodeError>;
    fn reopen(bytes: &'a [u8], heads: &'a KeyPrefixes) -> Self;
    fn page(&self) -> &PageView<'a>;
}

impl<D: Disk> TreePage<D> {
    /// A view of the page's content, which is only checked the first time.
    fn view<'a, V: View<'a>>(&'a self) -> Result<V, TreeError> {
        if let Some(heads) = self.page.sound(V::KIND) {
            return Ok(V::reopen(&self.page, heads));
        }
        let (_, view) = V::open(&self.page).map_err(|fault| self.malformed(fault))?;
        let page = view.page();
        self.page.set_sound(V::KIND, page.count(), |index| page.entry(index).0);
        Ok(view)
    }

    fn malformed(&self, fault: DecodeError) -> TreeError {
        let extent = self.reference.extent;
        TreeError::Malformed { block: extent.first_block, blocks: extent.blocks, fault }
    }
}

impl<D: Disk> InnerPage<D> {
    fn view(&self) -> Result<InnerView<'_>, TreeError> {
        self.0.view()
    }
}

impl<D: Disk> LeafPage<D> {
    fn view(&self) -> Result<LeafView<'_>, TreeError> {
        self.0.view()
    }
}

const _: () = assert!(page::PAGE_HEADER_BYTES < BLOCK_BYTES);
