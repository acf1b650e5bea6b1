//! A partition's identity, lifecycle stage and promises.

use crate::engine::Isolation;
use evenkeel_model::{Ballot, Generation, Timestamp};

/// Where a partition is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// In the WAL or the last checkpoint.
    Recorded,
    /// Nowhere until the next checkpoint commit; it accepts no records before that.
    Sealed,
    /// In the WAL, as a child of this parent incarnation, which awaits its physical split.
    Part(u64),
}

/// A partition's identity, lifecycle stage and promises.
#[derive(Debug)]
pub(crate) struct PartitionStatus {
    generation: Generation,
    incarnation: u64,
    meta: Vec<u8>,
    promised: Ballot,
    last_timestamp: Timestamp,
    stage: Stage,
    remembered_bytes: u64,
    pub(crate) isolation: Isolation,
    pub(crate) allows_blind_runs: bool,
}

impl PartitionStatus {
    pub(crate) fn new(generation: Generation, meta: Vec<u8>) -> PartitionStatus {
        PartitionStatus {
            generation,
            incarnation: 0,
            meta,
            promised: Ballot::default(),
            last_timestamp: Timestamp(0),
            stage: Stage::Recorded,
            remembered_bytes: 0,
            isolation: Isolation::InService,
            allows_blind_runs: false,
        }
    }

    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    /// The incarnation number, unique within this process. A dropped partition may be recreated in the same generation,
    /// which invalidates work started for the old one.
    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(crate) fn set_incarnation(&mut self, incarnation: u64) {
        self.incarnation = incarnation;
    }

    /// The description that it was created with.
    pub(crate) fn meta(&self) -> &[u8] {
        &self.meta
    }

    /// Replaces the description.
    pub(crate) fn describe(&mut self, meta: &[u8]) {
        self.meta = meta.to_vec();
    }

    /// Hands it to a new replica with this description and no promises.
    pub(super) fn hand_over(&mut self, meta: &[u8]) {
        self.describe(meta);
        self.promised = Ballot::default();
    }

    /// The greatest ballot in its log.
    pub(crate) fn promised(&self) -> Ballot {
        self.promised
    }

    /// Records a logged promise.
    pub(crate) fn record_promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// The greatest timestamp in its log.
    pub(crate) fn last_timestamp(&self) -> Timestamp {
        self.last_timestamp
    }

    /// Records the ballot and timestamp of an entry or checkpoint.
    pub(crate) fn observe(&mut self, ballot: Ballot, timestamp: Timestamp) {
        self.record_promise(ballot);
        self.last_timestamp = self.last_timestamp.max(timestamp);
    }

    pub(crate) fn set_stage(&mut self, stage: Stage) {
        self.stage = stage;
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.stage == Stage::Sealed
    }

    /// The parent's incarnation, until the physical split.
    pub(crate) fn part_of(&self) -> Option<u64> {
        match self.stage {
            Stage::Part(parent) => Some(parent),
            Stage::Recorded | Stage::Sealed => None,
        }
    }

    /// Memory charged for the caller's state.
    pub(crate) fn remembered_bytes(&self) -> u64 {
        self.remembered_bytes
    }

    pub(crate) fn remember(&mut self, bytes: u64) {
        self.remembered_bytes = bytes;
    }
}
