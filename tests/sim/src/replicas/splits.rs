//! Observes and checks splits on a core.

use super::Local;
use super::message_tap::{Envelope, Payload};
use super::node::Node;
use super::replica_reader::ReplicaReads;
use crate::cluster::{Outgoing, may_be_initial};
use crate::names::partition_number;
use evenkeel_model::{MemberId, PartitionId, Slot};
use evenkeel_partition::{Body, CoreMessage, GroupMessage};
use std::rc::Rc;

/// The splits that a core has seen since it started.
#[derive(Default)]
pub struct Splits {
    /// How many partitions were split here.
    count: u64,
    /// Partitions for which this core has proposed a split entry.
    ending: Vec<Rc<Local>>,
    /// Children without writes yet, and their starting slots.
    young: Vec<(Slot, Rc<Local>)>,
}

impl Splits {
    /// Returns whether a turn's outgoing messages first propose a split.
    pub fn proposes_split(&mut self, node: &Node, sent: &[Outgoing<Envelope>]) -> bool {
        let before = self.ending.len();
        for partition in sent.iter().flat_map(link_messages).filter_map(changed_for_long) {
            let whole = node.local(partition).filter(|whole| whole.children_in_log().is_some());
            let is_new = |whole: &Rc<Local>| self.ending.iter().all(|known| !Rc::ptr_eq(known, whole));
            let whole = whole.filter(is_new);
            self.ending.extend(whole);
        }
        self.ending.len() > before
    }

    /// Reads a parent when only its split entry is in flight, and its children's initial content. Both are transient,
    /// so call this after every turn.
    pub fn compare(&mut self, node: &Node, reads: &mut ReplicaReads) {
        let (shard, outbox) = (&node.shard, &node.outbox);
        let count = shard.split_count();
        if std::mem::replace(&mut self.count, count) != count {
            let begun = |half: Rc<Local>| (half.applied(), half);
            let children = shard.partitions().into_iter().filter(|half| half.row().parent.is_some());
            self.young = children.map(begun).collect();
        }
        if self.ending.is_empty() && self.young.is_empty() {
            return;
        }
        let mut content = |member: &Rc<Local>| {
            let seen = reads.poll(partition_number(member.row().id), member, shard, outbox.watch());
            seen.filter(|(slot, _)| *slot == member.applied().0).map(|(_, content)| content)
        };
        self.ending.retain(|whole| {
            if whole.is_split() || whole.children_in_log().is_none() {
                return false;
            }
            let (id, end) = (partition_number(whole.row().id), whole.report().end.0);
            // What was proposed before has to be chosen first.
            let held = if whole.applied().0 + 1 == end { content(whole) } else { None };
            let Some(held) = held else { return true };
            outbox.watch().held(id, end, id, held);
            false
        });
        self.young.retain(|(begun, half)| {
            let row = half.row();
            let Some(parent) = row.parent.filter(|_| half.applied() == *begun) else { return false };
            let Some(held) = content(half) else { return true };
            if outbox.watch().held(partition_number(parent), begun.0, partition_number(row.id), held) {
                outbox.note("halves compared with the whole");
            }
            false
        });
    }
}

fn link_messages(sent: &Outgoing<Envelope>) -> Vec<CoreMessage> {
    match sent {
        Outgoing::Message { message: Envelope { payload: Payload::Link(frame), .. }, .. } => {
            crate::links::messages(frame)
        }
        _ => Vec::new(),
    }
}

/// The partition of a proposal with persistent entry metadata, such as a split entry.
fn changed_for_long(message: CoreMessage) -> Option<PartitionId> {
    let CoreMessage::Group(GroupMessage { partition, body, .. }) = message else { return None };
    let Body::Consensus { entries, .. } = body else { return None };
    entries.last().filter(|last| last.lasting).map(|_| partition)
}

impl Node {
    /// Counts the partitions that an earlier incarnation has split, as soon as this one cuts them.
    pub fn count_cuts(&self) {
        let mut left = self.unsplit.borrow_mut();
        if left.is_empty() {
            return;
        }
        let (count, unsplit) = (left.len(), self.engine.trees().pending_tree_splits());
        left.retain(|left| unsplit.iter().any(|unsplit| unsplit.parent == left.parent));
        (left.len()..count).for_each(|_| self.outbox.note("cut after a restart"));
    }

    /// Counts a child's message that shows this core that the split was chosen.
    pub fn count_child(&self, message: &CoreMessage) {
        let CoreMessage::Group(GroupMessage { partition, generation, .. }) = message else { return };
        if self.engine.generation(*partition).is_some() {
            return;
        }
        let half = (*partition, *generation);
        let wholes = self.shard.partitions().into_iter().filter(|whole| !whole.is_split());
        let mut children = wholes.filter_map(|whole| whole.children_in_log());
        if children.any(|children| children.contains(&half)) {
            self.outbox.note("split learned from a half");
        }
    }

    /// Counts a child's initial member that starts empty because its core missed the split.
    pub fn count_initial_member(&self, partition: PartitionId, member: MemberId) {
        let half = self.local(partition).filter(|half| half.row().parent.is_some());
        let is_empty = half.is_some_and(|half| half.member() == member && half.applied() == Slot(0));
        if is_empty && may_be_initial(member.0) {
            self.outbox.note("initial member of a child created late");
        }
    }
}
