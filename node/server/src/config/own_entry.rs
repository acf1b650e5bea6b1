//! A node that describes itself under `[node]`, so that all nodes can share one file.

use super::{ConfigError, NodeConfig, NodeEntry, NodeSection};
use crate::enrollment::Record;
use evenkeel_process::config::{fault, in_url, is_host};

const PORT_DEFAULT: u16 = 7101;

/// Splits `HOST` or `HOST:PORT`.
pub(crate) fn host_and_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !is_host(text) && !text.ends_with(']') => (host, port.parse().ok()?),
        _ => (text, PORT_DEFAULT),
    };
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    (is_host(host) && port > 0).then_some((host, port))
}

impl NodeConfig {
    /// Adds the node's entry to `cluster.nodes`. Its id stays 0 until the cluster has assigned one.
    pub(super) fn add_own_entry(&mut self) -> Result<(), ConfigError> {
        self.node.data.check()?;
        if let Some(seed) = self.cluster.seeds.iter().find(|seed| host_and_port(seed).is_none()) {
            return Err(fault("cluster.seeds", format!("{seed:?} must be HOST or HOST:PORT")));
        }
        if self.node.name.as_ref().is_some_and(|name| !is_host(name)) {
            return Err(fault("node.name", "must have the form of a host name, and must not be a number"));
        }
        let has_id = self.node.id > 0;
        if !has_id {
            self.node.id = self.assigned_id()?;
        }
        let NodeSection { id, name, zone, advertise, shards, .. } = &self.node;
        if has_id && zone.is_none() && advertise.is_none() && shards.is_none() {
            return Ok(());
        }
        if self.cluster.nodes.iter().any(|node| node.id == *id) {
            return Err(fault(
                "cluster.nodes",
                "lists this node, so remove node.zone, node.advertise and node.shards",
            ));
        }
        let zone =
            zone.clone().filter(|zone| !zone.is_empty()).ok_or_else(|| fault("node.zone", "is required"))?;
        let is_reachable = |(host, _): &(&str, u16)| !["0.0.0.0", "::"].contains(host);
        let address = advertise.as_deref().or(name.as_deref()).and_then(host_and_port).filter(is_reachable);
        let (host, port) = address.ok_or_else(|| {
            fault("node.advertise", "must be the HOST or HOST:PORT at which others reach this node")
        })?;
        if shards.is_some_and(|count| !(1..=1024).contains(&count) || port.checked_add(count - 1).is_none()) {
            return Err(fault("node.shards", "must be between 1 and 1024, with a port for each"));
        }
        let enrolled = Record::read(&self.node.data).ok().and_then(|record| record.zone);
        if let Some(former) = enrolled.filter(|former| *id > 0 && *former != zone) {
            return Err(fault(
                "node.zone",
                format!(
                    "must be {former}, where this data belongs; to move, drain the node and add an empty one"
                ),
            ));
        }
        self.cluster.nodes.push(NodeEntry {
            id: *id,
            zone,
            host: host.to_owned(),
            port,
            shards: shards.unwrap_or(1),
        });
        Ok(())
    }

    /// The id on the drives of a node without `node.id`, or 0.
    fn assigned_id(&self) -> Result<u32, ConfigError> {
        let node = &self.node;
        let cluster = &self.cluster;
        if node.name.is_none() {
            return Err(fault("node.id", "must be a number above 0, unless node.name is set"));
        }
        let manual = [
            ("cluster.nodes", !cluster.nodes.is_empty()),
            ("cluster.form", cluster.form),
            ("cluster.catalogue_nodes", !cluster.catalogue_nodes.is_empty()),
            ("node.replaces", node.replaces.is_some()),
        ];
        if let Some((key, _)) = manual.into_iter().find(|(_, is_set)| *is_set) {
            return Err(fault(
                key,
                "requires node.id; without it, use cluster.seeds and `evenkeel bootstrap`",
            ));
        }
        if cluster.seeds.is_empty() {
            return Err(fault("cluster.seeds", "is required without node.id"));
        }
        Ok(crate::store::stored_id(&node.data).or_else(|| Record::read(&node.data).ok()?.id).unwrap_or(0))
    }

    /// Applies the id that the cluster has assigned.
    pub(crate) fn set_id(&mut self, id: u32) {
        (self.node.id, self.cluster.nodes[0].id) = (id, id);
    }

    /// The configured seeds, each with its port.
    pub fn seeds(&self) -> Vec<String> {
        let seeds = self.cluster.seeds.iter().filter_map(|seed| host_and_port(seed));
        seeds.map(|(host, port)| format!("{}:{port}", in_url(host))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_process::Overrides;

    fn load(variables: &str) -> Result<NodeConfig, ConfigError> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.toml");
        let text = format!(
            "node.data = 'data'\ncluster = {{ id = '{:032}', seeds = ['db'] }}\ntls = {{ ca = 'a', certificate = 'b', key = 'c' }}",
            1
        );
        std::fs::write(&path, text).unwrap();
        let pairs = variables.split(' ').map(|pair| pair.split_once('=').unwrap());
        NodeConfig::load_with(
            &path,
            &Overrides::among(pairs.map(|(key, value)| (format!("EVENKEEL__{key}").into(), value.into()))),
        )
    }

    #[test]
    fn the_environment_describes_the_node() {
        for (more, expected) in [
            ("NODE__PIN=false", (0, "db-0", 7101)),
            ("NODE__ADVERTISE=fd00::1", (0, "fd00::1", 7101)),
            ("NODE__ADVERTISE=[fd00::1]:9 NODE__ID=4", (4, "fd00::1", 9)),
        ] {
            let config = load(&format!("NODE__NAME=db-0 NODE__ZONE=a NODE__SHARDS=3 {more}")).unwrap();
            let own = config.own();
            assert_eq!(((own.id, &*own.host, own.port), own.shards), (expected, 3));
            assert_eq!(config.seeds(), ["db:7101"]);
        }
    }

    #[test]
    fn errors_name_the_key() {
        for (variables, key) in [
            ("NODE__ZONE=a", "node.id"),
            ("NODE__NAME=db", "node.zone"),
            ("NODE__NAME=7", "node.name"),
            ("NODE__NAME=db CLUSTER__FORM=true", "cluster.form"),
            ("NODE__NAME=db CLUSTER__SEEDS=", "cluster.seeds"),
            ("NODE__NAME=db CLUSTER__SEEDS=db:port", "cluster.seeds"),
            ("NODE__NAME=db NODE__ZONE=a NODE__ADVERTISE=0.0.0.0", "node.advertise"),
            ("NODE__NAME=db NODE__ZONE=a NODE__SHARDS=0", "node.shards"),
        ] {
            let error = load(variables).unwrap_err().to_string();
            assert!(error.starts_with(&format!("configuration: {key}:")), "{variables}: {error}");
        }
    }
}
