//! Secondary indexes: row keys and projections.
//!
//! | index | its rows | key |
//! |---|---|---|
//! | local | are in the item's collection | hash, partition key, index id 1 to 5, index sort key, table sort key |
//! | global | are the items of a hidden table | hash of the partition attributes, these, 0, sort attributes, the table's partition and sort key |
//!
//! Values are encoded as in [`crate::key`]. Partitions, routers and the simulator share these functions, so they agree
//! on keys.

use crate::cold::CollectByInsert;
use crate::compact::{Decoded, Format, Item};
use crate::item::ItemView;
use crate::key::{INDEX_TABLE, KeyAttribute, KeyType, KeyValue, skip_value};
use crate::limits::{LOCAL_INDEXES_MAX, PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX};
use crate::system_rows::collection_of;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// The key of a global index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexKey {
    /// The partition key attributes; at least one.
    pub partition: Vec<KeyAttribute>,
    /// The sort key attributes.
    pub sort: Vec<KeyAttribute>,
}

/// Which attributes an index holds besides its own key and that of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Projection {
    /// All of them.
    All,
    /// None.
    KeysOnly,
    /// Those with these names.
    Include(Vec<String>),
}

/// Why an item is invalid for an index of its table. The messages are DynamoDB's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexFault {
    /// A key attribute has another type.
    #[error(
        "One or more parameter values were invalid: Type mismatch for Index Key {attribute} Expected: {} Actual: \
         {actual} IndexName: {index}",
        expected.name()
    )]
    Type {
        /// The index.
        index: String,
        /// The attribute.
        attribute: String,
        /// The type that it must have.
        expected: KeyType,
        /// The name of the type that it has.
        actual: &'static str,
    },
    /// A key attribute is empty.
    #[error(
        "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The \
         AttributeValue for a key attribute cannot contain an empty {} value. IndexName: {index}, IndexKey: {attribute}",
        type_of(*is_binary)
    )]
    Empty {
        /// The index.
        index: String,
        /// The attribute.
        attribute: String,
        /// Whether it is a binary, and not a string.
        is_binary: bool,
    },
    /// An update would leave a key attribute of another type.
    #[error("The update expression attempted to update the secondary index key to unsupported type")]
    MistypedByUpdate,
    /// An update would leave a key attribute empty.
    #[error(
        "One or more parameter values are not valid. The update expression attempted to update a secondary index key to a \
         value that is not supported. The AttributeValue for a key attribute cannot contain an empty {} value.",
        type_of(*is_binary)
    )]
    EmptiedByUpdate {
        /// Whether it is a binary, and not a string.
        is_binary: bool,
    },
    /// The attributes of a key are longer than DynamoDB allows.
    #[error(
        "One or more parameter values were invalid: Aggregated size of all {} keys has exceeded the size limit of {} bytes \
         for index: {index}",
        part_of(*is_sort).0,
        part_of(*is_sort).1
    )]
    Long {
        /// The index.
        index: String,
        /// Whether these are the sort attributes.
        is_sort: bool,
    },
    /// The item and its rows in local indexes are larger than an item may be.
    #[error("Item size has exceeded the maximum allowed size")]
    Large,
}

impl IndexFault {
    /// The equivalent error for the result of an update.
    pub fn of_update(self) -> IndexFault {
        match self {
            IndexFault::Type { .. } => IndexFault::MistypedByUpdate,
            IndexFault::Empty { is_binary, .. } => IndexFault::EmptiedByUpdate { is_binary },
            other => other,
        }
    }
}

fn type_of(is_binary: bool) -> &'static str {
    if is_binary { "binary" } else { "string" }
}

/// DynamoDB's name and size limit for a key part.
fn part_of(is_sort: bool) -> (&'static str, usize) {
    if is_sort { ("range", SORT_KEY_BYTES_MAX) } else { ("hash", PARTITION_KEY_BYTES_MAX) }
}

impl KeyAttribute {
    /// This index key attribute's value in an item; `None` if absent.
    ///
    /// # Errors
    /// It has another type, or is empty.
    #[doc(hidden)]
    pub fn value_for(&self, index: &str, item: &ItemView<'_>) -> Result<Option<KeyValue>, IndexFault> {
        self.indexed_value(index, &item.into())
    }

