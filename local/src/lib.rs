//! A complete cluster on one machine: what `evenkeel dev` runs and the benchmarks measure.
//!
//! It writes the configuration files of nodes, metadata servers and routers, then either runs them in-process through
//! their usual entry points or starts and supervises them as processes. They communicate only over QUIC, and durability
//! is never relaxed. All differences from production are in those files: smaller WAL segments, no CPU pinning,
//! throw-away certificates, free ports.
//!
//! ```text
//! DIR/local.toml                 the creation settings
//! DIR/lock                       locked by the process that runs the cluster
//! DIR/certs/                     the CA certificate and one identity per role
//! DIR/node-1/node.toml, data/    one directory per node
//! DIR/router.toml                the router's configuration, which also stores who may call it; router-2.toml for a second one
//! DIR/metadata-1.toml            a dedicated metadata server's configuration, if any
//! DIR/client.toml                connection settings for native clients
//! DIR/users.key                  the key that encrypts user secrets
//! DIR/root.key                   the root key, if the cluster is encrypted and none was given
//! DIR/archive/                   the archive; empty until archiving is enabled
//! DIR/buckets/                   the buckets of exports and imports, if any
//! DIR/seeded.json                the tables that `evenkeel dev --seed` has loaded, if any
//! DIR/node-1.pid, router.pid     process ids, when run as separate processes
//! ```
//!
//! The CA also serves multi-machine clusters ([`ca`], [`bundles`]). Tests and benchmarks that control each server
//! themselves use the [`launcher`].

pub mod bundles;
pub mod ca;
pub mod certificates;
mod client_keys;
mod encryption;
mod ephemeral;
mod error;
mod fallback;
pub mod launcher;
mod layout;
mod metadata;
mod overrides;
mod ports;
mod processes;
mod protections;
mod routers;
mod startup_notice;
mod stretched;
mod threads;

pub use client_keys::CLIENT_KEYS;
pub use ephemeral::EphemeralDirectory;
pub use error::LocalError;
pub use layout::{new_cluster_id, router_file};
pub use ports::reserve_port;
pub use protections::Protections;
pub use stretched::{Stretch, region_address};

use evenkeel_authentication::SealingKey;
use evenkeel_driver::IoBackend;
use evenkeel_driver::diagnostics::{self, Finding};
use evenkeel_keys::EncryptionSection;
use evenkeel_node::config::{NodeEntry, StorageSection};
use evenkeel_node::{NodeConfig, NodeError, memory_bytes};
use evenkeel_process::MetricsRenderer;
use evenkeel_router::config::{AuthenticationMode, WebOrigin};
use evenkeel_router::injection::Injector;
use layout::{CLIENT_FILE, HOST, KEY_FILE, StoredSettings, node_file};
use processes::{Program, SupervisedProcess};
use routers::Addresses;
use startup_notice::{StartupNotice, await_catalogue};
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use threads::Threads;

/// What a new ext4 volume holds. A data directory with only this counts as empty.
pub const LOST_AND_FOUND: &str = "lost+found";

