//! Why a key cannot be used.

use evenkeel_trust::plain_http::PlainHttpError;
use std::io;
use std::path::{Path, PathBuf};

/// Why a key cannot be read, wrapped, unwrapped or stored. No message contains key material.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("{key}: {reason}")]
    Setting { key: &'static str, reason: &'static str },
    #[error("cannot {action} {path}: {source}")]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "{path} is not a root key file: each line must be 32 bytes in hexadecimal or base64. Restore the file, or \
         create one for a new cluster with `evenkeel encryption new-key`"
    )]
    Malformed { path: PathBuf },
    #[error("wrong root key: the data is encrypted with root key {needed}, but {found}; provide that key")]
    WrongKey { needed: String, found: String },
    #[error("a wrapped key is damaged")]
    Damaged,
    #[error(
        "every copy of the keyring is damaged, such as {path}, so this node's data cannot be decrypted; replace the node"
    )]
    DamagedKeyring { path: PathBuf },
    #[error("{path} is newer than the keyring that this process has loaded; restart the node")]
    NewerKeyring { path: PathBuf },
    #[error("{path} was written by a later version of Evenkeel; start the later version")]
    TooNew { path: PathBuf },
    #[error(
        "the root key is unavailable: Vault at {url}: {reason}; check that Vault is running and unsealed"
    )]
    VaultUnavailable { url: String, reason: String },
    #[error("Vault rejected {url}: {reason}; check the transit mount, its key, the token and its policy")]
    VaultRejected { url: String, reason: String },
    #[error(transparent)]
    PlainHttp(PlainHttpError),
}

impl KeyError {
    /// Whether a retry may succeed without a change to the configuration.
    pub fn is_transient(&self) -> bool {
        matches!(self, KeyError::VaultUnavailable { .. })
    }
}

/// Adds the action and the path to an OS error.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl Fn(io::Error) -> KeyError {
    move |source| KeyError::File { action, path: path.to_owned(), source }
}
