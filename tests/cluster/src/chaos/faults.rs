//! Injects and reverts faults.
//!
//! A machine has one fault at a time. Faults on different machines may overlap, even to the loss of quorum. Only one
//! disk is lost or corrupted until every partition has three intact replicas again.

use super::ChaosError;
use super::decommission::Decommission;
use super::machines::{CACHED_ROUTES, MACHINES, Machines};
use super::members::{LISTED_WITHIN, Members};
use super::network::{self, End};
use super::schedule::{Fault, Kind, Schedule};
use crate::bit_rot::CorruptLeaf;
use crate::bit_rot::frames::CorruptFrame;
use evenkeel_gameday::Clock;
use evenkeel_gameday::gaps::Span;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(20);
/// How long a stuttering process is stopped, and then runs.
const STUTTER: Duration = Duration::from_millis(60);
/// How long a lost node's machine stays vacant if the others cannot take over its replicas.
const VACANT_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultEvent {
    /// When it began, since the run did.
    pub began: Duration,
    pub ended: Duration,
    pub kind: Kind,
    /// The node that it hit, if it was a single one.
    pub node: u32,
    /// When that node was gone permanently, if it was.
    pub gone: Option<Duration>,
    /// The directions in which nothing got through.
    pub cuts: Vec<(End, End)>,
    pub text: String,
}

impl FaultEvent {
    pub fn span(&self) -> Span {
        Span { from: self.began, until: self.ended, text: self.text.clone() }
    }
}

#[cfg(test)]
impl FaultEvent {
    /// A fault of a test, with times in seconds.
    pub fn planted(kind: Kind, node: u32, began: f64, ended: f64) -> FaultEvent {
        let [began, ended] = [began, ended].map(Duration::from_secs_f64);
        let text = kind.name().to_owned();
        FaultEvent { began, ended, kind, node, gone: None, cuts: Vec::new(), text }
    }
}

struct Active {
    fault: Fault,
    mark: FaultEvent,
    until: Duration,
    leaving: Option<Decommission>,
    /// Whether the process is stopped in turns.
    stutters: bool,
    corrupt: Corruption,
}

#[derive(Default)]
struct Corruption {
    leaves: Vec<CorruptLeaf>,
    frames: Vec<CorruptFrame>,
}

/// Injects scheduled faults until stopped, then reverts the active ones.
pub struct Nemesis {
    pub machines: Machines,
    /// Faults injected so far.
    pub marks: Vec<FaultEvent>,
    members: Members,
    schedule: Schedule,
    active: Vec<Active>,
    /// When the next fault begins.
    next: Duration,
    /// Nodes that were lost with their disks.
    lost: Vec<u32>,
    /// When a disk was lost or damaged last.
    damaged_at: Duration,
    /// The node that started last on a damaged log, and when.
    salvaged: Option<(u32, Duration)>,
    clock: Clock,
}

impl Nemesis {
    pub fn new(machines: Machines, members: Members, schedule: Schedule, clock: Clock) -> Nemesis {
        let now = clock.now();
        Nemesis {
            machines,
            marks: Vec::new(),
            members,
            schedule,
            active: Vec::new(),
            next: now,
            lost: Vec::new(),
            damaged_at: now,
            salvaged: None,
            clock,
        }
    }

