//! The certificates that end when a node leaves its cluster.

use crate::{Fingerprint, REVOKED_PREFIX};
use evenkeel_model::catalogue::{SecurityRow, SecurityRows};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The prefix of the security rows `machine/NODE/KEY`. Each says that a key is on a node's machine, and its value lists
/// the certificate's names. The entry that removes or replaces the node turns these rows into revocations.
pub const MACHINE_PREFIX: &str = "machine/";
/// With a cluster id appended, the security row that holds the [`Departures`] of that paired region.
pub const DEPARTURES_PREFIX: &str = "region/departures/";

/// The name of the row that binds a key to a node's machine.
pub fn machine_setting(node: NodeId, key: Fingerprint) -> String {
    format!("{MACHINE_PREFIX}{node}/{key}")
}

/// The node and the key in such a name.
pub fn split_machine_setting(name: &str) -> Option<(NodeId, Fingerprint)> {
    let (node, key) = name.strip_prefix(MACHINE_PREFIX)?.split_once('/')?;
    Some((NodeId(node.parse().ok()?), key.parse().ok()?))
}

/// The node certificates that a cluster no longer accepts. Its paired regions trust its CA, so it must tell them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Departures {
    /// Removed and replaced nodes.
    nodes: BTreeSet<u32>,
    /// Revoked keys, in hexadecimal.
    keys: BTreeSet<String>,
}

impl Departures {
    /// Those of the cluster with these rows and removed nodes.
    pub fn new(rows: &SecurityRows, removed: &BTreeSet<NodeId>) -> Departures {
        // A key that was revoked by its hash has no names.
        let may_be_node = |row: &&SecurityRow| {
            row.value.is_empty() || String::from_utf8_lossy(&row.value).contains("node.evenkeel")
        };
        let keys = rows.with_prefix(REVOKED_PREFIX).filter(may_be_node);
        Departures {
            nodes: removed.iter().map(|node| node.0).collect_by_insert(),
            keys: keys.map(|row| row.name[REVOKED_PREFIX.len()..].to_owned()).collect_by_insert(),
        }
    }

    /// The name of the row in which other regions keep those of a cluster.
    pub fn setting(cluster: ClusterId) -> String {
        format!("{DEPARTURES_PREFIX}{cluster}")
    }

    /// Those that a paired cluster has reported.
    pub fn of_peer(rows: &SecurityRows, cluster: ClusterId) -> Departures {
        rows.get(&Departures::setting(cluster))
            .and_then(|row| Departures::decode(&row.value))
            .unwrap_or_default()
    }

    /// Whether they cover a certificate with this node id and key.
    pub fn contains(&self, node: Option<NodeId>, key: Option<Fingerprint>) -> bool {
        node.is_some_and(|node| self.nodes.contains(&node.0))
            || key.is_some_and(|key| self.keys.contains(&key.to_string()))
    }

    /// Adds others, and returns whether any was new. Nothing is ever dropped, so a stale sender undoes nothing.
    pub fn merge(&mut self, others: Departures) -> bool {
        let count = self.nodes.len() + self.keys.len();
        self.nodes.extend(others.nodes);
        self.keys.extend(others.keys);
        self.nodes.len() + self.keys.len() > count
    }

    /// The value of the row, in JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data")
    }

    pub fn decode(value: &[u8]) -> Option<Departures> {
        evenkeel_json::from_slice(value).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn departures_cover_only_nodes_and_only_grow() {
        let [node, unnamed, router] = [1, 2, 3].map(|byte| Fingerprint([byte; 32]));
        let row = |(key, names): (Fingerprint, &str)| SecurityRow {
            name: format!("{REVOKED_PREFIX}{key}"),
            revision: 1,
            value: names.into(),
        };
        let rows =
            [(node, "node.evenkeel 2.node.evenkeel"), (unnamed, ""), (router, "router.evenkeel")].map(row);
        let own = Departures::new(&rows.into_iter().collect(), &[NodeId(3)].into());
        assert_eq!([node, unnamed, router].map(|key| own.contains(None, Some(key))), [true, true, false]);
        assert_eq!([2, 3].map(|id| own.contains(Some(NodeId(id)), None)), [false, true]);
        let mut known = Departures::default();
        assert!(known.merge(Departures::decode(&own.encode()).unwrap()));
        assert!(!known.merge(Departures::default()) && known == own);
        assert_eq!(split_machine_setting(&machine_setting(NodeId(3), router)), Some((NodeId(3), router)));
    }
}
