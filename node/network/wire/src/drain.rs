//! Whether a node's replicas have a destination. The control plane enforces this, and tools explain it.

use crate::message::{ClusterState, NodeState};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{NodeId, NodeStatus};
use std::collections::{BTreeMap, BTreeSet};

/// Whether the cluster has too few zones for more than one replica per partition.
pub fn is_unreplicated(state: &ClusterState) -> bool {
    let [_, _, two, three] = state.partitions;
    state.copies_wanted == 1 && two + three == 0
}

/// What is required before a node's replicas can move elsewhere, if anything.
pub fn awaited(state: &ClusterState, node: &NodeState) -> Option<String> {
    let zone = node.address.zone.as_str();
    let up = state.nodes.iter().filter(|other| other.life == NodeStatus::Up);
    let zones: BTreeSet<&str> = up.map(|other| other.address.zone.as_str()).collect_by_insert();
    if is_unreplicated(state) {
        Some("there are nodes in three zones".to_owned())
    } else if zones.contains(zone) || zones.len() > 2 {
        // A partition's other two replicas use two zones, so one is left for the third.
        None
    } else {
        Some(format!("another node of zone {zone} is up"))
    }
}

/// The start of the names of the settings that [`archive_gap_setting`] returns.
pub const ARCHIVE_GAP_PREFIX: &str = "archive-gap/";

/// The setting whose presence lets a node finish its drain with writes that the archive lacks.
pub fn archive_gap_setting(node: NodeId) -> String {
    format!("{ARCHIVE_GAP_PREFIX}{node}")
}

/// Checks that all replicas have a destination if these nodes are drained together. `full` nodes take no replicas.
///
/// # Errors
/// The message for the operator.
pub fn check_drain(state: &ClusterState, full: &[NodeId], ids: &[NodeId]) -> Result<(), String> {
    for &id in ids {
        match state.nodes.iter().find(|node| node.address.id == id).map(|node| node.life) {
            None => return Err(format!("node {id} does not exist; see `evenkeel node list`")),
            Some(NodeStatus::Gone) => {
                return Err(format!("node {id} was permanently removed from the cluster"));
            }
            Some(_) => {}
        }
    }
    // A drain that is blocked already is no reason to reject another, or to reject waiting for it.
    let blocked = blocked_drains(state, full, &[]);
    match blocked_drains(state, full, ids).into_iter().find(|(id, _)| !blocked.contains_key(id)) {
        Some((id, awaited)) => Err(format!(
            "nothing was drained: the replicas of node {id} would have no destination until {awaited}; add a node \
             with free space first, or use --force"
        )),
        None => Ok(()),
    }
}

/// The drains that cannot finish if these nodes are drained too, and what each waits for.
fn blocked_drains(state: &ClusterState, full: &[NodeId], added: &[NodeId]) -> BTreeMap<NodeId, String> {
    let mut planned = state.clone();
    for node in &mut planned.nodes {
        if added.contains(&node.address.id) {
            node.life = NodeStatus::Draining;
        } else if node.life == NodeStatus::Suspect {
            // A late heartbeat must not fail a scale-in.
            node.life = NodeStatus::Up;
        }
    }
    planned.nodes.retain(|node| node.life != NodeStatus::Up || !full.contains(&node.address.id));
    let leaving = planned.nodes.iter().filter(|node| node.life == NodeStatus::Draining && node.copies > 0);
    leaving.filter_map(|node| Some((node.address.id, awaited(&planned, node)?))).collect_by_insert()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{NodeAddress, ShardLoad};
    use NodeStatus::{Down, Draining, Gone, Suspect, Up};

    fn cluster(first: NodeStatus, zone: &str, fourth: NodeStatus) -> ClusterState {
        let node = |(id, zone, life, copies): (u32, &str, _, _)| {
            let zone = zone.to_owned();
            let host = String::new();
            let address = NodeAddress { id: NodeId(id), zone, host, port_base: 1, shards: 1 };
            NodeState { address, life, life_ms: None, silent_ms: 0, copies, load: ShardLoad::default() }
        };
        let nodes = [(1, "a", first, 7), (2, "b", Up, 7), (3, "c", Up, 7), (4, zone, fourth, 0)].map(node);
        ClusterState { nodes: nodes.into(), copies_wanted: 3, ..ClusterState::default() }
    }

    #[test]
    fn a_drain_needs_a_destination_among_the_nodes_that_stay() {
        for (state, ids, is_allowed) in [
            (cluster(Up, "a", Up), vec![1], true),
            (cluster(Up, "a", Suspect), vec![1], true),
            (cluster(Up, "a", Down), vec![1], false),
            (cluster(Up, "a", Up), vec![2], false),
            (cluster(Up, "a", Up), vec![1, 4], false),
            (cluster(Up, "a", Up), vec![1, 9], false),
            (cluster(Up, "a", Gone), vec![4], false),
            (cluster(Up, "d", Up), vec![1], true),
            (cluster(Up, "d", Up), vec![1, 2], false),
            (cluster(Draining, "a", Up), vec![4], false),
            (cluster(Draining, "b", Up), vec![1, 2], true),
        ] {
            let result = check_drain(&state, &[], &Vec::from_iter(ids.iter().copied().map(NodeId)));
            assert_eq!(result.is_ok(), is_allowed, "{ids:?} of {state:?}: {result:?}");
        }
        assert!(check_drain(&cluster(Up, "a", Up), &[NodeId(4)], &[NodeId(1)]).is_err());
    }
}
