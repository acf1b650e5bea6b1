//! The state of a partition that a flush writes.

use crate::engine::RecoveredPartition;
use crate::memtable::Pinned;
use crate::space::ManifestRow;
use evenkeel_model::Slot;
use std::rc::Rc;

/// A flushed consistency point and the partition's content hash there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsistencyPoint {
    /// The last slot in the tree.
    pub slot: Slot,
    /// The sum of the items' hashes, modulo 2^128; equal for equal content, whatever the tree's shape. `None` if the tree
    /// has blind runs.
    pub content_hash: Option<u128>,
}

/// The input state of a flush.
#[derive(Debug)]
pub(crate) struct Frozen {
    pub(crate) memtable: Pinned,
    pub(crate) memtable_bytes: u64,
    /// The future manifest row, without tree and state.
    pub(crate) checkpoint: ManifestRow,
    /// The frame of the rewritten pending entries, which must be durable first.
    pub(crate) moved_frame: u64,
    pub(crate) logged_bytes: u64,
    /// The caller's partition state.
    pub(crate) state: Rc<[u8]>,
    pub(crate) is_consistency_point: bool,
    pub(crate) isolation: Isolation,
}

/// How far a partition is quarantined.
#[derive(Clone, Debug)]
pub(crate) enum Isolation {
    InService,
    /// This and its memtable are still to be spilled.
    Unsaved(Rc<RecoveredPartition>),
    Spilled,
}
