//! Sends and receives a replica's messages.
//!
//! Consensus knows entries only by checksum, so payloads are attached here. Incoming entries must chain to the
//! message's anchor, and the engine must have space for them.

use super::log_reader::{payload_bytes, vote_for};
use super::parking::Append;
use super::{Group, Replication, anchor, kind_of};
use crate::message::{Body, GroupMessage, SnapshotPiece};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ShardAddr, Slot};
use evenkeel_paxos::{Anchor, Input, Member, MemberId, MemberKind, Message, Output, Vote};
use evenkeel_storage::{Entry, Position, Source};

/// Approximate payload bytes in one message; more are sent in several.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    pub(crate) fn send(self, group: &Group, to: MemberId, message: &Message, votes: &[Vote]) {
        match *message {
            Message::Accept { after, .. } | Message::Entries { after, .. } if !votes.is_empty() => {
                self.send_entries(group, to, message, after, votes);
            }
            Message::Promise { configuration, .. } | Message::Begin { configuration, .. } => {
                let members = Some(group.addresses.membership(&configuration));
                let votes = votes.to_vec();
                let end = self.send_state(group, to, message);
                let body = Body::Consensus { message: *message, votes, entries: Vec::new(), end, members };
                self.send_body(group, to, body);
            }
            message => self.send_body(group, to, plain(message)),
        }
    }

    /// Sends entries with their payloads, in several messages if they are large. Accepts may be cut anywhere, and a
    /// request may be answered in part.
    fn send_entries(self, group: &Group, to: MemberId, message: &Message, first: Anchor, votes: &[Vote]) {
        if self.repeat_entries(group, to, message, votes) {
            return;
        }
        let mut after = first;
        let mut entries = Vec::with_capacity(votes.len());
        let mut bytes = 0;
        let mut at = first;
        for vote in votes {
            // Entries that were dropped or trimmed meanwhile are not sent; the other member asks again if it needs
            // them.
            let next = at.slot.next();
            let held = self.engine().entry(self.id(), next).or_else(|| group.reading.entry(next));
            let Some((entry, _)) = held.filter(|(_, checksum)| *checksum == vote.checksum) else { break };
            bytes += payload_bytes(&entry);
            at = Anchor { slot: entry.slot, checksum: vote.checksum };
            entries.push(entry);
            if bytes >= MESSAGE_BYTES_MAX {
                let entries = std::mem::take(&mut entries);
                self.send_body(group, to, carrying(message, after, entries, at.checksum));
                after = at;
                bytes = 0;
                if matches!(message, Message::Entries { .. }) {
                    return;
                }
            }
        }
        if !entries.is_empty() {
            self.send_body(group, to, carrying(message, after, entries, at.checksum));
        }
    }

    /// Reuses the entries last sent to another follower if they match, as they usually do.
    fn repeat_entries(self, group: &Group, to: MemberId, message: &Message, votes: &[Vote]) -> bool {
        let (Some(address), Some(last)) = (group.addresses.address(to), votes.last()) else { return false };
        let message = *message;
        let end = last.checksum;
        let outline = Body::Consensus { message, votes: Vec::new(), entries: Vec::new(), end, members: None };
        self.hub().peers.repeat(group.addresses.core(to), address, &self.message(group, to, outline))
    }

    pub(crate) fn send_body(self, group: &Group, to: MemberId, body: Body) {
        let Some(address) = group.addresses.address(to) else { return };
        let table = self.partition.row().table;
        self.hub().peers.send(group.addresses.core(to), address, table, self.message(group, to, body));
    }

    pub(crate) fn message(self, group: &Group, to: MemberId, body: Body) -> GroupMessage {
        let row = self.partition.row();
        let from = group.replica.member().id;
        GroupMessage { partition: row.id, generation: row.generation, from, to, body }
    }

    /// Hands older entries of the log to consensus, which will send them.
    pub(crate) fn load(self, group: &mut Group, to: MemberId, after: Slot, upto: Slot, out: &mut Output) {
        if self.partition.catch_up().load_from_backlog(group, to, after) {
            return;
        }
        let id = self.id();
        // A new log replica has no use for what is chosen, even if that is in memory. A replica that is rebuilt in place
        // may have space for the data, but not for the deleted items in the log.
        let is_new =
            after == Slot(0) && (group.replica.leads_log_replica(to) || self.is_rebuilt_in_place(group, to));
        let begins = if is_new { None } else { self.engine().position(id, after) };
        let Some(begins) = begins else {
            if is_new || group.replica.may_skip(to) || !self.may_read_back(group, to, after) {
                self.trimmed(group, to, after, out);
            } else {
                self.read_back(group, to, after);
            }
            return;
        };
        match self.votes_after(after, upto) {
            (_, bytes) if self.needs_window(group, after, bytes) => self.read_back(group, to, after),
            (votes, _) => self.loaded(group, to, begins, &votes, out),
        }
    }

    /// Whether a new replica is on the shard of a storage replica, and this leader can send it a snapshot.
    fn is_rebuilt_in_place(self, group: &Group, to: MemberId) -> bool {
        let members = group.replica.configuration();
        let is_predecessor = |member: Member| {
            member.kind == MemberKind::Storage
                && group.addresses.address(member.id) == group.addresses.address(to)
        };
        group.leads()
            && !members.contains(to)
            && members.members().any(is_predecessor)
            && self.engine().damage().damage(self.id()).is_none()
    }

    /// The votes for the in-memory entries after a slot, as many as fit into a message, and their size.
    pub(super) fn votes_after(self, after: Slot, upto: Slot) -> (Vec<Vote>, usize) {
        let mut votes = Vec::new();
        let mut bytes = 0;
        for slot in after.0 + 1..=upto.0 {
            let Some((entry, checksum)) = self.engine().entry(self.id(), Slot(slot)) else {
                break;
            };
            let Some(vote) = vote_for(&entry, checksum) else { break };
            bytes += payload_bytes(&entry);
            votes.push(vote);
            if bytes >= MESSAGE_BYTES_MAX {
                break;
            }
        }
        (votes, bytes)
    }

    /// Resends the tail of a log that has ended, because this leader is about to stop responding. If one of the two
    /// members with the split entry dies, the children need the third.
    pub(crate) fn send_tail(self, group: &Group) {
        let row = self.partition.row();
        let own = group.replica.member().id;
        let chosen = group.replica.chosen().slot;
        for (to, held) in group.replica.durable_logs() {
            if to == own || held >= chosen {
                continue;
            }
            let Some(after) = self.engine().position(row.id, held).map(anchor) else { continue };
            let ballot = group.replica.promised();
            let generation = row.generation;
            let message = Message::Accept { ballot, generation, after, chosen };
            self.send_entries(group, to, &message, after, &self.votes_after(held, chosen).0);
        }
    }

    /// What this leader or its successor has chosen lately, addressed to the member on a core.
    pub(crate) fn announcement(self, core: usize) -> Option<GroupMessage> {
        let group = self.group.borrow();
        let is_source = group.leads() || self.hub().now() < group.announces_until;
        if !is_source || group.announcements == 0 {
            return None;
        }
        let to = group.member_on(core)?;
        Some(self.message(&group, to, plain(Message::Commit { chosen: group.replica.chosen() })))
    }

    /// Sends an empty accept to a member whose catch-up waits for the window. Without one, it would start an election.
    fn ping_queued(self, to: MemberId) {
        let group = self.group.borrow();
        if group.reading.is_queued(to) && group.replica.replication(to).is_some() {
            let ballot = group.replica.promised();
            let after = group.replica.chosen();
            let generation = self.partition.row().generation;
            let message = Message::Accept { ballot, generation, after, chosen: after.slot };
            self.send_body(&group, to, plain(message));
        }
    }

    /// Handles a message if its payload is consistent with its header.
    pub(crate) fn receive(self, address: ShardAddr, from: MemberId, to: MemberId, body: Body) {
        {
            let mut group = self.group.borrow_mut();
            if to != group.replica.member().id || self.partition.lifecycle.is_halted() || group.is_paused() {
                return;
            }
            group.addresses.learn(self.hub(), from, address);
        }
        match body {
            Body::Consensus { message, votes, entries, end, members } => {
                if let Some(members) = members {
                    self.group.borrow_mut().addresses.learn_all(self.hub(), &members);
                }
                if self.lacks_state(&message, end) {
                    return;
                }
                match message {
                    Message::Probe { .. } => self.ping_queued(from),
                    Message::ProbeReply { leader, .. } => self.record_probe_reply(leader),
                    Message::Behind { .. } => {
                        self.group.borrow_mut().reading.record_gap(from, self.hub().runtime.now_ns());
                    }
                    _ => {}
                }
                if entries.is_empty() {
                    self.handle_input(Input::Message { from, message, entries: &votes });
                } else {
                    self.append_or_park(Append { from, message, entries, end });
                    // These precede the acknowledgement, which lets the leader's writers go on.
                    self.hub().peers.set_disk_report(self.engine().disk_report());
                    self.report_space();
                }
            }
            Body::PieceRequest { base: None, .. } => self.partition.sender().start(from, None),
            Body::DeltaRequest { since } => self.partition.sender().start(from, Some(since)),
            Body::PieceRequest { base, number } => self.partition.sender().send_piece(from, base, number),
            Body::Piece(SnapshotPiece { base, last: Some(end), .. })
                if self.partition.kind() == MemberKind::Log =>
            {
                self.reset_to(base, end);
            }
            Body::Piece(piece) => self.partition.receiver().accept_piece(from, piece),
            Body::Damaged => self.partition.repair().handle_damage_report(from),
            Body::DigestRequest { keep } => self.partition.scrub().send_digest(from, keep),
            Body::Digest(digest) => self.partition.scrub().handle_digest(from, digest),
            Body::PageWanted { page, kind } => self.partition.scrub().send_page(from, page, kind),
            Body::Page(bytes) => self.partition.scrub().handle_page(bytes),
            Body::HashRequest { point, range } => self.partition.scrub().hash_range(from, point, range),
            Body::Hashes { point, hashes } => self.partition.scrub().handle_hashes(from, point, hashes),
            Body::Differs => self.partition.scrub().handle_divergence(from),
            Body::Space { bytes } => self.record_space_report(from, bytes),
            Body::Held { upto } => self.partition.retention().set_trim_slot(upto),
            Body::Crowded { behind, bytes, bytes_max } => {
                self.partition.retention().handle_backlog_report(from, behind, bytes, bytes_max)
            }
        }
    }

    /// Appends entries, which must chain to the message's anchor. Returns the message if the engine does not admit them
    /// now.
    pub(super) fn receive_entries(self, append: Append) -> Option<Append> {
        let Append { from, message, entries, end } = append;
        let (ballot, after) = match message {
            Message::Accept { ballot, after, .. } | Message::Entries { ballot, after } => (ballot, after),
            _ => return None,
        };
        self.partition.retention().report_backlog();
        let row = self.partition.row();
        let mut votes = std::mem::take(&mut self.group.borrow_mut().votes);
        let mut before = after;
        votes.clear();
        for entry in &entries {
            let kind = kind_of(entry)?;
            if entry.slot != before.slot.next() {
                return None;
            }
            let checksum = entry.checksum(row.id, row.generation, before.checksum);
            votes.push(Vote { ballot, checksum, kind });
            before = Anchor { slot: entry.slot, checksum };
        }
        // A new leader resends entries not known to be chosen. Those already here need no more space.
        let known = self.partition.applied();
        let is_here = |(entry, vote): &(&Entry, &Vote)| {
            let is_same = |here: Position| here.checksum == vote.checksum;
            entry.slot <= known || self.engine().position(row.id, entry.slot).is_some_and(is_same)
        };
        let here = entries.iter().zip(&votes).take_while(is_here).count();
        if before.checksum != end {
            // It is sent again.
            return None;
        }
        if self.partition.held_work_in(&entries[here..], &self.group.borrow().meta).is_some() {
            return None;
        }
        if self.engine().admits_from(Source::Leader, row.id, &entries[here..]).is_err() {
            return Some(Append { from, message, entries, end });
        }
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        group.incoming = entries;
        group.incoming_from = after.slot.next();
        let input = Input::Message { from, message, entries: &votes };
        self.step(group, input);
        group.votes = votes;
        self.perform(group);
        if group.announcements == 0 {
            // Stay active until their outcome is known.
            self.announce(group);
        }
        None
    }
}

