//! A small world of real replicas, in which each message, write and tick is one move.
//!
//! Invariants are checked after every move; a failure is a [`Violation`].

use crate::changes::Numbers;
use crate::node::{DeferredMessage, NODES_MAX, Node, SUPPORT, TestEnvironment, Write, checksum};
use evenkeel_model::Slot;
use evenkeel_paxos::{
    Action, Anchor, Configuration, Input, Member, MemberId, MemberKind, Message, Mutation, Output,
    ProposeError, Replica, ReplicaRole, Settings, Support, SupportSettings, SupportTable, Time, Vote,
};
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

/// A message in flight between two cores.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Packet {
    pub from: MemberId,
    pub to: MemberId,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    Group(Message, Vec<Vote>),
    Support(Support),
    Snapshot(Anchor, Configuration),
}

/// One action of the searcher. Nodes and packets are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// A packet arrives. With `again`, a duplicate stays in flight.
    Deliver {
        packet: usize,
        again: bool,
    },
    /// A packet is lost.
    Drop {
        packet: usize,
    },
    /// The oldest write of a node is durable.
    Persist {
        node: usize,
    },
    /// A node crashes and restarts; some of its in-flight writes survive.
    Crash {
        node: usize,
        records: usize,
        entries: usize,
    },
    /// A clean shutdown, which records when granted support expires, and a restart.
    Restart {
        node: usize,
    },
    /// A node loses its disk, for ever.
    Wipe {
        node: usize,
    },
    /// Time advances on all nodes.
    Tick,
    /// So much time passes that all support runs out.
    Wait,
    /// A clock runs ahead of the others.
    Drift {
        node: usize,
    },
    /// A machine is paused while time passes. Only a clock that stops in the pause would not show it.
    Pause {
        node: usize,
    },
    /// A read arrives at a leader, which requests confirmation of its lease.
    Read {
        node: usize,
    },
    /// A clock jumps back for one reading.
    Back {
        node: usize,
    },
    /// A replica checks the time.
    Time {
        node: usize,
    },
    /// A core sends its support message.
    Support {
        from: usize,
        to: usize,
    },
    /// A core asks another one for support and gets the answer at once.
    Exchange {
        from: usize,
        to: usize,
    },
    Campaign {
        node: usize,
    },
    /// A write.
    Propose {
        node: usize,
    },
    Transfer {
        node: usize,
        to: usize,
    },
    /// A leader swaps members.
    Swap {
        node: usize,
        remove: usize,
        add: usize,
    },
    /// A leader reserves a member id.
    Reserve {
        node: usize,
    },
    /// The leader of a single-member group adds two members.
    Grow {
        node: usize,
        add: [usize; 2],
    },
    /// A leader seals the log.
    End {
        node: usize,
    },
    /// A leader's commit message is sent to the others.
    Announce {
        node: usize,
    },
    /// A checkpoint removes the log up to the last chosen entry.
    Trim {
        node: usize,
    },
    /// A node is cut off or reconnected.
    Cut {
        node: usize,
    },
}

/// A read that waits for a quorum to confirm the lease.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Read {
    pub node: usize,
    /// Only requests from this time on confirm it.
    pub since: Time,
    /// What was acknowledged when it arrived.
    pub acknowledged: Slot,
}

#[derive(Clone, Debug)]
pub struct World {
    pub settings: Rc<Settings>,
    pub nodes: Vec<Node>,
    pub packets: Vec<Packet>,
    pub proposals: u32,
    /// Bitmask of members with corrupt data, known to all members.
    pub damaged: u32,
    pub numbers: Numbers,
    /// The entry of each slot that some member said was chosen.
    pub chosen: BTreeMap<Slot, u128>,
    /// Each write's checksum, mapped to that of its predecessor when proposed.
    pub parents: BTreeMap<u128, u128>,
    /// The last slot that a leader said was chosen: the writes up to it may have been acknowledged.
    pub acknowledged: Slot,
    /// Whether clocks stop in pauses, so that leases overlap and reads need confirmation.
    pub hides_pauses: bool,
    pub read: Option<Read>,
    /// Whether a lagging log replica skips the chosen prefix whenever allowed, rather than only when the leader has
    /// trimmed its log.
    pub skips: bool,
    /// Whether events are counted; a search over states does not need that.
    pub counts_events: bool,
    /// Event counts by name.
    pub seen: BTreeMap<&'static str, u64>,
}

