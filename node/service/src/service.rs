//! The state of one shard's service, with its start and shutdown.

use crate::access::directory::{Directory, DirectoryCache};
use crate::archive::ShardArchive;
use crate::audit::Audit;
use crate::default_servers::ConfirmedServers;
use crate::detours::Detours;
use crate::forwarded_calls::CallQueue;
use crate::gateway::GatewayState;
use crate::handlers::{KeyManager, WriteRecord};
use crate::headroom::NodeHeadroom;
use crate::limits::HAND_OVER_TIMEOUT;
use crate::meters::Meters;
use crate::pacing::Pacing;
use crate::relay::Inbox;
use crate::requests::RequestCounts;
use crate::rpc::{GlobalTableClient, MemberClient, RegionClient, WorkerClient};
use crate::samples::Ring;
use crate::settings::{LiveSettings, Settings};
use crate::slowness::Slowness;
use crate::traces::Traces;
use crate::transport::Transport;
use evenkeel_admission::GlobalAdmission;
use evenkeel_changes::Counts;
use evenkeel_changes::routes::Routes;
use evenkeel_control::metadata::{LedGroups, MapUpdater};
use evenkeel_control::{Control, ControlParts, Members, Monitor, Nodes, Reconfigurator, Sample};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{
    ClusterId, Generation, MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId,
    encode_item,
};
use evenkeel_partition::{CoreMessage, CreateError, PendingWrites, Shard};
use evenkeel_regions::Replicator;
use evenkeel_trust::{Registry, Trust};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The generation of partition 0, which never changes.
pub const CATALOGUE_GENERATION: Generation = Generation(1);
/// Longest wait for requests in flight at shutdown; longer than a call to another shard takes.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Polling interval during shutdown.
const DRAIN_POLL: Duration = Duration::from_millis(1);

/// A shard's position in its cluster.
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// This shard.
    pub place: ShardAddr,
    /// The id of the node's data directory.
    pub store: u128,
    /// The node that this one replaces.
    pub replaces: Option<NodeId>,
    /// All known nodes.
    pub nodes: Rc<Nodes>,
    /// The initial members of partition 0.
    pub founders: Vec<ReplicaDescriptor>,
}

/// What all shards of a node share. A clone refers to the same state.
#[derive(Clone)]
pub struct NodeState {
    /// Chosen at random when the node starts.
    pub incarnation: u64,
    /// The commit of the running binary, if known.
    pub commit: Option<&'static str>,
    /// The node's name, if it has one.
    pub name: Option<String>,
    /// The initial members that `evenkeel bootstrap` chose, if this node is one.
    pub initial_members: Vec<evenkeel_wire::message::NamedNode>,
    /// The reloadable settings.
    pub settings: Arc<LiveSettings>,
    /// Users, table names and security settings.
    pub directory: Arc<Directory>,
    /// The keys of an encrypted node.
    pub keys: Option<Arc<dyn KeyManager>>,
    /// The node's revocation list.
    pub trust: Arc<Trust>,
    pub(crate) reports: Arc<Registry>,
    pub(crate) headroom: Arc<NodeHeadroom>,
    pub(crate) traces: Arc<Traces>,
    pub(crate) led: Arc<LedGroups>,
    pub(crate) inboxes: Arc<[Inbox]>,
    pub(crate) servers: Arc<ConfirmedServers>,
}

impl NodeState {
    /// The state of a node that starts with this many shards.
    pub fn new(incarnation: u64, shards: u16, settings: &Settings) -> NodeState {
        NodeState {
            incarnation,
            commit: None,
            name: None,
            initial_members: Vec::new(),
            settings: Arc::new(LiveSettings::new(settings)),
            trust: Trust::new(None),
            reports: Arc::default(),
            keys: None,
            headroom: Arc::new(NodeHeadroom::new(shards)),
            traces: Arc::default(),
            directory: Arc::default(),
            led: Arc::new(LedGroups::new(incarnation)),
            inboxes: (0..shards).map(|_| Inbox::default()).collect(),
            servers: Arc::default(),
        }
    }

    /// For simulations: the node loads no users and no security settings, as if there were none.
    #[must_use]
    pub fn without_users(self) -> NodeState {
        NodeState { directory: Arc::new(Directory::empty()), ..self }
    }
}

