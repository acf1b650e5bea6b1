//! Collects the records for one peer, and decides when they leave as a frame.
//!
//! | record | leaves |
//! |---|---|
//! | vote, or accept without entries | at the end of the event loop iteration |
//! | accept | likewise, unless the window of unacknowledged frames is full |
//! | commit notice | with the next frame |
//!
//! A frame takes all waiting records, in order. Nothing waits longer than [`HOLD_NS`] after the previous frame, so an
//! idle link sends at once, and a group that never gets its vote cannot stall the others.

use crate::record;
use bytes::{Bytes, BytesMut};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_partition::{Body, GroupMessage};
use evenkeel_paxos::Message;
use evenkeel_wire::{HEADER_BYTES, Kind, frame};
use std::collections::VecDeque;
use std::mem;

/// Unacknowledged frames with entries. The peer's WAL has as many writes in flight, so more would only queue there.
const WINDOW_FRAMES: usize = 2;
const HOLD_NS: u64 = 2_000_000;
/// A frame of this size gains nothing from waiting.
const FULL_BYTES: usize = 48 * 1024;
/// Consecutive frames share an allocation, whose size follows theirs within these limits.
const BLOCK_BYTES_MIN: usize = 8 * 1024;
const BLOCK_BYTES_MAX: usize = 256 * 1024;

/// The sending side of one link.
#[derive(Default)]
pub struct Batcher {
    /// Room for a header and the waiting records, or nothing.
    open: BytesMut,
    is_urgent: bool,
    last_entry: Option<(PartitionId, Slot)>,
    /// The last entry of each recent frame. The peer logs entries in order, so its vote also covers the earlier ones.
    unacknowledged: VecDeque<(PartitionId, Slot)>,
    hold_until_ns: u64,
    /// The size of the largest recent frame.
    typical_bytes: usize,
}

impl Batcher {
    /// Adds a message, unless it needs its own frame. Such a frame must follow that of [`take`](Self::take).
    pub fn push(&mut self, message: &GroupMessage) -> bool {
        let Some(bytes) = record::bytes_max(message) else { return false };
        if self.open.is_empty() {
            let expected = self.typical_bytes.max(HEADER_BYTES + bytes);
            if !self.open.try_reclaim(expected) {
                self.open = BytesMut::with_capacity((8 * expected).clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX));
            }
            self.open.extend_from_slice(&[0; HEADER_BYTES]);
        }
        self.open.reserve(bytes);
        record::write(&mut self.open, message);
        match &message.body {
            Body::Consensus { message: Message::Commit { .. }, .. } => {}
            Body::Consensus { entries, .. } if !entries.is_empty() => {
                self.last_entry = entries.last().map(|last| (message.partition, last.slot));
            }
            _ => self.is_urgent = true,
        }
        true
    }

    /// Whether the frame should be taken before more is added.
    pub fn is_full(&self) -> bool {
        self.open.len() >= FULL_BYTES
    }

    /// Observes a message from the peer, which may open the window.
    pub fn observe(&mut self, message: &GroupMessage) {
        if let Body::Consensus { message: Message::Accepted { upto, .. }, .. } = message.body
            && let Some(at) =
                self.unacknowledged.iter().rposition(|&(id, slot)| id == message.partition && slot <= upto)
        {
            self.unacknowledged.drain(..=at);
        }
    }

    /// From when on the waiting records should be sent, if there are any.
    pub fn due_ns(&self) -> Option<u64> {
        let has_room = self.last_entry.is_some() && self.unacknowledged.len() < WINDOW_FRAMES;
        (!self.open.is_empty()).then_some(if self.is_urgent || has_room { 0 } else { self.hold_until_ns })
    }

    /// The frame of all waiting records, due or not.
    pub fn take(&mut self, now_ns: u64) -> Option<Bytes> {
        if self.open.is_empty() {
            return None;
        }
        self.unacknowledged.extend(mem::take(&mut self.last_entry));
        if self.unacknowledged.len() > WINDOW_FRAMES {
            self.unacknowledged.pop_front();
        }
        (self.is_urgent, self.hold_until_ns) = (false, now_ns + HOLD_NS);
        self.typical_bytes = self.open.len().max(self.typical_bytes - self.typical_bytes / 16);
        frame::seal(&mut self.open, Kind::Records as u16, 0, 0);
        Some(self.open.split().freeze())
    }
}

#[cfg(test)]
pub(crate) mod tests;
