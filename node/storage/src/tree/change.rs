//! An entry of a run: a key's new image or its deletion, and the sums of the image that it replaces.
//!
//! ```text
//! bytes  field
//!     1  flags: bit 0, it has an image; bit 1, it replaces one; bit 2, that one counts as an item
//!    20  with bit 1: the replaced image's hash (16) and size (4)
//!        with bit 0: the image
//! ```
//!
//! Its sums are the new image's minus the replaced one's. The sums of a base and its runs therefore add up to those of
//! the visible items, in every key range.

use super::inner::Sums;
use crate::bytes::{u32_at, u128_at};
use std::rc::Rc;

const HAS_IMAGE: u8 = 1;
const REPLACES: u8 = 2;
const REPLACES_ITEM: u8 = 4;
const REPLACED_BYTES: usize = 20;

/// What a layer holds for a key. An item of the base replaces nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change<'a> {
    /// `None` for a tombstone.
    pub image: Option<&'a [u8]>,
    pub replaced: Option<Sums>,
}

impl<'a> Change<'a> {
    /// Reads a value that is known to be valid.
    pub fn of_value(value: &'a [u8], is_run: bool) -> Self {
        if is_run {
            Change::decode(value).expect("it was checked or encoded here")
        } else {
            Change { image: Some(value), replaced: None }
        }
    }

    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let (&flags, rest) = value.split_first().filter(|(flags, _)| **flags < 2 * REPLACES_ITEM)?;
        let (old, image) = rest.split_at_checked(if flags & REPLACES == 0 { 0 } else { REPLACED_BYTES })?;
        let replaced = (!old.is_empty()).then(|| Sums {
            items: u64::from(flags & REPLACES_ITEM != 0),
            bytes: u32_at(old, 16).into(),
            hash: u128_at(old, 0),
        });
        Some(Change { image: (flags & HAS_IMAGE != 0).then_some(image), replaced })
    }

    /// Its value in a run; `None` if it deletes nothing.
    pub fn encode(self, buffer: &mut Vec<u8>) -> Option<Rc<[u8]>> {
        buffer.clear();
        buffer.push(if self.image.is_some() { HAS_IMAGE } else { 0 });
        if let Some(Sums { items, bytes, hash }) = self.replaced {
            buffer[0] |= if items == 0 { REPLACES } else { REPLACES | REPLACES_ITEM };
            buffer.extend(hash.to_le_bytes());
            buffer.extend(u32::try_from(bytes).expect("an item's size has 32 bits").to_le_bytes());
        }
        buffer.extend_from_slice(self.image.unwrap_or_default());
        (buffer[0] != 0).then(|| Rc::from(&buffer[..]))
    }

    pub fn sums(self, key: &[u8]) -> Sums {
        let new = self.image.map(|image| Sums::of_item(key, image));
        new.unwrap_or_default().minus(self.replaced.unwrap_or_default())
    }

    /// The bytes that it takes, or that it keeps from being freed.
    pub fn weight(self, key: &[u8]) -> u64 {
        let replaced = self.replaced.map_or(0, |sums| sums.bytes);
        key.len() as u64 + replaced.max(self.image.map_or(0, <[u8]>::len) as u64)
    }
}