/// One shard's service.
pub struct Service<D: Disk, R: Runtime> {
    /// Its position in the cluster.
    pub identity: Identity,
    /// What it shares with the node's other shards.
    pub node: NodeState,
    /// Its replicas.
    pub shard: Rc<Shard<D, R>>,
    /// Its archiver, if the node has an archive.
    pub archive: Rc<ShardArchive<D, R>>,
    /// The control plane's RPC client.
    pub members: Rc<dyn Members>,
    /// The control plane, on shards that hold partition 0.
    pub control: RefCell<Option<Rc<Control>>>,
    /// Its request counters.
    pub counts: RequestCounts,
    /// Its admission control.
    pub meters: Meters<R>,
    /// Counters of the index, TTL and transaction workers.
    pub changes: Rc<Counts>,
    /// Replicates global tables to other regions.
    pub replicator: Rc<Replicator<D, R>>,
    /// Routes the requests of other regions.
    pub(crate) region_routes: Routes<WorkerClient<D, R>>,
    /// The executor of its tasks.
    pub runtime: R,
    /// The writes that wait for room.
    pub pacing: Pacing,
    pub(crate) detours: Detours,
    pub(crate) slowness: Slowness,
    pub(crate) audit: Audit,
    pub(crate) gateway: GatewayState,
    pub(crate) transport: Rc<dyn Transport>,
    pub(crate) directory: DirectoryCache,
    /// The writes that wait to be chosen without a task.
    pub(crate) pending_writes: PendingWrites<D, R, WriteRecord>,
    /// Changes the members of the groups that are led here.
    pub(crate) reconfigurator: Rc<Reconfigurator<D, R>>,
    /// Maintains the partition map, on shards that serve it.
    pub(crate) map_updater: RefCell<Option<Rc<MapUpdater<R>>>>,
    /// When the catalogue's leader last acknowledged a heartbeat.
    pub(crate) acknowledged_ns: Cell<Option<u64>>,
    /// Whether clients may look up here.
    pub(crate) answers_lookups: Cell<bool>,
    /// Each task that maintains a partition map or calls another region holds a clone.
    pub(crate) keeping: Rc<()>,
    /// Global admission control, and the catalogue leader's term that it belongs to.
    pub(crate) global_admission: RefCell<(Option<u64>, GlobalAdmission)>,
    /// Referenced by each session of a router that does not know IAM policies.
    pub(crate) old_routers: Arc<()>,
    /// Calls from other regions for the routers, on the catalogue leader.
    pub(crate) forwarded_calls: CallQueue,
    /// Samples the health of replicas and background jobs.
    pub(crate) monitor: RefCell<Monitor>,
    /// The summaries and details of monitoring samples.
    pub(crate) samples: RefCell<[Ring; 2]>,
}

/// The initial members of partition 0 on these nodes.
pub fn catalogue_members(nodes: impl Iterator<Item = NodeId>) -> Vec<ReplicaDescriptor> {
    let descriptor = |(node, member)| ReplicaDescriptor {
        member: MemberId(member),
        kind: MemberKind::Storage,
        place: ShardAddr { node, shard: ShardId(0) },
    };
    nodes.zip(1..).map(descriptor).collect()
}

