//! A reader's position in a stream, and which feeds it may read next. No I/O.
//!
//! Positions are kept per feed, not per shard. A feed outlives rotations and splits, so the checkpoint of an idle table
//! never expires, and the feed's trim point shows exactly whether records were missed.
//!
//! | bytes of the payload, big-endian | field |
//! |---|---|
//! | 3 × 8 | table id, the row version that enabled the stream, and its creation time |
//! | 1 | view, as an index into [`StreamView::ALL`] |
//! | 8 + 10 per feed | xxh3-64 of its lower bound, and the next position to read |

use crate::api::token::text_form;
use evenkeel_caller::{Error, FeedShard};
use evenkeel_model::catalogue::features::{Stream, StreamView};
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::{Slot, TableId};
use std::collections::{BTreeMap, HashMap};
use std::iter::successors;
use xxhash_rust::xxh3::xxh3_64;

const FEED_BYTES: usize = 18;

/// A position in a table's stream, for [`StreamStart::After`](super::StreamStart::After). `Display`, `FromStr` and serde
/// convert it to and from text, which has 24 characters per partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    pub(super) table: TableId,
    pub(super) stream: Stream,
    pub(super) positions: BTreeMap<FeedId, FeedPosition>,
}

/// A hash of a feed's lower bound, which may have kilobytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FeedId(u64);

impl FeedId {
    pub(super) fn of(shard: &FeedShard) -> FeedId {
        FeedId(xxh3_64(&shard.lower))
    }
}

/// Merges the shards of each feed, oldest first, into one without an end. Its `last` includes the entry that closed a shard.
pub(super) fn feeds(shards: &[FeedShard]) -> BTreeMap<FeedId, FeedShard> {
    let mut feeds = BTreeMap::new();
    for shard in shards {
        // With `ends: None`, a read would stop where the first shard ends.
        let endless = || FeedShard { ends: Some(Slot(u64::MAX)), ..shard.clone() };
        let feed = feeds.entry(FeedId::of(shard)).or_insert_with(endless);
        feed.last = feed.last.max(shard.ends.unwrap_or(shard.last));
    }
    feeds
}

pub(super) fn expired() -> Error {
    Error::invalid(
        "stream records after the checkpoint have expired or were discarded; start again without it",
    )
}

impl Checkpoint {
    pub(super) fn new(table: TableId, stream: Stream) -> Checkpoint {
        Checkpoint { table, stream: Stream { is_on: true, ..stream }, positions: BTreeMap::new() }
    }

    /// Adds the new feeds of a listing. Returns those that may have unread records and need not wait for a parent.
    pub(super) fn readable(&mut self, shards: &[FeedShard]) -> Result<Vec<FeedShard>, Error> {
        let feeds = feeds(shards);
        // A feed is unlisted a day after its stream has ended.
        if self.positions.keys().any(|id| !feeds.contains_key(id)) {
            return Err(expired());
        }
        let owners: HashMap<_, _> = shards.iter().map(|shard| (shard.partition, FeedId::of(shard))).collect();
        for (id, feed) in &feeds {
            // An unlisted parent may be an expired shard of this feed. A read from 0 fails if it had records.
            let has_gap = feed.parent.is_some_and(|parent| !owners.contains_key(&parent));
            let first = if has_gap { Slot(0) } else { feed.begins.next() };
            self.positions.entry(*id).or_insert(FeedPosition::first_of(first));
        }
        let next_slot = |feed: &FeedShard| self.positions[&FeedId::of(feed)].slot;
        let parent = |feed: &FeedShard| {
            feeds.get(owners.get(&feed.parent?)?).filter(|parent| parent.lower < feed.lower)
        };
        // An item's earlier changes are in the feeds of its ancestors, before each split.
        let waits = |feed: &FeedShard| {
            successors(Some(feed), |feed| parent(feed))
                .any(|child| parent(child).is_some_and(|parent| next_slot(parent) <= child.begins))
        };
        Ok(feeds.values().filter(|&feed| next_slot(feed) <= feed.last && !waits(feed)).cloned().collect())
    }

