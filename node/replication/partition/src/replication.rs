//! Drives a replica's consensus state machine: feeds it inputs and executes its actions.
//!
//! Nothing here awaits. Records go to the engine in the order consensus requests, messages wait until the writes they
//! depend on are durable, and chosen entries are applied immediately. Messaging is in `replication/messages.rs`.

pub(crate) mod addresses;
pub(crate) mod backlog;
pub(crate) mod catch_up;
pub(crate) mod commit_notices;
mod flow_control;
pub(crate) mod freshness;
pub(crate) mod journal;
pub(crate) mod log_reader;
pub(crate) mod log_reset;
pub(crate) mod membership;
pub(crate) mod messages;
pub(crate) mod parking;
pub(crate) mod progress;
mod quorum_space;
mod reachability;
pub(crate) mod retention;
pub(crate) mod status;
pub(crate) mod takeover;

pub(crate) use addresses::{MemberAddresses, ReplicaEnvironment};
pub(crate) use catch_up::Backlogs;
pub(crate) use commit_notices::CommitNotices;
pub(crate) use log_reader::{LogReads, payload_bytes};
pub(crate) use retention::RetainedLog;

use crate::format::entry_metadata::EntryMetadata;
use crate::format::metadata::Metadata;
use crate::hub::elections::Candidate;
use crate::message::SnapshotEnd;
use crate::mutants;
use crate::partition::{Partition, component};
use crate::replication::journal::Writes;
use crate::scrub::consistency_points::ConsistencySchedule;
use crate::sessions::{Marker, RequestToken};
use crate::split::Split;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{
    Action, Anchor, EntryKind, Environment, Input, MemberId, Message, Output, Record, Replica, ReplicaRole,
    Time, Token, Vote,
};
use evenkeel_storage::{Activity, Attribution, Durable, Entry, Operation, Position, Refused, WalFailed};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::rc::{Rc, Weak};

/// How many heartbeats repeat a leader's chosen slot, in case some are lost.
const ANNOUNCEMENTS: u8 = 3;

/// The state of one member.
pub(crate) struct Group {
    pub replica: Replica,
    out: Output,
    /// Loads requested by consensus, served after the current step.
    loads: VecDeque<(MemberId, Slot, Slot)>,
    /// The payloads of entries that a step may ask to be written, from this slot on. One that was written has slot 0.
    incoming: Vec<Entry>,
    incoming_from: Slot,
    /// A reusable buffer for the votes of incoming entries.
    votes: Vec<Vote>,
    reading: log_reader::LogReadState,
    pub leader_reports: reachability::LeaderReports,
    /// Messages that wait for space in the engine. Their retry task owns them.
    parked: Weak<RefCell<VecDeque<parking::Append>>>,
    space_reports: flow_control::SpaceReports,
    /// Something has been proposed and not sent.
    is_unsent: bool,
    /// Messages that wait for a write.
    held: VecDeque<(Token, MemberId, Message, Vec<Vote>)>,
    durable: Token,
    pub addresses: MemberAddresses,
    pub meta: Metadata,
    pub check_schedule: ConsistencySchedule,
    /// The split entry that ends the log, once applied.
    pub split: Option<Box<Split>>,
    retained: RetainedLog,
    /// Writes with a token that are not applied yet.
    pub pending_tokens: FxHashMap<(u128, u64), Slot>,
    /// A snapshot is being installed. Consensus gets no input until it is durable.
    paused: bool,
    /// What has become durable meanwhile.
    deferred: Option<Token>,
    /// The trailer of the snapshot being reported to consensus.
    installed: Option<SnapshotEnd>,
    /// The last deadline registered with the hub.
    deadline: Option<Time>,
    announcements: u8,
    /// Until this time, a former leader still announces the chosen slot.
    announces_until: Time,
    /// The chosen slot when the last commit notice was scheduled.
    notice: Option<Slot>,
}

impl Group {
    pub fn new(
        replica: Replica,
        addresses: MemberAddresses,
        meta: Metadata,
        check_schedule: ConsistencySchedule,
        retained: RetainedLog,
    ) -> Group {
        Group {
            replica,
            out: Output::default(),
            loads: VecDeque::new(),
            incoming: Vec::new(),
            incoming_from: Slot(0),
            votes: Vec::new(),
            reading: log_reader::LogReadState::default(),
            parked: Weak::new(),
            space_reports: Default::default(),
            is_unsent: false,
            leader_reports: Default::default(),
            held: VecDeque::new(),
            durable: Token(0),
            addresses,
            meta,
            check_schedule,
            split: None,
            retained,
            pending_tokens: FxHashMap::default(),
            paused: false,
            deferred: None,
            installed: None,
            deadline: None,
            announcements: 0,
            announces_until: Time::default(),
            notice: None,
        }
    }