/// Creates this shard's replica of partition 0 for a new cluster, if it is an initial member and has never had one.
///
/// # Errors
/// The replica cannot be created.
pub async fn bootstrap_catalogue<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    identity: &Identity,
) -> Result<(), CreateError> {
    let Identity { place, founders, .. } = identity;
    let row = PartitionRow::catalogue(founders.clone());
    // If part of the WAL is lost, partition 0 may have been here before.
    let here = shard.serving(row.id, CATALOGUE_GENERATION).is_some()
        || shard.broken_copy(row.id).is_some()
        || shard.may_lack_replicas();
    let Some(&founder) = founders.iter().find(|founder| founder.place == *place && !here) else {
        return Ok(());
    };
    shard.create_member(row.id, &encode_item(&row.to_attributes()), founders, founder.into()).await
}

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Creates the service of an open shard. It accepts requests at once; [`Service::run`] does the background work.
    pub fn start(
        identity: Identity,
        node: NodeState,
        shard: Rc<Shard<D, R>>,
        archive: ShardArchive<D, R>,
        transport: Rc<dyn Transport>,
        runtime: R,
    ) -> Rc<Self> {
        let (own, nodes, archive) = (identity.place, identity.nodes.clone(), Rc::new(archive));
        let members = Rc::new(MemberClient {
            own,
            shard: shard.clone(),
            transport: transport.clone(),
            nodes: nodes.clone(),
            archive: archive.clone(),
        });
        let service = Rc::new_cyclic(|this| Service {
            reconfigurator: Rc::new(Reconfigurator::new(
                runtime.clone(),
                shard.clone(),
                members.clone(),
                nodes,
                own,
            )),
            meters: Meters::new(
                runtime.clone(),
                node.settings.clone(),
                node.headroom.clone(),
                own.shard.0.into(),
            ),
            monitor: RefCell::new(Monitor::new(own, &shard, runtime.now_ns())),
            samples: RefCell::default(),
            pacing: Pacing::default(),
            detours: Detours::default(),
            slowness: Slowness::default(),
            audit: Audit::default(),
            gateway: GatewayState::default(),
            directory: DirectoryCache::new(&node.directory),
            control: RefCell::default(),
            map_updater: RefCell::default(),
            acknowledged_ns: Cell::new(None),
            answers_lookups: Cell::new(false),
            keeping: Rc::default(),
            pending_writes: PendingWrites::default(),
            global_admission: RefCell::new((None, GlobalAdmission::new(0))),
            forwarded_calls: CallQueue::default(),
            old_routers: Arc::default(),
            counts: RequestCounts::default(),
            changes: Rc::default(),
            replicator: Rc::new(Replicator::new(
                runtime.clone(),
                Box::new(RegionClient(this.clone(), node.settings.clone())),
            )),
            region_routes: Routes::new(Rc::new(WorkerClient(this.clone()))),
            identity,
            node,
            shard,
            archive,
            transport,
            members,
            runtime,
        });
        service.runtime.spawn(Rc::clone(&service).complete_writes());
        service.start_control();
        service
    }

    /// Handles a replication message from another shard.
    #[inline]
    pub fn receive(&self, from: ShardAddr, message: CoreMessage) {
        if matches!(message, CoreMessage::Group(_)) {
            // Replicating the writes of other leaders loads this core too.
            self.meters.watch.wake();
        }
        self.shard.receive(from, message);
    }

    /// Transfers this shard's leaderships before a shutdown, so that clients need not wait for elections.
    pub async fn transfer_leaderships(&self) {
        if self.shard.failure().is_some() {
            return;
        }
        self.poll_until(HAND_OVER_TIMEOUT, || self.shard.hand_over() == 0).await;
        // Lets the requests that this shard accepted as leader respond or redirect.
        self.runtime.sleep(DRAIN_POLL).await;
    }

    /// Rejects new requests and waits for running tasks, which would keep the shard's files open and locked.
    pub async fn drain(&self) {
        self.shard.close();
        let control = self.control.borrow().clone();
        control.iter().for_each(|control| control.close());
        self.reconfigurator.close();
        self.close_keeper();
        self.gateway.close();
        self.archive.close();
        let is_idle = || {
            self.counts.in_flight() == 0
                && Rc::strong_count(&self.keeping) == 1
                && self.archive.is_over()
                && self.reconfigurator.is_idle()
                && control.as_ref().is_none_or(|control| control.is_idle())
        };
        self.poll_until(DRAIN_TIMEOUT, is_idle).await;
        self.pending_writes.close();
    }

    async fn poll_until(&self, timeout: Duration, is_done: impl Fn() -> bool) {
        let mut waited = Duration::ZERO;
        while !is_done() && waited < timeout {
            self.runtime.sleep(DRAIN_POLL).await;
            waited += DRAIN_POLL;
        }
    }

    /// The current health of this shard.
    pub fn health(&self) -> Rc<Sample> {
        self.monitor.borrow_mut().sample(&self.shard, self.runtime.now_ns())
    }

    /// Starts the control plane if this shard holds partition 0. If that replica was replaced by a new one, stops the
    /// old control plane.
    pub(crate) fn start_control(self: &Rc<Self>) {
        let partition = self.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        let Some(partition) = partition else { return };
        let former = self.control.borrow().clone();
        if former.as_ref().is_some_and(|former| former.is_beside(&partition)) {
            return;
        }
        former.into_iter().for_each(|former| former.close());
        let live = self.node.settings.clone();
        let parts = ControlParts {
            runtime: self.runtime.clone(),
            shard: self.shard.clone(),
            members: self.members.clone(),
            reconfigurator: self.reconfigurator.clone(),
            nodes: self.identity.nodes.clone(),
            own: self.identity.place,
            cluster: self.identity.cluster,
            replace_after: Box::new(move || live.replace_after()),
        };
        let regions =
            GlobalTableClient { service: Rc::downgrade(self), settings: self.node.settings.clone() };
        let control = Rc::new(Control::new(parts, partition).with_regions(Rc::new(regions)));
        self.runtime.spawn(control.clone().run());
        self.control.replace(Some(control));
    }

    /// The shards that hold partition 0, as far as this one knows.
    pub fn catalogue(&self) -> Vec<ShardAddr> {
        let here = self.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        // A replaced member's view is older than the node map.
        let members = here.map(|here| (here.member(), here.redirect().members));
        match members.filter(|(own, members)| members.configuration.contains(*own)) {
            Some((_, members)) => members.places,
            None => self.identity.nodes.holders(),
        }
    }
}
