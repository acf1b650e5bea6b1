//! The state of encryption, for `evenkeel encryption status` and `evenkeel status`.

use evenkeel_client_core::encryption::{self, EncryptionState, NodeKeyState, NodeKeys};
use evenkeel_client_core::{Client, Error};
use evenkeel_model::NodeId;
use evenkeel_model::cold::CollectByInsert;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The keys of all nodes and the archive.
#[derive(Default)]
pub struct EncryptionReport {
    pub cluster: EncryptionState,
    /// The encrypted nodes.
    pub nodes: NodeKeys,
}

const SEVERAL_ROOT_KEYS: &str = "several root keys are in use: give every node all of them, and run `evenkeel encryption rotate-root-key`";

impl EncryptionReport {
    pub async fn read(client: &Client) -> Result<EncryptionReport, Error> {
        let cluster = encryption::describe(client).await?;
        Ok(EncryptionReport { nodes: encryption::node_keys(client, &cluster.nodes(true)).await?, cluster })
    }

    fn state(&self) -> &'static str {
        match (self.nodes.is_empty(), self.cluster.is_complete()) {
            (true, _) => "off",
            (false, true) => "on",
            (false, false) => "partial",
        }
    }

    pub fn responses(&self) -> impl Iterator<Item = (NodeId, &NodeKeyState)> {
        self.nodes.iter().filter_map(|(node, keys)| Some((*node, keys.as_ref().ok()?)))
    }

    /// The root keys that are known to be in use.
    pub fn root_keys(&self) -> BTreeSet<&String> {
        let of_archive = self.cluster.archive.iter().flat_map(|archive| &archive.root_keys);
        self.responses().map(|(_, keys)| &keys.root_key).chain(of_archive).collect_by_insert()
    }

    /// The nodes that still need an old data key.
    pub fn rewriting(&self) -> Vec<NodeId> {
        self.responses().filter(|(_, keys)| keys.data_keys.len() > 1).map(|(node, _)| node).collect()
    }

    /// The keyrings whose state is unknown, or that could not be saved.
    pub fn failures(&self) -> Vec<String> {
        let of_archive = self.cluster.archive.iter().flat_map(|archive| &archive.failure);
        node_failures(&self.nodes).chain(of_archive.map(|reason| format!("archive: {reason}"))).collect()
    }

    /// Why a node might not restart, or might not read the archive.
    pub fn faults(&self) -> Vec<String> {
        let failed = self
            .responses()
            .filter_map(|(node, keys)| Some(format!("keyring of node {node}: {}", keys.failure.as_ref()?)));
        failed.chain((self.root_keys().len() > 1).then(|| SEVERAL_ROOT_KEYS.to_owned())).collect()
    }

    /// One line, and one for each thing that is unfinished. Empty if encryption is off.
    pub fn summary(&self) -> String {
        if self.nodes.is_empty() {
            return String::new();
        }
        let roots = self.root_keys();
        let plaintext = self.cluster.nodes(false);
        let rewriting = self.rewriting();
        let mut lines =
            vec![format!("encryption at rest is {}, with root key {}", self.state(), list(&roots))];
        if roots.len() > 1 {
            lines.push(SEVERAL_ROOT_KEYS.to_owned());
        }
        if !plaintext.is_empty() {
            lines.push(format!(
                "nodes still in plaintext: {}; replace them (docs/encryption.md)",
                list(plaintext)
            ));
        }
        if !rewriting.is_empty() {
            lines.push(format!("nodes still rewriting data with a new data key: {}", list(rewriting)));
        }
        if let Some(archive) = &self.cluster.archive {
            if !archive.is_encrypted && archive.failure.is_none() {
                lines.push("the archive is in plaintext until all nodes are encrypted".to_owned());
            } else if archive.has_plaintext {
                lines.push(
                    "older archive objects are in plaintext: run `evenkeel archive reencrypt`".to_owned(),
                );
            }
            if !archive.plaintext_backups.is_empty() {
                lines.push(format!("backups still in plaintext: {}", list(&archive.plaintext_backups)));
            }
        }
        lines.extend(self.failures().iter().map(|failure| format!("keyring of {failure}")));
        lines.join("\n  ") + "\n"
    }

    pub fn as_json(&self) -> Value {
        let nodes = self.nodes.iter().map(|(node, keys)| match keys {
            Ok(NodeKeyState { root_key, data_keys, failure }) => {
                json!({ "node": node.0, "root_key": root_key, "data_keys": data_keys, "failure": failure })
            }
            Err(failure) => json!({ "node": node.0, "failure": failure }),
        });
        let archive = self.cluster.archive.as_ref().map(|archive| {
            json!({
                "encrypted": archive.is_encrypted,
                "root_keys": archive.root_keys,
                "data_key_count": archive.data_key_count,
                "has_plaintext": archive.has_plaintext,
                "plaintext_backups": archive.plaintext_backups,
                "failure": archive.failure,
            })
        });
        json!({
            "state": self.state(),
            "root_keys": self.root_keys(),
            "nodes": Vec::from_iter(nodes),
            "plaintext_nodes": Vec::from_iter(self.cluster.nodes(false).iter().map(|node| node.0)),
            "archive": archive,
        })
    }
}

pub fn node_failures(nodes: &NodeKeys) -> impl Iterator<Item = String> {
    nodes.iter().filter_map(|(node, keys)| {
        let reason = keys.as_ref().map_or_else(Some, |keys| keys.failure.as_ref())?;
        Some(format!("node {node}: {reason}"))
    })
}

pub fn list(items: impl IntoIterator<Item: ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
