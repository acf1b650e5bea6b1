//! The header of every stored item, and format version 1, whose attributes are an rkyv archive.
//!
//! Version 1 is the format of catalogue rows. Tables store the [`compact`] version 2.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 2 | format version, 1 or 2 |
//! | 2 | 2 | flags: bit 0 for a row that is not a table item, bit 1 for a packed row (`item/packed.rs`); all others 0 |
//! | 4 | 4 | item size by DynamoDB's rules |
//! | 8 | 8 | write timestamp |
//! | 16 | 8 | slot |
//! | 24 | 8 | origin of a write to a global table (`global.rs`), or 0 |
//! | 32 | … | the attributes; in version 1 an rkyv archive with its root at the end |
//!
//! All integers are little-endian. The client encodes the item once and leaves timestamp and slot zero; the partition
//! that orders the write stamps them. The bytes never change after that.
//!
//! System rows ([`crate::system_rows`]) have the same header and their own body format.

#[doc(hidden)]
pub mod packed;

use crate::compact::{self, Format};
use crate::ids::Slot;
use crate::limits;
use crate::time::Timestamp;
use crate::value::{ArchivedAttribute, Attributes, checked_attributes_bytes};
use rkyv::validation::Validator;
use rkyv::validation::archive::ArchiveValidator;
use rkyv::validation::shared::SharedValidator;
use rkyv::vec::ArchivedVec;
use rkyv::{Archive, Serialize, rancor};

/// Bytes of the header of a stored item.
pub const HEADER_BYTES: usize = 32;
pub(crate) const VERSION: u16 = 1;
/// The origin field of the header.
pub(crate) const ORIGIN: std::ops::Range<usize> = 24..HEADER_BYTES;
/// Flag for rows that are not table items.
const FLAG_SYSTEM_ROW: u8 = 1;
/// Encoding overhead reserved per non-nested attribute.
const ATTRIBUTE_RESERVE_BYTES: usize = 40;

/// How deep the archive of an item may nest: two sub-objects a level, and the root.
pub(crate) const ARCHIVE_DEPTH_MAX: usize = 2 * limits::NESTING_LEVELS_READ_MAX + 4;

/// The fields of a stored item's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredHeader {
    /// Item size by DynamoDB's rules, in bytes.
    pub item_bytes: u32,
    /// When the write was ordered.
    pub timestamp: Timestamp,
    /// The write's slot in its partition's log.
    pub slot: Slot,
}

impl StoredHeader {
    /// The header with which a stored image begins.
    ///
    /// # Errors
    /// The bytes are too short, or in an unknown format.
    #[inline]
    pub fn read(bytes: &[u8]) -> Result<StoredHeader, ItemError> {
        if bytes.len() < HEADER_BYTES {
            return Err(ItemError::Short(bytes.len()));
        }
        let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let version = u16::from_le_bytes([bytes[0], bytes[1]]);
        if !is_known(version) {
            return Err(ItemError::Version(version));
        }
        Ok(StoredHeader {
            item_bytes: u32::from_le_bytes(bytes[4..8].try_into().expect("four bytes")),
            timestamp: Timestamp(u64_at(8)),
            slot: Slot(u64_at(16)),
        })
    }
}

#[inline]
fn is_known(version: u16) -> bool {
    version == VERSION || version == compact::VERSION
}

/// Why bytes are not a stored item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ItemError {
    /// Shorter than a header.
    #[error("a stored item has at least {HEADER_BYTES} bytes, not {0}")]
    Short(usize),
    /// A format this program does not know.
    #[error("stored item of unknown format version {0}; this program reads versions 1 and 2")]
    Version(u16),
    /// The archive does not hold attributes.
    #[error("malformed attributes: {0}")]
    Malformed(String),
    /// Over the limit of an item.
    #[error("item of {0} bytes exceeds {max} bytes", max = limits::ITEM_BYTES_MAX)]
    TooLarge(usize),
}

/// Encodes an item; timestamp and slot are left zero for the partition to stamp.
pub fn encode_item(attributes: &Attributes) -> Vec<u8> {
    let item_bytes = attributes.size_bytes();
    let room = ATTRIBUTE_RESERVE_BYTES * attributes.as_slice().len();
    let mut bytes = Vec::with_capacity(HEADER_BYTES + item_bytes + room);
    bytes.resize(HEADER_BYTES, 0u8);
    bytes[0..2].copy_from_slice(&VERSION.to_le_bytes());
    bytes[4..8].copy_from_slice(&u32::try_from(item_bytes).unwrap_or(u32::MAX).to_le_bytes());
    let result: Result<Vec<u8>, rancor::Panic> =
        rkyv::api::high::to_bytes_in(attributes.archived_form(), bytes);
    match result {
        Ok(bytes) => bytes,
    }
}

/// Size by DynamoDB's rules of a stored item, read from its header. Bytes too short to be an item count with their own
/// length.
pub fn stored_item_bytes(stored: &[u8]) -> u64 {
    match stored.get(4..8) {
        Some(field) if stored.len() >= HEADER_BYTES => {
            u64::from(u32::from_le_bytes(field.try_into().expect("four bytes")))
        }
        _ => stored.len() as u64,
    }
}

