//! Closed-time watermarks: up to which time the archive holds each partition completely.
//!
//! A log proves that only up to its last entry. For idle partitions, each shard overwrites one object periodically. Its
//! layout is in `docs/internals/archive.md#format`.

mod clock_gap;
mod publisher;

use crate::limits::GETS_MAX;
use crate::plan::{Archive, Plan};
use crate::request::RebuildError;
use bytes::{Buf, BufMut, Bytes};
use evenkeel_host::Objects;
use evenkeel_host::join::at_most;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{ClusterId, PartitionId, ShardAddr, Slot, Timestamp};
use xxhash_rust::xxh3::xxh3_128;

/// The magic and the format version.
const PREFIX: &[u8] = b"EVKW\x02\x00";
/// The prefix and the row size of each readable version.
const VERSIONS: [(&[u8], usize); 2] = [(PREFIX, 41), (b"EVKW\x01\x00", 25)];

/// The watermark of one partition. Of two, the one with the greater slot is newer, whatever the clocks say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Watermark {
    /// The archive holds the log up to this slot.
    pub slot: Slot,
    /// That includes every entry up to this time, and the outcome of every transaction prepared by then.
    pub time: Timestamp,
    /// Whether the partition had no items at the slot.
    pub is_empty: bool,
    /// Whether its hybrid clock was in the future, so that `time` excludes writes acknowledged before it.
    pub is_future: bool,
    /// Its greatest timestamp when it was sampled.
    pub clock: Timestamp,
    /// The cluster time by which all of its transactions with other partitions had ended.
    pub settled: Timestamp,
}

/// The watermarks of a shard, or of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watermarks {
    /// When the first one was written.
    pub since: Timestamp,
    /// The newest one of each partition.
    pub partitions: SortedMap<PartitionId, Watermark>,
}

fn folder(cluster: ClusterId) -> String {
    format!("{cluster}/watermark/")
}

fn object_name(cluster: ClusterId, place: ShardAddr) -> String {
    format!("{}{:016x}-{:016x}", folder(cluster), place.node.0, place.shard.0)
}

impl Watermark {
    /// Whether the archive bears it out: it reaches the slot, and no later log object ends within the closed time.
    pub fn holds_for(&self, plan: &Plan) -> bool {
        let mut later = plan.chain.iter().filter(|(_, log)| log.first > self.slot);
        self.slot <= plan.end.slot && !later.any(|(_, log)| (Timestamp(1)..=self.time).contains(&log.time))
    }
}

impl Watermarks {
    /// Merges the watermarks of all shards. Returns nothing for an archive that has none.
    ///
    /// # Errors
    /// The store fails, or an object is corrupt or has an unknown version.
    pub async fn read(store: &impl Objects, cluster: ClusterId) -> Result<Option<Watermarks>, RebuildError> {
        let objects = Archive::of(store).list(&folder(cluster), "").await?;
        let contents = at_most(GETS_MAX, objects.iter().map(|object| store.get(&object.name))).await;
        let mut all = Watermarks { since: Timestamp(u64::MAX), partitions: SortedMap::new() };
        for (object, content) in objects.iter().zip(contents) {
            let shard = Watermarks::decode(&content?).map_err(|reason| RebuildError::Corrupt {
                name: object.name.clone(),
                reason: reason.to_owned(),
            })?;
            all.since = all.since.min(shard.since);
            for (id, watermark) in shard.partitions {
                let newest = all.partitions.entry(id).or_insert(watermark);
                *newest = watermark.max(*newest);
            }
        }
        Ok((!objects.is_empty()).then_some(all))
    }

    /// The latest time at which a cluster is known to have written them.
    pub fn written_until(&self) -> Timestamp {
        self.partitions.values().map(|watermark| watermark.time).max().unwrap_or_default()
    }

    fn encode(&self) -> Bytes {
        let mut object = PREFIX.to_vec();
        object.put_u64_le(self.since.0);
        for (id, watermark) in &self.partitions {
            object.put_u64_le(id.0);
            object.put_u64_le(watermark.slot.0);
            object.put_u64_le(watermark.time.0);
            object.put_u8(u8::from(watermark.is_empty) | u8::from(watermark.is_future) << 1);
            object.put_u64_le(watermark.clock.0);
            object.put_u64_le(watermark.settled.0);
        }
        object.put_u128_le(xxh3_128(&object));
        object.into()
    }

    fn decode(object: &[u8]) -> Result<Watermarks, &'static str> {
        let (body, checksum) = object.split_last_chunk().ok_or("it is truncated")?;
        if xxh3_128(body) != u128::from_le_bytes(*checksum) {
            return Err("its checksum does not match");
        }
        let version = VERSIONS.iter().find_map(|(prefix, bytes)| Some((body.strip_prefix(*prefix)?, *bytes)));
        let (body, row_bytes) = version.ok_or("a later version of Evenkeel wrote it")?;
        let fields = body.split_first_chunk().filter(|(_, rows)| rows.len() % row_bytes == 0);
        let (since, rows) = fields.ok_or("its length is invalid")?;
        let row = |mut row: &[u8]| {
            let id = PartitionId(row.get_u64_le());
            let slot = Slot(row.get_u64_le());
            let time = Timestamp(row.get_u64_le());
            let flags = row.get_u8();
            let [clock, settled] = [(); 2].map(|()| row.try_get_u64_le().map_or(time, Timestamp));
            (
                id,
                Watermark { slot, time, is_empty: flags & 1 != 0, is_future: flags & 2 != 0, clock, settled },
            )
        };
        let partitions = rows.chunks(row_bytes).map(row).collect();
        Ok(Watermarks { since: Timestamp(u64::from_le_bytes(*since)), partitions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::hex::Hex;

    #[test]
    fn the_format_is_frozen_and_any_damage_is_detected() {
        let [time, clock, settled] = [4, 5, 6].map(Timestamp);
        let watermark = Watermark { slot: Slot(3), time, is_empty: true, is_future: true, clock, settled };
        let watermarks = Watermarks { since: Timestamp(1), partitions: [(PartitionId(2), watermark)].into() };
        let object = watermarks.encode();
        let frozen = "45564b570200010000000000000002000000000000000300000000000000040000000000000003\
                      05000000000000000600000000000000";
        assert_eq!(Hex(&object[..object.len() - 16]).to_string(), frozen);
        assert_eq!(Watermarks::decode(&object), Ok(watermarks));
        let mut first = [b"EVKW\x01\x00", &object[6..38], &[1]].concat();
        first.put_u128_le(xxh3_128(&first));
        let expected = Watermark { is_future: false, clock: time, settled: time, ..watermark };
        assert_eq!(Watermarks::decode(&first).unwrap().partitions[&PartitionId(2)], expected);
        for at in 0..object.len() {
            let mut flipped = object.to_vec();
            flipped[at] ^= 1;
            assert!(Watermarks::decode(&flipped).is_err() && Watermarks::decode(&object[..at]).is_err());
        }
    }
}
