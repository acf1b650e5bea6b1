//! The ranges of encoded keys that Query and Scan read.

use super::{Index, Source, check_length};
use crate::error::ApiError;
use crate::expression::{KeyComparison, KeyCondition, bounds_out_of_order};
use crate::request::{Query, Scan};
use evenkeel_model::index::IndexFault;
use evenkeel_model::key::successor;
use evenkeel_model::limits::{PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX};
use evenkeel_model::{AttributeValue, KeyAttribute, KeyValue};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The inclusive lower bound.
    pub lower: Vec<u8>,
    /// The exclusive upper bound; `None` if unbounded.
    pub upper: Option<Vec<u8>>,
    pub reverse: bool,
}

struct KeyPart<'q> {
    /// The values of the partition key, then those of the first attributes of the sort key.
    equal: Vec<KeyValue>,
    /// How the next attribute of the sort key is compared.
    last: Option<(&'q KeyAttribute, &'q KeyComparison)>,
}

/// The range of a query.
///
/// # Errors
/// Conditions that do not match the key, values of other types, a start key outside the range.
pub fn query_range(source: &Source<'_>, query: &Query) -> Result<KeyRange, ApiError> {
    let part = key_part(source, &query.conditions)?;
    let (mut lower, mut upper) = part.range(source)?;
    if let Some(start) = &query.page.start {
        let mut values = source.start_values(start)?;
        // The sort key is checked first, as if the partition key were right.
        let count = source.partition().len();
        let wanted = &part.equal[..count];
        let is_inside = values[..count] == *wanted;
        values[..count].clone_from_slice(wanted);
        let start = source.row_key(&values);
        if start < lower || start >= upper {
            return Err(ApiError::validation(
                "The provided starting key does not match the range key predicate",
            ));
        }
        if !is_inside {
            let has_sort_condition = query.conditions.len() > count;
            return Err(ApiError::validation(match (has_sort_condition, source.sort(), source.index()) {
                (true, ..) => "The query can return at most one row and cannot be restarted",
                (false, [], None) => "The provided exclusive start key is invalid",
                (false, ..) => {
                    "The provided starting key is outside query boundaries based on provided conditions"
                }
            }));
        }
        if query.reverse {
            upper = start;
        } else {
            lower = after(start);
        }
    }
    Ok(KeyRange { lower, upper: Some(upper), reverse: query.reverse })
}

/// The range of a scan.
///
/// # Errors
/// A start key that is not exactly that of a row.
pub fn scan_range(source: &Source<'_>, scan: &Scan) -> Result<KeyRange, ApiError> {
    let (mut lower, upper) = scan.segment.map_or((Vec::new(), None), |segment| segment.bounds());
    if let Some(start) = &scan.page.start {
        let key = source.row_key(&source.start_values(start)?);
        if key < lower || upper.as_ref().is_some_and(|upper| key >= *upper) {
            return Err(ApiError::validation(
                "The provided Exclusive start key does not map to the provided Segment and TotalSegments values.",
            ));
        }
        lower = after(key);
    }
    Ok(KeyRange { lower, upper, reverse: false })
}

/// Sorts the conditions of a query by the attributes of the key.
fn key_part<'q>(source: &Source<'q>, conditions: &'q [KeyCondition]) -> Result<KeyPart<'q>, ApiError> {
    let twice = |at: usize| conditions[..at].iter().any(|before| before.name == conditions[at].name);
    if (1..conditions.len()).any(twice) {
        return Err(ApiError::validation(
            "Invalid KeyConditionExpression: KeyConditionExpressions must only contain one condition per key",
        ));
    }
    let partition = source.partition();
    let sort = source.sort();
    if partition.len() > 1 || sort.len() > 1 {
        check_composite(partition, sort, conditions)?;
    } else {
        check_single(&partition[0], conditions)?;
    }
    let mut part = KeyPart { equal: Vec::with_capacity(conditions.len()), last: None };
    for (at, attribute) in partition.iter().chain(sort).enumerate() {
        match on(conditions, attribute).map(|condition| &condition.comparison) {
            Some(KeyComparison::Equal(value)) => {
                part.equal.push(key_value(attribute, value, at >= partition.len())?);
            }
            Some(comparison) => part.last = Some((attribute, comparison)),
            None => break,
        }
    }
    let used = part.equal.len() + usize::from(part.last.is_some());
    if used < conditions.len() {
        return Err(match sort.get(used - partition.len()) {
            Some(next) => missed(next),
            None => ApiError::validation("Query key condition not supported"),
        });
    }
    part.check_lengths(source)?;
    Ok(part)
}

