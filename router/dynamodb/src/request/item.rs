//! The item of a put, and the fast path that reads those of batches and transactions.
//!
//! That path encodes each item straight from its JSON, as PutItem's does. The general parser then reads a copy of the
//! body without the items. If either finds anything wrong, the general parser reads the whole body, and reports the error.

use super::simple::{Scanner, SimpleParser};
use crate::error::ApiError;
use evenkeel_model::compact::{self, Item};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::{ITEM_BYTES_MAX, TRANSACTION_ITEMS_MAX};
use evenkeel_model::{Attributes, KeySchema};
use std::ops::Deref;
use std::sync::OnceLock;

/// An item in its stored form. Its attributes are decoded on first use, which most requests never need.
#[derive(Clone, Debug)]
pub struct RequestItem {
    encoded: Vec<u8>,
    attributes: OnceLock<Attributes>,
}

impl RequestItem {
    /// As [`compact::encode`] encodes it.
    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Its size by DynamoDB's rules.
    pub fn size_bytes(&self) -> usize {
        stored_item_bytes(&self.encoded) as usize
    }

    /// Its encoded key.
    ///
    /// # Errors
    /// Those of `checked_key`, which is [`item_key`](crate::key::item_key) or a variant of it.
    pub fn key(
        &self,
        schema: &KeySchema,
        checked_key: fn(&KeySchema, &Attributes) -> Result<Vec<u8>, ApiError>,
    ) -> Result<Vec<u8>, ApiError> {
        let mut key = Vec::new();
        // The fast path has checked the names and the size.
        let is_checked = self.attributes.get().is_none();
        if is_checked && schema.write_item_key(&self.view(), &mut key).is_some() {
            return Ok(key);
        }
        checked_key(schema, self)
    }

    fn view(&self) -> Item<'_> {
        Item::read(&self.encoded).expect("the writer encodes valid items")
    }
}

impl From<Attributes> for RequestItem {
    fn from(attributes: Attributes) -> RequestItem {
        RequestItem { encoded: compact::encode(&attributes), attributes: attributes.into() }
    }
}

impl Deref for RequestItem {
    type Target = Attributes;

    fn deref(&self) -> &Attributes {
        self.attributes.get_or_init(|| self.view().to_attributes())
    }
}

impl PartialEq for RequestItem {
    fn eq(&self, other: &RequestItem) -> bool {
        self.encoded == other.encoded
    }
}

