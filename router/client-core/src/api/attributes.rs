//! Operations on attributes, for applications. Keys and items are checked before anything is sent.

pub use crate::api::cursor::PageKey;
use crate::api::cursor::Scope;
use crate::api::named_table::with_table;
use crate::api::range::RangeRequest;
use crate::api::table_lookup::KeyHint;
use crate::client::Client;
use crate::limits::{PAGE_ITEMS_MAX, RANGE_BYTES_MAX};
use evenkeel_caller::{Consistency, Error, StoredItem};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact;
use evenkeel_model::key::{collection_prefix, encode_key, sort_prefix, successor};
use evenkeel_model::limits::{
    ATTRIBUTE_NAME_BYTES_MAX, ITEM_BYTES_MAX, NESTING_LEVELS_MAX, PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX,
};
use evenkeel_model::{Attributes, KeyAttribute, KeyFault, KeySchema, KeyType, KeyValue};
use std::convert::identity;

/// A query's sort key condition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SortCondition {
    /// Any sort key.
    All,
    /// Equal to the value.
    Equals(KeyValue),
    /// Less than the value.
    Less(KeyValue),
    /// Less than or equal to the value.
    LessOrEqual(KeyValue),
    /// Greater than the value.
    Greater(KeyValue),
    /// Greater than or equal to the value.
    GreaterOrEqual(KeyValue),
    /// Between the two values, inclusive.
    Between(KeyValue, KeyValue),
    /// Strings or binaries with this prefix.
    BeginsWith(KeyValue),
}

/// A query: items of one partition key, in the order of their sort keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The partition key.
    pub partition: KeyValue,
    /// The sort key condition.
    pub sort: SortCondition,
    /// Whether to begin with the greatest sort key.
    pub reverse: bool,
    /// Maximum items per page; `None` for a full page.
    pub limit: Option<u32>,
    /// Where the previous page ended.
    pub after: Option<PageKey>,
}

impl Query {
    /// All items of a partition key in ascending order, from the first.
    pub fn new(partition: KeyValue) -> Query {
        Query { partition, sort: SortCondition::All, reverse: false, limit: None, after: None }
    }
}

/// A page of items.
#[derive(Clone, Debug, PartialEq)]
pub struct ResultPage {
    /// The items.
    pub items: Vec<Attributes>,
    /// Where the next page starts; `None` on the last page.
    pub after: Option<PageKey>,
}

#[doc(hidden)]
impl Client {
    /// Writes an item, replacing the one with the same key. It is durable when this returns.
    pub async fn put(&self, table: &str, item: Attributes) -> Result<(), Error> {
        with_table!(self, table, || KeyHint::among(&item), |client, table| {
            let key = item_key(&table.schema, &item)?;
            let encoded = encode_checked(&item)?;
            client.put_encoded(&table, &key, &encoded, false).await.map(|_| ())
        })
    }

    /// Reads the item with this key, strongly consistent. `key` holds the key attributes and no others.
    pub async fn get(&self, table: &str, key: Attributes) -> Result<Option<Attributes>, Error> {
        with_table!(self, table, || KeyHint::among(&key), |client, table| {
            let key = exact_key(&table.schema, &key)?;
            let found = client.get_encoded(&table, &key, Consistency::Strong).await?;
            found.as_ref().map(attributes).transpose()
        })
    }

    /// Deletes the item with this key, if it is there. It is durable when this returns.
    pub async fn delete(&self, table: &str, key: Attributes) -> Result<(), Error> {
        with_table!(self, table, || KeyHint::among(&key), |client, table| {
            let key = exact_key(&table.schema, &key)?;
            client.delete_encoded(&table, &key, false).await.map(|_| ())
        })
    }

    /// Reads a page of the items with one partition key.
    pub async fn query(&self, table: &str, query: &Query) -> Result<ResultPage, Error> {
        let hint = || begin_hint(query_bounds(query), query.reverse, query.after.as_ref());
        with_table!(self, table, hint, |client, table| {
            client.page(&table, Some(query), query.limit, query.after.as_ref()).await
        })
    }

    /// Reads a page of all items, in the order of their encoded keys. Begin without `after`, and go on
    /// with [`ResultPage::after`] while there is one.
    pub async fn scan(
        &self,
        table: &str,
        limit: Option<u32>,
        after: Option<&PageKey>,
    ) -> Result<ResultPage, Error> {
        let hint = || begin_hint((Vec::new(), None), false, after);
        with_table!(self, table, hint, |client, table| client.page(&table, None, limit, after).await)
    }

