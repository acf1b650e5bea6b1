//! The node's threads: starts one core per shard, reports when all listen, and stops them gracefully.

use crate::archive::{ArchiveError, ArchiveThread};
use crate::background_io::drive_budgets;
use crate::config::{ConfigError, NodeConfig};
use crate::dns::DnsCache;
use crate::drive_queues::drive_queues;
use crate::encryption::NodeKeys;
use crate::enrollment::Record;
use crate::health::Health;
use crate::identity::{Identity, IdentityError, Owner};
use crate::migration::{MIGRATION_STEPS, check_migration};
use crate::requirements::warn_of_shortage;
use crate::revocations::LIST_FILE;
use crate::sampler::Measurements;
use crate::shard::{self, ShardError, ShardPlan};
use crate::store::{Store, StoreError, unfinished_rebuild};
use evenkeel_driver::{CoreConfig, CoreError, CoreHandle, Placement, Topology, raise_limits, run_core};
use evenkeel_model::{NodeId, ShardId};
use evenkeel_node_service::{LiveSettings, NodeState, Settings};
use evenkeel_process::system::random;
use evenkeel_process::{Changes, Liveness, Renewal, Warning};
use evenkeel_quic::BindError;
use evenkeel_trust::Trust;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::sync::watch;

/// Exit status of a node that was permanently removed from the cluster. It should not be restarted.
pub const REMOVED_STATUS: u8 = 3;
/// The target of the line that describes a starting node, which is logged at the default level too.
pub const STARTUP_LOG_TARGET: &str = "evenkeel_node::startup";
/// Default size at which a partition is split.
const PARTITION_BYTES_MAX: u64 = 10 << 30;
/// Polling interval for startup cancellation.
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The warning for a configuration that still enables bootstrap after the first start.
const BOOTSTRAP_WARNING: &str = "this node is already initialised, but its configuration still has form = true \
     under [cluster]. Set it to false: after a disk loss the node would create a second catalogue";

/// Names the source of an error. Node 0 means a dedicated metadata server.
fn named(node: u32, shard: Option<ShardId>) -> String {
    match (node, shard) {
        (0, _) => "the metadata server".to_owned(),
        (_, Some(shard)) => format!("node {node}, shard {shard}"),
        (_, None) => format!("node {node}"),
    }
}

/// Why a node or a metadata server did not start, or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("cannot start the key thread: {0}")]
    KeyThread(std::io::Error),
    #[error("{}: {source}", named(*.node, None))]
    Core { node: u32, source: CoreError },
    /// The core that contacts the seeds has failed.
    #[error("{0}")]
    Enrollment(String),
    #[error(
        "node {node} has changed nothing: its WAL has version {version}, which cannot be migrated while a node runs an \
         earlier release.\n  {}\n{MIGRATION_STEPS}",
        obstacles.join("\n  ")
    )]
    Migration { node: u32, version: u16, obstacles: Vec<String> },
    #[error("{} was stopped during startup", named(*.node, None))]
    Stopped { node: u32 },
    #[error("{}: {source}", named(*.node, Some(*.shard)))]
    Shard { node: u32, shard: ShardId, source: Box<ShardError> },
}

impl NodeError {
    /// Whether another process has taken a UDP port of the node.
    pub fn is_address_in_use(&self) -> bool {
        let NodeError::Shard { source, .. } = self else { return false };
        let ShardError::Bind(BindError::Address { source, .. }) = &**source else { return false };
        source.kind() == std::io::ErrorKind::AddrInUse
    }

    /// Whether the cluster has removed the node for good, or another one has replaced it.
    pub fn is_removed(&self) -> bool {
        let NodeError::Shard { source, .. } = self else { return false };
        matches!(&**source, ShardError::Refused(rejected) if rejected.is_removed)
    }
}

/// Checks that the certificates of a node can be used and are its own, without starting anything.
///
/// # Errors
/// The first file that is wrong.
pub fn check_identity(config: &NodeConfig) -> Result<(), NodeError> {
    Ok(Identity::check(Owner::Node(NodeId(config.node.id)), &config.tls)?)
}

/// A running node.
pub struct NodeHandle {
    node: u32,
    /// The effective configuration.
    config: NodeConfig,
    live: Arc<LiveSettings>,
    health: Arc<Health>,
    stop: watch::Sender<bool>,
    /// Gets one message from each shard that has flushed the archive.
    flushed: std::sync::Mutex<mpsc::Receiver<()>>,
    /// Sent by the first core to exit: whether the cluster rejected the node.
    ended: tokio::sync::mpsc::Receiver<bool>,
    renewal: Renewal,
    archive: Option<ArchiveThread>,
    cores: Vec<(ShardId, CoreHandle<Result<(), ShardError>>)>,
}

