//! Requests for streams and their records.

mod iterator;

use super::{Outcome, TableAccess};
use crate::constraint::Constraints;
use crate::decode::decode;
use crate::error::{ApiError, ErrorKind};
use crate::table_name::TableName;
use evenkeel_model::Slot;
use evenkeel_model::changes::FeedPosition;
use serde::Deserialize;
use std::ops::RangeInclusive;

pub use iterator::ShardIterator;

const LISTED_MAX: usize = 100;
const RECORDS_MAX: u32 = 1000;
const SHARD_CHARACTERS: RangeInclusive<usize> = 28..=65;
const SEQUENCE_DIGITS: RangeInclusive<usize> = 21..=40;
const ARN_CHARACTERS_MIN: usize = 37;
/// The base of sequence numbers, so that all have the same length.
const SEQUENCE_BASE: u128 = 10u128.pow(29);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamName {
    pub table: TableName,
    /// The label that distinguishes a table's streams.
    pub label: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListStreams {
    pub table: Option<TableName>,
    pub limit: usize,
    pub after: Option<StreamName>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeStream {
    pub stream: StreamName,
    pub after: Option<String>,
    /// Returns only the children of this shard.
    pub parent: Option<String>,
    limit: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetShardIterator {
    pub stream: StreamName,
    pub shard: String,
    pub position: ShardPosition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardPosition {
    Oldest,
    Latest,
    /// At or after this position.
    At(FeedPosition),
    /// At the first record written at or after this time, in Unix milliseconds.
    Time(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetRecords {
    pub iterator: ShardIterator,
    pub limit: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListJson {
    table_name: Option<String>,
    limit: Option<i64>,
    exclusive_start_stream_arn: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DescribeJson {
    stream_arn: Option<String>,
    limit: Option<i64>,
    exclusive_start_shard_id: Option<String>,
    shard_filter: Option<FilterJson>,
}

/// A shard filter, of which there is one type.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FilterJson {
    #[serde(rename = "Type")]
    kind: Option<String>,
    shard_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct IteratorJson {
    stream_arn: Option<String>,
    shard_id: Option<String>,
    shard_iterator_type: Option<String>,
    sequence_number: Option<String>,
    timestamp: Option<f64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RecordsJson {
    shard_iterator: Option<String>,
    limit: Option<i64>,
}

pub(crate) fn sequence_number(turn: FeedPosition) -> u128 {
    SEQUENCE_BASE + (u128::from(turn.slot.0) << u16::BITS) + u128::from(turn.ordinal)
}

fn position_of(number: &str) -> Option<FeedPosition> {
    let number = number.parse::<u128>().ok()?.checked_sub(SEQUENCE_BASE)?;
    let slot = Slot(u64::try_from(number >> u16::BITS).ok()?);
    Some(FeedPosition { slot, ordinal: (number & u128::from(u16::MAX)) as u16 })
}

impl Constraints {
    fn positive(&mut self, limit: Option<i64>) {
        if limit.is_some_and(|limit| limit < 1) {
            self.too_small("limit", 1);
        }
    }
}

impl StreamName {
    fn parse(arn: Option<&str>) -> Outcome<StreamName> {
        let parts = arn.and_then(|arn| arn.rsplit_once("/stream/"));
        let named = parts.and_then(|(table, label)| {
            let table = TableName::in_arn(table.to_owned()).ok()?;
            Some(StreamName { table, label: label.to_owned() })
        });
        named.ok_or_else(|| ApiError::validation("Invalid StreamArn"))
    }

    pub fn arn(&self) -> String {
        format!("{}/stream/{}", self.table.as_given(), self.label)
    }

    pub fn not_found(&self) -> ApiError {
        let text = format!("Requested resource not found: Stream: {} not found", self.arn());
        ApiError::new(ErrorKind::ResourceNotFound, text)
    }
}

impl ListStreams {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; constraint violations.
    pub fn parse(body: &[u8]) -> Outcome<ListStreams> {
        let json: ListJson = decode(body)?;
        let mut constraints = Constraints::default();
        let after = json.exclusive_start_stream_arn.as_deref();
        constraints.length_unquoted("exclusiveStartStreamArn", after, ARN_CHARACTERS_MIN..=usize::MAX);
        constraints.positive(json.limit);
        let table = json.table_name.map(|name| constraints.table_name("tableName", Some(name)));
        constraints.check()?;
        let limit = listed(json.limit, "the maximum allowed size")?;
        let after = after.map(|arn| StreamName::parse(Some(arn))).transpose()?;
        if let (Some(table), Some(after)) = (&table, &after)
            && **table != *after.table
        {
            let arn = after.arn();
            return Err(ApiError::invalid_values(format_args!(
                "ExclusiveStartStreamArn provided is invalid: {arn}"
            )));
        }
        Ok(ListStreams { table, limit, after })
    }
}

fn listed(limit: Option<i64>, most: &str) -> Outcome<usize> {
    match limit.map(usize::try_from) {
        None => Ok(LISTED_MAX),
        Some(Ok(limit)) if limit <= LISTED_MAX => Ok(limit),
        Some(_) => {
            Err(ApiError::invalid_values(format_args!("Limit cannot be greater than {most}: {LISTED_MAX}")))
        }
    }
}

impl FilterJson {
    /// The id of the shard whose children are wanted.
    fn parent(self, constraints: &mut Constraints) -> Option<String> {
        let kind = constraints.required("shardFilter.type", self.kind);
        if kind.is_some_and(|kind| kind != "CHILD_SHARDS") {
            constraints.violated("shardFilter.type", "Member must satisfy enum value set: [CHILD_SHARDS]");
        }
        constraints.length_unquoted("shardFilter.shardId", self.shard_id.as_deref(), SHARD_CHARACTERS);
        constraints.required("shardFilter.shardId", self.shard_id)
    }
}

impl DescribeStream {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; constraint violations; an invalid stream ARN.
    pub fn parse(body: &[u8]) -> Outcome<DescribeStream> {
        let json: DescribeJson = decode(body)?;
        let mut constraints = Constraints::default();
        let after = json.exclusive_start_shard_id;
        constraints.length_unquoted("exclusiveStartShardId", after.as_deref(), SHARD_CHARACTERS);
        constraints.positive(json.limit);
        let parent = json.shard_filter.and_then(|filter| filter.parent(&mut constraints));
        constraints.check()?;
        let stream = StreamName::parse(json.stream_arn.as_deref())?;
        Ok(DescribeStream { stream, after, parent, limit: json.limit.unwrap_or(LISTED_MAX as i64) })
    }

    /// Maximum shards to return. As in DynamoDB, it is validated only after the stream is found.
    ///
    /// # Errors
    /// If it exceeds the limit per response.
    pub fn limit(&self) -> Outcome<usize> {
        listed(Some(self.limit), "the maximum")
    }
}

impl GetShardIterator {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; constraint violations; an invalid stream ARN; a sequence number where there must be none, or
    /// none where there must be one.
    pub fn parse(body: &[u8]) -> Outcome<GetShardIterator> {
        const TYPES: [&str; 5] =
            ["AFTER_SEQUENCE_NUMBER", "AT_SEQUENCE_NUMBER", "AT_TIMESTAMP", "LATEST", "TRIM_HORIZON"];
        let json: IteratorJson = decode(body)?;
        let mut constraints = Constraints::default();
        let number = json.sequence_number.as_deref();
        constraints.length_unquoted("sequenceNumber", number, SEQUENCE_DIGITS);
        constraints.length_unquoted("shardId", json.shard_id.as_deref(), SHARD_CHARACTERS);
        let shard = constraints.required("shardId", json.shard_id);
        let kind = constraints.required("shardIteratorType", json.shard_iterator_type).unwrap_or_default();
        if !kind.is_empty() && !TYPES.contains(&kind.as_str()) {
            let set = TYPES.join(", ");
            constraints
                .violated("shardIteratorType", &format!("Member must satisfy enum value set: [{set}]"));
        }
        constraints.check()?;
        let stream = StreamName::parse(json.stream_arn.as_deref())?;
        let position = match (kind.as_str(), number) {
            ("AT_TIMESTAMP", None) => {
                let seconds =
                    json.timestamp.ok_or_else(|| ApiError::invalid_values("Timestamp cannot be null"))?;
                // The conversion saturates, so a time before 1970 means the oldest record.
                ShardPosition::Time((seconds * 1e6).round() as u64 / 1000)
            }
            (kind, _) if kind != "AT_TIMESTAMP" && json.timestamp.is_some() => {
                return Err(ApiError::invalid_values(
                    "Timestamp should not be passed for this iterator type",
                ));
            }
            ("TRIM_HORIZON", None) => ShardPosition::Oldest,
            ("LATEST", None) => ShardPosition::Latest,
            ("TRIM_HORIZON" | "LATEST" | "AT_TIMESTAMP", Some(_)) => {
                let text = "SequenceNumber should not be passed for this iterator type";
                return Err(ApiError::invalid_values(text));
            }
            (_, None) => return Err(ApiError::invalid_values("SequenceNumber cannot be null")),
            (kind, Some(number)) => {
                let turn =
                    position_of(number).ok_or_else(|| ApiError::invalid_values("Invalid SequenceNumber"))?;
                ShardPosition::At(if kind == "AT_SEQUENCE_NUMBER" { turn } else { successor(turn) })
            }
        };
        Ok(GetShardIterator { stream, shard: shard.unwrap_or_default(), position })
    }
}

fn successor(turn: FeedPosition) -> FeedPosition {
    match turn.ordinal.checked_add(1) {
        Some(ordinal) => FeedPosition { ordinal, ..turn },
        None => FeedPosition::first_of(Slot(turn.slot.0.saturating_add(1))),
    }
}

impl GetRecords {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; constraint violations; an invalid iterator.
    pub fn parse(body: &[u8]) -> Outcome<GetRecords> {
        let json: RecordsJson = decode(body)?;
        let mut constraints = Constraints::default();
        constraints.positive(json.limit);
        constraints.check()?;
        let limit = json.limit.map_or(Some(RECORDS_MAX), |limit| u32::try_from(limit).ok());
        let limit = limit.filter(|limit| *limit <= RECORDS_MAX).ok_or_else(|| {
            ApiError::invalid_values(format_args!("Limit should be less than or equal to {RECORDS_MAX}"))
        })?;
        let iterator = json.shard_iterator.as_deref().and_then(ShardIterator::decode);
        let iterator = iterator.ok_or_else(|| ApiError::validation("Invalid ShardIterator"))?;
        Ok(GetRecords { iterator, limit })
    }
}

impl TableAccess for ListStreams {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.table.iter().map(|table| &**table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.table.iter().map(|table| table.as_given())
    }
}

impl TableAccess for DescribeStream {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.stream.table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.stream.table.as_given())
    }
}

impl TableAccess for GetShardIterator {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.stream.table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.stream.table.as_given())
    }
}

impl TableAccess for GetRecords {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.iterator.table.as_str())
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.tables()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str =
        "arn:aws:dynamodb:eu-west-1:000000000000:table/orders/stream/2026-01-02T03:04:05.678";

    fn rejected<T: std::fmt::Debug>(parse: fn(&[u8]) -> Outcome<T>, members: &str) -> String {
        parse(format!(r#"{{"StreamArn":"{STREAM}"{members}}}"#).as_bytes()).unwrap_err().message
    }

    fn position(kind: &str, number: &str) -> Result<ShardPosition, String> {
        let shard = "x".repeat(28);
        let body =
            format!(r#"{{"StreamArn":"{STREAM}","ShardId":"{shard}","ShardIteratorType":"{kind}"{number}}}"#);
        GetShardIterator::parse(body.as_bytes())
            .map(|request| request.position)
            .map_err(|error| error.message)
    }

    #[test]
    fn a_stream_is_found_by_its_arn_alone() {
        let request = DescribeStream::parse(format!(r#"{{"StreamArn":"{STREAM}"}}"#).as_bytes()).unwrap();
        assert_eq!((&*request.stream.table, request.stream.arn().as_str()), ("orders", STREAM));
        assert!(request.stream.not_found().message.ends_with(&format!("Stream: {STREAM} not found")));
        for arn in ["", "orders", "arn:aws:dynamodb:eu-west-1:000000000000:table/orders"] {
            let parsed = DescribeStream::parse(format!(r#"{{"StreamArn":"{arn}"}}"#).as_bytes());
            assert_eq!(parsed.unwrap_err().message, "Invalid StreamArn");
        }
    }

    #[test]
    fn constraint_violations_match_the_messages_of_dynamodb() {
        let text = "2 validation errors detected: Value at 'exclusiveStartShardId' failed to satisfy constraint: Member must have length greater than or equal to 28; Value at 'limit' failed to satisfy constraint: Member must have value greater than or equal to 1";
        assert_eq!(rejected(DescribeStream::parse, r#","ExclusiveStartShardId":"short","Limit":0"#), text);
        let text = "One or more parameter values were invalid: Limit cannot be greater than the maximum allowed size: 100";
        assert_eq!(rejected(ListStreams::parse, r#","Limit":101"#), text);
        let other = format!(r#","TableName":"ships","ExclusiveStartStreamArn":"{STREAM}""#);
        let text = format!(
            "One or more parameter values were invalid: ExclusiveStartStreamArn provided is invalid: {STREAM}"
        );
        assert_eq!(rejected(ListStreams::parse, &other), text);
        let described = format!(r#"{{"StreamArn":"{STREAM}","Limit":101}}"#);
        let refusal = DescribeStream::parse(described.as_bytes()).unwrap().limit().unwrap_err().message;
        assert!(refusal.ends_with("Limit cannot be greater than the maximum: 100"), "{refusal}");
        assert_eq!(rejected(GetRecords::parse, r#","ShardIterator":"x""#), "Invalid ShardIterator");
    }

    #[test]
    fn a_filter_names_the_shard_whose_children_are_wanted() {
        let parent = "x".repeat(28);
        let filtered = |filter: &str| {
            let body = format!(r#"{{"StreamArn":"{STREAM}","ShardFilter":{filter}}}"#);
            DescribeStream::parse(body.as_bytes())
        };
        let request = filtered(&format!(r#"{{"Type":"CHILD_SHARDS","ShardId":"{parent}"}}"#)).unwrap();
        assert_eq!(request.parent, Some(parent));
        assert_eq!(filtered("null").unwrap().parent, None);
        let rejected = filtered(r#"{"Type":"ALL","ShardId":"short"}"#).unwrap_err().message;
        assert!(rejected.starts_with("2 validation errors detected: "), "{rejected}");
        assert!(filtered("{}").unwrap_err().message.contains("'shardFilter.shardId'"));
    }

    #[test]
    fn iterator_type_determines_whether_a_sequence_number_is_required() {
        let turn = FeedPosition { slot: Slot(u64::MAX), ordinal: 7 };
        let number = format!(r#","SequenceNumber":"{}""#, sequence_number(turn));
        let number = number.as_str();
        let invalid = |text: &str| Err(format!("One or more parameter values were invalid: {text}"));
        let unneeded = "SequenceNumber should not be passed for this iterator type";
        let cases = [
            ("TRIM_HORIZON", "", Ok(ShardPosition::Oldest)),
            ("LATEST", "", Ok(ShardPosition::Latest)),
            ("LATEST", number, invalid(unneeded)),
            ("AT_SEQUENCE_NUMBER", number, Ok(ShardPosition::At(turn))),
            ("AFTER_SEQUENCE_NUMBER", number, Ok(ShardPosition::At(FeedPosition { ordinal: 8, ..turn }))),
            ("AT_SEQUENCE_NUMBER", "", invalid("SequenceNumber cannot be null")),
            (
                "AT_SEQUENCE_NUMBER",
                r#","SequenceNumber":"100000000000000000000""#,
                invalid("Invalid SequenceNumber"),
            ),
        ];
        for (kind, number, expected) in cases {
            assert_eq!(position(kind, number), expected, "{kind} {number}");
        }
        let unknown = position("SOMEWHERE", "").unwrap_err();
        assert!(unknown.contains("Value at 'shardIteratorType' failed"), "{unknown}");
    }

    #[test]
    fn sequence_numbers_have_the_order_of_their_records() {
        let turns = [(0, 0), (0, u16::MAX), (1, 0), (u64::MAX, u16::MAX)];
        let turns = turns.map(|(slot, ordinal)| FeedPosition { slot: Slot(slot), ordinal });
        let numbers = turns.map(|turn| sequence_number(turn).to_string());
        assert!(numbers.is_sorted() && numbers.iter().all(|number| number.len() == 30), "{numbers:?}");
        assert_eq!(numbers.map(|number| position_of(&number)), turns.map(Some));
    }
}