    /// Reads a page of a query or, without one, of a scan.
    async fn page(
        &self,
        table: &TableRow,
        query: Option<&Query>,
        limit: Option<u32>,
        after: Option<&PageKey>,
    ) -> Result<ResultPage, Error> {
        let (lower, upper) =
            query.map(|query| query_range(&table.schema, query)).transpose()?.unwrap_or_default();
        let reverse = query.is_some_and(|query| query.reverse);
        let scope =
            || query.iter().map(|query| &query.partition).fold(Scope::new(&table.name, None), Scope::with);
        let items_max = limit.unwrap_or(PAGE_ITEMS_MAX);
        let mut range = RangeRequest {
            lower,
            upper,
            consistency: Consistency::Strong,
            reverse,
            items_max,
            bytes_max: RANGE_BYTES_MAX,
            filter: None,
        };
        if let Some(after) = after {
            after.narrow(scope(), &mut range)?;
        }
        let page = self.range_encoded(table, &range).await?;
        let items = page.received_rows().map(|(_, item)| read_attributes(item)).collect::<Result<_, _>>()?;
        let after = page.last_key().filter(|_| page.more).map(|key| PageKey::new(scope(), key));
        Ok(ResultPage { items, after })
    }
}

fn attributes(item: &StoredItem) -> Result<Attributes, Error> {
    read_attributes(item.received())
}

fn read_attributes(item: &[u8]) -> Result<Attributes, Error> {
    Ok(compact::Item::read(item).map_err(Error::internal)?.to_attributes())
}

/// Checks the name of an attribute of an item.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    match name.len() {
        1..=ATTRIBUTE_NAME_BYTES_MAX => Ok(()),
        _ => {
            Err(Error::invalid(format!("an attribute name must have 1 to {ATTRIBUTE_NAME_BYTES_MAX} bytes")))
        }
    }
}

/// The item, encoded, if it is within the limits.
pub(crate) fn encode_checked(item: &Attributes) -> Result<Vec<u8>, Error> {
    let item_bytes = item.size_bytes();
    if item_bytes > ITEM_BYTES_MAX {
        return Err(Error::invalid(format!("an item of {item_bytes} bytes exceeds {ITEM_BYTES_MAX} bytes")));
    }
    for attribute in item.iter() {
        let name = &attribute.name;
        check_name(name)?;
        if !attribute.value.nesting_is_allowed() {
            let message = format!("attribute {name} nests deeper than {NESTING_LEVELS_MAX} levels");
            return Err(Error::invalid(message));
        }
    }
    let encoded = compact::encode(item);
    // Hand-built sets and maps may be empty or unsorted, which the node would reject.
    match compact::Item::check(&encoded) {
        Ok(_) => Ok(encoded),
        Err(_) => Err(Error::invalid("malformed attributes: a name, set or number out of order")),
    }
}

pub(crate) fn item_key(schema: &KeySchema, item: &Attributes) -> Result<Vec<u8>, Error> {
    schema.key_of(item).map_err(key_mismatch)
}

pub(crate) fn key_mismatch(fault: KeyFault<'_>) -> Error {
    Error::invalid(match fault {
        KeyFault::Missing(attribute) => format!("key attribute {} is missing", attribute.name),
        KeyFault::Type(KeyAttribute { name, key_type }, found) => {
            format!("key attribute {name} is of type {found}, not {}", key_type.name())
        }
        KeyFault::Empty(attribute) => format!("key attribute {} is empty", attribute.name),
        KeyFault::Long { attribute, bytes, bytes_max } => {
            format!("key attribute {} of {bytes} bytes exceeds {bytes_max} bytes", attribute.name)
        }
    })
}

pub(crate) fn exact_key(schema: &KeySchema, key: &Attributes) -> Result<Vec<u8>, Error> {
    let is_key = |name: &str| {
        name == schema.partition.name || schema.sort.as_ref().is_some_and(|sort| sort.name == name)
    };
    if let Some(other) = key.iter().find(|attribute| !is_key(&attribute.name)) {
        return Err(Error::invalid(format!("attribute {} is not part of the table's key", other.name)));
    }
    item_key(schema, key)
}

/// A key value given directly, checked against the table's key attribute.
pub(crate) fn check_key_value(
    wanted: &KeyAttribute,
    value: &KeyValue,
    bytes_max: usize,
) -> Result<(), Error> {
    check_type(wanted, value)?;
    wanted.check_length(value, bytes_max).map_err(key_mismatch)
}

