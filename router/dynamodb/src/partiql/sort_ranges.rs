//! Intersections and unions of sort key ranges.

use crate::expression::KeyComparison::{
    self, BeginsWith, Between, Equal, Greater, GreaterOrEqual, Less, LessOrEqual, Span,
};
use evenkeel_model::AttributeValue;
use evenkeel_model::limits::SORT_KEY_BYTES_MAX;
use std::cmp::Ordering;

#[derive(Clone, Copy)]
enum Bound<'a> {
    Start,
    At(&'a AttributeValue, Side),
    End,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Before,
    After,
    /// After all values with this prefix.
    AfterPrefix,
}

impl Bound<'_> {
    fn compare(self, other: Bound<'_>) -> Ordering {
        match (self, other) {
            (Bound::Start, Bound::Start) | (Bound::End, Bound::End) => Ordering::Equal,
            (Bound::Start, _) | (_, Bound::End) => Ordering::Less,
            (Bound::End, _) | (_, Bound::Start) => Ordering::Greater,
            (Bound::At(one, side), Bound::At(other, other_side)) if one == other => side.cmp(&other_side),
            (Bound::At(prefix, Side::AfterPrefix), Bound::At(value, _)) if begins_with(value, prefix) => {
                Ordering::Greater
            }
            (Bound::At(value, _), Bound::At(prefix, Side::AfterPrefix)) if begins_with(value, prefix) => {
                Ordering::Less
            }
            (Bound::At(one, _), Bound::At(other, _)) => one.order(other).expect("both have the key's type"),
        }
    }
}

fn begins_with(value: &AttributeValue, prefix: &AttributeValue) -> bool {
    match (value, prefix) {
        (AttributeValue::S(value), AttributeValue::S(prefix)) => value.starts_with(prefix),
        (AttributeValue::B(value), AttributeValue::B(prefix)) => value.starts_with(prefix),
        _ => false,
    }
}

fn start(range: &KeyComparison) -> Bound<'_> {
    match range {
        Less(_) | LessOrEqual(_) => Bound::Start,
        Equal(low) | GreaterOrEqual(low) | Between(low, _) | BeginsWith(low) => Bound::At(low, Side::Before),
        Greater(low) => Bound::At(low, Side::After),
        Span(ends) => start(&ends[0]),
    }
}

fn end(range: &KeyComparison) -> Bound<'_> {
    match range {
        Less(high) => Bound::At(high, Side::Before),
        Equal(high) | LessOrEqual(high) | Between(_, high) => Bound::At(high, Side::After),
        BeginsWith(prefix) => Bound::At(prefix, Side::AfterPrefix),
        Greater(_) | GreaterOrEqual(_) => Bound::End,
        Span(ends) => end(&ends[1]),
    }
}

/// The range from the start of `first` to the end of `last`. Spans are never nested.
fn span(first: &KeyComparison, last: &KeyComparison) -> KeyComparison {
    let first = if let Span(ends) = first { &ends[0] } else { first };
    let last = if let Span(ends) = last { &ends[1] } else { last };
    if first == last { first.clone() } else { Span(Box::new([first.clone(), last.clone()])) }
}

pub fn operands(range: &KeyComparison) -> [&AttributeValue; 2] {
    match range {
        Between(low, high) => [low, high],
        Span(ends) => [operands(&ends[0])[0], operands(&ends[1])[1]],
        Equal(value)
        | Less(value)
        | LessOrEqual(value)
        | Greater(value)
        | GreaterOrEqual(value)
        | BeginsWith(value) => [value; 2],
    }
}

/// Whether Query accepts the range. A filter also accepts bounds that cannot be keys.
pub fn is_readable(range: &KeyComparison) -> bool {
    operands(range).iter().all(|value| (1..=SORT_KEY_BYTES_MAX).contains(&value.size_bytes()))
        && !matches!(range, BeginsWith(AttributeValue::N(_)))
        && start(range).compare(end(range)).is_lt()
}

pub fn by_start(one: &KeyComparison, other: &KeyComparison) -> Ordering {
    start(one).compare(start(other))
}

