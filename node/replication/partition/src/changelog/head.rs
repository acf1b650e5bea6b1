//! Updates of the feed head when table features change, a stream shard rotates or the partition splits.

use evenkeel_model::catalogue::{PartitionRow, PlannedSplit, TableFeatures};
use evenkeel_model::changes::{Backfill, Head, IndexCursor, Origin, StreamShard};
use evenkeel_model::{PartitionId, Slot, TableId, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

/// The pseudo index id of the TTL backfill.
const DUE: TableId = TableId(0);

/// Set in the ids of rotated shards, and in no partition id.
const ROTATED: u64 = 1 << 63;

/// An entry's slot and time.
#[derive(Clone, Copy)]
pub(crate) struct EntryStamp {
    pub slot: Slot,
    pub timestamp: Timestamp,
}

impl EntryStamp {
    /// A stream shard that starts after the entry.
    fn shard(self, partition: PartitionId, parent: Option<StreamShard>) -> StreamShard {
        // Shards are listed by this time, and parents must come first.
        let began_ms = (self.timestamp.0 / 1_000_000).max(parent.map_or(0, |parent| parent.began_ms + 1));
        let parent = parent.map(|parent| parent.partition);
        StreamShard { partition, parent, begins: self.slot, ends: None, began_ms }
    }
}

/// The version that switched on the stream, if one is on.
fn streams_since(features: &TableFeatures) -> Option<u64> {
    features.stream.filter(|stream| stream.is_on).map(|stream| stream.since)
}

pub(super) fn end_shards(head: &mut Head, slot: Slot) {
    for shard in &mut head.shards {
        shard.ends = shard.ends.or(Some(slot));
    }
}

fn open_shard(head: &Head) -> Option<StreamShard> {
    head.shards.iter().copied().find(|shard| shard.ends.is_none())
}

/// Closes the open shard, if any, and opens its child.
pub(super) fn rotate(head: &mut Head, stamp: EntryStamp) {
    let Some(parent) = open_shard(head) else { return };
    let hash = xxh3_64([head.feed, stamp.slot.0].map(u64::to_le_bytes).as_flattened());
    end_shards(head, stamp.slot);
    head.shards.push(stamp.shard(PartitionId(ROTATED | hash), Some(parent)));
}

/// Undoes a rotation that a change of leader could still undo.
pub(super) fn hide_unchosen_rotation(shards: &mut Vec<StreamShard>, applied: Slot) {
    let child = shards.pop_if(|last| last.partition.0 & ROTATED != 0 && last.begins > applied);
    if let Some(parent) = child.and(shards.last_mut()) {
        parent.ends = None;
    }
}

/// The head after an entry that changes the table features. `None` without a feed.
pub(crate) fn updated(
    head: Option<Head>,
    own: &PartitionRow,
    before: &TableFeatures,
    features: &TableFeatures,
    stamp: EntryStamp,
) -> Option<Head> {
    let old_stream = streams_since(before);
    let stream = streams_since(features);
    let needs_one = features.followed().next().is_some() || stream.is_some() || features.expiry.is_some();
    let first = || Head { feed: own.id.0, begins: stamp.slot, ..Head::default() };
    let mut head = head.or_else(|| needs_one.then(first))?;

    let is_followed = |index: TableId| features.followed().any(|followed| followed.table == index);
    head.sent.retain(|sent| is_followed(sent.index));
    head.walks.retain(|walk| walk.index == DUE || is_followed(walk.index));
    let from_the_beginning = |index| Backfill { index, from: own.lower.clone() };
    for index in features.followed().map(|followed| followed.table) {
        if head.sent.iter().all(|sent| sent.index != index) {
            head.sent.push(IndexCursor { index, since: stamp.slot, upto: stamp.slot, filled: Slot(0) });
            head.walks.push(from_the_beginning(index));
        }
    }
    if features.expiry.is_some() && features.expiry != before.expiry {
        head.walks.retain(|walk| walk.index != DUE);
        head.walks.push(from_the_beginning(DUE));
    }
    if before.stream.zip(features.stream).is_some_and(|(old, new)| old.since != new.since) {
        // The shards of a replaced stream move to a row of their own.
        head.shards.clear();
    }
    if stream.is_none() {
        end_shards(&mut head, stamp.slot);
    } else if stream != old_stream {
        head.shards = vec![stamp.shard(own.id, None)];
    }
    Some(head)
}

/// The heads of both children after a split. With `has_ttl_rows`, the TTL rows stay in the left child and the right one
/// backfills its own.
pub(crate) fn child_heads(
    head: Option<Head>,
    own: &PartitionRow,
    split: &PlannedSplit,
    has_ttl_rows: bool,
    stamp: EntryStamp,
) -> [Option<Head>; 2] {
    let mut right = Head { feed: split.right.0, begins: stamp.slot, ..Head::default() };
    if let Some(head) = &head {
        right.parent = Some(Origin { feed: head.feed, lower: own.lower.clone() });
        right.sent = head.sent.iter().map(|sent| IndexCursor { upto: Slot(0), ..*sent }).collect();
        let fills = head.walks.iter().filter(|walk| walk.index != DUE);
        right.walks = fills
            .map(|walk| Backfill { index: walk.index, from: walk.from.clone().max(split.key.clone()) })
            .collect();
    }
    if has_ttl_rows {
        right.walks.push(Backfill { index: DUE, from: split.key.clone() });
    }
    let has_right = head.is_some() || has_ttl_rows;
    let left = head.map(|mut head| {
        if let Some(parent) = open_shard(&head) {
            end_shards(&mut head, stamp.slot);
            head.shards.push(stamp.shard(split.left, Some(parent)));
            right.shards.push(stamp.shard(split.right, Some(parent)));
        }
        head
    });
    [left, has_right.then_some(right)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::features::{
        Expiry, GlobalIndex, IndexKind, IndexStatus, Stream, StreamView,
    };
    use evenkeel_model::index::{IndexKey, Projection};

    fn own() -> PartitionRow {
        PartitionRow { id: PartitionId(7), lower: vec![10], ..PartitionRow::catalogue(Vec::new()) }
    }

    fn stamp(slot: u64) -> EntryStamp {
        EntryStamp { slot: Slot(slot), timestamp: Timestamp(slot * 1_000_000) }
    }

    fn index(table: u64) -> GlobalIndex {
        GlobalIndex {
            name: format!("index {table}"),
            table: TableId(table),
            status: IndexStatus::Backfilling,
            made_ms: 0,
            kind: IndexKind::Secondary(IndexKey { partition: Vec::new(), sort: Vec::new() }),
            projection: Projection::All,
        }
    }

    fn table_features(indexes: &[u64], stream: Option<u64>, expiry: Option<&str>) -> TableFeatures {
        let on = |since| Stream { view: StreamView::KeysOnly, since, made_ms: 0, is_on: true };
        TableFeatures {
            version: 1,
            global: indexes.iter().map(|&table| index(table)).collect(),
            stream: stream.map(on),
            expiry: expiry.map(|attribute| Expiry { attribute: attribute.to_owned() }),
            ..TableFeatures::default()
        }
    }

    fn walks(head: &Head) -> Vec<(u64, &[u8])> {
        head.walks.iter().map(|walk| (walk.index.0, &walk.from[..])).collect()
    }

    /// The partitions of a stream's shards, and where these end.
    fn shards(head: &Head) -> Vec<(u64, Option<u64>)> {
        head.shards.iter().map(|shard| (shard.partition.0, shard.ends.map(|slot| slot.0))).collect()
    }

    #[test]
    fn a_feed_begins_with_the_first_feature_that_needs_one() {
        let none = TableFeatures::default();
        assert_eq!(updated(None, &own(), &none, &table_features(&[], None, None), stamp(3)), None);
        let head = updated(None, &own(), &none, &table_features(&[9], Some(5), None), stamp(3)).unwrap();
        assert_eq!((head.feed, head.begins, &head.parent), (7, Slot(3), &None));
        let sent = IndexCursor { index: TableId(9), since: Slot(3), upto: Slot(3), filled: Slot(0) };
        assert_eq!((&head.sent[..], walks(&head)), (&[sent][..], vec![(9, &[10][..])]));
        assert_eq!((shards(&head), head.shards[0].began_ms), (vec![(7, None)], 3));
    }

    #[test]
    fn new_features_start_backfills_and_removed_ones_are_dropped() {
        let first = table_features(&[9], Some(5), Some("a"));
        let head = updated(None, &own(), &TableFeatures::default(), &first, stamp(3)).unwrap();
        assert_eq!(walks(&head), [(9, &[10][..]), (0, &[10][..])]);
        let mut later = head.clone();
        for walk in &mut later.walks {
            walk.from = vec![12];
        }
        assert_eq!(updated(Some(later.clone()), &own(), &first, &first, stamp(4)), Some(later.clone()));

        let next = table_features(&[8], None, Some("b"));
        let next_head = updated(Some(later), &own(), &first, &next, stamp(5)).unwrap();
        assert_eq!(next_head.sent.iter().map(|sent| sent.index.0).collect::<Vec<_>>(), [8]);
        assert_eq!(walks(&next_head), [(8, &[10][..]), (0, &[10][..])]);
        assert_eq!(shards(&next_head), [(7, Some(5))], "the stream is off");

        let again = table_features(&[8], Some(6), Some("b"));
        let head = updated(Some(next_head), &own(), &next, &again, stamp(6)).unwrap();
        assert_eq!(shards(&head), [(7, None)], "the head lists only the latest stream");
    }

    #[test]
    fn the_left_child_continues_the_feed_and_the_right_starts_one() {
        let split = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        let first = table_features(&[8, 9], Some(5), Some("a"));
        let mut head = updated(None, &own(), &TableFeatures::default(), &first, stamp(3)).unwrap();
        head.walks[0].from = vec![17];
        let [left, right] =
            child_heads(Some(head.clone()), &own(), &split, true, stamp(6)).map(Option::unwrap);
        assert_eq!((left.feed, &left.sent, &left.walks), (7, &head.sent, &head.walks));
        assert_eq!(shards(&left), [(7, Some(6)), (11, None)]);
        assert_eq!((right.feed, right.begins), (12, Slot(6)));
        assert_eq!(right.parent, Some(Origin { feed: 7, lower: vec![10] }));
        assert!(right.sent.iter().all(|sent| (sent.since, sent.upto) == (Slot(3), Slot(0))));
        assert_eq!(walks(&right), [(8, &[17][..]), (9, &[15][..]), (0, &[15][..])]);
        assert_eq!((shards(&right), right.shards[0].parent), (vec![(12, None)], Some(PartitionId(7))));

        assert_eq!(child_heads(None, &own(), &split, false, stamp(6)), [None, None]);
        let [left, right] = child_heads(None, &own(), &split, true, stamp(6));
        assert_eq!((left, walks(&right.unwrap())), (None, vec![(0, &[15][..])]));
    }
}
