//! Keys of items: a table's key schema, and the order-preserving encoding of a key.
//!
//! Trees, partitions and routes compare encoded keys, as bytes:
//!
//! | part | bytes |
//! |---|---|
//! | hash of the partition key | xxh3-64 of its encoding, big-endian |
//! | partition key | type tag, then the value's encoding |
//! | index id | 0 = the table itself |
//! | sort key, where the table has one | type tag, then the value's encoding |
//!
//! Strings and binaries are their bytes with 0x00 written as 0x00 0xFF, ended by 0x00 0x01; numbers
//! are encoded by [`Number::encode_key`]. The whole encoding is part of the disk format and frozen.

use crate::compact::{Decoded, Item};
use crate::limits::{PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX};
use crate::number::Number;
use crate::value::{AttributeValue, Attributes};
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The index id of the table itself; others are local secondary indexes.
pub const INDEX_TABLE: u8 = 0;

const ESCAPED: u8 = 0x00;
const ESCAPE_MARK: u8 = 0xFF;
const TERMINATOR: [u8; 2] = [0x00, 0x01];

/// Capacity reserved besides the partition key value, including a short sort key.
const KEY_RESERVE_BYTES: usize = 48;

/// The type of a key attribute.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// String.
    S,
    /// Number.
    N,
    /// Binary.
    B,
}

impl KeyType {
    /// The type's name in DynamoDB's JSON.
    pub fn name(self) -> &'static str {
        match self {
            KeyType::S => "S",
            KeyType::N => "N",
            KeyType::B => "B",
        }
    }

    /// The type of this name, `S`, `N` or `B`.
    pub fn from_name(name: &str) -> Option<KeyType> {
        match name {
            "S" => Some(KeyType::S),
            "N" => Some(KeyType::N),
            "B" => Some(KeyType::B),
            _ => None,
        }
    }
}

/// One attribute of a key.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct KeyAttribute {
    /// The attribute's name.
    pub name: String,
    /// Its type.
    pub key_type: KeyType,
}

/// Which attributes identify an item of a table.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct KeySchema {
    /// The partition key (HASH).
    pub partition: KeyAttribute,
    /// The sort key (RANGE), where the table has one.
    pub sort: Option<KeyAttribute>,
}

/// Why attributes are not the key of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFault<'a> {
    /// A key attribute is missing.
    Missing(&'a KeyAttribute),
    /// A key attribute has another type, of this name.
    Type(&'a KeyAttribute, &'static str),
    /// A key attribute is empty.
    Empty(&'a KeyAttribute),
    /// A key attribute is longer than DynamoDB allows.
    Long {
        /// Which one.
        attribute: &'a KeyAttribute,
        /// How long it is.
        bytes: usize,
        /// How long it may be.
        bytes_max: usize,
    },
}

#[doc(hidden)]
impl KeyAttribute {
    /// The value of this attribute in an item.
    ///
    /// # Errors
    /// It is missing, or of another type.
    pub fn value_in(&self, item: &Attributes) -> Result<KeyValue, KeyFault<'_>> {
        let value = item.get(&self.name).ok_or(KeyFault::Missing(self))?;
        KeyValue::from_attribute(value, self.key_type).ok_or(KeyFault::Type(self, value.type_name()))
    }

    fn key_in(&self, item: &Attributes, bytes_max: usize) -> Result<KeyValue, KeyFault<'_>> {
        let value = self.value_in(item)?;
        self.check_length(&value, bytes_max)?;
        Ok(value)
    }

    /// Appends the encoding of this attribute's value; `None` if it is no valid key value.
    fn write_value(&self, item: &Item<'_>, bytes_max: usize, out: &mut Vec<u8>) -> Option<()> {
        let (tag, bytes) = match (item.get(&self.name)?.decode(), self.key_type) {
            (Decoded::S(text), KeyType::S) => (b'S', text),
            (Decoded::B(bytes), KeyType::B) => (b'B', bytes),
            (Decoded::N(number), KeyType::N) => {
                KeyValue::N(number).encode(out);
                return Some(());
            }
            _ => return None,
        };
        (1..=bytes_max).contains(&bytes.len()).then(|| {
            encode_bytes(tag, bytes, out);
            out.extend_from_slice(&TERMINATOR);
        })
    }

    /// Checks the length of a value.
    ///
    /// # Errors
    /// It is empty, or longer than `bytes_max`.
    pub fn check_length(&self, value: &KeyValue, bytes_max: usize) -> Result<(), KeyFault<'_>> {
        match value.size_bytes() {
            0 => Err(KeyFault::Empty(self)),
            bytes if bytes > bytes_max => Err(KeyFault::Long { attribute: self, bytes, bytes_max }),
            _ => Ok(()),
        }
    }
}

