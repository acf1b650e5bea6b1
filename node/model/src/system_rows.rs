//! System rows, stored in a partition's margin (a reserved key range at its start) or directly after an item.
//!
//! A partition stores its own state among its items, so it is replicated with no special handling. System keys never
//! collide with item keys:
//!
//! | part | bytes |
//! |---|---|
//! | base | in the margin: the partition's lower bound, zero-padded to 8 bytes; after an item: that item's key |
//! | marker | three zeros, a sequence that no item key has after its hash |
//! | kind | one byte, [`SystemRow`] |
//! | suffix | identifies the row within its kind |
//!
//! The image is an item image with a flag set ([`crate::item::system_row_image`]).

use crate::key::{INDEX_TABLE, skip_value};
use crate::limits::LOCAL_INDEXES_MAX;

/// Bytes of the hash with which every key begins.
const HASH_BYTES: usize = 8;
const MARKER: [u8; 3] = [0; 3];
/// Sorts after every kind.
const KIND_END: u8 = 0xFF;

/// The kind of a system row. Each variant documents its location and key suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum SystemRow {
    /// The head of the partition's feed ([`crate::changes::Head`]). Margin; no suffix.
    Head = 1,
    /// A change record for indexes and streams ([`crate::changes::Change`]). Margin; a [`crate::changes::FeedPosition`].
    Change = 2,
    /// The slot up to which an index has applied a feed, u64 little-endian. Margin; the feed, u64 big-endian.
    Cursor = 3,
    /// A prepared item of an undecided transaction. Margin; the transaction, u128 big-endian, and a number, u16
    /// big-endian.
    Prepared = 4,
    /// The idempotency token of a committed transaction, with the transaction's hash, u64 little-endian. After the
    /// first item it wrote; the token, u128 big-endian.
    Token = 5,
    /// A scheduled deletion. Margin; the due time in Unix milliseconds, u64 big-endian, and the full key.
    Due = 6,
    /// The scheduled purge of a tombstone. Margin; the version time, u64 big-endian, and the item's key.
    Purge = 7,
    /// A deleted item of a global table ([`crate::global`]). After the item; no suffix.
    Tombstone = 8,
}

impl SystemRow {
    /// The kind that is stored as this byte.
    pub fn from_byte(byte: u8) -> Option<SystemRow> {
        use SystemRow::*;
        let all = [Head, Change, Cursor, Prepared, Token, Due, Purge, Tombstone];
        all.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// The key range that a partition reserves for its system rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemRange {
    begin: Vec<u8>,
    end: Vec<u8>,
}

impl SystemRange {
    /// The margin of the partition with this lower bound.
    pub fn of(lower: &[u8]) -> SystemRange {
        let mut begin = lower.to_vec();
        begin.resize(lower.len().max(HASH_BYTES), 0);
        begin.extend(MARKER);
        let end = [&begin[..], &[KIND_END]].concat();
        SystemRange { begin, end }
    }

    /// Whether a key is in the margin.
    pub fn contains(&self, key: &[u8]) -> bool {
        // Nearly all keys differ in these three bytes.
        let mark = key.get(self.begin.len() - MARKER.len()..self.begin.len());
        mark == Some(&MARKER[..]) && self.begin.as_slice() <= key && key < self.end.as_slice()
    }

    /// The inclusive lower bound.
    pub fn begin(&self) -> &[u8] {
        &self.begin
    }

    /// The exclusive upper bound.
    pub fn end(&self) -> &[u8] {
        &self.end
    }

    /// The key of a margin row.
    pub fn key(&self, kind: SystemRow, rest: &[u8]) -> Vec<u8> {
        [&self.begin[..], &[kind as u8], rest].concat()
    }

    /// A margin row's kind and key suffix; `None` for other keys and unknown kinds.
    pub fn parse<'a>(&self, key: &'a [u8]) -> Option<(SystemRow, &'a [u8])> {
        let (&kind, rest) = key.strip_prefix(self.begin.as_slice())?.split_first()?;
        Some((SystemRow::from_byte(kind)?, rest))
    }

    /// The half-open key range of all rows of a kind.
    pub fn rows(&self, kind: SystemRow) -> (Vec<u8>, Vec<u8>) {
        (self.key(kind, &[]), [&self.begin[..], &[kind as u8 + 1]].concat())
    }
}

/// The key of a system row that stays with its item across splits.
pub fn behind_item(key: &[u8], kind: SystemRow, rest: &[u8]) -> Vec<u8> {
    [key, &MARKER, &[kind as u8], rest].concat()
}

/// Whether this is an item's key, rather than a system row's or a local index row's.
pub fn is_item(key: &[u8]) -> bool {
    let behind_hash = key.get(HASH_BYTES..).unwrap_or_default();
    marker_in(behind_hash).is_none() && local_index_in(behind_hash).is_none()
}

