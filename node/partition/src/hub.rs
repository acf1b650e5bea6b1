//! What the groups of one core share: support with other cores, settings, timers and the outbox.
//!
//! Cores are numbered as groups name them. It knows groups only by their ids.

pub(crate) mod alarms;
pub(crate) mod clocks;
pub(crate) mod elections;
pub(crate) mod failure_detector;
pub(crate) mod roster;
pub(crate) mod suspects;
pub(crate) mod witness;
pub(crate) mod work_queue;

use crate::health::Health;
use crate::hub::alarms::Alarms;
use crate::hub::clocks::Clocks;
use crate::hub::elections::{Elections, Seeker};
use crate::hub::failure_detector::Pulses;
use crate::hub::roster::{Roster, common};
use crate::hub::witness::{LogWord, Witness};
use crate::hub::work_queue::Errands;
use crate::message::{CoreMessage, GroupMessage, Outbox};
use crate::mistakes;
use crate::replication::{Notices, Turns};
use crate::scrub::Difference;
use crate::scrub::referee::{Agreements, Referee};
use crate::sessions::OUTCOMES_BYTES_MAX;
use crate::snapshot::limits::Pace;
use crate::split::lineage::Families;
use crate::transactions::absent_keys::AbsentKeys;
use evenkeel_host::Runtime;
use evenkeel_model::{NodeId, PartitionId, Place};
use evenkeel_paxos::{Grant, Settings, Support, SupportSettings, Supports, Time};
use evenkeel_storage::LogEnd;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::{Context, Waker};

/// Most copies that a core makes at the same time: each holds about a megabyte of pieces and pages in memory.
const COPIES_MAX: usize = 16;
/// Most groups that are told the time before other tasks of the core get their turn.
const GROUPS_PER_TURN: usize = 64;
/// Longest sleep of the timekeeping task: it is woken if something comes up.
const REST_NS: u64 = 3_600_000_000_000;

/// How a core takes part in its groups.
#[derive(Clone)]
pub struct CoreConfig {
    /// Where it is.
    pub place: Place,
    /// The settings of all its groups.
    pub settings: Settings,
    /// How long support lasts.
    pub support: SupportSettings,
    /// How many bytes of applied entries each group with several members keeps in memory, so that others can catch up.
    /// For members further behind the log is read back, or they copy the content if that is shorter.
    pub tail_bytes_max: u64,
    /// Up to this many bytes the log is read back, however short the content is, because copying takes several writes.
    pub read_back_bytes: u64,
    /// Initial limit on the log entries kept for the receiver of a snapshot. Writes are throttled from half of it on. The
    /// limit grows as the transfer advances; most of the entries are kept on disk.
    pub copy_tail_bytes_max: u64,
    /// Memory for the outcomes of one partition's writes; at most [`OUTCOMES_BYTES_MAX`].
    pub outcomes_bytes_max: usize,
    /// Interval between marks of a partition that receives writes ([`Engine::mark`](evenkeel_storage::Engine::mark)).
    pub mark_interval_ns: u64,
    /// Approximate bytes of keys and images in one piece of a snapshot.
    pub piece_bytes: usize,
    /// The way to other cores.
    pub outbox: Rc<dyn Outbox>,
    /// Who knows from elsewhere what copies must hold, if somebody does.
    pub referee: Option<Rc<dyn Referee>>,
}

/// A core without others, whose groups have one member each.
struct Nowhere;

impl Outbox for Nowhere {
    fn send(&self, _to: Place, _message: CoreMessage) {}
}

impl CoreConfig {
    /// The settings that production uses.
    pub fn new(place: Place, outbox: Rc<dyn Outbox>) -> CoreConfig {
        CoreConfig {
            place,
            settings: Settings::default(),
            support: SupportSettings::default(),
            tail_bytes_max: 4 * 1024 * 1024,
            read_back_bytes: 1024 * 1024,
            copy_tail_bytes_max: 64 * 1024 * 1024,
            outcomes_bytes_max: OUTCOMES_BYTES_MAX,
            mark_interval_ns: 3_600_000_000_000,
            piece_bytes: 128 * 1024,
            outbox,
            referee: None,
        }
    }

