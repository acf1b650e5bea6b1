//! Chains a partition's log objects.
//!
//! Names prove that one log starts where another ends, but only content shows whether overlapping logs agree. So
//! overlaps are the last resort, and those found to diverge are excluded.

use super::Plan;
use crate::names::{Folder, LogName, SnapshotName};
use crate::request::RebuildLimit;
use evenkeel_host::ObjectInfo;
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::log::Position;
use evenkeel_model::{Slot, Timestamp};
use std::cmp::Reverse;
use std::ops::Bound::{Excluded, Unbounded};

/// An entry (slot, checksum) and a log that has a different entry in that slot.
pub type Junction = (Slot, u128, LogName);

/// An entry, by its slot and checksum, and whether it is known to be the last one because the partition was split.
pub(super) type ChainPosition = (Slot, u128, bool);

/// The cheapest path to a position.
#[derive(Clone, Copy)]
struct Step {
    /// Numbers of overlaps and logs on the path.
    cost: (u32, u32),
    /// The greatest timestamp up to here.
    time: Timestamp,
    /// The previous position and the log that leads here from it.
    from: Option<(ChainPosition, usize)>,
}

struct Log {
    name: LogName,
    bytes: u64,
    is_usable: bool,
}

/// Logs of a partition, in the order of their last slots.
#[derive(Default)]
pub(super) struct Names {
    logs: Vec<Log>,
    /// The largest entry count of any of them.
    longest: u64,
}

/// All positions reachable through logs.
pub(super) struct Chains<'a> {
    names: &'a Names,
    until: RebuildLimit,
    steps: SortedMap<ChainPosition, Step>,
}

impl Names {
    /// Adds the next listed object. An unusable one still proves that its entries existed.
    pub fn add(&mut self, object: &ObjectInfo, is_usable: bool) {
        let Some(name) = LogName::parse(&object.name) else { return };
        self.longest = self.longest.max(name.last.0 - name.first.0 + 1);
        self.logs.push(Log { name, bytes: object.bytes, is_usable });
    }

    /// The positions reachable from the end of a plan. Except for the start, positions that satisfy the target are not
    /// expanded.
    pub fn chains(&self, plan: &Plan, until: RebuildLimit, divergent: &SortedSet<Junction>) -> Chains<'_> {
        let begin = (plan.end.slot, plan.end.checksum, false);
        let step = Step { cost: (0, 0), time: plan.time, from: None };
        let mut chains = Chains { names: self, until, steps: SortedMap::new() };
        chains.steps.insert(begin, step);
        let mut at = begin;
        loop {
            let step = chains.steps[&at];
            // Only a log can show that the partition ends where the plan does.
            if !at.2 && (at == begin || !chains.is_there(&at, &step)) {
                self.advance(at, step, divergent, &mut chains.steps);
            }
            // Logs only lead forward, so the cheapest path to the next position is final.
            match chains.steps.range((Excluded(at), Unbounded)).next() {
                Some((next, _)) => at = *next,
                None => return chains,
            }
        }
    }

    /// Adds the positions one log away from `at`.
    fn advance(
        &self,
        at: ChainPosition,
        step: Step,
        divergent: &SortedSet<Junction>,
        steps: &mut SortedMap<ChainPosition, Step>,
    ) {
        let (slot, checksum, _) = at;
        let from = self.logs.partition_point(|log| log.name.last < slot);
        let end = slot.0.saturating_add(self.longest);
        let near = self.logs[from..].iter().take_while(|log| log.name.last.0 <= end);
        for (index, Log { name, is_usable, .. }) in (from..).zip(near) {
            let ends_there = name.is_end && name.last == slot && name.after == checksum;
            let begins_there = name.first == slot.next() && name.before == checksum;
            let overlaps = name.first <= slot && slot < name.last;
            let is_other = overlaps && divergent.contains(&(slot, checksum, *name));
            if !is_usable || is_other || !(ends_there || begins_there || overlaps) {
                continue;
            }
            let cost = (step.cost.0 + u32::from(overlaps), step.cost.1 + 1);
            let next = Step { cost, time: step.time.max(name.time), from: Some((at, index)) };
            let best = steps.entry((name.last, name.after, name.is_end)).or_insert(next);
            if next.cost < best.cost {
                *best = next;
            }
        }
    }
}

impl Chains<'_> {
    /// The best position that satisfies the target, with `true`. For an ancestor (`whole`) that split earlier, its last
    /// position, with `false`.
    pub fn goal(&self, whole: bool) -> Option<(ChainPosition, bool)> {
        let is_end = |place: &ChainPosition, step: &Step| {
            let is_before = match self.until {
                RebuildLimit::End => true,
                RebuildLimit::Slot(slot) => place.0 <= slot,
                RebuildLimit::Time(time) => step.time <= time,
            };
            place.2 && is_before
        };
        let end = if whole { self.best(is_end).map(|end| (end, false)) } else { None };
        end.or_else(|| Some((self.best(|place, step| self.is_there(place, step))?, true)))
    }

    /// The farthest reachable position.
    pub fn farthest(&self) -> ChainPosition {
        let last = self.steps.iter().max_by_key(|(place, step)| (place.0, Reverse(step.cost)));
        *last.expect("the starting point is always present").0
    }

    /// The missing slots after a position, if later entries exist.
    pub fn missing(&self, behind: ChainPosition, bases: &[SnapshotName]) -> Option<(Slot, Slot)> {
        let next = behind.0.next();
        let logs = self.names.logs.iter().map(|log| &log.name).filter(|name| name.last >= next);
        // An unusable log counts as entirely missing.
        let until = |name: &LogName| if name.first > next { Slot(name.first.0 - 1) } else { name.last };
        let bases = bases.iter().map(|base| base.slot).filter(|slot| *slot >= next);
        logs.map(until).chain(bases).min().map(|last| (next, last))
    }

    /// Extends the plan to a position.
    pub fn extend_plan(&self, mut plan: Plan, folder: Folder, to: ChainPosition) -> Plan {
        let mut at = to;
        let mut chain = Vec::new();
        if plan.chain.last().is_some_and(|(parent, _)| *parent != folder) {
            plan.log_share_bytes /= 2;
        }
        while let Some((before, index)) = self.steps[&at].from {
            let log = &self.names.logs[index];
            plan.log_bytes += log.bytes;
            plan.log_share_bytes += log.bytes;
            chain.push((folder, log.name));
            at = before;
        }
        plan.chain.extend(chain.into_iter().rev());
        plan.end = Position { slot: to.0, checksum: to.1 };
        plan.time = self.steps[&to].time;
        plan
    }

    fn is_there(&self, place: &ChainPosition, step: &Step) -> bool {
        match self.until {
            RebuildLimit::End => false,
            RebuildLimit::Slot(slot) => place.0 >= slot,
            // No entry follows a split.
            RebuildLimit::Time(time) => step.time > time || place.2,
        }
    }

    fn best(&self, is_wanted: impl Fn(&ChainPosition, &Step) -> bool) -> Option<ChainPosition> {
        let wanted = self.steps.iter().filter(|(place, step)| is_wanted(place, step));
        wanted.min_by_key(|(_, step)| step.cost).map(|(place, _)| *place)
    }
}
