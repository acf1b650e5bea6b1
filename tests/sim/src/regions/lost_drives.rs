//! Two nodes of one region lose a drive each, and the operator resumes partitions from their last replicas.
//!
//! The survivor may lag, and may lose power during the command. Only the writes that it has missed may be lost, and only in
//! the partitions that lost their quorum.

use super::client::Action::Put;
use super::simulation::{Simulation, run};
use super::{Checked, KEYS, MS, SECOND, Setup, rules};
use crate::cluster::CoreAddr;
use crate::machine::Crash;
use crate::names::core_of;
use evenkeel_model::{MemberKind, PartitionId};
use evenkeel_wire::message::AcceptLoss;

const REGION: usize = 0;
const NODES: usize = 3;
/// The catalogue is on the other one.
const LOST_CORE: usize = 1;

/// Runs one seed.
///
/// # Errors
/// The guarantee that was violated.
pub fn lose_two_drives(seed: u64) -> Result<crate::Report, String> {
    let setup = Setup { sizes: vec![(NODES, 2)], partitions: 4, ..rules::setup() };
    // The final checks of other runs are about global tables.
    let outcome = run(seed, setup, &[], false, |sim| {
        Box::pin(async {
            sim.end(schedule(sim).await);
            Ok(())
        })
    });
    outcome.map_err(|violation| format!("seed={seed}: {violation}"))
}

async fn schedule(sim: &Simulation) -> Checked {
    sim.create_table().await?;
    let replicated = write_all(sim).await?;
    sim.sleep(1_000).await;
    until_replicated(sim, sim.leaders(REGION).len()).await?;
    let (survivor, partition_count) = (sim.below(NODES as u64) as usize, sim.leaders(REGION).len());
    let last_replicas = last_replicas(sim, survivor);
    for &(partition, place) in &last_replicas {
        if sim.request_at(REGION, place, &AcceptLoss { partition }).await.is_ok() {
            return Err(format!("partition {partition} resumes alone although it has a quorum"));
        }
    }
    let mut acknowledged = replicated.clone();
    if sim.once_in(2) {
        sim.note(REGION, "lagging survivor");
        sim.world(REGION).crash(survivor, Crash::PowerCut, 8 * SECOND);
        acknowledged = write_all(sim).await?;
    }
    for node in (0..NODES).filter(|&node| node != survivor) {
        let mut world = sim.world(REGION);
        // Other runs damage one node at a time.
        world.disk_fault = None;
        world.lose_drive(CoreAddr { node, core: LOST_CORE }, sim.below(2 * SECOND));
    }
    sim.sleep(10_000).await;
    for &(partition, place) in &last_replicas {
        resume(sim, partition, place).await?;
    }
    until_replicated(sim, partition_count).await?;
    // The rebuilt replicas must serve the reads.
    sim.world(REGION).crash(survivor, Crash::PowerCut, 20 * SECOND);
    for key in 0..KEYS {
        let found = sim.until("a read", async || sim.read(REGION, key).await).await?;
        let owner = sim.until("a leader", async || sim.owner(REGION, key).await).await?.1.row().id;
        let may_lose = last_replicas.iter().any(|&(partition, _)| partition == owner);
        if found != Some(acknowledged[key]) && !(may_lose && found == Some(replicated[key])) {
            return Err(format!("key {key} of partition {owner} has {found:?}, not {}", acknowledged[key]));
        }
    }
    sim.until("a transaction", async || sim.transact(REGION, &[(0, Put), (KEYS - 1, Put)], 0).await).await
}

/// Returns the mark of each key.
async fn write_all(sim: &Simulation) -> Checked<Vec<u64>> {
    let mut marks = Vec::new();
    for key in 0..KEYS {
        marks.push(sim.until("a write", async || sim.write(REGION, key, Put).await).await?);
    }
    Ok(marks)
}

/// The partitions that will lose two replicas, and the core of the third.
fn last_replicas(sim: &Simulation, survivor: usize) -> Vec<(PartitionId, CoreAddr)> {
    let mut found = Vec::new();
    for (_, leader) in sim.leaders(REGION) {
        let mut kept: Vec<CoreAddr> =
            leader.redirect().members.addresses.iter().copied().map(core_of).collect();
        kept.retain(|place| place.node == survivor || place.core != LOST_CORE);
        if let [last] = kept[..] {
            found.push((leader.row().id, last));
        }
    }
    found
}

/// Repeats the operator's command until the partition has a leader.
async fn resume(sim: &Simulation, partition: PartitionId, place: CoreAddr) -> Checked {
    let has_leader = || sim.leaders(REGION).iter().any(|(_, leader)| leader.row().id == partition);
    if has_leader() {
        return Err(format!("partition {partition} has a leader without a quorum"));
    }
    if sim.once_in(2) {
        sim.note(REGION, "power cut while resuming");
        sim.world(REGION).crash_after(sim.below(8 * MS), place.node, Crash::PowerCut, 100 * MS);
    }
    sim.until("a partition to resume", async || {
        let response = sim.request_at(REGION, place, &AcceptLoss { partition }).await.map(drop);
        sim.sleep(1_000).await;
        if has_leader() { Ok(()) } else { Err(format!("partition {partition}: {response:?}")) }
    })
    .await?;
    sim.note(REGION, "partition resumed alone");
    Ok(())
}

/// Waits until every member of every group is a running storage replica with entries. An empty one cannot resume.
async fn until_replicated(sim: &Simulation, partition_count: usize) -> Checked {
    sim.until("three replicas of everything", async || {
        let (leaders, world) = (sim.leaders(REGION), sim.world(REGION));
        for (_, leader) in &leaders {
            let (id, members) = (leader.row().id, leader.redirect().members);
            let running = world.cores().filter_map(|(_, core)| core.running());
            let running = running.filter(|core| core.engine.end(id).slot.0 > 0);
            let replicas =
                running.flat_map(|core| core.service.context.shard.partitions()).filter(|replica| {
                    replica.row().id == id
                        && members.configuration.kind(replica.member()) == Some(MemberKind::Storage)
                });
            if replicas.count() != NODES || !members.configuration.is_settled() {
                return Err(format!("partition {id} has {members:?}"));
            }
        }
        if leaders.len() == partition_count { Ok(()) } else { Err("a partition has no leader".to_owned()) }
    })
    .await
}