    /// A core whose groups have one member each, so that there is nobody to talk to.
    pub fn alone(place: Place) -> CoreConfig {
        CoreConfig::new(place, Rc::new(Nowhere))
    }
}

/// What the groups of a core share.
pub(crate) struct Hub<R> {
    pub runtime: R,
    pub config: CoreConfig,
    /// Before this time a promise of support from the core's former life may still hold.
    pub votes_from: Time,
    pub supports: RefCell<Supports>,
    /// What cores know of each other's logs, under the same numbers as here.
    pub witness: RefCell<Witness>,
    /// How cores are doing, under the same numbers again.
    pub pulses: RefCell<Pulses>,
    clocks: Clocks,
    /// How often the clocks had moved apart.
    pub pauses: Cell<u64>,
    cores: RefCell<Vec<Neighbour>>,
    /// The groups of this core, and what somebody has to do about them.
    pub roster: RefCell<Roster>,
    /// When groups want to be told the time.
    alarms: RefCell<Alarms>,
    /// When groups led here have to mark their logs.
    marks: RefCell<Alarms>,
    elections: RefCell<Elections>,
    /// Groups that have chosen something of which others may not have heard. Idle groups cost nothing.
    pub announcing: RefCell<BTreeSet<PartitionId>>,
    notices: RefCell<Notices>,
    pub families: RefCell<Families>,
    /// Groups led here in which there is something to see to.
    pub errands: Errands,
    pub absent_keys: RefCell<AbsentKeys>,
    /// How often a partition was split.
    pub splits: Cell<u64>,
    /// How many requests for items partitions have taken.
    pub requests: Cell<u64>,
    support_due: Cell<Time>,
    /// Size of the catch-up messages that wait for space in the engine.
    pub parked_bytes: Cell<usize>,
    /// Copies under way.
    copies: Cell<usize>,
    /// When these may go on.
    pub pace: Pace,
    /// Whose turn it is to read the log for members that are behind.
    pub turns: Turns,
    /// How often damaged content was replaced by a whole copy.
    pub mended: Cell<u64>,
    /// Snapshots that replicas here have received and installed.
    pub snapshots_installed: Cell<u64>,
    /// How often members were compared, and how often one was found to differ.
    pub compared: Cell<(u64, u64)>,
    /// Differences that have not been reported yet.
    pub differences: RefCell<Vec<Difference>>,
    /// Marks at which members were found equal.
    pub agreed: Agreements,
    /// Problems that operators must see.
    pub health: Rc<Health>,
    pub clock: crate::ClusterClock,
    /// When the timekeeping task will run next, and how to wake it earlier.
    planned: Cell<Time>,
    keeper: RefCell<Option<Waker>>,
    closed: Cell<bool>,
}

/// One of the core's places for copies, taken until this is dropped.
pub(crate) struct CopyShare<R> {
    hub: Rc<Hub<R>>,
}

impl<R> Drop for CopyShare<R> {
    fn drop(&mut self) {
        self.hub.copies.set(self.hub.copies.get() - 1);
    }
}

/// Another core.
struct Neighbour {
    place: Place,
    /// When it was heard of first.
    since: Time,
    /// Whether support given and support received were live at the last check.
    live: (bool, bool),
}

impl<R: Runtime> Hub<R> {
    /// A core in its `life`th life, counted from 1; `unclean` if it may have supported anybody before.
    pub fn new(runtime: R, config: CoreConfig, life: u32, unclean: bool, witness: Witness) -> Hub<R> {
        let clocks = runtime.clocks();
        let now = Time(clocks.0);
        let wait_ns = if unclean { Supports::restart_wait_ns(&config.support) } else { 0 };
        let votes_from = now.after(wait_ns);
        Hub {
            votes_from,
            supports: RefCell::new(Supports::new(config.support.clone(), life, 0, votes_from)),
            witness: RefCell::new(witness),
            pulses: RefCell::new(Pulses::new(now, config.support.period_ns)),
            parked_bytes: Cell::new(0),
            copies: Cell::new(0),
            pace: Pace::default(),
            turns: Turns::default(),
            mended: Cell::new(0),
            snapshots_installed: Cell::new(0),
            clocks: Clocks::new(clocks),
            pauses: Cell::new(0),
            compared: Cell::default(),
            differences: RefCell::default(),
            agreed: Agreements::default(),
            health: Health::new(runtime.clone()),
            clock: Default::default(),
            runtime,
            config,
            cores: RefCell::default(),
            roster: RefCell::default(),
            alarms: RefCell::default(),
            marks: RefCell::default(),
            elections: RefCell::default(),
            announcing: RefCell::default(),
            notices: RefCell::default(),
            families: RefCell::default(),
            errands: Errands::default(),
            absent_keys: RefCell::default(),
            splits: Cell::new(0),
            requests: Cell::new(0),
            support_due: Cell::new(now),
            planned: Cell::new(Time(u64::MAX)),
            keeper: RefCell::default(),
            closed: Cell::new(false),
        }
    }

