//! Shard iterators. All reader state is in the iterator, which the client holds.

use crate::table_name::is_name;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::{PartitionId, Slot, TableId};

const ITERATOR_MS_MAX: u64 = 15 * 60 * 1000;
const ITERATOR_VERSION: u8 = 1;

/// A position in a stream shard, held by the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardIterator {
    pub table: String,
    /// The table's ID, to detect recreation.
    pub id: TableId,
    /// The version of the table's row that switched the stream on.
    pub stream: u64,
    pub partition: PartitionId,
    /// The slot that ends the shard, if it has ended.
    pub ends: Option<Slot>,
    /// The lower bound of the partition that keeps the records.
    pub lower: Vec<u8>,
    /// The first record to read.
    pub from: FeedPosition,
    /// Whether exactly this record is required, as opposed to the next retained one.
    pub is_exact: bool,
    /// When the iterator was made, in milliseconds since the Unix epoch.
    pub made_ms: u64,
}

impl ShardIterator {
    pub fn encode(&self) -> String {
        let name_bytes = u8::try_from(self.table.len()).expect("names of tables are shorter");
        let ends = self.ends.map_or(u64::MAX, |slot| slot.0);
        let mut bytes = vec![ITERATOR_VERSION, u8::from(self.is_exact), name_bytes];
        for number in [self.id.0, self.stream, self.partition.0, ends, self.made_ms] {
            bytes.extend(number.to_le_bytes());
        }
        for part in [&self.from.to_bytes()[..], self.table.as_bytes(), &self.lower] {
            bytes.extend_from_slice(part);
        }
        STANDARD.encode(bytes)
    }

    pub(super) fn decode(text: &str) -> Option<ShardIterator> {
        let bytes = STANDARD.decode(text).ok()?;
        let (&[version, is_exact, name_bytes], mut rest) = bytes.split_first_chunk()?;
        let mut numbers = [0; 5];
        for number in &mut numbers {
            let (bytes, others) = rest.split_first_chunk()?;
            (*number, rest) = (u64::from_le_bytes(*bytes), others);
        }
        let [id, stream, partition, ends, made_ms] = numbers;
        let (from, rest) = rest.split_first_chunk::<10>()?;
        let (table, lower) = rest.split_at_checked(name_bytes.into())?;
        let iterator = ShardIterator {
            // An ARN would be authorized as it is written, and then open the table that it names.
            table: String::from_utf8(table.to_vec()).ok().filter(|table| is_name(table))?,
            id: TableId(id),
            stream,
            partition: PartitionId(partition),
            ends: (ends < u64::MAX).then_some(Slot(ends)),
            lower: lower.to_vec(),
            from: FeedPosition::from_bytes(from)?,
            is_exact: is_exact == 1,
            made_ms,
        };
        (version == ITERATOR_VERSION).then_some(iterator)
    }

    pub fn is_expired(&self, now_ms: u64) -> bool {
        now_ms > self.made_ms.saturating_add(ITERATOR_MS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::GetRecords;

    #[test]
    fn shard_iterator_round_trips() {
        let iterator = ShardIterator {
            table: "orders".to_owned(),
            id: TableId(1),
            stream: 2,
            partition: PartitionId(3),
            ends: None,
            lower: vec![0, 255],
            from: FeedPosition { slot: Slot(4), ordinal: 5 },
            is_exact: true,
            made_ms: 6,
        };
        let edited = ShardIterator { table: "arn::table/orders".to_owned(), ..iterator.clone() };
        assert_eq!(ShardIterator::decode(&edited.encode()), None);
        let ended = ShardIterator { ends: Some(Slot(9)), lower: Vec::new(), ..iterator.clone() };
        for iterator in [iterator, ended] {
            let text = iterator.encode();
            let body = format!(r#"{{"ShardIterator":"{text}","Limit":5}}"#);
            assert!(!iterator.is_expired(900_006) && iterator.is_expired(900_007));
            assert_eq!(GetRecords::parse(body.as_bytes()), Ok(GetRecords { iterator, limit: 5 }));
            assert_eq!(ShardIterator::decode(&text[..40]), None);
        }
    }
}
