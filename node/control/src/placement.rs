//! Where copies live: a plan of steps that groups need now, made from a view of the whole cluster.
//!
//! What always holds:
//! - No two members of a group live in one zone, log replicas included. A group does without its third member while no
//!   node could take it.
//! - A group has at most one step at a time, and a node takes in or gives away few copies at a time.
//! - The most endangered groups come first. Copies are evened out only while no group lacks one that can be made or may
//!   come back.
//! - A node that is down is waited for before its copies are made elsewhere, and one that is back before it is given
//!   more. So a node that comes and goes moves no data.
//!
//! A plan is a pure function of its view. If nothing changes but what the steps do, plans come to an end. New tables
//! are placed by the same rules ([`place`]), and so are log replicas ([`stand_in()`]).

mod even;
mod founding;
mod leads;
mod ledger;
mod needs;
mod repair;
mod scales;
mod stand_in;
#[cfg(test)]
mod tests;
mod view;

pub use founding::{place, place_content, shard_count};
pub(crate) use ledger::is_full;
pub use stand_in::stand_in;
pub use view::{GroupView, NodeView, PlacementLimits, Plan, ShardLoad, Step, View, Waiting};

use evenkeel_model::PartitionId;
use ledger::Ledger;
use needs::Reason;
use std::collections::{BTreeMap, HashMap};

/// Copies of each partition, each in a zone of its own, if there are that many zones.
const COPIES: usize = 3;

/// The step that each group is in the middle of.
type UnderWay<'a> = HashMap<PartitionId, &'a Step>;

/// A plan that is being made.
struct Planner<'a> {
    view: &'a View,
    limits: &'a PlacementLimits,
    ledger: Ledger<'a>,
    /// The groups that have a step already, in the order of the view.
    is_taken: Vec<bool>,
    /// The groups that need something which cannot be done, in the same order.
    is_stuck: Vec<bool>,
    steps: Vec<Step>,
    /// How many partitions wait for each reason, and one of them.
    waiting: BTreeMap<Reason, (u64, PartitionId)>,
}

/// What should be done now.
pub fn plan(view: &View, limits: &PlacementLimits) -> Plan {
    let under_way: UnderWay<'_> = view.under_way.iter().map(|step| (step.partition(), step)).collect();
    let is_taken = |group: &GroupView| group.is_busy || under_way.contains_key(&group.id);
    let mut planner = Planner {
        view,
        limits,
        ledger: Ledger::new(view, limits, &under_way),
        is_taken: view.groups.iter().map(is_taken).collect(),
        is_stuck: vec![false; view.groups.len()],
        steps: Vec::new(),
        waiting: BTreeMap::new(),
    };
    planner.repair();
    planner.relieve();
    planner.even_out();
    planner.spread_leads();
    let waiting = |(reason, (partitions, example)): (Reason, (u64, PartitionId))| Waiting {
        reason: reason.words(&planner.ledger.zones),
        partitions,
        example,
    };
    Plan { steps: planner.steps, waiting: planner.waiting.into_iter().map(waiting).collect() }
}

impl Planner<'_> {
    /// Plans a step for the group with this index.
    fn take(&mut self, group: usize, step: Step) {
        self.is_taken[group] = true;
        self.steps.push(step);
    }

    /// The group with this index needs something that cannot be done.
    fn wait(&mut self, group: usize, reason: Reason) {
        self.is_stuck[group] = true;
        let id = self.view.groups[group].id;
        self.waiting.entry(reason).or_insert((0, id)).0 += 1;
    }
}