impl KeySchema {
    /// The encoded key of an item.
    ///
    /// # Errors
    /// The first thing that is wrong with its key attributes.
    #[doc(hidden)]
    pub fn key_of(&self, item: &Attributes) -> Result<Vec<u8>, KeyFault<'_>> {
        let partition = self.partition.key_in(item, PARTITION_KEY_BYTES_MAX)?;
        let sort = self.sort.as_ref().map(|sort| sort.key_in(item, SORT_KEY_BYTES_MAX)).transpose()?;
        Ok(encode_key(&partition, sort.as_ref()))
    }

    /// Replaces `key` with the encoded key of an encoded item; `None` where [`KeySchema::key_of`] fails.
    #[doc(hidden)]
    pub fn write_item_key(&self, item: &Item<'_>, key: &mut Vec<u8>) -> Option<()> {
        key.clear();
        key.reserve(KEY_RESERVE_BYTES);
        key.resize(8, 0);
        self.partition.write_value(item, PARTITION_KEY_BYTES_MAX, key)?;
        finish_prefix(key);
        self.sort.iter().try_for_each(|sort| sort.write_value(item, SORT_KEY_BYTES_MAX, key))
    }
}

/// A value of a key attribute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyValue {
    /// String.
    S(String),
    /// Number.
    N(Number),
    /// Binary.
    B(Vec<u8>),
}

impl KeyValue {
    /// Converts an attribute of the expected type; `None` for any other type.
    pub fn from_attribute(value: &AttributeValue, wanted: KeyType) -> Option<KeyValue> {
        match (value, wanted) {
            (AttributeValue::S(text), KeyType::S) => Some(KeyValue::S(text.clone())),
            (AttributeValue::N(number), KeyType::N) => Some(KeyValue::N(*number)),
            (AttributeValue::B(bytes), KeyType::B) => Some(KeyValue::B(bytes.clone())),
            _ => None,
        }
    }

    /// The value as an attribute.
    pub fn to_attribute(&self) -> AttributeValue {
        match self {
            KeyValue::S(text) => AttributeValue::S(text.clone()),
            KeyValue::N(number) => AttributeValue::N(*number),
            KeyValue::B(bytes) => AttributeValue::B(bytes.clone()),
        }
    }