    fn to_payload(&self) -> Vec<u8> {
        let Stream { view, since, made_ms, .. } = self.stream;
        let mut payload = [self.table.0, since, made_ms].map(u64::to_be_bytes).concat();
        payload.push(view as u8);
        for (feed, position) in &self.positions {
            payload.extend(feed.0.to_be_bytes());
            payload.extend(position.to_bytes());
        }
        payload
    }

    fn from_payload(mut payload: &[u8]) -> Option<Checkpoint> {
        let number = |bytes: &mut &[u8]| Some(u64::from_be_bytes(bytes.split_off(..8)?.try_into().ok()?));
        let table = number(&mut payload)?;
        let since = number(&mut payload)?;
        let made_ms = number(&mut payload)?;
        let view = *StreamView::ALL.get(usize::from(*payload.split_off_first()?))?;
        let feed = |mut bytes: &[u8]| Some((FeedId(number(&mut bytes)?), FeedPosition::from_bytes(bytes)?));
        Some(Checkpoint {
            table: TableId(table),
            stream: Stream { view, since, made_ms, is_on: true },
            positions: payload.chunks(FEED_BYTES).map(feed).collect::<Option<_>>()?,
        })
    }
}

text_form!(Checkpoint, 2, "stream checkpoint");

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::PartitionId;

    fn shard(feed: u8, id: u64, parent: Option<u64>, begins: u64, ends: Option<u64>) -> FeedShard {
        FeedShard {
            lower: vec![feed],
            partition: PartitionId(id),
            parent: parent.map(PartitionId),
            begins: Slot(begins),
            ends: ends.map(Slot),
            last: Slot(ends.unwrap_or(20)),
            began_ms: 0,
        }
    }

    /// A checkpoint with these next slots in feeds 0, 1 and so on.
    fn at(slots: &[u64]) -> Checkpoint {
        let stream = Stream { view: StreamView::OldImage, since: 3, made_ms: 4, is_on: true };
        let position =
            |(feed, slot): (u8, &u64)| (FeedId(xxh3_64(&[feed])), FeedPosition::first_of(Slot(*slot)));
        Checkpoint {
            positions: (0..).zip(slots).map(position).collect(),
            ..Checkpoint::new(TableId(2), stream)
        }
    }

    #[test]
    fn a_feed_waits_for_all_its_ancestors_even_behind_an_empty_one() {
        let shards = [
            shard(0, 1, None, 0, Some(10)),
            shard(0, 2, Some(1), 10, None),
            shard(1, 3, Some(1), 10, Some(11)),
            shard(1, 4, Some(3), 11, None),
            shard(2, 5, Some(3), 11, None),
        ];
        let cases: [(&[u64], &[u8]); 5] =
            [(&[], &[0]), (&[9, 12], &[0]), (&[11], &[0, 1]), (&[21, 12], &[1, 2]), (&[21, 21, 21], &[])];
        for (slots, expected) in cases {
            let mut found: Vec<u8> =
                at(slots).readable(&shards).unwrap().iter().map(|feed| feed.lower[0]).collect();
            found.sort_unstable();
            assert_eq!(found, expected, "{slots:?}");
        }
    }

    #[test]
    fn expired_shards_are_not_skipped() {
        let mut checkpoint = at(&[5]);
        let rotated = [shard(0, 8, Some(6), 15, None), shard(1, 9, Some(7), 15, None)];
        assert_eq!(checkpoint.readable(&rotated).unwrap().len(), 2);
        assert_eq!(checkpoint, at(&[5, 0]), "the trim points decide whether records were missed");
        assert_eq!(checkpoint.readable(&[]), Err(expired()));
    }

    #[test]
    fn the_text_form_is_frozen() {
        let text = "AgAAAAAAAAACAAAAAAAAAAMAAAAAAAAABALES9_0B07s2wAAAAAAAAAFAACxVjSl";
        assert_eq!(at(&[5]).to_string(), text);
        assert_eq!(text.parse(), Ok(at(&[5])));
    }
}
