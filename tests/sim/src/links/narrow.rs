//! One direction of a link with a fixed bandwidth, behind the production scheduler.
//!
//! Slices need a reliable stream, so they are joined again before their frame enters the lossy network.

use crate::replicas::transport::open_frame;
use bytes::Bytes;
use evenkeel_link::Scheduler;
use evenkeel_link::chunks::Incoming;
use evenkeel_link::message::Chunk;
use evenkeel_wire::{Frame, FrameDecoder, decode};

#[derive(Default)]
pub struct NarrowLink {
    pub scheduler: Scheduler,
    /// When the last byte so far has left.
    pub idle_ns: u64,
    chunks: Incoming,
    bulk: FrameDecoder,
}

impl NarrowLink {
    /// Puts bytes on the wire, and returns how long from now they take to leave.
    pub fn occupy(&mut self, bytes: usize, now_ns: u64) -> u64 {
        let cost_ns = bytes as u64 * 1_000_000_000 / self.scheduler.bytes_per_second as u64;
        self.idle_ns = self.idle_ns.max(now_ns) + cost_ns;
        self.scheduler.is_blocked = true;
        self.idle_ns - now_ns
    }

    /// The frame that a chunk completes.
    pub fn join_chunk(&mut self, bytes: Bytes) -> Option<Frame> {
        self.scheduler.window.ack(u64::MAX, 0);
        let frame = open_frame(bytes);
        self.chunks.push(decode::<Chunk>(&frame).expect("it is a chunk")).expect("chunks leave in order")
    }

    /// The frame that a slice of the bulk lane completes.
    pub fn join_bulk(&mut self, bytes: Bytes) -> Option<Frame> {
        let mut whole = None;
        self.bulk.push(bytes, |frame| whole = Some(open_frame(frame))).expect("slices leave in order");
        whole
    }
}
