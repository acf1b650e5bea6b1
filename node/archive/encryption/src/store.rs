//! The store wrapper that encrypts content, and the checksums in names.

use crate::data_key::{DataKey, Stored};
use crate::key_object::KeyListing;
use crate::keyring::{Keyring, cluster_of};
use bytes::Bytes;
use evenkeel_archive_format::names::{
    DataKeyId, Folder, LogName, PartName, SnapshotName, split_key, table_folder, tables, with_key,
};
use evenkeel_archive_format::plan::Archive;
use evenkeel_host::{ObjectError, ObjectListing, Objects};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{ClusterId, TableId};
use std::borrow::Cow;
use std::sync::Arc;

/// An archive's store. It reads plaintext and encrypted objects, and writes what the keyring prescribes.
///
/// - A damaged object is returned as it is stored, so that the reader's own check finds it corrupt.
/// - Logs and manifests are listed with the suffix `.KEY`. Those that differ only from their checksums on are listed in
///   no particular order.
/// - Empty markers stay empty.
#[derive(Clone)]
pub struct EncryptedStore<O> {
    pub(crate) inner: O,
    pub(crate) keyring: Arc<Keyring>,
}

/// Whether a name contains checksums of entries, which would confirm a guess of their content.
pub(crate) fn has_checksums(name: &str) -> bool {
    Folder::of(name).is_some() && (LogName::parse(name).is_some() || SnapshotName::parse(name).is_some())
}

fn key_in(name: &str) -> Option<DataKeyId> {
    split_key(name).1.filter(|_| has_checksums(name))
}

impl<O: Objects> EncryptedStore<O> {
    /// Wraps a store. Nothing is sent.
    pub fn new(inner: O, keyring: Arc<Keyring>) -> EncryptedStore<O> {
        EncryptedStore { inner, keyring }
    }

    pub fn keyring(&self) -> &Arc<Keyring> {
        &self.keyring
    }

    /// Unwraps the data keys ahead of their use, if there is a root key.
    pub async fn load_keys(&self) -> Result<(), ObjectError> {
        if self.keyring.root_key().is_none() {
            return Ok(());
        }
        self.keyring.preload(&self.inner).await
    }

    /// Whether new objects are encrypted.
    pub async fn encrypts(&self) -> Result<bool, ObjectError> {
        Ok(self.keyring.write_key(&self.inner).await?.is_some())
    }

    /// Lets this cluster read what its store holds of another cluster's table, without the other's root key.
    pub async fn adopt_keys(
        &self,
        source: &Self,
        cluster: ClusterId,
        table: TableId,
    ) -> Result<(), ObjectError> {
        if cluster == self.keyring.cluster {
            return Ok(());
        }
        let listed = KeyListing::read(&self.inner, cluster).await?;
        let mut ids: SortedSet<_> = listed.keys.keys().map(|name| name.id).collect();
        // Objects that an earlier restore copied here are under the keys of its target.
        let objects = Archive::of(&self.inner).list(&table_folder(cluster, table), "").await?;
        ids.extend(objects.iter().filter_map(|object| key_in(&object.name)));
        if listed.keys.is_empty() && !ids.is_empty() {
            // A later timeline uses its cluster's keys, and a snapshot's parts may use one that no name shows.
            let owner = cluster_of(&self.inner, cluster).await?;
            ids.extend(KeyListing::read(&self.inner, owner).await?.keys.keys().map(|name| name.id));
        }
        for own in KeyListing::read(&self.inner, self.keyring.cluster).await?.keys.keys() {
            ids.remove(&own.id);
        }
        let mut keys = Vec::new();
        for id in ids {
            keys.push(source.keyring.key(&source.inner, id).await?);
        }
        if keys.is_empty() {
            return Ok(());
        }
        let reason = match self.keyring.adopt(&self.inner, keys).await {
            Ok(true) => return Ok(()),
            Ok(false) => {
                "the source is encrypted, but the target cluster is not; create it with --encrypt".to_owned()
            }
            Err(ObjectError::Key(reason)) => {
                format!(
                    "the target cluster has another root key; pass its node.toml as --target-config ({reason})"
                )
            }
            Err(error) => return Err(error),
        };
        Err(ObjectError::Key(reason))
    }