    /// The window of one incoming snapshot. All transfers to this core share 2 MiB, half of what a link queues.
    pub fn copy_window_bytes(&self) -> u64 {
        2 * 1024 * 1024 / self.copies.get().max(1) as u64
    }

    /// One more copy, unless there are too many.
    pub fn begin_copy(self: &Rc<Self>) -> Option<CopyShare<R>> {
        let copies = self.copies.get() + 1;
        (copies <= COPIES_MAX).then(|| {
            self.copies.set(copies);
            CopyShare { hub: self.clone() }
        })
    }

    pub fn now(&self) -> Time {
        Time(self.runtime.now_ns())
    }

    /// The time, for a caller that relies on a lease. If the clock has missed time, all leases are void and every core
    /// is asked for support again, once for all groups.
    pub fn now_for_lease(&self) -> Time {
        let clocks = self.runtime.clocks();
        let now = Time(clocks.0);
        if !self.clocks.agree(clocks) && !self.runtime.errs(mistakes::PAUSE_UNNOTICED) {
            self.pauses.set(self.pauses.get() + 1);
            self.supports.borrow_mut().doubt(now);
            self.support_due.set(now);
            self.look_by(now);
        }
        now
    }

    /// The cluster time, in nanoseconds since the Unix epoch.
    pub fn wall_ns(&self) -> u64 {
        self.clock.now_ns(&self.runtime)
    }

    /// One responsive core on each of up to `count_max` other nodes.
    pub fn live_peers(&self, count_max: usize) -> Vec<Place> {
        let (now, cores, supports) = (self.now(), self.cores.borrow(), self.supports.borrow());
        let mut nodes = BTreeSet::from([self.config.place.node]);
        let live = cores.iter().enumerate().filter(|(at, core)| core.live.1 || supports.given(*at).live(now));
        live.map(|(_, core)| core.place).filter(|place| nodes.insert(place.node)).take(count_max).collect()
    }

    /// The number of a core; nothing for this one.
    pub fn core(&self, place: Place) -> Option<usize> {
        if place == self.config.place {
            return None;
        }
        let mut cores = self.cores.borrow_mut();
        let known = cores.iter().position(|core| core.place == place);
        Some(known.unwrap_or_else(|| {
            let since = self.now();
            cores.push(Neighbour { place, since, live: (false, false) });
            self.support_due.set(since);
            self.look_by(since);
            self.witness.borrow_mut().meet(place);
            self.pulses.borrow_mut().meet(since);
            self.roster.borrow_mut().meet();
            self.supports.borrow_mut().add_peer()
        }))
    }

    /// Whether no core of a node has asked for support for the length of a lease. Nothing is known of a node that
    /// shares no group with this core.
    pub fn is_silent(&self, node: NodeId) -> bool {
        let (now, lease_ns) = (self.now(), self.config.support.lease_ns);
        let (cores, supports) = (self.cores.borrow(), self.supports.borrow());
        let silent =
            |(at, core): (usize, &Neighbour)| now >= supports.given(at).until.max(core.since.after(lease_ns));
        let mut of_node = cores.iter().enumerate().filter(|(_, core)| core.place.node == node).map(silent);
        of_node.next().is_some_and(|first| first && of_node.all(|other| other))
    }