    /// The same for a compact item.
    #[doc(hidden)]
    pub fn indexed_value(&self, index: &str, item: &Item<'_>) -> Result<Option<KeyValue>, IndexFault> {
        let Some(found) = item.get(&self.name) else { return Ok(None) };
        let value = match (found.decode(), self.key_type) {
            (Decoded::S(text), KeyType::S) => KeyValue::S(String::from_utf8_lossy(text).into_owned()),
            (Decoded::B(bytes), KeyType::B) => KeyValue::B(bytes.to_vec()),
            (Decoded::N(number), KeyType::N) => KeyValue::N(number),
            (_, expected) => {
                let index = index.to_owned();
                let attribute = self.name.clone();
                let actual = found.kind().name();
                return Err(IndexFault::Type { index, attribute, expected, actual });
            }
        };
        if value.size_bytes() == 0 {
            let index = index.to_owned();
            let attribute = self.name.clone();
            return Err(IndexFault::Empty { index, attribute, is_binary: self.key_type == KeyType::B });
        }
        Ok(Some(value))
    }
}

impl IndexKey {
    /// An item's index key values, partition attributes first. `None` if one is absent, so that the item is not
    /// indexed.
    ///
    /// # Errors
    /// See [`IndexFault`]. An invalid value is an error even if others are absent.
    pub fn values(&self, index: &str, item: &ItemView<'_>) -> Result<Option<Vec<KeyValue>>, IndexFault> {
        self.indexed_values(index, &item.into())
    }

    /// The same for a compact item.
    #[doc(hidden)]
    pub fn indexed_values(&self, index: &str, item: &Item<'_>) -> Result<Option<Vec<KeyValue>>, IndexFault> {
        let mut values = Vec::with_capacity(self.partition.len() + self.sort.len());
        let mut is_whole = true;
        for (attributes, bytes_max, is_sort) in
            [(&self.partition, PARTITION_KEY_BYTES_MAX, false), (&self.sort, SORT_KEY_BYTES_MAX, true)]
        {
            let mut bytes = 0;
            for attribute in attributes {
                match attribute.indexed_value(index, item)? {
                    Some(value) => {
                        bytes += value.size_bytes();
                        values.push(value);
                    }
                    None => is_whole = false,
                }
            }
            if bytes > bytes_max {
                return Err(IndexFault::Long { index: index.to_owned(), is_sort });
            }
        }
        Ok(is_whole.then_some(values))
    }

    /// The index row key for the item with this table key and these [values](Self::values).
    ///
    /// # Panics
    /// If there are fewer values than partition attributes.
    pub fn global(&self, values: &[KeyValue], table_key: &[u8]) -> Vec<u8> {
        let mut key = self.prefix(values);
        match split(table_key) {
            Some((collection, sort)) => key.extend([&collection[8..], sort].concat()),
            // No client of ours makes such a key; it still names one item.
            None => key.extend(table_key),
        }
        key
    }

    /// The common prefix of the keys of rows with these values: all of the partition key, then the first ones of the sort
    /// key.
    ///
    /// # Panics
    /// As [`IndexKey::global`].
    pub fn prefix(&self, values: &[KeyValue]) -> Vec<u8> {
        let (partition, sort) = values.split_at(self.partition.len());
        let mut key = vec![0; 8];
        for value in partition {
            value.encode(&mut key);
        }
        let hash = xxh3_64(&key[8..]);
        key[..8].copy_from_slice(&hash.to_be_bytes());
        key.push(INDEX_TABLE);
        for value in sort {
            value.encode(&mut key);
        }
        key
    }

    /// The same, where the last value is a string or binary prefix.
    ///
    /// # Panics
    /// If there is no value of the sort key.
    pub fn open_prefix(&self, values: &[KeyValue]) -> Vec<u8> {
        assert!(values.len() > self.partition.len(), "only the sort key has a beginning");
        let (last, values) = values.split_last().expect("the list is not empty");
        let mut key = self.prefix(values);
        last.encode_open(&mut key);
        key
    }
}

/// The key of an item's local index row; `None` if `table_key` is not an item key.
pub fn local_key(id: u8, sort: &KeyValue, table_key: &[u8]) -> Option<Vec<u8>> {
    let (collection, table_sort) = split(table_key)?;
    let mut key = [collection, &[id]].concat();
    sort.encode(&mut key);
    key.extend(table_sort);
    Some(key)
}

