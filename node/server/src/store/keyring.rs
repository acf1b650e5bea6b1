//! Finds and unwraps the keyring on a node's drives. Writes nothing.

use super::error::StoreError;
use super::label::Label;
use super::plan::{Desired, Plan};
use crate::encryption::data_keys;
use evenkeel_keys::{Keyring, RootKey};
use evenkeel_storage::DataKeys;
use evenkeel_wire::message::is_encrypted_store;
use std::path::PathBuf;

impl Plan {
    /// The keyring of an encrypted node; a new one if it has no shards yet.
    pub(super) fn keyring(&self, wanted: &Desired<'_>) -> Result<Option<Keyring>, StoreError> {
        let data = wanted.paths[0].clone();
        match (load(wanted.paths, self.store, wanted.root.as_ref()), &wanted.root) {
            (Ok(None), Some(_)) => Err(StoreError::Plaintext { data }),
            (Err(StoreError::NoKeyring { .. }), Some(root)) if self.current.shards.is_empty() => {
                Keyring::new(root, self.store).map(Some).map_err(|source| StoreError::Key { data, source })
            }
            (loaded, _) => loaded,
        }
    }
}

/// The data keys for the first of these drives, if it is encrypted. The others may hold copies of its keyring.
///
/// # Errors
/// The root key is missing or wrong, or the keyring is lost.
pub fn read_keys(drives: &[PathBuf], root: Option<&RootKey>) -> Result<Option<DataKeys>, StoreError> {
    let keyring = match (Label::read(&drives[0]), root) {
        (Ok(Some(label)), _) if !label.layout.shards.is_empty() => load(drives, label.store, root)?,
        // Offline commands also read a drive whose label is lost.
        (_, Some(root)) => Keyring::load(root, &drives[..1], None)
            .map_err(|source| StoreError::Key { data: drives[0].clone(), source })?,
        (_, None) => None,
    };
    Ok(keyring.map(|keyring| DataKeys::new(data_keys(&keyring))))
}

fn load(drives: &[PathBuf], store: u128, root: Option<&RootKey>) -> Result<Option<Keyring>, StoreError> {
    if !is_encrypted_store(store) {
        return Ok(None);
    }
    let data = drives[0].clone();
    match root.map(|root| Keyring::load(root, drives, Some(store))) {
        None => Err(StoreError::NoRootKey { data }),
        Some(Err(source)) => Err(StoreError::Key { data, source }),
        Some(Ok(None)) => Err(StoreError::NoKeyring { data }),
        Some(Ok(keyring)) => Ok(keyring),
    }
}
