//! Encryption of archive objects and of the temporary files that rebuilds write.
//!
//! [`EncryptedStore`] wraps an object store, so writers and readers of the archive see only plaintext. Its data keys are
//! in the same store, wrapped by the root key ([`Keyring`]). A wrong or missing key is always
//! [`ObjectError::Key`](evenkeel_host::ObjectError::Key), never a missing or corrupt object.
//!
//! Everything but [`ArchiveKeys`] needs a tokio runtime. `docs/internals/archive.md#format` has the formats.

mod admin;
mod data_key;
mod key_object;
mod keyring;
mod reencrypt;
mod scratch;
mod store;
#[cfg(test)]
mod tests;

pub use admin::{ArchiveKeyStatus, ArchiveKeys, KeyWorker};
pub use keyring::{Keyring, REFRESH_INTERVAL, clusters};
pub use reencrypt::Reencrypted;
pub use scratch::ScratchStore;
pub use store::EncryptedStore;
