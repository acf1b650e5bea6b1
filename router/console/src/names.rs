//! Adds node names to status messages. Many of those arrive as text from nodes, which know each other only by id.

use evenkeel_client_core::Client;
use evenkeel_model::NodeId;
use serde_json::Value;
use std::collections::BTreeMap;

/// A number of partitions, with its noun.
pub fn partitions(count: u64) -> String {
    if count == 1 { "1 partition".to_owned() } else { format!("{count} partitions") }
}

#[derive(Debug, Default)]
pub struct NodeNames(BTreeMap<NodeId, String>);

impl NodeNames {
    /// Reads the names. There are none after an error, because a status is useful without them.
    pub async fn read(client: &Client) -> NodeNames {
        NodeNames(client.admin().node_names().await.unwrap_or_default())
    }

    pub fn by_id(&self) -> &BTreeMap<NodeId, String> {
        &self.0
    }

    /// Turns "node 5" into "node 5 (db5)", and likewise each id in "nodes 5, 6".
    pub fn annotate(&self, text: &str) -> String {
        let mut annotated = String::new();
        let mut expects_id = false;
        let mut is_list = false;
        for word in text.split_inclusive([' ', '\n']) {
            let (stem, rest) = word.split_at(word.trim_end_matches([' ', '\n', ',', '.', ':', ';']).len());
            let id = stem.parse().ok().filter(|_| expects_id).map(NodeId);
            match id.and_then(|id| self.0.get(&id)) {
                Some(name) => annotated.extend([stem, " (", name, ")", rest]),
                None => annotated.push_str(word),
            }
            is_list = matches!(word, "nodes " | "Nodes ") || is_list && id.is_some() && rest == ", ";
            expects_id = is_list || matches!(word, "node " | "Node ");
        }
        annotated
    }

    /// Adds `name` to each node of a [cluster's JSON](crate::json_view::cluster).
    pub fn add_to(&self, cluster: &mut Value) {
        for node in cluster["nodes"].as_array_mut().into_iter().flatten() {
            let id = node["node"].as_u64().and_then(|id| u32::try_from(id).ok());
            node["name"] = id.and_then(|id| self.0.get(&NodeId(id))).cloned().into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ids_of_named_nodes_are_annotated() {
        let names = NodeNames([1, 5].map(|id| (NodeId(id), format!("db{id}"))).into());
        for (text, expected) in [
            ("a  node 1 up, node 15 up, node 5\n", "a  node 1 (db1) up, node 15 up, node 5 (db5)\n"),
            ("Nodes 1, 2, 5 are unreachable.", "Nodes 1 (db1), 2, 5 (db5) are unreachable."),
            ("Node 5, 1 replica", "Node 5 (db5), 1 replica"),
        ] {
            assert_eq!(names.annotate(text), expected);
        }
        let others = "no other node\n5 partitions, inode 5, node 1.2.3.4";
        assert_eq!(names.annotate(others), others);
    }
}
