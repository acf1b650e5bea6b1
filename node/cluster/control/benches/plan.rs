//! Measures placement planning for 1,000 nodes in three zones with a million partitions, in a healthy cluster and in
//! the most demanding cases. Run with `cargo bench -p evenkeel-control`.

use evenkeel_control::placement::{GroupView, NodeView, PlacementLimits, ShardLoad, View, plan};
use evenkeel_model::{
    MemberId, MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId,
};
use std::time::Instant;

const NODES: u32 = 1000;
const ZONES: u32 = 3;
const SHARDS: u16 = 8;
const PARTITIONS: u64 = 1_000_000;
const PARTITION_BYTES: u64 = 1 << 30;

/// All nodes are stable and equally loaded.
fn view() -> View {
    let load = ShardLoad { used_bytes: 1 << 39, free_bytes: 1 << 40, ..ShardLoad::default() };
    let node = |id: u32| NodeView {
        id: NodeId(id),
        zone: (id % ZONES).to_string(),
        shards: vec![load; SHARDS.into()],
        status: NodeStatus::Up,
        since_ms: 0,
    };
    let group = |id: u64| {
        let descriptor = |zone: u32| {
            // A number that is spread evenly, and differently in each zone.
            let turn = (id.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (8 * zone)) as u32;
            let place = ShardAddr {
                node: NodeId(turn % (NODES - zone).div_ceil(ZONES) * ZONES + zone),
                shard: ShardId((turn >> 16) as u16 % SHARDS),
            };
            ReplicaDescriptor { member: MemberId(zone + 1), kind: MemberKind::Storage, place }
        };
        GroupView {
            id: PartitionId(id),
            bytes: PARTITION_BYTES,
            descriptors: (0..ZONES).map(descriptor).collect(),
            leader: Some(MemberId(id as u32 % ZONES + 1)),
            traffic: 100,
            ..GroupView::default()
        }
    };
    View {
        joining: Vec::new(),
        nodes: (0..NODES).map(node).collect(),
        groups: (1..=PARTITIONS).map(group).collect(),
        copysets: Default::default(),
        is_partial: false,
        in_flight: Vec::new(),
        now_ms: 1 << 40,
    }
}

fn measure(what: &str, view: &View) {
    let start = Instant::now();
    let plan = plan(view, &PlacementLimits::default());
    let spent_ms = start.elapsed().as_millis();
    let waiting: u64 = plan.waiting.iter().map(|waiting| waiting.partitions).sum();
    println!("{what}: {spent_ms} ms, {} steps, {waiting} partitions wait", plan.steps.len());
}

fn main() {
    let mut view = view();
    println!("{NODES} nodes, {PARTITIONS} partitions");
    measure("all is well", &view);
    view.nodes[0].status = NodeStatus::Gone;
    measure("a node is lost", &view);
    view.nodes[0].status = NodeStatus::Draining;
    measure("a node is drained", &view);
    for node in view.nodes.iter_mut().filter(|node| node.id.0 % ZONES == 0) {
        node.status = if node.id.0 % 2 == 0 { NodeStatus::Gone } else { NodeStatus::Up };
    }
    measure("half a zone is lost", &view);
    for node in view.nodes.iter_mut().filter(|node| node.id.0 % ZONES == 0) {
        node.status = NodeStatus::Gone;
    }
    measure("a zone is lost", &view);
}