/// Starts a node. Returns once every shard has replayed its WAL and listens, and a new node has joined the cluster. May
/// block while the other nodes are unreachable; setting `cancel` cancels with [`NodeError::Stopped`].
///
/// # Errors
/// See [`NodeError`]; what had been started is stopped again.
pub fn start(config: NodeConfig, cancel: &AtomicBool) -> Result<NodeHandle, NodeError> {
    config.check()?;
    assert!(config.node.id > 0, "a node enrolls before it starts");
    check_migration(&config, cancel)?;
    let trust = Trust::new(config.node.data.first().map(|data| data.join(LIST_FILE)));
    let (identity, renewal) = Identity::follow(Owner::Node(NodeId(config.node.id)), &config.tls, &trust)?;
    let (store, keyring) = Store::open(&config)?;
    let store = Arc::new(store);
    let limits = raise_limits();
    tracing::info!(
        target: STARTUP_LOG_TARGET,
        node = config.node.id,
        version = env!("CARGO_PKG_VERSION"),
        commit = config.commit,
        shards = config.own().shards,
        trusts_lease = config.node.lease.trusts_lease(),
        memory_bytes = config.node.memory_bytes,
        ?limits,
        "node starting"
    );
    warn_of_shortage(&config, limits);
    if config.cluster.form && !store.is_fresh {
        tracing::warn!(node = config.node.id, "{BOOTSTRAP_WARNING}");
    }
    let budgets = drive_budgets(&store, &config.storage);
    let drives = store.shards.iter().map(|shard| shard.device).zip(budgets.iter().cloned()).collect();
    let archive =
        config.archive.as_ref().map(|section| ArchiveThread::start(&config, section, drives)).transpose()?;
    let mut node = NodeState::new(random(), config.own().shards, &settings(&config));
    let names = Arc::<DnsCache>::default();
    node.settings.size_region_buffers(config.buffers().regions);
    node.request_memory = config.buffers().requests;
    node.trust = trust;
    let (panics, quarantined_tables) = crate::quarantine::read_panics(&store);
    node.panics = Arc::new(panics);
    node.accepts_single_replica = config.cluster.single_replica;
    node.build = evenkeel_process::build::metadata(config.commit);
    let record = Record::read(&config.node.data)?;
    (node.name, node.initial_members) = (config.node.name.clone(), record.initial_members());
    let config = Arc::new(config);
    let (stop, stopped) = watch::channel(false);
    let archive_keys = archive.as_ref().map(ArchiveThread::keys);
    let keys = keyring.map(|keyring| NodeKeys::start(&config, keyring, archive_keys, stopped.clone()));
    let keys = keys.transpose().map_err(NodeError::KeyThread)?;
    node.keys = keys.clone().map(|keys| keys as _);
    let (end, ended) = tokio::sync::mpsc::channel(1);
    node.rebuild = unfinished_rebuild(&config.node.data, store.is_fresh).map(Arc::new);
    let health = Arc::new(Health::new(config.own().shards, node.rebuild.clone()));
    let (has_flushed, flushed) = mpsc::channel();
    let mut handle = NodeHandle {
        flushed: flushed.into(),
        node: config.node.id,
        config: NodeConfig::clone(&config),
        live: node.settings.clone(),
        health: health.clone(),
        stop,
        ended,
        renewal,
        archive,
        cores: Vec::new(),
    };
    let topology = config.node.pin.then(|| config.topology());
    let mut listening = Vec::new();
    let measurements = Measurements::default();
    let hazards = crate::hazards::of(&config);
    let queues = drive_queues(&store, config.storage.drive_queue_depth.unwrap_or(0));
    for shard in (0..config.own().shards).map(ShardId) {
        let plan = ShardPlan {
            config: config.clone(),
            node: node.clone(),
            identity: identity.clone(),
            names: names.clone(),
            shard,
            store: store.clone(),
            drive_budget: budgets[usize::from(shard.0)].clone(),
            drive_queue: queues[usize::from(shard.0)].clone(),
            record: record.clone(),
            quarantined_tables: quarantined_tables.clone(),
            keys: keys.clone(),
            health: health.clone(),
            measurements: measurements.clone(),
            hazards,
            archive: handle.archive.as_ref().map(ArchiveThread::archive),
            stop: stopped.clone(),
            flushed: has_flushed.clone(),
        };
        let (ready, is_ready) = mpsc::channel();
        let placement = topology.as_ref().map_or(Placement::Unbound, |cpus| cpus.placement(shard.0.into()));
        match start_core(plan, placement, ready, end.clone()) {
            Ok(core) => handle.cores.push((shard, core)),
            Err(source) => {
                drop(has_flushed);
                let _ = handle.stop();
                return Err(NodeError::Core { node: config.node.id, source });
            }
        }
        listening.push(is_ready);
    }
    drop(has_flushed);
    // A shard that ends before it listens drops its sender. Joining its thread tells why.
    if listening.iter().all(|is_ready| await_ready(is_ready, cancel)) {
        return Ok(handle);
    }
    let node = handle.node;
    handle.stop()?;
    Err(NodeError::Stopped { node })
}

