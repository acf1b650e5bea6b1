//! The problems of a cluster, for Evenkeel's own tools.

mod probe;
mod samples;

pub use evenkeel_wire::drain::{archive_gap_setting, awaited, is_unreplicated};
pub use evenkeel_wire::message::{
    ClusterHealth, FailingJob, PreparedTransaction, Problems, ReadSamples, ReplicaCondition, ReplicaProblem,
    Restorable, RestorableTable, StoredSample, WaitCause,
};
pub use probe::{ProbedNode, probe};
pub use samples::{SampleReader, SampleWriter, recent_details};

use crate::admin::control::{Control, control_requests};
use crate::admin::partitions::{PartitionDescription, ReplicaDescription};
use crate::api::encoded::RangeRequest;
use crate::client::Client;
use crate::routing::catalogue::catalogue_table;
use evenkeel_caller::Error;
use evenkeel_model::catalogue::recoveries_prefix;
use evenkeel_model::key::successor;
use evenkeel_model::{PartitionId, ShardAddr, Slot};
use evenkeel_wire::message::{ClusterState, DescribeHealth, DescribeRestorable, DescribeWaits, Waits};
use evenkeel_wire::{decode, legacy};
use std::collections::HashMap;
use std::time::Duration;

/// Time for a probed replica to receive what its group had applied.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the cluster and its problems.
///
/// Earlier versions count lagging replicas as copies. While such a node runs, a claim that every partition has three
/// copies is checked against the replicas themselves, so that a rolling upgrade or rollback can rely on it.
pub async fn describe(client: &Client) -> Result<ClusterHealth, Error> {
    let mut health = match client.inner().call(&Control(&DescribeHealth {}), client.deadline()).await {
        Err(error) if error.is_node_too_old() => ClusterHealth {
            state: client.admin().cluster_state().await?,
            problems: Problems::default(),
            is_complete: false,
        },
        answer => answer?,
    };
    if !health.is_complete && matches!(health.state.partitions, [0, 0, 0, _]) {
        let first = client.admin().partitions().await?;
        if first.iter().any(|partition| !lagging(partition, applied(partition)).is_empty()) {
            tokio::time::sleep(PROBE_INTERVAL).await;
            discount(&mut health, &first, &client.admin().partitions().await?);
        }
    }
    Ok(health)
}

/// The current lines of [`ClusterState::waiting`] with their causes; `None` for a cause of a later release.
pub async fn waits(client: &Client, state: &ClusterState) -> Result<Vec<(Option<WaitCause>, String)>, Error> {
    match client.inner().call(&Control(&DescribeWaits {}), client.deadline()).await {
        Err(error) if error.is_node_too_old() => {
            Ok(state.waiting.iter().map(|line| (Some(legacy::wait_cause(line)), line.clone())).collect())
        }
        result => result,
    }
}

/// Each table's newest restorable time. With `is_thorough`, the times are current to the moment and come with the gaps.
pub async fn restorable(client: &Client, is_thorough: bool) -> Result<Restorable, Error> {
    match client.inner().call(&Control(&DescribeRestorable { is_thorough }), client.deadline()).await {
        Err(error) if error.is_node_too_old() => Ok(Restorable::default()),
        result => result,
    }
}

/// Whether any table has point-in-time recovery.
///
/// # Errors
/// Those of a read of the catalogue, which a user may not send.
pub async fn has_recovery(client: &Client) -> Result<bool, Error> {
    let lower = recoveries_prefix();
    let first = RangeRequest {
        upper: successor(&lower),
        lower,
        consistency: client.catalogue_consistency,
        reverse: false,
        items_max: 1,
        bytes_max: u32::MAX,
        filter: None,
    };
    Ok(client.range_encoded(catalogue_table(), &first).await?.last_key().is_some())
}

/// The highest slot that a replica has applied.
fn applied(partition: &PartitionDescription) -> Slot {
    let reports = partition.replicas.iter().filter_map(|replica| replica.state.as_ref().ok());
    reports.map(|report| report.applied).max().unwrap_or_default()
}

