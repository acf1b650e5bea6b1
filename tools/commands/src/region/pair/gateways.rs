//! Chooses the nodes and ports of a region's gateways.

use clap::Args;
use evenkeel_client_core::ClusterState;
use evenkeel_model::catalogue::pairing::Gateway;
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{NodeId, NodeStatus, ShardAddr, ShardId};
use evenkeel_process::config::{in_url, is_host};
use std::collections::BTreeSet;

const GATEWAYS_DEFAULT: usize = 3;
/// A gateway's default port is this far below its node's first port, so that the node can add shards.
const PORT_DISTANCE: u16 = 100;

#[derive(Args, Clone, Debug)]
pub struct GatewayArguments {
    /// Id of a gateway node, and the address at which other regions reach it if that is not its own. Repeat it for each
    /// gateway [default: as before, or one node in each of three zones].
    #[arg(long, value_name = "NODE[=HOST:PORT]", value_parser = choice, requires = "export")]
    gateway: Vec<Choice>,
    /// UDP port on which the gateways listen [default: the port in --gateway, or 100 below the node's first port: 7001].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..), requires = "export")]
    gateway_port: Option<u16>,
}

#[derive(Clone, Debug)]
struct Choice {
    node: NodeId,
    address: Option<String>,
    port: Option<u16>,
}

fn choice(text: &str) -> Result<Choice, String> {
    let (node, address) = text.split_once('=').map_or((text, None), |(node, address)| (node, Some(address)));
    let node = NodeId(node.parse().map_err(|_| "expected a node id, such as 1 or 1=gw.example.com:7001")?);
    Ok(Choice { node, port: address.map(check_address).transpose()?, address: address.map(str::to_owned) })
}

/// Returns the port of a valid address.
pub fn check_address(address: &str) -> Result<u16, String> {
    let parts = address.rsplit_once(':').filter(|(host, _)| {
        let bare = host.trim_matches(['[', ']']);
        is_host(bare) && in_url(bare) == *host
    });
    let port = parts.and_then(|(_, port)| port.parse().ok()).filter(|port| *port != 0);
    port.ok_or_else(|| format!("gateway address {address:?} is not HOST:PORT"))
}

impl GatewayArguments {
    /// The gateways after this command. Each is its node's last shard, because the first one has other work.
    pub fn choose(&self, cluster: &ClusterState, current: &[Gateway]) -> Result<Vec<Gateway>, String> {
        let nodes =
            || cluster.nodes.iter().filter(|node| node.life != NodeStatus::Gone).map(|node| &node.address);
        let mut ports: SortedSet<(&str, u16)> = nodes()
            .flat_map(|node| (0..node.shards).map(move |shard| (node.host.as_str(), node.port_base + shard)))
            .collect();
        let mut gateways = Vec::<Gateway>::new();
        for Choice { node: id, address, port } in self.choices(cluster, current) {
            let node = nodes().find(|node| node.id == id).ok_or_else(|| {
                format!("node {id} is not in the cluster; choose gateways from `evenkeel node list` with --gateway")
            })?;
            if gateways.iter().any(|gateway| gateway.shard.node == id) {
                return Err(format!("--gateway {id} is given twice"));
            }
            let (host, default) = (node.host.as_str(), node.port_base.saturating_sub(PORT_DISTANCE));
            let mut candidates = self.gateway_port.or(port).map_or(1..=default, |port| port..=port);
            let port = candidates.rfind(|port| ports.insert((host, *port))).ok_or_else(|| {
                format!("the gateway port of node {id} is already used on {host}; choose one with --gateway {id}=HOST:PORT")
            })?;
            let shard = ShardAddr { node: id, shard: ShardId(node.shards.saturating_sub(1)) };
            gateways.push(Gateway::new(
                shard,
                port,
                address.unwrap_or_else(|| format!("{}:{port}", in_url(host))),
            ));
        }
        if gateways.is_empty() {
            return Err("no node is up; check `evenkeel status`, or choose nodes with --gateway".to_owned());
        }
        Ok(gateways)
    }

    fn choices(&self, cluster: &ClusterState, current: &[Gateway]) -> Vec<Choice> {
        if !self.gateway.is_empty() {
            return self.gateway.clone();
        }
        if !current.is_empty() {
            let kept = |gateway: &Gateway| {
                let host = gateway.address.strip_suffix(&format!(":{}", gateway.port));
                let moved = host.zip(self.gateway_port).map(|(host, port)| format!("{host}:{port}"));
                let address = moved.unwrap_or_else(|| gateway.address.clone());
                Choice { node: gateway.shard.node, address: Some(address), port: Some(gateway.port) }
            };
            return current.iter().map(kept).collect();
        }
        let mut zones = BTreeSet::new();
        let running = cluster
            .nodes
            .iter()
            .filter(|node| matches!(node.life, NodeStatus::Up | NodeStatus::Joining | NodeStatus::Suspect));
        let (first, rest): (Vec<_>, Vec<_>) =
            running.partition(|node| zones.insert(node.address.zone.clone()));
        let chosen = first.into_iter().chain(rest).take(GATEWAYS_DEFAULT);
        chosen.map(|node| Choice { node: node.address.id, address: None, port: None }).collect()
    }
}