/// Waits until a core is ready; false if it exited or startup was cancelled.
pub fn await_ready(is_ready: &mpsc::Receiver<()>, cancel: &AtomicBool) -> bool {
    loop {
        match is_ready.recv_timeout(START_POLL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) if !cancel.load(Ordering::Relaxed) => {}
            result => return result.is_ok(),
        }
    }
}

fn start_core(
    plan: ShardPlan,
    placement: Placement,
    ready: mpsc::Sender<()>,
    end: tokio::sync::mpsc::Sender<bool>,
) -> Result<CoreHandle<Result<(), ShardError>>, CoreError> {
    let name = format!("node{}-{}", plan.config.node.id, plan.shard);
    run_core(CoreConfig { name, placement, backend: plan.config.node.io_backend }, move |core| async move {
        let result = shard::run(core, plan, move || {
            // Startup may have been aborted because another shard failed.
            let _ = ready.send(());
        })
        .await;
        let _ = end.try_send(matches!(result, Err(ShardError::Refused(_))));
        result
    })
}

/// The CPU of a pinned metadata server: the one that a co-located node uses last.
pub fn last_cpu() -> Placement {
    let topology = Topology::read();
    topology.placement(topology.cpu_count().saturating_sub(1))
}

impl NodeHandle {
    /// Resolves when a shard exits. The node must then be stopped, which returns the cause. Returns whether the cluster
    /// rejected the node, in which case the others need not wait for it.
    pub async fn ended(&mut self) -> bool {
        self.ended.recv().await.unwrap_or_default()
    }

    /// Checks readiness.
    ///
    /// # Errors
    /// Why the node is not ready.
    pub fn health(&self) -> Result<(), String> {
        self.health.get()
    }

    /// The shards' heartbeats.
    pub fn pulse(&self) -> Arc<Liveness> {
        self.health.pulse()
    }

    /// Applies the reloadable values. Returns which changes took effect and which need a restart.
    ///
    /// # Errors
    /// A value that cannot be compared.
    pub fn reload(&mut self, new: &NodeConfig) -> Result<Changes, ConfigError> {
        let changes = self.config.apply_reload(new);
        self.live.set(&settings(&self.config));
        changes
    }

    /// The operator warning about the node's certificates.
    pub fn certificate_warning(&self) -> Warning {
        self.renewal.warning()
    }

    /// Stops every shard gracefully: new requests are rejected, acknowledged writes are durable, files are closed.
    ///
    /// # Errors
    /// The first shard that had failed.
    pub fn stop(self) -> Result<(), NodeError> {
        self.stop.send_replace(true);
        self.flushed.into_inner().expect("it is never locked").iter().take(self.cores.len()).for_each(drop);
        if let Some(thread) = &self.archive {
            thread.close();
        }
        let node = self.node;
        let mut first = Ok(());
        for (shard, core) in self.cores {
            let ended = match core.join() {
                Ok(Ok(())) => Ok(()),
                Ok(Err(source)) => Err(NodeError::Shard { node, shard, source: Box::new(source) }),
                Err(source) => Err(NodeError::Core { node, source }),
            };
            first = first.and(ended);
        }
        if let Some(thread) = self.archive {
            thread.end();
        }
        first
    }
}

/// The reloadable part of a configuration.
fn settings(config: &NodeConfig) -> Settings {
    Settings {
        replace_after_seconds: config.cluster.replace_after_seconds,
        remove_after_seconds: config.cluster.remove_after_seconds.unwrap_or(0),
        snapshot_bytes_per_second: config.storage.snapshot_bytes_per_second.unwrap_or(0),
        scrub_bytes_per_second: config
            .storage
            .scrub_bytes_per_second
            .unwrap_or(evenkeel_storage::DEFAULT_RATE),
        ttl_delay_seconds: config.storage.ttl_delay_seconds,
        ttl_deletes_per_second: config.storage.ttl_deletes_per_second,
        index_backfill_bytes_per_second: config
            .storage
            .index_backfill_bytes_per_second
            .unwrap_or(evenkeel_storage::DEFAULT_RATE),
        partition_bytes_max: config.storage.partition_bytes_max.unwrap_or(PARTITION_BYTES_MAX),
        verify_bytes_per_second: config.archive.as_ref().map_or(0, |archive| archive.verify_bytes_per_second),
        regions: config.regions.unwrap_or_default().settings(),
        throttle: config.admission.throttle,
        partition_units: config.admission.partition_units,
        metadata: config.cluster.metadata.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metadata_server_avoids_a_nodes_cpus_if_possible() {
        let topology = Topology::read();
        let placed = last_cpu();
        let is_free = (0..topology.cpu_count() - 1).all(|shard| topology.placement(shard) != placed);
        assert!(is_free || placed == Placement::Unbound, "{placed:?}");
    }
}
