//! Change records for global indexes and streams, and the head of a partition's feed.
//!
//! A change is a system row in the margin ([`crate::system_rows`]), written in the same log entry as its item. These fields
//! follow the image header, little-endian:
//!
//! | bytes | field |
//! |---|---|
//! | 1 | cause: [`Cause`] |
//! | 1 | images: 1 old, 2 new, 4 the old one is complete, 8 the new one is complete |
//! | 2 | length of the key |
//! | 4 | length of the old image |
//! | 8 | stream |
//! | 8 | index |
//! | … | key, old image, new image |
//!
//! A partition's *feed* is its changes in order. The head is a row of attributes that tracks each consumer's progress.

use crate::catalogue::{Reader, RowError, integer, map};
use crate::ids::{PartitionId, Slot, TableId};
use crate::item::{HEADER_BYTES, ItemView, StoredHeader, encode_item, system_row_image};
use crate::value::{AttributeValue, Attributes};
use rkyv::{Archive, Deserialize, Serialize};

/// Bytes between the header and the key.
const FIELDS_BYTES: usize = 24;

const OLD: u8 = 1;
const NEW: u8 = 2;
const OLD_IS_WHOLE: u8 = 4;
const NEW_IS_WHOLE: u8 = 8;

/// Why an item has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Cause {
    /// A client request.
    Request = 0,
    /// TTL expiry.
    Expiry = 1,
    /// No change: the item is backfilled into a new index.
    Refill = 2,
}

/// The change record of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// The cause.
    pub cause: Cause,
    /// The table row version that enabled this record's stream; 0 if it is in no stream.
    pub stream: u64,
    /// For [`Cause::Refill`] the hidden table of the index; else the default one.
    pub index: TableId,
    /// The encoded key of the item.
    pub key: &'a [u8],
    /// The item before, or those of its attributes that indexes need. Empty if neither they nor the stream's view need any.
    pub old: Option<&'a [u8]>,
    /// Whether `old` is the complete item.
    pub old_is_whole: bool,
    /// The item after, or those of its attributes that indexes need. Empty if neither they nor the stream's view need any.
    pub new: Option<&'a [u8]>,
    /// Whether `new` is the complete item.
    pub new_is_whole: bool,
}

impl<'a> Change<'a> {
    /// The image of its row, to be stamped like an item.
    pub fn encode(&self) -> Vec<u8> {
        let old = self.old.unwrap_or_default();
        let new = self.new.unwrap_or_default();
        let flags = [
            (OLD, self.old.is_some()),
            (NEW, self.new.is_some()),
            (OLD_IS_WHOLE, self.old_is_whole),
            (NEW_IS_WHOLE, self.new_is_whole),
        ];
        let images: u8 = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum();
        let mut body =
            Vec::with_capacity(HEADER_BYTES + FIELDS_BYTES + self.key.len() + old.len() + new.len());
        body.extend(crate::item::outline(0));
        crate::item::set_aside(&mut body);
        body.extend([self.cause as u8, images]);
        body.extend(u16::try_from(self.key.len()).expect("keys have a limit").to_le_bytes());
        body.extend(u32::try_from(old.len()).expect("items have a limit").to_le_bytes());
        body.extend(self.stream.to_le_bytes());
        body.extend(self.index.0.to_le_bytes());
        for bytes in [self.key, old, new] {
            body.extend_from_slice(bytes);
        }
        body
    }

    /// Parses a stored image into its header and change; `None` if it is not a change.
    pub fn parse(image: &'a [u8]) -> Option<(StoredHeader, Change<'a>)> {
        let header = StoredHeader::read(image).ok()?;
        let (fields, rest) = image[HEADER_BYTES..].split_first_chunk::<FIELDS_BYTES>()?;
        let cause =
            [Cause::Request, Cause::Expiry, Cause::Refill].into_iter().find(|c| *c as u8 == fields[0])?;
        let has = |flag: u8| fields[1] & flag != 0;
        let u64_at = |at: usize| u64::from_le_bytes(fields[at..at + 8].try_into().expect("eight bytes"));
        let key_bytes = u16::from_le_bytes([fields[2], fields[3]]);
        let old_bytes = u32::from_le_bytes(fields[4..8].try_into().expect("four bytes"));
        let (key, rest) = rest.split_at_checked(key_bytes.into())?;
        let (old, new) = rest.split_at_checked(old_bytes as usize)?;
        let change = Change {
            cause,
            stream: u64_at(8),
            index: TableId(u64_at(16)),
            key,
            old: has(OLD).then_some(old),
            old_is_whole: has(OLD_IS_WHOLE),
            new: has(NEW).then_some(new),
            new_is_whole: has(NEW_IS_WHOLE),
        };
        Some((header, change))
    }
}

/// A change's position in its feed.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct FeedPosition {
    /// The slot of the entry that has it.
    pub slot: Slot,
    /// Its number among the changes of that entry, from 0.
    pub ordinal: u16,
}

