//! Encodes entries once for both followers: the second gets the first's frame with only the receiver id changed.
//!
//! The preceding entry and the last entry's chained checksum identify such a message, so a repeat is recognised before
//! its entries are assembled again.

use super::limits::REPEATED_BYTES_MAX;
use super::message::ArchivedGroup;
use bytes::{Bytes, BytesMut};
use evenkeel_model::{Generation, PartitionId};
use evenkeel_partition::{Body, GroupMessage};
use evenkeel_paxos::{MemberId, Message};
use evenkeel_wire::{HEADER_BYTES, Kind, SendBuffer, frame};
use std::mem::offset_of;

/// Offset of the receiver id from the end of a frame, where the rkyv root is.
const RECEIVER_FROM_END: usize =
    size_of::<ArchivedGroup<'static>>() - offset_of!(ArchivedGroup<'static>, head.to);

/// The last frame with entries, and its cache key.
#[derive(Default)]
pub struct FrameCache(Option<(FrameKey, Bytes)>);

/// Identifies a message with entries, regardless of receiver.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FrameKey {
    partition: PartitionId,
    generation: Generation,
    from: MemberId,
    message: Message,
    end: u128,
}

impl FrameKey {
    fn of(message: &GroupMessage) -> Option<FrameKey> {
        let GroupMessage { partition, generation, from, .. } = *message;
        let Body::Consensus { message, end, .. } = message.body else { return None };
        Some(FrameKey { partition, generation, from, message, end })
    }
}

impl FrameCache {
    /// Keeps the frame of a message with entries for the next follower.
    pub fn insert(&mut self, message: &GroupMessage, frame: Bytes) {
        if frame.len() <= REPEATED_BYTES_MAX {
            self.0 = FrameKey::of(message).map(|key| (key, frame));
        }
    }

    /// The frame sent to another follower, for a message given without its entries.
    pub fn find(&self, outline: &GroupMessage) -> Option<Bytes> {
        let (key, frame) = self.0.as_ref()?;
        (FrameKey::of(outline)? == *key).then(|| frame.clone())
    }
}

/// Appends a copy of a frame, addressed to another member.
pub fn append_readdressed(buffer: &mut BytesMut, original: &[u8], to: MemberId) {
    let start = buffer.len();
    buffer.extend_from_slice(original);
    let at = buffer.len() - RECEIVER_FROM_END;
    buffer[at..at + size_of::<MemberId>()].copy_from_slice(&to.0.to_le_bytes());
    frame::seal(&mut buffer[start..], Kind::Group as u16, 0, 0);
}

/// Queues the same bytes, but shares everything between the header and the root with the original.
pub fn share_readdressed(outgoing: &mut SendBuffer, original: &Bytes, to: MemberId) {
    let mut root = *original.last_chunk::<RECEIVER_FROM_END>().expect("a frame ends with its root");
    root[..size_of::<MemberId>()].copy_from_slice(&to.0.to_le_bytes());
    let shared = original.slice(HEADER_BYTES..original.len() - root.len());
    let header = frame::header_of_parts(&[&shared, &root], Kind::Group as u16);
    outgoing.append(|buffer| buffer.extend_from_slice(&header));
    outgoing.push(shared);
    outgoing.append(|buffer| buffer.extend_from_slice(&root));
}
