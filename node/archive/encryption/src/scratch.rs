//! Temporary files under a key that exists only in memory, so that those left by a crash are unreadable.

use crate::data_key::{DataKey, Stored};
use crate::keyring::Keyring;
use bytes::Bytes;
use evenkeel_host::{ObjectError, ObjectListing, Objects};
use std::sync::Arc;

/// The store for the sorted runs of rebuilds.
#[derive(Clone)]
pub struct ScratchStore<O> {
    inner: O,
    key: Option<Arc<DataKey>>,
}

impl<O> ScratchStore<O> {
    /// Wraps a store. It encrypts if the keyring has a root key, even while the archive is plaintext.
    pub fn new(inner: O, keyring: &Keyring) -> ScratchStore<O> {
        ScratchStore { inner, key: keyring.root_key().map(|_| Arc::new(DataKey::random())) }
    }
}

impl<O: Objects> Objects for ScratchStore<O> {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        let object = match &self.key {
            Some(key) => key.encrypt(name, content).await?,
            None => content,
        };
        self.inner.put(name, object).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        let object = self.inner.get(name).await?;
        let Some(key) = &self.key else { return Ok(object) };
        if Stored::of(name, &object) != Ok(Stored::Encrypted(key.id)) {
            return Err(ObjectError::Refused(format!("temporary file {name} is corrupt")));
        }
        key.decrypt(name, object).await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        self.inner.list(folder, after).await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.inner.delete(name).await
    }
}