fn check_type(wanted: &KeyAttribute, value: &KeyValue) -> Result<(), Error> {
    let found = match value {
        KeyValue::S(_) => KeyType::S,
        KeyValue::N(_) => KeyType::N,
        KeyValue::B(_) => KeyType::B,
    };
    if found == wanted.key_type { Ok(()) } else { Err(key_mismatch(KeyFault::Type(wanted, found.name()))) }
}

/// An encoded key range: inclusive lower and exclusive upper bound.
pub(crate) type Bounds = (Vec<u8>, Option<Vec<u8>>);

/// The routing hint for the first or next page of a range.
pub(crate) fn begin_hint((lower, upper): Bounds, reverse: bool, after: Option<&PageKey>) -> KeyHint {
    KeyHint::at(match (after, upper) {
        (Some(after), _) => after.key.clone(),
        (None, Some(upper)) if reverse => upper,
        _ => lower,
    })
}

/// A query's encoded key range.
///
/// # Errors
/// If the query does not match the key schema.
pub(crate) fn query_range(schema: &KeySchema, query: &Query) -> Result<Bounds, Error> {
    check_query(schema, query)?;
    Ok(query_bounds(query))
}

pub(crate) fn check_query(schema: &KeySchema, Query { partition, sort, .. }: &Query) -> Result<(), Error> {
    check_key_value(&schema.partition, partition, PARTITION_KEY_BYTES_MAX)?;
    let Some(attribute) = &schema.sort else {
        return match sort {
            SortCondition::All => Ok(()),
            _ => Err(Error::invalid("the table has no sort key to put a condition on")),
        };
    };
    let check = |value| check_key_value(attribute, value, SORT_KEY_BYTES_MAX);
    match sort {
        SortCondition::All => Ok(()),
        SortCondition::Equals(value)
        | SortCondition::Less(value)
        | SortCondition::LessOrEqual(value)
        | SortCondition::Greater(value)
        | SortCondition::GreaterOrEqual(value) => check(value),
        SortCondition::Between(first, last) => check(first).and_then(|()| check(last)),
        SortCondition::BeginsWith(KeyValue::N(_)) => {
            Err(Error::invalid("begins_with is not supported for numbers"))
        }
        SortCondition::BeginsWith(start) => {
            check_type(attribute, start)?;
            match start.size_bytes() {
                0..=SORT_KEY_BYTES_MAX => Ok(()),
                bytes => {
                    Err(key_mismatch(KeyFault::Long { attribute, bytes, bytes_max: SORT_KEY_BYTES_MAX }))
                }
            }
        }
    }
}

/// A query's encoded key range, without schema validation.
pub(crate) fn query_bounds(query: &Query) -> Bounds {
    query_bounds_in(query, identity)
}

