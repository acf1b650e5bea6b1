//! Divides the positions in copysets among zones, nodes and cores, in proportion to their size.

use crate::limits::REPLICAS;
use crate::placement::topology::Topology;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{NodeId, ShardAddr, ShardId};
use std::collections::HashMap;

/// Copysets per core of the largest zone. This leaves room for a zone of half that size within eight links.
const COPYSETS_PER_CORE: usize = 2;

/// The positions that are still free. What does not divide evenly goes to the cores that claim it first, so that
/// rounding changes no copyset in use.
pub(super) struct Quotas {
    pub copysets: usize,
    pub zones: Vec<ZoneQuota>,
    nodes: HashMap<NodeId, NodeQuota>,
}

pub(super) struct ZoneQuota {
    /// Its cores; consecutive ones are on different nodes.
    pub cores: Vec<ShardAddr>,
    /// Each core gets this many positions, or one more.
    per_core: usize,
    /// How many more nodes may exceed their share by one.
    spare: usize,
}

struct NodeQuota {
    zone: usize,
    /// Its share of the positions, rounded down.
    share: usize,
    /// The positions taken by each shard.
    taken: Vec<usize>,
    /// How many more cores may exceed `per_core`; -1 once it has used a spare position of the zone.
    extra: isize,
}

impl Quotas {
    pub fn new(topology: &Topology) -> Quotas {
        let sizes = topology.cores_per_zone();
        let third = sizes.iter().sum::<usize>().div_ceil(REPLICAS);
        let copysets = COPYSETS_PER_CORE * sizes.iter().copied().fold(third, usize::max);
        let mut quotas = Quotas { copysets, zones: Vec::new(), nodes: HashMap::new() };
        for (zone, (nodes, positions)) in topology.0.values().zip(zone_shares(&sizes, copysets)).enumerate() {
            let mut quota =
                ZoneQuota { cores: Vec::new(), per_core: positions / sizes[zone], spare: positions };
            for (&node, &shards) in nodes {
                let share = positions * shards / sizes[zone];
                let extra = (share - quota.per_core * shards) as isize;
                quota.spare -= share;
                quota.cores.extend((0..shards).map(|shard| ShardAddr { node, shard: ShardId(shard as u16) }));
                quotas.nodes.insert(node, NodeQuota { zone, share, taken: vec![0; shards], extra });
            }
            quota.cores.sort_indirect_by_key(|core| (core.shard, core.node));
            quotas.zones.push(quota);
        }
        quotas
    }

    /// The zone of a core of the topology.
    pub fn zone(&self, core: ShardAddr) -> usize {
        self.nodes[&core.node].zone
    }

    /// About how many copysets include a node of the topology.
    pub fn share(&self, node: NodeId) -> usize {
        self.nodes[&node].share
    }

    /// Whether a core is in the topology and may join another copyset.
    pub fn is_free(&self, core: ShardAddr) -> bool {
        let Some(node) = self.nodes.get(&core.node) else { return false };
        let Some(&taken) = node.taken.get(usize::from(core.shard.0)) else { return false };
        let zone = &self.zones[node.zone];
        taken < zone.per_core
            || taken == zone.per_core && (node.extra > 0 || node.extra == 0 && zone.spare > 0)
    }

    /// Takes a position for a core that is free.
    pub fn take(&mut self, core: ShardAddr) {
        let node = self.nodes.get_mut(&core.node).expect("a free core is in the topology");
        let zone = &mut self.zones[node.zone];
        let taken = &mut node.taken[usize::from(core.shard.0)];
        *taken += 1;
        if *taken > zone.per_core {
            zone.spare -= usize::from(node.extra == 0);
            node.extra -= 1;
        }
    }
}

/// The positions of each zone: in proportion to its cores, but at most one per copyset.
fn zone_shares(sizes: &[usize], copysets: usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..sizes.len()).collect();
    order.sort_indirect_by_key(|&zone| sizes[zone]);
    let mut positions = REPLICAS * copysets;
    let mut cores = sizes.iter().sum::<usize>();
    let mut shares = vec![0; sizes.len()];
    for &zone in order.iter().rev() {
        shares[zone] = (positions * sizes[zone]).div_ceil(cores).min(copysets);
        positions -= shares[zone];
        cores -= sizes[zone];
    }
    shares
}
