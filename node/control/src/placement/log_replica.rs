//! Placement of the log replica that replaces a lost member.

use evenkeel_model::{MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId};
use evenkeel_wire::message::{ClusterMap, NodeAddress};

/// Picks a shard on another node in the lost member's zone, so that no other zone gets a second member. The choice
/// varies by partition, which spreads a lost node's groups over the remaining nodes.
///
/// Returns `None` if there is no such node, or if the group already has a log replica and so needs a storage replica.
pub fn stand_in(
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
    let leaves_room = |descriptor: &ReplicaDescriptor| {
        let is_elsewhere = zone_of(descriptor.place.node).is_some_and(|other| other != zone);
        is_elsewhere && descriptor.kind == MemberKind::Storage
    };
    if !descriptors.iter().filter(|descriptor| descriptor.member != lost.member).all(leaves_room) {
        return None;
    }
    let is_up = map.nodes.iter().filter(|node| node.life == NodeStatus::Up).map(|node| &node.address);
    let mut left: Vec<&NodeAddress> =
        is_up.filter(|node| node.zone == zone && node.id != lost.place.node && node.shards > 0).collect();
    left.sort_unstable_by_key(|node| node.id);
    let turn = scattered(partition);
    let node = left.get(turn.checked_rem(left.len())?)?;
    let shard = turn / left.len() % usize::from(node.shards);
    Some(ShardAddr { node: node.id, shard: ShardId(shard as u16) })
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
    use std::collections::BTreeMap;

    /// Nodes with these ids, zones and states, each with two shards.
    fn map(list: &[(u32, &str, NodeStatus)]) -> ClusterMap {
        let node = |&(id, zone, life): &(u32, &str, NodeStatus)| {
            let (zone, host) = (zone.to_owned(), "127.0.0.1".to_owned());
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
        let map = map(&[
            (1, "a", UP),
            (2, "b", UP),
            (3, "c", suspect),
            (4, "c", UP),
            (5, "c", UP),
            (6, "c", suspect),
        ]);
        let descriptors = [descriptor(1, 1, STORAGE), descriptor(2, 2, STORAGE), descriptor(3, 3, STORAGE)];
        let mut counts = BTreeMap::new();
        // Every sixth partition, as if the others had their third member elsewhere.
        for id in (0..4000).map(|turn| PartitionId(turn * 6)) {
            let place = stand_in(&map, id, descriptors[2], &descriptors).unwrap();
            *counts.entry(place).or_insert(0) += 1;
        }
        let nodes: Vec<u32> = counts.keys().map(|place| place.node.0).collect();
        assert_eq!(nodes, [4, 4, 5, 5], "both shards of both nodes that are up");
        assert!(counts.values().all(|count| (900..=1100).contains(count)), "{counts:?}");
    }

    #[test]
    fn there_is_no_stand_in_without_another_node_in_the_zone() {
        let descriptors = [descriptor(1, 1, STORAGE), descriptor(2, 2, STORAGE), descriptor(3, 3, STORAGE)];
        let stand_in = |map: &ClusterMap| stand_in(map, PartitionId(7), descriptors[2], &descriptors);
        assert_eq!(stand_in(&map(&[(1, "a", UP), (2, "b", UP), (3, "c", UP), (4, "a", UP)])), None);
        let draining = NodeStatus::Draining;
        assert_eq!(stand_in(&map(&[(1, "a", UP), (2, "b", UP), (3, "c", UP), (4, "c", draining)])), None);
        assert_eq!(stand_in(&map(&[(1, "a", UP), (2, "b", UP), (4, "c", UP)])), None, "node 3 is unknown");
    }

    #[test]
    fn a_group_has_one_log_replica_at_most_and_it_may_move_on() {
        let map = map(&[(1, "a", UP), (2, "b", UP), (3, "b", UP), (4, "c", UP), (5, "c", UP)]);
        let descriptors =
            [descriptor(1, 1, STORAGE), descriptor(2, 2, STORAGE), descriptor(4, 4, MemberKind::Log)];
        assert_eq!(stand_in(&map, PartitionId(7), descriptors[1], &descriptors), None);
        let next = stand_in(&map, PartitionId(7), descriptors[2], &descriptors);
        assert_eq!(next.map(|place| place.node), Some(NodeId(5)));
    }
}