/// The replicas that do not answer, or whose log ends before `slot`.
fn lagging(partition: &PartitionDescription, slot: Slot) -> Vec<ReplicaProblem> {
    let problem = |replica: &ReplicaDescription| {
        let condition = match &replica.state {
            Ok(report) if report.end >= slot => return None,
            Ok(_) => ReplicaCondition::Behind,
            Err(_) => ReplicaCondition::Unresponsive,
        };
        let place = ShardAddr { node: replica.node, shard: replica.shard };
        Some(ReplicaProblem { partition: partition.partition, place, condition, reason: String::new() })
    };
    partition.replicas.iter().filter_map(problem).collect()
}

/// Subtracts the replicas that, in the second probe, still lack what was applied at the first.
fn discount(health: &mut ClusterHealth, first: &[PartitionDescription], second: &[PartitionDescription]) {
    let slots: HashMap<PartitionId, Slot> = first.iter().map(|one| (one.partition, applied(one))).collect();
    for partition in second {
        let lagging = lagging(
            partition,
            slots.get(&partition.partition).copied().unwrap_or_else(|| applied(partition)),
        );
        if lagging.is_empty() {
            continue;
        }
        let counts = &mut health.state.partitions;
        counts[3] = counts[3].saturating_sub(1);
        counts[3_usize.saturating_sub(lagging.len())] += 1;
        lagging.into_iter().for_each(|replica| health.problems.add_replica(replica));
        if partition.partition != PartitionId::CATALOGUE {
            health.problems.tables.push((partition.partition, partition.table.clone()));
        }
    }
}

control_requests!(as Read:
    DescribeHealth => ClusterHealth, |frame| decode::<ClusterHealth>(frame).map(ClusterHealth::from);
    DescribeRestorable => Restorable, |frame| decode::<Restorable>(frame).map(Restorable::from);
    DescribeWaits => Vec<(Option<WaitCause>, String)>, |frame| decode::<Waits>(frame).map(|waits| {
        waits.lines.iter().map(|line| (WaitCause::from_number(line.0.into()), line.1.to_string())).collect()
    });
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplicaReport;
    use evenkeel_model::{Generation, MemberKind, NodeId, ShardId};

    /// A partition whose replicas on nodes 1 to 3 have reached these slots; 0 for one that does not answer.
    fn probed(id: u64, slots: [u64; 3]) -> PartitionDescription {
        let replica = |(member, slot): (u32, u64)| {
            let (leads, leased, leader, ballot, mark, items, bytes) = Default::default();
            let (applied, end) = (Slot(slot), Slot(slot));
            let report =
                ReplicaReport { member, leads, leased, leader, ballot, applied, end, mark, items, bytes };
            let (state, zone) =
                (if slot > 0 { Ok(report) } else { Err("timeout".to_owned()) }, String::new());
            ReplicaDescription {
                node: NodeId(member),
                shard: ShardId(0),
                zone,
                kind: MemberKind::Storage,
                state,
            }
        };
        let (table, lower, upper) = Default::default();
        let replicas = (1..).zip(slots).map(replica).collect();
        PartitionDescription {
            partition: PartitionId(id),
            generation: Generation(1),
            table,
            lower,
            upper,
            replicas,
        }
    }

    #[test]
    fn probes_discount_stalled_replicas_but_not_busy_ones() {
        let (nodes, stand_ins, healing, endangered, waiting, replace_after_ms) = Default::default();
        let (copies_wanted, partitions) = (3, [0, 0, 0, 3]);
        let state = ClusterState {
            nodes,
            copies_wanted,
            partitions,
            stand_ins,
            healing,
            endangered,
            waiting,
            replace_after_ms,
        };
        let mut health = ClusterHealth { state, problems: Problems::default(), is_complete: false };
        let first = [1, 2, 3].map(|id| probed(id, [900, 800, 100]));
        let second = [probed(1, [1900, 1800, 900]), probed(2, [1900, 1800, 100]), probed(3, [900, 0, 100])];
        discount(&mut health, &first, &second);
        assert_eq!((health.state.partitions, health.problems.replica_count), ([0, 1, 1, 1], 3));
    }
}
