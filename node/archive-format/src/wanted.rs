//! What is wanted from an archive, what comes out of it, and what it may lack.

use crate::form::FormFault;
use crate::names::{BaseName, Folder};
use evenkeel_host::ObjectError;
use evenkeel_model::{PartitionId, Slot, Source, Timestamp};
use evenkeel_record::Position;
use std::collections::BTreeSet;

/// Content that is wanted from an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The partition.
    pub folder: Folder,
    /// As of when.
    pub until: Until,
    /// The least encoded key.
    pub lower: Vec<u8>,
    /// The least encoded key behind the range; nothing for no end.
    pub upper: Option<Vec<u8>>,
    /// Names of objects that have turned out spoilt: others must stand in.
    pub without: BTreeSet<String>,
}

/// How far content goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// As far as the archive does.
    End,
    /// Up to this slot, which must be there.
    Slot(Slot),
    /// All entries up to this time. A later one proves that they are there.
    Time(Timestamp),
}

impl Wanted {
    /// Everything that a partition held.
    pub fn all(folder: Folder, until: Until) -> Wanted {
        Wanted { folder, until, lower: Vec::new(), upper: None, without: BTreeSet::new() }
    }

    /// What a range of keys of a source held.
    pub fn of(source: &Source, lower: &[u8], upper: Option<&[u8]>) -> Wanted {
        let until = if source.time == Source::NEWEST { Until::End } else { Until::Time(source.time) };
        let (lower, upper) = (lower.to_vec(), upper.map(<[u8]>::to_vec));
        Wanted { lower, upper, ..Wanted::all(source.into(), until) }
    }
}

/// What came out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rebuilt {
    /// The last entry that it includes.
    pub at: Position,
    /// The greatest timestamp up to there.
    pub time: Timestamp,
    /// The sum of the items' hashes ([`item_hash`](evenkeel_record::item_hash)).
    pub hash: u128,
    /// How many items there were.
    pub items: u64,
    /// Their size by DynamoDB's rules, in bytes.
    pub bytes: u64,
    /// Whether it rests on a base that all copies agreed with, or on the whole log.
    pub is_sure: bool,
    /// The base that it began with.
    pub base: Option<(Folder, BaseName)>,
}

/// What an archive lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Lacking {
    /// Later entries may still come.
    #[error("the archive of partition {partition} ends at slot {upto}")]
    NotYet {
        /// The partition.
        partition: PartitionId,
        /// The last slot that is there.
        upto: Slot,
    },
    /// There are later entries, but not these.
    #[error("the archive of partition {partition} lacks the entries from slot {from} to {to}")]
    Entries {
        /// The partition.
        partition: PartitionId,
        /// The first slot that is missing.
        from: Slot,
        /// The last one.
        to: Slot,
    },
    /// It begins later than what is wanted.
    #[error("the archive of partition {partition} starts after the requested point")]
    Earlier {
        /// The partition.
        partition: PartitionId,
        /// When it begins; nothing if there is none.
        from: Option<Timestamp>,
    },
}

/// Why content could not be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// Something is missing.
    #[error(transparent)]
    Lacking(#[from] Lacking),
    /// The object store did not do its part.
    #[error(transparent)]
    Store(#[from] ObjectError),
    /// An object is corrupt. An attempt without it may succeed.
    #[error("object {name} is corrupt: {reason}")]
    Spoilt {
        /// Its name.
        name: String,
        /// What is wrong with it.
        reason: String,
    },
    /// An object is newer than this program.
    #[error("an object cannot be read: {0}")]
    Later(FormFault),
}
