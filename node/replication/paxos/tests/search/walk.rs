//! Deep random walks: a seed chooses how often each kind of move is made, then the walk makes hundreds of
//! moves.

use crate::node::Node;
use crate::world::{Move, Violation, World};
use evenkeel_host::random::Random;
use evenkeel_model::Slot;
use evenkeel_paxos::{Configuration, MemberId, MemberKind, Mutation, ReplicaRole, Settings};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The kinds of moves and how often each is made, before the seed changes that.
const KINDS: [(&str, u64); 21] = [
    ("deliver", 400),
    ("again", 12),
    ("drop", 25),
    ("persist", 120),
    ("crash", 6),
    ("restart", 2),
    ("wipe", 1),
    ("tick", 40),
    ("drift", 2),
    ("pause", 4),
    ("back", 4),
    ("time", 60),
    ("support", 90),
    ("campaign", 8),
    ("propose", 15),
    ("transfer", 2),
    ("swap", 4),
    ("announce", 5),
    ("trim", 3),
    ("cut", 2),
    ("exchange", 40),
];

/// The focus of a walk (swarm testing): most failures need much of one thing and little of another.
#[derive(Clone, Copy, Debug)]
struct Theme {
    joiners: &'static [MemberKind],
    /// Kinds of moves that are made more or less often than usual: a factor and a divisor.
    favours: &'static [(&'static str, u64, u64)],
}

const THEMES: [Theme; 7] = [
    Theme { joiners: &[MemberKind::Log, MemberKind::Storage, MemberKind::Storage], favours: &[] },
    // Without support no member is bound, so candidates and old leaders meet all the time.
    Theme {
        joiners: &[],
        favours: &[
            ("support", 0, 1),
            ("exchange", 0, 1),
            ("tick", 1, 4),
            ("time", 1, 4),
            ("campaign", 6, 1),
            ("crash", 5, 1),
            ("persist", 1, 2),
            ("wipe", 0, 1),
        ],
    },
    Theme {
        joiners: &[MemberKind::Log, MemberKind::Storage],
        favours: &[
            ("swap", 8, 1),
            ("campaign", 5, 1),
            ("support", 1, 8),
            ("exchange", 1, 4),
            ("tick", 1, 4),
            ("crash", 3, 1),
        ],
    },
    Theme { joiners: &[], favours: &LEASES },
    Theme { joiners: &[MemberKind::Log], favours: &LEASES },
    // Only messages and writes, with a few elections and crashes.
    Theme { joiners: &[], favours: &QUIET },
    Theme { joiners: &[MemberKind::Log], favours: &QUIET },
];

/// A single-member group that grows and swaps members, reserving their ids first.
const GROWING: Theme = Theme {
    joiners: &[
        MemberKind::Storage,
        MemberKind::Storage,
        MemberKind::Log,
        MemberKind::Storage,
        MemberKind::Storage,
    ],
    favours: &[("swap", 10, 1), ("campaign", 3, 1), ("wipe", 0, 1)],
};

/// Members are bound most of the time, links break, and there are elections in spite of that.
const LEASES: [(&str, u64, u64); 9] = [
    ("exchange", 4, 1),
    ("cut", 4, 1),
    ("transfer", 2, 1),
    ("campaign", 2, 1),
    ("crash", 1, 2),
    ("wipe", 0, 1),
    ("trim", 0, 1),
    ("drop", 1, 4),
    ("time", 1, 2),
];

const QUIET: [(&str, u64, u64); 17] = [
    ("exchange", 0, 1),
    ("cut", 0, 1),
    ("support", 0, 1),
    ("tick", 0, 1),
    ("time", 0, 1),
    ("drift", 0, 1),
    ("pause", 0, 1),
    ("back", 0, 1),
    ("wipe", 0, 1),
    ("restart", 0, 1),
    ("transfer", 0, 1),
    ("trim", 0, 1),
    ("announce", 1, 4),
    ("again", 1, 4),
    ("drop", 1, 4),
    ("campaign", 2, 1),
    ("persist", 2, 1),
];