/// The item key of a local index row; `None` if `row` is no such key.
pub fn item_of_local(row: &[u8]) -> Option<Vec<u8>> {
    let (collection, sorts) = split(row)?;
    Some([collection, &[INDEX_TABLE], skip_value(sorts)?].concat())
}

/// Converts a key or prefix, encoded as if the local index were a table ([`crate::key::encode_key`] and similar), into
/// that index's key space.
pub fn in_local_index(id: u8, mut key: Vec<u8>) -> Vec<u8> {
    let at = collection_of(&key).map(<[u8]>::len);
    if let Some(index) = at.and_then(|at| key.get_mut(at)) {
        *index = id;
    }
    key
}

/// The values in an index row's key, in order. Local: partition key, index sort key, table sort key. Global: the index
/// key, then the table key. `None` if malformed.
pub fn row_values(key: &[u8]) -> Option<Vec<KeyValue>> {
    let mut rest = key.get(8..)?;
    let mut values = Vec::new();
    while let Some((&first, behind)) = rest.split_first() {
        // The id of an index is less than the tags with which values begin.
        if usize::from(first) <= LOCAL_INDEXES_MAX {
            rest = behind;
            continue;
        }
        let (value, behind) = KeyValue::decode(rest)?;
        values.push(value);
        rest = behind;
    }
    Some(values)
}

/// The hash with the partition key, and the sort key, of an item's key.
fn split(table_key: &[u8]) -> Option<(&[u8], &[u8])> {
    let collection = collection_of(table_key)?;
    Some((collection, table_key.get(collection.len() + 1..)?))
}

/// An index's projected attributes; `None` for all. `keys` are those of the index and its table.
pub fn projected<'a>(
    projection: &'a Projection,
    keys: impl Iterator<Item = &'a str>,
) -> Option<BTreeSet<&'a str>> {
    match projection {
        Projection::All => None,
        Projection::KeysOnly => Some(keys.collect_by_insert()),
        Projection::Include(names) => Some(keys.chain(names.iter().map(String::as_str)).collect_by_insert()),
    }
}