    /// The value's size in bytes, as DynamoDB's limits on keys count it.
    pub fn size_bytes(&self) -> usize {
        match self {
            KeyValue::S(text) => text.len(),
            KeyValue::N(number) => number.size_bytes(),
            KeyValue::B(bytes) => bytes.len(),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.encode_open(out);
        if !matches!(self, KeyValue::N(_)) {
            out.extend_from_slice(&TERMINATOR);
        }
    }

    /// Tag and value without the terminator: the common prefix of all strings that begin with this one.
    pub(crate) fn encode_open(&self, out: &mut Vec<u8>) {
        match self {
            KeyValue::S(text) => encode_bytes(b'S', text.as_bytes(), out),
            KeyValue::B(bytes) => encode_bytes(b'B', bytes, out),
            KeyValue::N(number) => {
                out.push(b'N');
                number.encode_key(out);
            }
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<(KeyValue, &[u8])> {
        let (&tag, rest) = bytes.split_first()?;
        match tag {
            b'N' => Number::decode_key(rest).map(|(number, rest)| (KeyValue::N(number), rest)),
            b'S' => {
                let (raw, rest) = decode_bytes(rest)?;
                String::from_utf8(raw).ok().map(|text| (KeyValue::S(text), rest))
            }
            b'B' => decode_bytes(rest).map(|(raw, rest)| (KeyValue::B(raw), rest)),
            _ => None,
        }
    }

    /// Decodes a truncated string or binary.
    fn decode_truncated(bytes: &[u8]) -> Option<KeyValue> {
        let (&tag, rest) = bytes.split_first()?;
        // The second byte of an escape may be missing too.
        let ended = [rest.strip_suffix(&[ESCAPED]).unwrap_or(rest), &TERMINATOR].concat();
        let (raw, _) = decode_bytes(&ended)?;
        match tag {
            // So may be a part of the last character.
            b'S' => {
                let text = String::from_utf8_lossy(&raw);
                Some(KeyValue::S(text.trim_end_matches(char::REPLACEMENT_CHARACTER).to_owned()))
            }
            b'B' => Some(KeyValue::B(raw)),
            _ => None,
        }
    }
}

fn encode_bytes(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    for &byte in bytes {
        out.push(byte);
        if byte == ESCAPED {
            out.push(ESCAPE_MARK);
        }
    }
}

fn decode_bytes(bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut raw = Vec::new();
    let mut at = 0;
    loop {
        let byte = *bytes.get(at)?;
        if byte == ESCAPED {
            match *bytes.get(at + 1)? {
                ESCAPE_MARK => at += 1,
                mark if mark == TERMINATOR[1] => return Some((raw, &bytes[at + 2..])),
                _ => return None,
            }
        }
        raw.push(byte);
        at += 1;
    }
}

/// The bytes after the first encoded value; `None` if it is incomplete.
pub(crate) fn skip_value(bytes: &[u8]) -> Option<&[u8]> {
    let (&tag, rest) = bytes.split_first()?;
    if tag == b'N' {
        return Number::decode_key(rest).map(|(_, rest)| rest);
    }
    let is_text = tag == b'S' || tag == b'B';
    let end = rest.windows(TERMINATOR.len()).position(|window| window == TERMINATOR).filter(|_| is_text)?;
    Some(&rest[end + TERMINATOR.len()..])
}

/// The encoded key of an item.
pub fn encode_key(partition: &KeyValue, sort: Option<&KeyValue>) -> Vec<u8> {
    let mut key = collection_prefix(partition);
    if let Some(sort) = sort {
        sort.encode(&mut key);
    }
    key
}

/// The item's encoded key; `None` if a key attribute is absent or has the wrong type.
pub fn encode_item_key(schema: &KeySchema, attributes: &Attributes) -> Option<Vec<u8>> {
    let value = |of: &KeyAttribute| KeyValue::from_attribute(attributes.get(&of.name)?, of.key_type);
    let partition = value(&schema.partition)?;
    match &schema.sort {
        None => Some(encode_key(&partition, None)),
        Some(sort) => Some(encode_key(&partition, Some(&value(sort)?))),
    }
}

/// The common prefix of the encoded keys of all items with this partition key.
pub fn collection_prefix(partition: &KeyValue) -> Vec<u8> {
    let mut key = Vec::with_capacity(partition.size_bytes() + KEY_RESERVE_BYTES);
    key.resize(8, 0);
    partition.encode(&mut key);
    finish_prefix(&mut key);
    key
}

/// Fills in the hash before an encoded partition key, and appends the index id.
fn finish_prefix(key: &mut Vec<u8>) {
    let hash = xxh3_64(&key[8..]);
    key[..8].copy_from_slice(&hash.to_be_bytes());
    key.push(INDEX_TABLE);
}

/// The common prefix of the encoded keys of all items with this partition key whose sort key begins with `start`.
pub fn sort_prefix(partition: &KeyValue, start: &KeyValue) -> Vec<u8> {
    let mut key = collection_prefix(partition);
    start.encode_open(&mut key);
    key
}

/// The smallest byte string greater than all that begin with `prefix`, if any.
pub fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xFF)?;
    let mut next = prefix[..=last].to_vec();
    next[last] += 1;
    Some(next)
}

/// Decodes the partition and sort key; `None` if malformed.
pub fn decode_key(key: &[u8]) -> Option<(KeyValue, Option<KeyValue>)> {
    let (partition, rest) = KeyValue::decode(key.get(8..)?)?;
    let hash = u64::from_be_bytes(key[..8].try_into().expect("eight bytes"));
    let encoded_bytes = key.len() - 8 - rest.len();
    let (&index, rest) = rest.split_first()?;
    if index != INDEX_TABLE || hash != xxh3_64(&key[8..8 + encoded_bytes]) {
        return None;
    }
    if rest.is_empty() {
        return Some((partition, None));
    }
    let (sort, rest) = KeyValue::decode(rest)?;
    rest.is_empty().then_some((partition, Some(sort)))
}

/// Decodes as much as possible of a key prefix; the last value may be truncated. `None` if nothing can be decoded.
/// Unvalidated, for display only.
pub fn decode_beginning(key: &[u8]) -> Option<(KeyValue, Option<KeyValue>)> {
    let known = |bytes| match KeyValue::decode(bytes) {
        Some((value, rest)) => Some((value, rest)),
        None => KeyValue::decode_truncated(bytes).map(|value| (value, &[] as &[u8])),
    };
    let (partition, rest) = known(key.get(8..)?)?;
    // The index id follows the partition key.
    let sort = rest.get(1..).and_then(known).map(|(sort, _)| sort);
    Some((partition, sort))
}

/// The lower bounds of `count` partitions that share the space of hashes evenly; the first is empty.
pub fn even_bounds(count: usize) -> Vec<Vec<u8>> {
    assert!(count > 0, "a table has at least one partition");
    (0..count as u64).map(|index| even_bound(index, count as u64)).collect()
}

/// The lower bound of one of `count` shares of the space of hashes; the first is empty.
pub fn even_bound(index: u64, count: u64) -> Vec<u8> {
    if index == 0 { Vec::new() } else { (u64::MAX / count * index).to_be_bytes().to_vec() }
}

crate::from_archived!(ArchivedKeyType as KeyType);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn text(value: &str) -> KeyValue {
        KeyValue::S(value.to_owned())
    }