/// Limits of a walk.
#[derive(Clone, Debug)]
pub struct Plan {
    pub steps: usize,
    /// Number of disks that may be lost.
    pub wipes: usize,
    /// Number of times that clocks may run ahead, within the drift that leases allow for.
    pub drifts: u8,
    pub trap: Option<Mutation>,
    /// The theme; `None` lets the seed choose.
    pub theme: Option<usize>,
    /// Whether the group begins with one member instead, and grows.
    pub grows: bool,
    /// Whether leaders seal the log.
    pub ends: bool,
    /// See [`World::skips`].
    pub skips: bool,
}

impl Default for Plan {
    fn default() -> Plan {
        let (grows, ends, skips) = Default::default();
        Plan { steps: 600, wipes: 1, drifts: 2, trap: None, theme: None, grows, ends, skips }
    }
}

pub fn settings(trap: Option<Mutation>) -> Settings {
    Settings {
        election_wait_ns: 2,
        election_round_ns: 4,
        campaign_repeats_max: 1,
        resend_ns: 4,
        batch_wait_ns: 0,
        resend_backoff_max: 1,
        quorum_wait_ns: 4,
        blocked_probes_max: 2,
        entries_in_flight_max: 12,
        entries_per_message_max: 3,
        trap,
    }
}

/// A walk that found a violation.
#[derive(Debug)]
pub struct Counterexample {
    pub violation: Violation,
    pub moves: Vec<String>,
}

pub struct Walk {
    pub world: World,
    random: Random,
    weights: [u64; KINDS.len()],
    total: u64,
    plan: Plan,
    wipes: usize,
    trace: Vec<String>,
    tracing: bool,
}

impl Walk {
    pub fn new(seed: u64, plan: &Plan, tracing: bool) -> Walk {
        let mut random = Random(seed);
        let usual = THEMES[plan.theme.unwrap_or(seed as usize % THEMES.len())];
        let theme = if plan.grows { GROWING } else { usual };
        let favoured = KINDS.map(|(name, weight)| {
            let (times, by) =
                theme.favours.iter().find(|favour| favour.0 == name).map_or((1, 1), |f| (f.1, f.2));
            weight * times * 8 / by
        });
        let mut weights = favoured.map(|weight| weight * [0, 1, 2, 4, 12][random.index(5)] / 2);
        for (at, (name, _)) in KINDS.iter().enumerate() {
            // Without these moves nothing happens at all.
            if ["deliver", "persist", "tick", "time", "support", "propose"].contains(name) {
                weights[at] = weights[at].max(favoured[at] / 4);
            }
        }
        let initial = if plan.grows { 1 } else { 3 };
        let reserved = if plan.grows { 0 } else { theme.joiners.len() as u32 };
        let mut world = World::new(settings(plan.trap), initial, theme.joiners, initial + reserved);
        // Each initial member is corrupt in half of the walks: a group must recover even without an intact replica.
        // Logs are not sealed then.
        let may_be_damaged = plan.trap.is_none() && !plan.ends;
        world.damaged = if may_be_damaged { (seed / THEMES.len() as u64 % 8) as u32 * 2 } else { 0 };
        world.skips = plan.skips;
        let total = weights.iter().sum();
        let trace = Vec::new();
        Walk { world, random, weights, total, plan: plan.clone(), wipes: 0, trace, tracing }
    }

    pub fn run(&mut self) -> Result<(), Violation> {
        for _ in 0..self.plan.steps {
            let Some(step) = self.choose() else { continue };
            self.make(step)?;
        }
        Ok(())
    }

    fn make(&mut self, step: Move) -> Result<(), Violation> {
        if self.tracing {
            let what = match step {
                Move::Deliver { packet, .. } | Move::Drop { packet } => {
                    format!("{step:?} {:?}", self.world.packets[packet])
                }
                _ => format!("{step:?}"),
            };
            self.trace.push(what);
        }
        self.world.make(step)
    }