pub fn member(id: u32, kind: MemberKind) -> Member {
    Member { id: MemberId(id), kind }
}

impl World {
    /// A world with initial members, numbered from 1, and potential joiners. Ids up to `id_max` start out reserved.
    pub fn new(settings: Settings, initial: u32, joiners: &[MemberKind], id_max: u32) -> World {
        let joiners = joiners.iter().zip(initial + 1..).map(|(&kind, id)| member(id, kind));
        let initial: Vec<Member> = (1..=initial).map(|id| member(id, MemberKind::Storage)).collect();
        let first = Configuration::restore(0, MemberId(id_max), &initial);
        let first = first.expect("the initial members' ids are among those reserved");
        let mut nodes: Vec<Node> = initial
            .iter()
            .copied()
            .chain(joiners)
            .map(|member| Node::new(member, first, u64::from(member.id.0 - 1) * 3))
            .collect();
        assert!(nodes.len() <= NODES_MAX);
        let trap = settings.trap;
        for node in &mut nodes {
            node.supports = with_mutant(node, trap);
        }
        World {
            settings: Rc::new(settings),
            nodes,
            packets: Vec::new(),
            proposals: 0,
            damaged: 0,
            numbers: Numbers::default(),
            chosen: BTreeMap::new(),
            parents: BTreeMap::new(),
            acknowledged: Slot(0),
            hides_pauses: false,
            read: None,
            skips: false,
            counts_events: true,
            seen: BTreeMap::new(),
        }
    }

    pub fn record_event(&mut self, event: &'static str) {
        if self.counts_events {
            *self.seen.entry(event).or_default() += 1;
        }
    }

    /// Disables the mutant; support granted under it remains.
    pub fn disable_mutant(&mut self) {
        Rc::make_mut(&mut self.settings).trap = None;
        for node in &mut self.nodes {
            node.supports.disable_mutant();
        }
    }

    /// Whether a move is possible now and would change anything.
    pub fn can(&self, step: Move) -> bool {
        let up = |node: usize| !self.nodes[node].lost;
        match step {
            Move::Deliver { packet, .. } => {
                let Packet { from, to, .. } = self.packets[packet];
                let cut = |id: MemberId| self.nodes[id.0 as usize - 1].cut;
                !cut(from) && !cut(to) && up(to.0 as usize - 1)
            }
            Move::Persist { node } => up(node) && !self.nodes[node].queue.is_empty(),
            Move::Propose { node } | Move::Reserve { node } | Move::End { node } | Move::Read { node } => {
                up(node) && self.nodes[node].term().is_some()
            }
            Move::Announce { node } => up(node) && self.nodes[node].replica.announcement().is_some(),
            Move::Transfer { node, to } => {
                node != to && up(node) && self.nodes[node].replica.role() == ReplicaRole::Leader
            }
            Move::Swap { node, remove, add } => {
                let leader = &self.nodes[node].replica;
                up(node)
                    && leader.role() == ReplicaRole::Leader
                    && leader.configuration().contains(MemberId(remove as u32 + 1))
                    && !leader.configuration().contains(MemberId(add as u32 + 1))
            }
            Move::Grow { node, .. } => {
                let is_single = self.nodes[node].replica.configuration().ids().len() == 1;
                up(node) && self.nodes[node].term().is_some() && is_single
            }
            Move::Time { node } => {
                let node = &self.nodes[node];
                !node.lost && node.replica.wake().is_none_or(|wake| wake <= node.now())
            }
            Move::Support { from, to } => from != to && up(from) && up(to),
            Move::Exchange { from, to } => {
                from != to && up(from) && up(to) && !self.nodes[from].cut && !self.nodes[to].cut
            }
            Move::Trim { node } => {
                let node = &self.nodes[node];
                let room = node.disk.chosen() > node.disk.base().0.slot;
                // Until a change of members is chosen, the new ones may need what was proposed before it.
                let keeps = node.replica.member().kind == MemberKind::Log || node.is_changing();
                !node.lost && room && !keeps
            }
            Move::Crash { node, .. }
            | Move::Restart { node }
            | Move::Wipe { node }
            | Move::Drift { node }
            | Move::Pause { node }
            | Move::Back { node }
            | Move::Campaign { node }
            | Move::Cut { node } => up(node),
            Move::Drop { .. } | Move::Tick | Move::Wait => true,
        }
    }