/// The local index that this key belongs to, if any.
pub fn local_index_of(key: &[u8]) -> Option<u8> {
    let behind_hash = key.get(HASH_BYTES..)?;
    local_index_in(behind_hash).filter(|_| marker_in(behind_hash).is_none())
}

/// The kind of a system row, from its key; `None` for items and local index rows.
pub fn kind_of(key: &[u8]) -> Option<SystemRow> {
    let mut rest = key.get(HASH_BYTES..)?;
    loop {
        let behind = &rest[marker_in(rest)? + MARKER.len()..];
        // The bytes before the marker may end with zeros.
        let kind = behind.iter().position(|&byte| byte != 0)?;
        if behind[kind] != KIND_END {
            return SystemRow::from_byte(behind[kind]);
        }
        // That was the end of a partition's lower bound. Its margin marker follows.
        rest = &behind[kind + 1..];
    }
}

/// Adjusts a requested split key so that it separates no item from its system rows and, with local indexes, divides no
/// item collection.
pub fn split_key(requested: &[u8], keeps_collections: bool) -> Vec<u8> {
    let collection = if keeps_collections { collection_of(requested) } else { None };
    let mut key = collection.unwrap_or(requested).to_vec();
    let Some(behind_hash) = key.get(HASH_BYTES..) else { return key };
    let mark = marker_in(behind_hash);
    let before = &behind_hash[..mark.unwrap_or(behind_hash.len())];
    let kept = before.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    if mark.is_some() || kept < behind_hash.len() {
        // If an item's key ends with zeros, its system rows start before other keys with that prefix.
        key.truncate(HASH_BYTES + kept);
        key.extend(MARKER);
        key.push(KIND_END);
    }
    key
}

/// The key prefix shared by an item collection, up to the index id. `None` if the key is too short.
pub fn collection_of(key: &[u8]) -> Option<&[u8]> {
    let rest = skip_value(key.get(HASH_BYTES..)?)?;
    Some(&key[..key.len() - rest.len()])
}

fn local_index_in(behind_hash: &[u8]) -> Option<u8> {
    let index = *skip_value(behind_hash)?.first()?;
    // A second attribute of a global index's key begins with a greater byte.
    (index != INDEX_TABLE && usize::from(index) <= LOCAL_INDEXES_MAX).then_some(index)
}

