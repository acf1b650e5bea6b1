//! Encodes entries once for both followers: the second gets a copy of the first's frame with only the receiver id
//! changed.
//!
//! The preceding entry and the last entry's chained checksum identify such a message, so a repeat is recognised before
//! its entries are assembled again.

use super::codec::encode_group;
use super::limits::REPEATED_BYTES_MAX;
use super::message::ArchivedGroup;
use bytes::Bytes;
use evenkeel_model::{Generation, PartitionId};
use evenkeel_partition::{Body, GroupMessage};
use evenkeel_paxos::{MemberId, Message};
use evenkeel_wire::{Kind, frame};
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
    /// Encodes a message. A frame with entries is cached for the next follower.
    pub fn encode(&mut self, message: &GroupMessage) -> Bytes {
        let frame = encode_group(message);
        let has_entries = matches!(&message.body, Body::Consensus { entries, .. } if !entries.is_empty());
        if has_entries && frame.len() <= REPEATED_BYTES_MAX {
            self.0 = FrameKey::of(message).map(|said| (said, frame.clone()));
        }
        frame
    }

    /// The full frame for a message given without its entries, if they are cached.
    pub fn find(&self, outline: &GroupMessage) -> Option<Bytes> {
        let (said, frame) = self.0.as_ref()?;
        if FrameKey::of(outline)? != *said {
            return None;
        }
        let mut bytes = frame.to_vec();
        let at = bytes.len() - RECEIVER_FROM_END;
        bytes[at..at + size_of::<MemberId>()].copy_from_slice(&outline.to.0.to_le_bytes());
        frame::seal(&mut bytes, Kind::Group as u16, 0, 0);
        Some(bytes.into())
    }
}