/// A query's bounds in another key space: `place` maps each key or prefix into it.
pub(crate) fn query_bounds_in(
    Query { partition, sort, .. }: &Query,
    place: impl Fn(Vec<u8>) -> Vec<u8>,
) -> Bounds {
    let all = place(collection_prefix(partition));
    let end = successor(&all);
    let key = |value: &KeyValue| place(encode_key(partition, Some(value)));
    match sort {
        SortCondition::All => (all, end),
        SortCondition::Equals(value) => (key(value), successor(&key(value))),
        SortCondition::Less(value) => (all, Some(key(value))),
        SortCondition::LessOrEqual(value) => (all, successor(&key(value))),
        SortCondition::Greater(value) => (successor(&key(value)).unwrap_or_default(), end),
        SortCondition::GreaterOrEqual(value) => (key(value), end),
        SortCondition::Between(first, last) => (key(first), successor(&key(last))),
        SortCondition::BeginsWith(start) => {
            let prefix = place(sort_prefix(partition, start));
            let end = successor(&prefix);
            (prefix, end)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{AttributeValue, Number};

    fn schema() -> KeySchema {
        let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
        KeySchema { partition: attribute("pk", KeyType::S), sort: Some(attribute("sk", KeyType::N)) }
    }

    fn text(value: &str) -> AttributeValue {
        AttributeValue::S(value.to_owned())
    }

    fn number(value: u64) -> AttributeValue {
        AttributeValue::N(Number::from(value))
    }

    fn reason<T>(result: Result<T, Error>) -> String {
        match result {
            Err(Error::Invalid { message, .. }) => message,
            Err(other) => panic!("{other}"),
            Ok(_) => "accepted".to_owned(),
        }
    }

    #[test]
    fn keys_are_checked_before_anything_is_sent() {
        let long = "x".repeat(PARTITION_KEY_BYTES_MAX + 1);
        let cases: [(&[(&str, AttributeValue)], &str); 7] = [
            (&[("pk", text("a")), ("sk", number(1))], "accepted"),
            (&[("sk", number(1))], "key attribute pk is missing"),
            (&[("pk", text("a"))], "key attribute sk is missing"),
            (&[("pk", number(1)), ("sk", number(1))], "key attribute pk is of type N, not S"),
            (&[("pk", text("")), ("sk", number(1))], "key attribute pk is empty"),
            (&[("pk", text(&long)), ("sk", number(1))], "key attribute pk of 2049 bytes exceeds 2048 bytes"),
            (
                &[("pk", text("a")), ("sk", number(1)), ("v", number(1))],
                "attribute v is not part of the table's key",
            ),
        ];
        for (pairs, expected) in cases {
            let key = Attributes::from_iter(pairs.iter().cloned());
            assert_eq!(reason(exact_key(&schema(), &key)), expected);
        }
    }

    #[test]
    fn items_are_checked_before_anything_is_sent() {
        let nested =
            (0..=NESTING_LEVELS_MAX).fold(AttributeValue::Null, |value, _| AttributeValue::L(vec![value]));
        let cases = [
            ("v", text("small"), "accepted"),
            ("v", text(&"x".repeat(ITEM_BYTES_MAX)), "an item of 409601 bytes exceeds 409600 bytes"),
            ("", text("a"), "an attribute name must have 1 to 65535 bytes"),
            ("v", nested, "attribute v nests deeper than 31 levels"),
            ("v", AttributeValue::Ss(vec![]), "malformed attributes: a name, set or number out of order"),
        ];
        for (name, value, expected) in cases {
            assert_eq!(reason(encode_checked(&Attributes::from_iter([(name, value)]))), expected);
        }
    }

    fn query(sort: SortCondition) -> Query {
        Query { sort, ..Query::new(KeyValue::S("p".to_owned())) }
    }

    #[test]
    fn conditions_on_the_sort_key_cover_what_they_say() {
        use SortCondition::{All, Between, Equals, Greater, GreaterOrEqual, Less, LessOrEqual};
        let n = |value: u64| KeyValue::N(Number::from(value));
        let cases: [(SortCondition, &[u64]); 8] = [
            (All, &[1, 2, 3, 4, 5]),
            (Equals(n(3)), &[3]),
            (Less(n(3)), &[1, 2]),
            (LessOrEqual(n(3)), &[1, 2, 3]),
            (Greater(n(3)), &[4, 5]),
            (GreaterOrEqual(n(3)), &[3, 4, 5]),
            (Between(n(2), n(4)), &[2, 3, 4]),
            (Between(n(4), n(2)), &[]),
        ];
        for (condition, expected) in cases {
            let (lower, upper) = query_range(&schema(), &query(condition.clone())).unwrap();
            let covers = |value: &u64| {
                let key = encode_key(&KeyValue::S("p".to_owned()), Some(&n(*value)));
                lower <= key && upper.as_ref().is_none_or(|upper| key < *upper)
            };
            let covered: Vec<u64> = (1..=5).filter(covers).collect();
            assert_eq!(covered, expected, "{condition:?}");
        }
    }

    #[test]
    fn conditions_of_the_wrong_type_are_refused() {
        let s = |text: &str| KeyValue::S(text.to_owned());
        let starts = SortCondition::BeginsWith(KeyValue::N(Number::ZERO));
        assert_eq!(
            reason(query_range(&schema(), &query(starts))),
            "begins_with is not supported for numbers"
        );
        for condition in [SortCondition::Equals(s("a")), SortCondition::BeginsWith(s("a"))] {
            let refused = reason(query_range(&schema(), &query(condition)));
            assert_eq!(refused, "key attribute sk is of type S, not N");
        }
        let by_text = KeyAttribute { name: "sk".to_owned(), key_type: KeyType::S };
        let texts = KeySchema { sort: Some(by_text), ..schema() };
        let starts = SortCondition::BeginsWith(s(&"a".repeat(SORT_KEY_BYTES_MAX + 1)));
        let refused = reason(query_range(&texts, &query(starts)));
        assert_eq!(refused, "key attribute sk of 1025 bytes exceeds 1024 bytes");
        let no_sort = KeySchema { sort: None, ..schema() };
        let refused = reason(query_range(&no_sort, &query(SortCondition::Equals(s("a")))));
        assert_eq!(refused, "the table has no sort key to put a condition on");
    }
}
