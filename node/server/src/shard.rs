//! One shard on its core: opens what is on disk, then serves until it is told to stop.

use crate::archiving::{Archive, CoreArchive};
use crate::config::NodeConfig;
use crate::health::Health;
use crate::identity::Identity;
use crate::limits::HAND_OVER_PATIENCE;
use crate::links::Links;
use crate::live::Live;
use crate::names::Names;
use crate::peers::Peers;
use crate::quarantine::Quarantine;
use crate::registration::register;
use crate::rejoin::rejoin;
use crate::report::Reporter;
use crate::reporting::{report, room_bytes};
use crate::rooms::Rooms;
use crate::service::{self, CATALOGUE_GENERATION, CoreShard, Service, ServiceHandle};
use crate::store::Store;
use crate::tending::tend;
use crate::traces::Traces;
use evenkeel_control::joining::Rejected;
use evenkeel_control::metadata::LedGroups;
use evenkeel_control::{Nodes, see_to_strangers, stand_in_for_failed};
use evenkeel_driver::{Core, DiskConfig, GlommioRuntime, UringDisk, findings, kernel_release};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{NodeId, Place, ShardId, encode_item};
use evenkeel_partition::{CoreConfig, CreateError, OUTCOMES_KEPT_NS, Shard, Stopped};
use evenkeel_quic::{Endpoint, EndpointConfig, EndpointLimits};
use evenkeel_storage::{
    Engine, EngineConfig, Limits, OpenError, PageSettings, Recovery, ScrubFault, WalConfig, WalFailed,
    refuse_later,
};
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::watch;

/// The page file grows in steps of this size.
const PAGE_FILE_STEP_BYTES: u64 = 16 << 20;

/// How often the counters are copied to the metrics, and the log's health is checked.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Longest wait for requests under way when the shard stops; longer than a call to another shard takes.
const DRAIN_PATIENCE: Duration = Duration::from_secs(3);
/// Polling interval while these requests end.
const DRAIN_PAUSE: Duration = Duration::from_millis(1);

