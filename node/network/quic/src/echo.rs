//! A handler that answers every frame at once. It shows the lowest latency that can be measured through
//! QUIC.

use crate::{
    connection::{Connection, ConnectionId, Lane},
    endpoint::Handler,
};
use bytes::BytesMut;
use evenkeel_wire::frame::{self, Frame, HEADER_BYTES};

/// Answers each frame with one of the same kind and request id and a body of fixed size.
#[derive(Clone, Copy, Debug)]
pub struct EchoHandler {
    /// Bytes of every answer's body.
    pub body_bytes: usize,
}

impl Handler for EchoHandler {
    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        for Frame { header, .. } in frames {
            let append = |buffer: &mut BytesMut| {
                let start = buffer.len();
                buffer.resize(start + HEADER_BYTES + self.body_bytes, 0);
                frame::seal(&mut buffer[start..], header.kind, header.request_id, 0);
            };
            // If the lane has closed, the response is no longer needed.
            let _ = lane.encode(|outgoing| outgoing.append(append));
        }
        lane.flush();
    }

    fn opened(&self, _: &Connection) {}

    fn closed(&self, _: ConnectionId) {}
}
