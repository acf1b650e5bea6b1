//! Messages about hot partitions and splits.

use evenkeel_model::units::Usage;
use evenkeel_model::{Generation, PartitionId, ShardAddr};
use rkyv::{Archive, Deserialize, Serialize};

/// Split requests from a shard's leaders. Best effort: the sender repeats those that still apply.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ShardWishes {
    pub place: ShardAddr,
    /// The requests, most urgent first.
    pub requests: Vec<SplitRequest>,
}

/// A leader's request to split its partition.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SplitRequest {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The right child's lower bound.
    pub key: Vec<u8>,
    pub reason: SplitReason,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitReason {
    /// It takes more traffic than one core should carry for it.
    Traffic,
    /// It has become too large.
    Size,
}

/// Tells a partition's leader to split it. Returns [`SplitResponse`] once the children have replaced it; until then it is
/// rejected as overloaded and may be retried.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SplitPartition {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The right child's lower bound.
    pub key: Vec<u8>,
    pub left: PartitionId,
    pub right: PartitionId,
}

/// The response to [`SplitPartition`]: the split is chosen and the children exist.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SplitResponse {
    /// The catalogue rows of the left and right child, as stored items.
    pub rows: [Vec<u8>; 2],
}

/// Requests a partition's hottest keys from its leader.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct AskHeat {
    pub partition: PartitionId,
    pub generation: Generation,
}

/// The response to [`AskHeat`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Heat {
    /// Capacity units used per second, averaged over the last few seconds.
    pub used: Usage,
    /// The fraction of requests throttled, in thousandths.
    pub refused_permille: u16,
    /// What is being done about it.
    pub remedy: Remedy,
    /// The hottest keys, in order.
    pub keys: Vec<HotKey>,
}

/// The action taken on a hot partition.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// None: it is within its limit.
    NotNeeded,
    /// None yet: it has been hot only briefly.
    Watched,
    /// It is about to be split.
    Split,
    /// None: one key has most of the load and cannot be split.
    OneKey,
    /// None: the load moves sequentially through the keys, so a split would not spread it.
    Moves,
}

/// A hot key.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct HotKey {
    /// The encoded key, possibly truncated.
    pub key: Vec<u8>,
    /// Whether the key is complete.
    pub is_whole: bool,
    /// Its fraction of the partition's load, in thousandths.
    pub permille: u16,
}

evenkeel_model::from_archived!(
    ArchivedShardWishes as ShardWishes,
    ArchivedSplitPartition as SplitPartition,
    ArchivedSplitResponse as SplitResponse,
    ArchivedHeat as Heat
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};
    use evenkeel_model::{NodeId, ShardId, Units};

    #[test]
    fn split_messages_round_trip() {
        let partition = PartitionId(7);
        let generation = Generation(2);
        let key = b"key".to_vec();
        let place = ShardAddr { node: NodeId(3), shard: ShardId(1) };
        let split_request = |reason| SplitRequest { partition, generation, key: key.clone(), reason };
        let requests = ShardWishes {
            place,
            requests: vec![split_request(SplitReason::Traffic), split_request(SplitReason::Size)],
        };
        let frame = frame::open(encode(&requests, 1, 0)).unwrap();
        assert_eq!(ShardWishes::from(decode::<ShardWishes>(&frame).unwrap()), requests);
        let left = PartitionId(8);
        let right = PartitionId(9);
        let order = SplitPartition { partition, generation, key: key.clone(), left, right };
        let frame = frame::open(encode(&order, 1, 0)).unwrap();
        assert_eq!(SplitPartition::from(decode::<SplitPartition>(&frame).unwrap()), order);
        let parted = SplitResponse { rows: [b"left".to_vec(), b"right".to_vec()] };
        let frame = frame::open(encode(&parted, 1, 0)).unwrap();
        assert_eq!(SplitResponse::from(decode::<SplitResponse>(&frame).unwrap()), parted);
        let used = Usage { reads: Units(5), writes: Units::whole(6) };
        let keys = vec![HotKey { key, is_whole: true, permille: 700 }];
        for remedy in [Remedy::NotNeeded, Remedy::Watched, Remedy::Split, Remedy::OneKey, Remedy::Moves] {
            let heat = Heat { used, refused_permille: 3, remedy, keys: keys.clone() };
            let frame = frame::open(encode(&heat, 1, 0)).unwrap();
            assert_eq!(Heat::from(decode::<Heat>(&frame).unwrap()), heat);
        }
    }
}
