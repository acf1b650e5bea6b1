//! A shard's page file: extents of blocks, a manifest of their contents, and the superblock that points to it.
//!
//! ```text
//! superblock (4 copies) ───► manifest (some extents) ──► root references ──► pages (an extent each)
//!                                      └──► free extents
//! ```
//!
//! - [`extents`] allocates and frees blocks, and never reuses one that a snapshot can see.
//! - [`superblock`] and [`manifest`] are the formats; [`anchor`] reads and writes the four copies.
//! - [`cache`] caches clean pages within a budget.
//! - [`pages`] ties them together: trees are built on [`Pages`].
//!
//! Everything is copy-on-write: a block is written once per allocation. Writing the superblock replaces the manifest
//! atomically. Pages are opaque here, apart from their checksums.

pub mod anchor;
mod batch;
pub(crate) mod bookmarks;
pub mod cache;
mod codec;
mod commit;
mod delta;
pub mod extents;
mod free;
mod holes;
pub mod manifest;
mod margin;
mod open;
pub mod pages;
mod pins;
pub mod superblock;
pub(crate) mod wait;
mod windows;

pub use bookmarks::Bookmarks;
pub use cache::{CacheCounts, Page, PageCache, PageError};
pub use codec::DecodeError;
pub(crate) use extents::USABLE_EXTENT_BLOCKS;
pub use extents::{Extents, SpaceUsed};
pub use free::ExtentSet;
pub use manifest::{LogPosition, Manifest, ManifestRow, RootReference, StateReference};
pub use open::OpenedPages;
pub use pages::{Batch, FinishedBatch, Pages, PagesConfig, Pin, SpaceError, WriteCounts};

pub(crate) use bookmarks::ScrubPosition;
pub(crate) use cache::{Access, PageRead};
pub(crate) use wait::detach;

use evenkeel_host::BLOCK_BYTES;
use std::{fmt, rc::Rc};

/// Blocks at the head of the page file that are reserved for the superblock.
pub const HEAD_BLOCKS: u64 = 64;

/// A contiguous range of blocks of the page file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Extent {
    /// The first block, counted from the beginning of the file.
    pub first_block: u64,
    /// How many blocks, at least one.
    pub blocks: u32,
}

impl Extent {
    /// Offset in the file, in bytes.
    pub fn offset(self) -> u64 {
        self.first_block * BLOCK_BYTES as u64
    }

    pub fn bytes(self) -> usize {
        self.blocks as usize * BLOCK_BYTES
    }
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} blocks at block {}", self.blocks, self.first_block)
    }
}

/// A page's location and checksum. Stored outside the page, so that lost or misdirected writes are detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PageReference {
    pub extent: Extent,
    /// xxh3-64 of all bytes of the extent.
    pub checksum: u64,
}

/// The kind of a page; the cache prefers to keep inner pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PageKind {
    /// Points to other pages.
    Inner,
    /// Holds items.
    Leaf,
}

impl PageReference {
    /// The page as it is sent to another replica. A decoded page no longer matches the reference, so the difference of
    /// the checksums is appended.
    pub fn to_message(self, page: &[u8]) -> Rc<[u8]> {
        let mut message = page.to_vec();
        message.resize(page.len().next_multiple_of(BLOCK_BYTES), 0);
        let difference = checksum(&message) ^ self.checksum;
        if difference != 0 {
            message.extend(difference.to_le_bytes());
        }
        message.into()
    }

    /// Whether a [message](Self::to_message) starts with this page.
    pub fn matches_message(self, message: &[u8]) -> bool {
        let (page, difference) = message.split_at(message.len() / BLOCK_BYTES * BLOCK_BYTES);
        checksum(page) ^ self.checksum == difference.try_into().map_or(0, u64::from_le_bytes)
    }
}

/// The checksum of a page's bytes, as its reference carries it.
pub fn checksum(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes)
}
