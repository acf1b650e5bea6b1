//! Requests about encryption keys, which the node's [`KeyManager`] serves.

use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::response::{Rejection, Response, reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{AskEncryption, ChangeKeys, EncryptionState, KeyProof};
use evenkeel_wire::{Cause, Frame, decode};

pub(super) async fn encryption_state<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    frame: &Frame,
) -> Response {
    let mut state = EncryptionState::default();
    let keys = host.context.node.keys.as_ref();
    if decode::<AskEncryption>(frame)?.is_cluster_wide {
        state.members = host.get()?.node_encryption().await?;
        if let Some(keys) = keys {
            state.archive = keys.archive_state().await;
        }
    }
    state.node = keys.map(|keys| keys.node_state());
    Ok(reply(&frame.header, &state))
}

pub(super) async fn key_proof<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let wrapped = match &context.node.keys {
        Some(keys) => Some(keys.proof().await.map_err(|reason| Rejection::new(Cause::Overloaded, reason))?),
        None => None,
    };
    Ok(reply(&frame.header, &KeyProof { wrapped }))
}

pub(super) async fn change_keys<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let change = decode::<ChangeKeys>(frame)?.into();
    let Some(keys) = &context.node.keys else {
        return Err(Rejection::new(Cause::Invalid, "the node is not encrypted"));
    };
    keys.change(change).await.map_err(|reason| Rejection::new(Cause::Failed, reason))?;
    Ok(reply(&frame.header, &EncryptionState { node: Some(keys.node_state()), ..Default::default() }))
}
