//! The service's interface to a node's encryption keys.

use evenkeel_wire::message::{ArchiveKeyState, ChangeKeys, NodeKeyState};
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