    /// The present member that lives on a core.
    pub fn member_on(&self, core: usize) -> Option<MemberId> {
        let ids = self.replica.configuration().ids();
        ids.iter().copied().find(|&id| self.addresses.core(id) == Some(core))
    }

    /// Frees memory that an idle group does not need.
    fn enter_idle(&mut self) {
        self.replica.shrink();
        self.out = Output::default();
        self.loads = VecDeque::new();
        self.incoming = Vec::new();
        self.votes = Vec::new();
        self.held.shrink_to_fit();
        self.pending_tokens.shrink_to_fit();
    }

    /// Whether this member drops all input. Its peers retransmit.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Stops passing input to consensus.
    pub fn pause(&mut self) {
        self.paused = true;
    }

    /// Ends the pause. Returns the last write that became durable meanwhile.
    pub fn resume(&mut self) -> Option<Token> {
        assert!(self.paused, "a snapshot is installed while consensus is paused");
        self.paused = false;
        self.deferred.take()
    }

    /// Stores the trailer of the snapshot about to be reported to consensus.
    pub fn set_installed(&mut self, end: SnapshotEnd) {
        self.installed = Some(end);
    }

    pub fn leads(&self) -> bool {
        self.replica.role() == ReplicaRole::Leader
    }

    /// The non-item state as of the last applied entry, encoded as for a snapshot. Only log replicas and mutants omit
    /// the write outcomes.
    pub fn state(&self, with_outcomes: bool) -> Rc<[u8]> {
        if self.is_log_replica() {
            return self.meta.without_sessions().encode(self.retained.members());
        }
        let membership = self.addresses.membership(self.replica.configuration());
        if with_outcomes {
            self.meta.encode(&membership)
        } else {
            self.meta.without_sessions().encode(&membership)
        }
    }
}

/// Builds an entry that consensus has made itself.
fn own_entry(addresses: &MemberAddresses, slot: Slot, kind: &EntryKind) -> Entry {
    let has_payload = match kind {
        EntryKind::Command => true,
        EntryKind::Swap(next) => next.is_last(),
        EntryKind::Noop => false,
    };
    assert!(!has_payload, "a write and the end of a log come with their payload");
    addresses.sealed(slot, kind)
}

/// An entry's consensus kind; `None` if no replica can have produced it.
pub(crate) fn kind_of(entry: &Entry) -> Option<EntryKind> {
    match EntryMetadata::of(entry).ok()? {
        Some(EntryMetadata::Members(members)) => Some(EntryKind::Swap(members.configuration)),
        Some(EntryMetadata::Split(split)) => Some(EntryKind::Swap(split.members.configuration)),
        None if entry.operations.is_empty() => Some(EntryKind::Noop),
        _ => Some(EntryKind::Command),
    }
}

pub(crate) fn position(anchor: Anchor) -> Position {
    Position { slot: anchor.slot, checksum: anchor.checksum }
}

pub(crate) fn anchor(position: Position) -> Anchor {
    Anchor { slot: position.slot, checksum: position.checksum }
}

