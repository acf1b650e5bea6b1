//! How a node comes to trust an object store.
//!
//! A node writes only to a store that has the cluster's marker. Once it has seen the marker at the configured URL it is
//! *attached*: it records that in its data directory, and never creates a marker there again. Until then it creates one
//! only in an archive that an earlier release wrote, or as the catalogue's leader while no other member is attached.

use crate::config::{ArchiveSection, When};
use bytes::Bytes;
use evenkeel_archive::names;
use evenkeel_driver::write_file;
use evenkeel_host::{ObjectError, Objects, Runtime};
use evenkeel_model::ClusterId;
use evenkeel_wire::message::ArchiveState;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// In the data directory: where the marker was seen.
const FILE: &str = "archive-marker";
/// Begins the failure that a node reports until it is attached. Other nodes match on it, so it must not change.
const UNATTACHED: &str = "the archive's marker has not been found yet";
/// Pause between attempts to attach.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a node archives, and whether it is attached. Shared by its cores and the archive thread.
pub struct Attachment {
    cluster: ClusterId,
    when: When,
    file: PathBuf,
    /// The content of the file when attached.
    location: String,
    is_on: AtomicBool,
    /// Why the node is not attached.
    failure: Mutex<Option<String>>,
    may_create: Notify,
}

/// Whether the node that reports this state uses a store already.
pub fn uses_store(state: &ArchiveState) -> bool {
    state.is_on && !state.failure.as_ref().is_some_and(|failure| failure.starts_with(UNATTACHED))
}

async fn exists(store: &impl Objects, name: &str) -> Result<bool, ObjectError> {
    match store.get(name).await {
        Err(ObjectError::Absent(_)) => Ok(false),
        result => result.map(|_| true),
    }
}

impl Attachment {
    /// Reads the node's state from its data directory.
    pub fn load(data: &Path, cluster: ClusterId, section: &ArchiveSection) -> Attachment {
        let (file, url) = (data.join(FILE), section.url.trim_end_matches('/'));
        let location = format!("{url}/{}\n", names::marker(cluster));
        let is_attached = std::fs::read_to_string(&file).is_ok_and(|text| text == location);
        // Checked before the cores start: with archiving off, they release their logs.
        let has_switch = |directory: &str| Path::new(directory).join(names::switch(cluster)).exists();
        let is_on = section.when == When::Always
            || is_attached
            || url.strip_prefix("file://").is_some_and(has_switch);
        let failure = Mutex::new((!is_attached).then(|| UNATTACHED.to_owned()));
        let (when, is_on) = (section.when, is_on.into());
        Attachment { cluster, when, file, location, is_on, failure, may_create: Notify::new() }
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
        self.when == When::Always && self.lock().is_some()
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
                return self.is_on.store(true, Ordering::Relaxed);
            };
            *self.lock() = Some(format!("{UNATTACHED}: {reason}"));
            may_create = runtime.within(POLL_INTERVAL, self.may_create.notified()).await.is_some();
        }
    }

    async fn attach(&self, store: &impl Objects, may_create: bool) -> Result<(), String> {
        if !self.find_marker(store, may_create).await.map_err(|error| error.to_string())? {
            return Err("mount the archive, or correct archive.url".to_owned());
        }
        let written = write_file(&self.file, self.location.as_bytes(), 0o644);
        written.map_err(|error| format!("{}: {error}", self.file.display()))
    }

    /// Whether the store has the marker, after creating it if that is safe.
    async fn find_marker(&self, store: &impl Objects, may_create: bool) -> Result<bool, ObjectError> {
        let marker = names::marker(self.cluster);
        if exists(store, &marker).await? {
            return Ok(true);
        }
        let is_archive = match self.when {
            When::Asked => exists(store, &names::switch(self.cluster)).await?,
            When::Always => {
                may_create || !store.list(&names::tables(self.cluster), "").await?.objects.is_empty()
            }
        };
        if is_archive {
            store.put(&marker, Bytes::new()).await?;
        }
        Ok(is_archive)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_objects::Store;

    const CLUSTER: ClusterId = ClusterId(7);

    #[tokio::test]
    async fn a_marker_is_created_only_in_an_existing_archive_or_by_the_leader() {
        let (switch, log) = (names::switch(CLUSTER), format!("{}log", names::tables(CLUSTER)));
        for (when, object, may_create, attaches) in [
            (When::Always, "other", false, false),
            (When::Always, &switch, false, false),
            (When::Always, &names::marker(ClusterId(8)), false, false),
            (When::Always, &names::marker(CLUSTER), false, true),
            (When::Always, &log, false, true),
            (When::Always, "other", true, true),
            (When::Asked, "other", false, false),
            (When::Asked, &switch, false, true),
        ] {
            let data = tempfile::tempdir().unwrap();
            let path = data.path().join("store");
            let store = Store::directory(&path).unwrap();
            store.put(object, Bytes::new()).await.unwrap();
            let load = |path: &Path| {
                let section = ArchiveSection::new(format!("file://{}", path.display()));
                Attachment::load(data.path(), CLUSTER, &ArchiveSection { when, ..section })
            };
            assert_eq!(load(&path).is_on(), attaches || when == When::Always, "{object}");
            assert_eq!(load(&path).attach(&store, may_create).await.is_ok(), attaches, "{object}");
            assert_eq!(exists(&store, &names::marker(CLUSTER)).await, Ok(attaches), "{object}");

            std::fs::remove_dir_all(&path).unwrap();
            let restarted = load(&path);
            let state =
                ArchiveState { is_on: restarted.is_on(), failure: restarted.failure(), ..Default::default() };
            assert_eq!(uses_store(&state), attaches, "{object}");
            assert!(load(&data.path().join("new")).failure().is_some(), "a new URL starts afresh");
        }
    }
}
