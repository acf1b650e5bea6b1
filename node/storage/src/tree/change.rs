//! An entry of a run: a key's new image or its deletion, and the sums of the image that it replaces.
//!
//! ```text
//! bytes  field
//!     1  flags: bit 0, it has an image; bit 1, it replaces one; bit 2, that one counts as an item; bit 3, it is blind
//!    16  with bit 1, unless it is blind: the replaced image's hash
//!     4  with bit 1: the replaced image's size
//!        with bit 0: the image
//! ```
//!
//! Its sums are the new image's minus the replaced one's. The sums of a base and its runs therefore add up to those of
//! the visible items, in every key range.
//!
//! A *blind* entry was written without reading the replaced image. It records a guess at its size, and no hash. The sums are
//! then estimates, until a compaction or fold meets that image.

use super::inner::Sums;
use crate::bytes::{u32_at, u128_at};

const HAS_IMAGE: u8 = 1;
const REPLACES: u8 = 2;
const REPLACES_ITEM: u8 = 4;
const BLIND: u8 = 8;
const HASH_BYTES: usize = 16;
const SIZE_BYTES: usize = 4;

/// What a layer holds for a key. An item of the base replaces nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change<'a> {
    /// `None` for a tombstone.
    pub image: Option<&'a [u8]>,
    pub replaced: Option<Sums>,
    /// Whether `replaced` is only a guess.
    pub is_blind: bool,
}

impl<'a> Change<'a> {
    /// A change that says nothing about an earlier image.
    pub fn plain(image: Option<&'a [u8]>) -> Self {
        Change { image, replaced: None, is_blind: false }
    }

    /// Reads a value that is known to be valid.
    pub fn of_value(value: &'a [u8], is_run: bool) -> Self {
        if is_run {
            Change::decode(value).expect("it was checked or encoded here")
        } else {
            Change::plain(Some(value))
        }
    }

    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let (&flags, mut rest) = value.split_first().filter(|(flags, _)| **flags < 2 * BLIND)?;
        let is_blind = flags & BLIND != 0;
        let mut replaced = None;
        if flags & REPLACES != 0 {
            let hash = if is_blind { 0 } else { u128_at(rest.split_off(..HASH_BYTES)?, 0) };
            let bytes = u32_at(rest.split_off(..SIZE_BYTES)?, 0).into();
            replaced = Some(Sums { items: u64::from(flags & REPLACES_ITEM != 0), bytes, hash });
        }
        Some(Change { image: (flags & HAS_IMAGE != 0).then_some(rest), replaced, is_blind })
    }

    /// Whether it is a tombstone that is known to hide nothing.
    pub fn is_void(self) -> bool {
        self.image.is_none() && self.replaced.is_none() && !self.is_blind
    }

    /// Appends its value in a run.
    pub fn encode(self, buffer: &mut Vec<u8>) {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        buffer.push(
            flag(self.image.is_some(), HAS_IMAGE)
                | flag(self.replaced.is_some(), REPLACES)
                | flag(self.replaced.is_some_and(|replaced| replaced.items > 0), REPLACES_ITEM)
                | flag(self.is_blind, BLIND),
        );
        if let Some(Sums { bytes, hash, .. }) = self.replaced {
            if !self.is_blind {
                buffer.extend(hash.to_le_bytes());
            }
            buffer.extend(u32::try_from(bytes).expect("an item's size has 32 bits").to_le_bytes());
        }
        buffer.extend_from_slice(self.image.unwrap_or_default());
    }

    /// The sums of its image.
    pub fn image_sums(self, key: &[u8]) -> Sums {
        self.image.map(|image| Sums::of_item(key, image)).unwrap_or_default()
    }

    pub fn sums(self, key: &[u8]) -> Sums {
        self.image_sums(key).minus(self.replaced.unwrap_or_default())
    }

    /// The bytes that it takes, or that it keeps from being freed.
    pub fn weight(self, key: &[u8]) -> u64 {
        let replaced = self.replaced.map_or(0, |sums| sums.bytes);
        key.len() as u64 + replaced.max(self.image.map_or(0, <[u8]>::len) as u64)
    }
}
