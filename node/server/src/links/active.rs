//! A link that is up: puts messages on its lanes, and reads the peer's frames.

use super::limits::{BUFFER_TIME, LANE_BYTES_MAX};
use bytes::Bytes;
use evenkeel_driver::CoreRuntime;
use evenkeel_host::Runtime;
use evenkeel_link::chunks::Incoming;
use evenkeel_link::message::{Chunk, ChunksTaken};
use evenkeel_link::{Batcher, Offer, Part, Scheduler, decode_frame, encode_group, encode_support};
use evenkeel_model::TableId;
use evenkeel_partition::{CoreMessage, GroupMessage};
use evenkeel_paxos::Support;
use evenkeel_quic::{Closed, Connection, Lane};
use evenkeel_wire::{Frame, Kind, decode, encode};
use std::cell::Cell;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

/// Errors of a closed connection are ignored: the link reconnects, and consensus retransmits.
pub struct ActiveLink {
    pub connection: Connection,
    runtime: CoreRuntime,
    counts: Rc<LinkCounts>,
    lane: Lane,
    bulk: Lane,
    batcher: Batcher,
    /// When the timer for waiting records fires, or last fired.
    timer_ns: u64,
    pub scheduler: Scheduler,
    incoming: Incoming,
    /// Whether anything has arrived since `input_ns`, which only heartbeats update.
    has_input: bool,
    input_ns: u64,
}

impl ActiveLink {
    pub fn new(runtime: CoreRuntime, counts: Rc<LinkCounts>, lane: Lane) -> Result<Self, Closed> {
        let connection = lane.connection();
        let bulk = connection.open_lane()?;
        let mut scheduler = Scheduler::default();
        scheduler.bytes_per_second = connection.limit_buffering(BUFFER_TIME);
        Ok(ActiveLink {
            connection,
            runtime,
            counts,
            lane,
            bulk,
            batcher: Batcher::default(),
            timer_ns: 0,
            scheduler,
            incoming: Incoming::default(),
            has_input: false,
            input_ns: runtime.now_ns(),
        })
    }

    /// How long nothing has arrived, to within the interval between calls.
    pub fn silence(&mut self, now_ns: u64) -> Duration {
        if std::mem::take(&mut self.has_input) {
            self.input_ns = now_ns;
        }
        Duration::from_nanos(now_ns.saturating_sub(self.input_ns))
    }

    /// Decodes the messages that a frame completes.
    pub fn read(&mut self, mut frame: Frame, messages: &mut Vec<CoreMessage>) -> Result<(), Box<dyn Error>> {
        self.has_input = true;
        if frame.header.kind == Kind::ChunksTaken as u16 {
            let path_bytes = self.connection.long_path().map_or(0, |path| path.window_bytes);
            self.scheduler.window.ack(decode::<ChunksTaken>(&frame)?.bytes.into(), path_bytes);
            self.connection.request_flush();
            return Ok(());
        }
        if frame.header.kind == Kind::Chunk as u16 {
            let complete = self.incoming.push(decode::<Chunk>(&frame)?)?;
            if let Some(bytes) = self.incoming.due_ack() {
                let _ = self.lane.send(encode(&ChunksTaken { bytes }, 0, 0));
            }
            let Some(complete) = complete else { return Ok(()) };
            frame = complete;
        }
        decode_frame(&frame, messages)?;
        add(&self.counts.received);
        for message in messages {
            if let CoreMessage::Group(message) = message {
                self.batcher.observe(message);
            }
        }
        if self.batcher.due_ns().is_some() {
            self.connection.request_flush();
        }
        Ok(())
    }

    pub fn send_support(&mut self, support: &Support, chosen: Vec<GroupMessage>) {
        let bytes_max = self.connection.datagram_bytes_max().unwrap_or(0);
        let (frame, rest) = encode_support(support, chosen, bytes_max);
        add(&self.counts.sent);
        let _ = if frame.len() <= bytes_max {
            self.connection.send_datagram(frame)
        } else {
            self.lane.send(frame)
        };
        // Like those in the datagram, these commit notices may overtake their entries.
        for message in rest.iter() {
            self.send_now(message);
        }
    }

