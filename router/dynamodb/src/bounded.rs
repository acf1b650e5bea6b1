//! Decoders for the entries of batches and transactions, which stop decoding at the request's limit.
//!
//! The rest is skipped without allocating. The request is then rejected by its own checks, in DynamoDB's order and words.

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

/// A JSON array of which at most `MAX` members are decoded.
pub(crate) struct BoundedList<T, const MAX: usize> {
    pub members: Vec<T>,
    /// The length as sent. The caller must reject the request if it exceeds `MAX`.
    pub length: usize,
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedList<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor::<T, MAX>(PhantomData))
    }
}

struct ListVisitor<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for ListVisitor<T, MAX> {
    type Value = BoundedList<T, MAX>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while members.len() < MAX {
            match list.next_element::<T>()? {
                Some(member) => members.push(member),
                None => return Ok(BoundedList { length: members.len(), members }),
            }
        }
        let mut length = MAX;
        while list.next_element::<IgnoredAny>()?.is_some() {
            length += 1;
        }
        Ok(BoundedList { members, length })
    }
}

/// What a batch requests of one table.
pub(crate) trait TableEntries {
    /// The limit for all tables together.
    const BATCH_MAX: usize;

    /// The number of writes or keys, as sent.
    fn count(&self) -> usize;
}

/// The tables of a batch, up to the one that exceeds its limit. If any were skipped, these have too many entries, or one
/// of them has none. The caller must reject both.
pub(crate) struct BatchTables<T>(pub BTreeMap<String, T>);

impl<'de, T: Deserialize<'de> + TableEntries> Deserialize<'de> for BatchTables<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(TablesVisitor::<T>(PhantomData))
    }
}

struct TablesVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + TableEntries> Visitor<'de> for TablesVisitor<T> {
    type Value = BatchTables<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        // Empty tables count too, so that their number is bounded.
        let weight = |entries: &T| entries.count().max(1);
        let mut tables = BTreeMap::new();
        let mut total = 0;
        while total <= T::BATCH_MAX {
            let Some((name, entries)) = map.next_entry::<String, T>()? else {
                return Ok(BatchTables(tables));
            };
            total += weight(&entries);
            if let Some(replaced) = tables.insert(name, entries) {
                total -= weight(&replaced);
            }
        }
        while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(BatchTables(tables))
    }
}

#[cfg(test)]
mod tests {
    use crate::partiql::{BatchExecuteStatement, ExecuteTransaction};
    use crate::request::{BatchGetItem, BatchWriteItem, TransactGetItems, TransactWriteItems};

    const KEY: &str = r#"{"pk":{"S":"a"}}"#;
    const DELETE: &str = r#"{"DeleteRequest":{"Key":{"pk":{"S":"a"}}}}"#;
    /// Decoding this as an entry fails with a SerializationException.
    const UNDECODABLE: &str = "7";

    fn list(entry: &str, count: usize) -> String {
        format!("[{}]", vec![entry; count].join(","))
    }

    /// A list that reaches the limit, and has one more entry that must not be decoded.
    fn overlong(entry: &str, limit: usize) -> String {
        format!("[{},{UNDECODABLE}]", vec![entry; limit].join(","))
    }

    fn batch(tables: &[(&str, &str)]) -> Vec<u8> {
        let tables: Vec<_> = tables.iter().map(|(name, entries)| format!(r#""{name}":{entries}"#)).collect();
        format!(r#"{{"RequestItems":{{{}}}}}"#, tables.join(",")).into_bytes()
    }

    fn keys(list: &str) -> String {
        format!(r#"{{"Keys":{list}}}"#)
    }

    #[test]
    fn entries_beyond_the_limit_are_counted_but_not_decoded() {
        let body = |name: &str, limit| format!(r#"{{"{name}":{}}}"#, overlong("{}", limit)).into_bytes();
        let cases = [
            (TransactWriteItems::parse(&body("TransactItems", 100)).unwrap_err(), "[101 actions]"),
            (TransactGetItems::parse(&body("TransactItems", 100)).unwrap_err(), "[101 actions]"),
            (ExecuteTransaction::parse(&body("TransactStatements", 100)).unwrap_err(), "[101 statements]"),
            (BatchExecuteStatement::parse(&body("Statements", 25)).unwrap_err(), "[26 statements]"),
            (
                BatchWriteItem::parse(&batch(&[("one", &overlong(DELETE, 25))])).unwrap_err(),
                "one=[26 writes]",
            ),
            (
                BatchGetItem::parse(&batch(&[("one", &keys(&overlong(KEY, 100)))])).unwrap_err(),
                "equal to 100",
            ),
        ];
        for (error, expected) in cases {
            assert!(error.message.contains(expected), "{expected}: {error:?}");
        }
    }

    #[test]
    fn tables_beyond_the_limit_are_not_decoded() {
        let writes = list(DELETE, 13);
        let body = batch(&[("one", &writes), ("two", &writes), ("three", UNDECODABLE)]);
        let error = BatchWriteItem::parse(&body).unwrap_err();
        assert_eq!(error.message, "Too many items requested for the BatchWriteItem call");

        let reads = keys(&list(KEY, 51));
        let body = batch(&[("one", &reads), ("two", &reads), ("three", UNDECODABLE)]);
        let error = BatchGetItem::parse(&body).unwrap_err();
        assert!(error.message.contains("'RequestItems.two.member.Keys'"), "{error:?}");
    }

    #[test]
    fn a_full_batch_keeps_all_entries_even_if_it_repeats_a_table() {
        let many = list(DELETE, 24);
        let body = batch(&[("one", &many), ("one", &many), ("two", &list(DELETE, 1))]);
        let request = BatchWriteItem::parse(&body).unwrap();
        assert_eq!(Vec::from_iter(request.writes.iter().map(|(_, writes)| writes.len())), [24, 1]);

        let request = BatchGetItem::parse(&batch(&[("one", &keys(&list(KEY, 100)))])).unwrap();
        assert_eq!(request.tables[0].keys.len(), 100);
    }
}
