//! Shares a link among tables while it cannot send everything at once.
//!
//! Each table has a *flow* of small messages and one of large messages, and all snapshots share another. Flows take
//! turns to send one *slice*, about 2 ms of the link's time. A table's flow sends its oldest message first, and
//! snapshots take turns. A group's messages stay in order, except that those for the bulk lane have their own order.
//!
//! The transport asks for a turn only when it has room, so the backlog is here, where leaders can see it. The queue is
//! bounded and drops on overflow: consensus retransmits.

use crate::chunks::{CHUNKED_MESSAGES_MAX, ChunkWindow};
use crate::message::CHUNK_BYTES;
use crate::{encode_group, record};
use bytes::Bytes;
use evenkeel_model::{PartitionId, Slot, TableId};
use evenkeel_partition::{Body, GroupMessage};
use evenkeel_paxos::Message;
use evenkeel_wire::{BODY_BYTES_MAX, HEADER_BYTES};
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::RangeInclusive;
use std::time::Duration;

const SLICES_PER_SECOND: usize = 500;
/// A chunk's headers take about 3 % of this.
const SLICE_BYTES_MIN: usize = 2 * 1024;
/// A link with room takes a message of this many slices whole, which saves a copy.
const WHOLE_SLICES_MAX: usize = 4;
/// Queued bytes of all tables. Beyond this, each table may still queue one chunk's worth.
const QUEUE_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
/// The same for the bulk lane, which must take the windows that the receiver of snapshots announces.
const BULK_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A shorter wait is well within the resend timeout, so a fast link keeps no history.
const DELAY_NS_MIN: u64 = 50_000_000;
/// Longer than the resend timeout on the longest path.
const HISTORY_NS: u64 = 2_000_000_000;

/// What the scheduler has done with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Nothing: the caller sends it now.
    Immediate,
    /// A later [turn](Scheduler::turn) returns it.
    Queued,
    /// The queue is full.
    Dropped,
}

/// Something to send.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation per message")]
pub enum Part {
    /// A whole message for the main lane.
    Message(GroupMessage),
    /// The frame of a chunk for the main lane.
    Chunk(Bytes),
    /// The next bytes of the bulk lane. Its frames are not interleaved, so they need no chunks.
    Bulk(Bytes),
}

/// The send queue of one link.
#[derive(Default)]
pub struct Scheduler {
    /// The transport's current estimate of the link's rate.
    pub bytes_per_second: usize,
    /// Whether the transport has no room.
    pub is_blocked: bool,
    /// Flow control of chunks.
    pub window: ChunkWindow,
    /// Messages that have left in slices, until the transport takes the count.
    pub sliced_count: u64,
    /// By group, and whether the messages are for the bulk lane. No queue is empty.
    queues: BTreeMap<(PartitionId, bool), VecDeque<Queued>>,
    /// In round-robin order. Each queue is listed in the flow of its first message.
    flows: VecDeque<Flow>,
    /// The first flow has had its turn. It moves to the back only at the next one, so that new flows get ahead of it.
    is_first_served: bool,
    table_bytes: BTreeMap<TableId, usize>,
    /// The sum of `table_bytes`.
    queued_bytes: usize,
    bulk_bytes: usize,
    /// The entries that have recently left after a long wait, and when.
    history: VecDeque<(u64, PartitionId, RangeInclusive<Slot>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Small(TableId),
    Large(TableId),
    Bulk,
}

struct Queued {
    message: GroupMessage,
    class: Class,
    bytes: usize,
    since_ns: u64,
}

struct Flow {
    class: Class,
    /// In sending order, each with the time at which its first message was queued.
    groups: VecDeque<(u64, PartitionId)>,
    /// The first group's first message, while it is sent in slices.
    started: Option<Started>,
}

struct Started {
    number: u64,
    frame: Bytes,
    offset: usize,
}

impl Scheduler {
    /// Queues a copy of a message, unless it can be sent now. Votes never wait for other groups.
    pub fn offer(&mut self, table: TableId, message: &GroupMessage, now_ns: impl FnOnce() -> u64) -> Offer {
        let bytes = size(&message.body);
        let is_bulk = is_bulk(&message.body);
        let key = (message.partition, is_bulk);
        let may_pass = bytes <= CHUNK_BYTES.min(WHOLE_SLICES_MAX * self.slice_bytes())
            && (!self.is_blocked || slots(message).is_none());
        let class = match self.queues.get(&key) {
            None if may_pass && !is_bulk => return Offer::Immediate,
            Some(queue) if is_bulk && queue.iter().any(|one| is_same_piece(&one.message, message)) => {
                return Offer::Queued;
            }
            _ if is_bulk => Class::Bulk,
            _ if bytes > self.slice_bytes() => Class::Large(table),
            _ => Class::Small(table),
        };
        if is_bulk {
            if self.bulk_bytes > BULK_BYTES_MAX {
                return Offer::Dropped;
            }
            self.bulk_bytes += bytes;
        } else {
            let table_bytes = self.table_bytes.get(&table).unwrap_or(&0) + bytes;
            if self.queued_bytes + bytes > QUEUE_BYTES_MAX && table_bytes > CHUNK_BYTES {
                return Offer::Dropped;
            }
            self.table_bytes.insert(table, table_bytes);
            self.queued_bytes += bytes;
        }
        // Equal times make a flow round-robin, so that no snapshot times out behind the windows of the others.
        let since_ns = if is_bulk { 0 } else { now_ns() };
        let queue = self.queues.entry(key).or_default();
        queue.push_back(Queued { message: message.clone(), class, bytes, since_ns });
        if queue.len() == 1 {
            self.enlist(class, (since_ns, message.partition));
        }
        Offer::Queued
    }

