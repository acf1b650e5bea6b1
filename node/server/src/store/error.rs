//! Why a node cannot start with its drives.

use evenkeel_keys::KeyError;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error("{path}: {reason}")]
    Malformed { path: PathBuf, reason: String },
    #[error(
        "{0}. If this drive has failed, remove it from node.data: its shards are then rebuilt from other nodes"
    )]
    Unreadable(Box<StoreError>),
    #[error(
        "cannot copy {from} to {to}: {source}. The original is intact; fix the new drive, or remove it from node.data"
    )]
    Copy { from: PathBuf, to: PathBuf, source: io::Error },
    #[error(
        "{data} was written by a later version of Evenkeel, in format {format}, which this one cannot read; nothing was \
         changed: start the later version"
    )]
    TooNew { data: PathBuf, format: toml::Value },
    #[error(
        "{data} contains shards but no store.toml; restore the file, or give the node a fresh id and an empty directory"
    )]
    Unnamed { data: PathBuf },
    #[error("{path} is in use by another process; stop the node before you change its drives or shards")]
    InUse { path: PathBuf },
    #[error("{one} and {other} are the same drive, or one is a copy; remove one from node.data")]
    Duplicate { one: PathBuf, other: PathBuf },
    #[error("{data} belongs to {found}, but this is {expected}; check the mounts and node.data")]
    Foreign { data: PathBuf, found: String, expected: String },
    #[error(
        "{one} and {other} belong to different nodes, or were used separately; check the mounts, and remove the wrong \
         one from node.data"
    )]
    Mixed { one: PathBuf, other: PathBuf },
    #[error(
        "{data} is out of date: this drive was removed from the node, and its shards were recreated. Remove it from \
         node.data, or empty it to add it as a new drive"
    )]
    Retired { data: PathBuf },
    #[error(
        "the drive that was at {was}, with shards {shards:?}, is missing, and {data} has no node data; nothing was \
         changed. If the drive is not mounted, mount it. If it has failed, remove {data} from node.data, or mount a new \
         drive there and run `touch {data}/replaced`: the shards are then rebuilt from other nodes"
    )]
    Missing { was: PathBuf, shards: Vec<usize>, data: PathBuf },
    #[error(
        "{data} still holds shards {shards:?}, but is not in node.data; add it again. To shrink a node, replace it. If \
         the drive is failing, unmount it or rename the directory: its shards are then rebuilt from other nodes"
    )]
    Unlisted { data: PathBuf, shards: Vec<usize> },
    #[error(
        "{data} lacks the directory shard-{shard:04}; restore it, or run `touch {data}/replaced` to rebuild the shard \
         from other nodes"
    )]
    MissingShard { data: PathBuf, shard: usize },
    #[error("{directory} does not belong on this drive; move it back, or out of the data directory")]
    Stray { directory: PathBuf },
    /// Loading a configuration adopts the stored count, so the drives have changed since.
    #[error(
        "the node holds {found} shards, but had {configured} when its configuration was read; start it again"
    )]
    Shrunk { found: usize, configured: usize },
    #[error("shard {shard} has been recreated too often; replace the node")]
    Exhausted { shard: usize },
    #[error("cannot open {data}: {source}. Nothing was changed")]
    Key { data: PathBuf, source: KeyError },
    #[error(
        "the root key {key} is on the same disk as {data}, so that disk would be readable if it were stolen; nothing was \
         changed. Keep the key in Vault or on another disk, or accept that with node.allow_key_on_data_disk = true: see \
         docs/encryption.md#a-key-file"
    )]
    KeyOnDataDisk { key: PathBuf, data: PathBuf },
    #[error(transparent)]
    SaveKeyring(KeyError),
    #[error(
        "{data} is encrypted, but no root key is given; nothing was changed. A node needs its [encryption] section, \
         and a command --root-key or --vault-address"
    )]
    NoRootKey { data: PathBuf },
    #[error(
        "{data} is encrypted, but its keyring is missing; nothing was changed. Restore keyring-a or keyring-b, or \
         replace the node"
    )]
    NoKeyring { data: PathBuf },
    #[error(
        "{data} holds plaintext data, which cannot be encrypted in place; nothing was changed. Remove [encryption], or \
         replace the node with one on an empty disk: see docs/encryption.md"
    )]
    Plaintext { data: PathBuf },
}

/// Adds the path to an OS error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> StoreError {
    |source| StoreError::File { path: path.to_owned(), source }
}
