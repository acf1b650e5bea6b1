//! Key management requests from a node's other threads, served on its archive thread.

use crate::data_key::Stored;
use crate::keyring::Mode;
use crate::store::EncryptedStore;
use evenkeel_archive_format::limits::GETS_MAX;
use evenkeel_archive_format::names::backups;
use evenkeel_archive_format::plan::Archive;
use evenkeel_archive_format::{RebuildError, RebuildRequest, plan};
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::Backup;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_tasks::spawn_local;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

/// After this long, a status request gets the previous result.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const QUEUE_DEPTH_MAX: usize = 64;
const STOPPED: &str = "the node is stopping";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveKeyStatus {
    /// Whether new objects are encrypted, or will be once archiving starts.
    pub is_encrypted: bool,
    pub data_keys: usize,
    /// The ids of the root keys that wrap them.
    pub root_keys: Vec<String>,
    /// Whether older objects may be plaintext.
    pub has_plaintext: bool,
    /// The backups that depend on plaintext objects, as `NAME (ID)`.
    pub plaintext_backups: Vec<String>,
    /// Why the other fields may be out of date.
    pub failure: Option<String>,
}

enum Request {
    Status(oneshot::Sender<ArchiveKeyStatus>),
    Change(Change, oneshot::Sender<Result<(), String>>),
}

enum Change {
    Enable,
    Rotate,
    Rewrap,
}

/// A handle to the archive's keyring, for any thread and executor.
#[derive(Clone, Debug)]
pub struct ArchiveKeys(mpsc::Sender<Request>);

/// Serves the requests of [`ArchiveKeys`].
pub struct KeyWorker(mpsc::Receiver<Request>);

impl ArchiveKeys {
    pub fn channel() -> (ArchiveKeys, KeyWorker) {
        let (sender, receiver) = mpsc::channel(QUEUE_DEPTH_MAX);
        (ArchiveKeys(sender), KeyWorker(receiver))
    }

    /// Reads the state from the store, or returns the previous one after a second.
    pub async fn status(&self) -> ArchiveKeyStatus {
        self.call(Request::Status).await.unwrap_or_else(|| unknown(STOPPED))
    }

    /// Makes a plaintext archive encrypt new objects. All nodes and routers must have the root key. Idempotent.
    pub async fn enable(&self) -> Result<(), String> {
        self.change(Change::Enable).await
    }

    /// Adds a data key for new objects, if the archive is encrypted.
    pub async fn rotate(&self) -> Result<(), String> {
        self.change(Change::Rotate).await
    }

    /// Wraps all data keys with the current root key. Idempotent.
    pub async fn rewrap(&self) -> Result<(), String> {
        self.change(Change::Rewrap).await
    }

    async fn change(&self, change: Change) -> Result<(), String> {
        self.call(|reply| Request::Change(change, reply)).await.ok_or(STOPPED)?
    }

    async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.0.send(request(reply)).await.ok()?;
        response.await.ok()
    }
}

fn unknown(reason: &str) -> ArchiveKeyStatus {
    ArchiveKeyStatus { failure: Some(reason.to_owned()), ..ArchiveKeyStatus::default() }
}

impl KeyWorker {
    /// Runs in a tokio `LocalSet` until all handles are dropped. `store` is called for each request.
    pub async fn run<O: Objects>(mut self, store: impl Fn() -> EncryptedStore<O>) {
        let monitor = Rc::new(Monitor::new());
        while let Some(request) = self.0.recv().await {
            let store = store();
            let monitor = monitor.clone();
            spawn_local(async move {
                match request {
                    Request::Status(reply) => drop(reply.send(monitor.status(store).await)),
                    Request::Change(change, reply) => drop(reply.send(change.apply(&store).await)),
                }
            });
        }
    }
}