#[derive(Clone)]
pub struct LocalConfig {
    /// The cluster directory, created if missing.
    pub data: PathBuf,
    /// Number of nodes. Defaults to the creation setting, or three.
    pub nodes: Option<u16>,
    /// Number of zones, assigned to nodes round-robin. Defaults to the creation setting, or one per node.
    pub zones: Option<u16>,
    /// Shards per node. Defaults to the creation setting, or one.
    pub cores_per_node: Option<u16>,
    /// Number of dedicated metadata servers. With 0, the nodes serve metadata.
    pub metadata_servers: u16,
    /// Where the DynamoDB API listens; port 0 for any free one.
    pub http: SocketAddr,
    /// Where the admin endpoint listens; port 0 for any free one.
    pub admin: SocketAddr,
    /// The first of the consecutive UDP ports of shards and metadata servers; `None` for any free ones.
    pub node_port: Option<u16>,
    /// The region in the router's ARNs.
    pub region: String,
    /// The router's zone, whose replicas serve eventually consistent reads. If `None`, leaders serve them.
    pub zone: Option<String>,
    /// Set if the zones are regions; fixed when the directory is created.
    pub stretch: Option<Stretch>,
    /// Whether nodes and routers run as separate processes.
    pub processes: bool,
    /// The `evenkeel` binary of those processes; `None` for the running one.
    pub program: Option<PathBuf>,
    /// Whether the router verifies signatures.
    pub authentication: AuthenticationMode,
    /// Whether the router accepts settings that would protect data although they have no effect.
    pub accept_without_effect: bool,
    /// The web origins whose requests the router accepts; `None` for its default.
    pub allowed_origins: Option<Vec<WebOrigin>>,
    /// The routers' `http.trusted_proxies`.
    pub trusted_proxies: Option<Vec<evenkeel_router::config::Network>>,
    /// Errors on request. They are written to no file, so the routers must run in this process.
    pub injector: Option<Arc<Injector>>,
    /// Total memory in MiB, for memtables, page caches and overhead.
    pub memory_mib: u32,
    /// How long a node may be down before its replicas are recreated elsewhere; `None` for the default.
    pub replace_after_seconds: Option<u32>,
    /// Whether requests above a table's throughput are throttled. They are metered either way.
    pub throttle: bool,
    /// Throughput limit per partition, in write units per second; `None` for the default.
    pub partition_units: Option<u32>,
    /// Whether tables can be archived and restored. Until used, this only costs some WAL space.
    pub archives: bool,
    /// The root key, with absolute paths; an empty section generates one. Defaults to the creation setting, or none.
    pub encryption: Option<EncryptionSection>,
    /// The I/O backend of nodes and metadata servers.
    pub io_backend: IoBackend,
    /// How long a shard polls after its last datagram.
    pub busy_poll_microseconds: u32,
    /// Whether files are sparse while there is little data.
    pub sparse_files: bool,
    /// Whether global index reads through a router wait for earlier writes.
    pub consistent_index_reads: bool,
    /// Number of routers. They listen on consecutive ports.
    pub routers: u16,
    /// What the admin endpoint shows, if the router is part of this process.
    pub metrics: MetricsRenderer,
    /// The commit of the running binary, if known.
    pub commit: Option<&'static str>,
    /// Called once native clients are served. The routers open their ports when it returns.
    pub before_routers: Arc<dyn Fn() -> Result<(), LocalError> + Send + Sync>,
    /// Set to cancel startup.
    pub cancel: Arc<AtomicBool>,
}

/// The region of a single local cluster.
pub const REGION_DEFAULT: &str = "us-east-1";

/// Default memory of all shards together, if the machine has at least twice as much.
const MEMORY_MIB_DEFAULT: u32 = 1536;

/// Default memory of all shards together, in MiB.
pub fn memory_mib_default() -> u32 {
    let half = memory_bytes().map_or(u64::MAX, |bytes| bytes >> 21);
    u32::try_from(half).map_or(MEMORY_MIB_DEFAULT, |half| half.min(MEMORY_MIB_DEFAULT))
}

impl LocalConfig {
    /// The cluster that benches measure: three nodes of one core on free ports, with no work besides the requests.
    pub fn measured(data: PathBuf) -> LocalConfig {
        LocalConfig {
            data,
            nodes: Some(3),
            zones: None,
            cores_per_node: Some(1),
            metadata_servers: 0,
            http: SocketAddr::new(HOST, 0),
            admin: SocketAddr::new(HOST, 0),
            node_port: None,
            region: REGION_DEFAULT.to_owned(),
            zone: None,
            stretch: None,
            processes: false,
            program: None,
            authentication: AuthenticationMode::Off,
            accept_without_effect: false,
            allowed_origins: None,
            trusted_proxies: None,
            injector: None,
            memory_mib: memory_mib_default(),
            replace_after_seconds: None,
            throttle: false,
            partition_units: None,
            archives: false,
            encryption: None,
            io_backend: IoBackend::Auto,
            busy_poll_microseconds: 0,
            sparse_files: false,
            consistent_index_reads: false,
            routers: 1,
            metrics: Arc::new(String::new),
            commit: None,
            before_routers: Arc::new(|| Ok(())),
            cancel: Arc::default(),
        }
    }
}

