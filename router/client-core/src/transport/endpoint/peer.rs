//! The endpoint task's side of a connection: quinn's state machine and the frame buffers of its streams.

use super::frames::drain_into;
use super::handle::{Lane, SharedConnection};
use crate::tls;
use crate::transport::pending::WakeList;
use bytes::{Bytes, BytesMut};
use evenkeel_trust::Fingerprint;
use evenkeel_wire::{Frame, FrameDecoder, FrameError, SendBuffer, frame};
use quinn_proto::{Connection, Dir, Event, ReadError, StreamEvent, StreamId, VarInt, WriteError};
use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The label of the TLS exporter (RFC 8446, section 7.5) that gives a connection its nonce.
const NONCE_LABEL: &[u8] = b"EXPORTER-evenkeel-session";

/// Why the client closes a connection. The codes are the same as the nodes'.
#[derive(Clone, Copy)]
pub(super) enum Close {
    Shutdown = 0,
    Malformed = 1,
    Unwanted = 2,
}

/// The task's state for one connection.
pub(super) struct Peer {
    pub(super) quic: Connection,
    pub(super) line: Arc<SharedConnection>,
    pub(super) is_scheduled: bool,
    streams: [Stream; Lane::ALL.len()],
    /// Where inline requests are encoded.
    inline: SendBuffer,
}

/// The QUIC stream of a lane.
#[derive(Default)]
struct Stream {
    /// Set after the handshake.
    id: Option<StreamId>,
    /// Unwritten frames; the first may be partly written.
    unwritten: VecDeque<Bytes>,
    decoder: FrameDecoder,
}

/// Scratch buffers for responses, shared by all connections.
#[derive(Default)]
pub(super) struct Responses {
    frames: Vec<Frame>,
    wakes: WakeList,
}

/// Why a lane failed.
#[derive(Debug, thiserror::Error)]
enum LaneError {
    #[error("the node accepts no QUIC streams")]
    NotAllowed,
    #[error("the node closed a QUIC stream")]
    Ended,
    #[error(transparent)]
    Malformed(#[from] FrameError),
}

impl Peer {
    pub(super) fn new(quic: Connection, line: Arc<SharedConnection>) -> Peer {
        Peer { quic, line, is_scheduled: false, streams: Default::default(), inline: SendBuffer::default() }
    }

    /// Takes the frames that requests have queued.
    pub(super) fn take_frames(&mut self) {
        self.line.take_frames(self.streams.each_mut().map(|stream| &mut stream.unwritten));
    }

    /// Queues the frame of an inline request on the small lane.
    pub(super) fn queue_inline(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        self.inline.append(encode);
        drain_into(&mut self.inline, &mut self.streams[Lane::Small as usize].unwritten);
    }

    /// Closes the connection and sends the peer the reason.
    pub(super) fn close(&mut self, now: Instant, code: Close, reason: &(impl Display + ?Sized)) {
        let text = if matches!(code, Close::Malformed) { reason.to_string() } else { String::new() };
        self.quic.close(now, VarInt::from_u32(code as u32), text.into());
        self.line.end(reason);
    }

    /// Delivers received responses and writes queued frames.
    pub(super) fn exchange(&mut self, now: Instant, answers: &mut Responses) {
        match self.handle_events(answers).and_then(|()| self.write()) {
            Ok(()) => {}
            Err(malformed @ LaneError::Malformed(_)) => {
                self.line.counters.malformed_frames.add(1);
                self.close(now, Close::Malformed, &malformed);
            }
            Err(broken) => self.close(now, Close::Unwanted, &broken),
        }
    }

    fn handle_events(&mut self, answers: &mut Responses) -> Result<(), LaneError> {
        while let Some(event) = self.quic.poll() {
            match event {
                _ if self.line.pending.is_lost() => {}
                Event::Connected => self.open_lanes()?,
                Event::Stream(StreamEvent::Readable { id }) => self.read_responses(id, answers)?,
                Event::ConnectionLost { reason } => drop(self.line.end(&tls::reason(&reason))),
                // Unwritten frames are retried every turn, so writable events are not needed.
                _ => {}
            }
        }
        Ok(())
    }

    fn open_lanes(&mut self) -> Result<(), LaneError> {
        for stream in &mut self.streams {
            stream.id = Some(self.quic.streams().open(Dir::Bi).ok_or(LaneError::NotAllowed)?);
        }
        if let Some(key) = Fingerprint::of_peer(self.quic.crypto_session().peer_identity().as_deref()) {
            self.line.key.get_or_init(|| key);
        }
        let mut nonce = [0; 16];
        if self.quic.crypto_session().export_keying_material(&mut nonce, NONCE_LABEL, &[]).is_ok() {
            self.line.nonce.get_or_init(|| u128::from_le_bytes(nonce));
        }
        self.line.is_established.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn read_responses(&mut self, id: StreamId, answers: &mut Responses) -> Result<(), LaneError> {
        // Frames before an error are intact and still delivered.
        let read = self.read(id, &mut answers.frames);
        let late = self.line.pending.answer(answers.frames.drain(..), &mut answers.wakes);
        if late > 0 {
            self.line.counters.late_answers.add(late);
        }
        read
    }

    fn read(&mut self, id: StreamId, frames: &mut Vec<Frame>) -> Result<(), LaneError> {
        let Some(stream) = self.streams.iter_mut().find(|stream| stream.id == Some(id)) else {
            return Ok(());
        };
        let mut receiving = self.quic.recv_stream(id);
        // Dropping these grants the node flow-control credit.
        let mut chunks = receiving.read(true).map_err(|_| LaneError::Ended)?;
        loop {
            match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => cut(&mut stream.decoder, chunk.bytes, frames)?,
                Err(ReadError::Blocked) => return Ok(()),
                Ok(None) | Err(ReadError::Reset(_)) => return Err(LaneError::Ended),
            }
        }
    }

    fn write(&mut self) -> Result<(), LaneError> {
        for (lane, Stream { id, unwritten, .. }) in Lane::ALL.into_iter().zip(&mut self.streams) {
            let Some(id) = id.filter(|_| !unwritten.is_empty()) else { continue };
            // Write again after a partial write: being blocked makes the stream request credit from the node.
            while !unwritten.is_empty() {
                match self.quic.send_stream(id).write_chunks(unwritten.make_contiguous()) {
                    Ok(written) => drop(unwritten.drain(..written.chunks)),
                    Err(WriteError::Blocked) => break,
                    Err(WriteError::Stopped(_) | WriteError::ClosedStream) => return Err(LaneError::Ended),
                }
            }
            self.line.set_blocked(lane, !unwritten.is_empty());
        }
        Ok(())
    }
}

fn cut(decoder: &mut FrameDecoder, chunk: Bytes, frames: &mut Vec<Frame>) -> Result<(), FrameError> {
    let mut opened = Ok(());
    decoder.push(chunk, |bytes| match (frame::open(bytes), &opened) {
        (Ok(frame), Ok(())) => frames.push(frame),
        (Err(error), Ok(())) => opened = Err(error),
        (_, Err(_)) => {}
    })?;
    opened
}