    /// Sends or queues a message, unless the link is full.
    pub fn send_group(&mut self, table: TableId, message: &GroupMessage) {
        match self.scheduler.offer(table, message, || self.runtime.now_ns()) {
            Offer::Immediate => self.send_now(message),
            Offer::Queued => self.connection.request_flush(),
            Offer::Dropped => add(&self.counts.dropped),
        }
    }

    fn send_now(&mut self, message: &GroupMessage) {
        if self.lane.outgoing_bytes() > LANE_BYTES_MAX {
            return add(&self.counts.dropped);
        }
        self.connection.request_flush();
        if self.batcher.push(message) {
            add(&self.counts.records);
            if self.batcher.is_full() {
                self.send_records(self.runtime.now_ns());
                // The rest of a burst must not pile up in the lane, where leaders cannot see it.
                self.write_lanes();
            }
        } else {
            // A group's messages stay in order.
            self.send_records(self.runtime.now_ns());
            self.send_frame(encode_group(message));
        }
    }

    pub fn send_frame(&self, frame: Bytes) {
        add(&self.counts.sent);
        let _ = self.lane.send(frame);
    }

    /// Sends the records that are due, and as much of the queue as QUIC takes.
    pub fn flush(&mut self) {
        self.scheduler.bytes_per_second = self.connection.limit_buffering(BUFFER_TIME);
        self.flush_records();
        let mut parts = Vec::new();
        while self.write_lanes() && self.scheduler.bytes() > 0 {
            let now_ns = self.runtime.now_ns();
            if !self.scheduler.turn(now_ns, &mut parts) {
                return;
            }
            // A chunk must not overtake its group's records.
            self.send_records(now_ns);
            for part in parts.drain(..) {
                match part {
                    Part::Message(message) => self.send_now(&message),
                    Part::Chunk(frame) => _ = self.lane.send(frame),
                    Part::Bulk(bytes) => _ = self.bulk.send(bytes),
                }
            }
            self.send_records(now_ns);
            self.counts.sent.update(|count| count + std::mem::take(&mut self.scheduler.sliced_count));
        }
    }

    /// Hands both lanes' bytes to QUIC, and returns whether it took them all.
    fn write_lanes(&mut self) -> bool {
        self.scheduler.is_blocked = !(self.lane.write_now() && self.bulk.write_now());
        !self.scheduler.is_blocked
    }

    /// Sends the waiting records if they are due, or else sets a timer.
    fn flush_records(&mut self) {
        let Some(due_ns) = self.batcher.due_ns() else { return };
        let now_ns = self.runtime.now_ns();
        if due_ns <= now_ns {
            self.send_records(now_ns);
        } else if self.timer_ns <= now_ns {
            // Deadlines only rise, so a running timer is early enough.
            self.timer_ns = due_ns;
            let runtime = self.runtime;
            let connection = self.connection.clone();
            runtime.spawn_unboxed(async move {
                while let Some(left_ns @ 1..) = due_ns.checked_sub(runtime.now_ns()) {
                    runtime.sleep(Duration::from_nanos(left_ns)).await;
                }
                connection.request_flush();
            });
        }
    }

    fn send_records(&mut self, now_ns: u64) {
        if let Some(frame) = self.batcher.take(now_ns) {
            self.send_frame(frame);
        }
    }
}

/// Link counters since the core started.
#[derive(Default)]
pub struct LinkCounts {
    /// Frames handed to a connection. The chunks of a message count once.
    pub sent: Cell<u64>,
    /// Records added to shared frames.
    pub records: Cell<u64>,
    /// Frames received, counted in the same way.
    pub received: Cell<u64>,
    /// Messages that were dropped because a link was down or full.
    pub dropped: Cell<u64>,
    /// Links established, by either side.
    pub opened: Cell<u64>,
}

pub(crate) fn add(count: &Cell<u64>) {
    count.set(count.get() + 1);
}
