//! Derives the key ranges that a condition can match, so that a SELECT reads no more than necessary.
//!
//! Ranges may be too wide but never too narrow; the condition is still evaluated on each item.

use super::condition::Where;
use super::parser::Fault;
use super::sort_ranges::{by_start, intersection, is_readable, operands, union};
use crate::expression::{KeyComparison, key_condition};
use evenkeel_expression::{Comparator, Operand, Test};
use evenkeel_model::limits::PARTITION_KEY_BYTES_MAX;
use evenkeel_model::{AttributeValue, KeyAttribute, KeySchema};
use std::cmp::Ordering;

/// Maximum ranges per condition; more are merged.
const RANGES_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ItemRange {
    /// The partition key; `None` for any.
    pub partition: Option<AttributeValue>,
    pub sort: Option<KeyComparison>,
}

/// Ranges that cover all matching items; `None` if the partition key is unconstrained.
///
/// # Errors
/// A key attribute is compared with a value of another type.
pub fn item_ranges(condition: &Where, keys: &KeySchema) -> Result<Option<Vec<ItemRange>>, Fault> {
    let found = covering(condition, keys)?;
    let is_known = found.iter().all(|range| range.partition.is_some());
    Ok(is_known.then_some(found))
}

/// Orders ranges by partition key, then sort key, each optionally descending.
pub fn order(one: &ItemRange, other: &ItemRange, [from_end, sort_from_end]: [bool; 2]) -> Ordering {
    let directed = |order: Option<Ordering>, from_end: bool| {
        order.map_or(Ordering::Equal, |order| if from_end { order.reverse() } else { order })
    };
    let partition = one.partition.as_ref().zip(other.partition.as_ref()).and_then(|(a, b)| a.order(b));
    let sort = one.sort.as_ref().zip(other.sort.as_ref()).map(|(a, b)| by_start(a, b));
    directed(partition, from_end).then(directed(sort, sort_from_end))
}

impl ItemRange {
    /// The sort key, if it has one value only.
    fn point(&self) -> Option<&AttributeValue> {
        match &self.sort {
            Some(KeyComparison::Equal(value)) => Some(value),
            _ => None,
        }
    }

    /// The intersection of two ranges, if they can overlap.
    fn within(&self, other: &ItemRange) -> Option<ItemRange> {
        if self.partition.as_ref().zip(other.partition.as_ref()).is_some_and(|(one, other)| one != other) {
            return None;
        }
        let sort = match (&self.sort, &other.sort) {
            (Some(one), Some(other)) => Some(intersection(one, other)?),
            (one, other) => one.as_ref().or(other.as_ref()).cloned(),
        };
        Some(ItemRange { partition: self.partition.as_ref().or(other.partition.as_ref()).cloned(), sort })
    }
}

fn unbounded() -> Vec<ItemRange> {
    vec![ItemRange::default()]
}

fn covering(condition: &Where, keys: &KeySchema) -> Result<Vec<ItemRange>, Fault> {
    match condition {
        Where::Test(test) => of_test(test, keys),
        Where::Not(_) => Ok(unbounded()),
        Where::And(parts) => {
            let mut found = unbounded();
            for part in parts {
                found = intersect(found, covering(part, keys)?);
            }
            Ok(found)
        }
        Where::Or(parts) => {
            let each = parts.iter().map(|part| covering(part, keys)).collect::<Result<Vec<_>, _>>()?;
            Ok(union_of(each.concat()))
        }
    }
}

fn union_of(item_ranges: Vec<ItemRange>) -> Vec<ItemRange> {
    if item_ranges.len() > RANGES_MAX || item_ranges.contains(&ItemRange::default()) {
        unbounded()
    } else {
        item_ranges
    }
}

fn intersect(one: Vec<ItemRange>, other: Vec<ItemRange>) -> Vec<ItemRange> {
    if one.len() * other.len() > RANGES_MAX {
        // A range without a partition key is useless on its own.
        return if one.iter().all(|range| range.partition.is_some()) { one } else { other };
    }
    one.iter().flat_map(|one| other.iter().filter_map(move |other| one.within(other))).collect()
}