    /// Makes a move and checks the invariants.
    pub fn make(&mut self, step: Move) -> Result<(), Violation> {
        match step {
            Move::Deliver { packet, again } => {
                let packet =
                    if again { self.packets[packet].clone() } else { self.packets.swap_remove(packet) };
                self.deliver(packet)?;
            }
            Move::Drop { packet } => drop(self.packets.swap_remove(packet)),
            Move::Persist { node } => self.persist(node)?,
            Move::Crash { node, records, entries } => self.crash(node, records, entries, true)?,
            Move::Restart { node } => self.crash(node, usize::MAX - 1, 0, false)?,
            Move::Wipe { node } => self.wipe(node),
            Move::Tick => {
                for node in &mut self.nodes {
                    node.clock += 1;
                }
            }
            Move::Wait => {
                let wait = SupportTable::restart_wait_ns(&SUPPORT);
                for node in &mut self.nodes {
                    node.clock += wait + 1;
                }
            }
            Move::Drift { node } => {
                self.nodes[node].clock += 1;
                self.nodes[node].drifts += 1;
            }
            Move::Pause { node } => self.pause(node),
            Move::Read { node } => self.begin_read(node),
            Move::Back { node } => self.back(node)?,
            Move::Time { node } => self.input(node, Input::Tick)?,
            Move::Support { from, to } => self.send_support(from, to),
            Move::Exchange { from, to } => {
                for (from, to) in [(from, to), (to, from)] {
                    self.send_support(from, to);
                    let packet = self.packets.pop().expect("sent on the line above");
                    self.deliver(packet)?;
                }
            }
            Move::Campaign { node } => self.input(node, Input::Campaign)?,
            Move::Propose { node } => self.propose(node)?,
            Move::Transfer { node, to } => {
                self.record_event("relinquish");
                self.input(node, Input::Transfer { to: Some(MemberId(to as u32 + 1)) })?;
            }
            Move::Swap { node, remove, add } => self.swap(node, remove, add)?,
            Move::Reserve { node } => self.reserve(node)?,
            Move::Grow { node, add } => self.grow(node, add)?,
            Move::End { node } => self.end(node)?,
            Move::Announce { node } => self.announce(node),
            Move::Trim { node } => self.trim(node),
            Move::Cut { node } => self.nodes[node].cut ^= true,
        }
        if self.hides_pauses { self.check_confirmed_read() } else { self.check_reads() }
    }

    fn deliver(&mut self, Packet { from, to, body }: Packet) -> Result<(), Violation> {
        let at = to.0 as usize - 1;
        match body {
            Body::Group(message, entries) => {
                self.input(at, Input::Message { from, message, entries: &entries })
            }
            Body::Support(support) => {
                let node = &mut self.nodes[at];
                let now = node.now();
                if node.supports.receive(now, from.0 as usize - 1, &support) {
                    self.input(at, Input::Liveness)?;
                }
                Ok(())
            }
            Body::Snapshot(base, configuration) => {
                self.record_event("snapshot installed");
                let record = evenkeel_paxos::Record::Begin { base, configuration };
                self.nodes[at].disk.apply(&record, &[]);
                self.nodes[at].view.apply(&record, &[]);
                self.input(at, Input::Installed { base, configuration })
            }
        }
    }

    fn persist(&mut self, at: usize) -> Result<(), Violation> {
        let node = &mut self.nodes[at];
        let write = node.queue.pop_front().expect("only asked when there is one");
        node.disk.apply(&write.record, &write.entries);
        node.durable = write.token;
        let promised = node.disk.promised();
        if self.settings.trap.is_some() && !node.promises.contains(&promised) {
            node.promises.push(promised);
        }
        let from = node.id();
        let (go, wait) = node.held.drain(..).partition(|held| held.after <= write.token);
        node.held = wait;
        self.packets.extend(released(from, go));
        self.input(at, Input::Persisted { token: write.token })
    }

