//! The node's object store thread.
//!
//! Object store clients need tokio, which cores do not run. So one thread serves the whole node, and each core has a
//! proxy to it.

use crate::config::{ArchiveMode, ArchiveSection, NodeConfig};
use evenkeel_archive::limits::TAIL_BYTES_MAX;
use evenkeel_archive::{StoreLimits, StoreProxy, names, store_proxy};
use evenkeel_archive_encryption::{ArchiveKeys, EncryptedStore, Keyring, ScratchStore};
use evenkeel_driver::{make_private, write_file};
use evenkeel_host::Runtime;
use evenkeel_host::join::unless;
use evenkeel_model::ClusterId;
use evenkeel_model::cold::SortedMap;
use evenkeel_node_service::archive::{Archive, Attachment};
use evenkeel_objects::{DrivePace, Marker, PacedStore, Store, StoreError, TokioRuntime, apart};
use evenkeel_storage::{BackgroundQueue, DriveBudget};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// In the data directory: scratch space for sorting content that does not fit in memory.
const SCRATCH: &str = "archive-scratch";
/// In the data directory: where the marker was seen.
const MARKER_FILE: &str = "archive-marker";
/// Requests wait this long for the marker of a new archive, so that a first start logs no failure.
const ATTACH_GRACE: Duration = Duration::from_secs(10);
/// How often the archivers learn whether the archive is being converted.
const CONVERSION_INTERVAL: Duration = Duration::from_secs(1);
/// How long shutdown waits for the thread. IO on a hung disk ends with the process.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Polling interval meanwhile.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{}: {source}", path.display())]
    Scratch { path: PathBuf, source: io::Error },
    #[error("cannot start the archive thread: {0}")]
    Thread(#[from] io::Error),
}

/// The object store thread.
pub struct ArchiveThread {
    archive: Archive,
    keys: (ArchiveKeys, Arc<Keyring>),
    thread: JoinHandle<()>,
    /// The thread ends when this is dropped.
    stop: oneshot::Sender<()>,
}

impl ArchiveThread {
    /// Opens the object store and starts the thread. Nothing is sent yet. `budgets` has the data drives by device number.
    pub fn start(
        config: &NodeConfig,
        section: &ArchiveSection,
        budgets: SortedMap<u64, Arc<DriveBudget>>,
    ) -> Result<ArchiveThread, ArchiveError> {
        let cluster = config.cluster_id().expect("checked when the configuration was read");
        let store = Store::open(&section.store(), |name| std::env::var(name).ok())?;
        let drives = &config.node.data;
        let data = drives.iter().find(|data| data.join(MARKER_FILE).exists()).unwrap_or(&drives[0]);
        let keyring = Arc::new(Keyring::new(cluster, config.root_key()));
        let scratch = Store::directory(&clear_dir(data.join(SCRATCH))?)?;
        let (keys, key_worker) = ArchiveKeys::channel();
        keyring.set_confirmed(false);
        let keys = (keys, keyring.clone());
        let (store_proxy, runner) = store_proxy(cluster, StoreLimits::for_shards(config.own().shards));
        let attachment = Arc::new(load_attachment(data, cluster, section));
        let every = Duration::from_secs(section.interval_seconds.into());
        let archive = Archive {
            cluster,
            store_proxy: store_proxy.clone(),
            every,
            kept_bytes: config.buffers().archive_bytes,
            fresh_bytes: TAIL_BYTES_MAX,
            attachment: attachment.clone(),
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = apart("archive".to_owned(), move |runtime| async move {
            let queues = DriveQueues::new(budgets, runtime);
            let scratch = ScratchStore::new(PacedStore::new(scratch, queues.clone()), &keyring);
            let guarded = store.clone().guarded(Marker::required(names::marker(cluster)));
            let [guarded, unguarded] = [guarded, store.clone()]
                .map(|store| EncryptedStore::new(PacedStore::new(store, queues.clone()), keyring.clone()));
            if keyring.root_key().is_some() {
                runtime.spawn(watch_keyring(unguarded.clone(), store_proxy));
            }
            // While archiving is off there is no marker, but a router may have created the keyring.
            let state = attachment.clone();
            let marked = guarded.clone();
            runtime.spawn(
                key_worker.run(move || if state.is_on() { marked.clone() } else { unguarded.clone() }),
            );
            let attaching = evenkeel_tasks::spawn_local(async move { attachment.run(store, runtime).await });
            let serving = async {
                runtime.within(ATTACH_GRACE, attaching).await;
                runner.run(guarded, scratch, runtime).await;
            };
            let stopped = async { drop(stopped.await) };
            unless(stopped, serving).await;
        })?;
        Ok(ArchiveThread { archive, keys, thread, stop })
    }

    /// A handle for one core.
    pub fn archive(&self) -> Archive {
        self.archive.clone()
    }

    /// The client of the archive's key changes, and its keyring.
    pub fn keys(&self) -> (ArchiveKeys, Arc<Keyring>) {
        self.keys.clone()
    }

    /// Cancels all pending store requests.
    pub fn close(&self) {
        self.archive.store_proxy.close();
    }

    /// Ends the thread, once no core needs it.
    pub fn end(self) {
        let ArchiveThread { thread, stop, .. } = self;
        drop(stop);
        let started = Instant::now();
        while !thread.is_finished() && started.elapsed() < STOP_TIMEOUT {
            std::thread::sleep(STOP_POLL_INTERVAL);
        }
    }
}

/// The thread's queue for each data drive, by device number.
#[derive(Clone)]
struct DriveQueues(Rc<SortedMap<u64, BackgroundQueue<TokioRuntime>>>);

impl DriveQueues {
    fn new(budgets: SortedMap<u64, Arc<DriveBudget>>, runtime: TokioRuntime) -> DriveQueues {
        let queues = budgets.into_iter().map(|(device, budget)| {
            let queue = BackgroundQueue::new(runtime);
            queue.share(budget, runtime.origin_ns());
            (device, queue)
        });
        DriveQueues(Rc::new(queues.collect()))
    }
}

impl DrivePace for DriveQueues {
    fn has_budget(&self, device: u64) -> bool {
        self.0.contains_key(&device)
    }

