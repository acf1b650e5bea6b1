//! Replication links over the simulated network, which loses, duplicates and reorders whole frames.

mod narrow;

use crate::cluster::{Outbox, Shape, Start};
use crate::names::core_of;
use crate::replicas::message_tap::{Envelope, Payload};
use crate::replicas::transport::open_frame;
use bytes::Bytes;
use evenkeel_host::Runtime;
use evenkeel_host::memory::TestRuntime;
use evenkeel_link::{
    Batcher, Offer, Part, decode_frame, encode_disk_space, encode_group, encode_slow_drive, encode_support,
    encode_wal_report,
};
use evenkeel_model::{PartitionId, ShardAddr, Slot, TableId};
use evenkeel_partition::{Body, CoreMessage, GroupMessage};
use evenkeel_storage::wal::record::payload_bytes;
use evenkeel_wire::Frame;
use narrow::NarrowLink;
use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const DATAGRAM_BYTES: usize = 1200;
/// The events of giving a narrow link an entry that exceeds a datagram.
pub const ENTRY_SENT: &str = "large entry sent";
pub const ENTRY_RESENT: &str = "large entry resent";

/// The links of one core.
pub struct FramedLinks {
    own: ShardAddr,
    runtime: TestRuntime,
    outbox: Outbox<Envelope>,
    batchers: RefCell<BTreeMap<ShardAddr, Batcher>>,
    shape: Rc<Shape>,
    narrow: RefCell<BTreeMap<ShardAddr, NarrowLink>>,
    large_entries: RefCell<BTreeSet<(ShardAddr, PartitionId, Slot)>>,
}

/// The messages in a frame.
pub fn messages(frame: &Frame) -> Vec<CoreMessage> {
    let mut messages = Vec::new();
    decode_frame(frame, &mut messages).expect("cores send valid frames");
    messages
}

impl FramedLinks {
    pub fn new(own: ShardAddr, start: &Start<Envelope>) -> Rc<FramedLinks> {
        let (runtime, outbox, shape) = (start.runtime.clone(), start.outbox.clone(), start.shape.clone());
        let (batchers, narrow, large_entries) = Default::default();
        Rc::new(FramedLinks { own, runtime, outbox, batchers, shape, narrow, large_entries })
    }

    /// The link to a core, if its bandwidth is limited.
    pub fn narrow(&self, to: ShardAddr) -> Option<RefMut<'_, NarrowLink>> {
        let rates = self.shape.link_bytes_per_second?;
        let [own, other] = [self.own, to].map(|end| rates[self.shape.zone(core_of(end).node)]);
        let mut link = RefMut::map(self.narrow.borrow_mut(), |links| links.entry(to).or_default());
        link.scheduler.bytes_per_second = own.min(other);
        Some(link)
    }

    pub fn send(self: &Rc<Self>, table: TableId, to: ShardAddr, message: CoreMessage) {
        match message {
            CoreMessage::Group(message) => self.offer(table, to, &message),
            CoreMessage::Log(report) => self.transmit(to, Some(encode_wal_report(report))),
            CoreMessage::DiskSpace(report) => self.transmit(to, Some(encode_disk_space(report))),
            CoreMessage::SlowDrive { latency_ns } => self.transmit(to, Some(encode_slow_drive(latency_ns))),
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

    fn offer(self: &Rc<Self>, table: TableId, to: ShardAddr, message: &GroupMessage) {
        let offer = self.narrow(to).map(|mut link| {
            self.count_entries(to, message);
            link.scheduler.offer(table, message, || self.runtime.now_ns())
        });
        match offer {
            None | Some(Offer::Immediate) => self.send_group(to, message),
            Some(Offer::Queued | Offer::Dropped) => self.pull(to),
        }
    }

    fn count_entries(&self, to: ShardAddr, message: &GroupMessage) {
        let Body::Consensus { entries, .. } = &message.body else { return };
        for entry in
            entries.iter().filter(|one| payload_bytes(&one.operations, &one.metadata) > DATAGRAM_BYTES)
        {
            let is_new = self.large_entries.borrow_mut().insert((to, message.partition, entry.slot));
            self.outbox.note(if is_new { ENTRY_SENT } else { ENTRY_RESENT });
        }
    }

    /// Gives a narrow link its next slice, if it is idle.
    fn pull(self: &Rc<Self>, to: ShardAddr) {
        let (now_ns, mut parts) = (self.runtime.now_ns(), Vec::new());
        let link = || self.narrow(to).expect("only a narrow link queues");
        if link().idle_ns > now_ns {
            return;
        }
        link().scheduler.is_blocked = false;
        if !link().scheduler.turn(now_ns, &mut parts) {
            return;
        }
        let send_records = || self.update(to, |batcher| self.transmit(to, batcher.take(now_ns)));
        send_records();
        for part in parts {
            let (bytes, frame) = match part {
                Part::Message(message) => {
                    self.send_group(to, &message);
                    continue;
                }
                Part::Chunk(bytes) => (bytes.len(), link().join_chunk(bytes)),
                Part::Bulk(bytes) => (bytes.len(), link().join_bulk(bytes)),
            };
            self.carry(to, bytes, frame);
        }
        send_records();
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

    fn transmit(self: &Rc<Self>, to: ShardAddr, frame: Option<Bytes>) {
        if let Some(frame) = frame {
            self.carry(to, frame.len(), Some(open_frame(frame)));
        }
    }

    /// Sends bytes, and then the frame that they complete.
    fn carry(self: &Rc<Self>, to: ShardAddr, bytes: usize, frame: Option<Frame>) {
        let Some(mut link) = self.narrow(to) else { return self.post(to, frame) };
        let (this, delay_ns) = (Rc::clone(self), link.occupy(bytes, self.runtime.now_ns()));
        self.runtime.spawn(async move {
            this.runtime.sleep(Duration::from_nanos(delay_ns)).await;
            this.post(to, frame);
            this.pull(to);
        });
    }

    fn post(&self, to: ShardAddr, frame: Option<Frame>) {
        if let Some(frame) = frame {
            self.outbox.send(core_of(to), Envelope { from: self.own, to, payload: Payload::Link(frame) });
        }
    }
}
