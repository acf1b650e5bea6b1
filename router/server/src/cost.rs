//! Predicts the cost of a request from its body, and from its table's recent requests of the same operation.
//!
//! Costs are in bytes. They come from counts, not from clocks, so load never makes a request look costly.

use crate::offload::placeholder_uses;
use evenkeel_dynamodb::Operation;
use evenkeel_dynamodb::operation::Class;
use evenkeel_dynamodb::request::EXPRESSIONS_BYTES_MAX;
use evenkeel_model::limits::EXPRESSION_BYTES_MAX;
use evenkeel_model::units::READ_UNIT_BYTES;
use evenkeel_model::{Attribute, AttributeValue, Units};
use memchr::{memchr_iter, memmem};
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A request up to this cost is never queued: a put of 16 KiB, or a consistent read of 64 KiB.
const CHEAP_BYTES_MAX: usize = 64 * 1024;
/// A write consumes a capacity unit for a quarter of the bytes that a read does.
const COST_PER_BODY_BYTE: usize = 4;
/// The guess for a request that may touch many items, until the first one has been measured.
const UNMEASURED: Cost = Cost { bytes: 128 * 1024, response_bytes: 0 };
/// A measurement contributes one part in this many to the mean.
const SMOOTHING: usize = 8;
/// The means of an operation start afresh beyond this many tables, which also forgets deleted ones.
const TABLES_MAX: usize = 16 * 1024;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    pub bytes: usize,
    pub response_bytes: usize,
}

/// By operation and [`class_of`], the mean cost beyond that of the body.
pub struct Costs(Vec<RefCell<FxHashMap<u64, Cost>>>);

impl Cost {
    /// The cost of a request that kept the nodes busy for `units`, and the router for `work_bytes` of JSON.
    pub fn measured(units: Units, work_bytes: usize, response_bytes: usize) -> Cost {
        let node_bytes = usize::try_from(units.0 / Units::ONE.0).unwrap_or(0) * READ_UNIT_BYTES as usize;
        Cost { bytes: node_bytes.max(work_bytes).max(response_bytes), response_bytes }
    }

    pub fn is_cheap(self) -> bool {
        self.bytes <= CHEAP_BYTES_MAX
    }

    fn blend(self, sample: Cost) -> Cost {
        let blend = |mean: usize, sample: usize| (mean * (SMOOTHING - 1) + sample) / SMOOTHING;
        Cost {
            bytes: blend(self.bytes, sample.bytes),
            response_bytes: blend(self.response_bytes, sample.response_bytes),
        }
    }
}

impl Costs {
    pub fn new() -> Costs {
        Costs(Operation::ALL.iter().map(|_| RefCell::default()).collect())
    }

    #[inline]
    pub fn estimate(&self, operation: Operation, body: &[u8]) -> Cost {
        let means = self.0[operation as usize].borrow();
        // Gets and puts usually find no means, which saves them the search for their table.
        let mean = if means.is_empty() { None } else { means.get(&class_of(operation, body)).copied() };
        let mean = mean.unwrap_or(if is_presumed_cheap(operation) { Cost::default() } else { UNMEASURED });
        Cost { bytes: mean.bytes + COST_PER_BODY_BYTE * body.len(), ..mean }
    }

    /// Records what a request has cost. Returns whether requests like it have become cheap.
    #[inline]
    pub fn record(&self, operation: Operation, body: &[u8], cost: Cost) -> bool {
        let sample = Cost { bytes: cost.bytes.saturating_sub(COST_PER_BODY_BYTE * body.len()), ..cost };
        let is_as_presumed = is_presumed_cheap(operation) && sample.is_cheap();
        let mut means = self.0[operation as usize].borrow_mut();
        if is_as_presumed && means.is_empty() {
            return false;
        }
        let class = class_of(operation, body);
        let (before, after) = match means.get(&class) {
            Some(&mean) => (mean, mean.blend(sample)),
            None if is_presumed_cheap(operation) => (Cost::default(), Cost::default().blend(sample)),
            None => (UNMEASURED, sample),
        };
        if is_as_presumed && after.bytes <= CHEAP_BYTES_MAX / 4 {
            means.remove(&class);
        } else {
            if means.len() >= TABLES_MAX {
                means.clear();
            }
            means.insert(class, after);
        }
        !before.is_cheap() && after.is_cheap()
    }
}

/// Whether an unmeasured request starts without waiting. It must touch at most one item.
fn is_presumed_cheap(operation: Operation) -> bool {
    use Operation::{DeleteItem, GetItem, PutItem, UpdateItem};
    match operation.class() {
        Class::SeeksStream | Class::ReadsSettings | Class::Manages => true,
        Class::ReadsItems | Class::WritesItems | Class::Statements => {
            matches!(operation, GetItem | PutItem | UpdateItem | DeleteItem)
        }
    }
}

/// A hash of a request's operation and first table.
pub fn class_of(operation: Operation, body: &[u8]) -> u64 {
    xxh3_64_with_seed(first_table(operation, body).unwrap_or_default(), operation as u64)
}

