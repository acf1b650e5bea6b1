//! The JSON representation of a cluster, shared by commands and the console.

use evenkeel_client_core::{
    ClusterState, EndangeredPartition, HealingState, MetadataReport, NodeState, Remedy, TracePart, TraceStep,
};
use evenkeel_model::NodeStatus;
use serde_json::{Value, json};

pub use evenkeel_client_core::health::{awaited, is_unreplicated};

/// All nodes, except removed ones that hold no replicas.
pub fn present(state: &ClusterState) -> impl Iterator<Item = &NodeState> {
    state.nodes.iter().filter(|node| node.life != NodeStatus::Gone || node.copies > 0)
}

/// A node's leader count and requests per second. Both are zero while it is unreachable.
pub fn busy(node: &NodeState) -> [u64; 2] {
    match node.life {
        NodeStatus::Down | NodeStatus::Gone => [0; 2],
        _ => [node.load.leaders.into(), node.load.traffic],
    }
}

/// The state of a cluster and its metadata servers.
pub fn cluster(state: &ClusterState, servers: &[MetadataReport]) -> Value {
    let endangered = |partition: &EndangeredPartition| {
        json!({
            "partition": partition.partition.0,
            "copies": partition.copies,
            "voters": partition.voters,
            "lost": partition.lost.iter().map(|node| node.0).collect::<Vec<_>>(),
        })
    };
    let healing = |healing: &HealingState| {
        let HealingState { left, total, left_ms } = *healing;
        json!({ "left": left, "total": total, "left_ms": left_ms })
    };
    let [none, one, two, three] = state.partitions;
    json!({
        "nodes": present(state).map(|known| node(state, known)).collect::<Vec<_>>(),
        "copies_wanted": state.copies_wanted,
        "partitions": { "none": none, "one": one, "two": two, "three": three },
        "stand_ins": state.stand_ins,
        "healing": state.healing.as_ref().map(healing),
        "endangered": state.endangered.iter().map(endangered).collect::<Vec<_>>(),
        "waiting": state.waiting,
        "replace_after_ms": state.replace_after_ms,
        "metadata": servers.iter().map(server).collect::<Vec<_>>(),
    })
}

/// A node, with what is required before its replicas can move.
pub fn node(state: &ClusterState, node: &NodeState) -> Value {
    let [leads, requests_per_second] = busy(node);
    json!({
        "node": node.address.id.0,
        "zone": node.address.zone,
        "host": node.address.host,
        "port": node.address.port_base,
        "shards": node.address.shards,
        "life": node.life.name(),
        "life_ms": node.life_ms,
        "silent_ms": node.silent_ms,
        "copies": node.copies,
        "leads": leads,
        "requests_per_second": requests_per_second,
        "used_bytes": node.load.used_bytes,
        "free_bytes": node.load.free_bytes,
        "awaited": awaited(state, node),
    })
}

fn server(MetadataReport { server, state }: &MetadataReport) -> Value {
    json!({
        "address": server.address,
        "node": server.place.map(|place| place.node.0),
        "whole": state.as_ref().is_ok_and(|state| state.is_whole),
        "fault": state.as_ref().err(),
    })
}

/// A listed request. One that was retained for being slow also has the fields of its record.
pub fn slow_request(request: &evenkeel_client_core::SlowRequest) -> Value {
    let evenkeel_client_core::SlowRequest { id, place, began_us, took_ns, what } = request;
    let mut shown =
        json!({ "id": id, "place": place, "began_us": began_us, "took_ns": took_ns, "what": what });
    if let Some(record) = evenkeel_client_core::SlowRecord::parse(what) {
        let stages =
            record.times.iter().map(|(stage, time)| (stage.name().to_owned(), json!(time.as_nanos() as u64)));
        shown["stages_ns"] = Value::Object(stages.collect());
        shown["main_stages"] = json!(record.main_stages());
        shown["shortage"] = json!(record.times.shortage.map(|shortage| shortage.name()));
        shown["operation"] = json!(record.operation);
        shown["table"] = json!(record.table);
        shown["partition"] = json!(record.partition.map(|id| id.0));
        shown["leader"] = json!(record.leader.map(|id| id.0));
        shown["status"] = json!(record.status);
        shown["traceparent"] = json!(record.traceparent);
    }
    shown
}

pub fn part(part: &TracePart) -> Value {
    let step = |step: &TraceStep| json!({ "after_ns": step.after_ns, "what": step.what });
    json!({
        "place": part.place,
        "is_origin": part.is_origin,
        "began_us": part.began_us,
        "steps": part.steps.iter().map(step).collect::<Vec<_>>(),
    })
}

pub fn remedy(remedy: Remedy) -> &'static str {
    match remedy {
        Remedy::NotNeeded => "not_needed",
        Remedy::Watched => "watched",
        Remedy::Split => "split",
        Remedy::OneKey => "one_key",
        Remedy::Moves => "moves",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::{NodeAddress, ShardLoad};
    use evenkeel_model::NodeId;

    #[test]
    fn a_node_that_is_down_leads_nothing_and_is_replaced_where_its_zone_has_another() {
        let node = |id: u32, zone: &str, life| {
            let zone = zone.to_owned();
            let host = format!("db{id}");
            let load = ShardLoad { leaders: 4, traffic: 10, ..ShardLoad::default() };
            let address = NodeAddress { id: NodeId(id), zone, host, port_base: 7101, shards: 1 };
            NodeState { address, life, life_ms: Some(1000), silent_ms: 0, copies: 7, load }
        };
        let state = |last| ClusterState {
            nodes: vec![
                node(1, "a", NodeStatus::Up),
                node(2, "b", NodeStatus::Up),
                node(3, "c", NodeStatus::Down),
                last,
            ],
            copies_wanted: 3,
            partitions: [0, 0, 7, 0],
            replace_after_ms: 300_000,
            ..ClusterState::default()
        };
        let view = |last| cluster(&state(last), &[])["nodes"].clone();
        let alone = view(node(4, "b", NodeStatus::Up));
        assert_eq!([&alone[0]["leads"], &alone[2]["leads"]], [4, 0]);
        assert_eq!([&alone[0]["requests_per_second"], &alone[2]["requests_per_second"]], [10, 0]);
        assert_eq!(alone[2]["awaited"], "another node of zone c is up");
        assert_eq!(view(node(4, "c", NodeStatus::Up))[2]["awaited"], Value::Null);
    }
}
