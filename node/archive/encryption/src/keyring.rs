//! A process's view of the data keys in the store.
//!
//! Each key is an object of its own with a random id, and is never deleted. Processes that create or rotate the keyring
//! at the same time therefore only add keys, and need no conditional writes. A key is stored before its first use.

use crate::data_key::DataKey;
use crate::key_object::{COPIES, KeyListing, KeyName, folder, plaintext_marker};
use bytes::Bytes;
use evenkeel_archive_format::limits::GETS_MAX;
use evenkeel_archive_format::names::{DataKeyId, split_key, tables};
use evenkeel_archive_format::timelines::timelines_of;
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_keys::RootKey;
use evenkeel_model::ClusterId;
use evenkeel_model::cold::{SortedMap, SortedSet};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A writer lists the keyring first if its last listing is older than this.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The same without a root key, where the listing only keeps plaintext out of an encrypted archive.
const PLAINTEXT_REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// The data keys of a cluster's archive. All store handles of a process share it.
pub struct Keyring {
    pub(crate) cluster: ClusterId,
    root: Option<RootKey>,
    may_create: bool,
    /// Whether the root key is known to be the cluster's. No key is added before.
    is_confirmed: tokio::sync::watch::Sender<bool>,
    state: Mutex<State>,
    /// Held while keys are loaded or stored, so that concurrent requests share the work.
    update: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    keys: SortedMap<DataKeyId, (KeyName, Arc<DataKey>)>,
    has_plaintext: bool,
    /// Until then, writes need no listing.
    fresh_until: Option<Instant>,
}

/// How an archive stores new objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// It is empty; a first write with a root key makes it encrypted.
    Undecided,
    Plaintext,
    Encrypted,
}

/// The clusters that have an archive in a store, which must not be an [`EncryptedStore`](crate::EncryptedStore).
pub async fn clusters(store: &impl Objects) -> Result<Vec<ClusterId>, ObjectError> {
    let mut clusters = top_folders(store).await?;
    let mut later_timelines = SortedSet::new();
    for &cluster in clusters.iter().filter(|_| clusters.len() > 1) {
        later_timelines.extend(timelines_of(store, cluster).await?.into_iter().skip(1).map(|later| later.id));
    }
    clusters.retain(|id| !later_timelines.contains(id));
    Ok(clusters)
}

/// The cluster that has a timeline. Without a record of that, the id is taken for a cluster's.
pub(crate) async fn cluster_of(store: &impl Objects, timeline: ClusterId) -> Result<ClusterId, ObjectError> {
    for cluster in top_folders(store).await? {
        if timelines_of(store, cluster).await?.iter().any(|own| own.id == timeline) {
            return Ok(cluster);
        }
    }
    Ok(timeline)
}

/// The ids of all clusters and later timelines.
async fn top_folders(store: &impl Objects) -> Result<Vec<ClusterId>, ObjectError> {
    let mut clusters = Vec::new();
    let mut after = String::new();
    loop {
        let listed = store.list("", &after).await?;
        let Some(first) = listed.objects.first() else { return Ok(clusters) };
        let folder = first.name.split('/').next().unwrap_or_default();
        clusters.extend(folder.parse::<ClusterId>());
        // `~` sorts after every character in object names.
        after = format!("{folder}/~");
    }
}

impl Keyring {
    /// The keyring of a process that is configured with the cluster's root key, or with none.
    pub fn new(cluster: ClusterId, root: Option<RootKey>) -> Keyring {
        Keyring {
            cluster,
            root,
            may_create: true,
            is_confirmed: tokio::sync::watch::Sender::new(true),
            state: Mutex::default(),
            update: Default::default(),
        }
    }

    /// The same for a root key that may not be the cluster's, and so must not encrypt an empty archive.
    pub fn existing(cluster: ClusterId, root: Option<RootKey>) -> Keyring {
        Keyring { may_create: false, ..Keyring::new(cluster, root) }
    }

    /// Sets whether the root key is known to be the cluster's. Writes that need a new data key wait until it is.
    pub fn set_confirmed(&self, is_confirmed: bool) {
        self.is_confirmed.send_replace(is_confirmed);
    }

    pub fn root_key(&self) -> Option<&RootKey> {
        self.root.as_ref()
    }