    /// Whether all known cores of a node ask for support, and one is known.
    pub fn hears(&self, node: NodeId) -> bool {
        let (now, cores, supports) = (self.now(), self.cores.borrow(), self.supports.borrow());
        let of_node = cores.iter().enumerate().filter(|(_, core)| core.place.node == node);
        let mut heard = of_node.map(|(at, _)| supports.given(at).live(now));
        heard.next().is_some_and(|first| first && heard.all(|other| other))
    }

    /// Takes a support message in; yields the core if support began with it.
    pub fn supported(&self, from: Place, support: &Support) -> Option<usize> {
        let core = self.core(from)?;
        let now = self.now();
        let began = self.supports.borrow_mut().receive(now, core, support);
        if support.wish.is_some() && self.supports.borrow().received(core).live(now) {
            self.pulses.borrow_mut().hear(core, now);
        }
        if support.wish.is_some() && support.answer.is_none() {
            self.answer_at_once(now, core, from);
        }
        began.then(|| {
            self.elections.borrow_mut().hope();
            core
        })
    }

    /// Answers a request for support before the next message is due. The answer contains no request, so nobody answers
    /// it.
    fn answer_at_once(&self, now: Time, core: usize, to: Place) {
        if self.witness.borrow().lets_speak_to(core) {
            let support = self.supports.borrow_mut().message(now, core, false);
            self.config.outbox.send(to, CoreMessage::Support { support, chosen: Vec::new() });
        }
    }

    /// The cores with which support has lapsed since this was last asked.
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