fn marker_in(bytes: &[u8]) -> Option<usize> {
    bytes.windows(MARKER.len()).position(|window| window == MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::local_key;
    use crate::key::{KeyValue, encode_key};
    use crate::number::Number;
    use proptest::prelude::*;

    fn text(value: &str) -> KeyValue {
        KeyValue::S(value.to_owned())
    }

    #[test]
    fn system_row_keys_are_frozen() {
        let hex = |key: Vec<u8>| crate::hex::Hex(&key).to_string();
        let first = SystemRange::of(&[]);
        assert_eq!(hex(first.key(SystemRow::Head, &[])), "000000000000000000000001");
        let margin = SystemRange::of(&[7, 8, 9]);
        let kinds = [
            (SystemRow::Change, "02"),
            (SystemRow::Cursor, "03"),
            (SystemRow::Prepared, "04"),
            (SystemRow::Due, "06"),
        ];
        for (kind, byte) in kinds {
            let key = margin.key(kind, &[5]);
            assert_eq!(margin.parse(&key), Some((kind, &[5][..])));
            assert_eq!(hex(key), format!("0708090000000000000000{byte}05"));
        }
        let item = encode_key(&text("a"), None);
        let row = behind_item(&item, SystemRow::Token, &[5]);
        assert_eq!(hex(row), format!("{}0000000505", hex(item)));
    }

    #[test]
    fn a_system_range_has_its_partitions_rows_and_no_item() {
        let margin = SystemRange::of(&[7; 8]);
        let (lower, upper) = margin.rows(SystemRow::Due);
        let key = margin.key(SystemRow::Due, b"when and what");
        assert!(margin.contains(&key) && lower <= key && key < upper);
        assert!(!margin.contains(margin.end()) && margin.contains(margin.begin()));
        assert!(!margin.contains(&SystemRange::of(&[8; 8]).key(SystemRow::Due, &[])));
        let item = [&[7; 8][..], b"Sa\0\x01\0"].concat();
        assert!(!margin.contains(&item) && margin.end() < &item[..]);
        assert!(!margin.contains(&[7]) && margin.parse(&item).is_none());
    }

    #[test]
    fn items_are_distinguished_from_other_rows() {
        let item = encode_key(&text("p"), Some(&text("s")));
        assert!(is_item(&item) && is_item(&[11]));
        assert!(!is_item(&behind_item(&item, SystemRow::Token, &[1; 16])));
        assert!(!is_item(&SystemRange::of(&item).key(SystemRow::Head, &[])));
        for id in 1..=5 {
            let row = local_key(id, &text("i"), &item).unwrap();
            assert!(!is_item(&row) && local_index_of(&row) == Some(id));
            assert_eq!(local_index_of(&behind_item(&row, SystemRow::Token, &[1; 16])), None);
        }
        assert!(local_index_of(&item).is_none() && local_index_of(&[11]).is_none());
    }

    #[test]
    fn the_kind_of_a_row_is_in_its_key_wherever_its_partition_begins() {
        let item = encode_key(&text("a"), None);
        let split = split_key(&item, false);
        assert!(split.ends_with(&[0, 0, 0, KIND_END]), "such a bound has a mark of its own");
        for lower in [&[][..], &[7, 8][..], &[7; 8][..], &item[..9], &item[..], &split[..]] {
            let margin = SystemRange::of(lower);
            for kind in
                [SystemRow::Head, SystemRow::Change, SystemRow::Cursor, SystemRow::Prepared, SystemRow::Due]
            {
                assert_eq!(kind_of(&margin.key(kind, &[0, 0, 0, 9])), Some(kind), "{lower:?}");
            }
        }
        assert_eq!(kind_of(&behind_item(&item, SystemRow::Token, &[1; 16])), Some(SystemRow::Token));
        let sorted = encode_key(&text("a"), Some(&text("b")));
        let row = local_key(1, &text("i"), &sorted).unwrap();
        assert_eq!([&item, &sorted, &row].map(|key| kind_of(key)), [None; 3]);
    }

    /// Values whose encodings end with zeros, or have some inside.
    fn any_value() -> impl Strategy<Value = KeyValue> {
        prop_oneof![
            proptest::collection::vec(0u8..3, 1..5).prop_map(KeyValue::B),
            "[\\x00-\\x01a]{1,4}".prop_map(KeyValue::S),
            (0u64..300).prop_map(|n| KeyValue::N(Number::from(n))),
            prop_oneof!["1e-130", "-9e125", "-1e-130", "9e125"]
                .prop_map(|text| KeyValue::N(Number::parse(&text).unwrap())),
        ]
    }

    /// The items of a table: with one partition key all of them have a sort key, or there is only one.
    fn keys() -> impl Strategy<Value = Vec<Vec<u8>>> {
        let sorts = proptest::collection::vec(any_value(), 0..4);
        let collection = (any_value(), sorts).prop_map(|(partition, sorts)| match sorts.as_slice() {
            [] => vec![encode_key(&partition, None)],
            sorts => sorts.iter().map(|sort| encode_key(&partition, Some(sort))).collect(),
        });
        proptest::collection::vec(collection, 1..4).prop_map(|collections| {
            let mut keys = collections.concat();
            keys.sort();
            keys.dedup();
            keys
        })
    }

    proptest! {
        #[test]
        fn no_item_key_has_the_marker(partition in any_value(), sort in proptest::option::of(any_value())) {
            let key = encode_key(&partition, sort.as_ref());
            prop_assert_eq!(marker_in(&key[HASH_BYTES..]), None);
            prop_assert!(is_item(&key));
        }

        #[test]
        fn a_split_keeps_an_item_with_its_system_rows(keys in keys(), at in any::<usize>(), cut in 0usize..12) {
            let requested = &keys[at % keys.len()];
            let requested = &requested[..requested.len().saturating_sub(cut)];
            let split = split_key(requested, false);
            prop_assert_eq!(&split_key(&split, false), &split);
            for key in &keys {
                let row = behind_item(key, SystemRow::Token, &[0xFF; 16]);
                prop_assert_eq!(*key < split, row < split);
                // A system row stays on its item's side.
                prop_assert!(split_key(&row, false) > *key);
            }
            let moved = keys.iter().filter(|key| (key.as_slice() < requested) != (**key < split)).count();
            prop_assert!(moved <= 1, "{moved} items change sides");
        }

        #[test]
        fn a_split_keeps_collections_intact_if_required(partition in any_value(), sorts in proptest::collection::vec(any_value(), 1..4), cut in 0usize..20) {
            let items: Vec<_> = sorts.iter().map(|sort| encode_key(&partition, Some(sort))).collect();
            let rows = items.iter().map(|item| local_key(3, &sorts[0], item).unwrap());
            let all: Vec<_> = rows.chain(items.clone()).collect();
            for requested in &all {
                let split = split_key(&requested[..requested.len().saturating_sub(cut)], true);
                let left = all.iter().filter(|key| **key < split).count();
                prop_assert!(left == 0 || left == all.len(), "{left} of {} are parted", all.len());
            }
        }
    }
}
