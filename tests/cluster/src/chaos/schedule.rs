//! The seeded fault schedule.
//!
//! Each round has every kind once, in random order. A kind that is impossible at its turn runs as soon as it becomes
//! possible.

use super::machines::MACHINES;
use super::network::End;
use evenkeel_gameday::Random;
use std::time::Duration;

/// Longest that a fault lasts, in runs long enough for it.
const DURATION_MAX: Duration = Duration::from_secs(8);
const DURATION_MIN: Duration = Duration::from_millis(300);
/// Longest pause between the end of a fault and the beginning of the next.
const PAUSE_MAX: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// One in this many faults begins while the one before it is still in progress.
const OVERLAPS_ONCE_IN: u64 = 4;
/// Least number of rounds that fit into a run.
const ROUNDS_MIN: u32 = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    /// SIGKILL of a node, which starts again.
    Kill,
    /// SIGKILL of all nodes at once.
    KillAll,
    /// SIGKILL of the router.
    KillRouter,
    /// SIGKILL of all metadata servers.
    KillMetadata,
    /// The router's route cache is cleared and temporarily disabled.
    DropCaches,
    /// A graceful restart of a node.
    Stop,
    /// SIGSTOP of a node, and SIGCONT.
    Pause,
    /// Nothing gets from one node to another.
    CutOneWay,
    /// Nothing gets from one node to another, or back.
    CutBothWays,
    /// Nothing gets to a node or from it.
    Isolate,
    /// Nothing gets from the router to a node, or back, or both.
    CutRouter,
    /// The disk of a node is slow.
    SlowDisk,
    /// A node is killed and its disk emptied; another one takes its place.
    EmptyDisk,
    /// A bit changes in every leaf of a running node.
    RottenPages,
    /// Frames of the log of a running node are damaged. Later it is killed, and starts on what is left.
    RottenLog,
    /// A node is killed and wiped without notice to the cluster.
    Lose,
    /// A node is drained, switched off and removed.
    Drain,
    /// A node joins, on a machine whose own one was lost or drained. It follows these faults by itself.
    Join,
}

impl Kind {
    pub const ALL: [Kind; 18] = [
        Kind::Kill,
        Kind::KillAll,
        Kind::KillRouter,
        Kind::KillMetadata,
        Kind::DropCaches,
        Kind::Stop,
        Kind::Pause,
        Kind::CutOneWay,
        Kind::CutBothWays,
        Kind::Isolate,
        Kind::CutRouter,
        Kind::SlowDisk,
        Kind::EmptyDisk,
        Kind::RottenPages,
        Kind::RottenLog,
        Kind::Lose,
        Kind::Drain,
        Kind::Join,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Kill => "SIGKILL",
            Kind::KillAll => "SIGKILL of all",
            Kind::KillRouter => "SIGKILL of the router",
            Kind::KillMetadata => "SIGKILL of the metadata servers",
            Kind::DropCaches => "dropped caches",
            Kind::Stop => "orderly stop",
            Kind::Pause => "SIGSTOP",
            Kind::CutOneWay => "one-way cut",
            Kind::CutBothWays => "two-way cut",
            Kind::Isolate => "isolated node",
            Kind::CutRouter => "cut from the router",
            Kind::SlowDisk => "slow disk",
            Kind::EmptyDisk => "emptied disk",
            Kind::RottenPages => "rotten pages",
            Kind::RottenLog => "rotten log",
            Kind::Lose => "lost node",
            Kind::Drain => "drain",
            Kind::Join => "new node",
        }
    }

    /// Whether the machine gets another node. That takes long, and meanwhile the machine suffers other faults too.
    pub fn changes_node(self) -> bool {
        matches!(self, Kind::EmptyDisk | Kind::Lose | Kind::Drain | Kind::Join)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    pub kind: Kind,
    pub machine: usize,
    /// The directions in which nothing gets through, for a cut.
    pub cuts: Vec<(End, End)>,
    pub lasts: Duration,
    /// Time from its end to the beginning of the next fault; `None` if that begins halfway through this one.
    pub pause: Option<Duration>,
}

pub struct Schedule {
    random: Random,
    round: Vec<Kind>,
    duration_max: Duration,
}

impl Schedule {
    /// The faults of this seed for a run of this length.
    pub fn new(seed: u64, run: Duration) -> Schedule {
        let share = run / (ROUNDS_MIN * Kind::ALL.len() as u32);
        let duration_max = share.clamp(DURATION_MIN * 2, DURATION_MAX);
        Schedule { random: Random(seed), round: Vec::new(), duration_max }
    }