/// How much of an item a response should contain.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq))]
#[repr(u8)]
pub enum ReturnContent {
    /// Nothing.
    #[default]
    Nothing = 0,
    /// All of it.
    Item = 1,
    /// Only its size, in the form of an [`outline`].
    Size = 2,
}

impl From<bool> for ReturnContent {
    /// The item, or nothing.
    fn from(item: bool) -> ReturnContent {
        if item { ReturnContent::Item } else { ReturnContent::Nothing }
    }
}

impl From<ArchivedReturnContent> for ReturnContent {
    fn from(wanted: ArchivedReturnContent) -> ReturnContent {
        match wanted {
            ArchivedReturnContent::Nothing => ReturnContent::Nothing,
            ArchivedReturnContent::Item => ReturnContent::Item,
            ArchivedReturnContent::Size => ReturnContent::Size,
        }
    }
}

/// A header-only stand-in for an item whose size alone was requested. [`stored_item_bytes`] reads it.
pub fn outline(item_bytes: u32) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[0..2].copy_from_slice(&VERSION.to_le_bytes());
    header[4..8].copy_from_slice(&item_bytes.to_le_bytes());
    header
}

/// Flags an encoded row as not being a table item.
pub fn set_aside(image: &mut [u8]) {
    image[2] |= FLAG_SYSTEM_ROW;
}

/// Whether a stored image is such a row.
pub fn is_system_row(image: &[u8]) -> bool {
    image.len() >= HEADER_BYTES
        && image[2] & FLAG_SYSTEM_ROW != 0
        && is_known(u16::from_le_bytes([image[0], image[1]]))
}

/// The image of a system row, which does not count as data.
pub fn system_row_image(body: &[u8]) -> Vec<u8> {
    let mut image = [&outline(0)[..], body].concat();
    set_aside(&mut image);
    image
}

/// Writes timestamp, slot and the checked size into an encoded item, and clears its origin.
pub fn stamp_item(bytes: &mut [u8], header: StoredHeader) {
    bytes[4..8].copy_from_slice(&header.item_bytes.to_le_bytes());
    bytes[8..16].copy_from_slice(&header.timestamp.0.to_le_bytes());
    bytes[16..24].copy_from_slice(&header.slot.0.to_le_bytes());
    bytes[ORIGIN].fill(0);
}

/// An item of version 1, checked and read in place.
#[derive(Clone, Copy)]
pub struct ItemView<'a> {
    header: StoredHeader,
    attributes: &'a ArchivedVec<ArchivedAttribute>,
}

impl<'a> ItemView<'a> {
    /// Validates the structure, ordering and numbers of untrusted bytes, and computes the item size.
    ///
    /// # Errors
    /// Anything that [`encode_item`] would not have produced, and items over the limit.
    pub fn check(bytes: &'a [u8]) -> Result<ItemView<'a>, ItemError> {
        let mut view = ItemView::parse(bytes)?;
        let item_bytes = checked_attributes_bytes(view.attributes)
            .ok_or_else(|| ItemError::Malformed("a name, set or number out of order".to_owned()))?;
        if item_bytes > limits::ITEM_BYTES_MAX {
            return Err(ItemError::TooLarge(item_bytes));
        }
        view.header.item_bytes = u32::try_from(item_bytes).expect("within the limit of an item");
        Ok(view)
    }

    /// Checks the archive's structure only: enough for bytes that [`ItemView::check`] let in.
    ///
    /// # Errors
    /// Anything that is not a header and an archive of attributes.
    pub fn parse(bytes: &'a [u8]) -> Result<ItemView<'a>, ItemError> {
        let header = StoredHeader::read(bytes)?;
        if Format::of(bytes) != Format::Archive {
            return Err(ItemError::Malformed("an `ItemView` needs format version 1, not 2".to_owned()));
        }
        let archive = &bytes[HEADER_BYTES..];
        let depth = std::num::NonZeroUsize::new(ARCHIVE_DEPTH_MAX);
        let mut validator =
            Validator::new(ArchiveValidator::with_max_depth(archive, depth), SharedValidator::new());
        let attributes = rkyv::api::access_with_context::<ArchivedVec<ArchivedAttribute>, _, rancor::Error>(
            archive,
            &mut validator,
        )
        .map_err(|error| ItemError::Malformed(error.to_string()))?;
        Ok(ItemView { header, attributes })
    }

    /// The header; after [`ItemView::check`] its size is the measured one.
    pub fn header(&self) -> StoredHeader {
        self.header
    }

    /// The attributes, sorted by name.
    pub fn attributes(&self) -> &'a [ArchivedAttribute] {
        self.attributes
    }

    /// The attribute of this name.
    pub fn get(&self, name: &str) -> Option<&'a ArchivedAttribute> {
        let at = self.attributes.binary_search_by(|attribute| attribute.name.as_str().cmp(name)).ok()?;
        Some(&self.attributes[at])
    }