    async fn admit(&self, device: u64, bytes: usize) {
        self.0[&device].admit_scratch(bytes).await;
    }
}

/// Unwraps the archive's keys, then keeps the archivers informed of a conversion.
async fn watch_keyring(store: EncryptedStore<PacedStore<DriveQueues>>, store_proxy: StoreProxy) {
    if let Err(error) = store.load_keys().await {
        tracing::warn!("cannot load the archive's keys: {error}");
    }
    loop {
        store_proxy.set_converting(store.keyring().is_converting());
        tokio::time::sleep(CONVERSION_INTERVAL).await;
    }
}

/// Reads from the data directory whether the node is attached to the configured store.
fn load_attachment(data: &Path, cluster: ClusterId, section: &ArchiveSection) -> Attachment {
    let file = data.join(MARKER_FILE);
    let url = section.url.trim_end_matches('/');
    let location = format!("{url}/{}\n", names::marker(cluster));
    let is_attached = std::fs::read_to_string(&file).is_ok_and(|text| text == location);
    let persist = move || {
        write_file(&file, location.as_bytes()).map_err(|error| format!("{}: {error}", file.display()))
    };
    let attachment = Attachment::new(cluster, section.when == ArchiveMode::Asked, is_attached, persist);
    if let Some(directory) = url.strip_prefix("file://") {
        // On a thread of its own, because a network file system may hang.
        let directory = Path::new(directory).join(cluster.to_string());
        drop(std::thread::Builder::new().spawn(move || make_private(&directory)));
    }
    // Checked before the cores start: with archiving off, they release their WALs.
    let has_switch = |directory: &str| Path::new(directory).join(names::switch(cluster)).exists();
    if !attachment.is_on() && url.strip_prefix("file://").is_some_and(has_switch) {
        attachment.turn_on();
    }
    attachment
}

/// Clears a directory of a previous process's files.
fn clear_dir(path: PathBuf) -> Result<PathBuf, ArchiveError> {
    match std::fs::remove_dir_all(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ArchiveError::Scratch { path, source })
        }
        _ => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use evenkeel_host::Objects;
    use evenkeel_node_service::archive::uses_store;
    use evenkeel_wire::message::ArchiveState;

    const CLUSTER: ClusterId = ClusterId(7);

    #[tokio::test]
    async fn a_marker_is_created_only_in_an_existing_archive_or_by_the_leader() {
        let switch = names::switch(CLUSTER);
        let log = format!("{}log", names::tables(CLUSTER));
        for (when, object, may_create, attaches) in [
            (ArchiveMode::Always, "other", false, false),
            (ArchiveMode::Always, &switch, false, false),
            (ArchiveMode::Always, &names::marker(ClusterId(8)), false, false),
            (ArchiveMode::Always, &names::marker(CLUSTER), false, true),
            (ArchiveMode::Always, &log, false, true),
            (ArchiveMode::Always, "other", true, true),
            (ArchiveMode::Asked, "other", false, false),
            (ArchiveMode::Asked, &switch, false, true),
        ] {
            let data = tempfile::tempdir().unwrap();
            let path = data.path().join("store");
            let store = Store::directory(&path).unwrap();
            store.put(object, Bytes::new()).await.unwrap();
            let load = |path: &Path| {
                let section = ArchiveSection::new(format!("file://{}", path.display()));
                load_attachment(data.path(), CLUSTER, &ArchiveSection { when, ..section })
            };
            assert_eq!(load(&path).is_on(), attaches || when == ArchiveMode::Always, "{object}");
            assert_eq!(load(&path).attach(&store, may_create).await.is_ok(), attaches, "{object}");
            assert_eq!(store.get(&names::marker(CLUSTER)).await.is_ok(), attaches, "{object}");

            std::fs::remove_dir_all(&path).unwrap();
            let restarted = load(&path);
            let state =
                ArchiveState { is_on: restarted.is_on(), failure: restarted.failure(), ..Default::default() };
            assert_eq!(uses_store(&state), attaches, "{object}");
            assert!(load(&data.path().join("new")).failure().is_some(), "a new URL starts afresh");
        }
    }

    #[test]
    fn scratch_files_of_a_previous_process_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("scratch");
        std::fs::create_dir_all(path.join("a")).unwrap();
        assert!(!clear_dir(path.clone()).unwrap().exists());
        assert_eq!(clear_dir(path.clone()).unwrap(), path, "there need not be anything");
    }
}