    /// Sends support to every core if that is due, and returns whether it was. `chosen` yields the messages that travel
    /// with it to a core.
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
        let places: Vec<Place> = self.cores.borrow().iter().map(|core| core.place).collect();
        for (core, place) in places.into_iter().enumerate() {
            if !self.witness.borrow().lets_speak_to(core) {
                continue;
            }
            let support = self.supports.borrow_mut().message(now, core, log_moves);
            self.config.outbox.send(place, CoreMessage::Support { support, chosen: chosen(core) });
        }
        true
    }

    /// Sends a group's message to a core, if that core has confirmed that the log here is complete. If it has not been
    /// asked yet, it is asked now.
    pub fn say(&self, core: Option<usize>, to: Place, message: GroupMessage) {
        let core = core.filter(|&core| !self.witness.borrow().lets_speak_to(core));
        let Some(core) = core else { return self.config.outbox.send(to, CoreMessage::Group(message)) };
        self.speak_of_logs(core, to, None);
    }

    /// Sends a core the entries that another one was sent last, if they are what it is to get ([`Outbox::repeat`]).
    pub fn repeat(&self, core: Option<usize>, to: Place, outline: &GroupMessage) -> bool {
        let lets_speak = core.is_none_or(|core| self.witness.borrow().lets_speak_to(core));
        lets_speak && self.config.outbox.repeat(to, outline)
    }

    /// Sends all cores what is due about logs; `end` is how far the one here has come.
    pub fn compare_logs(&self, end: Option<LogEnd>) {
        let places: Vec<Place> = self.cores.borrow().iter().map(|core| core.place).collect();
        places.into_iter().enumerate().for_each(|(core, place)| self.speak_of_logs(core, place, end));
    }

    fn speak_of_logs(&self, core: usize, to: Place, end: Option<LogEnd>) {
        let word = self.witness.borrow_mut().word(core, self.now(), end);
        word.into_iter().for_each(|word| self.config.outbox.send(to, CoreMessage::Log(word)));
    }

    /// Takes in what a core says about logs; `holds` tells whether the log here has come so far.
    pub fn hear_of_log(&self, from: Place, word: LogWord, holds: impl Fn(LogEnd) -> bool) {
        let Some(core) = self.core(from) else { return };
        let mut witness = self.witness.borrow_mut();
        let reply = match word {
            LogWord::Question { run } => Some(witness.answer(core, run)),
            LogWord::Report(end) => witness.note(core, end, self.now()),
            LogWord::Answer { run, known } => {
                let is_held = known.is_none_or(holds);
                if witness.compare(core, run, is_held) {
                    // What could not be said before is said now.
                    self.support_due.set(self.now());
                    self.look_by(self.now());
                }
                None
            }
        };
        reply.into_iter().for_each(|reply| self.config.outbox.send(from, CoreMessage::Log(reply)));
    }

    /// Something of a group was chosen: the next support messages say so.
    pub fn announce(&self, id: PartitionId) {
        self.announcing.borrow_mut().insert(id);
    }

    /// Others have been told often enough what this group has chosen.
    pub fn announced(&self, id: PartitionId) {
        self.announcing.borrow_mut().remove(&id);
    }

    /// The groups with something to announce, in order.
    pub fn announcing(&self) -> Vec<PartitionId> {
        self.announcing.borrow().iter().copied().collect()
    }

    /// Those that may have something to announce to another core.
    pub fn announcing_to(&self, core: usize) -> Vec<PartitionId> {
        common(&self.announcing.borrow(), self.roster.borrow().shared(core)).collect()
    }

    /// The followers of a group may have to be told soon what it has chosen.
    pub fn notice_soon(&self, id: PartitionId) {
        let at = self.notices.borrow_mut().add(self.now(), id);
        self.look_by(at);
    }

    /// Some of the groups whose followers may have to be told now.
    pub fn noticing(&self) -> Vec<PartitionId> {
        self.notices.borrow_mut().take(self.now(), GROUPS_PER_TURN)
    }

    /// Sets a group's alarm to `at`, in place of the one it had set to `before`.
    pub fn set_alarm(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.alarms.borrow_mut().set(id, before, at);
        at.into_iter().for_each(|at| self.look_by(at));
    }

    /// Some of the groups whose time has come.
    pub fn due(&self) -> Vec<PartitionId> {
        self.alarms.borrow_mut().take(self.now(), GROUPS_PER_TURN)
    }

    /// Sets when a group has to mark its log, as [`Hub::set_alarm`] does.
    pub fn set_mark(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.marks.borrow_mut().set(id, before, at);
        at.into_iter().for_each(|at| self.look_by(at));
    }

    /// Some of the groups that have to mark their logs now.
    pub fn marking(&self) -> Vec<PartitionId> {
        self.marks.borrow_mut().take(self.now(), GROUPS_PER_TURN)
    }

    /// Whether a group may go on to look for a leader. If not, [`Hub::electing`] names it later.
    pub fn may_seek(&self, seeker: Seeker) -> bool {
        self.elections.borrow_mut().may_go_on(seeker)
    }

    /// Some of the groups that may look for a leader now.
    pub fn electing(&self) -> Vec<PartitionId> {
        self.elections.borrow_mut().begin(self.now(), GROUPS_PER_TURN)
    }

    /// A group has a leader, or is gone: another one may look for its own.
    pub fn settle(&self, id: PartitionId) {
        if self.elections.borrow_mut().end(id) {
            self.look_by(self.now());
        }
    }

    /// When the timekeeping task has something to do next.
    pub fn next_due(&self) -> Time {
        let support = (!self.cores.borrow().is_empty()).then(|| self.support_due.get());
        let (alarm, mark) = (self.alarms.borrow().next(), self.marks.borrow().next());
        let (election, notice) = (self.elections.borrow().due(), self.notices.borrow().next());
        let all = [alarm, mark, election, notice, support].into_iter().flatten();
        let next = all.fold(self.now().after(REST_NS), Time::min);
        self.planned.set(next);
        next
    }

    fn look_by(&self, at: Time) {
        if at < self.planned.get() {
            self.planned.set(at);
            self.wake_keeper();
        }
    }

    pub fn set_keeper(&self, context: &Context<'_>) {
        *self.keeper.borrow_mut() = Some(context.waker().clone());
    }

    /// Whether something is due earlier than the time it was planned for.
    pub fn is_before(&self, planned: Time) -> bool {
        self.closed.get() || self.planned.get() < planned
    }

    fn wake_keeper(&self) {
        if let Some(keeper) = self.keeper.borrow().as_ref() {
            keeper.wake_by_ref();
        }
    }

    /// The core stops.
    pub fn close(&self) {
        self.closed.set(true);
        self.wake_keeper();
    }

    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }
}