fn on<'q>(conditions: &'q [KeyCondition], attribute: &KeyAttribute) -> Option<&'q KeyCondition> {
    conditions.iter().find(|condition| condition.name == attribute.name)
}

fn missed(attribute: &KeyAttribute) -> ApiError {
    ApiError::validation(format!("Query condition missed key schema element: {}", attribute.name))
}

/// Checks that the conditions begin with the partition key, if that is one attribute and so is the sort key.
fn check_single(partition: &KeyAttribute, conditions: &[KeyCondition]) -> Result<(), ApiError> {
    if conditions.len() > 2 {
        return Err(ApiError::validation("Conditions can be of length 1 or 2 only"));
    }
    match on(conditions, partition).map(|condition| &condition.comparison) {
        Some(KeyComparison::Equal(_)) => Ok(()),
        Some(_) => Err(ApiError::validation("Query key condition not supported")),
        None => Err(missed(partition)),
    }
}

/// Checks a multi-attribute key: each partition key attribute needs a value, as does each sort key attribute before the
/// last constrained one.
fn check_composite(
    partition: &[KeyAttribute],
    sort: &[KeyAttribute],
    conditions: &[KeyCondition],
) -> Result<(), ApiError> {
    let count = conditions.len();
    let most = partition.len() + sort.len();
    if count > most {
        return Err(ApiError::validation(format!(
            "The number of query conditions ({count}) exceeds the number of key attributes defined in the schema ({most})"
        )));
    }
    let without_value = |attributes: &[KeyAttribute]| -> Vec<String> {
        let has_value = |attribute: &KeyAttribute| {
            on(conditions, attribute).is_some_and(|found| matches!(found.comparison, KeyComparison::Equal(_)))
        };
        attributes.iter().filter(|attribute| !has_value(attribute)).map(|found| found.name.clone()).collect()
    };
    let missing = without_value(partition);
    if !missing.is_empty() {
        return Err(ApiError::validation(format!(
            "HASH key attributes {} must have equality conditions specified in the query",
            missing.join(", ")
        )));
    }
    let Some(last) = sort.iter().rposition(|attribute| on(conditions, attribute).is_some()) else {
        return Ok(());
    };
    let missing = without_value(&sort[..last]);
    if missing.is_empty() {
        return Ok(());
    }
    Err(ApiError::validation(format!(
        "RANGE key attributes {} must have equality conditions specified in the query because a condition is present on key attribute {}",
        missing.join(", "),
        sort[last].name
    )))
}

