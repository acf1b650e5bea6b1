//! How an item is kept that waits for the decision of a transaction: as a row in the partition's margin.
//!
//! Behind the header of every stored image stand, all integers little-endian:
//!
//! | bytes | field |
//! |---|---|
//! | 1 | what a commit makes of the item: 0 it stays, 1 it is replaced, 2 it goes; 4 more for the first action of a request |
//! | 2 | length of the key |
//! | 16 | the name of the request |
//! | 8 | a hash of its actions |
//! | … | key, new item |

use evenkeel_model::ItemError;
use evenkeel_model::aside::{Aside, Margin};
use evenkeel_model::item::{HEADER_BYTES, aside_image};

/// Bytes between the header and the key.
const FIELDS_BYTES: usize = 27;

const STAYS: u8 = 0;
const REPLACED: u8 = 1;
const GOES: u8 = 2;
const IS_FIRST: u8 = 4;

/// An item that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreparedItem<'a> {
    /// What a commit does to the item.
    pub fate: Fate<'a>,
    /// Whether the first action of the request is about it.
    pub is_first: bool,
    /// The name of the request, and a hash of its actions.
    pub request: (u128, u64),
    /// The encoded key.
    pub key: &'a [u8],
}

/// What a commit makes of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate<'a> {
    /// It stays as it is: the transaction only has a condition on it.
    Stays,
    /// This one, as `model::encode_item` made it, takes its place.
    Replaced(&'a [u8]),
    /// It is removed.
    Goes,
}

impl<'a> PreparedItem<'a> {
    /// The image of its row, to be stamped like an item.
    pub fn encode(&self) -> Vec<u8> {
        let (fate, item) = match self.fate {
            Fate::Replaced(item) => (REPLACED, item),
            Fate::Stays => (STAYS, &[][..]),
            Fate::Goes => (GOES, &[][..]),
        };
        let mut body = Vec::with_capacity(FIELDS_BYTES + self.key.len() + item.len());
        body.push(fate | if self.is_first { IS_FIRST } else { 0 });
        body.extend(u16::try_from(self.key.len()).expect("keys have a limit").to_le_bytes());
        body.extend(self.request.0.to_le_bytes());
        body.extend(self.request.1.to_le_bytes());
        body.extend_from_slice(self.key);
        body.extend_from_slice(item);
        aside_image(&body)
    }

    /// The item in a stored row.
    ///
    /// # Errors
    /// There is none, or a later program has written it.
    pub fn parse(image: &'a [u8]) -> Result<PreparedItem<'a>, ItemError> {
        PreparedItem::read(image).ok_or_else(|| ItemError::Malformed("invalid prepared item".to_owned()))
    }

    fn read(image: &'a [u8]) -> Option<PreparedItem<'a>> {
        let (fields, rest) = image.get(HEADER_BYTES..)?.split_first_chunk::<FIELDS_BYTES>()?;
        let (key, item) = rest.split_at_checked(u16::from_le_bytes([fields[1], fields[2]]).into())?;
        let fate = match fields[0] & !IS_FIRST {
            STAYS => Fate::Stays,
            REPLACED => Fate::Replaced(item),
            GOES => Fate::Goes,
            _ => return None,
        };
        let token = u128::from_le_bytes(fields[3..19].try_into().expect("sixteen bytes"));
        let hash = u64::from_le_bytes(fields[19..].try_into().expect("eight bytes"));
        Some(PreparedItem { fate, is_first: fields[0] & IS_FIRST != 0, request: (token, hash), key })
    }
}

/// The key of the row with this number among those of a transaction.
pub(crate) fn row_key(margin: &Margin, transaction: u128, ordinal: u16) -> Vec<u8> {
    let rest = [&transaction.to_be_bytes()[..], &ordinal.to_be_bytes()].concat();
    margin.key(Aside::Prepared, &rest)
}

/// The transaction and the number that such a key names.
pub(crate) fn parse_key(margin: &Margin, key: &[u8]) -> Option<(u128, u16)> {
    let (_, rest) = margin.parse(key).filter(|(kind, _)| *kind == Aside::Prepared)?;
    let (transaction, ordinal) = rest.split_first_chunk()?;
    Some((u128::from_be_bytes(*transaction), u16::from_be_bytes(ordinal.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::hex::Hex;
    use evenkeel_model::item::is_aside;

    #[test]
    fn the_bytes_of_a_prepared_item_are_frozen() {
        let item =
            PreparedItem { fate: Fate::Replaced(b"new"), is_first: true, request: (0x0201, 3), key: b"key" };
        let image = item.encode();
        assert!(is_aside(&image));
        let frozen = "0503000102000000000000000000000000000003000000000000006b65796e6577";
        assert_eq!(Hex(&image[HEADER_BYTES..]).to_string(), frozen);
        for fate in [item.fate, Fate::Stays, Fate::Goes, Fate::Replaced(b"")] {
            for is_first in [true, false] {
                let item = PreparedItem { fate, is_first, ..item };
                assert_eq!(PreparedItem::parse(&item.encode()), Ok(item));
            }
        }
        let mut later = image.clone();
        later[HEADER_BYTES] = 8;
        assert!(PreparedItem::parse(&later).is_err() && PreparedItem::parse(&image[..HEADER_BYTES]).is_err());
    }

    #[test]
    fn the_key_of_a_row_names_its_transaction() {
        let margin = Margin::of(&[7; 8]);
        let key = row_key(&margin, 5 << 100, 0x0102);
        assert_eq!(parse_key(&margin, &key), Some((5 << 100, 0x0102)));
        assert_eq!(parse_key(&margin, &margin.key(Aside::Due, &[0; 18])), None);
        assert_eq!(parse_key(&margin, &key[..key.len() - 1]), None);
    }
}
