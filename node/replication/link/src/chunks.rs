//! Large messages travel in chunks, so that other groups' messages can go between them.
//!
//! Chunk bytes in flight are limited, and the receiver acknowledges them.

use crate::message::{ArchivedChunk, CHUNK_BYTES, Chunk};
use bytes::{Bytes, BytesMut};
use evenkeel_wire::frame_decoder::FRAME_RESERVED_BYTES_MAX;
use evenkeel_wire::{BODY_BYTES_MAX, Frame, FrameHeader, Kind, encode};
use std::collections::BTreeMap;
use std::ops::Range;

/// Large messages chunked concurrently per link.
pub(crate) const CHUNKED_MESSAGES_MAX: usize = 8;
/// Maximum unacknowledged chunk bytes on a short path. This bounds what a later message waits behind.
pub(crate) const CHUNKS_IN_FLIGHT_BYTES_MAX: u64 = 256 * 1024;

const _: () = assert!(CHUNKS_IN_FLIGHT_BYTES_MAX as usize >= 4 * CHUNK_BYTES);

/// Counts the chunks that one link has sent.
#[derive(Default)]
pub struct ChunkWindow {
    path_bytes: u64,
    sequence: u64,
    sent_bytes: u64,
    acked_bytes: u64,
}

/// Reassembles the chunks of one link.
#[derive(Default)]
pub struct Incoming {
    partial: BTreeMap<u64, BytesMut>,
    acked_bytes: u64,
    /// The byte count last acknowledged.
    last_ack_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("chunk of message {message} at offset {offset} of {body_bytes} bytes is out of order")]
pub struct OutOfOrderChunk {
    pub message: u64,
    /// The chunk's claimed offset.
    pub offset: u32,
    /// How long the message claims to be.
    pub body_bytes: u32,
}

impl ChunkWindow {
    /// Records the receiver's cumulative acknowledgement. `path_bytes` is the congestion window of a long path, or 0.
    pub fn ack(&mut self, bytes: u64, path_bytes: u64) {
        self.acked_bytes = self.acked_bytes.max(bytes.min(self.sent_bytes));
        self.path_bytes = path_bytes;
    }

    pub(crate) fn is_open(&self) -> bool {
        self.sent_bytes - self.acked_bytes < self.path_bytes.max(CHUNKS_IN_FLIGHT_BYTES_MAX)
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// The frame with this part of a message's body.
    pub(crate) fn encode(&mut self, message: u64, body: &[u8], part: Range<usize>) -> Bytes {
        let small = |bytes: usize| u32::try_from(bytes).expect("bodies are smaller than 4 GiB");
        self.sent_bytes += part.len() as u64;
        let body_bytes = small(body.len());
        let offset = small(part.start);
        encode(&Chunk { message, body_bytes, offset, part: &body[part] }, 0, 0)
    }
}

impl Incoming {
    /// Adds a chunk. Returns the message as a frame once it is complete.
    ///
    /// # Errors
    /// If the sender violates the chunking protocol; the link must then be closed.
    pub fn push(&mut self, chunk: &ArchivedChunk<'_>) -> Result<Option<Frame>, OutOfOrderChunk> {
        let message = u64::from(chunk.message);
        let offset = u32::from(chunk.offset);
        let body_bytes = u32::from(chunk.body_bytes);
        let part = &*chunk.part;
        let whole = body_bytes as usize;
        let begun = self.partial.get(&message).map_or(0, |partial| partial.len());
        let is_new = !self.partial.contains_key(&message);
        let fits = whole <= BODY_BYTES_MAX && !part.is_empty() && part.len() <= whole.saturating_sub(begun);
        if begun != offset as usize || !fits || is_new && self.partial.len() >= CHUNKED_MESSAGES_MAX {
            return Err(OutOfOrderChunk { message, offset, body_bytes });
        }
        self.acked_bytes += part.len() as u64;
        let partial = self
            .partial
            .entry(message)
            .or_insert_with(|| BytesMut::with_capacity(whole.min(FRAME_RESERVED_BYTES_MAX)));
        partial.extend_from_slice(part);
        if partial.len() < whole {
            return Ok(None);
        }
        let body = self.partial.remove(&message).unwrap_or_default().freeze();
        // Each chunk's frame was checksummed, so the reassembled one needs no checksum.
        let header =
            FrameHeader { kind: Kind::Group as u16, request_id: 0, timeout_us: 0, body_bytes, checksum: 0 };
        Ok(Some(Frame { header, body }))
    }

    /// The cumulative chunk bytes received, if an acknowledgement is due.
    pub fn due_ack(&mut self) -> Option<u64> {
        if self.acked_bytes - self.last_ack_bytes < CHUNKS_IN_FLIGHT_BYTES_MAX / 4 {
            return None;
        }
        self.last_ack_bytes = self.acked_bytes;
        Some(self.acked_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_wire::decode;
    use evenkeel_wire::frame::open;

    #[test]
    fn out_of_order_chunks_are_rejected() {
        let cases = [
            ("not at the beginning", vec![(1, 100, 5, 10)]),
            ("a hole", vec![(1, 100, 0, 10), (1, 100, 20, 10)]),
            ("a repetition", vec![(1, 100, 0, 10), (1, 100, 0, 10)]),
            ("more than announced", vec![(1, 15, 0, 10), (1, 15, 10, 10)]),
            ("nothing", vec![(1, 100, 0, 0)]),
            ("too large", vec![(1, u32::MAX, 0, 10)]),
            (
                "too many at once",
                (0..=CHUNKED_MESSAGES_MAX as u64).map(|message| (message, 100, 0, 10)).collect(),
            ),
        ];
        for (name, parts) in cases {
            let mut incoming = Incoming::default();
            let last = parts.len() - 1;
            for (at, (message, body_bytes, offset, bytes)) in parts.into_iter().enumerate() {
                let part = vec![7; bytes];
                let chunk = Chunk { message, body_bytes, offset, part: &part };
                let frame = open(encode(&chunk, 0, 0)).unwrap();
                let ack = incoming.push(decode::<Chunk>(&frame).unwrap());
                assert_eq!(ack.is_err(), at == last, "{name}, part {at}");
            }
        }
    }
}
