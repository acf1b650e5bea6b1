//! Placement of the log replica that replaces a lost member.

use super::topology::{needs_copysets, scatter};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId};
use evenkeel_wire::message::{ClusterMap, NodeAddress};

/// Picks a shard on another node of the lost member's zone, or else in any zone that the group does not use. The choice
/// varies, which spreads a lost node's groups over the remaining nodes.
///
/// Returns `None` if there is no such node, or if the group already has a log replica and so needs a storage replica.
pub fn pick_shard(
    map: &ClusterMap,
    partition: PartitionId,
    lost: ReplicaDescriptor,
    descriptors: &[ReplicaDescriptor],
) -> Option<ShardAddr> {
    let zone_of = |id: NodeId| {
        let node = map.nodes.iter().find(|node| node.address.id == id);
        node.map(|node| node.address.zone.as_str())
    };
    let zone = zone_of(lost.place.node)?;
    let staying = || descriptors.iter().filter(|descriptor| descriptor.member != lost.member);
    let held =
        staying().map(|member| zone_of(member.place.node).filter(|_| member.kind == MemberKind::Storage));
    let held: Vec<&str> = held.collect::<Option<_>>()?;
    let up = map.nodes.iter().filter(|node| node.life == NodeStatus::Up).map(|node| &node.address);
    let mut left: Vec<&NodeAddress> = up
        .filter(|node| !held.contains(&node.zone.as_str()) && node.id != lost.place.node && node.shards > 0)
        .collect();
    if left.is_empty() {
        return None;
    }
    if left.iter().any(|node| node.zone == zone) {
        left.retain(|node| node.zone == zone);
    }
    left.sort_indirect_by_key(|node| node.id);
    // The groups of a copyset stay together, or each would need links of its own.
    let core = |member: &ReplicaDescriptor| {
        scatter(u64::from(member.place.node.0) << 16 | u64::from(member.place.shard.0))
    };
    let turn = if has_copysets(map) { staying().map(core).sum() } else { scattered(partition) };
    let node = left[turn % left.len()];
    let shard = turn / left.len() % usize::from(node.shards);
    Some(ShardAddr { node: node.id, shard: ShardId(shard as u16) })
}

fn has_copysets(map: &ClusterMap) -> bool {
    let mut cores: SortedMap<&str, usize> = SortedMap::new();
    for node in map.nodes.iter().filter(|node| node.life != NodeStatus::Gone) {
        *cores.entry(&node.address.zone).or_default() += usize::from(node.address.shards);
    }
    needs_copysets(&Vec::from_iter(cores.into_values()))
}

/// Hashes the id, because the partition ids on one node often have a regular stride.
fn scattered(partition: PartitionId) -> usize {
    (partition.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::MemberId;
    use evenkeel_wire::message::MapNode;

    /// Nodes with these ids, zones and states, each with two shards.
    fn map(list: &[(u32, &str, NodeStatus)]) -> ClusterMap {
        let node = |&(id, zone, life): &(u32, &str, NodeStatus)| {
            let zone = zone.to_owned();
            let host = "127.0.0.1".to_owned();
            let address = NodeAddress { id: NodeId(id), zone, host, port_base: 7000, shards: 2 };
            MapNode { address, store: id.into(), life }
        };
        ClusterMap { version: 1, nodes: list.iter().map(node).collect(), catalogue: Vec::new() }
    }

    fn descriptor(member: u32, node: u32, kind: MemberKind) -> ReplicaDescriptor {
        let place = ShardAddr { node: NodeId(node), shard: ShardId(0) };
        ReplicaDescriptor { member: MemberId(member), kind, place }
    }

    const UP: NodeStatus = NodeStatus::Up;
    const STORAGE: MemberKind = MemberKind::Storage;

    #[test]
    fn log_replicas_of_a_lost_node_spread_over_the_rest_of_its_zone() {
        let suspect = NodeStatus::Suspect;
        let map = map(&[(1, "a", UP), (2, "b", UP), (3, "c", suspect), (4, "c", UP), (5, "c", UP)]);
        let descriptors = [descriptor(1, 1, STORAGE), descriptor(2, 2, STORAGE), descriptor(3, 3, STORAGE)];
        let mut counts = SortedMap::new();
        // Every sixth partition, as if the others had their third member elsewhere.
        for id in (0..4000).map(|turn| PartitionId(turn * 6)) {
            let place = pick_shard(&map, id, descriptors[2], &descriptors).unwrap();
            *counts.entry(place).or_insert(0) += 1;
        }
        let nodes: Vec<u32> = counts.keys().map(|place| place.node.0).collect();
        assert_eq!(nodes, [4, 4, 5, 5], "both shards of both nodes that are up");
        assert!(counts.values().all(|count| (900..=1100).contains(count)), "{counts:?}");
    }

    #[test]
    fn an_unused_zone_takes_the_log_replica_if_its_own_has_no_node_left() {
        let descriptors = [descriptor(1, 1, STORAGE), descriptor(2, 2, STORAGE), descriptor(3, 3, STORAGE)];
        for (status, node) in [(UP, 5), (NodeStatus::Suspect, 4)] {
            let map = map(&[
                (1, "a", UP),
                (2, "b", UP),
                (3, "c", UP),
                (4, "d", UP),
                (5, "c", status),
                (6, "a", UP),
            ]);
            let place = |id| pick_shard(&map, PartitionId(id), descriptors[2], &descriptors).unwrap();
            assert_eq!(place(0).node, NodeId(node));
            assert!((1..20).all(|id| place(id) == place(0)), "the groups of a copyset stay together");
        }
    }

    #[test]
    fn a_log_replica_needs_another_node_in_a_free_zone() {
        let descriptors = [descriptor(1, 1, STORAGE), descriptor(2, 2, STORAGE), descriptor(3, 3, STORAGE)];
        let pick_shard = |map: &ClusterMap| pick_shard(map, PartitionId(7), descriptors[2], &descriptors);
        assert_eq!(pick_shard(&map(&[(1, "a", UP), (2, "b", UP), (3, "c", UP), (4, "a", UP)])), None);
        let draining = NodeStatus::Draining;
        assert_eq!(pick_shard(&map(&[(1, "a", UP), (2, "b", UP), (3, "c", UP), (4, "c", draining)])), None);
        assert_eq!(pick_shard(&map(&[(1, "a", UP), (2, "b", UP), (4, "c", UP)])), None, "node 3 is unknown");
    }

    #[test]
    fn a_group_has_one_log_replica_at_most_and_it_may_move_on() {
        let map = map(&[(1, "a", UP), (2, "b", UP), (3, "b", UP), (4, "c", UP), (5, "c", UP)]);
        let descriptors =
            [descriptor(1, 1, STORAGE), descriptor(2, 2, STORAGE), descriptor(4, 4, MemberKind::Log)];
        assert_eq!(pick_shard(&map, PartitionId(7), descriptors[1], &descriptors), None);
        let next = pick_shard(&map, PartitionId(7), descriptors[2], &descriptors);
        assert_eq!(next.map(|place| place.node), Some(NodeId(5)));
    }
}