    async fn stored_name<'a>(&self, name: &'a str) -> Result<Cow<'a, str>, ObjectError> {
        let Some(id) = key_in(name) else { return Ok(name.into()) };
        Ok(self.keyring.key(&self.inner, id).await?.encrypt_name(name).into())
    }

    /// An object's content, and how it is stored.
    pub(crate) async fn read(&self, name: &str) -> Result<(Stored, Bytes), ObjectError> {
        let stored_name = self.stored_name(name).await?;
        let object = self.inner.get(&stored_name).await?;
        match Stored::of(&stored_name, &object)? {
            stored @ Stored::Encrypted(id) => {
                Ok((stored, self.keyring.key(&self.inner, id).await?.decrypt(&stored_name, object).await?))
            }
            Stored::Plaintext if key_in(name).is_some() => Ok((Stored::Damaged, Bytes::new())),
            stored => Ok((stored, object)),
        }
    }

    /// The same, with `None` if it does not exist.
    pub(crate) async fn read_if_present(&self, name: &str) -> Result<Option<(Stored, Bytes)>, ObjectError> {
        match self.read(name).await {
            Err(ObjectError::Absent(_)) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Stores an object under a key, whichever one its name has.
    pub(crate) async fn write(
        &self,
        key: &Arc<DataKey>,
        name: &str,
        content: Bytes,
    ) -> Result<(), ObjectError> {
        let name = if has_checksums(name) {
            key.encrypt_name(&with_key(split_key(name).0.to_owned(), Some(key.id)))
        } else {
            name.to_owned()
        };
        self.inner.put(&name, key.encrypt(&name, content).await?).await
    }

    /// Before a manifest is stored, encrypts those of its parts that predate encryption. The manifest's name then
    /// speaks for the whole snapshot.
    pub(crate) async fn encrypt_parts(&self, key: &Arc<DataKey>, name: &str) -> Result<(), ObjectError> {
        let Some(((folder, _), base)) = Folder::of(name).zip(SnapshotName::parse(name)) else {
            return Ok(());
        };
        let part = |number| PartName { slot: base.slot, writer: base.writer, number }.in_folder(folder);
        let Some((Stored::Plaintext, first)) = self.read_if_present(&part(0)).await? else { return Ok(()) };
        for name in (1..).map(part) {
            match self.read_if_present(&name).await? {
                Some((Stored::Plaintext, content)) => self.write(key, &name, content).await?,
                Some(_) => {}
                None => break,
            }
        }
        // Last, so that a retry finds the work unfinished.
        self.write(key, &part(0), first).await
    }
}

impl<O: Objects> Objects for EncryptedStore<O> {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        if content.is_empty() && !has_checksums(name) {
            // A gap or a parent link that preceded the keyring would make a new archive count as plaintext.
            if name.starts_with(&tables(self.keyring.cluster)) {
                self.encrypts().await?;
            }
            return self.inner.put(name, content).await;
        }
        let Some(key) = self.keyring.write_key(&self.inner).await? else {
            return self.inner.put(key_in(name).map_or(name, |_| split_key(name).0), content).await;
        };
        if self.keyring.is_converting() {
            Box::pin(self.encrypt_parts(&key, name)).await?;
        }
        Box::pin(self.write(&key, name, content)).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        Ok(Box::pin(self.read(name)).await?.1)
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        let mut listing = self.inner.list(folder, &self.stored_name(after).await?).await?;
        for object in &mut listing.objects {
            if let Some(id) = key_in(&object.name) {
                object.name = self.keyring.key(&self.inner, id).await?.decrypt_name(&object.name);
            }
        }
        Ok(listing)
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.inner.delete(&self.stored_name(name).await?).await
    }

    async fn delete_batch(&self, names: &[&str]) -> Result<(), ObjectError> {
        let mut stored = Vec::with_capacity(names.len());
        for name in names {
            stored.push(self.stored_name(name).await?);
        }
        self.inner.delete_batch(&stored.iter().map(|name| &**name).collect::<Vec<_>>()).await
    }
}
