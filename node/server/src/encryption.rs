//! The keys of a running node. One thread makes all changes, so no core waits for a key file or for Vault.
//!
//! A new data key reaches the shards only after every copy of the keyring has it. An old one is dropped only after
//! every shard has reported that it no longer needs it.

use crate::config::NodeConfig;
use evenkeel_archive_encryption::{ArchiveKeys, Keyring as ArchiveKeyring};
use evenkeel_host::join::unless;
use evenkeel_keys::{KeyError, Keyring};
use evenkeel_model::{NodeStatus, ShardId};
use evenkeel_node_service::{KeyFuture, KeyManager};
use evenkeel_objects::apart;
use evenkeel_storage::{DataKey, DataKeys};
use evenkeel_wire::message::{ArchiveKeyState, ChangeKeys, ClusterMap, NodeKeyState, is_encrypted_store};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

/// How often the shards' reports are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often the keyring's copies are checked and repaired, and the root key is checked.
const SCRUB_INTERVAL: Duration = Duration::from_secs(15);
const QUEUE_DEPTH_MAX: usize = 4;

type Edit = fn(&mut Keyring) -> Result<(), KeyError>;
type Request = Box<dyn FnOnce(&NodeKeys, &mut Keyring) + Send>;

/// What an encrypted node's shards share with its key thread.
pub struct NodeKeys {
    /// The keys that the shards use.
    pub data: DataKeys,
    node: u32,
    drives: Vec<PathBuf>,
    archive: Option<ArchiveKeys>,
    archive_keyring: Option<Arc<ArchiveKeyring>>,
    requests: mpsc::Sender<Request>,
    state: watch::Sender<NodeKeyState>,
    /// The oldest key that each shard needs; 0 until it reports.
    oldest_ids: Box<[AtomicU32]>,
    is_cluster_encrypted: AtomicBool,
}

impl NodeKeys {
    /// Repairs the keyring's copies, and starts the thread, which runs until `stop`.
    pub fn start(
        config: &NodeConfig,
        keyring: Keyring,
        archive: Option<(ArchiveKeys, Arc<ArchiveKeyring>)>,
        mut stop: watch::Receiver<bool>,
    ) -> io::Result<Arc<NodeKeys>> {
        if let Some((key, data)) = crate::hazards::key_on_data_disk(config) {
            let [key, data] = [key, data].map(|path| path.display());
            tracing::warn!(
                "the root key {key} is on the same disk as {data}; see docs/encryption.md#a-key-file"
            );
        }
        keyring.root().keep_token_alive()?;
        let (archive, archive_keyring) = archive.unzip();
        let (requests, received) = mpsc::channel(QUEUE_DEPTH_MAX);
        let keys = Arc::new(NodeKeys {
            data: DataKeys::new(data_keys(&keyring)),
            node: config.node.id,
            drives: config.node.data.to_vec(),
            archive,
            archive_keyring,
            requests,
            state: watch::Sender::new(state_of(&keyring)),
            oldest_ids: (0..config.own().shards).map(|_| AtomicU32::new(0)).collect(),
            is_cluster_encrypted: AtomicBool::new(false),
        });
        // A full disk must not prevent a start. The failure is reported, and the thread retries.
        let _ = keys.commit(&keyring, None);
        let shared = keys.clone();
        apart("keys".to_owned(), move |_| async move {
            evenkeel_tasks::spawn_local(shared.clone().encrypt_archive());
            unless(async { drop(stop.wait_for(|stop| *stop).await) }, shared.serve(keyring, received)).await;
        })?;
        Ok(keys)
    }

    /// Records which keys a shard needs, and its view of the cluster.
    pub fn report(&self, shard: ShardId, oldest_id: Option<u32>, map: &ClusterMap) {
        self.oldest_ids[usize::from(shard.0)].store(oldest_id.unwrap_or(0), Ordering::Release);
        if shard == ShardId(0) && !map.nodes.is_empty() {
            let mut nodes = map.nodes.iter().filter(|node| node.life != NodeStatus::Gone);
            self.is_cluster_encrypted
                .store(nodes.all(|node| is_encrypted_store(node.store)), Ordering::Relaxed);
        }
    }

    async fn serve(&self, mut keyring: Keyring, mut requests: mpsc::Receiver<Request>) {
        let mut scrubbed = Instant::now();
        loop {
            let has_failed = self.state.borrow().failure.is_some();
            let pause = if has_failed { RETRY_INTERVAL } else { POLL_INTERVAL };
            if let Ok(Some(request)) = timeout(pause, requests.recv()).await {
                request(self, &mut keyring);
                continue;
            }
            let needed = self.oldest_ids.iter().map(|id| id.load(Ordering::Acquire)).min().unwrap_or(0);
            match keyring.remove_below(needed) {
                Ok(false) if !has_failed && scrubbed.elapsed() < SCRUB_INTERVAL => {}
                Ok(_) => {
                    scrubbed = Instant::now();
                    let failure =
                        keyring.check_root_key().err().map(|error| format!("a restart would fail: {error}"));
                    let _ = self.commit(&keyring, failure);
                }
                Err(error) => self.record_failure(&error),
            }
        }
    }