    /// Runs until `stop` is set, then reverts all faults. Does not wait for replica repair.
    ///
    /// # Errors
    /// If the system refuses, or a node does not stop.
    pub fn run(&mut self, stop: &AtomicBool) -> Result<(), ChaosError> {
        while !stop.load(Ordering::Relaxed) {
            self.tick()?;
            thread::sleep(TICK);
        }
        while !self.active.is_empty() {
            self.end_one(0)?;
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), ChaosError> {
        let now = self.clock.now();
        self.stutter(now);
        self.poll_node_changes(now)?;
        if let Some(at) = self.active.iter().position(|active| active.until <= now) {
            self.end_one(at)?;
        }
        // Graceful shutdown is asynchronous; reverting the fault waits for it.
        let active = &self.active;
        let stops = |at: usize| {
            active.iter().any(|active| active.fault.kind == Kind::Stop && active.fault.machine == at)
        };
        self.machines.supervise(stops)?;
        if now >= self.next {
            self.begin_one(now)?;
        }
        Ok(())
    }

    /// Whether each partition has three intact replicas, and so can lose one.
    fn is_replicated(&self) -> bool {
        let rots = |active: &Active| matches!(active.fault.kind, Kind::RottenPages | Kind::RottenLog);
        let listing = self.members.listing();
        listing.at >= self.damaged_at + LISTED_WITHIN
            && listing.is_intact_without(&self.lost)
            && self.salvaged.is_none_or(|(node, since)| listing.all_responded(node, since))
            && !self.active.iter().any(rots)
    }

    /// Whether a machine has a node without an active fault. Joining, leaving and receiving replicas do not count.
    fn is_free(&self, at: usize) -> bool {
        let suffers = |active: &Active| active.fault.machine == at && !active.fault.kind.changes_node();
        !self.machines.is_vacant(at) && !self.active.iter().any(suffers)
    }

    /// The faults that may begin now: kinds, each with a machine that it may hit.
    fn possible(&self) -> Vec<(Kind, usize)> {
        let suffers = |kind: Kind| self.active.iter().any(|active| active.fault.kind == kind);
        if suffers(Kind::KillAll) {
            return Vec::new();
        }
        let (is_whole, can_settle) = (self.is_replicated(), self.machines.can_settle());
        let is_left_alone = |at: usize| !self.active.iter().any(|active| active.fault.machine == at);
        let may_hit = |&(kind, at): &(Kind, usize)| match kind {
            Kind::KillAll => self.active.iter().all(|active| active.fault.kind.changes_node()),
            Kind::KillRouter | Kind::KillMetadata | Kind::DropCaches => !suffers(kind),
            Kind::RottenPages => self.is_free(at) && is_whole,
            Kind::RottenLog => is_left_alone(at) && is_whole,
            Kind::EmptyDisk | Kind::Lose => is_left_alone(at) && can_settle && is_whole,
            Kind::Drain => is_left_alone(at) && can_settle && !suffers(Kind::Drain),
            Kind::Join => false,
            _ => self.is_free(at),
        };
        let all = Kind::ALL.into_iter().flat_map(|kind| (0..MACHINES).map(move |at| (kind, at)));
        all.filter(may_hit).collect()
    }

    fn begin_one(&mut self, now: Duration) -> Result<(), ChaosError> {
        let possible = self.possible();
        let Some(fault) = self.schedule.draw(&possible) else { return Ok(()) };
        self.next = now + fault.pause.map_or(fault.lasts / 2, |pause| fault.lasts + pause);
        let mut corrupt = Corruption::default();
        let is_there = match fault.kind {
            Kind::RottenPages => {
                corrupt.leaves = self.machines.corrupt_leaves(fault.machine)?;
                !corrupt.leaves.is_empty()
            }
            Kind::RottenLog => {
                corrupt.frames = self.machines.corrupt_frames(fault.machine)?;
                !corrupt.frames.is_empty()
            }
            _ => true,
        };
        if !is_there {
            // No pages exist before the first flush, and a node without replicas writes no records.
            self.schedule.defer(fault.kind);
            return Ok(());
        }
        let mut active = Active { corrupt, ..self.enter(fault, now) };
        self.inflict(&mut active)?;
        self.active.push(active);
        Ok(())
    }

    /// Reports the start of a fault.
    fn enter(&self, fault: Fault, now: Duration) -> Active {
        let text = self.describe(&fault);
        let (lasts, until) = if fault.kind.changes_node() {
            (String::new(), Duration::MAX)
        } else {
            (format!(", {:.1} s", fault.lasts.as_secs_f64()), now + fault.lasts)
        };
        println!("{:>8.2} s  {text}{lasts}", now.as_secs_f64());
        let mark = FaultEvent {
            began: now,
            ended: now,
            kind: fault.kind,
            node: self.machines.node(fault.machine),
            gone: matches!(fault.kind, Kind::EmptyDisk | Kind::Lose).then_some(now),
            cuts: fault.cuts.clone(),
            text,
        };
        Active { fault, mark, until, leaving: None, stutters: false, corrupt: Corruption::default() }
    }

    fn describe(&self, fault: &Fault) -> String {
        let name = fault.kind.name();
        let node = self.machines.node(fault.machine);
        match fault.kind {
            Kind::KillAll | Kind::KillRouter | Kind::KillMetadata | Kind::DropCaches => name.to_owned(),
            Kind::CutOneWay | Kind::CutBothWays => {
                format!("{name} from {} to {}", fault.cuts[0].0, fault.cuts[0].1)
            }
            _ => format!("{name}, node {node} on machine {}", fault.machine + 1),
        }
    }

    fn inflict(&mut self, active: &mut Active) -> Result<(), ChaosError> {
        let at = active.fault.machine;
        active.fault.cuts.iter().try_for_each(|&(from, to)| network::cut(from, to))?;
        match active.fault.kind {
            Kind::Kill => self.machines.kill_node(at),
            Kind::KillAll => (0..MACHINES).for_each(|at| self.machines.kill_node(at)),
            Kind::KillRouter => self.machines.kill_router(),
            Kind::KillMetadata => self.machines.kill_metadata(),
            Kind::DropCaches => self.machines.cache_routes(0)?,
            Kind::Stop => self.machines.request_stop(at),
            Kind::Pause => self.machines.hold(at, true),
            Kind::SlowDisk => active.stutters = !self.machines.slow(at, true),
            Kind::EmptyDisk => {
                let lost = self.lose(at)?;
                self.machines.settle(at, Some(lost))?;
            }
            Kind::Lose => {
                self.lose(at)?;
                active.until = active.mark.began + VACANT_MAX;
            }
            Kind::Drain => active.leaving = Some(Decommission::new(self.machines.node(at))),
            // Its pages or frames have rotted already.
            Kind::RottenPages | Kind::RottenLog => self.damaged_at = self.clock.now(),
            Kind::Join | Kind::CutOneWay | Kind::CutBothWays | Kind::Isolate | Kind::CutRouter => {}
        }
        Ok(())
    }

    /// Destroys a node and its disk. Returns its id.
    fn lose(&mut self, at: usize) -> Result<u32, ChaosError> {
        let lost = self.machines.lose(at)?;
        self.lost.push(lost);
        self.damaged_at = self.clock.now();
        Ok(lost)
    }

    /// Has a fresh node join, on a machine whose own one has left.
    fn join(&mut self, at: usize) -> Result<(), ChaosError> {
        self.machines.settle(at, None)?;
        let fault =
            Fault { kind: Kind::Join, machine: at, cuts: Vec::new(), lasts: Duration::ZERO, pause: None };
        let active = self.enter(fault, self.clock.now());
        self.active.push(active);
        Ok(())
    }

    fn end_one(&mut self, index: usize) -> Result<(), ChaosError> {
        let Active { fault, mut mark, stutters, corrupt, .. } = self.active.swap_remove(index);
        let at = fault.machine;
        // A link cut by two faults heals only when both end.
        let is_cut = |cut| self.active.iter().any(|active| active.fault.cuts.contains(cut));
        let over = fault.cuts.iter().filter(|cut| !is_cut(cut));
        over.copied().try_for_each(|(from, to)| network::heal(from, to))?;
        match fault.kind {
            Kind::Kill => self.machines.start_node(at)?,
            Kind::KillAll => (0..MACHINES).try_for_each(|at| self.machines.start_node(at))?,
            Kind::KillRouter => self.machines.start_router()?,
            Kind::KillMetadata => self.machines.start_metadata()?,
            Kind::DropCaches => self.machines.cache_routes(CACHED_ROUTES)?,
            Kind::Stop => {
                self.machines.await_stopped(at)?;
                self.machines.start_node(at)?;
            }
            Kind::Pause => self.machines.hold(at, false),
            Kind::SlowDisk if stutters => self.machines.hold(at, false),
            Kind::SlowDisk => {
                self.machines.slow(at, false);
            }
            Kind::RottenPages => {
                self.machines.restore(corrupt.leaves)?;
                self.damaged_at = self.clock.now();
            }
            Kind::RottenLog => self.salvage(at, corrupt.frames)?,
            Kind::Lose | Kind::Drain if self.machines.is_vacant(at) => self.join(at)?,
            // The run ends while it is drained. It may stay.
            Kind::Lose | Kind::Drain => {}
            Kind::EmptyDisk | Kind::Join => {}
            Kind::CutOneWay | Kind::CutBothWays | Kind::Isolate | Kind::CutRouter => {}
        }
        mark.ended = self.clock.now();
        self.marks.push(mark);
        Ok(())
    }

    /// Restarts a node on a corrupt WAL. A flush may have made the lost frames obsolete, so recent ones are also
    /// corrupted just before the kill.
    fn salvage(&mut self, at: usize, mut lost: Vec<CorruptFrame>) -> Result<(), ChaosError> {
        lost.extend(self.machines.corrupt_frames(at)?);
        self.machines.restart_without(at, &lost)?;
        self.damaged_at = self.clock.now();
        self.salvaged = Some((self.machines.node(at), self.damaged_at));
        Ok(())
    }

    fn stutter(&mut self, now: Duration) {
        let stopped = (now.as_millis() / STUTTER.as_millis()).is_multiple_of(2);
        for active in self.active.iter().filter(|active| active.stutters) {
            self.machines.hold(active.fault.machine, stopped);
        }
    }

    /// Polls joins, drains and the re-replication of lost nodes.
    fn poll_node_changes(&mut self, now: Duration) -> Result<(), ChaosError> {
        let is_whole = self.is_replicated();
        for index in 0..self.active.len() {
            let Fault { kind, machine, .. } = self.active[index].fault;
            let can_stop = self.is_free(machine);
            let active = &mut self.active[index];
            let is_over = match (kind, &mut active.leaving) {
                (Kind::EmptyDisk | Kind::Lose, _) => is_whole,
                (Kind::Join, _) => self.machines.is_ready(machine),
                (_, Some(leaving)) => leaving.advance(machine, can_stop, &mut self.machines, now)?,
                (_, None) => false,
            };
            if is_over {
                active.until = now;
            }
            if kind == Kind::Drain && self.machines.is_vacant(machine) {
                active.mark.gone = active.mark.gone.or(Some(now));
            }
        }
        Ok(())
    }
}