impl FeedPosition {
    /// The first one of an entry.
    pub fn first_of(slot: Slot) -> FeedPosition {
        FeedPosition { slot, ordinal: 0 }
    }

    /// The next position in the same entry.
    #[must_use]
    pub fn successor(self) -> FeedPosition {
        FeedPosition { ordinal: self.ordinal.saturating_add(1), ..self }
    }

    /// The order-preserving key suffix of its row.
    pub fn to_bytes(self) -> [u8; 10] {
        let mut bytes = [0; 10];
        bytes[..8].copy_from_slice(&self.slot.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.ordinal.to_be_bytes());
        bytes
    }

    /// Parses such a key suffix.
    pub fn from_bytes(bytes: &[u8]) -> Option<FeedPosition> {
        let (slot, ordinal) = bytes.split_first_chunk()?;
        Some(FeedPosition {
            slot: Slot(u64::from_be_bytes(*slot)),
            ordinal: u16::from_be_bytes(ordinal.try_into().ok()?),
        })
    }
}

impl From<&ArchivedFeedPosition> for FeedPosition {
    fn from(archived: &ArchivedFeedPosition) -> FeedPosition {
        FeedPosition { slot: (&archived.slot).into(), ordinal: archived.ordinal.into() }
    }
}

/// The head of a feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The partition in which the feed began. The left child continues it at each split.
    pub feed: u64,
    /// The feed holds the changes after this slot.
    pub begins: Slot,
    /// For a right child, the feed it branched from.
    pub parent: Option<Origin>,
    /// The stream's shards, oldest first, without fully trimmed ones.
    pub shards: Vec<StreamShard>,
    /// The progress of each global index.
    pub sent: Vec<IndexCursor>,
    /// Unfinished backfill scans.
    pub walks: Vec<Backfill>,
}

/// A parent feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Its id.
    pub feed: u64,
    /// The lower bound of the partition that has it. No split changes that.
    pub lower: Vec<u8>,
}

/// The records of a stream from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamShard {
    /// Its id: that of the partition for its first shard, and one with the highest bit set after a rotation.
    pub partition: PartitionId,
    /// The id of the parent shard.
    pub parent: Option<PartitionId>,
    /// Its records follow this slot.
    pub begins: Slot,
    /// The slot of the last entry, if it is closed.
    pub ends: Option<Slot>,
    /// The earliest possible record time, in Unix milliseconds.
    pub began_ms: u64,
}

/// A global index's progress in a feed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCursor {
    /// The index: its hidden table.
    pub index: TableId,
    /// Changes before this slot are of no interest to it.
    pub since: Slot,
    /// It has applied all changes up to this slot.
    pub upto: Slot,
    /// The slot at which its backfill scan ended; 0 until then.
    pub filled: Slot,
}

/// A backfill scan over a partition's items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backfill {
    /// The target index; 0 backfills TTL rows.
    pub index: TableId,
    /// The key at which the scan resumes.
    pub from: Vec<u8>,
}

fn binary(bytes: &[u8]) -> AttributeValue {
    AttributeValue::B(bytes.to_vec())
}

fn list(values: impl Iterator<Item = AttributeValue>) -> AttributeValue {
    AttributeValue::L(values.collect())
}

impl StreamShard {
    fn to_value(self) -> AttributeValue {
        let mut pairs = vec![
            ("partition", integer(self.partition.0)),
            ("begins", integer(self.begins.0)),
            ("began_ms", integer(self.began_ms)),
        ];
        pairs.extend(self.parent.map(|parent| ("parent", integer(parent.0))));
        pairs.extend(self.ends.map(|ends| ("ends", integer(ends.0))));
        map(pairs)
    }

    fn from_row(row: Reader<'_>) -> Result<StreamShard, RowError> {
        Ok(StreamShard {
            partition: PartitionId(row.integer("partition")?),
            parent: row.integer_if_any("parent")?.map(PartitionId),
            begins: Slot(row.integer("begins")?),
            ends: row.integer_if_any("ends")?.map(Slot),
            began_ms: row.integer("began_ms")?,
        })
    }
}

impl IndexCursor {
    fn to_value(self) -> AttributeValue {
        map([
            ("index", integer(self.index.0)),
            ("since", integer(self.since.0)),
            ("upto", integer(self.upto.0)),
            ("filled", integer(self.filled.0)),
        ])
    }

    fn from_row(row: Reader<'_>) -> Result<IndexCursor, RowError> {
        Ok(IndexCursor {
            index: TableId(row.integer("index")?),
            since: Slot(row.integer("since")?),
            upto: Slot(row.integer("upto")?),
            filled: Slot(row.integer("filled")?),
        })
    }
}

impl Head {
    /// The image of its row, to be stamped like an item.
    pub fn encode(&self) -> Vec<u8> {
        system_row_image(&encode_item(&self.to_attributes())[HEADER_BYTES..])
    }