pub struct LocalCluster {
    data: PathBuf,
    node_count: usize,
    /// Where each router listens.
    routers: Vec<Addresses>,
    parts: Components,
    /// Released when the process ends, however it ends.
    _lock: fs::File,
}

enum Components {
    /// Threads of this process.
    Threads(Threads),
    /// Supervised child processes. `others` are the metadata servers and routers, which depend on the nodes.
    Processes { nodes: Vec<SupervisedProcess>, others: Vec<SupervisedProcess> },
}

impl LocalCluster {
    /// Starts a cluster; returns when the DynamoDB API answers.
    ///
    /// # Errors
    /// See [`LocalError`]; what had been started is stopped again.
    pub fn start(mut config: LocalConfig) -> Result<LocalCluster, LocalError> {
        assert!(config.injector.is_none() || !config.processes, "a router process injects no errors");
        layout::check_flags(&config)?;
        layout::reject_foreign(&config.data)?;
        let lock = layout::lock(&config.data)?;
        check_migration(&config)?;
        evenkeel_driver::make_private(&config.data);
        let saved = layout::prepare(&config)?;
        layout::check_zone(config.zone.as_deref(), saved.zone_count())?;
        let key_file = config.data.join(KEY_FILE);
        if !key_file.exists() {
            SealingKey::create(&key_file)?;
        }
        (config.nodes, config.cores_per_node) = (Some(saved.nodes), Some(saved.cores_per_node));
        let storage = layout::storage_section(&config)?;
        config.io_backend = fallback::choose_backend(config.io_backend, &config.data);
        let needs = config.needs();
        let memory = |bytes| diagnostics::memory(bytes, needs.memory_bytes, needs.memory_settings);
        if let Some(finding) = memory_bytes().map(memory).filter(Finding::is_fatal) {
            warn(finding);
        }
        programs(&config, saved.nodes).iter().try_for_each(Program::await_previous)?;
        let (routers, parts) = if config.processes {
            start_processes(&config, saved, &storage)?
        } else {
            let threads = Threads::start(&config, saved, &storage)?;
            (threads.addresses(), Components::Threads(threads))
        };
        let node_count = match &parts {
            Components::Threads(threads) => threads.node_count(),
            Components::Processes { nodes, .. } => nodes.len(),
        };
        Ok(LocalCluster { data: config.data, node_count, routers, parts, _lock: lock })
    }

    /// The first router's DynamoDB API address.
    pub fn endpoint(&self) -> SocketAddr {
        self.routers[0].http
    }

    /// Where the DynamoDB API of each router listens.
    pub fn endpoints(&self) -> Vec<SocketAddr> {
        self.routers.iter().map(|router| router.http).collect()
    }

    /// The first router's admin address.
    pub fn admin(&self) -> SocketAddr {
        self.routers[0].admin
    }

    /// The file that a native client needs to connect.
    pub fn client_file(&self) -> PathBuf {
        self.data.join(CLIENT_FILE)
    }

    /// The file with the key that encrypts user secrets.
    pub fn key_file(&self) -> PathBuf {
        self.data.join(KEY_FILE)
    }

    /// The file with a node's process id, if nodes are processes.
    pub fn pid_file(&self, node: u32) -> PathBuf {
        self.data.join(format!("node-{node}.pid"))
    }

    /// Disables restarts of a node process, to simulate a lost machine.
    pub fn keep_down(&self, node: u32) {
        if let Components::Processes { nodes, .. } = &self.parts {
            processes::keep_down(nodes, &self.pid_file(node));
        }
    }

    /// Begins a graceful restart of the first router, if it is a process.
    pub fn restart_router(&self) {
        if let Components::Processes { others, .. } = &self.parts {
            processes::restart(others, &routers::name(1));
        }
    }

    pub fn node_count(&self) -> usize {
        self.node_count
    }

    /// Resolves when an in-process node or metadata server stops unexpectedly; [`LocalCluster::stop`] then returns the
    /// cause. Nodes removed from the cluster do not count. Separate processes are restarted instead.
    pub async fn node_exited(&mut self) {
        match &mut self.parts {
            Components::Threads(threads) => threads.ended().await,
            Components::Processes { .. } => std::future::pending().await,
        }
    }

