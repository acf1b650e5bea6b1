//! The other cores that share groups with this one: lease heartbeats, failure detection and the stale-disk check.
//!
//! Peers are numbered in the order in which groups first name them.
//!
//! A peer that no group needs any more becomes *idle*. It may still need this core, or run a release that never stops,
//! so it gets three heartbeats for every four that it sends. Between two idle peers that dies out, and their link is
//! closed. A peer's number, leases and WAL position are never forgotten.

use super::NullOutbox;
use super::timers::Timers;
use crate::hub::clocks::Clocks;
use crate::hub::confirmations::{Confirmations, retry_ns};
use crate::hub::failure_detector::FailureDetector;
use crate::hub::full_disks::FullDisks;
use crate::hub::registry::GroupRegistry;
use crate::hub::slow_drives::SlowDrives;
use crate::hub::witness::{WalReport, Witness};
use crate::message::{CoreMessage, GroupMessage, Outbox};
use crate::mutants;
use crate::scrub::verifier::Verifier;
use crate::sessions::OUTCOMES_BYTES_MAX;
use evenkeel_host::Runtime;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, PartitionId, ShardAddr, ShardId, TableId};
use evenkeel_paxos::{Grant, Settings, Support, SupportSettings, SupportTable, Time};
use evenkeel_storage::{DiskReport, LogEnd};
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::Waker;

/// Interval of the check for idle peers, and the least time for which a named peer or a used link is kept.
const IDLE_CHECK_NS: u64 = 5_000_000_000;
/// An idle peer's credit for each heartbeat that it sends, the cost of one sent to it, and its maximum credit.
const CREDIT_EARNED: u8 = 3;
const CREDIT_SPENT: u8 = 4;
const CREDIT_MAX: u8 = 16;
/// How long a peer's notice that it is slow holds. It repeats that every second.
const SLOW_NOTICE_NS: u64 = 5_000_000_000;
/// After this long without its leader, a follower prefers a member that still has it for reads.
const CUT_AFTER_NS: u64 = 5_000_000_000;
/// Earlier reports of a live leader may come from members whose leases on a failed one have yet to run out.
const REPORT_AFTER_NS: u64 = 3_000_000_000;
/// Clusters are supported up to 200 ms. A much longer measurement is a stall, which must not delay a failover.
const ROUND_TRIP_NS_MAX: u64 = 250_000_000;

pub(crate) struct Peers<R> {
    runtime: R,
    config: CoreConfig,
    timers: Rc<Timers>,
    registry: Rc<RefCell<GroupRegistry>>,
    cores: RefCell<Vec<PeerCore>>,
    numbers: RefCell<SortedMap<ShardAddr, usize>>,
    /// The peers whose links are in use.
    linked: RefCell<BTreeSet<usize>>,
    /// The peers that this core does not reach, while others report them as live leaders.
    cut: RefCell<BTreeSet<usize>>,
    idle_check_due: Cell<Time>,
    supports: RefCell<SupportTable>,
    support_due: Cell<Time>,
    /// Whether the last heartbeats requested support.
    wal_was_live: Cell<bool>,
    confirmations: RefCell<Confirmations>,
    clocks: Clocks,
    pauses: Cell<u64>,
    round_trip_ns: Cell<u64>,
    is_slow: Cell<bool>,
    /// Before this time a lease granted before the restart may still hold.
    pub votes_from: Time,
    pub witness: RefCell<Witness>,
    pub detector: RefCell<FailureDetector>,
    pub full_disks: RefCell<FullDisks>,
    pub slow_drives: RefCell<SlowDrives>,
}

/// Another core.
#[derive(Default)]
struct PeerCore {
    address: ShardAddr,
    /// Since when it has been needed; `None` while it is idle.
    since: Option<Time>,
    /// When a group last named it.
    named: Time,
    /// When it last sent a heartbeat or WAL position.
    last_seen: Time,
    /// The time of the latest request that one of its periodic heartbeats has answered.
    answered_by_heartbeat: Time,
    credit: u8,
    slow_until: Time,
    /// Whether support given and support received were live at the last check.
    live: (bool, bool),
}