    fn crash(&mut self, at: usize, records: usize, entries: usize, unclean: bool) -> Result<(), Violation> {
        let trap = self.settings.trap;
        if !unclean {
            while !self.nodes[at].queue.is_empty() {
                self.persist(at)?;
            }
        }
        let node = &mut self.nodes[at];
        if entries > 0 && node.queue.get(records).is_some_and(|write| entries < write.entries.len()) {
            self.record_event("cut tail");
        }
        self.nodes[at].crash(records, entries, trap, unclean);
        self.input(at, Input::Tick)
    }

    fn wipe(&mut self, at: usize) {
        self.record_event("disk lost");
        if self.settings.trap == Some(Mutation::IdentityReused) {
            let node = &mut self.nodes[at];
            let initial = node.replica.configuration();
            let member = node.replica.member();
            let clock = node.clock;
            let incarnation = node.incarnation;
            if initial.version == 0 && initial.contains(member.id) {
                *node = Node::new(member, *initial, clock);
                node.incarnation = incarnation;
                node.crash(0, 0, self.settings.trap, true);
            }
            return;
        }
        self.nodes[at].lost = true;
        self.nodes[at].queue.clear();
        self.nodes[at].held.clear();
    }

    fn pause(&mut self, at: usize) {
        let stops = self.hides_pauses || self.settings.trap == Some(Mutation::ClockStopsInPause);
        for (other, node) in self.nodes.iter_mut().enumerate() {
            if other != at || !stops {
                node.clock += 1;
            }
        }
    }

    fn begin_read(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let since = node.supports.next_request(node.now());
        let from = node.id();
        let body = Body::Support(node.supports.confirmation_request(since));
        let others = self.nodes.iter().map(Node::id).filter(|&to| to != from);
        self.packets.extend(others.map(|to| Packet { from, to, body: body.clone() }));
        self.read = Some(Read { node: at, since, acknowledged: self.acknowledged });
    }

    /// Makes a replica see its clock jump back for one reading.
    fn back(&mut self, at: usize) -> Result<(), Violation> {
        self.input(at, Input::Liveness)?;
        let clock = self.nodes[at].clock;
        self.nodes[at].clock = clock.saturating_sub(5);
        let may = self.may_read(at);
        let outcome = if may { self.check_reads() } else { Ok(()) };
        self.nodes[at].clock = clock;
        outcome
    }

    fn send_support(&mut self, from: usize, to: usize) {
        let node = &mut self.nodes[from];
        let now = node.now();
        let body = Body::Support(node.supports.message(now, to, true));
        self.packets.push(Packet { from: node.id(), to: self.nodes[to].id(), body });
    }

    fn propose(&mut self, at: usize) -> Result<(), Violation> {
        self.proposals += 1;
        let parent = self.nodes[at].replica.end().checksum;
        let value = checksum(parent, &self.proposals);
        self.parents.insert(value, parent);
        let taken = self.act(at, |replica, now, env, out| {
            let taken = replica.propose(now, &[value], env, out);
            if taken.is_ok() {
                replica.send_proposed(now, env, out);
            }
            taken
        })?;
        if taken == Err(ProposeError::SwapPending) {
            self.record_event("proposal refused for a swap");
        }
        Ok(())
    }

    fn announce(&mut self, at: usize) {
        let message = self.nodes[at].replica.announcement().expect("only asked of a leader");
        let from = self.nodes[at].id();
        let ids: Vec<MemberId> = self.nodes.iter().map(Node::id).filter(|&id| id != from).collect();
        self.packets.extend(ids.into_iter().map(|to| Packet {
            from,
            to,
            body: Body::Group(message, Vec::new()),
        }));
    }

    fn trim(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let slot = node.disk.chosen();
        node.disk.trim(slot);
        node.view.trim(slot);
    }

    /// Passes one input to a replica and carries out the resulting actions.
    pub fn input(&mut self, at: usize, input: Input<'_>) -> Result<(), Violation> {
        self.act(at, |replica, now, env, out| replica.step(now, input, env, out))
    }

