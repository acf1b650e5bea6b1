//! Records what the faults of a random schedule have caused, so that a range of seeds fails if they had no effect.

use super::simulation::Simulation;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Polls a region until `end_ns`. Each event counts once.
pub async fn observe(sim: Rc<Simulation>, region: usize, end_ns: u64) {
    let (mut leaders, mut seen) = (BTreeMap::new(), BTreeSet::new());
    let mut note = |has_happened: bool, event| {
        if has_happened && seen.insert(event) {
            sim.note(region, event);
        }
    };
    while sim.now_ns() < end_ns {
        for link in sim.status(region).await.into_iter().flat_map(|row| row.links) {
            note(link.round > 0, "backlog dropped");
            note(link.conflicts > 0, "conflict resolved");
            note(link.verification.is_some_and(|found| found.items > 0), "verified under writes");
        }
        for (place, partition) in sim.leaders(region) {
            let Some(state) = partition.global().state() else { continue };
            let is_resyncing = state.progress.iter().any(|progress| progress.resync.is_some());
            let before = leaders.insert(partition.row().id, place);
            let has_moved = before.is_some_and(|before| before != place);
            note(has_moved, "leader changed");
            note(has_moved && is_resyncing, "leader changed during a resync");
            note(
                before.is_none() && partition.row().parent.is_some() && is_resyncing,
                "split during a resync",
            );
        }
        for core in sim.world(region).cores().filter_map(|(_, core)| core.running()) {
            note(core.service.changes.expired.get() > 0, "item expired");
            note(core.service.context.shard.snapshots_installed() > 0, "snapshot installed");
        }
        sim.sleep(400).await;
    }
}

/// Records the state at the end of a schedule.
pub fn conclude(sim: &Simulation) {
    let members = sim.members();
    sim.seen.note(if members.len() == 2 { "ended with two replicas" } else { "ended with three replicas" });
    let has_split = |&region: &usize| sim.leaders(region).iter().any(|(_, led)| led.row().parent.is_some());
    if members.into_iter().filter(has_split).count() > 1 {
        sim.seen.note("split on both sides");
    }
}
