//! The data plane of global tables: rows and digests between regions, and the partitions' reports.

use evenkeel_model::{Generation, PartitionId, Timestamp};
use rkyv::with::{InlineAsBox, Map};
use rkyv::{Archive, Deserialize, Serialize};

/// Names both ends of a request between replicas. A partition rejects any but its own table, epoch and peers.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaLink {
    /// The id of the global table.
    pub table: u128,
    /// The sender's membership epoch.
    pub epoch: u64,
    /// The sending replica.
    pub from: u64,
    /// The receiving replica.
    pub to: u64,
}

/// An item or a tombstone, with its version.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicatedRow<'a> {
    /// The encoded key of the item.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// The time of its version.
    pub time: Timestamp,
    /// The replica that wrote it.
    pub replica: u64,
    /// The stored item; `None` for a tombstone.
    #[rkyv(with = Map<InlineAsBox>)]
    pub item: Option<&'a [u8]>,
}

/// Asks another region to merge rows. Idempotent and commutative.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct MergeRows<'a> {
    pub link: ReplicaLink,
    /// Whether the rows come from a resync, whose outdated rows are no conflicts.
    pub is_resync: bool,
    /// The rows. Several versions of a key are applied in this order.
    pub rows: Vec<ReplicatedRow<'a>>,
}

/// The response to [`MergeRows`], once all rows are durable.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct RowsMerged {
    /// The receiver has all versions up to this time.
    pub floor: Timestamp,
}

/// Asks another region for the digest of a key range, or of a prefix of it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DigestRange {
    pub link: ReplicaLink,
    /// The first key.
    pub lower: Vec<u8>,
    /// The exclusive end, if any.
    pub upper: Option<Vec<u8>>,
    /// Rows newer than this are listed instead of summed; `None` lists all rows.
    pub time: Option<Timestamp>,
    /// Further keys to list instead of summing them, in order.
    pub listed: Vec<Vec<u8>>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct RowDigest {
    /// The encoded key of the item.
    pub key: Vec<u8>,
    /// The time of its version.
    pub time: Timestamp,
    /// The hash of key, version and attributes; `None` for a tombstone.
    pub hash: Option<u128>,
}

/// The response to [`DigestRange`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeDigest {
    /// The first key that is not covered, unless the whole range is.
    pub next: Option<Vec<u8>>,
    /// Tombstones up to this horizon may be missing.
    pub purged: Timestamp,
    /// The wrapping sum of the hashes of all items that are not listed.
    pub sum: u128,
    /// The listed rows in key order.
    pub rows: Vec<RowDigest>,
}

/// Asks another region to write its state of a key again, under a new version. The response is
/// [`Done`](super::Done).
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct RewriteKey {
    pub link: ReplicaLink,
    /// The encoded key.
    pub key: Vec<u8>,
    /// The horizon of the comparison. A key that has a newer version is left alone.
    pub time: Timestamp,
}

/// Passes a [`MergeRows`], [`DigestRange`], [`RewriteKey`] or [`VerifyReplicas`] to a partition's leader in the same
/// cluster. The response is that of the inner request.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ToPartition<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The first key of the request.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// The authenticated region that sent the request; empty for this one.
    pub region: String,
    /// The frame of the request.
    #[rkyv(with = InlineAsBox)]
    pub request: &'a [u8],
}

/// Asks the leader of a global table's partition for a [`PartitionReport`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct AskPartitionReport {
    pub partition: PartitionId,
    pub generation: Generation,
    /// If the last log entry is older than this, the leader first writes one, which advances its watermarks.
    pub close_after_ms: u64,
}

/// A partition's replication progress.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionReport {
    /// The partition's first key.
    pub lower: Vec<u8>,
    /// Its exclusive end, if any.
    pub upper: Option<Vec<u8>>,
    /// The membership epoch.
    pub epoch: u64,
    /// The logged horizon.
    pub floor: Timestamp,
    /// An estimate of the stored tombstones.
    pub tombstones: u64,
    /// The progress toward each other replica.
    pub peers: Vec<PeerReport>,
}

/// A partition's progress toward one other replica.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerReport {
    /// The other replica.
    pub replica: u64,
    /// The resync round.
    pub round: u64,
    /// The replica has every write of this feed up to this entry time. `None` during a resync.
    pub watermark: Option<Timestamp>,
    /// The age of the oldest unacknowledged write; 0 if there is none.
    pub lag_ms: u64,
    /// An estimate of the unacknowledged bytes.
    pub backlog_bytes: u64,
    /// The backlog exceeds a limit, so the table needs a new resync round for this replica.
    pub is_overflowing: bool,
    /// Writes of that replica that lost against a newer version here. The left child of a split keeps the count.
    pub conflicts: u64,
    /// The last complete comparison with that replica.
    pub verification: Option<Verification>,
    /// Why the last attempt to send failed, if it did.
    pub error: Option<String>,
}

/// The result of comparing one partition with one other replica.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// When it ended, in Unix milliseconds.
    pub finished_ms: u64,
    /// Local items compared.
    pub items: u64,
    /// Keys left out because a write to them was in flight.
    pub skipped: u64,
    /// Keys that differ.
    pub differences: u64,
}

/// Starts or polls a comparison of one partition with the other replicas. Any shard accepts it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct VerifyReplicas {
    pub table: String,
    /// A random id. The first request with it starts a comparison; repeating it polls.
    pub run: u64,
    /// The partition's first key: empty, or [`VerifyProgress::next`].
    pub from: Vec<u8>,
    /// The region that writes differing keys again, if they are to be repaired.
    pub repair_from: Option<String>,
}

/// The response to [`VerifyReplicas`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyProgress {
    /// The first key of the next partition, if any.
    pub next: Option<Vec<u8>>,
    /// The state per other replica.
    pub peers: Vec<PeerVerification>,
}

/// The state of a requested comparison with one other replica.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerVerification {
    pub region: String,
    pub is_done: bool,
    /// Why it cannot advance, if so.
    pub blocked: Option<String>,
    /// The counts so far.
    pub result: Verification,
    /// Keys written again.
    pub repaired: u64,
    /// The first differing keys.
    pub keys: Vec<DifferingKey>,
}

/// A key whose items differ between two regions.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DifferingKey {
    /// The encoded key.
    pub key: Vec<u8>,
    /// The version time of this region's item, if it has one.
    pub local: Option<Timestamp>,
    /// The same for the other region.
    pub remote: Option<Timestamp>,
}

impl<'a> From<&'a ArchivedReplicatedRow<'_>> for ReplicatedRow<'a> {
    fn from(row: &'a ArchivedReplicatedRow<'_>) -> ReplicatedRow<'a> {
        let time = (&row.time).into();
        let replica = row.replica.into();
        ReplicatedRow { key: &row.key, time, replica, item: row.item.as_deref() }
    }
}

evenkeel_model::from_archived!(
    ArchivedRewriteKey as RewriteKey,
    ArchivedReplicaLink as ReplicaLink,
    ArchivedDigestRange as DigestRange,
    ArchivedRangeDigest as RangeDigest,
    ArchivedAskPartitionReport as AskPartitionReport,
    ArchivedPartitionReport as PartitionReport,
    ArchivedVerifyReplicas as VerifyReplicas,
    ArchivedVerifyProgress as VerifyProgress
);