component! {
    /// Drives consensus: persists, sends and applies log entries.
    pub(crate) struct Replication { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Passes an input to consensus and executes the resulting actions.
    pub(crate) fn handle_input(self, input: Input<'_>) {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        if group.paused {
            return;
        }
        self.step(group, input);
        self.perform(group);
        if group.leads() {
            // A vote, a timeout or a change of liveness may alter which followers the writers must wait for.
            self.engine().wake_waiters();
        }
    }

    /// Proposes an entry if the engine admits it, to be sent at the end of this event loop turn. A rejection has no
    /// effect.
    pub(crate) fn propose_entry(
        self,
        group: &mut Group,
        entry: Entry,
        checksum: u128,
        now_ns: u64,
    ) -> Result<(), evenkeel_paxos::ProposeError> {
        let slot = entry.slot;
        let last = if entry.lasting { EntryMetadata::split(&entry) } else { None };
        group.incoming.clear();
        group.incoming.push(entry);
        group.incoming_from = slot;
        let now = Time(if group.replica.is_sole() { 0 } else { now_ns });
        let environment = self.partition.environment(&group.addresses);
        let replica = &mut group.replica;
        let out = &mut group.out;
        let proposed = match last {
            Some(split) => replica.seal_with(now, split.members.configuration, checksum, &environment, out),
            None => replica.propose(now, &[checksum], &environment, out),
        };
        let first = proposed.inspect_err(|_| {
            // Otherwise an entry that consensus itself puts into this slot later would be taken for this one.
            if !self.mutant_enabled(mutants::REJECTED_PAYLOAD_KEPT) {
                group.incoming.clear();
            }
        })?;
        assert_eq!(first, slot, "a proposal follows the end of the log");
        self.perform(group);
        if !group.replica.is_sole() && !group.is_unsent {
            group.is_unsent = true;
            self.partition.journal.send_later(self.partition.this());
        }
        Ok(())
    }

    /// Executes a step's actions and any follow-up steps.
    fn perform(self, group: &mut Group) {
        let mut out = std::mem::take(&mut group.out);
        loop {
            let actions = std::mem::take(&mut out.actions);
            for action in &actions {
                self.act(group, action, &out);
            }
            out.actions = actions;
            out.clear();
            self.partition.catch_up().advance_backlogs(group);
            let Some((to, after, upto)) = group.loads.pop_front() else { break };
            self.load(group, to, after, upto, &mut out);
        }
        group.out = out;
        group.incoming.clear();
        self.partition.retention().update_trim_slot(group);
        self.set_deadline(group);
        self.publish_status(group);
        self.partition.lifecycle.wake_readers();
    }

    fn act(self, group: &mut Group, action: &Action, out: &Output) {
        if self.partition.is_split()
            && !matches!(action, Action::Send { message: Message::Commit { .. }, .. })
        {
            // Send peers nothing but the end of the log.
            return;
        }
        match action {
            Action::Persist { token, record, entries } => {
                self.persist(group, *token, record, out.span(entries));
            }
            Action::Send { to, message, entries, after } => {
                let votes = out.span(entries);
                group.addresses.set_chosen_sent(*to, commit_notices::chosen_in(message, votes.len()));
                if *after <= group.durable || self.mutant_enabled(mutants::SENT_BEFORE_DURABLE) {
                    self.send(group, *to, message, votes);
                } else {
                    group.held.push_back((*after, *to, *message, votes.to_vec()));
                }
            }
            Action::Committed { chosen } => self.advance(group, chosen.slot),
            Action::Leadership { leads, .. } => self.on_leadership(group, *leads),
            Action::Elected { cause, former } => {
                let former =
                    former.and_then(|member| group.addresses.address(member)).map(|address| address.node);
                self.hub().leader_changes.borrow_mut().record(*cause, self.id(), former);
            }
            Action::Load { to, after, upto } => group.loads.push_back((*to, *after, *upto)),
            Action::NeedSnapshot { from, base } => {
                self.partition.receiver().fetch_snapshot(group, *from, *base)
            }
            Action::Blocked { .. } => self.partition.observations.is_blocked.set(true),
            Action::Removed => self.partition.lifecycle.mark_removed(),
        }
    }

    fn persist(self, group: &mut Group, token: Token, record: &Record, votes: &[Vote]) {
        if self.partition.lifecycle.is_halted() {
            return;
        }
        if self.engine().log_failure().is_some() {
            // The WAL accepts no more records, so it has diverged from the consensus state. Waiting writes receive its
            // error.
            self.partition.lifecycle.drain();
        }
        let id = self.id();
        // Recovery discards entries recorded as chosen, so a log replica records only what it has already trimmed.
        let known = |chosen: Slot| {
            if group.is_log_replica() { self.engine().applied(id).slot } else { chosen }
        };
        let written = match *record {
            Record::Promise { ballot } => self.engine().promise(id, ballot),
            Record::Accept { ballot, after, chosen } if votes.is_empty() => {
                self.engine().accepted(id, ballot, position(after), known(chosen).min(after.slot))
            }
            Record::Accept { after, chosen, .. } => {
                let chosen = known(chosen);
                self.write_entries(group, after.slot, chosen, votes)
            }
            Record::Begin { base, configuration } => self.write_reset(group, base, &configuration),
        };
        match written {
            Ok(durable) => self.partition.journal.push(
                self.partition.this(),
                token,
                durable,
                self.hub().proposed_ns.get(),
            ),
            Err(refused) => self.partition.halt(&refused),
        }
    }

    fn write_entries(
        self,
        group: &mut Group,
        after: Slot,
        chosen: Slot,
        votes: &[Vote],
    ) -> Result<Durable, Refused> {
        assert!(!votes.is_empty(), "an accept without entries has a record of its own");
        let mut slot = after;
        let mut durable = None;
        for vote in votes {
            slot = slot.next();
            let index = slot.0.checked_sub(group.incoming_from.0).and_then(|at| usize::try_from(at).ok());
            let entry = match index.and_then(|index| group.incoming.get_mut(index)) {
                Some(arrived) if arrived.slot == slot => arrived,
                _ => &mut own_entry(&group.addresses, slot, &vote.kind),
            };
            entry.ballot = vote.ballot;
            entry.chosen = chosen.min(slot);
            self.partition.observe(entry.timestamp);
            if entry.lasting {
                group.addresses.learn_from(self.hub(), self.id(), entry);
            }
            // Writes complete in order, so the last covers all.
            drop(durable.replace(self.engine().append_from(self.id(), entry, vote.checksum)?));
        }
        Ok(durable.expect("there is at least one"))
    }

    /// Applies chosen entries and wakes their waiters.
    fn advance(self, group: &mut Group, slot: Slot) {
        // If the WAL has failed or rejected an entry, there is nothing to apply.
        let is_halted =
            self.partition.lifecycle.is_halted() && !self.mutant_enabled(mutants::HALTED_REPLICA_APPLIES);
        if slot <= self.partition.applied() || is_halted || self.partition.lifecycle.is_suspended() {
            return;
        }
        if group.is_log_replica() {
            self.partition.lifecycle.set_applied(slot);
            self.partition.retention().trim_log(group);
        } else {
            self.apply(group, slot);
        }
        self.announce(group);
        self.schedule_notice(group);
    }

    /// Schedules this member's announcements for the next heartbeats.
    fn announce(self, group: &mut Group) {
        group.announcements = ANNOUNCEMENTS;
        self.hub().announce(self.id());
    }

    /// Applies what is chosen to the content.
    fn apply(self, group: &mut Group, slot: Slot) {
        assert!(!group.is_log_replica(), "a log replica has no items");
        assert!(slot > self.partition.applied(), "an entry is applied once");
        assert!(
            !self.partition.lifecycle.is_suspended(),
            "nothing is applied to data that is being replaced"
        );
        self.partition.catch_up().extend_backlogs(slot);
        let _attribution = Attribution::enter(self.id(), Activity::Writes);
        while let Some(point) = self.apply_to_point(group, slot) {
            self.partition.scrub().on_point(group, point, slot);
        }
        self.partition.lifecycle.set_applied(slot);
        let most = self.engine().charge_state_bytes(self.id(), group.meta.sessions.bytes() as u64);
        group.meta.sessions.limit(usize::try_from(most).unwrap_or(usize::MAX));
        if self.mutant_enabled(mutants::EVICTED_TOKENS_DROPPED) {
            group.meta.sessions.shrink_evicted(0);
        }
        self.partition.retention().keep_back(group);
        if group.split.is_some() {
            let _attribution = Attribution::enter(self.id(), Activity::Splits);
            self.partition.splitter().end(group);
        }
    }

    /// Applies up to `slot`, or stops at the next consistency point and returns it.
    fn apply_to_point(self, group: &mut Group, slot: Slot) -> Option<Slot> {
        let leads = group.leads();
        let Group {
            meta: Metadata { sessions, settings, features },
            pending_tokens,
            check_schedule,
            split,
            ..
        } = group;
        let mut point = None;
        let mut has_new_features = false;
        let mut has_new_settings = false;
        self.engine().apply(self.id(), slot, |entry| {
            check_schedule.pass(entry);
            self.partition.watches.pass(entry);
            self.hub().absent_keys.borrow_mut().invalidate(self.id(), entry);
            let metadata = EntryMetadata::of(entry).expect("it was read when it came");
            match &metadata {
                Some(EntryMetadata::Token(metadata)) => {
                    pending_tokens.remove(&(metadata.token.session, metadata.token.sequence));
                    sessions.record(metadata, entry.slot, entry.timestamp, first_image(entry));
                }
                Some(EntryMetadata::Settings(next)) if next.version > settings.version => {
                    let _attribution = Attribution::enter(self.id(), Activity::Settings);
                    assert!(!self.hub().config.planted_settings_panics.contains(&self.id()), "planted panic");
                    settings.renew(*next);
                    has_new_settings = true;
                    sessions.pass(entry.timestamp);
                }
                Some(EntryMetadata::Split(last)) => {
                    *split = Some(last.clone());
                    sessions.pass(entry.timestamp);
                }
                Some(
                    next @ (EntryMetadata::Table(_) | EntryMetadata::TxnState(_) | EntryMetadata::Global(_)),
                ) => {
                    let is_table = matches!(next, EntryMetadata::Table(_));
                    let _attribution = is_table.then(|| Attribution::enter(self.id(), Activity::Settings));
                    has_new_settings |= is_table;
                    if features.pass(next) && leads {
                        self.hub().work_queue.add(self.id());
                    }
                    has_new_features = true;
                    sessions.pass(entry.timestamp);
                }
                Some(
                    EntryMetadata::Settings(_) | EntryMetadata::Members(_) | EntryMetadata::ConsistencyPoint,
                )
                | None => sessions.pass(entry.timestamp),
            }
            point = (metadata == Some(EntryMetadata::ConsistencyPoint)).then_some(entry.slot);
            if point.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        sessions.shrink(self.hub().config.outcomes_bytes_max);
        if has_new_settings && split.is_none() {
            self.partition.record_applied();
        }
        if has_new_features {
            let _attribution = has_new_settings.then(|| Attribution::enter(self.id(), Activity::Settings));
            self.partition.vectors().start(features);
            self.partition.transactions().update_reservation(group);
        }
        point
    }

    /// Applies the entries chosen while applying was suspended, if it was.
    pub(crate) fn resume_apply(self, group: &mut Group) {
        if self.partition.lifecycle.resume_apply() {
            let chosen = group.replica.chosen().slot;
            self.advance(group, chosen);
        }
    }

    /// Leadership was won or lost.
    fn on_leadership(self, group: &mut Group, leads: bool) {
        if leads {
            self.resume_apply(group);
        } else if self.partition.lifecycle.leads() {
            // A follower that misses the change would take this core's silence for an idle group.
            group.announces_until = self.hub().now().after(freshness::STALE_AFTER_NS);
        }
        group.pending_tokens.clear();
        if leads {
            self.adopt(group);
        }
        self.partition.transactions().update_reservation(group);
        self.partition.leadership_changed(leads);
    }

    pub(crate) fn set_deadline(self, group: &mut Group) {
        let sole = group.replica.is_sole();
        let wake = if sole || self.partition.lifecycle.is_halted() { None } else { group.replica.wake() };
        if wake.is_none() || group.leads() {
            self.hub().timers.end_election(self.id(), || self.hub().now());
        }
        // Its children must take over immediately.
        let wake = if self.partition.is_split() { Some(Time(0)) } else { wake };
        if wake != group.deadline {
            self.hub().timers.set_deadline(self.id(), group.deadline, wake);
            group.deadline = wake;
        }
    }

    /// This group's priority in the election queue; `None` if this member leads.
    pub(crate) fn candidate(self) -> Option<Candidate> {
        let group = self.group.borrow();
        if group.leads() {
            return None;
        }
        let environment = self.partition.environment(&group.addresses);
        let now = self.hub().now();
        let own = group.replica.member().id;
        let configuration = group.replica.configuration();
        let is_heard = |id: MemberId| id == own || environment.given(id).live(now);
        let rank = configuration.ids().iter().position(|&id| id == own).unwrap_or(usize::MAX);
        let is_cut = configuration
            .ids()
            .iter()
            .filter_map(|&id| group.addresses.core(id))
            .any(|core| self.hub().peers.is_cut(core));
        let led_elsewhere = if is_cut { group.leader_reports.valid_until() } else { None };
        Some(Candidate {
            lacks_quorum: !group.replica.may_elect(is_heard),
            led_elsewhere,
            rank,
            id: self.id(),
        })
    }

    pub(crate) fn on_deadline(self) {
        self.group.borrow_mut().deadline = None;
        self.handle_input(Input::Tick);
    }

    /// Support began or lapsed with a core on which a member of this group lives.
    pub(crate) fn on_liveness(self) {
        let waits = {
            let group = self.group.borrow();
            // A member in the election queue is woken when it may start.
            !group.leads() && group.deadline.is_some_and(|at| at <= self.hub().now())
        };
        if !waits {
            self.handle_input(Input::Liveness);
            self.partition.retention().repeat_trim_slot();
        }
    }

    /// A leader's announcements may all be lost, or overtake the entry. A follower with entries not known to be chosen
    /// therefore polls until it knows.
    fn query_chosen(self, group: &mut Group) -> bool {
        if self.partition.lifecycle.is_halted() {
            return false;
        }
        let Some((leader, chosen_query)) = group.replica.chosen_query() else { return false };
        self.send_body(group, leader, messages::plain(chosen_query));
        group.announcements = ANNOUNCEMENTS;
        true
    }

    /// Called after a round of announcements; returns whether another one is wanted. After the last one the group is
    /// idle.
    pub(crate) fn announced(self) -> bool {
        let mut group = self.group.borrow_mut();
        group.announcements = group.announcements.saturating_sub(1);
        if group.announcements == 0 && !self.query_chosen(&mut group) {
            group.enter_idle();
            self.engine().shrink_idle(self.id());
        }
        group.announcements > 0
    }

    /// Passes an input to consensus. The caller then performs the resulting actions.
    fn step(self, group: &mut Group, input: Input<'_>) {
        let now = self.partition.now(&group.replica);
        let environment = self.partition.environment(&group.addresses);
        self.track_freshness(group, now);
        group.replica.step(now, input, &environment, &mut group.out);
    }
}

impl<D: Disk, R: Runtime> Writes for Partition<D, R> {
    fn send_proposed(&self) {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        group.is_unsent = false;
        if group.paused {
            return;
        }
        let now = self.now(&group.replica);
        let environment = self.environment(&group.addresses);
        group.replica.send_proposed(now, &environment, &mut group.out);
        self.replication().perform(group);
    }

    fn unreported(&self) -> &Cell<Option<Token>> {
        &self.unreported
    }

    fn persisted(&self, token: Token) {
        let _attribution = Attribution::enter(self.row.id, Activity::Replication);
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        if group.paused {
            group.deferred = Some(token);
            return;
        }
        assert!(group.deferred.is_none(), "the end of a pause takes the deferred write");
        group.durable = group.durable.max(token);
        self.replication().step(group, Input::Persisted { token });
        while group.held.front().is_some_and(|held| held.0 <= token) {
            let (_, to, message, votes) = group.held.pop_front().expect("checked on the line above");
            let next = group.held.front().filter(|next| next.0 <= token && next.1 == to);
            let is_superfluous = next.is_some_and(|next| messages::subsumes(&next.2, &message));
            // Once its records are dropped, a replica no longer acknowledges them.
            if !is_superfluous && !self.lifecycle.is_halted() {
                self.replication().send(group, to, &message, &votes);
            }
        }
        self.replication().perform(group);
    }

    fn failed(&self, reason: &WalFailed) {
        self.halt_because(reason);
    }
}

/// The new image of a write with a token. The item precedes its derived rows.
pub(crate) fn first_image(entry: &Entry) -> Option<&Rc<[u8]>> {
    match entry.operations.first() {
        Some(Operation::Put { image, .. }) => Some(image),
        Some(Operation::Delete { .. }) | None => None,
    }
}

/// Whether this write has a pending marker.
#[inline]
pub(crate) fn has_pending_marker(group: &RefCell<Group>, token: RequestToken) -> bool {
    let pending = &group.borrow().pending_tokens;
    let markers = [Marker::Retried, Marker::Rejected].map(|marker| token.marker(marker));
    markers.iter().any(|marker| pending.contains_key(&(marker.session, marker.sequence)))
}

/// The slot of the pending write with this token, or of its pending rejection.
pub(crate) fn pending_slot(group: &RefCell<Group>, token: RequestToken) -> Option<Slot> {
    let pending = &group.borrow().pending_tokens;
    let slot = |token: RequestToken| pending.get(&(token.session, token.sequence)).copied();
    slot(token).or_else(|| slot(token.marker(Marker::Rejected)))
}