    /// Makes one call of a replica and carries out the resulting actions.
    pub fn act<T>(
        &mut self,
        at: usize,
        call: impl FnOnce(&mut Replica, Time, &TestEnvironment<'_>, &mut Output) -> T,
    ) -> Result<T, Violation> {
        let node = &mut self.nodes[at];
        let now = node.now();
        let term = node.term();
        let environment =
            TestEnvironment { settings: &self.settings, supports: &node.supports, damaged: self.damaged };
        let mut out = Output::default();
        let answer = call(&mut node.replica, now, &environment, &mut out);
        if term.is_some() && term == node.term() {
            self.check_learners(at, &out)?;
        }
        self.execute(at, out)?;
        Ok(answer)
    }

    fn execute(&mut self, at: usize, out: Output) -> Result<(), Violation> {
        for action in &out.actions {
            if let Action::Persist { token, record, entries } = action {
                let entries = out.span(entries).to_vec();
                let node = &mut self.nodes[at];
                node.view.apply(record, &entries);
                node.queue.push_back(Write { token: *token, record: *record, entries });
            }
        }
        self.check_log(at)?;
        for action in &out.actions {
            self.execute_one(at, action, &out)?;
        }
        Ok(())
    }

    fn execute_one(&mut self, at: usize, action: &Action, out: &Output) -> Result<(), Violation> {
        match action {
            Action::Persist { .. } | Action::Leadership { leads: false, .. } | Action::Elected { .. } => {}
            Action::Send { to, message, entries, after } => {
                let entries = out.span(entries).to_vec();
                let held = DeferredMessage { after: *after, to: *to, message: *message, entries };
                let node = &mut self.nodes[at];
                if *after <= node.durable {
                    let from = node.id();
                    self.packets.extend(released(from, vec![held]));
                } else {
                    node.held.push(held);
                }
            }
            Action::Committed { chosen } => self.committed(at, *chosen)?,
            Action::Leadership { .. } => self.record_event("leader"),
            Action::Load { to, after, upto } => self.load(at, *to, *after, *upto)?,
            Action::NeedSnapshot { from, base } => self.snapshot(at, *from, *base),
            Action::Blocked { .. } => self.record_event("blocked probe"),
            Action::Removed => self.record_event("removed"),
        }
        Ok(())
    }

    fn load(&mut self, at: usize, to: MemberId, after: Slot, upto: Slot) -> Result<(), Violation> {
        let Node { replica, view, .. } = &self.nodes[at];
        let is_new = after == Slot(0) && replica.leads_log_replica(to);
        let skips = self.skips && (is_new || replica.may_skip(to));
        let (base, configuration) =
            if skips { (replica.chosen(), *replica.configuration()) } else { view.base() };
        if after < base.slot {
            self.record_event("log trimmed");
            return self.input(at, Input::Trimmed { to, after, base, configuration });
        }
        let view = &self.nodes[at].view;
        let Some(anchor) = view.anchor(after) else { return Ok(()) };
        let most = usize::try_from(upto.0.saturating_sub(after.0)).unwrap_or(usize::MAX);
        let entries: Vec<Vote> = view.suffix(after).iter().take(most).copied().collect();
        self.record_event("catch-up");
        self.input(at, Input::Loaded { to, after: anchor, entries: &entries })
    }

    fn snapshot(&mut self, at: usize, from: MemberId, base: Anchor) {
        let source = &self.nodes[from.0 as usize - 1];
        let has_tree = source.replica.member().kind == MemberKind::Storage;
        if source.lost || !has_tree || source.replica.chosen().slot < base.slot {
            return;
        }
        let body = Body::Snapshot(source.replica.chosen(), *source.replica.configuration());
        self.packets.push(Packet { from, to: self.nodes[at].id(), body });
    }

    pub fn may_read(&self, at: usize) -> bool {
        self.may_read_at(at, self.nodes[at].now())
    }

    pub fn may_read_at(&self, at: usize, time: Time) -> bool {
        let node = &self.nodes[at];
        let environment =
            TestEnvironment { settings: &self.settings, supports: &node.supports, damaged: self.damaged };
        !node.lost && node.replica.may_read(time, &environment)
    }
}

fn released(from: MemberId, held: Vec<DeferredMessage>) -> impl Iterator<Item = Packet> {
    held.into_iter().map(move |held| Packet {
        from,
        to: held.to,
        body: Body::Group(held.message, held.entries),
    })
}

fn with_mutant(node: &Node, trap: Option<Mutation>) -> SupportTable {
    let settings = SupportSettings { trap, ..SUPPORT };
    SupportTable::new(settings, node.incarnation, NODES_MAX, Time::default())
}
