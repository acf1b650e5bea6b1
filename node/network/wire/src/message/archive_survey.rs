//! The control plane's survey of all archivers: how far each partition is restorable, and who has the entries that the
//! archive lacks.

use evenkeel_model::{PartitionId, Slot, TableId};
use rkyv::{Archive, Deserialize, Serialize};

/// An entry that the archive needs before a shard can upload its own.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveHole {
    pub table: TableId,
    /// The partition that waits. The entry may be in the log of an ancestor, whose slots it continues.
    pub partition: PartitionId,
    pub slot: Slot,
}

/// What the previous survey found out about a hole.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoleSearch {
    /// Not every shard has responded yet.
    Open,
    /// A shard may have the entry, and uploads it.
    Held,
    /// No reachable shard had it left to upload.
    Unheld,
}

/// Requests a shard's [`ArchiveProgress`]. The shard waits briefly for the uploads that this makes urgent.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct SurveyArchive {
    /// The holes of all shards.
    pub holes: Vec<(ArchiveHole, HoleSearch)>,
    /// The tables to upload now, in ascending order.
    pub urgent_tables: Vec<TableId>,
    /// Whether the shard's node is about to leave, so that it must upload everything.
    pub is_leaving: bool,
}

/// The response to [`SurveyArchive`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveProgress {
    /// For the partitions led here, the Unix time in milliseconds up to which the store has confirmed all writes.
    pub restorable_ms: Vec<(PartitionId, u64)>,
    /// The holes that block this shard's uploads.
    pub holes: Vec<ArchiveHole>,
    /// Those of the request's holes that this shard may be able to fill.
    pub held: Vec<ArchiveHole>,
    /// Partitions led here whose archive does not reach their last membership change.
    pub handovers: Vec<PartitionId>,
    /// For a leaving shard, whether it has uploaded everything.
    pub is_flushed: bool,
    /// The longest regular delay of an upload.
    pub interval_ms: u64,
    /// The object store's current error, if any.
    pub failure: Option<String>,
}

/// Requests the newest restorable time of all tables.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct DescribeRestorable {
    /// Whether to survey the shards first, and to read the gaps from the store.
    pub is_thorough: bool,
}

/// The response to [`DescribeRestorable`]. It is empty without an archive.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Restorable {
    pub tables: Vec<RestorableTable>,
    /// Partitions with a new replica, which may lack entries that the archive does not have either.
    pub handover_count: u64,
    /// The longest regular delay of an upload.
    pub interval_ms: u64,
}

/// The times to which a table can be restored, in Unix milliseconds.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct RestorableTable {
    pub id: TableId,
    pub name: String,
    /// The start of its recovery window, if it has one.
    pub earliest_ms: Option<u64>,
    /// The store has confirmed every write up to this time.
    pub latest_ms: u64,
    /// How long ago that was, by the cluster's clock.
    pub age_ms: u64,
    /// The gaps in the window; `None` if they were not read.
    pub gaps: Option<Vec<(u64, u64)>>,
    /// What a backup or restore of it waits for at the moment.
    pub wait_reason: Option<String>,
}

impl Restorable {
    /// The delay beyond the upload interval that counts as a fault.
    pub const OVERDUE_MS_MAX: u64 = 600_000;

    /// The table with the oldest restorable time.
    pub fn oldest(&self) -> Option<&RestorableTable> {
        self.tables.iter().max_by_key(|table| table.age_ms)
    }

    /// By how much that table's age exceeds the upload interval.
    pub fn overdue_ms(&self) -> u64 {
        self.oldest().map_or(0, |table| table.age_ms.saturating_sub(self.interval_ms))
    }
}

evenkeel_model::from_archived!(
    ArchivedSurveyArchive as SurveyArchive,
    ArchivedArchiveProgress as ArchiveProgress,
    ArchivedRestorable as Restorable
);
