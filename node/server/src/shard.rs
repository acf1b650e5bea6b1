//! One shard on its core: opens what is on disk, then serves until it is told to stop.

use crate::background_io::{PhaseTracker, report_foreground};
use crate::config::NodeConfig;
use crate::core_types::{CoreService, CoreShard, ShardDisk};
use crate::dns::DnsCache;
use crate::drive_watch::DriveWatch;
use crate::encryption::NodeKeys;
use crate::enrollment::{QuicSeeds, Record, SavedSeeds};
use crate::gateway::GatewayPort;
use crate::global_metrics::pause;
use crate::health::Health;
use crate::identity::Identity;
use crate::links::Links;
use crate::panics::{self, RegisteredShard};
use crate::peers::Peers;
use crate::quarantine::{Quarantine, QuarantinedTables, injected_limits, injected_partitions};
use crate::report::Reporter;
use crate::revocations;
use crate::sampler::{Measurements, Sampler};
use crate::store::{ShardStore, Store};
use crate::transport::{QuicTransport, ShardHandler};
use evenkeel_control::Nodes;
use evenkeel_control::registration::RegistrationError;
use evenkeel_driver::{Core, CoreDisk, CoreRuntime, DiskConfig, diagnostics, kernel_release};
use evenkeel_host::Runtime;
use evenkeel_host::join::unless;
use evenkeel_host::queue::{DriveQueue, QueuedDisk};
use evenkeel_model::{NodeId, ShardAddr, ShardId};
use evenkeel_node_service::archive::{Archive, ShardArchive};
use evenkeel_node_service::enrollment::discover;
use evenkeel_node_service::{Halt, NodeState, Relay, bootstrap_catalogue, catalogue_members, damage_message};
use evenkeel_partition::{CoreConfig, CreateError, Job, OUTCOME_TTL_NS, Shard, Stopped};
use evenkeel_quic::limits::CLIENT_CONNECTIONS_MIN;
use evenkeel_quic::{Endpoint, EndpointConfig, EndpointLimits};
use evenkeel_storage::{
    DriveBudget, Engine, EngineConfig, OpenError, PageSettings, Recovery, ScrubFault, WalConfig, WalFailed,
    reject_newer,
};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The page file grows in steps of this size.
const PAGE_FILE_STEP_BYTES: u64 = 16 << 20;

/// Polling interval while the scrub ends.
const DRAIN_PAUSE: Duration = Duration::from_millis(1);

