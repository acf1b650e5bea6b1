//! The other cores that share groups with this one: lease heartbeats, failure detection and the stale-disk check.
//!
//! Peers are numbered in the order in which groups first name them.

use super::CoreConfig;
use super::timers::Timers;
use crate::hub::clocks::Clocks;
use crate::hub::failure_detector::FailureDetector;
use crate::hub::registry::GroupRegistry;
use crate::hub::witness::{WalReport, Witness};
use crate::message::{CoreMessage, GroupMessage};
use crate::mutants;
use evenkeel_host::Runtime;
use evenkeel_model::{NodeId, ShardAddr};
use evenkeel_paxos::{Grant, Support, SupportTable, Time};
use evenkeel_storage::LogEnd;
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

pub(crate) struct Peers<R> {
    runtime: R,
    config: CoreConfig,
    timers: Rc<Timers>,
    registry: Rc<RefCell<GroupRegistry>>,
    cores: RefCell<Vec<Neighbour>>,
    supports: RefCell<SupportTable>,
    support_due: Cell<Time>,
    clocks: Clocks,
    pauses: Cell<u64>,
    /// Before this time a lease granted before the restart may still hold.
    pub votes_from: Time,
    pub witness: RefCell<Witness>,
    pub detector: RefCell<FailureDetector>,
}

/// Another core.
struct Neighbour {
    place: ShardAddr,
    /// When it was first seen.
    since: Time,
    /// Whether support given and support received were live at the last check.
    live: (bool, bool),
}

impl<R: Runtime> Peers<R> {
    /// `life` counts the core's starts from 1; `unclean` if it may have granted a lease before.
    pub fn new(
        runtime: R,
        config: CoreConfig,
        (timers, registry): (Rc<Timers>, Rc<RefCell<GroupRegistry>>),
        (life, unclean): (u32, bool),
        witness: Witness,
    ) -> Peers<R> {
        let clocks = runtime.clocks();
        let now = Time(clocks.0);
        let votes_from = now.after(if unclean { SupportTable::restart_wait_ns(&config.support) } else { 0 });
        Peers {
            cores: RefCell::default(),
            supports: RefCell::new(SupportTable::new(config.support.clone(), life, 0, votes_from)),
            support_due: Cell::new(now),
            clocks: Clocks::new(clocks),
            pauses: Cell::new(0),
            witness: RefCell::new(witness),
            detector: RefCell::new(FailureDetector::new(now, config.support.period_ns)),
            votes_from,
            runtime,
            config,
            timers,
            registry,
        }
    }

    fn now(&self) -> Time {
        Time(self.runtime.now_ns())
    }