    /// Whether new objects are encrypted while older ones may be plaintext, as of the last listing.
    pub fn is_converting(&self) -> bool {
        self.current().is_some() && self.state().has_plaintext
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn root(&self) -> Result<&RootKey, ObjectError> {
        let text = "the archive is encrypted, but no root key is configured; nodes and routers need an [encryption] \
                    section, and commands --root-key or --vault-address";
        self.root.as_ref().ok_or_else(|| ObjectError::Key(text.to_owned()))
    }

    fn current(&self) -> Option<(KeyName, Arc<DataKey>)> {
        let state = self.state();
        state.keys.values().filter(|(name, _)| name.sequence > 0).max_by_key(|(name, _)| *name).cloned()
    }

    fn cached(&self, id: DataKeyId) -> Option<Arc<DataKey>> {
        self.state().keys.get(&id).map(|(_, key)| key.clone())
    }

    /// The key that decrypts objects with this id. It may be another cluster's, during a restore.
    pub(crate) async fn key(&self, store: &impl Objects, id: DataKeyId) -> Result<Arc<DataKey>, ObjectError> {
        match self.cached(id) {
            Some(key) => Ok(key),
            None => Box::pin(self.find(store, id)).await,
        }
    }

    async fn find(&self, store: &impl Objects, id: DataKeyId) -> Result<Arc<DataKey>, ObjectError> {
        self.root()?;
        let _update = self.update.lock().await;
        let mut failure = None;
        let mut search = async |cluster| {
            if self.cached(id).is_none() {
                let listing = KeyListing::read(store, cluster).await?;
                if listing.keys.keys().any(|name| name.id == id) {
                    failure = failure.take().or(self.load(store, &listing).await.err());
                }
            }
            Ok::<_, ObjectError>(())
        };
        search(self.cluster).await?;
        let others = if self.cached(id).is_some() { Ok(Vec::new()) } else { clusters(store).await };
        for &cluster in others.iter().flatten().filter(|cluster| **cluster != self.cluster) {
            search(cluster).await?;
        }
        self.cached(id).ok_or_else(|| failure.or(others.err()).unwrap_or_else(|| self.missing(id)))
    }

    fn missing(&self, id: DataKeyId) -> ObjectError {
        ObjectError::Key(format!("data key {id} is missing from the store; restore {}", folder(self.cluster)))
    }

    /// Unwraps as many of the listed keys as it can, so that a later Vault outage blocks no request.
    async fn load(&self, store: &impl Objects, listing: &KeyListing) -> Result<(), ObjectError> {
        let load = async |name: KeyName| {
            let key = Arc::new(name.load(store, self.root()?).await?);
            let name = if name.cluster == self.cluster { name } else { self.adopted(name.id) };
            self.state().keys.insert(name.id, (name, key));
            Ok(())
        };
        let new = listing.keys.keys().rev().copied().filter(|name| self.cached(name.id).is_none());
        at_most(GETS_MAX, new.map(&load)).await.into_iter().collect()
    }

    fn adopted(&self, id: DataKeyId) -> KeyName {
        KeyName { cluster: self.cluster, sequence: 0, id }
    }

    /// The key for a new object; `None` if the archive is plaintext.
    pub(crate) async fn write_key(&self, store: &impl Objects) -> Result<Option<Arc<DataKey>>, ObjectError> {
        if !self.is_fresh() {
            Box::pin(self.prepare_writes(store)).await?;
        }
        Ok(self.current().map(|(_, key)| key))
    }

    fn is_fresh(&self) -> bool {
        self.state().fresh_until.is_some_and(|until| Instant::now() < until)
    }

    async fn prepare_writes(&self, store: &impl Objects) -> Result<(), ObjectError> {
        if self.root.is_none() {
            if KeyListing::read(store, self.cluster).await?.newest().is_some() {
                self.root()?;
            }
            self.state().fresh_until = Some(Instant::now() + PLAINTEXT_REFRESH_INTERVAL);
            return Ok(());
        }
        let _update = match self.update.try_lock() {
            Ok(update) => update,
            // Uploads do not queue behind a slow Vault.
            Err(_) if self.current().is_some() => return Ok(()),
            Err(_) => self.update.lock().await,
        };
        if self.is_fresh() {
            return Ok(());
        }
        match self.refresh(store).await?.0 {
            Mode::Undecided if self.may_create => self.add_key(store).await?,
            Mode::Undecided => return Ok(()),
            Mode::Plaintext | Mode::Encrypted => {}
        }
        self.state().fresh_until = Some(Instant::now() + REFRESH_INTERVAL);
        Ok(())
    }

    /// Loads new keys, and stores those that the keyring lacks. The inner result is a failure that leaves a usable key.
    async fn refresh(&self, store: &impl Objects) -> Result<(Mode, Result<(), ObjectError>), ObjectError> {
        let mut listing = KeyListing::read(store, self.cluster).await?;
        if listing.newest().is_none() && self.current().is_none() {
            let objects = store.list(&tables(self.cluster), "").await?.objects;
            // Another node may have stored a key, and then these objects.
            listing = KeyListing::read(store, self.cluster).await?;
            if listing.newest().is_none() {
                return match objects.iter().find_map(|object| split_key(&object.name).1) {
                    Some(id) => Err(self.missing(id)),
                    None if objects.is_empty() => Ok((Mode::Undecided, Ok(()))),
                    None => Ok((Mode::Plaintext, Ok(()))),
                };
            }
        }
        self.state().has_plaintext = listing.has_plaintext;
        let mut result = self.load(store, &listing).await;
        let Some((current, _)) = self.current() else {
            let newest = listing.newest().expect("there is a current or a listed key");
            return Err(result.err().unwrap_or_else(|| self.missing(newest.id)));
        };
        for (name, key) in self.all() {
            let copies = listing.keys.get(&name).copied().unwrap_or_default();
            if copies < COPIES.len() {
                match name.save(store, self.root()?, &key).await {
                    Err(error) if name == current && copies == 0 => return Err(error),
                    saved => result = result.and(saved),
                }
            }
        }
        Ok((Mode::Encrypted, result))
    }

    /// As [`Keyring::refresh`], but every key must be usable.
    async fn refresh_all(&self, store: &impl Objects) -> Result<Mode, ObjectError> {
        self.refresh(store).await.and_then(|(mode, result)| result.map(|()| mode))
    }

    fn all(&self) -> Vec<(KeyName, Arc<DataKey>)> {
        self.state().keys.values().cloned().collect()
    }

    async fn add_key(&self, store: &impl Objects) -> Result<(), ObjectError> {
        self.is_confirmed
            .subscribe()
            .wait_for(|is_confirmed| *is_confirmed)
            .await
            .expect("the sender is ours");
        let key = Arc::new(DataKey::random());
        let sequence = self.current().map_or(1, |(name, _)| name.sequence.saturating_add(1));
        let name = KeyName { cluster: self.cluster, sequence, id: key.id };
        name.save(store, self.root()?, &key).await?;
        self.state().keys.insert(key.id, (name, key));
        Ok(())
    }

    /// Unwraps the stored keys, and writes nothing.
    pub(crate) async fn preload(&self, store: &impl Objects) -> Result<(), ObjectError> {
        let _update = self.update.lock().await;
        self.load(store, &KeyListing::read(store, self.cluster).await?).await
    }

    /// Makes a plaintext archive encrypt new objects.
    pub(crate) async fn enable(&self, store: &impl Objects) -> Result<(), ObjectError> {
        let _update = self.update.lock().await;
        if self.refresh_all(store).await? == Mode::Plaintext {
            store.put(&plaintext_marker(self.cluster), Bytes::new()).await?;
            self.state().has_plaintext = true;
            self.add_key(store).await?;
        }
        Ok(())
    }

    /// Adds a key for new objects, if the archive is encrypted.
    pub(crate) async fn rotate(&self, store: &impl Objects) -> Result<(), ObjectError> {
        let _update = self.update.lock().await;
        if self.refresh_all(store).await? == Mode::Encrypted { self.add_key(store).await } else { Ok(()) }
    }

    /// Wraps every key with the current root key.
    pub(crate) async fn rewrap(&self, store: &impl Objects) -> Result<(), ObjectError> {
        let _update = self.update.lock().await;
        if self.refresh_all(store).await? == Mode::Encrypted {
            for (name, key) in self.all() {
                name.save(store, self.root()?, &key).await?;
            }
        }
        Ok(())
    }

    /// Stores another cluster's keys under this one's root key. Returns whether this cluster can have keys at all.
    pub(crate) async fn adopt(
        &self,
        store: &impl Objects,
        keys: Vec<Arc<DataKey>>,
    ) -> Result<bool, ObjectError> {
        self.write_key(store).await?;
        if self.root.is_none() {
            return Ok(false);
        }
        let _update = self.update.lock().await;
        for key in keys {
            self.state().keys.entry(key.id).or_insert((self.adopted(key.id), key));
        }
        Ok(self.refresh_all(store).await? != Mode::Plaintext)
    }

    /// Reads every copy and repairs damaged ones. Returns the number of keys, and the root keys that wrap them.
    pub(crate) async fn scrub(
        &self,
        store: &impl Objects,
    ) -> Result<(Mode, usize, BTreeSet<String>), ObjectError> {
        let _update = self.update.lock().await;
        let mode = self.refresh_all(store).await?;
        let keys = if mode == Mode::Encrypted { self.all() } else { Vec::new() };
        let scrub = async |(name, key): &(KeyName, Arc<DataKey>)| {
            let copies = name.read(store).await?;
            if copies.len() == COPIES.len() {
                return Ok(copies);
            }
            name.save(store, self.root()?, key).await?;
            name.read(store).await
        };
        let mut root_keys = BTreeSet::new();
        for copies in at_most(GETS_MAX, keys.iter().map(&scrub)).await {
            root_keys.extend(copies?.into_iter().map(|copy| copy.root_key));
        }
        Ok((mode, keys.len(), root_keys))
    }
}
