//! How a node comes to trust an object store.
//!
//! A node writes only to a store that has the cluster's marker. Once it has seen the marker at the configured URL it is
//! *attached*: it records that in its data directory, and never creates a marker there again. Until then it creates one
//! only in an archive that an earlier release wrote, or as the catalogue's leader while no other member is attached.

use bytes::Bytes;
use evenkeel_archive::names;
use evenkeel_host::{ObjectError, Objects, Runtime};
use evenkeel_model::ClusterId;
use evenkeel_wire::message::ArchiveState;
use evenkeel_wire::phrase::{UNATTACHED, is_unattached};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Pause between attempts to attach.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a node archives, and whether it is attached. Shared by its cores and the archive thread.
pub struct Attachment {
    cluster: ClusterId,
    /// Archiving starts with the first backup or recovery window.
    is_on_demand: bool,
    persist: Box<dyn Fn() -> Result<(), String> + Send + Sync>,
    is_on: AtomicBool,
    /// Why the node is not attached.
    failure: Mutex<Option<String>>,
    may_create: Notify,
}

/// Whether the node that reports this state uses a store already.
pub fn uses_store(state: &ArchiveState) -> bool {
    state.is_on && !is_unattached(state)
}

async fn exists(store: &impl Objects, name: &str) -> Result<bool, ObjectError> {
    match store.get(name).await {
        Err(ObjectError::Absent(_)) => Ok(false),
        result => result.map(|_| true),
    }
}

impl Attachment {
    /// The state at a node's start. `persist` durably records that the node is attached, and `is_attached` is whether it
    /// has ever succeeded for this store.
    pub fn new(
        cluster: ClusterId,
        is_on_demand: bool,
        is_attached: bool,
        persist: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Attachment {
        let failure = Mutex::new((!is_attached).then(|| UNATTACHED.to_owned()));
        let is_on = (!is_on_demand || is_attached).into();
        let persist = Box::new(persist);
        Attachment { cluster, is_on_demand, persist, is_on, failure, may_create: Notify::new() }
    }

    /// Makes the node archive its logs.
    pub fn turn_on(&self) {
        self.is_on.store(true, Ordering::Relaxed);
    }

    /// Whether the node archives its logs.
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Why the node is not attached; `None` once it is.
    pub fn failure(&self) -> Option<String> {
        self.lock().clone()
    }

    /// Whether the node depends on the catalogue's leader to create the marker.
    pub fn awaits_leader(&self) -> bool {
        !self.is_on_demand && self.lock().is_some()
    }

    /// Lets the next attempt create the marker in an empty store.
    pub fn allow_creation(&self) {
        self.may_create.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.failure.lock().expect("no holder of this lock can panic")
    }

    /// Polls the unguarded store until the node is attached.
    pub async fn run(&self, store: impl Objects, runtime: impl Runtime) {
        let mut may_create = false;
        while self.failure().is_some() {
            let Err(reason) = self.attach(&store, may_create).await else {
                *self.lock() = None;
                return self.turn_on();
            };
            *self.lock() = Some(format!("{UNATTACHED}: {reason}"));
            may_create = runtime.within(POLL_INTERVAL, self.may_create.notified()).await.is_some();
        }
    }

    /// Makes one attempt to attach.
    ///
    /// # Errors
    /// Why it failed.
    pub async fn attach(&self, store: &impl Objects, may_create: bool) -> Result<(), String> {
        if !self.find_marker(store, may_create).await.map_err(|error| error.to_string())? {
            return Err("mount the archive, or correct archive.url".to_owned());
        }
        (self.persist)()
    }

    /// Whether the store has the marker, after creating it if that is safe.
    async fn find_marker(&self, store: &impl Objects, may_create: bool) -> Result<bool, ObjectError> {
        let marker = names::marker(self.cluster);
        if exists(store, &marker).await? {
            return Ok(true);
        }
        let is_archive = if may_create {
            true
        } else if self.is_on_demand {
            exists(store, &names::switch(self.cluster)).await?
        } else {
            !store.list(&names::tables(self.cluster), "").await?.objects.is_empty()
        };
        if is_archive {
            store.put(&marker, Bytes::new()).await?;
        }
        Ok(is_archive)
    }
}