/// Why a shard did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ShardError {
    /// The data directory could not be opened.
    #[error(transparent)]
    Disk(#[from] evenkeel_driver::OpenError),
    /// The log could not be opened.
    #[error("cannot open the WAL in {}: {source}", directory.display())]
    Engine {
        /// The shard's directory.
        directory: PathBuf,
        /// What is wrong.
        source: OpenError,
    },
    /// A partition in the log cannot be understood.
    #[error(transparent)]
    Partitions(#[from] evenkeel_partition::OpenError),
    /// The UDP port could not be opened.
    #[error(transparent)]
    Bind(#[from] evenkeel_quic::BindError),
    /// The catalogue could not be created.
    #[error("the catalogue could not be created: {0}")]
    Catalogue(#[from] CreateError),
    /// The cluster does not take the node in.
    #[error("the cluster rejected this node: {0}")]
    Refused(Rejected),
    /// The shard has stopped while the node was running.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The log failed while the shard was being closed.
    #[error(transparent)]
    Log(#[from] WalFailed),
}

/// Everything that a shard's thread is given.
pub struct ShardPlan {
    /// The node's configuration.
    pub config: Arc<NodeConfig>,
    /// What of it may change while the node runs.
    pub live: Arc<Live>,
    /// The node's certificates, as they are now.
    pub identity: watch::Receiver<Identity>,
    /// The addresses of other nodes whose hosts have names.
    pub names: Arc<Names>,
    /// Which shard.
    pub shard: ShardId,
    /// Drawn when the node started.
    pub incarnation: u64,
    /// What the node's disk is known by.
    pub store: Store,
    /// Where the shard says whether it can do its work.
    pub health: Arc<Health>,
    /// Where the shard says how much time its core has to spare.
    pub rooms: Arc<Rooms>,
    /// What the node has kept of requests that were followed.
    pub traces: Arc<Traces>,
    /// The groups that the node leads.
    pub led: Arc<LedGroups>,
    /// The node's archive, if it keeps one.
    pub archive: Option<Archive>,
    /// Turns true when the shard shall stop.
    pub stop: watch::Receiver<bool>,
}

/// The directory of a shard.
pub fn directory(data: &Path, shard: ShardId) -> PathBuf {
    data.join(format!("shard-{:04}", shard.0))
}

/// Runs a shard on this core until it is told to stop; `ready` is called when it listens.
///
/// # Errors
/// See [`ShardError`].
pub async fn run(core: Core, plan: ShardPlan, ready: impl FnOnce()) -> Result<(), ShardError> {
    let (engine, recovery) = open_engine(&core, &plan).await?;
    let quarantine = Quarantine::impose(directory(&plan.config.node.data, plan.shard), &engine, &recovery);
    let runtime = core.runtime();
    let place = Place { node: NodeId(plan.config.node.id), shard: plan.shard };
    let endpoint = bind(&core, &plan)?;
    let founders = plan.config.catalogue();
    let holders = founders.iter().map(|founder| founder.place);
    let nodes = Rc::new(Nodes::new(plan.config.addresses(), holders.collect()));
    let cluster = plan.config.cluster_id().expect("checked when the configuration was read");
    let names = plan.names.clone();
    let (own, incarnation) = (place.node, plan.incarnation);
    let peers = Peers::new(core.clone(), endpoint.clone(), cluster, own, incarnation, nodes.clone(), names);
    let peers = Rc::new(peers);
    let links = Links::new(core.clone(), place, peers.clone(), nodes.clone());
    links.write_log_in(engine.log_version());
    let archive = CoreArchive::new(plan.archive.clone(), plan.live.clone(), &engine, core.background());
    let config = CoreConfig { referee: archive.referee(), ..CoreConfig::new(place, links.clone()) };
    let shard = Rc::new(Shard::open(engine.clone(), runtime, config, &recovery)?);
    drop(recovery);
    tell_of_broken(&plan, &shard);
    found_catalogue(&plan, &shard).await?;
    let scrub = begin_scrub(&core, &plan, &engine);
    let identity = identity(&plan, nodes, archive);
    let (traces, led) = (plan.traces.clone(), plan.led.clone());
    let service = Rc::new(Service::new(identity, shard, peers, links, traces, led, core.runtime()));
    service.start_control();
    // In a task of its own: each batch of datagrams wakes it several times, and would wake the work below as well.
    core.spawn(endpoint.run(ServiceHandle(service.clone())));
    let ended = work(&plan, &service, &endpoint, quarantine, ready).await;
    hand_over(&core, &service).await;
    drain(&core, &service).await;
    endpoint.shutdown().await;
    ended?;
    let closed = engine.close().await;
    // A task that outlived the core would keep its files open and locked.
    while scrub.strong_count() > 0 {
        core.sleep(DRAIN_PAUSE).await;
    }
    Ok(closed?)
}

/// Hands over the leaderships of this shard, so that clients need not wait for elections. Requests that arrive
/// meanwhile are told whom to ask.
async fn hand_over(core: &Core, service: &Service) {
    if service.shard.failure().is_some() {
        return;
    }
    let mut waited = Duration::ZERO;
    while service.shard.hand_over() > 0 && waited < HAND_OVER_PATIENCE {
        core.sleep(DRAIN_PAUSE).await;
        waited += DRAIN_PAUSE;
    }
    // Requests that this shard took as leader are answered by now, or have been told to ask again.
    core.sleep(DRAIN_PAUSE).await;
}

/// Turns new requests away and waits for those under way. A task that outlived the core would keep its files open and
/// locked.
async fn drain(core: &Core, service: &Service) {
    service.shard.close();
    service.links.close();
    let control = service.control.borrow().clone();
    if let Some(control) = &control {
        control.close();
    }
    service.succession.close();
    service.close_keeper();
    let archive = &service.identity.archive;
    archive.close();
    let is_idle = || service.succession.is_idle() && control.as_ref().is_none_or(|control| control.is_idle());
    let idle = || service.counts.under_way() == 0 && !service.keeps_map() && archive.is_over() && is_idle();
    let mut waited = Duration::ZERO;
    while !idle() && waited < DRAIN_PATIENCE {
        core.sleep(DRAIN_PAUSE).await;
        waited += DRAIN_PAUSE;
    }
}

/// Reports until the shard shall stop, or its log has failed.
async fn work(
    plan: &ShardPlan,
    service: &Rc<Service>,
    endpoint: &Endpoint,
    quarantine: Quarantine,
    ready: impl FnOnce(),
) -> Result<(), ShardError> {
    let mut watching = pin!(quarantine.watch(service));
    let mut registering = pin!(register(plan, service));
    let mut registered = false;
    let mut rejoining = pin!(rejoin(service));
    let mut rejoined = false;
    let is_heard = Cell::new(false);
    let mut reporting = pin!(report(plan, service, &is_heard));
    let mut standing_in = pin!(stand_in_for_failed(&service.succession));
    let mut seeing = pin!(see_to_strangers(&service.succession));
    let mut tending = pin!(tend(service));
    // Nobody sends a new node requests before the cluster has taken it in, and places partitions on it.
    let waits = plan.store.is_fresh;
    let mut ready = Some(ready);
    let mut reporter = Reporter::new(plan.config.node.id, plan.shard);
    let mut was_full = false;
    let mut stop = plan.stop.clone();
    let mut identity = plan.identity.clone();
    loop {
        renew_identity(endpoint, &mut identity);
        service.start_keeper();
        service.identity.archive.start(&service.shard, service.identity.place);
        reporter.report(service, endpoint.statistics(), room_bytes(plan, service));
        plan.health.set_catching_up(plan.shard.0.into(), service.health().health.is_catching_up);
        plan.health.look(plan.shard.0.into(), &service.shard, &service.links);
        plan.health.look_at_map(plan.shard.0.into(), service.lacks_tables());
        if registered && is_heard.get() || !waits {
            ready.take().into_iter().for_each(|ready| ready());
        }
        let is_full = service.shard.is_disk_full();
        if is_full != was_full {
            tell_of_disk(plan, is_full);
            was_full = is_full;
        }
        if let Some(failure) = service.shard.failure() {
            return Err(failure.into());
        }
        let mut pause = pin!(service.runtime.until_round(REPORT_EVERY));
        let mut stopped = pin!(stop.wait_for(|stop| *stop));
        let over = poll_fn(|context| {
            if !registered && let Poll::Ready(result) = registering.as_mut().poll(context) {
                registered = true;
                return Poll::Ready(result.map(|()| false));
            }
            if !rejoined && rejoining.as_mut().poll(context).is_ready() {
                rejoined = true;
            }
            let was_heard = is_heard.get();
            // These never end.
            let _ = reporting.as_mut().poll(context);
            let _ = standing_in.as_mut().poll(context);
            let _ = seeing.as_mut().poll(context);
            let _ = watching.as_mut().poll(context);
            let _ = tending.as_mut().poll(context);
            if is_heard.get() != was_heard {
                return Poll::Ready(Ok(false));
            }
            // An error means that the node's handle is gone, so nobody else can stop the shard.
            if stopped.as_mut().poll(context).is_ready() {
                return Poll::Ready(Ok(true));
            }
            pause.as_mut().poll(context).map(|()| Ok(false))
        });
        if over.await? {
            return Ok(());
        }
    }
}

/// Shows the newest certificates on new connections.
pub fn renew_identity(endpoint: &Endpoint, identity: &mut watch::Receiver<Identity>) {
    // An error means that nobody looks after the certificates any more, because the node stops.
    if !identity.has_changed().unwrap_or(false) {
        return;
    }
    let Identity { server, client, .. } = identity.borrow_and_update().clone();
    if let Err(error) = endpoint.renew(Some(server), client) {
        tracing::error!("cannot load the renewed certificates: {error}");
    }
}

fn tell_of_disk(plan: &ShardPlan, is_full: bool) {
    let (node, data) = (plan.config.node.id, plan.config.node.data.display());
    match is_full {
        true => {
            tracing::error!(node, %data, "the disk is full: this node serves only reads and deletes until space is freed")
        }
        false => tracing::info!(node, %data, "disk space is available again"),
    }
}

async fn open_engine(
    core: &Core,
    plan: &ShardPlan,
) -> Result<(Engine<UringDisk, GlommioRuntime>, Recovery), ShardError> {
    let directory = directory(&plan.config.node.data, plan.shard);
    let disk = core.open_disk(&directory, DiskConfig::default()).await?;
    if let Err(source) = refuse_later(&disk).await {
        return Err(ShardError::Engine { directory, source });
    }
    // Only one shard logs this: every core would say the same.
    if plan.shard == ShardId(0) {
        warn_of_slow_wake_ups(plan.config.node.id, &disk);
    }
    let storage = &plan.config.storage;
    let config = EngineConfig {
        cluster: plan.config.cluster_id().expect("checked when the configuration was read"),
        node: NodeId(plan.config.node.id),
        shard: plan.shard,
        wal: WalConfig::new(storage.wal_segment_bytes, storage.wal_bytes_max),
        table_bytes_max: storage.table_bytes_max,
        pages: PageSettings {
            step_bytes: PAGE_FILE_STEP_BYTES,
            bytes_max: storage.page_bytes_max,
            cache_bytes: storage.page_cache_bytes,
            limits: Limits::default(),
        },
        notes_ns: OUTCOMES_KEPT_NS,
        held_log_bytes: plan
            .config
            .archive
            .as_ref()
            .map_or(0, |archive| archive.backlog_bytes(storage.wal_bytes_max)),
    };
    let runtime = core.runtime();
    let began_ns = runtime.now_ns();
    let opened = match Engine::open(disk.clone(), runtime, config.clone()).await {
        Err(damage @ OpenError::Corrupt { .. }) => {
            tracing::error!(node = plan.config.node.id, shard = plan.shard.0, "disk corruption: {damage}");
            Engine::salvage(disk, runtime, config).await
        }
        opened => opened,
    };
    let (engine, recovery) = opened.map_err(|source| ShardError::Engine { directory, source })?;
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
    if let Some(cut) = &recovery.cut {
        tracing::info!(
            node = plan.config.node.id,
            shard = plan.shard.0,
            ?cut,
            "unacknowledged WAL tail truncated"
        );
    }
    Ok((engine, recovery))
}

/// If requests are slow later, the log shows the reason.
fn warn_of_slow_wake_ups(node: u32, disk: &UringDisk) {
    let Some(test) = disk.self_test() else { return };
    let finding = findings::wake_ups(test.wake_up, &kernel_release());
    if finding.fault.is_some() {
        tracing::warn!(node, "{finding}");
    }
}

/// Logs which partitions have a broken copy here, and what becomes of them.
fn tell_of_broken(plan: &ShardPlan, shard: &CoreShard) {
    let (node, own) = (plan.config.node.id, plan.shard.0);
    for copy in shard.broken() {
        tracing::error!(node, shard = own, "{}", service::refusal_of(&copy));
    }
}

/// Begins to look for damage in the background, at the pace that the configuration says. The search ends when the
/// returned handle is dropped.
fn begin_scrub(core: &Core, plan: &ShardPlan, engine: &Engine<UringDisk, GlommioRuntime>) -> Weak<()> {
    let (live, engine) = (plan.live.clone(), engine.clone());
    let (node, shard, under_way) = (plan.config.node.id, plan.shard.0, Rc::new(()));
    let ended = Rc::downgrade(&under_way);
    core.background().spawn(async move {
        let report = |fault: &ScrubFault| tracing::error!(node, shard, "disk corruption: {fault}");
        engine.scrub(|| live.scrub_bytes_per_second(), report).await;
        drop((engine, under_way));
    });
    ended
}

fn bind(core: &Core, plan: &ShardPlan) -> Result<Endpoint, ShardError> {
    let own = plan.config.own();
    let Identity { server, client, reset_key } = plan.identity.borrow().clone();
    let config = EndpointConfig {
        addr: SocketAddr::new(plan.config.listen(), own.port + plan.shard.0),
        server_tls: Some(server),
        client_tls: client,
        reset_key: Some(reset_key),
        spin: Duration::ZERO,
        limits: EndpointLimits::default(),
    };
    Ok(Endpoint::bind(core, config)?)
}

/// Founds partition 0 if the cluster is being formed and this shard should hold it.
async fn found_catalogue(plan: &ShardPlan, shard: &CoreShard) -> Result<(), ShardError> {
    let own = Place { node: NodeId(plan.config.node.id), shard: plan.shard };
    let founders = plan.config.catalogue();
    let row = PartitionRow::catalogue(founders.clone());
    // If part of the log is lost, partition 0 may have been here before.
    let here = shard.serving(row.id, CATALOGUE_GENERATION).is_some()
        || shard.broken_copy(row.id).is_some()
        || shard.is_forgetful();
    let founder = founders.iter().find(|founder| founder.place == own);
    let Some(founder) = founder.filter(|_| plan.config.cluster.form && !here) else { return Ok(()) };
    let stored = encode_item(&row.to_attributes());
    Ok(shard.create_member(row.id, &stored, &founders, (*founder).into()).await?)
}

fn identity(plan: &ShardPlan, nodes: Rc<Nodes>, archive: CoreArchive) -> service::Identity {
    service::Identity {
        cluster: plan.config.cluster_id().expect("checked when the configuration was read"),
        place: Place { node: NodeId(plan.config.node.id), shard: plan.shard },
        store: plan.store.id,
        incarnation: plan.incarnation,
        nodes,
        founders: plan.config.catalogue(),
        live: plan.live.clone(),
        rooms: plan.rooms.clone(),
        archive: Rc::new(archive),
    }
}