    /// Appends the next flow's slice to `parts`. Returns false if nothing may be sent.
    pub fn turn(&mut self, now_ns: u64, parts: &mut Vec<Part>) -> bool {
        if mem::take(&mut self.is_first_served) {
            self.flows.rotate_left(1);
        }
        let may_start =
            self.flows.iter().filter(|flow| flow.started.is_some()).count() < CHUNKED_MESSAGES_MAX;
        let is_ready = |flow: &Flow| match flow.class {
            Class::Large(_) => self.window.is_open() && (may_start || flow.started.is_some()),
            Class::Small(_) | Class::Bulk => true,
        };
        let Some(at) = self.flows.iter().position(is_ready) else { return false };
        // The flows that were skipped keep their places, so none of them starves.
        let flow = self.flows.remove(at).expect("it was just found");
        self.flows.push_front(flow);
        if let Class::Small(_) = self.flows[0].class {
            let mut bytes = 0;
            while bytes < self.slice_bytes() && !self.flows[0].groups.is_empty() {
                let queued = self.pop(now_ns);
                bytes += queued.bytes;
                parts.push(Part::Message(queued.message));
            }
        } else {
            parts.push(self.next_slice(now_ns));
        }
        self.is_first_served = self.flows.pop_front_if(|flow| flow.groups.is_empty()).is_none();
        true
    }

    /// About how long a new entry of a table would wait.
    pub fn backlog(&self, table: TableId) -> Duration {
        let Some(own_bytes) = self.table_bytes.get(&table) else { return Duration::ZERO };
        // Meanwhile every other flow sends as much, if it has that much.
        let bytes = (own_bytes * self.flows.len()).min(self.queued_bytes + self.bulk_bytes);
        // However fast the link is, leaders must stop before the queue overflows.
        if bytes.min(self.queued_bytes) > QUEUE_BYTES_MAX / 2 {
            return Duration::MAX;
        }
        Duration::from_micros(bytes as u64 * 1_000_000 / self.bytes_per_second.max(1) as u64)
    }

    /// Whether an entry is queued, or has left after `since_ns` and after a long wait.
    pub fn has_delayed(&self, group: PartitionId, slot: Slot, since_ns: u64) -> bool {
        let mut queued = self.queues.get(&(group, false)).into_iter().flatten();
        let mut left = self.history.iter().rev().take_while(|(left_ns, ..)| *left_ns > since_ns);
        queued.any(|one| slots(&one.message).is_some_and(|slots| slots.contains(&slot)))
            || left.any(|(_, id, slots)| *id == group && slots.contains(&slot))
    }

    pub fn bytes(&self) -> usize {
        self.queued_bytes + self.bulk_bytes
    }

    fn slice_bytes(&self) -> usize {
        (self.bytes_per_second / SLICES_PER_SECOND).clamp(SLICE_BYTES_MIN, CHUNK_BYTES)
    }

