//! One entry of a partition's log.

use crate::wal::record::{RecordHeader, RecordKind, entry_checksum};
use evenkeel_model::log::Operation;
use evenkeel_model::{Ballot, Generation, PartitionId, Slot, Timestamp};
use smallvec::SmallVec;

/// An entry's operations. The common single operation is stored inline.
pub type Operations = SmallVec<[Operation; 1]>;

/// Entry metadata. Stored inline if short, as for nearly every write.
pub type MetadataBytes = SmallVec<[u8; 48]>;

/// One entry of a partition's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub slot: Slot,
    /// The ballot it was accepted under.
    pub ballot: Ballot,
    /// When it was made.
    pub timestamp: Timestamp,
    /// What it changes, in order.
    pub operations: Operations,
    /// Entry metadata, interpreted by the caller.
    pub metadata: MetadataBytes,
    /// Whether the metadata is caller state that lasts until the next lasting metadata of its kind.
    pub lasting: bool,
    /// Whether the metadata starts with a kind byte and a version byte. Early versions wrote neither.
    pub has_kind: bool,
    /// The commit index when this entry was written. A log replica may record less, since recovery applies, and so
    /// discards, entries up to it. Not part of the entry's identity.
    pub chosen: Slot,
}

impl Entry {
    /// The chained checksum of this entry when it follows one with the checksum `previous`. It identifies the entry;
    /// neither ballot nor `chosen` change it.
    pub fn checksum(&self, partition: PartitionId, generation: Generation, previous: u128) -> u128 {
        entry_checksum(&self.header(partition, generation), previous, &self.operations, &self.metadata)
    }

    /// The metadata kind, if it has one.
    pub(crate) fn kind(&self) -> Option<u8> {
        if self.has_kind { self.metadata.first().copied() } else { None }
    }

    pub(crate) fn header(&self, partition: PartitionId, generation: Generation) -> RecordHeader {
        RecordHeader {
            partition,
            generation,
            kind: RecordKind::Entry,
            lasting: self.lasting,
            has_kind: self.has_kind,
            is_rewrite: false,
            ballot: self.ballot,
            slot: self.slot,
            chosen: self.chosen,
            timestamp: self.timestamp,
        }
    }
}