    #[test]
    fn the_key_encoding_of_version_1_is_frozen() {
        let key = encode_key(&text("a\0b"), Some(&KeyValue::N(Number::from(7))));
        let hex = crate::hex::Hex(&key).to_string();
        assert_eq!(hex, "32a73e9dba069643536100ff620001004e03824700");
        assert_eq!(decode_key(&key), Some((text("a\0b"), Some(KeyValue::N(Number::from(7))))));
    }

    #[test]
    fn a_truncated_key_is_decoded_as_far_as_possible() {
        let key = encode_key(&text("a\0é"), Some(&KeyValue::B(vec![7, 0, 9])));
        let decoded = |bytes| decode_beginning(&key[..bytes]);
        assert_eq!(decoded(key.len()), decode_key(&key));
        // The hash and the tag of the partition key: "a", 0 as two bytes, "é" as two, the end as two.
        let partition = [(9, ""), (10, "a"), (11, "a"), (12, "a\0"), (13, "a\0"), (14, "a\0é"), (17, "a\0é")];
        for (bytes, expected) in partition {
            assert_eq!(decoded(bytes), Some((text(expected), None)), "{bytes} bytes");
        }
        let sort = |bytes| decoded(bytes).and_then(|(_, sort)| sort);
        assert_eq!(sort(19), Some(KeyValue::B(vec![7])));
        assert_eq!(sort(22), Some(KeyValue::B(vec![7, 0, 9])));
        assert_eq!((decoded(8), decoded(3)), (None, None));
        let number = encode_key(&KeyValue::N(Number::from(123_456)), None);
        assert_eq!(decode_beginning(&number[..12]), None, "a part of a number is another number");
    }

    #[test]
    fn a_prefix_covers_what_begins_with_it_and_nothing_else() {
        let prefix = sort_prefix(&text("p"), &text("ab"));
        let end = successor(&prefix).unwrap();
        let inside =
            |sort: &str| (prefix.clone()..end.clone()).contains(&encode_key(&text("p"), Some(&text(sort))));
        assert!(inside("ab") && inside("ab\0") && inside("abc") && inside("ab\u{10ffff}"));
        assert!(!inside("a") && !inside("ac") && !inside("aa\u{10ffff}") && !inside(""));
    }

    #[test]
    fn successors_skip_maximal_bytes() {
        assert_eq!(successor(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(successor(&[1, 255]), Some(vec![2]));
        assert_eq!(successor(&[255]), None);
    }

    fn any_value() -> impl Strategy<Value = KeyValue> {
        prop_oneof![
            proptest::collection::vec(0u8..4, 0..6).prop_map(KeyValue::B),
            "[\\x00-\\x02a]{0,5}".prop_map(KeyValue::S),
            any::<u64>().prop_map(|n| KeyValue::N(Number::from(n))),
        ]
    }

    proptest! {
        #[test]
        fn keys_round_trip(partition in any_value(), sort in proptest::option::of(any_value())) {
            let key = encode_key(&partition, sort.as_ref());
            let index = skip_value(&key[8..]).unwrap();
            prop_assert_eq!(skip_value(&index[1..]), sort.as_ref().map(|_| &b""[..]));
            prop_assert_eq!(decode_key(&key), Some((partition, sort)));
        }

        #[test]
        fn sort_keys_of_one_type_compare_as_bytes(a in proptest::collection::vec(0u8..4, 0..6), b in proptest::collection::vec(0u8..4, 0..6)) {
            let key = |bytes: &[u8]| encode_key(&text("p"), Some(&KeyValue::B(bytes.to_vec())));
            prop_assert_eq!(key(&a).cmp(&key(&b)), a.cmp(&b));
        }

        #[test]
        fn decoding_any_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = (decode_key(&bytes), decode_beginning(&bytes));
        }
    }
}