/// A step on the way from the top of a body to its items.
#[derive(Clone, Copy)]
pub(super) enum PathStep {
    Member(&'static str),
    /// Each member of an object whose names are tables.
    EachTable,
    EachElement,
}

/// A body whose items have been taken out.
pub(super) struct Extracted<'a> {
    /// The body, with an empty object in the place of each item.
    pub rest: Vec<u8>,
    /// The items in their order, each with the name that [`PathStep::EachTable`] has passed.
    pub items: Vec<(&'a str, RequestItem)>,
    body: &'a [u8],
    /// How much of the body `rest` covers.
    copied_bytes: usize,
    parser: SimpleParser,
}

impl<'a> Extracted<'a> {
    /// `None` if the body needs the general parser, or has no items.
    pub fn of(body: &'a [u8], path: &[PathStep]) -> Option<Extracted<'a>> {
        let parser = SimpleParser::default();
        let mut extracted = Extracted { rest: Vec::new(), items: Vec::new(), body, copied_bytes: 0, parser };
        extracted.follow(&mut Scanner::new(std::str::from_utf8(body).ok()?), path, "")?;
        extracted.rest.extend_from_slice(&body[extracted.copied_bytes..]);
        (!extracted.items.is_empty()).then_some(extracted)
    }

    fn follow(&mut self, json: &mut Scanner<'a>, path: &[PathStep], table: &'a str) -> Option<()> {
        match path {
            [] => self.take_item(json, table),
            [PathStep::Member(name), below @ ..] => json.sequence(*b"{}", |json| {
                if json.member()? == *name { self.follow(json, below, table) } else { json.skip_value() }
            }),
            [PathStep::EachTable, below @ ..] => json.sequence(*b"{}", |json| {
                let table = json.member()?;
                self.follow(json, below, table)
            }),
            [PathStep::EachElement, below @ ..] => {
                json.sequence(*b"[]", |json| self.follow(json, below, table))
            }
        }
    }

    fn take_item(&mut self, json: &mut Scanner<'a>, table: &'a str) -> Option<()> {
        if self.items.len() == TRANSACTION_ITEMS_MAX {
            return None;
        }
        let start = self.body.len() - json.remaining_bytes();
        // The items of a request are usually alike.
        let expected_bytes = self.items.last().map_or(0, |(_, item)| item.encoded.len());
        let encoded = self.parser.item(json, expected_bytes)?;
        if stored_item_bytes(encoded) > ITEM_BYTES_MAX as u64 {
            return None;
        }
        self.items.push((table, RequestItem { encoded: encoded.to_vec(), attributes: OnceLock::new() }));
        self.rest.extend_from_slice(&self.body[self.copied_bytes..start]);
        self.rest.extend_from_slice(b"{}");
        self.copied_bytes = self.body.len() - json.remaining_bytes();
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::item_key;
    use crate::request::{BatchWriteItem, TransactWriteItems};
    use evenkeel_model::{KeyAttribute, KeyType};

    const ONE: &str = r#"{"b":{"L":[{"NULL":true},{"M":{}}]},"a":{"S":"é\n"}}"#;
    const TWO: &str = r#" {"a":{"N":"-1.50"},"d":{"BS":["aAAA","dAAA"]}}"#;

    /// Whether the fast path accepts the body as a batch or a transaction. It must then agree with the general parser.
    fn check(body: &[u8]) -> bool {
        let shown = String::from_utf8_lossy(body);
        let batch = BatchWriteItem::parse_fast(body)
            .map(|fast| assert_eq!(Ok(fast), BatchWriteItem::parse_general(body), "{shown}"));
        let transaction = TransactWriteItems::parse_fast(body)
            .map(|fast| assert_eq!(Ok(fast), TransactWriteItems::parse_general(body), "{shown}"));
        batch.or(transaction).is_some()
    }

    fn put(item: &str) -> String {
        format!(r#"{{"PutRequest":{{"Item":{item}}}}}"#)
    }

    #[test]
    fn no_changed_byte_makes_the_parsers_disagree() {
        let one = put(ONE);
        let two = put(TWO);
        let delete = r#"{"DeleteRequest":{"Key":{"a":{"S":"a"}}}}"#;
        let batch = format!(r#"{{"RequestItems":{{"ddd":[{one},{delete},{two}],"add":[{two}]}},"x":1}}"#);
        let transaction = format!(
            r#"{{"TransactItems":[{{"Put":{{"Item":{ONE},"TableName":"abc","ConditionExpression":"a<b"}}}},
                {{"Delete":{{"TableName":"abc","Key":{TWO}}}}},{{"Put":{{"TableName":"add","Item":{TWO}}}}}]}}"#
        );
        for body in [batch.as_bytes(), transaction.as_bytes()] {
            assert!(check(body));
            for at in 0..body.len() {
                assert!(!check(&body[..at]));
                for new in b"\"\\,:{}[] \0\xff0adS".chunks(1).chain([&[][..]]) {
                    check(&[&body[..at], new, &body[at + 1..]].concat());
                    check(&[&body[..=at], new, &body[at + 1..]].concat());
                }
            }
        }
    }

    #[test]
    fn limits_are_left_to_the_general_parser() {
        let item = |bytes: usize| format!(r#"{{"a":{{"S":"{}"}}}}"#, "x".repeat(bytes - 1));
        let batch = |count, bytes| {
            format!(r#"{{"RequestItems":{{"abc":[{}]}}}}"#, vec![put(&item(bytes)); count].join(","))
        };
        let transaction = |count, bytes| {
            let action = format!(r#"{{"Put":{{"TableName":"abc","Item":{}}}}}"#, item(bytes));
            format!(r#"{{"TransactItems":[{}]}}"#, vec![action; count].join(","))
        };
        for (within, beyond) in [
            (batch(25, 2), batch(26, 2)),
            (batch(1, ITEM_BYTES_MAX), batch(1, ITEM_BYTES_MAX + 1)),
            (transaction(100, 2), transaction(101, 2)),
            (transaction(16, 256 * 1024), transaction(16, 256 * 1024 + 1)),
        ] {
            assert!(check(within.as_bytes()) && !check(beyond.as_bytes()), "{}", within.len());
        }
    }

    #[test]
    fn keys_and_their_errors_are_those_of_the_general_parser() {
        for json in [ONE, TWO, r#"{"a":{"S":""}}"#, "{}"] {
            for key_type in [KeyType::S, KeyType::N] {
                let schema = KeySchema { partition: KeyAttribute { name: "a".into(), key_type }, sort: None };
                let (_, item) = Extracted::of(json.as_bytes(), &[]).unwrap().items.remove(0);
                assert_eq!(item.key(&schema, item_key), item_key(&schema, &item), "{json}");
            }
        }
    }
}
