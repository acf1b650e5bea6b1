//! The format of log records, shared by the WAL and the archive. Routers read archives with it, without the engine.

pub mod bytes;
pub mod entry_metadata;
mod payload;
pub mod record;
mod view;

pub use view::PayloadView;

use crate::Slot;
use std::rc::Rc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// A change of one item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Put {
        /// The encoded key.
        key: Rc<[u8]>,
        /// The stored item.
        image: Rc<[u8]>,
    },
    Delete {
        /// The encoded key.
        key: Rc<[u8]>,
    },
}

/// A position in a partition's log: a slot and its entry's chained checksum, which covers the whole prefix. Slot 0 is
/// the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub slot: Slot,
    /// The entry's checksum; 0 at the beginning.
    pub checksum: u128,
}

/// The hash of an item. The content hash of a partition is the sum of these modulo 2^128.
#[inline]
pub fn item_hash(key: &[u8], image: &[u8]) -> u128 {
    xxh3_128_with_seed(image, xxh3_64(key))
}