impl<R: Runtime> Peers<R> {
    /// `incarnation` counts the core's starts from 1; `unclean` if it may have granted a lease before.
    pub fn new(
        runtime: R,
        config: CoreConfig,
        (timers, registry): (Rc<Timers>, Rc<RefCell<GroupRegistry>>),
        (incarnation, unclean): (u32, bool),
        witness: Witness,
    ) -> Peers<R> {
        let clocks = runtime.clocks();
        let now = Time(clocks.0);
        let votes_from = now.after(if unclean { SupportTable::restart_wait_ns(&config.support) } else { 0 });
        Peers {
            cores: RefCell::default(),
            numbers: RefCell::default(),
            linked: RefCell::default(),
            cut: RefCell::default(),
            idle_check_due: Cell::new(now),
            supports: RefCell::new(SupportTable::new(config.support.clone(), incarnation, 0, votes_from)),
            support_due: Cell::new(now),
            wal_was_live: Cell::new(true),
            confirmations: RefCell::default(),
            clocks: Clocks::new(clocks),
            pauses: Cell::new(0),
            round_trip_ns: Cell::new(0),
            is_slow: Cell::new(false),
            witness: RefCell::new(witness),
            detector: RefCell::new(FailureDetector::new(now, config.support.period_ns)),
            full_disks: RefCell::default(),
            slow_drives: RefCell::default(),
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

    /// When the next heartbeat or check of confirmations is due.
    pub fn next_due(&self) -> Option<Time> {
        self.support_due().into_iter().chain(self.confirmations.borrow().check_due).min()
    }

    /// The longest round trip to a peer in another region, or 0.
    pub fn round_trip_ns(&self) -> u64 {
        self.round_trip_ns.get()
    }

    fn measure_paths(&self, peers: &[(usize, ShardAddr)]) {
        let longest =
            peers.iter().filter_map(|(_, address)| self.config.outbox.long_round_trip(*address)).max();
        let longest = if self.runtime.mutant_enabled(mutants::PATH_IGNORED) { None } else { longest };
        self.round_trip_ns.set(longest.map_or(0, |longest| ROUND_TRIP_NS_MAX.min(longest.as_nanos() as u64)));
        self.timers.set_round_trip(self.round_trip_ns());
        self.detector.borrow_mut().round_trip_ns = self.round_trip_ns();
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
            self.supports.borrow_mut().invalidate(now);
            self.support_due.set(now);
            self.timers.wake_by(now);
        }
        now
    }

    /// Whether the clock alone can show that a lease holds. Valid after [`now_for_lease`](Self::now_for_lease).
    #[inline]
    pub fn trusts_lease(&self) -> bool {
        self.config.trusts_lease && !self.clocks.is_recalibrating()
            || self.runtime.mutant_enabled(mutants::LEASE_NOT_CONFIRMED)
    }

    /// The time from which support requests confirm a lease for a reader that has just arrived.
    pub fn next_request(&self) -> Time {
        if self.runtime.mutant_enabled(mutants::EARLIER_ROUND_CONFIRMS) {
            return Time(self.now().0.saturating_sub(self.config.support.period_ns));
        }
        self.supports.borrow().next_request(self.now())
    }

    /// Requests a peer's support at `since` or later. Wakes the reader once it has answered, or seems not to.
    pub fn await_confirmation(&self, core: usize, since: Time, waker: &Waker) {
        if !self.supports.borrow().has_answered(core, since) {
            let now = self.now();
            let check_due = self.confirmations.borrow_mut().add(core, since, now, waker);
            self.timers.wake_by(check_due);
            self.request_confirmation(core, now);
        }
    }

    /// Sends the requests for confirmation that were delayed or seem lost.
    pub fn check_confirmations(&self) {
        let now = self.now();
        let count = self.confirmations.borrow_mut().begin_check(now);
        for core in 0..count {
            self.advance_confirmations(core, now);
        }
    }

    fn advance_confirmations(&self, core: usize, now: Time) {
        self.confirmations.borrow_mut().wake(core, &self.supports(), now, retry_ns(self.round_trip_ns()));
        self.request_confirmation(core, now);
    }

    fn request_confirmation(&self, core: usize, now: Time) {
        // The request renews support. With a stuck WAL that would prevent the failover.
        let may_renew =
            self.wal_was_live.get() || self.runtime.mutant_enabled(mutants::STUCK_LEADER_CONFIRMS);
        if !may_renew || !self.witness.borrow().may_send_to(core) {
            return;
        }
        let retry_ns = retry_ns(self.round_trip_ns());
        let due = self.confirmations.borrow_mut().take_request(core, &self.supports(), now, retry_ns);
        let Some(since) = due else { return };
        let to = self.cores.borrow()[core].address;
        // Release 0.4.0 counts the request as a heartbeat, and those end a report that is not repeated.
        self.repeat_disk_report(to);
        let support = self.supports.borrow_mut().confirmation_request(since);
        self.config.outbox.send(to, CoreMessage::Support { support, chosen: Vec::new() });
    }

    /// How many requests for confirmation were sent.
    pub fn confirmation_count(&self) -> u64 {
        self.confirmations.borrow().request_count
    }

    /// Limits the time of a request that a peer has answered to one that its heartbeats have answered. Unlike them, its
    /// confirmations name no chosen slots.
    pub fn limit_to_heartbeats(&self, core: usize, answered: Time) -> Time {
        if self.config.trusts_lease {
            return answered;
        }
        answered.min(self.cores.borrow()[core].answered_by_heartbeat)
    }

    /// One responsive core on each of up to `count_max` other nodes.
    pub fn live_peers(&self, count_max: usize) -> Vec<ShardAddr> {
        let mut nodes = BTreeSet::new();
        self.live().into_iter().filter(|address| nodes.insert(address.node)).take(count_max).collect()
    }

    /// All responsive cores on other nodes.
    pub fn live(&self) -> Vec<ShardAddr> {
        let now = self.now();
        let cores = self.cores.borrow();
        let supports = self.supports.borrow();
        let live = cores.iter().enumerate().filter(|(at, core)| core.live.1 || supports.given(*at).live(now));
        live.map(|(_, core)| core.address).filter(|address| address.node != self.config.place.node).collect()
    }

    /// The number of a core that is or was a peer.
    pub fn find(&self, address: ShardAddr) -> Option<usize> {
        self.numbers.borrow().get(&address).copied()
    }

    pub fn set_slow(&self, address: ShardAddr, is_slow: bool) {
        if address == self.config.place {
            self.is_slow.set(is_slow);
        } else if let Some(core) = self.find(address) {
            self.cores.borrow_mut()[core].slow_until =
                self.now().after(if is_slow { SLOW_NOTICE_NS } else { 0 });
        }
    }

    /// Whether a peer, or this core, has found itself slow.
    #[inline]
    pub fn is_slow(&self, core: Option<usize>) -> bool {
        core.map_or(self.is_slow.get(), |core| self.now() < self.cores.borrow()[core].slow_until)
    }

    /// Whether a peer, or this core, should lead only as a last resort.
    pub fn is_impaired(&self, core: Option<usize>) -> bool {
        self.is_slow(core) || self.is_degraded(core)
    }

    /// The peer number of a core that a group needs; `None` for this core.
    pub fn core(&self, address: ShardAddr) -> Option<usize> {
        let core = self.number(address)?;
        self.cores.borrow_mut()[core].named = self.now();
        self.activate(core);
        Some(core)
    }

    /// The peer number of a message's sender.
    fn sender(&self, address: ShardAddr) -> Option<usize> {
        let core = self.number(address)?;
        self.cores.borrow_mut()[core].last_seen = self.now();
        self.linked.borrow_mut().insert(core);
        Some(core)
    }

    fn number(&self, address: ShardAddr) -> Option<usize> {
        if address == self.config.place {
            return None;
        }
        Some(*self.numbers.borrow_mut().entry(address).or_insert_with(|| {
            let now = self.now();
            self.cores.borrow_mut().push(PeerCore { address, named: now, ..PeerCore::default() });
            self.witness.borrow_mut().add_peer(address);
            self.detector.borrow_mut().add_peer(now);
            self.registry.borrow_mut().add_peer();
            let number = self.supports.borrow_mut().add_peer();
            assert_eq!(number + 1, self.cores.borrow().len(), "all tables number peers alike");
            self.activate(number);
            number
        }))
    }

    /// Starts heartbeats and failure detection for a new or idle peer.
    fn activate(&self, core: usize) {
        let now = self.now();
        let peer = &mut self.cores.borrow_mut()[core];
        if peer.since.is_none() {
            peer.since = Some(now);
            self.linked.borrow_mut().insert(core);
            self.detector.borrow_mut().resume(core, now);
            self.support_due.set(now);
            self.timers.wake_by(now);
        }
    }

    /// If the check is due, marks the peers that are not needed as idle, and closes the links of those that are quiet.
    pub fn drop_idle(&self, is_needed: impl Fn(usize) -> bool) {
        let now = self.now();
        if now < self.idle_check_due.get() {
            return;
        }
        self.idle_check_due.set(now.after(IDLE_CHECK_NS));
        let count = self.cores.borrow().len();
        for core in 0..count {
            let PeerCore { address, named, last_seen, .. } = self.cores.borrow()[core];
            if now < named.after(IDLE_CHECK_NS) || is_needed(core) {
                self.activate(core);
                continue;
            }
            let peer = &mut self.cores.borrow_mut()[core];
            peer.since = None;
            self.cut.borrow_mut().remove(&core);
            self.detector.borrow_mut().suspend(core);
            if now >= last_seen.after(IDLE_CHECK_NS) && peer.live == (false, false) {
                self.linked.borrow_mut().remove(&core);
                self.config.outbox.release(address);
            }
        }
    }

    /// Whether a node has peers that are needed, and `holds` for each, given its support and since when it is needed.
    fn all_of(&self, node: NodeId, holds: impl Fn(Grant, Time) -> bool) -> bool {
        let numbers = self.numbers.borrow();
        let cores = self.cores.borrow();
        let supports = self.supports.borrow();
        let [first, last] = [0, u16::MAX].map(|shard| ShardAddr { node, shard: ShardId(shard) });
        let mut results = numbers
            .range(first..=last)
            .filter_map(|(_, &core)| Some(holds(supports.given(core), cores[core].since?)));
        results.next().is_some_and(|first| first && results.all(|other| other))
    }

    /// Whether no core of a node has sent a heartbeat for a lease duration. Nothing is known of a node that shares no
    /// group with this core.
    pub fn is_silent(&self, node: NodeId) -> bool {
        let now = self.now();
        let lease_ns = self.config.support.lease_ns;
        self.all_of(node, |given, since| now >= given.until.max(since.after(lease_ns)))
    }

    /// Whether a node has known cores and all of them send heartbeats.
    pub fn is_alive(&self, node: NodeId) -> bool {
        let now = self.now();
        self.all_of(node, |given, _| given.live(now))
    }

    /// Records that another member reaches a leader on this peer.
    pub fn record_leader_report(&self, core: usize) {
        if self.silent_ns(core) >= REPORT_AFTER_NS {
            self.cut.borrow_mut().insert(core);
        }
    }

    /// Whether [`is_cut`](Self::is_cut) may hold for any peer.
    #[inline]
    pub fn may_be_cut(&self) -> bool {
        !self.cut.borrow().is_empty()
    }

    /// Whether a peer has long been unreachable from here, but not from other cores.
    pub fn is_cut(&self, core: usize) -> bool {
        self.cut.borrow().contains(&core) && self.silent_ns(core) >= CUT_AFTER_NS
    }

    /// The time since a peer's last heartbeat, or since it is needed.
    fn silent_ns(&self, core: usize) -> u64 {
        let Some(since) = self.cores.borrow()[core].since else { return 0 };
        let heard_ns =
            self.supports.borrow().given(core).until.0.saturating_sub(self.config.support.lease_ns);
        self.now().0.saturating_sub(heard_ns.max(since.0))
    }

    /// Handles a lease heartbeat. Returns the core if this started support.
    pub fn supported(&self, from: ShardAddr, support: &Support) -> Option<usize> {
        let core = self.sender(from)?;
        let now = self.now();
        if support.request.is_some() {
            let credit = &mut self.cores.borrow_mut()[core].credit;
            *credit = (*credit + CREDIT_EARNED).min(CREDIT_MAX);
        }
        // Requests for confirmation and their responses are not periodic, and have only one of the two parts.
        if let (Some(_), Some(answer)) = (support.request, support.answer) {
            self.cores.borrow_mut()[core].answered_by_heartbeat = answer.asked;
            self.full_disks.borrow_mut().heartbeat(core, now);
        }
        let began = self.supports.borrow_mut().receive(now, core, support);
        if support.answer.is_some() {
            self.advance_confirmations(core, now);
        }
        if support.request.is_some() && self.supports.borrow().received(core).live(now) {
            self.detector.borrow_mut().heartbeat(core, now);
        }
        if support.request.is_some() && support.answer.is_none() {
            self.respond_now(now, core, from);
        }
        began.then(|| {
            self.cut.borrow_mut().remove(&core);
            self.timers.retry_elections();
            core
        })
    }

    /// Responds to a support request ahead of the next heartbeat. The response contains no request, so it triggers no
    /// reply.
    fn respond_now(&self, now: Time, core: usize, to: ShardAddr) {
        if self.witness.borrow().may_send_to(core) {
            self.repeat_disk_report(to);
            let support = self.supports.borrow_mut().message(now, core, false);
            self.config.outbox.send(to, CoreMessage::Support { support, chosen: Vec::new() });
        }
    }

    /// The cores whose support has lapsed since the last call.
    pub fn lapsed(&self) -> Vec<usize> {
        let now = self.now();
        let supports = self.supports.borrow();
        let live = |grant: Grant| grant.live(now);
        let mut lapsed = Vec::new();
        let mut cores = self.cores.borrow_mut();
        for &at in self.linked.borrow().iter() {
            let core = &mut cores[at];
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
        wal_is_live: impl FnOnce() -> bool,
        chosen: impl Fn(usize) -> Vec<GroupMessage>,
    ) -> bool {
        let now = self.now();
        if now < self.support_due.get() {
            return false;
        }
        let now = self.now_for_lease();
        self.support_due.set(now.after(self.config.support.period_ns));
        let wal_is_live = wal_is_live();
        self.wal_was_live.set(wal_is_live);
        let recipients = self.recipients();
        self.measure_paths(&recipients);
        for (core, address) in recipients {
            if !self.witness.borrow().may_send_to(core) {
                continue;
            }
            if let PeerCore { since: None, credit, .. } = &mut self.cores.borrow_mut()[core] {
                *credit -= CREDIT_SPENT;
            }
            self.repeat_disk_report(address);
            self.report_slow_drive(address);
            let support = self.supports.borrow_mut().message(now, core, wal_is_live);
            self.config.outbox.send(address, CoreMessage::Support { support, chosen: chosen(core) });
        }
        true
    }

    /// Records how full this core's disk is, and reports a change to all peers.
    pub fn set_disk_report(&self, report: DiskReport) {
        if report == self.full_disks.borrow().report(None) {
            return;
        }
        self.full_disks.borrow_mut().record(None, report, self.now());
        for (_, address) in self.recipients() {
            self.send_disk_report(address, report);
        }
    }

    /// Precedes each heartbeat, so that a peer that has just started knows of a full disk before it can lead.
    fn repeat_disk_report(&self, to: ShardAddr) {
        let report = self.full_disks.borrow().report(None);
        if report != DiskReport::PLENTY {
            self.send_disk_report(to, report);
        }
    }

    fn send_disk_report(&self, to: ShardAddr, report: DiskReport) {
        self.config.outbox.send(to, CoreMessage::DiskSpace(report));
    }

    pub fn handle_disk_report(&self, from: ShardAddr, report: DiskReport) {
        if let Some(core) = self.sender(from) {
            self.full_disks.borrow_mut().record(Some(core), report, self.now());
        }
    }

    fn report_slow_drive(&self, to: ShardAddr) {
        let latency_ns = self.slow_drives.borrow().own_ns();
        if latency_ns > 0 {
            self.config.outbox.send(to, CoreMessage::SlowDrive { latency_ns });
        }
    }

    pub fn handle_slow_drive(&self, from: ShardAddr, latency_ns: u64) {
        if let Some(core) =
            self.sender(from).filter(|_| !self.runtime.mutant_enabled(mutants::SLOW_PEERS_IGNORED))
        {
            self.slow_drives.borrow_mut().record(core, latency_ns, self.now());
        }
    }

    /// How long this core's WAL may stand still before it leaves its groups to its peers.
    pub fn wal_timeout_ns(&self) -> u64 {
        let peer_count = self.cores.borrow().iter().filter(|core| core.since.is_some()).count();
        let tolerated_ns = self.slow_drives.borrow_mut().tolerated_ns(peer_count, self.now());
        tolerated_ns.max(self.config.support.lease_ns / 2)
    }

    /// The peers that are due a heartbeat.
    fn recipients(&self) -> Vec<(usize, ShardAddr)> {
        let cores = self.cores.borrow();
        let linked = self.linked.borrow();
        let due =
            linked.iter().filter(|&&core| cores[core].since.is_some() || cores[core].credit >= CREDIT_SPENT);
        due.map(|&core| (core, cores[core].address)).collect()
    }

    /// Sends a group message to a core that has confirmed the local WAL is not stale. Requests that confirmation if it
    /// has not yet done so.
    pub fn send(&self, core: Option<usize>, to: ShardAddr, table: TableId, message: GroupMessage) {
        let core = core.filter(|&core| !self.witness.borrow().may_send_to(core));
        let Some(core) = core else {
            return self.config.outbox.send_for(table, to, CoreMessage::Group(message));
        };
        self.send_wal_report(core, to, None);
    }

    /// Reuses the entries last sent to another core, if they match ([`crate::Outbox::repeat`]).
    pub fn repeat(&self, core: Option<usize>, to: ShardAddr, outline: &GroupMessage) -> bool {
        let lets_speak = core.is_none_or(|core| self.witness.borrow().may_send_to(core));
        lets_speak && self.config.outbox.repeat(to, outline)
    }

    /// Sends any due stale-disk messages to all peers. `end` is the local WAL position.
    pub fn send_wal_reports(&self, end: Option<LogEnd>) {
        for (core, address) in self.recipients() {
            self.send_wal_report(core, address, end);
        }
    }

    fn send_wal_report(&self, core: usize, to: ShardAddr, end: Option<LogEnd>) {
        let wal_report = self.witness.borrow_mut().wal_report(core, self.now(), end);
        if let Some(wal_report) = wal_report {
            self.config.outbox.send(to, CoreMessage::Log(wal_report));
        }
    }

    /// Handles a stale-disk message. `holds` returns whether the local WAL has reached a position.
    pub fn handle_wal_report(&self, from: ShardAddr, wal_report: WalReport, holds: impl Fn(LogEnd) -> bool) {
        let Some(core) = self.sender(from) else { return };
        let mut witness = self.witness.borrow_mut();
        let reply = match wal_report {
            WalReport::Question { session } => Some(witness.answer(core, session)),
            WalReport::Report(end) => witness.record(core, end, self.now()),
            WalReport::Answer { session, known } => {
                let is_held = known.is_none_or(holds);
                if witness.compare(core, session, is_held) {
                    // Send what was held back.
                    self.support_due.set(self.now());
                    self.timers.wake_by(self.now());
                }
                None
            }
        };
        if let Some(reply) = reply {
            self.config.outbox.send(from, CoreMessage::Log(reply));
        }
    }

    /// Whether a peer, or this core, is degraded.
    pub fn is_degraded(&self, core: Option<usize>) -> bool {
        self.detector.borrow().is_degraded(core, self.now())
    }

    pub fn is_steady(&self, address: ShardAddr) -> bool {
        self.core(address).is_none_or(|core| self.detector.borrow().is_steady(core, self.now()))
    }
}

/// A core's replication settings.
#[derive(Clone)]
pub struct CoreConfig {
    pub place: ShardAddr,
    /// Increases each time the shard is created empty on an existing node, as after the loss of its drive.
    pub epoch: u8,
    /// The settings of all its groups.
    pub settings: Settings,
    /// Lease support timing.
    pub support: SupportSettings,
    /// Whether leaders rely on the clock for their leases. That is safe only if the machine can detect its pauses.
    /// Otherwise a quorum confirms the lease for each use.
    pub trusts_lease: bool,
    /// Bytes of applied entries that each replicated group keeps in memory for catch-up. Members further behind are
    /// served from the WAL, or by a snapshot if that is smaller.
    pub tail_bytes_max: u64,
    /// Up to this many bytes are served from the WAL even if a snapshot is smaller, because installing one takes
    /// several writes.
    pub read_back_bytes: u64,
    /// Initial limit on the log entries kept for the receiver of a snapshot. Writes are throttled from half of it on. The
    /// limit grows as the transfer advances; most of the entries are kept on disk.
    pub catch_up_bytes_max: u64,
    /// Memory for the outcomes of one partition's writes; at most [`OUTCOMES_BYTES_MAX`].
    pub outcomes_bytes_max: usize,
    /// Interval between consistency points of a partition that receives writes
    /// ([`TreeWriter::set_consistency_point`](evenkeel_storage::TreeWriter::set_consistency_point)).
    pub check_interval_ns: u64,
    /// Approximate bytes of keys and images in one piece of a snapshot.
    pub piece_bytes: usize,
    /// Concurrent incoming snapshots, from 1 to the default. Their window shrinks in proportion.
    pub transfers_max: usize,
    /// The current limit on snapshot bytes sent and received per second; 0 for none.
    pub snapshot_bytes_per_second: Rc<dyn Fn() -> u64>,
    pub outbox: Rc<dyn Outbox>,
    /// An optional independent verifier of replica contents.
    pub verifier: Option<Rc<dyn Verifier>>,
    /// For tests: the partitions that panic when they apply settings.
    pub planted_settings_panics: Vec<PartitionId>,
}

impl CoreConfig {
    /// The settings that production uses.
    pub fn new(address: ShardAddr, outbox: Rc<dyn Outbox>) -> CoreConfig {
        CoreConfig {
            place: address,
            epoch: 0,
            settings: Settings::default(),
            support: SupportSettings::default(),
            trusts_lease: true,
            tail_bytes_max: 4 * 1024 * 1024,
            read_back_bytes: 1024 * 1024,
            catch_up_bytes_max: 64 * 1024 * 1024,
            outcomes_bytes_max: OUTCOMES_BYTES_MAX,
            check_interval_ns: 3_600_000_000_000,
            piece_bytes: 128 * 1024,
            transfers_max: crate::snapshot::limits::TRANSFERS_MAX,
            snapshot_bytes_per_second: Rc::new(|| 0),
            outbox,
            verifier: None,
            planted_settings_panics: Vec::new(),
        }
    }

    /// The settings for a core with only single-member groups.
    pub fn alone(address: ShardAddr) -> CoreConfig {
        CoreConfig::new(address, Rc::new(NullOutbox))
    }
}
