//! The format of a prepared item, which is stored as a system row.
//!
//! These fields follow the header of every stored image. Integers are little-endian.
//!
//! | bytes | field |
//! |---|---|
//! | 1 | commit action: 0 keep, 1 replace, 2 delete; plus 4 for a request's first action |
//! | 2 | key length |
//! | 16 | request token |
//! | 8 | hash of the request's actions |
//! | … | key, new item |

use evenkeel_model::ItemError;
use evenkeel_model::item::{HEADER_BYTES, system_row_image};
use evenkeel_model::system_rows::{SystemRange, SystemRow};

/// Bytes between the header and the key.
const FIELDS_BYTES: usize = 27;

const KEEP: u8 = 0;
const REPLACE: u8 = 1;
const DELETE: u8 = 2;
const IS_FIRST: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreparedItem<'a> {
    pub fate: CommitAction<'a>,
    /// Whether it is the target of the request's first action.
    pub is_first: bool,
    /// The request token and a hash of its actions.
    pub request: (u128, u64),
    /// The encoded key.
    pub key: &'a [u8],
}

/// What a commit does to an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitAction<'a> {
    /// It stays as it is: the transaction only has a condition on it.
    Keep,
    /// It is replaced by this item, in either format.
    Replace(&'a [u8]),
    /// It is removed.
    Delete,
}

impl<'a> PreparedItem<'a> {
    /// The image of its row, to be stamped like an item.
    pub fn encode(&self) -> Vec<u8> {
        let (fate, item) = match self.fate {
            CommitAction::Replace(item) => (REPLACE, item),
            CommitAction::Keep => (KEEP, &[][..]),
            CommitAction::Delete => (DELETE, &[][..]),
        };
        let mut body = Vec::with_capacity(FIELDS_BYTES + self.key.len() + item.len());
        body.push(fate | if self.is_first { IS_FIRST } else { 0 });
        body.extend(u16::try_from(self.key.len()).expect("keys have a limit").to_le_bytes());
        body.extend(self.request.0.to_le_bytes());
        body.extend(self.request.1.to_le_bytes());
        body.extend_from_slice(self.key);
        body.extend_from_slice(item);
        system_row_image(&body)
    }

    /// Decodes a prepared row.
    ///
    /// # Errors
    /// The row is malformed, or from a newer release.
    pub fn parse(image: &'a [u8]) -> Result<PreparedItem<'a>, ItemError> {
        PreparedItem::read(image).ok_or_else(|| ItemError::Malformed("invalid prepared item".to_owned()))
    }

    fn read(image: &'a [u8]) -> Option<PreparedItem<'a>> {
        let (fields, rest) = image.get(HEADER_BYTES..)?.split_first_chunk::<FIELDS_BYTES>()?;
        let (key, item) = rest.split_at_checked(u16::from_le_bytes([fields[1], fields[2]]).into())?;
        let fate = match fields[0] & !IS_FIRST {
            KEEP => CommitAction::Keep,
            REPLACE => CommitAction::Replace(item),
            DELETE => CommitAction::Delete,
            _ => return None,
        };
        let token = u128::from_le_bytes(fields[3..19].try_into().expect("sixteen bytes"));
        let hash = u64::from_le_bytes(fields[19..].try_into().expect("eight bytes"));
        Some(PreparedItem { fate, is_first: fields[0] & IS_FIRST != 0, request: (token, hash), key })
    }
}

/// The key of the row with this number among those of a transaction.
pub(crate) fn row_key(system: &SystemRange, transaction: u128, ordinal: u16) -> Vec<u8> {
    let rest = [&transaction.to_be_bytes()[..], &ordinal.to_be_bytes()].concat();
    system.key(SystemRow::Prepared, &rest)
}

/// The transaction and the number that such a key names.
pub(crate) fn parse_key(system: &SystemRange, key: &[u8]) -> Option<(u128, u16)> {
    let (_, rest) = system.parse(key).filter(|(kind, _)| *kind == SystemRow::Prepared)?;
    let (transaction, ordinal) = rest.split_first_chunk()?;
    Some((u128::from_be_bytes(*transaction), u16::from_be_bytes(ordinal.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::hex::Hex;
    use evenkeel_model::item::is_system_row;

    #[test]
    fn the_bytes_of_a_prepared_item_are_frozen() {
        let item = PreparedItem {
            fate: CommitAction::Replace(b"new"),
            is_first: true,
            request: (0x0201, 3),
            key: b"key",
        };
        let image = item.encode();
        assert!(is_system_row(&image));
        let frozen = "0503000102000000000000000000000000000003000000000000006b65796e6577";
        assert_eq!(Hex(&image[HEADER_BYTES..]).to_string(), frozen);
        for fate in [item.fate, CommitAction::Keep, CommitAction::Delete, CommitAction::Replace(b"")] {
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
        let system = SystemRange::of(&[7; 8]);
        let key = row_key(&system, 5 << 100, 0x0102);
        assert_eq!(parse_key(&system, &key), Some((5 << 100, 0x0102)));
        assert_eq!(parse_key(&system, &system.key(SystemRow::Due, &[0; 18])), None);
        assert_eq!(parse_key(&system, &key[..key.len() - 1]), None);
    }
}
