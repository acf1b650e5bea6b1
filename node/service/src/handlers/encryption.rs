//! Requests about encryption keys, which the node's [`KeyManager`] serves.

use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{
    ArchiveKeyState, AskEncryption, ChangeKeys, EncryptionState, KeyProof, NodeKeyState,
};
use evenkeel_wire::{Frame, RefusalCode, decode};
use std::pin::Pin;

/// The result of work that a [`KeyManager`] does on another thread.
pub type KeyFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The keys of an encrypted node. No method blocks.
pub trait KeyManager: Send + Sync {
    /// The node's keyring.
    fn node_state(&self) -> NodeKeyState;

    /// The archive's keyring, if the node has an archive.
    fn archive_state(&self) -> KeyFuture<'_, Option<ArchiveKeyState>>;

    /// Makes a change durable.
    fn change(&self, change: ChangeKeys) -> KeyFuture<'_, Result<(), String>>;

    /// Wraps a public constant with the root key.
    fn proof(&self) -> KeyFuture<'_, Result<String, String>>;

    /// Whether the root key unwraps another node's proof; `None` while the key is unavailable.
    fn accepts(&self, proof: String) -> KeyFuture<'_, Option<bool>>;

    /// Reports that the cluster has accepted the node, which may create the archive's keys from now on.
    fn confirm(&self);
}

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn encryption_state(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let (mut state, keys) = (EncryptionState::default(), self.node.keys.as_ref());
        if decode::<AskEncryption>(frame).map_err(malformed)?.is_cluster_wide {
            state.members = self.control()?.node_encryption().await?;
            if let Some(keys) = keys {
                state.archive = keys.archive_state().await;
            }
        }
        state.node = keys.map(|keys| keys.node_state());
        Ok(reply(&frame.header, &state))
    }

    pub(super) async fn key_proof(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let wrapped = match &self.node.keys {
            Some(keys) => {
                Some(keys.proof().await.map_err(|reason| Rejection::new(RefusalCode::Overloaded, reason))?)
            }
            None => None,
        };
        Ok(reply(&frame.header, &KeyProof { wrapped }))
    }

    pub(super) async fn change_keys(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let change = decode::<ChangeKeys>(frame).map_err(malformed)?.into();
        let Some(keys) = &self.node.keys else {
            return Err(Rejection::new(RefusalCode::Invalid, "the node is not encrypted"));
        };
        keys.change(change).await.map_err(|reason| Rejection::new(RefusalCode::Failed, reason))?;
        Ok(reply(&frame.header, &EncryptionState { node: Some(keys.node_state()), ..Default::default() }))
    }
}
