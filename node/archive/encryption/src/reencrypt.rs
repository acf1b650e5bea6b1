//! Rewrites an archive under its current data key, while the cluster uses it.
//!
//! Logs and manifests get new names. A listing could miss both names of an object that is renamed in one step, so one
//! pass copies them, and a second deletes each original after reading its copy. Other objects are replaced in place.

use crate::data_key::{DataKey, Stored};
use crate::key_object::{folder, plaintext_marker};
use crate::store::{EncryptedStore, has_checksums};
use evenkeel_archive_format::limits::GETS_MAX;
use evenkeel_archive_format::names::{split_key, with_key};
use evenkeel_archive_format::timelines::timelines_of;
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reencrypted {
    /// Objects rewritten.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// The objects that are too damaged to decrypt, and were left as they are.
    pub damaged: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Copy,
    Delete,
}

#[derive(PartialEq, Eq)]
enum Outcome {
    Unchanged,
    Rewritten,
    Damaged,
}

impl<O: Objects> EncryptedStore<O> {
    /// Rewrites every object that is plaintext or under an older key. It can be interrupted and repeated. `pause`
    /// precedes each pass, for writers to learn the current key and for listings to end.
    pub async fn reencrypt(
        &self,
        pause: Duration,
        progress: impl Fn(&Reencrypted),
    ) -> Result<Reencrypted, ObjectError> {
        self.load_keys().await?;
        self.required_key().await?;
        let cluster = self.keyring.cluster;
        let mut done = Reencrypted::default();
        for pass in [Pass::Copy, Pass::Delete] {
            tokio::time::sleep(pause).await;
            let timelines = timelines_of(&self.inner, cluster).await?;
            let mut open: Vec<_> = timelines.iter().map(|timeline| (timeline.id, String::new())).collect();
            while let Some((timeline, after)) = open.pop() {
                let mut page = self.list(&format!("{timeline}/"), &after).await?;
                open.extend(
                    page.objects.last().filter(|_| page.more).map(|last| (timeline, last.name.clone())),
                );
                page.objects.retain(|object| object.bytes > 0 && !object.name.starts_with(&folder(cluster)));
                let outcomes =
                    at_most(GETS_MAX, page.objects.iter().map(|object| self.visit(&object.name, pass))).await;
                for (ObjectInfo { name, bytes, .. }, outcome) in page.objects.into_iter().zip(outcomes) {
                    match outcome? {
                        Outcome::Unchanged => {}
                        Outcome::Rewritten => {
                            (done.objects, done.bytes) = (done.objects + 1, done.bytes + bytes)
                        }
                        Outcome::Damaged => drop(done.damaged.insert(name)),
                    }
                }
                progress(&done);
            }
        }
        self.inner.delete(&plaintext_marker(cluster)).await?;
        Ok(done)
    }

    async fn required_key(&self) -> Result<Arc<DataKey>, ObjectError> {
        let text = "this archive is not encrypted yet; convert all nodes first, see docs/encryption.md";
        self.keyring.write_key(&self.inner).await?.ok_or_else(|| ObjectError::Key(text.to_owned()))
    }

    async fn visit(&self, name: &str, pass: Pass) -> Result<Outcome, ObjectError> {
        let key = self.required_key().await?;
        if !has_checksums(name) {
            return if pass == Pass::Copy { self.rewrite(&key, name).await } else { Ok(Outcome::Unchanged) };
        }
        let copy = with_key(split_key(name).0.to_owned(), Some(key.id));
        if copy == name {
            return Ok(Outcome::Unchanged);
        }
        let outcome = match self.read_if_present(&copy).await? {
            Some((Stored::Encrypted(_), _)) => Outcome::Unchanged,
            _ => self.rewrite(&key, name).await?,
        };
        if pass == Pass::Delete && outcome != Outcome::Damaged {
            self.delete(name).await?;
        }
        Ok(outcome)
    }

    async fn rewrite(&self, key: &Arc<DataKey>, name: &str) -> Result<Outcome, ObjectError> {
        match self.read_if_present(name).await? {
            Some((Stored::Damaged, _)) => Ok(Outcome::Damaged),
            Some((stored, content)) if stored != Stored::Encrypted(key.id) => {
                self.encrypt_parts(key, name).await?;
                self.write(key, name, content).await.map(|()| Outcome::Rewritten)
            }
            _ => Ok(Outcome::Unchanged),
        }
    }
}