/// Whether a message acknowledges all that an earlier one to the same member does.
pub(super) fn subsumes(message: &Message, earlier: &Message) -> bool {
    match (*message, *earlier) {
        (
            Message::Accepted { ballot, upto, epoch },
            Message::Accepted { ballot: same, upto: before, epoch: bound },
        ) => ballot == same && upto >= before && epoch >= bound,
        _ => false,
    }
}

pub(super) fn plain(message: Message) -> Body {
    Body::Consensus { message, votes: Vec::new(), entries: Vec::new(), end: 0, members: None }
}

fn carrying(message: &Message, after: Anchor, entries: Vec<Entry>, end: u128) -> Body {
    let message = match *message {
        Message::Accept { ballot, generation, chosen, .. } => {
            Message::Accept { ballot, generation, after, chosen }
        }
        Message::Entries { ballot, .. } => Message::Entries { ballot, after },
        other => other,
    };
    Body::Consensus { message, votes: Vec::new(), entries, end, members: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::Ballot;

    #[test]
    fn an_ack_subsumes_only_acks_that_it_covers() {
        let ballot = |round| Ballot { round, replica: 1 };
        let accepted =
            |round, upto, epoch| Message::Accepted { ballot: ballot(round), upto: Slot(upto), epoch };
        let earlier = accepted(2, 5, 3);
        for (message, expected) in [
            (accepted(2, 5, 3), true),
            (accepted(2, 9, 4), true),
            (accepted(2, 4, 3), false),
            (accepted(2, 9, 0), false),
            (accepted(3, 9, 3), false),
            (Message::Behind { ballot: ballot(2), chosen: Slot(9) }, false),
        ] {
            assert_eq!(subsumes(&message, &earlier), expected, "{message:?}");
        }
        let probe = Message::Probe { ballot: ballot(2) };
        assert!(!subsumes(&probe, &probe), "everything else is said each time");
    }
}
