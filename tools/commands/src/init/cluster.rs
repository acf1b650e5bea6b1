//! A cluster's topology, and the configuration it implies for each process. Does no I/O.

use crate::error::{CommandError, failure};
use evenkeel_model::NodeId;
use evenkeel_node::config::DataDirectories;
use evenkeel_process::config::{AUTO, in_url};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::ops::Not;

/// UDP port of the first shard of each node.
const NODE_PORT: u16 = 7101;
const METADATA_PORT: u16 = 7100;
const HTTP_PORT: u16 = 8000;
/// Admin endpoints, on loopback.
const NODE_ADMIN: &str = "127.0.0.1:9101";
const ROUTER_ADMIN: &str = "127.0.0.1:9102";
const METADATA_ADMIN: &str = "127.0.0.1:9103";
const CANARY_ADMIN: &str = "127.0.0.1:9104";
/// The service, configuration file and default admin address of each kind of process.
pub const SERVICES: [(&str, &str, &str); 4] = [
    ("evenkeel-node", "node.toml", NODE_ADMIN),
    ("evenkeel-router", "router.toml", ROUTER_ADMIN),
    ("evenkeel-metadata", "metadata.toml", METADATA_ADMIN),
    ("evenkeel-canary", "canary.toml", CANARY_ADMIN),
];
/// The packaged canary's spool file.
const CANARY_SPOOL: &str = "/var/lib/evenkeel-canary/untold";
/// Initial members of the catalogue, given enough zones.
const INITIAL_MEMBERS: usize = 3;

/// The topology of a multi-machine cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// 32 hexadecimal digits.
    pub id: String,
    /// The number of the last node. None is used twice, even if its node is gone.
    last_node: u32,
    pub data: DataDirectories,
    /// Names of the API besides those of the machines.
    pub http_names: Vec<String>,
    #[serde(default)]
    pub machines: Vec<Machine>,
}

/// A machine, and what runs there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    /// The name or address under which others reach it.
    pub host: String,
    pub zone: String,
    pub has_router: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_metadata: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Node>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    pub id: u32,
    /// Its shards, unless they follow its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
}

impl Machine {
    /// Whether anything runs there.
    fn has_any(&self) -> bool {
        self.has_router || self.has_metadata || self.node.is_some()
    }

    /// Whether all its files are deployed. A machine that only gains a metadata server may have edited the others.
    pub fn gets_all_files(&self) -> bool {
        self.node.is_some() || self.has_router
    }

    /// Service names and admin addresses of its processes, excluding the canary.
    fn processes(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let all = [
            (self.node.is_some(), ("evenkeel-node", NODE_ADMIN)),
            (self.has_metadata, ("evenkeel-metadata", METADATA_ADMIN)),
            (self.has_router, ("evenkeel-router", ROUTER_ADMIN)),
        ];
        all.into_iter().filter_map(|(is_there, process)| is_there.then_some(process))
    }

    /// The machine as `evenkeel rollout` knows it.
    pub fn listed(&self, has_canary: bool) -> evenkeel_machines::Machine {
        let units = self.processes().map(|(unit, _)| unit).chain(has_canary.then_some("evenkeel-canary"));
        evenkeel_machines::Machine {
            host: self.host.clone(),
            zone: self.zone.clone(),
            node: self.node.map(|node| node.id),
            units: units.map(str::to_owned).collect(),
        }
    }

    /// The wildcard listen address. IPv6 only if the host is an IPv6 address, since some machines lack it.
    fn wildcard(&self, port: u16) -> String {
        let any = if self.host.contains(':') { "[::]" } else { "0.0.0.0" };
        format!("{any}:{port}")
    }
}

impl Cluster {
    pub fn new(id: String, data: DataDirectories, http_names: Vec<String>) -> Cluster {
        Cluster { id, last_node: 0, data, http_names, machines: Vec::new() }
    }

    fn machine(&mut self, host: &str, zone: &str) -> &mut Machine {
        let at = self.machines.iter().position(|machine| machine.host == host).unwrap_or_else(|| {
            let (host, zone) = (host.to_owned(), zone.to_owned());
            self.machines.push(Machine { host, zone, has_router: false, has_metadata: false, node: None });
            self.machines.len() - 1
        });
        &mut self.machines[at]
    }

    /// Gives a machine a node.
    pub fn add_node(&mut self, host: &str, zone: &str, shards: Option<u16>) -> Result<(), CommandError> {
        let id = self.last_node + 1;
        let machine = self.machine(host, zone);
        if let Some(Node { id: node, .. }) = machine.node {
            return Err(failure!(
                "{host} already has a node; if node {node} is permanently lost, use `--add --replaces {node}`"
            ));
        }
        (machine.node, machine.zone) = (Some(Node { id, shards }), zone.to_owned());
        self.last_node = id;
        Ok(())
    }

    /// Gives a machine a router.
    pub fn add_router(&mut self, host: &str, zone: &str) -> Result<(), CommandError> {
        let machine = self.machine(host, zone);
        if std::mem::replace(&mut machine.has_router, true) {
            return Err(failure!("{host} has a router already"));
        }
        Ok(())
    }