    fn kind(&mut self) -> &'static str {
        let mut at = self.random.bits() % self.total.max(1);
        for ((name, _), &weight) in KINDS.iter().zip(&self.weights) {
            if at < weight {
                return name;
            }
            at -= weight;
        }
        "deliver"
    }

    /// Chooses a node for which `is_eligible` is true.
    fn any(&mut self, is_eligible: impl Fn(&World, usize) -> bool) -> Option<usize> {
        let nodes: Vec<usize> =
            (0..self.world.nodes.len()).filter(|&at| is_eligible(&self.world, at)).collect();
        (!nodes.is_empty()).then(|| nodes[self.random.index(nodes.len())])
    }

    fn choose(&mut self) -> Option<Move> {
        let kind = self.kind();
        let count = self.world.nodes.len();
        let node = match kind {
            "propose" | "swap" | "transfer" | "announce" => {
                self.any(|world, at| world.can(Move::Propose { node: at }))?
            }
            "persist" => self.any(|world, at| world.can(Move::Persist { node: at }))?,
            _ => self.random.index(count),
        };
        if self.plan.grows && kind == "swap" {
            return self.change(node);
        }
        if self.plan.ends && kind == "swap" && self.random.index(2) == 0 {
            return Some(Move::End { node });
        }
        let other = self.random.index(count);
        let third = match kind {
            "swap" => self.any(|world, add| world.can(Move::Swap { node, remove: other, add }))?,
            _ => self.random.index(count),
        };
        let packets = self.world.packets.len();
        let packet = if packets > 40 { 0 } else { self.random.index(packets) };
        let step = match kind {
            "deliver" | "again" | "drop" if packets == 0 => return None,
            "deliver" => Move::Deliver { packet, again: false },
            "again" => Move::Deliver { packet, again: packets < 30 },
            "drop" => Move::Drop { packet },
            "persist" => Move::Persist { node },
            "crash" => Move::Crash { node, records: self.random.index(4), entries: self.random.index(3) },
            "restart" => Move::Restart { node },
            "wipe" if self.wipes < self.plan.wipes => {
                self.wipes += 1;
                Move::Wipe { node }
            }
            "drift" if self.world.nodes[node].drifts < self.plan.drifts => Move::Drift { node },
            "pause" => Move::Pause { node },
            "back" => Move::Back { node },
            "time" => Move::Time { node },
            "support" => Move::Support { from: node, to: other },
            "campaign" => Move::Campaign { node },
            "propose" => Move::Propose { node },
            "transfer" => Move::Transfer { node, to: other },
            "swap" => Move::Swap { node, remove: other, add: third },
            "announce" => Move::Announce { node },
            "cut" => Move::Cut { node },
            "exchange" => Move::Exchange { from: node, to: other },
            "trim" => Move::Trim { node },
            _ => Move::Tick,
        };
        self.world.can(step).then_some(step)
    }

    /// Reserves an id, or uses reserved ones: to grow a single-member group, otherwise to swap.
    fn change(&mut self, node: usize) -> Option<Move> {
        let members = *self.world.nodes[node].replica.configuration();
        let reserved = self.world.nodes.len().min(members.id_max.0 as usize);
        let new: Vec<usize> =
            (0..reserved).filter(|&at| !members.contains(MemberId(at as u32 + 1))).collect();
        if new.len() < 2 || self.random.index(3) == 0 {
            return Some(Move::Reserve { node });
        }
        let add = [0, 1].map(|_| new[self.random.index(new.len())]);
        let remove = members.ids()[self.random.index(members.ids().len())].0 as usize - 1;
        Some(match members.ids().len() {
            1 => Move::Grow { node, add },
            _ => Move::Swap { node, remove, add: add[0] },
        })
    }

    /// Heals all faults and checks recovery: one member leads, holds the lease and commits a new entry on every live
    /// member. If the log is sealed, they must all learn that instead.
    pub fn heal(&mut self) -> Result<(), Violation> {
        for node in &mut self.world.nodes {
            node.cut = false;
        }
        let mut target: Option<Slot> = None;
        for round in 0..120 {
            self.round()?;
            if self.all_know_the_end() {
                self.world.record_event("healed behind the end");
                return Ok(());
            }
            let leader = (0..self.world.nodes.len()).find(|&at| self.world.may_read(at));
            let end = |at: usize| self.world.nodes[at].replica.end().slot;
            // A leader may be lost together with the entry that it proposed; the next leader proposes
            // another.
            if let Some(at) = leader.filter(|&at| target.is_none_or(|slot| end(at) < slot)) {
                let before = end(at);
                self.make(Move::Propose { node: at })?;
                target = (self.world.nodes[at].replica.end().slot > before).then_some(before.next());
            }
            if target.is_some_and(|slot| self.all_know(slot)) {
                self.world.record_event(if round < 30 { "healed" } else { "healed late" });
                return Ok(());
            }
        }
        Err(Violation(format!("the group does not come back: target {target:?}\n{:#?}", self.roles())))
    }

    fn roles(&self) -> Vec<String> {
        let describe = |node: &Node| {
            let replica = &node.replica;
            format!(
                "{} lost={} {:?} promised={:?} chosen={} end={} members={:?} now={} wake={:?}",
                node.id(),
                node.lost,
                replica.role(),
                replica.promised(),
                replica.chosen().slot,
                replica.end().slot,
                replica.configuration().ids(),
                node.clock,
                replica.wake()
            )
        };
        self.world.nodes.iter().map(describe).collect()
    }

    /// One round: an exchange of support, all writes and messages completed, one tick.
    fn round(&mut self) -> Result<(), Violation> {
        let count = self.world.nodes.len();
        for at in 0..count * count {
            let step = Move::Support { from: at / count, to: at % count };
            if self.world.can(step) {
                self.make(step)?;
            }
        }
        for at in 0..count {
            if self.world.nodes[at].replica.role() == ReplicaRole::Leader {
                self.make(Move::Announce { node: at })?;
            }
        }
        for _ in 0..2000 {
            if let Some(node) = (0..count).find(|&node| self.world.can(Move::Persist { node })) {
                self.make(Move::Persist { node })?;
            } else if !self.world.packets.is_empty() {
                let packet = Move::Deliver { packet: 0, again: false };
                let step = if self.world.can(packet) { packet } else { Move::Drop { packet: 0 } };
                self.make(step)?;
            } else {
                break;
            }
        }
        self.make(Move::Tick)?;
        for node in 0..count {
            if !self.world.nodes[node].lost {
                self.make(Move::Time { node })?;
            }
        }
        Ok(())
    }

    fn all_know(&self, slot: Slot) -> bool {
        let reader = (0..self.world.nodes.len()).find(|&at| self.world.may_read(at));
        let Some(reader) = reader else { return false };
        let configuration = self.world.nodes[reader].replica.configuration();
        configuration.ids().iter().all(|id| {
            let node = &self.world.nodes[id.0 as usize - 1];
            node.lost || node.replica.chosen().slot >= slot
        })
    }

    /// Whether every live member knows that the log is sealed.
    fn all_know_the_end(&self) -> bool {
        let nodes = &self.world.nodes;
        let members = |node: &Node| *node.replica.configuration();
        let Some(last) = nodes.iter().map(members).find(Configuration::is_last) else { return false };
        let knows = |node: &Node| node.lost || members(node).is_last();
        last.ids().iter().all(|id| knows(&nodes[id.0 as usize - 1]))
    }

    fn found(&mut self, violation: Violation) -> Counterexample {
        Counterexample { violation, moves: std::mem::take(&mut self.trace) }
    }
}

/// Walks one seed. A replica panic counts as a violation.
pub fn walk(seed: u64, plan: &Plan, heals: bool, tracing: bool) -> Result<World, Box<Counterexample>> {
    let mut walk = Walk::new(seed, plan, tracing);
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        walk.run()?;
        if heals { walk.heal() } else { Ok(()) }
    }));
    match outcome {
        Ok(Ok(())) => Ok(walk.world),
        Ok(Err(violation)) => Err(Box::new(walk.found(violation))),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
            let violation = Violation(format!("panic: {}", text.unwrap_or_default()));
            Err(Box::new(walk.found(violation)))
        }
    }
}
