//! The metadata servers of a cluster that configures none: the catalogue's shards, and the first shards of up to
//! [`SERVERS_MAX`] nodes.
//!
//! A node advertises a first shard only after that has confirmed a complete map, so clients are not sent to one that is
//! loading.

use crate::context::ShardContext;
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{NodeStatus, ShardAddr, ShardId};
use evenkeel_wire::decode;
use evenkeel_wire::message::{AskMetadata, ClusterMap, MapNode, MetadataState};
use std::time::Duration;

/// Each server polls every node and follows the catalogue's leader, so a limit keeps that traffic linear in the nodes.
const SERVERS_MAX: usize = 64;
/// Interval between probes of unconfirmed servers.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Confirmed servers are probed in every Nth round.
const RECHECK_ROUNDS: u64 = 4;

/// The nodes whose first shards serve. A node that joins or leaves displaces at most one other.
pub(crate) fn selected(map: &ClusterMap) -> Vec<&MapNode> {
    let mut nodes: Vec<&MapNode> = map.nodes.iter().filter(|node| node.life != NodeStatus::Gone).collect();
    // Fibonacci hashing spreads the choice over the zones, whether these are numbered in blocks or in turn.
    nodes.sort_indirect_by_key(|node| node.address.id.0.wrapping_mul(0x9E37_79B9));
    nodes.truncate(SERVERS_MAX);
    nodes.sort_indirect_by_key(|node| node.address.id);
    nodes
}

/// Keeps the node's confirmed servers current, if this is its first shard.
pub(crate) async fn probe_servers<D: Disk, R: Runtime>(context: &ShardContext<D, R>) {
    if context.identity.place.shard != ShardId(0) {
        return;
    }
    for round in 0_u64.. {
        context.runtime.until_round(PROBE_INTERVAL).await;
        let map = context.identity.nodes.map();
        let is_default = context.node.settings.metadata().is_empty();
        let up = selected(&map).into_iter().filter(|node| is_default && node.life == NodeStatus::Up);
        let places = up.map(|node| ShardAddr { node: node.address.id, shard: ShardId(0) });
        let probe = |place: ShardAddr| async move {
            let is_due = (round + u64::from(place.node.0)).is_multiple_of(RECHECK_ROUNDS);
            if !is_due && context.node.servers.lock().contains(&place) {
                return Some(place);
            }
            let response = context.call_shard(place, &AskMetadata {}).await?;
            decode::<MetadataState>(&response).ok()?.is_whole.then_some(place)
        };
        let confirmed = all(places.filter(|place| !map.catalogue.contains(place)).map(probe)).await;
        *context.node.servers.lock() = confirmed.into_iter().flatten().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::address;

    fn servers(nodes: u32, gone: u32) -> Vec<u32> {
        let life = |id| if id == gone { NodeStatus::Gone } else { NodeStatus::Up };
        let nodes = (1..=nodes).map(|id| MapNode { address: address(id, 32), store: 1, life: life(id) });
        let map = ClusterMap { nodes: nodes.collect(), ..ClusterMap::default() };
        selected(&map).iter().map(|node| node.address.id.0).collect()
    }

    #[test]
    fn servers_grow_with_the_cluster_cover_all_zones_and_seldom_move() {
        assert_eq!([3, 30, 300].map(|nodes| servers(nodes, 0).len()), [3, 30, SERVERS_MAX]);
        let before = servers(300, 0);
        for zone in 0..3 {
            assert!(before.iter().filter(|&id| id % 3 == zone).count() >= SERVERS_MAX / 4);
            assert!(before.iter().filter(|&id| id / 100 == zone).count() >= SERVERS_MAX / 4);
        }
        let added = |after: Vec<u32>| after.iter().filter(|id| !before.contains(id)).count();
        assert_eq!(added(servers(300, before[0])), 1);
        assert!(added(servers(301, 0)) <= 1);
    }
}