fn of_test(test: &Test, keys: &KeySchema) -> Result<Vec<ItemRange>, Fault> {
    let equal = |operand, value| key_condition(Test::Compare(Comparator::Equal, operand, value));
    let conditions: Result<Vec<_>, _> = match test {
        // Each comparison would have a copy of the value.
        Test::In(Operand::Value(_), values) if values.len() > 1 => return Ok(unbounded()),
        Test::In(operand, values) => {
            values.iter().map(|value| equal(operand.clone(), value.clone())).collect()
        }
        test => key_condition(test.clone()).map(|condition| vec![condition]),
    };
    let Ok(conditions) = conditions else { return Ok(unbounded()) };
    let mut item_ranges = Vec::with_capacity(conditions.len());
    for mut condition in conditions {
        shorten_operands(&mut condition.comparison);
        let is = |key: &&KeyAttribute| key.name == condition.name;
        let partition = Some(&keys.partition).filter(is);
        let sort = keys.sort.as_ref().filter(is);
        item_ranges.push(match (partition, sort, condition.comparison) {
            (Some(key), _, KeyComparison::Equal(value)) => {
                check_type(key, [&value; 2])?;
                ItemRange { partition: Some(value), sort: None }
            }
            (None, Some(key), comparison) => {
                check_type(key, operands(&comparison))?;
                ItemRange { partition: None, sort: Some(comparison) }
            }
            _ => ItemRange::default(),
        });
    }
    Ok(union_of(item_ranges))
}

/// Each AND copies every range, so a parameter of megabytes must not get into one. It stays longer than any key, and so
/// compares with keys as before.
fn shorten_operands(comparison: &mut KeyComparison) {
    use KeyComparison::{BeginsWith, Between, Equal, Greater, GreaterOrEqual, Less, LessOrEqual, Span};
    let shorten = |value: &mut AttributeValue| match value {
        AttributeValue::S(text) => text.truncate(text.ceil_char_boundary(PARTITION_KEY_BYTES_MAX + 1)),
        AttributeValue::B(bytes) => bytes.truncate(PARTITION_KEY_BYTES_MAX + 1),
        _ => {}
    };
    match comparison {
        Equal(value)
        | Less(value)
        | LessOrEqual(value)
        | Greater(value)
        | GreaterOrEqual(value)
        | BeginsWith(value) => shorten(value),
        Between(low, high) => [low, high].into_iter().for_each(shorten),
        Span(ends) => ends.iter_mut().for_each(shorten_operands),
    }
}

/// Whether these can be values of a key attribute.
pub fn check_type(key: &KeyAttribute, values: [&AttributeValue; 2]) -> Result<(), Fault> {
    if values.iter().all(|value| value.type_name() == key.key_type.name()) {
        return Ok(());
    }
    let name = &key.name;
    Err(format!("Key attribute's data type should match its data type in table's schema: Key {name}"))
}

/// Merges overlapping ranges. Without `by_range`, several ranges in one item collection become the whole collection.
pub fn disjoint(ranges: &[ItemRange], by_range: bool) -> Vec<ItemRange> {
    let mut disjoint: Vec<ItemRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        if disjoint.iter().any(|done| done.partition == range.partition) {
            continue;
        }
        let collection = || ranges.iter().filter(|other| other.partition == range.partition);
        let is_simple =
            collection().all(|other| other.point().is_some()) || collection().all(|other| other == range);
        let sorts: Option<Vec<_>> = collection()
            .map(|other| other.sort.as_ref().filter(|sort| is_simple || (by_range && is_readable(sort))))
            .collect();
        let with = |sort| ItemRange { partition: range.partition.clone(), sort };
        match sorts {
            Some(sorts) => disjoint.extend(union(sorts).into_iter().map(Some).map(with)),
            None => disjoint.push(with(None)),
        }
    }
    disjoint
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partiql::{condition, parser};
    use evenkeel_model::KeyType;

    #[test]
    fn ranges_hold_no_copies_of_a_huge_parameter() {
        let key = |name: &str| KeyAttribute { name: name.to_owned(), key_type: KeyType::S };
        let keys = KeySchema { partition: key("pk"), sort: Some(key("sk")) };
        let huge = [AttributeValue::S("x".repeat(1 << 20))];
        let condition = parser::parse("pk IN ['a', 'b'] AND sk > ?", &huge, condition::condition).unwrap();
        let sorts = item_ranges(&condition, &keys).unwrap().unwrap().into_iter().map(|range| range.sort);
        let bound = KeyComparison::Greater(AttributeValue::S("x".repeat(PARTITION_KEY_BYTES_MAX + 1)));
        assert!(sorts.eq([Some(bound.clone()), Some(bound)]));
    }
}
