//! Keeps a new node with another root key out of the cluster. It could otherwise encrypt the archive with a key that no
//! other node can unwrap.
//!
//! The registered nodes decide. While a cluster forms there are none, and a node must agree with any other.

use crate::KeyManager;
use crate::context::ShardContext;
use crate::node_rows::{node_rows, read_node_rows};
use evenkeel_control::registration::RegistrationError;
use evenkeel_control::{REGISTER_PAUSE, REGISTER_REMINDER, REGISTER_TIMEOUT};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::{NodeRow, removed_nodes};
use evenkeel_model::{NodeId, ShardAddr, ShardId};
use evenkeel_wire::message::{AskKeyProof, KeyProof, is_encrypted_store};
use evenkeel_wire::{Kind, decode};

/// Returns once the node may register. If that takes long, periodically calls `waits` with the unreachable nodes.
pub(super) async fn check<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    keys: &dyn KeyManager,
    waits: impl Fn(&[ShardAddr]),
) -> Result<(), RegistrationError> {
    let mut report_at_ns = context.runtime.now_ns() + REGISTER_TIMEOUT.as_nanos() as u64;
    loop {
        match attempt(context, keys).await {
            Ok(verdict) => return verdict,
            Err(silent) if context.runtime.now_ns() >= report_at_ns => {
                report_at_ns = context.runtime.now_ns() + REGISTER_REMINDER.as_nanos() as u64;
                waits(&silent);
            }
            Err(_) => {}
        }
        context.runtime.sleep(REGISTER_PAUSE).await;
    }
}

/// The verdict, or else the shards that it waits for.
async fn attempt<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    keys: &dyn KeyManager,
) -> Result<Result<(), RegistrationError>, Vec<ShardAddr>> {
    let own = context.identity.place.node;
    let Some(rows) = registered(context).await else {
        return Err(context
            .catalogue()
            .into_iter()
            .filter(|&at| context.transport.failure(at).is_some())
            .collect());
    };
    if rows.iter().any(|row| row.id == own) {
        return Ok(Ok(()));
    }
    let removed = removed_nodes(&rows);
    let has_key = |row: &&NodeRow| {
        is_encrypted_store(row.store)
            && !removed.contains(&row.id)
            && context.identity.replaces != Some(row.id)
    };
    let others: Vec<NodeId> = if rows.is_empty() {
        context.catalogue().iter().map(|at| at.node).filter(|&node| node != own).collect()
    } else {
        rows.iter().filter(has_key).map(|row| row.id).collect()
    };
    let mut silent = Vec::new();
    let mut differing = None;
    for place in others.into_iter().map(|node| ShardAddr { node, shard: ShardId(0) }) {
        match agrees(context, keys, place).await {
            Some(true) => return Ok(Ok(())),
            Some(false) => differing = Some(place.node),
            None => silent.push(place),
        }
    }
    match differing {
        Some(other) if silent.is_empty() || !rows.is_empty() => Ok(Err(RegistrationError {
            reason: format!(
                "wrong root key: node {own} has {}, which is not the key of node {other}; see \"Key errors\" in \
                 docs/encryption.md",
                keys.node_state().root_key
            ),
            is_removed: false,
        })),
        None if silent.is_empty() => Ok(Ok(())),
        _ => Err(silent),
    }
}

/// The catalogue's nodes, if its leader responds.
async fn registered<D: Disk, R: Runtime>(context: &ShardContext<D, R>) -> Option<Vec<NodeRow>> {
    read_node_rows(&context.call_leader(&mut None, &node_rows(true), Kind::Page).await?)
}

/// Whether this node has another node's root key. A plaintext node raises no objection.
async fn agrees<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    keys: &dyn KeyManager,
    place: ShardAddr,
) -> Option<bool> {
    let response = context.call_shard(place, &AskKeyProof {}).await?;
    match decode::<KeyProof>(&response).ok()?.wrapped.as_ref() {
        Some(proof) => keys.accepts(proof.to_string()).await,
        None => Some(true),
    }
}
