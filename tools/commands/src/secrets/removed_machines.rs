//! Tracks the copies of `users.key` on machines that have left. Such a copy can forge any session until the key is rotated.
//!
//! The row `removed-key-file/NODE` says whether the copy of a removed node's machine is still dangerous. Without a row it is,
//! unless the node was unattended: those get no key file, and are replaced too often to be tracked one by one.

use evenkeel_client_core::{Client, ClusterState, Error};
use evenkeel_console::encryption::list;
use evenkeel_model::catalogue::SecurityRows;
use evenkeel_model::{NodeId, NodeStatus};
use std::collections::BTreeMap;

const PREFIX: &str = "removed-key-file/";

/// What is known about the copy on a removed node's machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyCopy {
    Dangerous,
    /// It never existed, was wiped, is still in the cluster's use, or holds a retired key.
    Harmless,
}

impl KeyCopy {
    fn as_bytes(self) -> &'static [u8] {
        match self {
            KeyCopy::Dangerous => b"dangerous",
            KeyCopy::Harmless => b"harmless",
        }
    }
}

fn row_name(node: NodeId) -> String {
    format!("{PREFIX}{node}")
}

/// Records a copy's state, and returns the one that holds: a harmless copy stays so.
pub async fn record(client: &Client, node: NodeId, copy: KeyCopy) -> Result<KeyCopy, Error> {
    const ABSENT: u64 = 0;
    let expected_revision = (copy == KeyCopy::Dangerous).then_some(ABSENT);
    let revision =
        client.change_security(&row_name(node), Some(copy.as_bytes().to_vec()), expected_revision).await?;
    Ok(if revision.is_some() { copy } else { KeyCopy::Harmless })
}

/// The removed nodes whose machines may have the current key. `names` are those of the unattended nodes.
pub fn dangerous(state: &ClusterState, names: &BTreeMap<NodeId, String>, rows: &SecurityRows) -> Vec<NodeId> {
    let is_dangerous = |node: &NodeId| match rows.get(&row_name(*node)) {
        Some(row) => row.value == KeyCopy::Dangerous.as_bytes(),
        None => !names.contains_key(node),
    };
    let removed = state.nodes.iter().filter(|node| node.life == NodeStatus::Gone);
    removed.map(|node| node.address.id).filter(is_dangerous).collect()
}

/// Like [`dangerous`], from the cluster.
pub async fn read_dangerous(client: &Client) -> Result<Vec<NodeId>, Error> {
    let state = client.admin().cluster_state().await?;
    Ok(dangerous(&state, &client.admin().node_names().await?, &client.security_rows().await?))
}

/// The step that remains for these nodes, if there are any.
pub fn remaining_step(nodes: &[NodeId]) -> Option<String> {
    let (machines, id) = match nodes {
        [] => return None,
        [node] => (format!("the machine of removed node {node}"), node.to_string()),
        _ => (format!("the machines of removed nodes {}", list(nodes)), "ID".to_owned()),
    };
    Some(format!(
        "{machines} may still have users.key, which can forge any session; run `evenkeel user rotate-key-file`, or \
         `evenkeel node remove {id} --wiped` once no copy is left there"
    ))
}