/// The first table of a request, found without parsing it. A wrong result only selects another queue.
fn first_table(operation: Operation, body: &[u8]) -> Option<&[u8]> {
    let after = |key: &[u8]| Some(&body[memmem::find(body, key)? + key.len()..]);
    if operation.class() == Class::Statements {
        let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric() && !b"_-.".contains(byte);
        let mut words = after(b"\"Statement\"")?.split(is_separator).filter(|word| !word.is_empty());
        let keywords = ["FROM", "INTO", "UPDATE"];
        words.find(|word| keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword.as_bytes())))?;
        return words.next();
    }
    let is_batch = matches!(operation, Operation::BatchGetItem | Operation::BatchWriteItem);
    let key = if is_batch { "\"RequestItems\"" } else { "\"TableName\"" };
    after(key.as_bytes())?.split(|byte| *byte == b'"').nth(1)
}

/// An estimate of the memory that a body takes once it is parsed, which errs on the high side.
pub fn parsed_bytes(body: &[u8]) -> usize {
    /// Its text is held parsed, encoded, and in a message to a node.
    const COPIES: usize = 3;
    /// An element of a vector that has just doubled.
    const ELEMENT_BYTES: usize = 2 * size_of::<Attribute>();
    /// The least allocation of a list, and of a map.
    const LIST_BYTES: usize = 4 * size_of::<AttributeValue>();
    const MAP_BYTES: usize = 4 * size_of::<Attribute>();
    /// The decoder's error for a string of the wrong type quotes it with DEL escaped, in a buffer that doubles.
    const DEL_BYTES: usize = 3 * "\\u{7f}".len();
    // Each further use of a placeholder is a copy of it.
    let repeated_bytes = (placeholder_uses(body).unwrap_or(EXPRESSION_BYTES_MAX) - 1) * body.len();
    COPIES * (body.len() + repeated_bytes.min(EXPRESSIONS_BYTES_MAX))
        + DEL_BYTES * memchr_iter(0x7f, body).count()
        + ELEMENT_BYTES * memchr_iter(b',', body).count()
        + LIST_BYTES * memchr_iter(b'[', body).count()
        + MAP_BYTES * memmem::find_iter(body, b"\"M\"").count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_dynamodb::request::PutItem;
    use evenkeel_host::memory::peak_bytes;

    #[test]
    fn the_table_is_found_in_every_kind_of_request() {
        for (operation, body) in [
            (Operation::Query, r#"{"Limit":1,"TableName" : "a-1"}"#),
            (Operation::BatchGetItem, r#"{"RequestItems": { "a-1": {}}}"#),
            (Operation::TransactGetItems, r#"{"TransactItems":[{"Get":{"TableName":"a-1"}}]}"#),
            (Operation::ExecuteStatement, r#"{"Statement":"select b, c from \"a-1\" where b = 1"}"#),
            (
                Operation::BatchExecuteStatement,
                r#"{"Statements":[{"Statement":"UPDATE \"a-1\" SET b = 1"}]}"#,
            ),
        ] {
            assert_eq!(first_table(operation, body.as_bytes()), Some(&b"a-1"[..]), "{body}");
        }
    }

    #[test]
    fn a_table_is_costly_only_while_its_requests_are() {
        let costs = Costs::new();
        let [large, small] = [br#"{"TableName":"large"}"#, br#"{"TableName":"small"}"#];
        let of_units = |units| Cost::measured(Units::whole(units), 0, 2);
        costs.record(Operation::UpdateItem, large, of_units(400));
        assert!(!costs.estimate(Operation::UpdateItem, large).is_cheap());
        assert!(costs.estimate(Operation::UpdateItem, small).is_cheap());
        let changes = (0..40).filter(|_| costs.record(Operation::UpdateItem, large, of_units(1))).count();
        assert_eq!((changes, costs.0[Operation::UpdateItem as usize].borrow().len()), (1, 0));
        assert!(!costs.estimate(Operation::Query, small).is_cheap());
        assert!(costs.record(Operation::Query, small, of_units(1)));
        assert!(costs.estimate(Operation::Query, small).is_cheap());
    }

    #[test]
    fn the_estimate_covers_repeated_placeholders_and_quoted_strings() {
        let uses = vec![":v"; 20].join(",");
        let value = "x".repeat(300_000);
        let repeated = format!(
            r#"{{"TableName":"ships","Item":{{}},"ConditionExpression":"a IN ({uses})",
                "ExpressionAttributeValues":{{":v":{{"S":"{value}"}}}}}}"#
        );
        let quoted = format!(r#"{{"Item":"{}"}}"#, "\u{7f}".repeat(300_000));
        for body in [repeated, quoted] {
            let (_, bytes) = peak_bytes(|| PutItem::parse(body.as_bytes()));
            assert!(bytes <= parsed_bytes(body.as_bytes()), "{body:.20}: {bytes} bytes");
        }
    }

    #[test]
    fn parsing_takes_no_more_than_the_estimate() {
        let map = r#"{"M":{"a":{"M":{"a":{"NULL":true}}}}}"#;
        for element in
            [r#"{"N":"1"}"#, r#"{"S":"a"}"#, r#"{"L":[{"L":[{"N":"1"}]}]}"#, r#"{"SS":["a"]}"#, map]
        {
            let list = vec![element; 4097].join(",");
            let body = format!(r#"{{"TableName":"ships","Item":{{"v":{{"L":[{list}]}}}}}}"#);
            let (parsed, bytes) = peak_bytes(|| PutItem::parse(body.as_bytes()));
            assert!(parsed.is_ok() && bytes <= parsed_bytes(body.as_bytes()), "{element}: {bytes} bytes");
        }
    }
}