impl KeyPart<'_> {
    /// The key length limit applies to all of its attributes together.
    fn check_lengths(&self, source: &Source<'_>) -> Result<(), ApiError> {
        let Some(Index::Global(index, _)) = source.index() else { return Ok(()) };
        let (partition, sort) = self.equal.split_at(source.partition().len());
        for (values, bytes_max, is_sort) in
            [(partition, PARTITION_KEY_BYTES_MAX, false), (sort, SORT_KEY_BYTES_MAX, true)]
        {
            if values.iter().map(KeyValue::size_bytes).sum::<usize>() > bytes_max {
                let fault = IndexFault::Long { index: index.name.clone(), is_sort };
                return Err(ApiError::validation(fault.to_string()));
            }
        }
        Ok(())
    }

    /// The inclusive lower and exclusive upper bound of matching keys.
    fn range(&self, source: &Source<'_>) -> Result<(Vec<u8>, Vec<u8>), ApiError> {
        let first = source.prefix(&self.equal);
        let end = prefix_end(&first);
        let Some((attribute, comparison)) = self.last else { return Ok((first, end)) };
        let range_of = |comparison| {
            KeyPart { equal: self.equal.clone(), last: Some((attribute, comparison)) }.range(source)
        };
        let with = |value: &AttributeValue| -> Result<Vec<KeyValue>, ApiError> {
            let mut values = self.equal.clone();
            values.push(key_value(attribute, value, true)?);
            Ok(values)
        };
        let at = |value: &AttributeValue| with(value).map(|values| source.prefix(&values));
        Ok(match comparison {
            KeyComparison::Span(ends) => (range_of(&ends[0])?.0, range_of(&ends[1])?.1),
            KeyComparison::Equal(value) => (at(value)?, prefix_end(&at(value)?)),
            KeyComparison::Less(value) => (first, at(value)?),
            KeyComparison::LessOrEqual(value) => (first, prefix_end(&at(value)?)),
            KeyComparison::Greater(value) => (prefix_end(&at(value)?), end),
            KeyComparison::GreaterOrEqual(value) => (at(value)?, end),
            KeyComparison::Between(low, high) => {
                let least = at(low)?;
                let greatest = at(high)?;
                if least > greatest {
                    let fault = bounds_out_of_order(low, high);
                    return Err(ApiError::validation(format!("Invalid KeyConditionExpression: {fault}")));
                }
                (least, prefix_end(&greatest))
            }
            KeyComparison::BeginsWith(value) => {
                let values = with(value)?;
                if matches!(values.last(), Some(KeyValue::N(_))) {
                    return Err(ApiError::validation(
                        "Invalid KeyConditionExpression: Incorrect operand type for operator or function; operator or function: begins_with, operand type: N",
                    ));
                }
                let prefix = source.open_prefix(&values);
                let end = prefix_end(&prefix);
                (prefix, end)
            }
        })
    }
}

fn key_value(attribute: &KeyAttribute, value: &AttributeValue, is_sort: bool) -> Result<KeyValue, ApiError> {
    let key = KeyValue::from_attribute(value, attribute.key_type)
        .ok_or_else(|| ApiError::invalid_values("Condition parameter type does not match schema type"))?;
    check_length(attribute, &key, is_sort)?;
    Ok(key)
}