    /// The next fault, of the possible ones: kinds, each with a machine that it may hit. Nothing if there is none.
    pub fn draw(&mut self, possible: &[(Kind, usize)]) -> Option<Fault> {
        let can_be = |kind: &Kind| possible.iter().any(|(can_be, _)| can_be == kind);
        if !self.round.iter().any(can_be) {
            self.begin_round();
        }
        let next = self.round.iter().position(can_be)?;
        let kind = self.round.remove(next);
        let machines: Vec<usize> =
            possible.iter().filter(|(of, _)| *of == kind).map(|(_, machine)| *machine).collect();
        let machine = machines[self.random.below(machines.len() as u64) as usize];
        let other = (machine + 1 + self.random.below(MACHINES as u64 - 1) as usize) % MACHINES;
        let cuts = self.cuts(kind, machine, other);
        let lasts = self.between(DURATION_MIN, self.duration_max);
        let pause = self.between(PAUSE_MIN.min(self.duration_max), PAUSE_MAX.min(self.duration_max));
        let overlaps = self.random.below(OVERLAPS_ONCE_IN) == 0;
        Some(Fault { kind, machine, cuts, lasts, pause: (!overlaps).then_some(pause) })
    }

    /// Adds all kinds in a random order, but for those that still wait.
    fn begin_round(&mut self) {
        let is_new = |kind: &Kind| *kind != Kind::Join && !self.round.contains(kind);
        let mut kinds: Vec<Kind> = Kind::ALL.into_iter().filter(is_new).collect();
        while !kinds.is_empty() {
            let next = self.random.below(kinds.len() as u64) as usize;
            self.round.push(kinds.swap_remove(next));
        }
    }

    /// A fault that was drawn is not possible now; its kind comes later in this round.
    pub fn defer(&mut self, kind: Kind) {
        self.round.push(kind);
    }

    fn cuts(&mut self, kind: Kind, machine: usize, other: usize) -> Vec<(End, End)> {
        let both = |one: End, other: End| [(one, other), (other, one)];
        let own = End::Machine(machine);
        match kind {
            Kind::CutOneWay => vec![both(own, End::Machine(other))[self.random.below(2) as usize]],
            Kind::CutBothWays => both(own, End::Machine(other)).to_vec(),
            Kind::Isolate => {
                let others = (0..MACHINES).filter(|&at| at != machine).map(End::Machine);
                others.chain([End::Router, End::Clients]).flat_map(|other| both(own, other)).collect()
            }
            Kind::CutRouter => match self.random.below(3) {
                2 => both(own, End::Router).to_vec(),
                way => vec![both(own, End::Router)[way as usize]],
            },
            _ => Vec::new(),
        }
    }

    fn between(&mut self, least: Duration, most: Duration) -> Duration {
        let span = most.saturating_sub(least).as_millis() as u64;
        least + Duration::from_millis(self.random.below(span + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::ops::Range;

    /// The kinds of a round.
    const KINDS: usize = Kind::ALL.len() - 1;

    fn on(machines: Range<usize>) -> Vec<(Kind, usize)> {
        let of = |kind| machines.clone().map(move |at| (kind, at));
        Kind::ALL.into_iter().flat_map(of).collect()
    }

    fn drawn(seed: u64, count: usize) -> Vec<Fault> {
        let mut schedule = Schedule::new(seed, Duration::from_secs(300));
        let possible = on(0..MACHINES);
        (0..count).map(|_| schedule.draw(&possible).expect("everything is possible")).collect()
    }

    #[test]
    fn a_seed_draws_the_same_faults_every_time_and_each_round_has_all_kinds() {
        let first = drawn(7, 3 * KINDS);
        assert_eq!(first, drawn(7, 3 * KINDS));
        assert_ne!(first, drawn(8, 3 * KINDS));
        for round in first.chunks(KINDS) {
            let kinds: BTreeSet<Kind> = round.iter().map(|fault| fault.kind).collect();
            assert!(kinds.len() == KINDS && !kinds.contains(&Kind::Join), "{kinds:?}");
        }
    }

    #[test]
    fn only_possible_faults_are_drawn_and_deferred_kinds_come_next() {
        let mut schedule = Schedule::new(3, Duration::from_secs(60));
        assert_eq!(schedule.draw(&[]), None);
        let mut possible = on(2..3);
        possible.retain(|(kind, _)| *kind != Kind::KillAll);
        for _ in 0..3 * KINDS {
            let fault = schedule.draw(&possible).expect("most kinds are possible");
            assert!(fault.machine == 2 && fault.kind != Kind::KillAll, "{fault:?}");
            assert!(fault.cuts.iter().all(|(from, to)| from != to), "{fault:?}");
        }
        assert_eq!(schedule.draw(&on(0..MACHINES)).map(|fault| fault.kind), Some(Kind::KillAll));
    }

    #[test]
    fn two_rounds_fit_into_a_run() {
        for minutes in [1, 5, 30] {
            let run = Duration::from_secs(60 * minutes);
            let mut schedule = Schedule::new(minutes, run);
            let round: Duration = (0..KINDS)
                .filter_map(|_| schedule.draw(&on(0..MACHINES)))
                .map(|fault| fault.lasts + fault.pause.unwrap_or_default())
                .sum();
            assert!(round < run, "{minutes} minutes: a round takes {round:?}");
        }
    }
}