    fn enlist(&mut self, class: Class, group: (u64, PartitionId)) {
        match self.flows.iter_mut().find(|flow| flow.class == class) {
            Some(flow) => {
                let at = flow.groups.iter().rposition(|other| other.0 <= group.0).map_or(0, |at| at + 1);
                flow.groups.insert(at.max(usize::from(flow.started.is_some())), group);
            }
            None => self.flows.push_back(Flow { class, groups: [group].into(), started: None }),
        }
    }

    /// Cuts a slice from the first flow's first message.
    fn next_slice(&mut self, now_ns: u64) -> Part {
        let slice_bytes = self.slice_bytes();
        let flow = &mut self.flows[0];
        let is_bulk = flow.class == Class::Bulk;
        let Started { number, frame, offset } = flow.started.take().unwrap_or_else(|| Started {
            number: self.window.next_number(),
            frame: encode_group(&self.queues[&(flow.groups[0].1, is_bulk)][0].message),
            offset: 0,
        });
        let content = if is_bulk { &frame[..] } else { &frame[HEADER_BYTES..] };
        let end = content.len().min(offset + slice_bytes);
        let part = if is_bulk {
            Part::Bulk(frame.slice(offset..end))
        } else {
            Part::Chunk(self.window.encode(number, content, offset..end))
        };
        if end < content.len() {
            flow.started = Some(Started { number, frame, offset: end });
        } else {
            self.sliced_count += 1;
            self.pop(now_ns);
        }
        part
    }

    /// Removes the first flow's first message.
    fn pop(&mut self, now_ns: u64) -> Queued {
        let flow = &mut self.flows[0];
        let (_, group) = flow.groups.pop_front().expect("a flow has a group");
        let key = (group, flow.class == Class::Bulk);
        let queue = self.queues.get_mut(&key).expect("a listed group has a queue");
        let queued = queue.pop_front().expect("no queue is empty");
        match queue.front().map(|next| (next.class, next.since_ns)) {
            Some((class, since_ns)) => self.enlist(class, (since_ns, group)),
            None => drop(self.queues.remove(&key)),
        }
        let (Class::Small(table) | Class::Large(table)) = queued.class else {
            self.bulk_bytes -= queued.bytes;
            return queued;
        };
        self.queued_bytes -= queued.bytes;
        let table_bytes = self.table_bytes.get_mut(&table).expect("a queued message is counted");
        *table_bytes -= queued.bytes;
        if *table_bytes == 0 {
            self.table_bytes.remove(&table);
        }
        while self.history.pop_front_if(|(left_ns, ..)| *left_ns + HISTORY_NS < now_ns).is_some() {}
        if now_ns >= queued.since_ns + DELAY_NS_MIN {
            self.history.extend(slots(&queued.message).map(|slots| (now_ns, group, slots)));
        }
        queued
    }
}

/// A message's approximate size on the wire.
fn size(body: &Body) -> usize {
    record::FIXED_BYTES_MAX
        + match body {
            Body::Consensus { entries, votes, .. } => {
                record::entries_bytes(entries) + size_of_val(&votes[..])
            }
            Body::Piece(piece) => piece.bytes() as usize,
            Body::Page(page) => page.len(),
            _ => 0,
        }
}

/// The slots of a message's entries, if it has any.
fn slots(message: &GroupMessage) -> Option<RangeInclusive<Slot>> {
    let Body::Consensus { entries, .. } = &message.body else { return None };
    Some(entries.first()?.slot..=entries.last()?.slot)
}

fn is_bulk(body: &Body) -> bool {
    match body {
        // One without items tells a log replica where to begin.
        Body::Piece(piece) => !piece.items.is_empty() || piece.delta.is_some(),
        Body::Page(_) | Body::Consensus { message: Message::Entries { .. }, .. } => true,
        _ => false,
    }
}

/// The receiver of a snapshot cannot see the queue, and requests a piece again while it waits there.
fn is_same_piece(one: &GroupMessage, other: &GroupMessage) -> bool {
    let (Body::Piece(first), Body::Piece(second)) = (&one.body, &other.body) else { return false };
    (one.to, first.base, first.number, first.delta.is_some())
        == (other.to, second.base, second.number, second.delta.is_some())
}

#[cfg(test)]
mod tests;
