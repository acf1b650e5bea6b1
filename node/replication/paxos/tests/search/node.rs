//! One simulated core with one replica: its disk, its clock, its support, and the messages that wait for
//! the disk.

use evenkeel_model::{Ballot, Generation, Slot};
use evenkeel_paxos::{
    Anchor, Configuration, DurableState, EntryKind, Environment, Grant, Member, MemberId, Message, Mutation,
    Record, Replica, ReplicaRole, Settings, SupportSettings, SupportTable, Time, Token, Vote,
};
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Maximum number of members in one world.
pub const NODES_MAX: usize = 6;

pub const SUPPORT: SupportSettings = SupportSettings { lease_ns: 6, drift_ns: 2, period_ns: 2, trap: None };

/// A group's environment, backed by one core's support state.
pub struct TestEnvironment<'a> {
    pub settings: &'a Settings,
    pub supports: &'a SupportTable,
    /// Bitmask of members with corrupt data.
    pub damaged: u32,
}

impl Environment for TestEnvironment<'_> {
    fn settings(&self) -> &Settings {
        self.settings
    }

    fn received(&self, member: MemberId) -> Grant {
        peer_index(member).map(|at| self.supports.received(at)).unwrap_or_default()
    }

    fn given(&self, member: MemberId) -> Grant {
        peer_index(member).map(|at| self.supports.given(at)).unwrap_or_default()
    }

    fn is_damaged(&self, member: MemberId) -> bool {
        self.damaged >> member.0 & 1 == 1
    }

    fn seal(&self, previous: Anchor, kind: &EntryKind) -> u128 {
        checksum(previous.checksum, &(previous.slot, kind))
    }
}

fn peer_index(member: MemberId) -> Option<usize> {
    (member.0 as usize).checked_sub(1).filter(|&at| at < NODES_MAX)
}

/// A chained checksum, used instead of the log's xxh3-128.
pub fn checksum(previous: u128, content: &impl Hash) -> u128 {
    let half = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, previous).hash(&mut hasher);
        content.hash(&mut hasher);
        hasher.finish()
    };
    u128::from(half(1)) << 64 | u128::from(half(2))
}

/// A write that the disk has not finished.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    pub token: Token,
    pub record: Record,
    pub entries: Vec<Vote>,
}

/// A message that waits for a write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DeferredMessage {
    pub after: Token,
    pub to: MemberId,
    pub message: Message,
    pub entries: Vec<Vote>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    pub replica: Replica,
    pub supports: SupportTable,
    pub incarnation: u32,
    /// The local clock; it can begin at any time.
    pub clock: u64,
    /// Number of times that the clock ran ahead.
    pub drifts: u8,
    /// Content of the device.
    pub disk: DurableState,
    /// Content of the device once all writes are done.
    pub view: DurableState,
    pub queue: VecDeque<Write>,
    pub durable: Token,
    pub held: Vec<DeferredMessage>,
    /// The last slot reported as chosen in this incarnation.
    pub committed: Slot,
    /// The disk is gone, and with it the member.
    pub lost: bool,
    /// Messages from and to this node do not arrive.
    pub cut: bool,
    /// Earlier promises, for the mutant that forgets the last one.
    pub promises: Vec<Ballot>,
}

impl Node {
    pub fn new(member: Member, initial: Configuration, clock: u64) -> Node {
        let disk = DurableState::new(initial);
        let replica = if initial.contains(member.id) {
            Replica::first(member.id, Generation(1), initial)
        } else {
            Replica::joining(member, Generation(1), initial)
        };
        Node {
            replica,
            supports: SupportTable::new(SUPPORT, 1, NODES_MAX, Time::default()),
            incarnation: 1,
            clock,
            drifts: 0,
            view: disk.clone(),
            disk,
            queue: VecDeque::new(),
            durable: Token(0),
            held: Vec::new(),
            committed: Slot(0),
            lost: false,
            cut: false,
            promises: vec![Ballot::default()],
        }
    }

    pub fn id(&self) -> MemberId {
        self.replica.member().id
    }

    pub fn now(&self) -> Time {
        Time(self.clock)
    }

    /// The ballot under which it leads, if it does.
    pub fn term(&self) -> Option<Ballot> {
        (self.replica.role() == ReplicaRole::Leader).then(|| self.replica.promised())
    }

    /// Whether its log ends with a pending membership change.
    pub fn is_changing(&self) -> bool {
        let is_open = self.replica.end().slot > self.replica.chosen().slot;
        let last = self.view.entries().last();
        is_open && last.is_some_and(|entry| matches!(entry.kind, EntryKind::Swap(_)))
    }

    /// Crashes and restarts. The first `records` in-flight writes survive, plus `entries` entries of the next.
    pub fn crash(&mut self, records: usize, entries: usize, trap: Option<Mutation>, unclean: bool) {
        for write in self.queue.drain(..).take(records + 1).enumerate() {
            let (at, write) = write;
            let cut = if at < records { write.entries.len() } else { entries.min(write.entries.len()) };
            // If all entries of a record are cut away, the record is not there either, unless it never had
            // any.
            if at < records || cut > 0 {
                self.disk.apply(&write.record, &write.entries[..cut]);
            }
        }
        if trap == Some(Mutation::PromiseComesBackOlder) {
            let older = self.promises.iter().rev().copied().find(|&ballot| ballot < self.disk.promised());
            self.disk.lose_promise(older.unwrap_or_default());
        }
        self.view = self.disk.clone();
        self.incarnation += 1;
        self.held.clear();
        self.durable = Token(0);
        let settings = SupportSettings { trap, ..SUPPORT };
        let votes_from = if unclean {
            self.now().after(SupportTable::restart_wait_ns(&settings))
        } else {
            self.supports.granted_until()
        };
        self.supports = SupportTable::new(settings, self.incarnation, NODES_MAX, votes_from);
        let member = self.replica.member();
        self.replica = Replica::recover(member, Generation(1), &self.disk, votes_from);
        self.committed = self.replica.chosen().slot;
    }
}