    /// Saves the keyring, and then gives its keys to the shards. `failure` is a problem with the root key.
    fn commit(&self, keyring: &Keyring, failure: Option<String>) -> Result<(), KeyError> {
        keyring.save(&self.drives).inspect_err(|error| self.record_failure(error))?;
        let state = NodeKeyState { failure, ..state_of(keyring) };
        if *self.state.borrow() != state {
            data_keys(keyring).for_each(|key| self.data.add(key));
            self.data.remove_below(state.data_keys[0]);
            match &state.failure {
                Some(failure) => tracing::error!(node = self.node, "{failure}"),
                None => {
                    tracing::info!(node = self.node, root_key = state.root_key, data_keys = ?state.data_keys, "keyring saved")
                }
            }
            self.state.send_replace(state);
        }
        Ok(())
    }

    fn record_failure(&self, error: &KeyError) {
        let failure = Some(error.to_string());
        if self.state.borrow().failure != failure {
            tracing::warn!(node = self.node, "cannot update the keyring: {error}");
            self.state.send_modify(|state| state.failure = failure);
        }
    }

    /// Completes a conversion. The archive stays in plaintext while any node lacks the root key.
    async fn encrypt_archive(self: Arc<Self>) {
        let Some(archive) = &self.archive else { return };
        while !self.is_cluster_encrypted.load(Ordering::Relaxed) {
            sleep(POLL_INTERVAL).await;
        }
        while let Err(reason) = archive.enable().await {
            tracing::info!(node = self.node, "cannot enable the archive's encryption yet: {reason}");
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn edit(&self, edit: Edit) -> Result<(), String> {
        self.call(move |keys, keyring| edit(keyring).and_then(|()| keys.commit(keyring, None))).await
    }

    /// Runs work on the key thread.
    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&NodeKeys, &mut Keyring) -> Result<T, KeyError> + Send + 'static,
    ) -> Result<T, String> {
        let (reply, response) = oneshot::channel();
        let request: Request = Box::new(move |keys, keyring| {
            // After a slow call to Vault, the caller may have given up.
            if !reply.is_closed() {
                drop(reply.send(work(keys, keyring)));
            }
        });
        self.requests.try_send(request).map_err(|_| "other key changes are still in progress")?;
        response.await.map_err(|_| "the node is stopping")?.map_err(|error| error.to_string())
    }
}

impl KeyManager for NodeKeys {
    fn node_state(&self) -> NodeKeyState {
        self.state.borrow().clone()
    }

    fn archive_state(&self) -> KeyFuture<'_, Option<ArchiveKeyState>> {
        Box::pin(async {
            let status = self.archive.as_ref()?.status().await;
            Some(ArchiveKeyState {
                is_encrypted: status.is_encrypted,
                root_keys: status.root_keys,
                data_key_count: status.data_keys.try_into().unwrap_or(u32::MAX),
                has_plaintext: status.has_plaintext,
                plaintext_backups: status.plaintext_backups,
                failure: status.failure,
            })
        })
    }

    fn proof(&self) -> KeyFuture<'_, Result<String, String>> {
        Box::pin(self.call(|_, keyring| {
            keyring.check_root_key()?;
            Ok(keyring.root().wrap(b"evenkeel root key proof")?.to_string())
        }))
    }

    fn accepts(&self, proof: String) -> KeyFuture<'_, Option<bool>> {
        let accepts = self.call(move |_, keyring| match keyring.root().unwrap(&proof.parse()?) {
            Ok(_) => Ok(true),
            Err(error) if error.is_transient() => Err(error),
            // It is a mismatch only if the key works otherwise.
            Err(_) => keyring.check_root_key().map(|()| false),
        });
        Box::pin(async { accepts.await.ok() })
    }

    fn confirm(&self) {
        if let Some(keyring) = &self.archive_keyring {
            keyring.set_confirmed(true);
        }
    }

    fn change(&self, change: ChangeKeys) -> KeyFuture<'_, Result<(), String>> {
        Box::pin(async move {
            match (change, &self.archive) {
                (ChangeKeys::RewrapNode, _) => self.edit(Keyring::rewrap).await,
                (ChangeKeys::RotateNode, _) => self.edit(Keyring::add_key).await,
                (ChangeKeys::RewrapArchive, Some(archive)) => archive.rewrap().await,
                (ChangeKeys::RotateArchive, Some(archive)) => archive.rotate().await,
                (_, None) => Ok(()),
            }
        })
    }
}

/// A keyring's keys, for the cipher.
pub fn data_keys(keyring: &Keyring) -> impl Iterator<Item = DataKey> {
    keyring.keys().map(|(id, secret)| DataKey::new(id, secret))
}

fn state_of(keyring: &Keyring) -> NodeKeyState {
    let data_keys = keyring.keys().map(|(id, _)| id).collect();
    NodeKeyState { root_key: keyring.root_key().to_owned(), data_keys, failure: None }
}