/// A range that covers the intersection, and at most two more keys; `None` if nothing needs to be read.
pub fn intersection(one: &KeyComparison, other: &KeyComparison) -> Option<KeyComparison> {
    match (one, other) {
        (_, point @ Equal(_)) | (point @ Equal(_), _) => Some(point.clone()),
        (Greater(low) | GreaterOrEqual(low), Less(high) | LessOrEqual(high))
        | (Less(high) | LessOrEqual(high), Greater(low) | GreaterOrEqual(low)) => {
            low.order(high)?.is_le().then(|| Between(low.clone(), high.clone()))
        }
        _ if !is_readable(one) || !is_readable(other) => Some(one.clone()),
        _ => {
            let first = if by_start(one, other).is_ge() { one } else { other };
            let last = if end(one).compare(end(other)).is_le() { one } else { other };
            start(first).compare(end(last)).is_lt().then(|| span(first, last))
        }
    }
}

/// Merges ranges that overlap or touch. The result is in key order.
pub fn union(mut ranges: Vec<&KeyComparison>) -> Vec<KeyComparison> {
    ranges.sort_by(|one, other| by_start(one, other));
    let mut merged: Vec<KeyComparison> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match merged.last_mut() {
            Some(last) if end(range).compare(end(last)).is_le() => {}
            Some(last) if start(range).compare(end(last)).is_le() => *last = span(last, range),
            _ => merged.push(range.clone()),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [&str; 9] = ["0", "a", "aa", "ab", "aba", "ac", "b", "ba", "c"];

    fn text(text: &str) -> AttributeValue {
        AttributeValue::S(text.to_owned())
    }

    fn ranges() -> Vec<KeyComparison> {
        let kinds = [Equal, Less, LessOrEqual, Greater, GreaterOrEqual, BeginsWith];
        let simple = ["a", "ab", "b"].into_iter().flat_map(|value| kinds.map(|kind| kind(text(value))));
        simple.chain([Between(text("aa"), text("b"))]).collect()
    }

    /// Whether a key is before, in or after a range.
    fn locate(key: &str, range: &KeyComparison) -> Ordering {
        let [AttributeValue::S(low), AttributeValue::S(high)] = operands(range) else { unreachable!() };
        let low = low.as_str();
        let high = high.as_str();
        let (is_before, is_after) = match range {
            Equal(_) | Between(..) => (key < low, key > high),
            Less(_) => (false, key >= high),
            LessOrEqual(_) => (false, key > high),
            Greater(_) => (key <= low, false),
            GreaterOrEqual(_) => (key < low, false),
            BeginsWith(_) => (key < low, key > low && !key.starts_with(low)),
            Span(ends) => (locate(key, &ends[0]).is_lt(), locate(key, &ends[1]).is_gt()),
        };
        is_after.cmp(&is_before)
    }

    #[test]
    fn a_union_holds_each_matching_key_once_and_no_other() {
        let all = ranges();
        for number in 0..all.len().pow(3) {
            let parts = [0, 1, 2].map(|digit| &all[number / all.len().pow(digit) % all.len()]);
            let merged = union(parts.to_vec());
            for key in KEYS {
                let expected = parts.iter().any(|range| locate(key, range).is_eq());
                let found = merged.iter().filter(|range| locate(key, range).is_eq()).count();
                assert_eq!(found, usize::from(expected), "{key} in {parts:?}");
            }
        }
    }

    #[test]
    fn an_intersection_holds_the_common_keys_and_at_most_two_more() {
        let all = ranges();
        for (one, other) in all.iter().flat_map(|one| all.iter().map(move |other| (one, other))) {
            let range = intersection(one, other);
            let is_read = |key: &&str| range.as_ref().is_some_and(|range| locate(key, range).is_eq());
            let (common, others): (Vec<_>, Vec<_>) =
                KEYS.into_iter().partition(|key| locate(key, one).is_eq() && locate(key, other).is_eq());
            assert!(common.iter().all(is_read), "{one:?} and {other:?}");
            assert!(others.into_iter().filter(is_read).count() <= 2, "{one:?} and {other:?}");
        }
    }
}
