//! Keeps shard counts fixed while a rollback to 0.3.0 is possible.
//!
//! A node never drops a shard, and that release exits if its configuration has fewer shards than its data.

use super::refused;
use crate::error::CommandError;
use crate::output::announce;
use evenkeel_client_core::{Client, ClientConfig, ClusterState, Error, NodeVersions};
use evenkeel_model::{NodeId, NodeStatus};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// Every release that reads this WAL version treats `shards` as a minimum.
const SHARDS_ARE_MINIMUM_FROM: u16 = 9;

/// The shard counts of the nodes that could still roll back to 0.3.0.
pub struct FixedCounts(BTreeMap<NodeId, u16>);

impl FixedCounts {
    pub async fn read(client: &Client) -> Result<FixedCounts, Error> {
        Ok(FixedCounts::of(&client.admin().cluster_state().await?, &client.admin().node_versions().await?))
    }

    /// A node that does not respond is included, unless all that do respond are finalized.
    fn of(state: &ClusterState, nodes: &[NodeVersions]) -> FixedCounts {
        let is_old =
            |node: &NodeVersions| node.versions.as_ref().ok().map(|of| of.log < SHARDS_ARE_MINIMUM_FROM);
        let has_old = nodes.iter().any(|node| is_old(node) == Some(true));
        let is_fixed = |id| nodes.iter().find(|node| node.node == id).and_then(is_old).unwrap_or(has_old);
        let fixed =
            state.nodes.iter().filter(|node| node.life != NodeStatus::Gone && is_fixed(node.address.id));
        FixedCounts(fixed.map(|node| (node.address.id, node.address.shards)).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks a setting for all nodes. A lower one is safe, because a rollback restores the previous pod template.
    fn check_minimum(&self, shards: u16) -> Result<(), String> {
        match self.0.iter().find(|(_, count)| **count < shards) {
            Some((&node, &count)) => Err(rejection(node, count, shards)),
            None => Ok(()),
        }
    }

    /// Checks a node's file, which the rollback does not restore.
    pub fn check_file(&self, node: NodeId, shards: u16) -> Result<(), String> {
        match self.0.get(&node) {
            Some(&count) if count != shards => Err(rejection(node, count, shards)),
            _ => Ok(()),
        }
    }
}

fn rejection(node: NodeId, count: u16, shards: u16) -> String {
    format!(
        "the shard count of node {node} is {count}, but its configuration says {shards}. The count must stay the same \
         while the node can roll back to 0.3.0: upgrade with shards = {count}, run `evenkeel rollout --finish`, and \
         then change it"
    )
}

/// The node and its shard count in the JSON output of `evenkeel config show`.
pub fn configured(shown: &str) -> Option<(NodeId, u16)> {
    let entries: Vec<Value> = serde_json::from_str(shown).ok()?;
    let number = |key: &str| entries.iter().find(|entry| entry["key"] == key)?["value"].as_u64();
    let id = number("node.id")?;
    let mut ids = (0..).map_while(|index| number(&format!("cluster.nodes[{index}].id")));
    let index = ids.position(|listed| listed == id)?;
    let shards = number(&format!("cluster.nodes[{index}].shards"))?;
    Some((NodeId(id.try_into().ok()?), shards.try_into().ok()?))
}

/// `evenkeel rollout --check-shards`.
pub async fn run(cluster: &Path, shards: u16) -> Result<(), CommandError> {
    let client = Client::connect(ClientConfig::from_file(cluster)?.for_operator()).await?;
    let fixed = FixedCounts::read(&client).await;
    client.close().await;
    fixed?.check_minimum(shards).map_err(refused)?;
    announce(format_args!("shards = {shards} does not prevent a rollback"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::tests::{node, state};
    use evenkeel_client_core::Versions;
    use serde_json::json;

    /// Nodes of two shards with these WAL versions; `None` does not respond.
    fn fixed(logs: [Option<u16>; 2]) -> FixedCounts {
        let mut state = state(vec![node(1, "a", NodeStatus::Up, 7), node(2, "b", NodeStatus::Up, 7)]);
        state.nodes.push(node(3, "c", NodeStatus::Gone, 0));
        state.nodes.iter_mut().for_each(|node| node.address.shards = 2);
        let versions = |(id, log): (u32, Option<u16>)| NodeVersions {
            node: NodeId(id),
            versions: log.map(Versions::own).ok_or_else(|| "no response".to_owned()),
        };
        FixedCounts::of(&state, &(1..).zip(logs).map(versions).collect::<Vec<_>>())
    }

    #[test]
    fn counts_are_fixed_until_the_upgrade_is_finalized() {
        for (logs, expected) in [
            ([Some(8), Some(8)], &[1, 2][..]),
            ([Some(9), Some(8)], &[2]),
            ([Some(8), None], &[1, 2]),
            ([Some(9), None], &[]),
            ([Some(9), Some(9)], &[]),
        ] {
            assert_eq!(fixed(logs).0.keys().map(|node| node.0).collect::<Vec<_>>(), expected, "{logs:?}");
        }
    }

    #[test]
    fn a_template_may_lower_a_fixed_count_but_a_file_may_not() {
        let fixed = fixed([Some(9), Some(8)]);
        assert_eq!([1, 2, 3].map(|shards| fixed.check_minimum(shards).is_ok()), [true, true, false]);
        assert_eq!([1, 2, 3].map(|shards| fixed.check_file(NodeId(2), shards).is_ok()), [false, true, false]);
        assert_eq!(fixed.check_file(NodeId(1), 3), Ok(()));
        let error = fixed.check_minimum(3).unwrap_err();
        assert!(error.contains("node 2 is 2, but its configuration says 3"), "{error}");
    }

    #[test]
    fn the_configured_count_is_that_of_the_nodes_own_entry() {
        let shown = [
            ("node.id", 7),
            ("cluster.nodes[0].id", 3),
            ("cluster.nodes[0].shards", 1),
            ("cluster.nodes[1].id", 7),
            ("cluster.nodes[1].shards", 4),
        ]
        .map(|(key, value)| json!({ "key": key, "from": "file", "value": value }));
        assert_eq!(configured(&json!(shown).to_string()), Some((NodeId(7), 4)));
        assert_eq!([configured(&json!(shown[..3]).to_string()), configured("")], [None; 2]);
    }
}