/// Why a shard did not start, or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum ShardError {
    #[error(transparent)]
    Disk(#[from] evenkeel_driver::OpenError),
    #[error("cannot open the WAL in {}: {source}", directory.display())]
    Engine { directory: PathBuf, source: OpenError },
    #[error(transparent)]
    Partitions(#[from] evenkeel_partition::OpenError),
    #[error(transparent)]
    Bind(#[from] evenkeel_quic::BindError),
    #[error("the catalogue could not be created: {0}")]
    Catalogue(#[from] CreateError),
    #[error(transparent)]
    Store(#[from] crate::store::StoreError),
    #[error("the cluster rejected this node: {0}")]
    Refused(RegistrationError),
    /// The shard has stopped while the node was running.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Log(#[from] WalFailed),
}

/// The inputs of a shard's thread.
pub struct ShardPlan {
    pub config: Arc<NodeConfig>,
    /// What the node's shards share.
    pub node: NodeState,
    /// The node's current certificates.
    pub identity: watch::Receiver<Identity>,
    /// The host name cache.
    pub names: Arc<DnsCache>,
    pub shard: ShardId,
    /// The node's drives.
    pub store: Arc<Store>,
    /// The background I/O budget of the shard's drive.
    pub drive_budget: Arc<DriveBudget>,
    /// The bound on that drive's operations in flight.
    pub drive_queue: Arc<DriveQueue>,
    /// How the node got its id.
    pub record: Record,
    pub quarantined_tables: QuarantinedTables,
    /// The keys of an encrypted node.
    pub keys: Option<Arc<NodeKeys>>,
    /// Where the shard reports its health.
    pub health: Arc<Health>,
    /// Where the shard reports its figures for the console.
    pub measurements: Measurements,
    pub hazards: evenkeel_process::samples::Hazards,
    /// The node's archive, if it keeps one.
    pub archive: Option<Archive>,
    pub stop: watch::Receiver<bool>,
    /// Signals that the shard no longer needs the archive.
    pub flushed: std::sync::mpsc::Sender<()>,
}

impl ShardPlan {
    fn storage(&self) -> &ShardStore {
        &self.store.shards[usize::from(self.shard.0)]
    }
}

/// Runs a shard on this core until it is told to stop; `ready` is called when it listens.
pub async fn run(core: Core, plan: ShardPlan, ready: impl FnOnce()) -> Result<(), ShardError> {
    let (engine, recovery, disk) = open_engine(&core, &plan).await?;
    let runtime = core.runtime();
    let place = ShardAddr { node: NodeId(plan.config.node.id), shard: plan.shard };
    let directory = plan.storage().directory.clone();
    let drive = DriveWatch::new(disk, engine.clone(), directory.clone()).await;
    let registered = RegisteredShard { node: place.node, directory, panics: plan.node.panics.clone() };
    let quarantine = Quarantine::impose(registered, &plan.quarantined_tables, &engine, &recovery);
    let endpoint = bind(&core, &plan)?;
    endpoint.reject_revoked(&plan.node.trust);
    let initial = plan.node.initial_members.iter().map(|member| &member.address);
    let initial_members = match initial.len() {
        0 => plan.config.catalogue(),
        _ => catalogue_members(initial.clone().map(|member| member.id)),
    };
    let holders = initial_members.iter().map(|founder| founder.place);
    let nodes = Rc::new(Nodes::new(plan.config.addresses(), holders.collect()));
    for member in initial {
        nodes.add_hint(member.clone());
    }
    let cluster = plan.config.cluster_id().expect("checked when the configuration was read");
    let names = plan.names.clone();
    let own = place.node;
    let incarnation = plan.node.incarnation;
    let peers = Peers::new(core.clone(), endpoint.clone(), cluster, own, incarnation, nodes.clone(), names);
    let peers = Rc::new(peers);
    let links = Links::new(core.clone(), place, peers.clone(), nodes.clone());
    links.set_log_version(engine.log_version());
    let archive =
        ShardArchive::new(plan.archive.clone(), plan.node.settings.clone(), &engine, core.background());
    let settings = plan.node.settings.clone();
    let defaults = CoreConfig::new(place, links.clone());
    let config = CoreConfig {
        transfers_max: plan.config.buffers().transfers_max.unwrap_or(defaults.transfers_max),
        snapshot_bytes_per_second: Rc::new(move || settings.snapshot_bytes_per_second()),
        verifier: archive.verifier(),
        epoch: plan.storage().epoch,
        trusts_lease: plan.config.node.lease.trusts_lease(),
        planted_settings_panics: injected_partitions(&plan.storage().directory, "inject-settings-panic"),
        ..defaults
    };
    let shard = Rc::new(Shard::open(engine.clone(), runtime, config, &recovery)?);
    drop(recovery);
    let running = Rc::downgrade(&shard);
    panics::look_up_tables(move |id| running.upgrade()?.try_table_of(id));
    log_broken(&plan, &shard);
    let store = plan.store.id;
    let replaces = plan.config.node.replaces.map(NodeId);
    let identity =
        evenkeel_node_service::Identity { cluster, place, store, replaces, nodes, initial_members };
    let is_enrolling = plan.record.id.is_some() && plan.shard == ShardId(0);
    if plan.config.cluster.form || is_enrolling {
        bootstrap_catalogue(&shard, &identity).await?;
    }
    if is_enrolling {
        plan.record.complete(&plan.config.node.data)?;
    }
    let saved = SavedSeeds::read(&plan.config.node.data[0]);
    let seeds = QuicSeeds {
        cluster,
        peers: peers.clone(),
        seeds: [plan.config.seeds(), saved.seeds.clone()].concat(),
    };
    let scrub = begin_scrub(&core, &plan, &engine);
    let transport = QuicTransport::new(runtime, peers, Some(links.clone()));
    let relay = Relay::start(&identity, &plan.node, transport.clone(), runtime);
    let service = CoreService::start(identity, plan.node.clone(), shard, archive, relay, runtime);
    transport.attach(&service);
    // In a task of its own: each batch of datagrams wakes it several times, and would wake the work below as well.
    let serving = endpoint.run(ShardHandler { service: service.clone(), transport, links: links.clone() });
    core.spawn(async move {
        runtime.set_task_name("network");
        serving.await;
    });
    let saving = async {
        if plan.shard == ShardId(0) {
            saved.follow(&runtime, &service.context.identity.nodes).await;
        }
        std::future::pending().await
    };
    let discovery = async {
        if !plan.config.cluster.seeds.is_empty() {
            unless(saving, discover(&service.heartbeats, &seeds)).await;
        }
        std::future::pending().await
    };
    let working = work(&core, &plan, &service, &links, &endpoint, (quarantine, drive), ready);
    let ended = unless(discovery, working).await.expect("discovery never ends the work");
    runtime.set_task_name("shutdown");
    plan.flushed.send(()).ok();
    service.auditor.flush_audit().await;
    service.transfer_leaderships().await;
    links.close();
    service.drain().await;
    endpoint.shutdown().await;
    ended?;
    let closed = engine.close().await;
    // A task that outlived the core would keep its files open and locked.
    while scrub.strong_count() > 0 {
        core.sleep(DRAIN_PAUSE).await;
    }
    Ok(closed?)
}

/// Runs the service and publishes its metrics and health, until the shard is stopped or fails.
async fn work(
    core: &Core,
    plan: &ShardPlan,
    service: &Rc<CoreService>,
    links: &Links,
    endpoint: &Endpoint,
    (quarantine, drive): (Quarantine, DriveWatch),
    ready: impl FnOnce(),
) -> Result<(), ShardError> {
    let mut ready = Some(ready);
    let mut was_full = false;
    let mut reporter = Reporter::new(core, plan.config.node.id, plan.shard, plan.config.stall_threshold());
    let mut sampler = Sampler::new(plan.measurements.clone(), plan.hazards);
    let mut stop = plan.stop.clone();
    let mut phase = PhaseTracker::default();
    // Usable space in the page file, plus the shard's share of the space that the file can grow into.
    let room_bytes =
        || service.context.shard.available_bytes(drive.free_bytes() / plan.storage().sharing_count);
    let on_round = async |has_joined: bool| {
        if plan.shard == ShardId(0) {
            service.context.report_quarantined_operations();
            revocations::copy_from_catalogue(service);
        }
        reporter.report(service, links, endpoint.statistics(), room_bytes()).await;
        pause(&service.context.runtime).await;
        phase.update(service, &plan.config.own().zone);
        report_foreground(service);
        sampler.tick(service, room_bytes);
        pause(&service.context.runtime).await;
        plan.health.set_catching_up(plan.shard.0.into(), service.heartbeats.health().health.is_catching_up);
        plan.health.observe(plan.shard.0.into(), &service.context.shard, links);
        let hang = drive.check(service.context.shard.health(), service.context.runtime.now_ns());
        plan.health.set_drive_hang(plan.shard.0.into(), hang);
        plan.health.record_map(plan.shard.0.into(), service.maps.lacks_tables());
        if let Some(keys) = &plan.keys {
            keys.report(
                plan.shard,
                service.context.shard.oldest_key_id(),
                &service.context.identity.nodes.map(),
            );
        }
        // A new node gets no requests before it has joined the cluster.
        if (has_joined || !plan.store.is_fresh)
            && let Some(ready) = ready.take()
        {
            ready();
        }
        let is_full = service.context.shard.is_disk_full();
        if is_full {
            let directory = plan.storage().directory.display();
            service.context.shard.health().record(Job::DiskFull, None, &Err::<(), _>(directory));
        }
        if is_full != was_full {
            log_disk(plan, is_full);
            was_full = is_full;
        }
    };
    let _held_work = (plan.shard == ShardId(0)).then(|| service.context.report_held_work());
    let quarantine = quarantine.watch(service);
    let watching = async {
        unless(drive.follow_free_space(&service.context.runtime), quarantine).await;
    };
    let running = unless(watching, service.run(room_bytes, on_round));
    // An error means that the node's handle is gone.
    let stopped = async {
        drop(stop.wait_for(|stop| *stop).await);
        Box::pin(evenkeel_node_service::archive::flush_archive(&service.context)).await;
    };
    let guard = revocations::guard(core, endpoint, &plan.identity, &plan.node.trust);
    let gateway = GatewayPort::new(core, plan, service);
    let stopped = async {
        unless(guard, unless(gateway.follow(), stopped)).await;
    };
    let halt = unless(stopped, running).await.flatten();
    gateway.close().await;
    match halt {
        Some(Halt::Rejected(rejected)) => Err(ShardError::Refused(rejected)),
        Some(Halt::Stopped(failure)) => Err(failure.into()),
        None => Ok(()),
    }
}

fn log_disk(plan: &ShardPlan, is_full: bool) {
    let node = plan.config.node.id;
    let data = plan.storage().directory.display();
    if is_full {
        tracing::error!(node, %data, "the disk is full: this shard serves only reads and deletes until space is freed");
    } else {
        tracing::info!(node, %data, "disk space is available again");
    }
}

async fn open_engine(
    core: &Core,
    plan: &ShardPlan,
) -> Result<(Engine<ShardDisk, CoreRuntime>, Recovery, ShardDisk), ShardError> {
    let directory = plan.storage().directory.clone();
    let disk = core.open_disk(&directory, DiskConfig::default()).await?;
    if plan.config.storage.sparse_files == Some(true) {
        disk.defer_preallocation();
    }
    // Only one shard logs this: every core would say the same.
    if plan.shard == ShardId(0) {
        warn_of_slow_wake_ups(plan.config.node.id, &disk);
    }
    let disk = QueuedDisk::new(disk, core.runtime(), &plan.drive_queue);
    if let Err(source) = reject_newer(&disk).await {
        return Err(ShardError::Engine { directory, source });
    }
    let storage = &plan.config.storage;
    let config = EngineConfig {
        cluster: plan.config.cluster_id().expect("checked when the configuration was read"),
        node: NodeId(plan.config.node.id),
        shard: plan.shard,
        wal: WalConfig {
            keys: plan.keys.as_ref().map(|keys| keys.data.clone()),
            ..WalConfig::new(storage.wal_segment_bytes, storage.wal_bytes_max)
        },
        memtable_bytes_max: storage.memtable_bytes_max,
        pages: PageSettings {
            step_bytes: PAGE_FILE_STEP_BYTES,
            bytes_max: storage.page_bytes_max,
            cache_bytes: storage.page_cache_bytes,
            limits: injected_limits(&directory),
        },
        metadata_ns: OUTCOME_TTL_NS,
        shrink_recent: evenkeel_partition::shrink_recent,
        held_log_bytes: plan
            .config
            .archive
            .as_ref()
            .map_or(0, |archive| archive.backlog_bytes(storage.wal_bytes_max)),
    };
    let runtime = core.runtime();
    let began_ns = runtime.now_ns();
    let opened = match crate::shard_engine::open(disk.clone(), runtime, config.clone()).await {
        Err(damage @ OpenError::Corrupt { .. }) => {
            tracing::error!(node = plan.config.node.id, shard = plan.shard.0, "disk corruption: {damage}");
            Engine::salvage(disk.clone(), runtime, config).await
        }
        opened => opened,
    };
    let (engine, recovery) = opened.map_err(|source| ShardError::Engine { directory, source })?;
    engine.background().share(plan.drive_budget.clone(), core.origin_ns());
    for gap in &recovery.gaps {
        tracing::error!(node = plan.config.node.id, shard = plan.shard.0, "disk corruption: {gap}");
    }
    tracing::info!(
        node = plan.config.node.id,
        shard = plan.shard.0,
        partitions = recovery.partitions.len(),
        entries = recovery.entries,
        log_bytes = recovery.bytes,
        milliseconds = (runtime.now_ns() - began_ns) / 1_000_000,
        "WAL replayed"
    );
    if recovery.flushed_bytes > 0 {
        tracing::info!(
            node = plan.config.node.id,
            shard = plan.shard.0,
            flushed_bytes = recovery.flushed_bytes,
            peak_bytes = recovery.memtable_bytes_peak,
            budget_bytes = storage.memtable_bytes_max,
            "memtables flushed during WAL replay, because they exceeded their budget"
        );
    }
    if let Some(cut) = &recovery.torn_tail {
        tracing::info!(
            node = plan.config.node.id,
            shard = plan.shard.0,
            ?cut,
            "unacknowledged WAL tail truncated"
        );
    }
    Ok((engine, recovery, disk))
}

/// If requests are slow later, the log shows the reason.
fn warn_of_slow_wake_ups(node: u32, disk: &CoreDisk) {
    let Some(test) = disk.self_test() else { return };
    let finding = diagnostics::wake_ups(test.wake_up, &kernel_release());
    if finding.fault.is_some() {
        tracing::warn!(target: "evenkeel_node::stalls", node, "{finding}");
    }
}

/// Logs this shard's broken replicas and how each is handled.
fn log_broken(plan: &ShardPlan, shard: &CoreShard) {
    let node = plan.config.node.id;
    let own = plan.shard.0;
    for copy in shard.broken() {
        tracing::error!(node, shard = own, "{}", damage_message(&copy));
    }
}

/// Starts the background scrub at the configured rate. The scrub has ended once the returned handle has no strong
/// references.
fn begin_scrub(core: &Core, plan: &ShardPlan, engine: &Engine<ShardDisk, CoreRuntime>) -> Weak<()> {
    let live = plan.node.settings.clone();
    let engine = engine.clone();
    let node = plan.config.node.id;
    let shard = plan.shard.0;
    let in_flight = Rc::new(());
    let ended = Rc::downgrade(&in_flight);
    let runtime = core.background();
    runtime.spawn(async move {
        runtime.set_task_name("scrub");
        let report = |fault: &ScrubFault| tracing::error!(node, shard, "disk corruption: {fault}");
        engine.scrubber().scrub(|| live.scrub_bytes_per_second(), report).await;
        drop((engine, in_flight));
    });
    ended
}

fn bind(core: &Core, plan: &ShardPlan) -> Result<Endpoint, ShardError> {
    let own = plan.config.own();
    let Identity { server, client, reset_key, .. } = plan.identity.borrow().clone();
    let config = EndpointConfig {
        addr: SocketAddr::new(plan.config.listen(), own.port + plan.shard.0),
        server_tls: Some(server),
        client_tls: client,
        reset_key: Some(reset_key),
        spin: plan.config.busy_poll(),
        limits: EndpointLimits {
            client_connections_max: plan.config.node.client_connections_max.unwrap_or(CLIENT_CONNECTIONS_MIN),
            client_buffer_bytes_max: plan.node.request_memory.buffer_bytes(),
            ..EndpointLimits::default()
        },
    };
    Ok(Endpoint::bind(core, config)?)
}