    /// Gives a machine a metadata server.
    pub fn add_metadata(&mut self, host: &str, zone: &str) -> Result<(), CommandError> {
        let machine = self.machine(host, zone);
        if std::mem::replace(&mut machine.has_metadata, true) {
            return Err(failure!("{host} has a metadata server already"));
        }
        Ok(())
    }

    /// Removes these nodes, as far as they are listed. Their machines leave with them, unless they are `reused`.
    pub fn forget_nodes(&mut self, nodes: &[NodeId], reused: &[&str]) {
        self.machines.retain_mut(|machine| {
            let has_lost_node = machine.node.take_if(|node| nodes.contains(&NodeId(node.id))).is_some();
            let stays = !has_lost_node || reused.contains(&machine.host.as_str());
            stays && machine.has_any()
        });
    }

    pub fn has_router(&self, host: &str) -> bool {
        self.machines.iter().any(|machine| machine.host == host && machine.has_router)
    }

    pub fn has_metadata(&self, host: &str) -> bool {
        self.machines.iter().any(|machine| machine.host == host && machine.has_metadata)
    }

    pub fn has_routers_beside_nodes(&self) -> bool {
        self.machines.iter().any(|machine| machine.has_router && machine.node.is_some())
    }

    /// The machines with the roles added since `before`.
    pub fn since(&self, before: &Cluster) -> Vec<Machine> {
        let more = |machine: &Machine| {
            let known = before.machines.iter().find(|known| known.host == machine.host);
            let node = machine.node.filter(|_| known.is_none_or(|known| known.node != machine.node));
            let has_router = machine.has_router && !known.is_some_and(|known| known.has_router);
            let has_metadata = machine.has_metadata && !known.is_some_and(|known| known.has_metadata);
            Machine { node, has_router, has_metadata, ..machine.clone() }
        };
        self.machines.iter().map(more).filter(Machine::has_any).collect()
    }

    /// The nodes with their machines.
    pub fn nodes(&self) -> impl Iterator<Item = (&Machine, Node)> {
        self.machines.iter().filter_map(|machine| Some((machine, machine.node?)))
    }

    /// See [`evenkeel_model::catalogue::zones::check_zones`].
    pub fn check_zones(&self) -> Result<(), String> {
        evenkeel_model::catalogue::zones::check_zones(self.nodes().map(|(machine, _)| machine.zone.as_str()))
    }

    /// Whether the nodes are in enough zones for three replicas.
    pub fn is_replicated(&self) -> bool {
        self.initial_members().len() == INITIAL_MEMBERS
    }

    /// The nodes that hold the catalogue when the cluster is formed: three in different zones, or one.
    fn initial_members(&self) -> Vec<u32> {
        let mut zones = HashSet::new();
        let apart = self.nodes().filter(|(machine, _)| zones.insert(machine.zone.as_str()));
        let mut initial_members: Vec<u32> = apart.map(|(_, node)| node.id).take(INITIAL_MEMBERS).collect();
        if initial_members.len() < INITIAL_MEMBERS {
            initial_members.truncate(1);
        }
        initial_members
    }

    /// A node's configuration. `joins` is `None` at bootstrap; otherwise it holds the lost node that this one replaces,
    /// if any.
    pub fn node_file(&self, node: Node, joins: Option<Option<u32>>) -> Value {
        let mut file = json!({
            "node": { "id": node.id, "memory_bytes": AUTO, "data": self.data },
            "cluster": { "id": self.id, "nodes": self.entries() },
            "tls": { "ca": "ca.pem", "certificate": "node.pem", "key": "node.key" },
            "admin": { "listen": NODE_ADMIN },
        });
        let servers = self.metadata_servers();
        if !servers.is_empty() {
            file["cluster"]["metadata"] = json!(servers);
        }
        match joins {
            None => {
                file["cluster"]["catalogue_nodes"] = json!(self.initial_members());
                file["cluster"]["form"] = json!(true);
            }
            Some(Some(lost)) => file["node"]["replaces"] = json!(lost),
            Some(None) => {}
        }
        file
    }

    /// The node entries for configuration files.
    fn entries(&self) -> Vec<Value> {
        let entry = |(machine, node): (&Machine, Node)| {
            let Machine { host, zone, .. } = machine;
            let mut entry = json!({ "id": node.id, "zone": zone, "host": host, "port": NODE_PORT });
            if let Some(shards) = node.shards {
                entry["shards"] = json!(shards);
            }
            entry
        };
        self.nodes().map(entry).collect()
    }

    /// Addresses of the dedicated metadata servers.
    pub fn metadata_servers(&self) -> Vec<String> {
        let machines = self.machines.iter().filter(|machine| machine.has_metadata);
        machines.map(|machine| format!("{}:{METADATA_PORT}", in_url(&machine.host))).collect()
    }

    pub fn metadata_file(&self, machine: &Machine) -> Value {
        json!({
            "metadata": { "listen": machine.wildcard(METADATA_PORT) },
            "cluster": { "id": self.id, "nodes": self.entries() },
            "tls": { "ca": "ca.pem", "certificate": "metadata.pem", "key": "metadata.key" },
            "admin": { "listen": METADATA_ADMIN },
        })
    }

