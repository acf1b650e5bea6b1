//! Replication links over the simulated network, which loses, duplicates and reorders whole frames.

use crate::cluster::Outbox;
use crate::names::core_of;
use crate::replicas::message_tap::{Envelope, Payload};
use crate::replicas::transport::open_frame;
use bytes::Bytes;
use evenkeel_host::Runtime;
use evenkeel_host::memory::TestRuntime;
use evenkeel_link::{Batcher, decode_frame, encode_group, encode_support, encode_wal_report};
use evenkeel_model::ShardAddr;
use evenkeel_partition::{CoreMessage, GroupMessage};
use evenkeel_wire::Frame;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const DATAGRAM_BYTES: usize = 1200;

/// The links of one core.
pub struct FramedLinks {
    own: ShardAddr,
    runtime: TestRuntime,
    outbox: Outbox<Envelope>,
    batchers: RefCell<BTreeMap<ShardAddr, Batcher>>,
}

/// The messages in a frame.
pub fn messages(frame: &Frame) -> Vec<CoreMessage> {
    let mut messages = Vec::new();
    decode_frame(frame, &mut messages).expect("cores send valid frames");
    messages
}

impl FramedLinks {
    pub fn new(own: ShardAddr, runtime: TestRuntime, outbox: Outbox<Envelope>) -> Rc<FramedLinks> {
        Rc::new(FramedLinks { own, runtime, outbox, batchers: RefCell::default() })
    }

    pub fn send(self: &Rc<Self>, to: ShardAddr, message: CoreMessage) {
        match message {
            CoreMessage::Group(message) => self.send_group(to, &message),
            CoreMessage::Log(report) => self.transmit(to, Some(encode_wal_report(report))),
            CoreMessage::Support { support, chosen } => {
                let (frame, rest) = encode_support(&support, chosen, DATAGRAM_BYTES);
                self.transmit(to, Some(frame));
                rest.iter().for_each(|message| self.send_group(to, message));
            }
        }
    }

    pub fn receive(self: &Rc<Self>, from: ShardAddr, frame: &Frame) -> Vec<CoreMessage> {
        let messages = messages(frame);
        for message in &messages {
            if let CoreMessage::Group(message) = message {
                self.update(from, |batcher| batcher.observe(message));
            }
        }
        messages
    }

    fn send_group(self: &Rc<Self>, to: ShardAddr, message: &GroupMessage) {
        self.update(to, |batcher| {
            let own_frame = (!batcher.push(message)).then(|| encode_group(message));
            if own_frame.is_some() || batcher.is_full() {
                self.transmit(to, batcher.take(self.runtime.now_ns()));
            }
            self.transmit(to, own_frame);
        });
    }

    /// Changes a batcher, and schedules a flush if it has a new deadline.
    fn update(self: &Rc<Self>, peer: ShardAddr, change: impl FnOnce(&mut Batcher)) {
        let mut batchers = self.batchers.borrow_mut();
        let batcher = batchers.entry(peer).or_default();
        let before = batcher.due_ns();
        change(batcher);
        if let Some(due_ns) = batcher.due_ns().filter(|due_ns| Some(*due_ns) != before) {
            self.runtime.spawn(Rc::clone(self).flush_at(peer, due_ns));
        }
    }

    async fn flush_at(self: Rc<Self>, peer: ShardAddr, due_ns: u64) {
        if let Some(left_ns @ 1..) = due_ns.checked_sub(self.runtime.now_ns()) {
            self.runtime.sleep(Duration::from_nanos(left_ns)).await;
        }
        let mut batchers = self.batchers.borrow_mut();
        let batcher = batchers.get_mut(&peer).filter(|batcher| batcher.due_ns() == Some(due_ns));
        self.transmit(peer, batcher.and_then(|batcher| batcher.take(self.runtime.now_ns())));
    }

    fn transmit(&self, to: ShardAddr, frame: Option<Bytes>) {
        if let Some(frame) = frame {
            self.outbox.send(
                core_of(to),
                Envelope { from: self.own, to, payload: Payload::Link(open_frame(frame)) },
            );
        }
    }
}