/// The smallest key greater than `key`.
fn after(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

/// The smallest key greater than all that start with `prefix`.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    successor(prefix).expect("a key's prefix holds an index id or a type tag, which can rise")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{attributes, indexed_table};
    use evenkeel_model::Number;
    use evenkeel_model::key::encode_key;

    fn text(value: &str) -> KeyValue {
        KeyValue::S(value.to_owned())
    }

    fn number(value: u64) -> KeyValue {
        KeyValue::N(Number::from(value))
    }

    fn query(condition: &str, values: &str, more: &str) -> Result<KeyRange, String> {
        let body = format!(
            r#"{{"TableName":"abc","KeyConditionExpression":"{condition}","ExpressionAttributeValues":{values}{more}}}"#
        );
        let table = indexed_table();
        let query = Query::parse(body.as_bytes()).map_err(|error| error.message)?;
        let source = Source::of(&table, &query.page).map_err(|error| error.message)?;
        query_range(&source, &query).map_err(|error| error.message)
    }

    #[test]
    fn a_condition_covers_exactly_the_keys_it_says() {
        let key = |sort: u64| encode_key(&text("a"), Some(&number(sort)));
        let cases = [
            ("pk = :p", r#"{":p":{"S":"a"}}"#, vec![1, 2, 3, 4]),
            ("pk = :p AND sk = :s", r#"{":p":{"S":"a"},":s":{"N":"2"}}"#, vec![2]),
            ("pk = :p AND sk < :s", r#"{":p":{"S":"a"},":s":{"N":"2"}}"#, vec![1]),
            ("sk <= :s AND pk = :p", r#"{":p":{"S":"a"},":s":{"N":"2"}}"#, vec![1, 2]),
            ("pk = :p AND sk > :s", r#"{":p":{"S":"a"},":s":{"N":"2"}}"#, vec![3, 4]),
            ("pk = :p AND sk >= :s", r#"{":p":{"S":"a"},":s":{"N":"2"}}"#, vec![2, 3, 4]),
            (
                "pk = :p AND sk BETWEEN :s AND :t",
                r#"{":p":{"S":"a"},":s":{"N":"2"},":t":{"N":"3"}}"#,
                vec![2, 3],
            ),
        ];
        for (condition, values, expected) in cases {
            let range = query(condition, values, "").unwrap();
            let upper = range.upper.unwrap();
            let inside: Vec<u64> =
                (1..=4).filter(|sort| (range.lower.clone()..upper.clone()).contains(&key(*sort))).collect();
            assert_eq!(inside, expected, "{condition}");
        }
    }

    #[test]
    fn conditions_that_are_not_on_the_key_are_refused() {
        let cases = [
            ("sk = :s", r#"{":s":{"N":"2"}}"#, "Query condition missed key schema element: pk"),
            ("pk > :p", r#"{":p":{"S":"a"}}"#, "Query key condition not supported"),
            ("pk = :p AND x = :p", r#"{":p":{"S":"a"}}"#, "Query condition missed key schema element: sk"),
            (
                "pk = :p",
                r#"{":p":{"N":"1"}}"#,
                "One or more parameter values were invalid: Condition parameter type does not match schema type",
            ),
            (
                "pk = :p AND pk = :p",
                r#"{":p":{"S":"a"}}"#,
                "Invalid KeyConditionExpression: KeyConditionExpressions must only contain one condition per key",
            ),
            (
                "pk = :p AND sk BETWEEN :s AND :t",
                r#"{":p":{"S":"a"},":s":{"N":"3"},":t":{"N":"2"}}"#,
                "Invalid KeyConditionExpression: The BETWEEN operator requires upper bound to be greater than or equal to lower bound; lower bound operand: AttributeValue: {N:3}, upper bound operand: AttributeValue: {N:2}",
            ),
        ];
        for (condition, values, text) in cases {
            assert_eq!(query(condition, values, "").unwrap_err(), text, "{condition}");
        }
    }

    #[test]
    fn a_start_key_of_another_partition_is_refused_by_whether_the_sort_key_has_a_condition() {
        let pk = r#"":p":{"S":"a"}"#;
        let place = r#"":x":{"S":"x"}"#;
        let outside = "The provided starting key is outside query boundaries based on provided conditions";
        let one_row = "The query can return at most one row and cannot be restarted";
        let table = r#""pk":{"S":"b"},"sk":{"N":"1"}"#;
        let index = r#","IndexName":"byPlace""#;
        let row = format!(r#"{table},"place":{{"S":"x"}}"#);
        for (condition, values, start, index, text) in [
            ("pk = :p", pk.to_owned(), table, "", outside),
            ("pk = :p AND sk > :n", format!(r#"{pk},":n":{{"N":"0"}}"#), table, "", one_row),
            ("pk = :p", pk.to_owned(), row.as_str(), index, outside),
            ("pk = :p AND place = :x", format!("{pk},{place}"), row.as_str(), index, one_row),
        ] {
            let more = format!(r#"{index},"ExclusiveStartKey":{{{start}}}"#);
            assert_eq!(query(condition, &format!("{{{values}}}"), &more).unwrap_err(), text, "{condition}");
        }
    }

    #[test]
    fn query_start_is_known_without_the_schema() {
        let known = |more: &str| {
            let body = format!(
                r#"{{"TableName":"abc","KeyConditionExpression":"pk = :p AND sk > :s","ExpressionAttributeValues":{{":p":{{"S":"a"}},":s":{{"N":"2"}}}}{more}}}"#
            );
            Query::parse(body.as_bytes()).unwrap().known_key()
        };
        assert_eq!(known(""), attributes(r#"{"pk":{"S":"a"}}"#));
        let start = r#"{"pk":{"S":"a"},"sk":{"N":"3"}}"#;
        assert_eq!(known(&format!(r#","ExclusiveStartKey":{start}"#)), attributes(start));
    }

    #[test]
    fn start_key_is_exclusive_in_both_directions() {
        let values = r#"{":p":{"S":"a"}}"#;
        let start = r#","ExclusiveStartKey":{"pk":{"S":"a"},"sk":{"N":"2"}}"#;
        let key = encode_key(&text("a"), Some(&number(2)));
        let forward = query("pk = :p", values, start).unwrap();
        assert_eq!(forward.lower, after(key.clone()));
        let backward = query("pk = :p", values, &format!("{start},\"ScanIndexForward\":false")).unwrap();
        assert_eq!((backward.upper, backward.reverse), (Some(key), true));
    }

    /// The numbers of those rows of an index that a query reads. A row's values are those of its index, then those of its
    /// item.
    fn read(
        index: &str,
        rows: &[Vec<KeyValue>],
        condition: &str,
        values: &str,
    ) -> Result<Vec<usize>, String> {
        let table = indexed_table();
        let body = format!(r#"{{"TableName":"abc","IndexName":"{index}"}}"#);
        let scan = Scan::parse(body.as_bytes()).unwrap();
        let source = Source::of(&table, &scan.page).unwrap();
        let KeyRange { lower, upper, .. } = query(condition, values, &format!(r#","IndexName":"{index}""#))?;
        let range = lower..upper.unwrap();
        Ok((0..rows.len()).filter(|row| range.contains(&source.row_key(&rows[*row]))).collect())
    }

    #[test]
    fn conditions_cover_the_rows_of_an_index_whatever_their_items() {
        // pk, place, sk
        let rows: Vec<Vec<KeyValue>> =
            [("a", "x", 1), ("a", "x", 2), ("a", "xy", 1), ("a", "z", 1), ("b", "x", 1)]
                .map(|(pk, place, sk)| vec![text(pk), text(place), number(sk)])
                .to_vec();
        let read = |condition: &str, values: &str| read("byPlace", &rows, condition, values);
        let values = r#"{":p":{"S":"a"},":x":{"S":"x"}}"#;
        assert_eq!(read("pk = :p", r#"{":p":{"S":"a"}}"#), Ok(vec![0, 1, 2, 3]));
        for (condition, expected) in [
            ("place = :x", vec![0, 1]),
            ("place > :x", vec![2, 3]),
            ("place <= :x", vec![0, 1]),
            ("begins_with(place, :x)", vec![0, 1, 2]),
        ] {
            assert_eq!(read(&format!("pk = :p AND {condition}"), values), Ok(expected), "{condition}");
        }
    }

    #[test]
    fn keys_of_several_attributes_take_values_from_the_left() {
        // city, hall; seat, kind, pk; pk, sk
        let rows: Vec<Vec<KeyValue>> = [(1, 1, "x"), (1, 2, "x"), (1, 2, "y"), (2, 2, "x")]
            .map(|(hall, descriptor, kind)| {
                let pk = text("a");
                let sk = number(1);
                vec![text("York"), number(hall), number(descriptor), text(kind), pk.clone(), pk, sk]
            })
            .to_vec();
        let read = |condition: &str| {
            let values = [
                ("c", r#"{"S":"York"}"#),
                ("one", r#"{"N":"1"}"#),
                ("two", r#"{"N":"2"}"#),
                ("x", r#"{"S":"x"}"#),
            ];
            let used = values.iter().filter(|(name, _)| condition.contains(&format!(":{name}")));
            let used: Vec<String> = used.map(|(name, value)| format!(r#"":{name}":{value}"#)).collect();
            read("bySeat", &rows, condition, &format!("{{{}}}", used.join(",")))
        };
        let refused = |text: &str| Err(text.to_owned());
        let both = "city = :c AND hall = :one";
        let range = "RANGE key attributes";
        for (condition, expected) in [
            (both.to_owned(), Ok(vec![0, 1, 2])),
            (format!("{both} AND seat >= :two"), Ok(vec![1, 2])),
            (format!("kind = :x AND seat = :two AND {both}"), Ok(vec![1])),
            (
                "city = :c".to_owned(),
                refused("HASH key attributes hall must have equality conditions specified in the query"),
            ),
            (
                format!("{both} AND seat > :one AND kind = :x"),
                Err(format!(
                    "{range} seat must have equality conditions specified in the query because a condition is present on key attribute kind"
                )),
            ),
            (format!("{both} AND note = :x"), refused("Query condition missed key schema element: seat")),
            (
                format!("{both} AND seat = :two AND kind = :x AND pk = :x AND note = :x"),
                refused(
                    "The number of query conditions (6) exceeds the number of key attributes defined in the schema (5)",
                ),
            ),
        ] {
            assert_eq!(read(&condition), expected, "{condition}");
        }
    }
}
