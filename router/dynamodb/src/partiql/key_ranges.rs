//! Derives the key ranges that a condition can match, so that a SELECT reads no more than necessary.
//!
//! Ranges may be too wide but never too narrow; the condition is still evaluated on each item.

use super::condition::Where;
use super::parser::Fault;
use crate::expression::{KeyComparison, key_condition};
use evenkeel_expression::{Comparator, Test};
use evenkeel_model::{AttributeValue, KeyAttribute, KeySchema};
use std::cmp::Ordering;

/// Maximum ranges per condition; more are merged.
const PLACES_MAX: usize = 100;

/// A key range.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ItemRange {
    /// The partition key; `None` for any.
    pub partition: Option<AttributeValue>,
    /// The sort key condition, if any.
    pub sort: Option<KeyComparison>,
}

/// Disjoint ranges that cover all matching items; `None` if the partition key is unconstrained.
///
/// # Errors
/// A key attribute is compared with a value of another type.
pub fn places(condition: &Where, keys: &KeySchema) -> Result<Option<Vec<ItemRange>>, Fault> {
    let found = reach(condition, keys)?;
    let is_known = found.iter().all(|place| place.partition.is_some());
    Ok(is_known.then(|| apart(&found)))
}

/// Orders ranges by partition key, then sort key, each optionally descending.
pub fn order(one: &ItemRange, other: &ItemRange, [from_end, sort_from_end]: [bool; 2]) -> Ordering {
    let by = |one: Option<&AttributeValue>, other: Option<&AttributeValue>, from_end: bool| {
        let order = one.zip(other).and_then(|(one, other)| one.order(other)).unwrap_or(Ordering::Equal);
        if from_end { order.reverse() } else { order }
    };
    by(one.partition.as_ref(), other.partition.as_ref(), from_end)
        .then_with(|| by(one.point(), other.point(), sort_from_end))
}

impl ItemRange {
    /// The sort key, if it has one value only.
    pub fn point(&self) -> Option<&AttributeValue> {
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
            (Some(one), Some(other)) => Some(narrower(one, other)),
            (one, other) => one.as_ref().or(other.as_ref()).cloned(),
        };
        Some(ItemRange { partition: self.partition.as_ref().or(other.partition.as_ref()).cloned(), sort })
    }
}

/// A comparison that covers at least the intersection of both.
fn narrower(one: &KeyComparison, other: &KeyComparison) -> KeyComparison {
    use KeyComparison::{Between, Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
    match (one, other) {
        (_, Equal(_)) => other.clone(),
        (Greater(low) | GreaterOrEqual(low), Less(high) | LessOrEqual(high))
        | (Less(high) | LessOrEqual(high), Greater(low) | GreaterOrEqual(low))
            if low.order(high).is_some_and(Ordering::is_le) =>
        {
            Between(low.clone(), high.clone())
        }
        _ => one.clone(),
    }
}

fn anywhere() -> Vec<ItemRange> {
    vec![ItemRange::default()]
}

fn reach(condition: &Where, keys: &KeySchema) -> Result<Vec<ItemRange>, Fault> {
    match condition {
        Where::Test(test) => of_test(test, keys),
        Where::Not(_) => Ok(anywhere()),
        Where::And(parts) => {
            let mut found = anywhere();
            for part in parts {
                found = both(found, reach(part, keys)?);
            }
            Ok(found)
        }
        Where::Or(parts) => {
            let each = parts.iter().map(|part| reach(part, keys)).collect::<Result<Vec<_>, _>>()?;
            Ok(joined(each.concat()))
        }
    }
}

/// The union of ranges.
fn joined(places: Vec<ItemRange>) -> Vec<ItemRange> {
    match places.len() > PLACES_MAX || places.contains(&ItemRange::default()) {
        true => anywhere(),
        false => places,
    }
}

fn both(one: Vec<ItemRange>, other: Vec<ItemRange>) -> Vec<ItemRange> {
    if one.len() * other.len() > PLACES_MAX {
        // A range without a partition key is useless on its own.
        return if one.iter().all(|place| place.partition.is_some()) { one } else { other };
    }
    one.iter().flat_map(|one| other.iter().filter_map(move |other| one.within(other))).collect()
}

fn of_test(test: &Test, keys: &KeySchema) -> Result<Vec<ItemRange>, Fault> {
    let equal = |operand, value| key_condition(Test::Compare(Comparator::Equal, operand, value));
    let conditions: Result<Vec<_>, _> = match test {
        Test::In(operand, values) => {
            values.iter().map(|value| equal(operand.clone(), value.clone())).collect()
        }
        test => key_condition(test.clone()).map(|condition| vec![condition]),
    };
    let Ok(conditions) = conditions else { return Ok(anywhere()) };
    let mut places = Vec::with_capacity(conditions.len());
    for condition in conditions {
        let is = |key: &&KeyAttribute| key.name == condition.name;
        let (partition, sort) = (Some(&keys.partition).filter(is), keys.sort.as_ref().filter(is));
        places.push(match (partition, sort, condition.comparison) {
            (Some(key), _, KeyComparison::Equal(value)) => {
                check_type(key, [&value; 2])?;
                ItemRange { partition: Some(value), sort: None }
            }
            (None, Some(key), comparison) => {
                check_type(key, bounds(&comparison))?;
                ItemRange { partition: None, sort: Some(comparison) }
            }
            _ => ItemRange::default(),
        });
    }
    Ok(joined(places))
}

fn bounds(comparison: &KeyComparison) -> [&AttributeValue; 2] {
    match comparison {
        KeyComparison::Between(low, high) => [low, high],
        KeyComparison::Equal(value)
        | KeyComparison::Less(value)
        | KeyComparison::LessOrEqual(value)
        | KeyComparison::Greater(value)
        | KeyComparison::GreaterOrEqual(value)
        | KeyComparison::BeginsWith(value) => [value; 2],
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

/// Merges ranges that may overlap.
fn apart(places: &[ItemRange]) -> Vec<ItemRange> {
    let mut apart: Vec<ItemRange> = Vec::with_capacity(places.len());
    for place in places {
        let mut beside = places.iter().filter(|other| other.partition == place.partition);
        let is_apart = place.point().is_some() && beside.clone().all(|other| other.point().is_some());
        let place = match is_apart || beside.all(|other| other == place) {
            true => place.clone(),
            false => ItemRange { partition: place.partition.clone(), sort: None },
        };
        if !apart.contains(&place) {
            apart.push(place);
        }
    }
    apart
}
