//! Splits large messages into chunks to avoid head-of-line blocking.
//!
//! Chunks of different groups are sent round-robin. Messages of one group stay in order, so they queue behind its large
//! one. Chunk bytes in flight are limited, and the receiver acknowledges them. The queue is bounded and drops on
//! overflow: consensus retransmits.
//!
//! This module knows no sockets, and sees only a message's group and bytes.

use super::limits::{CHUNKED_MESSAGES_MAX, CHUNKS_IN_FLIGHT_BYTES_MAX, LONG_PATH_BYTES_MAX, QUEUE_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use evenkeel_link::message::{ArchivedChunk, CHUNK_BYTES, Chunk};
use evenkeel_model::PartitionId;
use evenkeel_wire::frame_decoder::FRAME_RESERVED_BYTES_MAX;
use evenkeel_wire::{BODY_BYTES_MAX, Frame, FrameHeader, HEADER_BYTES, Kind, encode};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

/// The send queue of one link.
#[derive(Default)]
pub struct Outgoing {
    /// Large messages in round-robin order. Only the first few are active.
    chunked: VecDeque<ChunkedMessage>,
    queued_bytes: usize,
    /// The congestion window of a long path, or 0.
    pub path_bytes: u64,
    sequence: u64,
    sent_bytes: u64,
    acked_bytes: u64,
}

/// A message being sent in chunks, and its group's later messages.
struct ChunkedMessage {
    group: PartitionId,
    number: u64,
    body: Bytes,
    offset: usize,
    behind: VecDeque<Bytes>,
}

impl ChunkedMessage {
    /// Whether a large frame equals this unfinished message or one behind it.
    fn is_duplicate(&self, frame: &Bytes) -> bool {
        let is_current = || self.offset < self.body.len() && self.body == frame[HEADER_BYTES..];
        frame.len() > HEADER_BYTES + CHUNK_BYTES && (is_current() || self.behind.contains(frame))
    }
}

/// Reassembles the chunks of one link.
#[derive(Default)]
pub struct Incoming {
    partial: FxHashMap<u64, BytesMut>,
    acked_bytes: u64,
    /// The byte count last acknowledged.
    last_ack_bytes: u64,
}

/// An out-of-order chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("chunk of message {message} at offset {offset} of {body_bytes} bytes is out of order")]
pub struct OutOfOrderChunk {
    /// Which message.
    pub message: u64,
    /// The chunk's claimed offset.
    pub offset: u32,
    /// How long the message claims to be.
    pub body_bytes: u32,
}

impl Outgoing {
    /// Whether a group's frame of this size needs no chunks and waits behind none.
    pub fn is_immediate(&self, group: PartitionId, frame_bytes: usize) -> bool {
        frame_bytes <= HEADER_BYTES + CHUNK_BYTES && self.chunked.iter().all(|large| large.group != group)
    }

    /// Submits a group's frame. Returns it if it can be sent immediately.
    pub fn offer(&mut self, group: PartitionId, frame: Bytes) -> Option<Bytes> {
        if self.is_immediate(group, frame.len()) {
            return Some(frame);
        }
        if self.queued_bytes + frame.len() > QUEUE_BYTES_MAX {
            return None;
        }
        let large = self.chunked.iter_mut().find(|large| large.group == group);
        // On a slow link, retransmissions of a message that is still queued would displace all new ones.
        if large.as_ref().is_some_and(|large| large.is_duplicate(&frame)) {
            return None;
        }
        self.queued_bytes += frame.len();
        match large {
            Some(large) => large.behind.push_back(frame),
            None => self.begin(group, frame, VecDeque::new()),
        }
        None
    }

    fn begin(&mut self, group: PartitionId, frame: Bytes, behind: VecDeque<Bytes>) {
        self.sequence += 1;
        let body = frame.slice(HEADER_BYTES..);
        self.chunked.push_back(ChunkedMessage { group, number: self.sequence, body, offset: 0, behind });
    }

    /// The next frame to send, if flow control allows.
    pub fn next(&mut self) -> Option<Bytes> {
        let large = self.chunked.front_mut()?;
        if large.offset == large.body.len() {
            return self.next_in_group();
        }
        if self.sent_bytes - self.acked_bytes
            >= self.path_bytes.clamp(CHUNKS_IN_FLIGHT_BYTES_MAX, LONG_PATH_BYTES_MAX)
        {
            return None;
        }
        let end = large.body.len().min(large.offset + CHUNK_BYTES);
        let part = &large.body[large.offset..end];
        let small = |bytes: usize| u32::try_from(bytes).expect("bodies are smaller than 4 GiB");
        let chunk = Chunk {
            message: large.number,
            body_bytes: small(large.body.len()),
            offset: small(large.offset),
            part,
        };
        let frame = encode(&chunk, 0, 0);
        self.sent_bytes += part.len() as u64;
        large.offset = end;
        if end == large.body.len() {
            self.queued_bytes -= HEADER_BYTES + end;
            if large.behind.is_empty() {
                self.chunked.pop_front();
                return Some(frame);
            }
        }
        // The first few take turns; the others begin when one of these has ended.
        let turn = self.chunked.pop_front().expect("looked at above");
        let at = self.chunked.len().min(CHUNKED_MESSAGES_MAX - 1);
        self.chunked.insert(at, turn);
        Some(frame)
    }

    /// The next message of the group whose large message, the first in the queue, is complete.
    fn next_in_group(&mut self) -> Option<Bytes> {
        let large = self.chunked.front_mut()?;
        let frame = large.behind.pop_front().expect("what has nothing behind it is gone");
        if frame.len() > HEADER_BYTES + CHUNK_BYTES {
            let ChunkedMessage { group, behind, .. } = self.chunked.pop_front().expect("looked at above");
            self.begin(group, frame, behind);
            return self.next();
        }
        self.queued_bytes -= frame.len();
        if large.behind.is_empty() {
            self.chunked.pop_front();
        }
        Some(frame)
    }

    /// Records the receiver's cumulative acknowledgement of chunk bytes.
    pub fn ack(&mut self, bytes: u64) {
        self.acked_bytes = self.acked_bytes.max(bytes.min(self.sent_bytes));
    }
}

impl Incoming {
    /// Adds a chunk. Returns the message as a frame once it is complete.
    ///
    /// # Errors
    /// If the sender violates the chunking protocol; the link must then be closed.
    pub fn push(&mut self, chunk: &ArchivedChunk<'_>) -> Result<Option<Frame>, OutOfOrderChunk> {
        let (message, offset) = (u64::from(chunk.message), u32::from(chunk.offset));
        let body_bytes = u32::from(chunk.body_bytes);
        let (part, whole) = (&*chunk.part, body_bytes as usize);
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
    use evenkeel_wire::frame::{open, seal};

    fn frame(byte: u8, body_bytes: usize) -> Bytes {
        let mut frame = vec![byte; HEADER_BYTES + body_bytes];
        seal(&mut frame, Kind::Group as u16, 0, 0);
        frame.into()
    }

    fn chunk(frame: Bytes) -> (u64, usize, Frame) {
        let frame = open(frame).unwrap();
        let chunk = decode::<Chunk>(&frame).unwrap();
        (chunk.message.into(), chunk.part.len(), frame.clone())
    }

    fn group(id: u64) -> PartitionId {
        PartitionId(id)
    }

    #[test]
    fn small_messages_leave_at_once_and_large_ones_take_turns() {
        let mut outgoing = Outgoing::default();
        assert!(outgoing.offer(group(1), frame(1, CHUNK_BYTES)).is_some());
        assert!(outgoing.next().is_none());
        assert!(outgoing.offer(group(1), frame(2, 2 * CHUNK_BYTES + 1)).is_none());
        assert!(outgoing.offer(group(2), frame(3, 2 * CHUNK_BYTES)).is_none());
        assert!(outgoing.offer(group(3), frame(4, 1)).is_some(), "others do not wait");
        let sent = std::iter::from_fn(|| {
            outgoing.ack(u64::MAX);
            outgoing.next()
        });
        let sent: Vec<_> = sent.map(chunk).collect();
        let sent: Vec<_> = sent.iter().map(|(message, bytes, _)| (*message, *bytes)).collect();
        let full = CHUNK_BYTES;
        assert_eq!(sent, [(1, full), (2, full), (1, full), (2, full), (1, 1)]);
        assert_eq!(outgoing.queued_bytes, 0);
    }

    #[test]
    fn messages_of_one_group_keep_their_order() {
        let mut outgoing = Outgoing::default();
        assert!(outgoing.offer(group(1), frame(1, CHUNK_BYTES + 1)).is_none());
        assert!(outgoing.offer(group(1), frame(2, 5)).is_none(), "it waits behind the large one");
        assert!(outgoing.offer(group(1), frame(3, CHUNK_BYTES + 2)).is_none());
        assert!(outgoing.offer(group(1), frame(4, 6)).is_none());
        let bytes: Vec<usize> = std::iter::from_fn(|| outgoing.next())
            .map(|frame| match open(frame.clone()).unwrap() {
                small if small.header.kind == Kind::Group as u16 => small.body.len(),
                _ => chunk(frame).1,
            })
            .collect();
        assert_eq!(bytes, [CHUNK_BYTES, 1, 5, CHUNK_BYTES, 2, 6]);
        assert_eq!(outgoing.queued_bytes, 0);
        assert!(outgoing.offer(group(1), frame(5, 7)).is_some());
    }

    #[test]
    fn a_retransmission_is_dropped_only_while_the_original_is_queued() {
        let mut outgoing = Outgoing::default();
        for _ in 0..2 {
            for byte in [1, 2, 1, 2] {
                outgoing.offer(group(1), frame(byte, CHUNK_BYTES + 1));
            }
            assert_eq!(std::iter::from_fn(|| outgoing.next()).count(), 4, "two messages of two chunks");
            assert_eq!(outgoing.queued_bytes, 0);
            outgoing.ack(u64::MAX);
        }
    }

    #[test]
    fn chunked_messages_are_reassembled() {
        let (mut outgoing, mut incoming) = (Outgoing::default(), Incoming::default());
        let bodies = [70_000, CHUNK_BYTES + 1, 300_000, 1_000_000, 90_000];
        for (id, bytes) in bodies.into_iter().enumerate() {
            assert!(outgoing.offer(group(id as u64), frame(id as u8, bytes)).is_none());
        }
        let mut arrived = Vec::new();
        loop {
            let Some(next) = outgoing.next() else { break };
            let (_, _, frame) = chunk(next);
            let whole = incoming.push(decode::<Chunk>(&frame).unwrap()).unwrap();
            arrived.extend(whole.map(|whole| (whole.body[0], whole.body.len())));
            if let Some(bytes) = incoming.due_ack() {
                outgoing.ack(bytes);
            }
        }
        arrived.sort_unstable();
        let expected: Vec<_> = bodies.into_iter().enumerate().map(|(id, bytes)| (id as u8, bytes)).collect();
        assert_eq!(arrived, expected);
        assert!(incoming.partial.is_empty() && outgoing.queued_bytes == 0);
    }

    #[test]
    fn unacknowledged_chunks_stay_within_the_window() {
        let mut outgoing = Outgoing::default();
        outgoing.offer(group(1), frame(1, 4 * CHUNKS_IN_FLIGHT_BYTES_MAX as usize));
        let sent = std::iter::from_fn(|| outgoing.next()).count();
        assert_eq!(sent * CHUNK_BYTES, CHUNKS_IN_FLIGHT_BYTES_MAX as usize);
        outgoing.ack(CHUNK_BYTES as u64);
        assert!(outgoing.next().is_some() && outgoing.next().is_none());
        outgoing.ack(u64::MAX);
        assert!(outgoing.next().is_some(), "a receiver that claims too much gets no more than the window");
    }

    #[test]
    fn a_full_queue_drops_new_messages_and_stays_bounded() {
        let mut outgoing = Outgoing::default();
        for id in 0..64 {
            outgoing.offer(group(id), frame(1, 1 << 20));
            assert!(outgoing.queued_bytes <= QUEUE_BYTES_MAX);
        }
        assert!(outgoing.chunked.len() < 64);
        assert!(outgoing.offer(group(99), frame(2, 10)).is_some(), "small messages are not in the queue");
    }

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