impl Change {
    async fn apply(
        self,
        EncryptedStore { inner, keyring }: &EncryptedStore<impl Objects>,
    ) -> Result<(), String> {
        keyring.root_key().ok_or("this node has no [encryption] section")?;
        let result = match self {
            Change::Enable => keyring.enable(inner).await,
            Change::Rotate => keyring.rotate(inner).await,
            Change::Rewrap => keyring.rewrap(inner).await,
        };
        result.map_err(|error| error.to_string())
    }
}

/// Keeps the status between requests.
pub(crate) struct Monitor {
    pub last: RefCell<ArchiveKeyStatus>,
    reading_keys: Mutex<()>,
    /// The backups found to be encrypted, which need no further check.
    encrypted_backups: Mutex<BTreeSet<String>>,
}

impl Monitor {
    pub fn new() -> Monitor {
        let last = unknown("the archive's keyring has not been read yet").into();
        Monitor { last, reading_keys: Mutex::default(), encrypted_backups: Mutex::default() }
    }

    async fn status(self: Rc<Self>, store: EncryptedStore<impl Objects>) -> ArchiveKeyStatus {
        if store.keyring.root_key().is_none() {
            return ArchiveKeyStatus::default();
        }
        let this = self.clone();
        // The task outlives the timeout, and its result serves the next request.
        let update = spawn_local(async move {
            if let Err(error) = this.update(&store).await {
                this.last.borrow_mut().failure = Some(error.to_string());
            }
        });
        let _ = timeout(STATUS_TIMEOUT, update).await;
        self.last.borrow().clone()
    }

    pub async fn update(&self, store: &EncryptedStore<impl Objects>) -> Result<(), ObjectError> {
        let Ok(reading) = timeout(STATUS_TIMEOUT, self.reading_keys.lock()).await else { return Ok(()) };
        let (mode, data_keys, root_keys) = store.keyring.scrub(&store.inner).await?;
        self.last.replace_with(|last| ArchiveKeyStatus {
            is_encrypted: mode != Mode::Plaintext,
            data_keys,
            root_keys: root_keys.into_iter().collect(),
            has_plaintext: mode == Mode::Plaintext || store.keyring.is_converting(),
            plaintext_backups: std::mem::take(&mut last.plaintext_backups),
            failure: None,
        });
        drop(reading);

        let Ok(mut encrypted) = timeout(STATUS_TIMEOUT, self.encrypted_backups.lock()).await else {
            return Ok(());
        };
        let listed = Archive::of(store).list(&backups(store.keyring.cluster), "").await?;
        let names: BTreeSet<String> = listed.into_iter().map(|object| object.name).collect_by_insert();
        encrypted.retain(|name| names.contains(name));
        let unchecked = &names - &encrypted;
        let mut plaintext = Vec::new();
        let results = at_most(GETS_MAX, unchecked.iter().map(|name| plaintext_backup(store, name))).await;
        for (name, result) in unchecked.into_iter().zip(results) {
            match result? {
                Some(label) => plaintext.push(label),
                None => drop(encrypted.insert(name)),
            }
        }
        self.last.borrow_mut().plaintext_backups = plaintext;
        Ok(())
    }
}

/// A backup's label, if restoring it reads plaintext. Damage is left to `archive verify`.
async fn plaintext_backup(
    store: &EncryptedStore<impl Objects>,
    name: &str,
) -> Result<Option<String>, ObjectError> {
    let Some((stored, record)) = store.read_if_present(name).await? else { return Ok(None) };
    let Ok(backup) = Backup::decode(&record) else { return Ok(None) };
    let label = format!("{} ({})", backup.name, backup.id);
    if stored == Stored::Plaintext {
        return Ok(Some(label));
    }
    let keyring = &store.keyring;
    for part in
        backup.parts.iter().filter(|part| keyring.is_converting() || part.source.cluster != keyring.cluster)
    {
        match plan(store, &RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref())).await {
            Ok(plan) if plan.reads_plaintext() => return Ok(Some(label)),
            Err(RebuildError::Store(error)) => return Err(error),
            _ => {}
        }
    }
    Ok(None)
}
