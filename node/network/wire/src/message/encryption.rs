//! The state and the rotation of encryption keys. No message carries a key.

use evenkeel_model::NodeId;
use rkyv::{Archive, Deserialize, Serialize};

/// A table's security row with the key that its SSESpecification names.
pub const SSE_ROW: &str = "sse";

/// The upper half of an encrypted node's store id.
const ENCRYPTED_STORE: u128 = u64::from_be_bytes(*b"ENCRYPTD") as u128;

/// The store id of a new encrypted node. A node is encrypted from its formatting on or never, so its id records that
/// for its drives, the catalogue and the cluster map.
pub fn encrypted_store_id(random: u64) -> u128 {
    ENCRYPTED_STORE << 64 | u128::from(random)
}

/// Whether a store id is that of an encrypted node.
pub fn is_encrypted_store(id: u128) -> bool {
    id >> 64 == ENCRYPTED_STORE
}

/// Requests an [`EncryptionState`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskEncryption {
    /// Whether to describe the cluster and its archive, which only the catalogue leader can.
    pub is_cluster_wide: bool,
}

/// Asks a node for a [`KeyProof`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskKeyProof {}

/// A public constant, wrapped with a node's root key. Only a node with that key can unwrap it.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct KeyProof {
    /// Its text form; `None` if the node is not encrypted.
    pub wrapped: Option<String>,
}

/// Changes keys. Returns the node's [`EncryptionState`] once the change is durable.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKeys {
    /// Wraps the node's data keys with the current root key.
    RewrapNode,
    /// Wraps the archive's data keys with the current root key.
    RewrapArchive,
    /// Gives the node a new data key.
    RotateNode,
    /// Gives the archive a new data key.
    RotateArchive,
}

/// The keys of a node, and on request the state of its cluster.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct EncryptionState {
    /// The responding node's keys, if it is encrypted.
    pub node: Option<NodeKeyState>,
    /// The ids of the cluster's nodes, and whether each is encrypted.
    pub members: Vec<(u32, bool)>,
    /// The archive's keys, if the responding node is encrypted and has an archive.
    pub archive: Option<ArchiveKeyState>,
}

/// A node's keyring.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeKeyState {
    /// The id of the root key that wraps it.
    pub root_key: String,
    /// The ids of its data keys. The last encrypts new writes.
    pub data_keys: Vec<u32>,
    /// Why it could not be saved, or would not open at a restart.
    pub failure: Option<String>,
}

/// The archive's keyring.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveKeyState {
    /// Whether new objects are encrypted.
    pub is_encrypted: bool,
    /// The ids of the root keys that wrap its data keys.
    pub root_keys: Vec<String>,
    pub data_key_count: u32,
    /// Whether older objects may be in plaintext.
    pub has_plaintext: bool,
    /// The backups that are in plaintext.
    pub plaintext_backups: Vec<String>,
    /// Why this may be out of date.
    pub failure: Option<String>,
}

impl EncryptionState {
    /// The nodes that are, or are not, encrypted.
    pub fn nodes(&self, is_encrypted: bool) -> Vec<NodeId> {
        self.members.iter().filter(|member| member.1 == is_encrypted).map(|member| NodeId(member.0)).collect()
    }

    /// Whether all nodes and the archive encrypt what they write.
    pub fn is_complete(&self) -> bool {
        self.node.is_some()
            && self.nodes(false).is_empty()
            && self.archive.as_ref().is_none_or(|archive| archive.is_encrypted)
    }
}

evenkeel_model::from_archived!(ArchivedChangeKeys as ChangeKeys, ArchivedEncryptionState as EncryptionState);
