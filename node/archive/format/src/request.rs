//! Restore targets, results and errors.

use crate::format::FormatError;
use crate::names::{Folder, SnapshotName};
use evenkeel_host::ObjectError;
use evenkeel_model::log::Position;
use evenkeel_model::{PartitionId, Slot, Source, Timestamp};
use std::collections::BTreeSet;

/// A restore target: the content to rebuild from an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildRequest {
    pub folder: Folder,
    /// As of when.
    pub until: RebuildLimit,
    /// Inclusive lower bound of the encoded keys.
    pub lower: Vec<u8>,
    /// Exclusive upper bound; `None` if unbounded.
    pub upper: Option<Vec<u8>>,
    /// Key ranges that end earlier than `until`, which must be a slot: the lower bound of each, ascending, and its last slot.
    pub range_limits: Vec<(Vec<u8>, Slot)>,
    /// Names of corrupt objects to avoid.
    pub without: BTreeSet<String>,
}

/// Where replay stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildLimit {
    /// At the end of the archive.
    End,
    /// At this slot, which must be archived.
    Slot(Slot),
    /// After all entries up to this time. A later entry proves that they are complete.
    Time(Timestamp),
}

impl RebuildRequest {
    /// A partition's full key range.
    pub fn all(folder: Folder, until: RebuildLimit) -> RebuildRequest {
        RebuildRequest {
            folder,
            until,
            lower: Vec::new(),
            upper: None,
            range_limits: Vec::new(),
            without: BTreeSet::new(),
        }
    }

    /// A key range of a source.
    pub fn of(source: &Source, lower: &[u8], upper: Option<&[u8]>) -> RebuildRequest {
        let until =
            if source.time == Source::NEWEST { RebuildLimit::End } else { RebuildLimit::Time(source.time) };
        let lower = lower.to_vec();
        let upper = upper.map(<[u8]>::to_vec);
        RebuildRequest { lower, upper, ..RebuildRequest::all(source.into(), until) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebuildSummary {
    /// The last entry that it includes.
    pub at: Position,
    /// The greatest timestamp up to there.
    pub time: Timestamp,
    /// The sum of the items' hashes ([`item_hash`](evenkeel_model::log::item_hash)).
    pub hash: u128,
    pub items: u64,
    /// The items' size by DynamoDB's rules, in bytes.
    pub bytes: u64,
    /// Whether it is based on a snapshot that all replicas agreed with, or on the complete log.
    pub is_verified: bool,
    /// The snapshot it started from.
    pub base: Option<(Folder, SnapshotName)>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingData {
    /// Later entries may still come.
    #[error("the archive of partition {partition} ends at slot {upto}")]
    NotYet {
        partition: PartitionId,
        /// The last archived slot.
        upto: Slot,
    },
    /// There are later entries, but not these.
    #[error("the archive of partition {partition} lacks the entries from slot {from} to {to}")]
    Entries {
        partition: PartitionId,
        /// The first slot that is missing.
        from: Slot,
        /// The last one.
        to: Slot,
    },
    /// The archive starts after the target.
    #[error("the archive of partition {partition} starts after the requested point")]
    Earlier {
        partition: PartitionId,
        /// Its start; `None` if nothing is archived.
        from: Option<Timestamp>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    #[error(transparent)]
    Missing(#[from] MissingData),
    #[error(transparent)]
    Store(#[from] ObjectError),
    /// An object is corrupt. An attempt without it may succeed.
    #[error("object {name} is corrupt: {reason}")]
    Corrupt { name: String, reason: String },
    #[error("an object cannot be read: {0}")]
    Newer(FormatError),
}
