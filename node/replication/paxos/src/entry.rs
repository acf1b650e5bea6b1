//! Log entries as consensus sees them: ballot, identity and kind.
//!
//! The identity is a checksum over the entry and the previous checksum, excluding the ballot. Equal checksums at a slot
//! imply equal logs up to that slot, on any member and under any ballot.

use crate::configuration::Configuration;
use evenkeel_model::{Ballot, Slot};
use rkyv::{Archive, Deserialize, Serialize};

/// A slot and its entry's checksum, which covers the whole log prefix.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Anchor {
    /// The slot; 0 is the beginning of every log.
    pub slot: Slot,
    /// The chained checksum of the entry in it; 0 at the beginning.
    pub checksum: u128,
}

/// An entry, without its payload.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The newest ballot it was accepted under.
    pub ballot: Ballot,
    /// Checksum over the entry and the checksum of the one before it.
    pub checksum: u128,
    pub kind: EntryKind,
}

/// The meaning of an entry for consensus.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A write of the partition.
    Command,
    /// No change. When a new leader's no-op is chosen, the leader knows that everything before it is
    /// chosen.
    Noop,
    /// The configuration from the next slot on, after a swap, growth or id reservation. If it is the
    /// [last](Configuration::is_last), there is no next slot.
    Swap(Configuration),
}