    /// Stops everything gracefully.
    ///
    /// # Errors
    /// The first node or metadata server that had failed.
    pub fn stop(self) -> Result<(), LocalError> {
        match self.parts {
            Components::Threads(threads) => threads.stop()?,
            Components::Processes { nodes, others } => {
                processes::stop(others);
                processes::stop(nodes);
            }
        }
        Ok(())
    }
}

/// Starts everything as processes. Also returns the routers' addresses.
fn start_processes(
    config: &LocalConfig,
    mut saved: StoredSettings,
    storage: &StorageSection,
) -> Result<(Vec<Addresses>, Components), LocalError> {
    let preferred = layout::preferred_entries(config, &saved)?;
    let entries = preferred.map_or_else(|| layout::choose_entries(&saved, config.metadata_servers), Ok)?;
    layout::write_nodes(config, &saved, &entries, storage)?;
    config.start_relays(&entries)?;
    let mut programs = programs(config, saved.nodes);
    let mut servers = programs.split_off(entries.len());
    let router_programs = servers.split_off(config.metadata_servers.into());
    let waiting = StartupNotice::until("the nodes have replayed their WALs");
    let can_run = |missing: &[usize]| saved.formed && has_quorum(&entries, missing);
    let nodes = processes::start(programs, can_run, &config.cancel)?;
    drop(waiting);
    let mut others = Vec::new();
    let starting = layout::formed(config, &mut saved, &entries, storage).and_then(|()| {
        // A restarted router must keep its address.
        let addresses = routers::addresses(config)?;
        layout::write_clients(config, &saved, &entries, &addresses)?;
        metadata::write(config, &saved, &entries)?;
        await_catalogue(config, &entries, std::future::pending())?;
        others = processes::start(servers, |_| false, &config.cancel)?;
        (config.before_routers)()?;
        others.extend(processes::start(router_programs, |_| false, &config.cancel)?);
        Ok(addresses)
    });
    match starting {
        Ok(addresses) => Ok((addresses, Components::Processes { nodes, others })),
        Err(error) => {
            processes::stop(others);
            processes::stop(nodes);
            Err(error)
        }
    }
}

/// Makes the nodes' check of their peers early if one was started by hand. Afterwards their files have new ports, on which
/// they would not find it.
fn check_migration(config: &LocalConfig) -> Result<(), NodeError> {
    let files = (1..).map(|id| node_file(&config.data, id)).take_while(|file| file.exists());
    let files: Vec<PathBuf> = files.collect();
    if !files.iter().any(|file| evenkeel_node::is_in_use(&file.with_file_name("data"))) {
        return Ok(());
    }
    files.iter().try_for_each(|file| evenkeel_node::check_migration(&NodeConfig::load(file)?, &config.cancel))
}

/// The processes of a cluster: first its nodes, then its metadata servers, and the routers last.
fn programs(config: &LocalConfig, nodes: u16) -> Vec<Program> {
    let data = &config.data;
    let node = |id: u32| Program::new(config, format!("node-{id}"), "node", node_file(data, id));
    let metadata =
        |number: u16| Program::new(config, metadata::name(number), "metadata", metadata::file(data, number));
    let router =
        |number: u16| Program::new(config, routers::name(number), "router", router_file(data, number));
    let others = (1..=config.metadata_servers).map(metadata).chain((1..=config.routers).map(router));
    (1..=u32::from(nodes)).map(node).chain(others).collect()
}

/// Whether the catalogue has a majority without the nodes at these indexes.
fn has_quorum(entries: &[NodeEntry], missing: &[usize]) -> bool {
    let copies = layout::catalogue_size(entries);
    missing.iter().filter(|&&index| index < copies).count() * 2 < copies
}

/// Reports why a node is missing; the others run without it.
fn warn_missing(fault: &impl std::fmt::Display) {
    warn(format_args!("{fault}; the other nodes run without it"));
}

/// Prints a message to standard error, ignoring write errors.
fn warn(text: impl std::fmt::Display) {
    let _ = evenkeel_process::output::Stderr.write_all(format!("{text}\n").as_bytes());
}