    pub fn router_file(&self, machine: &Machine) -> Value {
        json!({
            "http": {
                "listen": machine.wildcard(HTTP_PORT),
                "workers": AUTO,
                "tls": { "certificate": "http.pem", "key": "http.key" },
            },
            "admin": { "listen": ROUTER_ADMIN },
            "cluster": { "id": self.id, "seeds": self.seeds(), "zone": machine.zone },
            "authentication": { "key_file": "users.key" },
            "tls": { "ca": "ca.pem", "certificate": "router.pem", "key": "router.key" },
        })
    }

    /// URLs of the API: a name of all routers, or else each of them.
    pub fn endpoints(&self) -> Vec<String> {
        let url = |host: &String| format!("https://{}:{HTTP_PORT}", in_url(host));
        // A wildcard is valid in a certificate, but not as an endpoint.
        match self.http_names.iter().find(|name| !name.contains('*')) {
            Some(name) => vec![url(name)],
            None => {
                let routers = self.machines.iter().filter(|machine| machine.has_router);
                routers.map(|machine| url(&machine.host)).collect()
            }
        }
    }

    /// The configuration of a router machine's canary.
    pub fn canary_file(&self, machine: &Machine) -> Value {
        let router = self.router_file(machine);
        json!({
            "canary": { "endpoints": self.endpoints(), "spool_file": CANARY_SPOOL },
            "alarms": { "watch": machine.processes().map(|(_, admin)| admin).collect::<Vec<_>>() },
            "admin": { "listen": CANARY_ADMIN },
            "cluster": router["cluster"],
            "authentication": router["authentication"],
            "tls": router["tls"],
        })
    }

    pub fn client_file(&self) -> Value {
        json!({
            "seeds": self.seeds(),
            "cluster": self.id,
            "key_file": "users.key",
            "tls": { "ca": "ca.pem", "certificate": "client.pem", "key": "client.key" },
        })
    }

    fn seeds(&self) -> Vec<String> {
        self.nodes().map(|(machine, _)| format!("{}:{NODE_PORT}", in_url(&machine.host))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(nodes: &[(&str, &str)]) -> Cluster {
        let id = "0123456789abcdef0123456789abcdef".to_owned();
        let mut cluster = Cluster::new(id, "/data".into(), Vec::new());
        for (host, zone) in nodes {
            cluster.add_node(host, zone, Some(2)).unwrap();
            cluster.add_router(host, zone).unwrap();
        }
        cluster
    }

    #[test]
    fn the_catalogue_starts_on_three_zones_or_one_node() {
        let initial_members = |zones: &[&str]| {
            let hosts: Vec<String> = (0..zones.len()).map(|at| format!("db{at}")).collect();
            let nodes: Vec<_> = hosts.iter().zip(zones).map(|(host, zone)| (host.as_str(), *zone)).collect();
            cluster(&nodes).initial_members()
        };
        assert_eq!(initial_members(&["a", "b", "c"]), [1, 2, 3]);
        assert_eq!(initial_members(&["a", "a", "b", "b", "c", "d"]), [1, 3, 5]);
        assert_eq!(initial_members(&["a", "b", "a"]), [1]);
    }

    #[test]
    fn a_replacement_node_gets_a_new_id() {
        let before = cluster(&[("db1", "a"), ("db2", "b"), ("db3", "c")]);
        let mut after = before.clone();
        assert_eq!(
            after.add_node("db2", "b", Some(2)).unwrap_err().to_string(),
            "db2 already has a node; if node 2 is permanently lost, use `--add --replaces 2`"
        );
        after.forget_nodes(&[NodeId(2)], &["db2"]);
        after.add_node("db2", "b", Some(4)).unwrap();
        let fresh = Node { id: 4, shards: Some(4) };
        let more = after.since(&before);
        assert_eq!(more.len(), 1, "nothing else has changed: {more:?}");
        assert_eq!((more[0].host.as_str(), more[0].node, more[0].has_router), ("db2", Some(fresh), false));
        let file = after.node_file(fresh, Some(Some(2)));
        assert_eq!((&file["node"]["replaces"], &file["cluster"]["form"]), (&json!(2), &Value::Null));
        assert_eq!(file["cluster"]["nodes"].as_array().unwrap().len(), 3);
    }

    #[test]
    fn machines_with_ipv6_addresses_are_named_in_brackets_and_listen_on_them() {
        let cluster = cluster(&[("fd00::1", "a"), ("db2", "b")]);
        assert_eq!(cluster.seeds(), ["[fd00::1]:7101", "db2:7101"]);
        let listen = |machine: &Machine| {
            let (router, metadata) = (cluster.router_file(machine), cluster.metadata_file(machine));
            [&router["http"]["listen"], &metadata["metadata"]["listen"]].map(Value::to_string).join(" ")
        };
        assert_eq!(listen(&cluster.machines[0]), r#""[::]:8000" "[::]:7100""#);
        assert_eq!(listen(&cluster.machines[1]), r#""0.0.0.0:8000" "0.0.0.0:7100""#);
    }
}
