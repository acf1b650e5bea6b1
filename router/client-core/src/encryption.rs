//! Encryption at rest, for Evenkeel's own tools.

pub use evenkeel_wire::message::{ArchiveKeyState, ChangeKeys, EncryptionState, NodeKeyState, SSE_ROW};

use crate::admin::control::{Control, control_requests};
use crate::client::Client;
use crate::erased::AnyMessage;
use crate::limits::CONNECT_TIMEOUT;
use crate::transport::exchange::call_within;
use evenkeel_caller::{Error, join_all};
use evenkeel_model::{NodeId, ShardId};
use evenkeel_wire::message::AskEncryption;
use evenkeel_wire::{Kind, decode};
use std::time::Duration;

/// The prefix of the security rows that name the root key for `KMSMasterKeyId`.
pub const ALIAS_PREFIX: &str = "key-alias/";

/// A change may take several requests to Vault and the object store.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Each node's keyring, or why its request failed.
pub type NodeKeys = Vec<(NodeId, Result<NodeKeyState, String>)>;

control_requests! {
    as Read: AskEncryption => EncryptionState, |frame| decode::<EncryptionState>(frame).map(Into::into);
}

/// Which nodes are encrypted, and the state of the archive.
pub async fn describe(client: &Client) -> Result<EncryptionState, Error> {
    client.inner().call(&Control(&AskEncryption { is_cluster_wide: true }), client.deadline()).await
}

/// The keyrings of these nodes.
pub async fn node_keys(client: &Client, nodes: &[NodeId]) -> Result<NodeKeys, Error> {
    call_all(client, nodes, &AskEncryption { is_cluster_wide: false }, CONNECT_TIMEOUT).await
}

/// Sends a change to each of these nodes.
pub async fn change_keys(client: &Client, nodes: &[NodeId], change: ChangeKeys) -> Result<NodeKeys, Error> {
    call_all(client, nodes, &change, CHANGE_TIMEOUT).await
}

async fn call_all(
    client: &Client,
    nodes: &[NodeId],
    request: &dyn AnyMessage,
    timeout: Duration,
) -> Result<NodeKeys, Error> {
    let mut targets = if nodes.is_empty() { Vec::new() } else { client.cores().await? };
    targets.retain(|target| target.place.shard == ShardId(0));
    let ask = async |node: NodeId| {
        let target =
            targets.iter().find(|target| target.place.node == node).ok_or("it has left the cluster")?;
        let frame =
            call_within(&client.inner().links.link(target), request, Kind::EncryptionState, timeout).await?;
        let state = decode::<EncryptionState>(&frame).map_err(|error| error.to_string())?;
        EncryptionState::from(state).node.ok_or_else(|| "it is not encrypted".to_owned())
    };
    let calls: Vec<_> = nodes.iter().map(|&node| ask(node)).collect();
    Ok(nodes.iter().copied().zip(join_all(calls).await).collect())
}