    /// The leases granted to peers and received from them.
    pub fn supports(&self) -> Ref<'_, SupportTable> {
        self.supports.borrow()
    }

    /// When the next heartbeat is due, if there are peers.
    pub fn support_due(&self) -> Option<Time> {
        (!self.cores.borrow().is_empty()).then(|| self.support_due.get())
    }

    /// How often the lease clock has missed time.
    pub fn pause_count(&self) -> u64 {
        self.pauses.get()
    }

    /// The time, for a caller that relies on a lease. If the clock has missed time, all leases are void and every core
    /// is asked for support again, once for all groups.
    pub fn now_for_lease(&self) -> Time {
        let clocks = self.runtime.clocks();
        let now = Time(clocks.0);
        if !self.clocks.agree(clocks) && !self.runtime.mutant_enabled(mutants::PAUSE_UNNOTICED) {
            self.pauses.set(self.pauses.get() + 1);
            self.supports.borrow_mut().doubt(now);
            self.support_due.set(now);
            self.timers.look_by(now);
        }
        now
    }

    /// One responsive core on each of up to `count_max` other nodes.
    pub fn live_peers(&self, count_max: usize) -> Vec<ShardAddr> {
        let (now, cores, supports) = (self.now(), self.cores.borrow(), self.supports.borrow());
        let mut nodes = BTreeSet::from([self.config.place.node]);
        let live = cores.iter().enumerate().filter(|(at, core)| core.live.1 || supports.given(*at).live(now));
        live.map(|(_, core)| core.place).filter(|place| nodes.insert(place.node)).take(count_max).collect()
    }

    /// A core's peer number; `None` for this core.
    pub fn core(&self, place: ShardAddr) -> Option<usize> {
        if place == self.config.place {
            return None;
        }
        let mut cores = self.cores.borrow_mut();
        let known = cores.iter().position(|core| core.place == place);
        Some(known.unwrap_or_else(|| {
            let since = self.now();
            cores.push(Neighbour { place, since, live: (false, false) });
            self.support_due.set(since);
            self.timers.look_by(since);
            self.witness.borrow_mut().meet(place);
            self.detector.borrow_mut().meet(since);
            self.registry.borrow_mut().meet();
            let number = self.supports.borrow_mut().add_peer();
            assert_eq!(number + 1, cores.len(), "all tables number peers alike");
            number
        }))
    }

    /// Whether no core of a node has sent a heartbeat for a lease duration. Nothing is known of a node that shares no
    /// group with this core.
    pub fn is_silent(&self, node: NodeId) -> bool {
        let (now, lease_ns) = (self.now(), self.config.support.lease_ns);
        let (cores, supports) = (self.cores.borrow(), self.supports.borrow());
        let silent =
            |(at, core): (usize, &Neighbour)| now >= supports.given(at).until.max(core.since.after(lease_ns));
        let mut of_node = cores.iter().enumerate().filter(|(_, core)| core.place.node == node).map(silent);
        of_node.next().is_some_and(|first| first && of_node.all(|other| other))
    }

    /// Whether a node has known cores and all of them send heartbeats.
    pub fn hears(&self, node: NodeId) -> bool {
        let (now, cores, supports) = (self.now(), self.cores.borrow(), self.supports.borrow());
        let of_node = cores.iter().enumerate().filter(|(_, core)| core.place.node == node);
        let mut heard = of_node.map(|(at, _)| supports.given(at).live(now));
        heard.next().is_some_and(|first| first && heard.all(|other| other))
    }

    /// Handles a lease heartbeat. Returns the core if this started support.
    pub fn supported(&self, from: ShardAddr, support: &Support) -> Option<usize> {
        let core = self.core(from)?;
        let now = self.now();
        let began = self.supports.borrow_mut().receive(now, core, support);
        if support.wish.is_some() && self.supports.borrow().received(core).live(now) {
            self.detector.borrow_mut().hear(core, now);
        }
        if support.wish.is_some() && support.answer.is_none() {
            self.answer_at_once(now, core, from);
        }
        began.then(|| {
            self.timers.retry_elections();
            core
        })
    }

    /// Responds to a support request ahead of the next heartbeat. The response contains no request, so it triggers no
    /// reply.
    fn answer_at_once(&self, now: Time, core: usize, to: ShardAddr) {
        if self.witness.borrow().may_send_to(core) {
            let support = self.supports.borrow_mut().message(now, core, false);
            self.config.outbox.send(to, CoreMessage::Support { support, chosen: Vec::new() });
        }
    }

    /// The cores whose support has lapsed since the last call.
    pub fn lapsed(&self) -> Vec<usize> {
        let (now, supports) = (self.now(), self.supports.borrow());
        let live = |grant: Grant| grant.live(now);
        let mut lapsed = Vec::new();
        for (at, core) in self.cores.borrow_mut().iter_mut().enumerate() {
            let before =
                std::mem::replace(&mut core.live, (live(supports.given(at)), live(supports.received(at))));
            if before.0 && !core.live.0 || before.1 && !core.live.1 {
                lapsed.push(at);
            }
        }
        lapsed
    }

    /// Sends heartbeats to all peers if due, and returns whether it did. `chosen` returns the messages to piggyback for
    /// a core.
    pub fn send_support(
        &self,
        log_moves: impl FnOnce() -> bool,
        chosen: impl Fn(usize) -> Vec<GroupMessage>,
    ) -> bool {
        let now = self.now();
        if now < self.support_due.get() {
            return false;
        }
        let now = self.now_for_lease();
        self.support_due.set(now.after(self.config.support.period_ns));
        let log_moves = log_moves();
        let places: Vec<ShardAddr> = self.cores.borrow().iter().map(|core| core.place).collect();
        for (core, place) in places.into_iter().enumerate() {
            if !self.witness.borrow().may_send_to(core) {
                continue;
            }
            let support = self.supports.borrow_mut().message(now, core, log_moves);
            self.config.outbox.send(place, CoreMessage::Support { support, chosen: chosen(core) });
        }
        true
    }

    /// Sends a group message to a core that has confirmed the local WAL is not stale. Requests that confirmation if it
    /// has not yet done so.
    pub fn say(&self, core: Option<usize>, to: ShardAddr, message: GroupMessage) {
        let core = core.filter(|&core| !self.witness.borrow().may_send_to(core));
        let Some(core) = core else { return self.config.outbox.send(to, CoreMessage::Group(message)) };
        self.speak_of_logs(core, to, None);
    }

    /// Reuses the entries last sent to another core, if they match ([`crate::Outbox::repeat`]).
    pub fn repeat(&self, core: Option<usize>, to: ShardAddr, outline: &GroupMessage) -> bool {
        let lets_speak = core.is_none_or(|core| self.witness.borrow().may_send_to(core));
        lets_speak && self.config.outbox.repeat(to, outline)
    }

    /// Sends any due stale-disk messages to all peers. `end` is the local WAL position.
    pub fn compare_logs(&self, end: Option<LogEnd>) {
        let places: Vec<ShardAddr> = self.cores.borrow().iter().map(|core| core.place).collect();
        places.into_iter().enumerate().for_each(|(core, place)| self.speak_of_logs(core, place, end));
    }

    fn speak_of_logs(&self, core: usize, to: ShardAddr, end: Option<LogEnd>) {
        let wal_report = self.witness.borrow_mut().wal_report(core, self.now(), end);
        wal_report
            .into_iter()
            .for_each(|wal_report| self.config.outbox.send(to, CoreMessage::Log(wal_report)));
    }

    /// Handles a stale-disk message. `holds` returns whether the local WAL has reached a position.
    pub fn handle_wal_report(&self, from: ShardAddr, wal_report: WalReport, holds: impl Fn(LogEnd) -> bool) {
        let Some(core) = self.core(from) else { return };
        let mut witness = self.witness.borrow_mut();
        let reply = match wal_report {
            WalReport::Question { run } => Some(witness.answer(core, run)),
            WalReport::Report(end) => witness.note(core, end, self.now()),
            WalReport::Answer { run, known } => {
                let is_held = known.is_none_or(holds);
                if witness.compare(core, run, is_held) {
                    // Send what was held back.
                    self.support_due.set(self.now());
                    self.timers.look_by(self.now());
                }
                None
            }
        };
        reply.into_iter().for_each(|reply| self.config.outbox.send(from, CoreMessage::Log(reply)));
    }

    /// Whether a peer, or this core, is degraded.
    pub fn is_degraded(&self, core: Option<usize>) -> bool {
        self.detector.borrow().is_degraded(core, self.now())
    }

    pub fn is_steady(&self, place: ShardAddr) -> bool {
        self.core(place).is_none_or(|core| self.detector.borrow().is_steady(core, self.now()))
    }
}
