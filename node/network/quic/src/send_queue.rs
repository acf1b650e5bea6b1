//! The datagrams that a turn has built, for all connections. One system call sends them.

use crate::limits::SEND_BATCH;
use evenkeel_driver::{EcnCodepoint, Transmit, UdpSocket};
use std::collections::VecDeque;

#[derive(Default)]
pub struct SendQueue {
    queued: VecDeque<(quinn_proto::Transmit, Vec<u8>)>,
    free: Vec<Vec<u8>>,
    is_blocked: bool,
}

impl SendQueue {
    /// Whether the socket's buffer was full at the last flush. Nothing may be queued then.
    pub fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Queues what `build` writes to an empty buffer, and flushes a full batch. Returns whether there was anything.
    pub fn push(
        &mut self,
        socket: &UdpSocket,
        build: impl FnOnce(&mut Vec<u8>) -> Option<quinn_proto::Transmit>,
    ) -> bool {
        assert!(!self.is_blocked, "a blocked queue does not grow");
        let mut buffer = self.free.pop().unwrap_or_default();
        buffer.clear();
        let Some(transmit) = build(&mut buffer) else {
            self.free.push(buffer);
            return false;
        };
        self.queued.push_back((transmit, buffer));
        if self.queued.len() == SEND_BATCH {
            self.flush(socket);
        }
        true
    }

    /// Like [`push`](Self::push), for another socket than that of the queue. If its buffer is full, the datagrams are lost.
    pub fn send_now(
        &mut self,
        socket: &UdpSocket,
        build: impl FnOnce(&mut Vec<u8>) -> Option<quinn_proto::Transmit>,
    ) -> bool {
        let mut buffer = self.free.pop().unwrap_or_default();
        buffer.clear();
        let sent = build(&mut buffer).map(|transmit| socket.try_send(&udp_transmit(&transmit, &buffer)));
        self.free.push(buffer);
        sent.is_some()
    }

    /// Sends as much as the socket takes.
    pub fn flush(&mut self, socket: &UdpSocket) {
        let sent =
            socket.try_send_all(self.queued.iter().map(|(transmit, buffer)| udp_transmit(transmit, buffer)));
        self.free.extend(self.queued.drain(..sent).map(|(_, buffer)| buffer));
        self.is_blocked = !self.queued.is_empty();
    }
}

pub fn udp_transmit<'a>(transmit: &quinn_proto::Transmit, buffer: &'a [u8]) -> Transmit<'a> {
    Transmit {
        destination: transmit.destination,
        ecn: transmit.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8)),
        contents: &buffer[..transmit.size],
        segment_size: transmit.segment_size,
        src_ip: transmit.src_ip,
    }
}