    /// An owned copy of the attributes; not for the read path.
    pub fn to_attributes(&self) -> Attributes {
        self.attributes.iter().map(|a| (a.name.as_str(), a.value.to_value())).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::number::Number;
    use crate::value::{Attribute, AttributeValue};
    use proptest::prelude::*;

    pub(crate) fn everything() -> Attributes {
        let number = |text: &str| Number::parse(text).unwrap();
        let nested =
            vec![Attribute { name: "k".into(), value: AttributeValue::L(vec![AttributeValue::Null]) }];
        Attributes::from_iter([
            ("s", AttributeValue::S("text".into())),
            ("n", AttributeValue::N(number("-1.5"))),
            ("b", AttributeValue::B(vec![0, 255])),
            ("bool", AttributeValue::Bool(true)),
            ("null", AttributeValue::Null),
            ("m", AttributeValue::M(nested)),
            ("l", AttributeValue::L(vec![AttributeValue::S(String::new())])),
            ("ss", AttributeValue::Ss(vec!["a".into(), "b".into()])),
            ("ns", AttributeValue::Ns(vec![number("1"), number("2")])),
            ("bs", AttributeValue::Bs(vec![vec![], vec![1]])),
        ])
    }

    #[test]
    fn an_item_round_trips() {
        let bytes = encode_item(&everything());
        let view = ItemView::check(&bytes).unwrap();
        assert_eq!(view.to_attributes(), everything());
        assert_eq!(view.header().item_bytes as usize, everything().size_bytes());
        assert!(view.get("null").is_some() && view.get("absent").is_none());
    }

    #[test]
    fn the_item_format_of_version_1_is_frozen() {
        let attributes = Attributes::from_iter([
            ("n", AttributeValue::N(Number::parse("12.5").unwrap())),
            ("pk", AttributeValue::S("a longer value".into())),
        ]);
        let mut bytes = encode_item(&attributes);
        stamp_item(&mut bytes, StoredHeader { item_bytes: 20, timestamp: Timestamp(2), slot: Slot(3) });
        assert_eq!(
            crate::hex::Hex(&bytes).to_string(),
            concat!(
                "0100000014000000020000000000000003000000000000000000000000000000",
                "7d000000000000000000000000000000ffff0061206c6f6e6765722076616c75",
                "656effffffffffffff01d6ffffff00000000706bffffffffffff008e000000d8ffffffdeffffff02000000"
            )
        );
        assert_eq!(ItemView::check(&bytes).unwrap().to_attributes(), attributes);
    }

    #[test]
    fn a_system_row_is_flagged_and_readable_as_an_item() {
        let mut bytes = encode_item(&everything());
        assert!(!is_system_row(&bytes) && !is_system_row(b"\x01\0\x01") && !is_system_row(&[1; 40]));
        set_aside(&mut bytes);
        assert!(is_system_row(&bytes) && bytes[..4] == [1, 0, 1, 0]);
        assert_eq!(ItemView::check(&bytes).unwrap().to_attributes(), everything());
        let mut row = system_row_image(b"row");
        let header = StoredHeader { item_bytes: 0, timestamp: Timestamp(2), slot: Slot(3) };
        stamp_item(&mut row, header);
        assert!(is_system_row(&row) && stored_item_bytes(&row) == 0);
        assert_eq!((StoredHeader::read(&row), &row[HEADER_BYTES..]), (Ok(header), &b"row"[..]));
    }

    #[test]
    fn nesting_far_beyond_the_limit_is_refused_without_a_stack_overflow() {
        let mut value = AttributeValue::Null;
        for _ in 0..200 {
            value = AttributeValue::L(vec![value]);
        }
        let bytes = encode_item(&Attributes::from_iter([("l", value)]));
        assert!(matches!(ItemView::check(&bytes), Err(ItemError::Malformed(_))));
    }

    #[test]
    fn the_deepest_stored_item_can_be_read() {
        let mut value = AttributeValue::Null;
        for level in 0..limits::NESTING_LEVELS_READ_MAX {
            assert_eq!(value.nesting_is_allowed(), level <= limits::NESTING_LEVELS_MAX);
            value = match level % 2 {
                0 => AttributeValue::L(vec![value]),
                _ => AttributeValue::M(vec![Attribute { name: "a longer name".into(), value }]),
            };
        }
        let bytes = encode_item(&Attributes::from_iter([("l", value)]));
        assert!(ItemView::check(&bytes).is_ok());
    }

    #[test]
    fn an_unknown_version_is_refused() {
        let mut bytes = encode_item(&everything());
        bytes[0] = 9;
        assert_eq!(ItemView::check(&bytes).err(), Some(ItemError::Version(9)));
    }

    proptest! {
        #[test]
        fn flipped_bytes_never_panic(at in 0usize..400, flip in 1u8..) {
            let mut bytes = encode_item(&everything());
            let at = at % bytes.len();
            bytes[at] ^= flip;
            if let Ok(view) = ItemView::check(&bytes) {
                view.to_attributes();
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let mut bytes = bytes;
            if bytes.len() > 2 {
                bytes[..2].copy_from_slice(&VERSION.to_le_bytes());
            }
            let _ = ItemView::check(&bytes);
        }
    }
}
