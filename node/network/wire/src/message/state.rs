//! Status requests about a shard and its replicas, and redirects.

use evenkeel_model::{Ballot, Generation, PartitionId, ReplicaDescriptor, ShardAddr, Slot};
use rkyv::{Archive, Deserialize, Serialize};

/// A liveness probe. The transport's acknowledgement is the only response.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct Ping {}

/// The response to a request that another member must serve. The request had no effect.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The member that leads, if this one knows.
    pub leader: Option<u32>,
    pub members: Members,
}

/// One version of a group's membership.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// Counts the changes since the group began.
    pub version: u32,
    /// The greatest member number that was ever reserved.
    pub id_max: u32,
    /// The members, in their order.
    pub descriptors: Vec<ReplicaDescriptor>,
}

/// Asks how much a partition holds.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct PartitionStatistics {
    pub partition: PartitionId,
    pub generation: Generation,
}

/// The response to [`PartitionStatistics`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct PartitionCounts {
    pub items: u64,
    /// Their size by DynamoDB's rules, in bytes.
    pub bytes: u64,
}

/// Requests the role and progress of a shard's replica of a partition.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct PartitionState {
    pub partition: PartitionId,
    pub generation: Generation,
}

/// The response to [`PartitionState`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ReplicaState {
    pub member: u32,
    pub leads: bool,
    /// Whether it holds the leader lease, and so serves reads.
    pub leased: bool,
    /// Whether a chosen swap has removed it.
    pub removed: bool,
    /// The greatest ballot it has promised.
    pub ballot: Ballot,
    /// The last slot that is applied.
    pub applied: Slot,
    /// The last slot of its log.
    pub end: Slot,
    /// The greatest timestamp in its log, in nanoseconds since the Unix epoch.
    pub timestamp_ns: u64,
    /// The last consistency point at which a flush ended since the node started; 0 for none.
    pub marked: Slot,
    /// The sum of the items' hashes there, modulo 2^128.
    pub content_hash: u128,
    pub items: u64,
    /// Their size by DynamoDB's rules, in bytes.
    pub bytes: u64,
    /// Who leads and who the members are, as far as it knows.
    pub redirect: Redirect,
}

/// Requests the number of sorted runs of a shard's replica. Unlike [`PartitionState`], it may read the disk.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct AskRuns {
    pub partition: PartitionId,
    pub generation: Generation,
}

/// The response to [`AskRuns`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RunCount {
    /// The runs in front of the replica's tree.
    pub runs: u64,
}

/// Asks a partition's leader to compare its replicas, or to report progress.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ComparePartition {
    pub partition: PartitionId,
    pub generation: Generation,
    /// Whether to start a comparison, unless one is running.
    pub begin: bool,
}

/// The response to [`ComparePartition`]: the last comparison.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct CompareResponse {
    /// Counts the comparisons of this leader; 0 if there was none.
    pub number: u64,
    pub is_over: bool,
    /// The slot at which members are compared; 0 before there is one.
    pub mark: Slot,
    /// How many members have reported what they hold there.
    pub merged_count: u32,
    /// How many are compared.
    pub member_count: u32,
    /// Members that differ.
    pub differences: Vec<MemberDifference>,
    /// The members being repaired by snapshot transfer.
    pub copying: Vec<u32>,
    /// Why it could not be finished, if so.
    pub failure: Option<String>,
}

/// Two members whose content differs.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct MemberDifference {
    pub leader: u32,
    /// The other one.
    pub member: u32,
    /// Encoded key ranges that contain all differences.
    pub ranges: Vec<KeyRange>,
}

/// A range of encoded keys.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// Inclusive lower bound.
    pub lower: Vec<u8>,
    /// Exclusive upper bound; `None` if unbounded.
    pub upper: Option<Vec<u8>>,
}

/// The shard of the leader that a redirect names.
pub fn named_leader(redirect: &ArchivedRedirect) -> Option<ShardAddr> {
    let leader = redirect.leader.as_ref()?;
    redirect.members.descriptors.iter().find(|one| one.member.0 == *leader).map(|one| (&one.place).into())
}