    /// The head in a stored image.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn decode(image: &[u8]) -> Result<Head, RowError> {
        let item = ItemView::parse(image).map_err(|_| RowError { attribute: "feed" })?;
        Head::from_attributes(&item.to_attributes())
    }

    /// The head as attributes.
    pub fn to_attributes(&self) -> Attributes {
        let walk = |walk: &Backfill| map([("index", integer(walk.index.0)), ("from", binary(&walk.from))]);
        let mut pairs = vec![
            ("feed", integer(self.feed)),
            ("begins", integer(self.begins.0)),
            ("shards", list(self.shards.iter().map(|shard| shard.to_value()))),
            ("sent", list(self.sent.iter().map(|sent| sent.to_value()))),
            ("walks", list(self.walks.iter().map(walk))),
        ];
        if let Some(Origin { feed, lower }) = &self.parent {
            pairs.push(("parent", map([("feed", integer(*feed)), ("lower", binary(lower))])));
        }
        pairs.into_iter().collect()
    }

    /// The head that attributes describe.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<Head, RowError> {
        let row = Reader::new(attributes);
        let origin = |parent: Attributes| -> Result<Origin, RowError> {
            let parent = Reader::new(&parent);
            Ok(Origin { feed: parent.integer("feed")?, lower: parent.binary("lower")? })
        };
        Ok(Head {
            feed: row.integer("feed")?,
            begins: Slot(row.integer("begins")?),
            parent: row.map("parent")?.map(origin).transpose()?,
            shards: row.maps("shards", StreamShard::from_row)?,
            sent: row.maps("sent", IndexCursor::from_row)?,
            walks: row.maps("walks", |walk| {
                Ok(Backfill { index: TableId(walk.integer("index")?), from: walk.binary("from")? })
            })?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hex::Hex;
    use crate::item::{is_system_row, stamp_item};
    use crate::time::Timestamp;

    fn change() -> Change<'static> {
        Change {
            cause: Cause::Expiry,
            stream: 0x0102,
            index: TableId(0x0304),
            key: b"key",
            old: Some(b"old"),
            old_is_whole: true,
            new: Some(b"n"),
            new_is_whole: false,
        }
    }

    #[test]
    fn the_bytes_of_a_change_are_frozen() {
        let mut image = change().encode();
        let header = StoredHeader { item_bytes: 0, timestamp: Timestamp(2), slot: Slot(3) };
        stamp_item(&mut image, header);
        assert!(is_system_row(&image));
        assert_eq!(
            Hex(&image).to_string(),
            concat!(
                "0100010000000000020000000000000003000000000000000000000000000000",
                "0107030003000000",
                "0201000000000000",
                "0403000000000000",
                "6b65796f6c646e"
            )
        );
        assert_eq!(Change::parse(&image), Some((header, change())));
        assert!((0..HEADER_BYTES + FIELDS_BYTES + 6).all(|end| Change::parse(&image[..end]).is_none()));
    }

    #[test]
    fn absent_is_distinguished_from_empty() {
        for (old, new) in [(None, None), (Some(&b""[..]), None), (None, Some(&b""[..]))] {
            let one = Change { old, new, ..change() };
            assert_eq!(Change::parse(&one.encode()).map(|(_, change)| change), Some(one));
        }
    }

    #[test]
    fn turns_sort_like_the_keys_of_their_rows() {
        let turn = |slot, ordinal| FeedPosition { slot: Slot(slot), ordinal };
        let turns = [turn(0, 1), turn(1, 0), turn(1, 0x0100), turn(0x0100, 0)];
        assert!(turns.is_sorted() && turns.map(FeedPosition::to_bytes).is_sorted());
        for one in turns {
            assert_eq!(FeedPosition::from_bytes(&one.to_bytes()), Some(one));
        }
        assert_eq!(FeedPosition::from_bytes(&[0; 9]), None);
    }

    #[test]
    fn a_head_round_trips_through_its_row() {
        let shard = StreamShard {
            partition: PartitionId(7),
            parent: None,
            begins: Slot(3),
            ends: Some(Slot(9)),
            began_ms: 5,
        };
        let head = Head {
            feed: 7,
            begins: Slot(3),
            parent: Some(Origin { feed: 6, lower: vec![1, 0] }),
            shards: vec![shard, StreamShard { parent: Some(PartitionId(7)), ends: None, ..shard }],
            sent: vec![IndexCursor { index: TableId(8), since: Slot(1), upto: Slot(2), filled: Slot(3) }],
            walks: vec![Backfill { index: TableId(0), from: vec![9] }],
        };
        for head in [head, Head::default()] {
            let image = head.encode();
            assert!(is_system_row(&image));
            assert_eq!(Head::decode(&image), Ok(head));
        }
        assert_eq!(Head::decode(b"x"), Err(RowError { attribute: "feed" }));
        let names = ["begins", "feed", "sent", "shards", "walks"];
        let attributes = Head::default().to_attributes();
        assert!(attributes.iter().map(|attribute| attribute.name.as_str()).eq(names));
    }
}