/// An item with these attributes only, encoded.
pub fn project(item: &ItemView<'_>, kept: Option<&BTreeSet<&str>>) -> Vec<u8> {
    // Naming all attributes has them measured. The header of an item that a projection has reduced tells its full size.
    let all = || item.attributes().iter().map(|attribute| attribute.name.as_str()).collect();
    Format::Archive.convert_owned(Item::from(item).project(Some(&kept.cloned().unwrap_or_else(all))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hex::Hex;
    use crate::key::{collection_prefix, encode_key, sort_prefix};
    use crate::value::AttributeValue;
    use crate::{Attributes, Number, encode_item};

    fn text(value: &str) -> KeyValue {
        KeyValue::S(value.to_owned())
    }

    fn number(value: u64) -> KeyValue {
        KeyValue::N(Number::from(value))
    }

    fn attribute(name: &str, key_type: KeyType) -> KeyAttribute {
        KeyAttribute { name: name.to_owned(), key_type }
    }

    fn key() -> IndexKey {
        let partition = vec![attribute("a", KeyType::S), attribute("b", KeyType::N)];
        IndexKey { partition, sort: vec![attribute("c", KeyType::S)] }
    }

    fn item(pairs: &[(&str, AttributeValue)]) -> Vec<u8> {
        encode_item(&pairs.iter().cloned().collect::<Attributes>())
    }

    #[test]
    fn the_keys_of_rows_in_indexes_are_frozen() {
        let item = encode_key(&text("p"), Some(&number(7)));
        let row = key().global(&[text("x"), number(7), text("y")], &item);
        // x, 7, the index id, y, then the key of the table: p and 7.
        let behind_hash = "537800014e038247000053790001537000014e03824700";
        assert_eq!(Hex(&row[8..]).to_string(), behind_hash);
        assert_eq!(row[..8], xxh3_64(&row[8..17]).to_be_bytes());
        let local = local_key(3, &KeyValue::B(vec![9]), &item).unwrap();
        assert_eq!(Hex(&local).to_string(), format!("{}03420900014e03824700", Hex(&item[..12])));
        assert_eq!(local_key(3, &text("x"), b"no key"), None);
        assert_eq!(item_of_local(&local), Some(item));
        assert_eq!(item_of_local(b"no key"), None);
    }

    #[test]
    fn index_values_round_trip_through_the_key() {
        let item = encode_key(&text("p\0"), Some(&number(0)));
        let row = key().global(&[text("x"), number(7), text("")], &item);
        let values = vec![text("x"), number(7), text(""), text("p\0"), number(0)];
        assert_eq!(row_values(&row), Some(values));
        let local = local_key(5, &KeyValue::B(vec![0, 1]), &item).unwrap();
        assert_eq!(row_values(&local), Some(vec![text("p\0"), KeyValue::B(vec![0, 1]), number(0)]));
        assert_eq!((row_values(&local[..local.len() - 1]), row_values(b"short")), (None, None));
    }

    #[test]
    fn index_keys_start_with_their_value_prefixes() {
        let key = key();
        let item = encode_key(&text("p"), None);
        let values = [text("x"), number(7), text("yz")];
        let row = key.global(&values, &item);
        for prefix in [key.prefix(&values[..2]), key.prefix(&values)] {
            assert!(row.starts_with(&prefix));
        }
        assert!(row.starts_with(&key.open_prefix(&[text("x"), number(7), text("y")])));
        assert!(!row.starts_with(&key.prefix(&[text("x"), number(7), text("y")])));

        let item = encode_key(&text("p"), Some(&text("s")));
        let row = local_key(2, &text("yz"), &item).unwrap();
        let as_in_a_table = [
            collection_prefix(&text("p")),
            sort_prefix(&text("p"), &text("y")),
            encode_key(&text("p"), Some(&text("yz"))),
        ];
        assert!(as_in_a_table.into_iter().all(|key| row.starts_with(&in_local_index(2, key))));
    }

    #[test]
    fn an_item_without_a_key_attribute_is_not_in_the_index_and_a_wrong_one_is_named() {
        let a = AttributeValue::S("x".into());
        let b = AttributeValue::N(7.into());
        let c = AttributeValue::Null;
        let values = |pairs: &[(&str, AttributeValue)]| {
            let bytes = item(pairs);
            let item = ItemView::check(&bytes).unwrap();
            key().values("i", &item).map_err(|fault| fault.to_string())
        };
        let c_text = AttributeValue::S("y".into());
        let whole = [("a", a.clone()), ("b", b.clone()), ("c", c_text)];
        assert_eq!(values(&whole), Ok(Some(vec![text("x"), number(7), text("y")])));
        assert_eq!(values(&whole[..2]), Ok(None));
        let wrong = "One or more parameter values were invalid: Type mismatch for Index Key c Expected: S Actual: NULL \
                     IndexName: i";
        assert_eq!(values(&[("a", a.clone()), ("c", c)]), Err(wrong.to_owned()));
        let empty = values(&[("c", AttributeValue::S(String::new()))]).unwrap_err();
        assert!(
            empty.ends_with("cannot contain an empty string value. IndexName: i, IndexKey: c"),
            "{empty}"
        );
        let fault = IndexFault::Empty { index: "i".into(), attribute: "a".into(), is_binary: true };
        let updated = fault.of_update().to_string();
        assert!(updated.contains("update expression") && updated.ends_with("an empty binary value."));
        let fault =
            IndexFault::Type { index: "i".into(), attribute: "a".into(), expected: KeyType::S, actual: "N" };
        assert_eq!(fault.of_update(), IndexFault::MistypedByUpdate);
        let long = AttributeValue::S("x".repeat(2047));
        assert_eq!(values(&[("a", long.clone())]), Ok(None));
        assert!(values(&[("a", long), ("b", b)]).unwrap_err().contains("all hash keys"));
    }

    #[test]
    fn an_index_holds_what_is_projected_and_the_keys() {
        let values = ["a", "b", "c", "d"].map(|name| (name, AttributeValue::Null));
        let bytes = item(&values);
        let view = ItemView::check(&bytes).unwrap();
        let include = Projection::Include(vec!["c".into()]);
        for (projection, names) in [
            (&Projection::All, &["a", "b", "c", "d"][..]),
            (&Projection::KeysOnly, &["a", "b"][..]),
            (&include, &["a", "b", "c"][..]),
        ] {
            let kept = projected(projection, ["a", "b"].into_iter());
            let row = project(&view, kept.as_ref());
            let row = ItemView::check(&row).unwrap().to_attributes();
            assert!(row.iter().map(|attribute| attribute.name.as_str()).eq(names.iter().copied()));
        }
    }
}
