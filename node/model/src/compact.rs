//! The compact item format, version 2: about as large as DynamoDB counts an item, and read in place.
//!
//! An item is the [header](crate::item) followed by one map. Expressions, indexes and JSON see only this form, and
//! [`Item`] converts version 1 for them. `docs/internals/items.md` explains who stores and sends which version.
//!
//! Every value is a head and a payload, so it can be skipped without being parsed. The head's upper four bits are the
//! tag. Its lower four are the payload's length up to 12, or 13, 14 or 15 if the length follows in 1, 2 or 4 bytes.
//!
//! | tag | value | payload |
//! |---|---|---|
//! | 0, 1 | string, binary | the bytes |
//! | 2, 3, 4 | null, false, true | none |
//! | 5 | map | a string and a value per entry, sorted by name |
//! | 6 | list | the elements |
//! | 7, 8, 9 | set of strings, numbers, binaries | the members, sorted; nothing if the only member is empty or zero |
//! | 10, 11 | positive, negative number with exponent 0 | the coefficient without its high zero bytes |
//! | 12, 13 | the same with a positive exponent | the exponent in one byte, then the coefficient |
//! | 14, 15 | the same with a negative exponent | its absolute value in one byte, then the coefficient |
//!
//! If a container's entries exceed 1,024 bytes, an *offset table* follows them within the payload: the offsets of entries
//! 32, 64, 96 and so on, then the number of entries, in four bytes each. All integers are little-endian.
//!
//! The encoding is canonical: equal values have equal bytes, wherever they are. Values are therefore compared and copied
//! as bytes.

mod archive;
mod check;
mod convert;
#[cfg(test)]
mod tests;
mod value;
mod writer;

pub use convert::Format;
pub use value::{Decoded, Elements, Entries, Kind, List, Map, Value};
pub use writer::{Open, Writer};

use crate::item::{HEADER_BYTES, ItemError, ItemView, StoredHeader, packed, stored_item_bytes};
use crate::limits::ITEM_BYTES_MAX;
use crate::value::Attributes;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The largest compact item. The worst case is an attribute with a one-byte name and an empty value.
pub const COMPACT_ITEM_BYTES_MAX: usize = 3 * ITEM_BYTES_MAX + 1024;

/// The format version in the header.
pub(crate) const VERSION: u16 = 2;
/// Containers up to this size have no offset table, because scanning them takes a few microseconds at worst.
const SCANNED_BYTES_MAX: usize = 1024;
/// The entries from one offset to the next. It limits the table to an eighth of the smallest possible entries.
const STRIDE: usize = 32;

/// An item in the compact format. It borrows its bytes unless they had to be converted.
#[derive(Clone, Debug)]
pub struct Item<'a> {
    header: StoredHeader,
    bytes: Cow<'a, [u8]>,
}

impl<'a> Item<'a> {
    /// Reads an item of either version that [`Item::check`] has accepted before. Version 2 takes constant time, because
    /// checksums have covered it since.
    ///
    /// # Errors
    /// The bytes are not a header followed by attributes.
    #[inline]
    pub fn read(bytes: &'a [u8]) -> Result<Item<'a>, ItemError> {
        let header = StoredHeader::read(bytes)?;
        if Format::of(bytes) == Format::Archive {
            return Ok(Item::converted(&ItemView::parse(&packed::unpacked(bytes))?, bytes));
        }
        match Value::split(&bytes[HEADER_BYTES..]) {
            Some((root, [])) if root.kind() == Kind::Map => Ok(Item { header, bytes: Cow::Borrowed(bytes) }),
            _ => Err(ItemError::Malformed("the item is not exactly one map".to_owned())),
        }
    }

    /// Validates untrusted bytes of either version, and measures the item.
    ///
    /// # Errors
    /// Anything that the encoders would not have produced, and items over the limit.
    pub fn check(bytes: &'a [u8]) -> Result<Item<'a>, ItemError> {
        if Format::of(bytes) == Format::Archive {
            return Ok(Item::converted(&ItemView::check(bytes)?, bytes));
        }
        let mut item = Item::read(bytes)?;
        item.header.item_bytes = check::item_bytes(&item)?;
        Ok(item)
    }

    /// The header. After [`Item::check`] its size is the measured one, whatever the bytes claim.
    #[inline]
    pub fn header(&self) -> StoredHeader {
        self.header
    }

    /// The header and the attributes, in version 2.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The same, without copying converted bytes.
    pub fn into_bytes(self) -> Cow<'a, [u8]> {
        self.bytes
    }

    /// The encoded attributes. Two items have equal attributes exactly if these bytes are equal.
    #[inline]
    pub fn body(&self) -> &[u8] {
        &self.bytes[HEADER_BYTES..]
    }

    /// The attributes as a value.
    #[inline]
    pub fn root(&self) -> Value<'_> {
        Value::split(self.body()).expect("every constructor checks or writes the root").0
    }

    /// The attributes, sorted by name.
    #[inline]
    pub fn attributes(&self) -> Map<'_> {
        Map::new(self.root().payload())
    }

    /// The value of the attribute of this name.
    #[inline]
    pub fn get(&self, name: &str) -> Option<Value<'_>> {
        self.attributes().get(name)
    }

    /// An owned copy of the attributes; not for the read path.
    pub fn to_attributes(&self) -> Attributes {
        Attributes::new(self.attributes().to_vec())
    }

    /// An unstamped item with only these attributes, or with all.
    pub fn project(&self, kept: Option<&BTreeSet<&str>>) -> Vec<u8> {
        let Some(kept) = kept else {
            return [&header_of(self.header.item_bytes)[..], self.body()].concat();
        };
        let found = || kept.iter().filter_map(|name| Some((name, self.get(name)?.encoded())));
        let mut writer = Writer::item(found().map(|(name, value)| 2 + name.len() + value.len()).sum());
        for (name, value) in found() {
            writer.string(name);
            writer.copy(value);
        }
        writer.into_item()
    }
}

/// Encodes an item; timestamp and slot are left zero for the partition to stamp. Unsorted names or sets are written as
/// they are, so that [`Item::check`] rejects them.
pub fn encode(attributes: &Attributes) -> Vec<u8> {
    let item_bytes = attributes.size_bytes();
    let mut writer = Writer::item(item_bytes + item_bytes / 4 + 2 * attributes.as_slice().len());
    writer.entries(attributes.as_slice());
    writer.into_item_with(&header_of(u32::try_from(item_bytes).unwrap_or(u32::MAX)))
}

/// An upper bound on the number of values in an item of either version, which need not be valid. Work on an item grows
/// with that number, whereas a long string costs only its copy. It reads at most a few hundred bytes.
#[inline]
pub fn structure_bytes(item: &[u8]) -> usize {
    match Format::of(item) {
        Format::Archive => packed::unpacked_bytes(item).saturating_sub(stored_item_bytes(item) as usize),
        Format::Compact if item.len() <= SCANNED_BYTES_MAX => item.len(),
        Format::Compact => item.len() - Item::read(item).map_or(0, |item| text_bytes(item.attributes())),
    }
}

/// The bytes of strings and binaries among the first attributes.
fn text_bytes(attributes: Map<'_>) -> usize {
    let values = attributes.iter().take(2 * STRIDE).map(|(_, value)| value);
    let texts = values.filter(|value| matches!(value.kind(), Kind::String | Kind::Binary));
    texts.map(|text| text.payload().len()).sum()
}

fn header_of(item_bytes: u32) -> [u8; HEADER_BYTES] {
    Format::Compact.header(&crate::item::outline(item_bytes))
}
