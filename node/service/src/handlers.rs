//! The service of a shard: a checked frame becomes a call of a partition, its result an answer.
//!
//! Each request runs as a task of its own. So a write that waits for its frame of the log holds up nothing, and all
//! requests that arrived together share that frame. Only what need not wait is answered at once, and its answer leaves in
//! the same turn: gets of items that are in memory, and look-ups of partitions. The requests under way on one connection
//! are limited; further ones are refused, not queued.

mod answers;
mod archive;
mod asking;
mod changes;
mod charges;
mod comparison;
mod control;
mod duties;
mod heat;
mod items;
mod local;
mod loss;
mod members;
mod metadata;
mod owners;
mod settings;
mod shares;
mod spanning;
mod trace;
mod transactions;
mod versions;

pub use answers::{Unanswered, malformed, reply};
pub use loss::refusal_of;

use crate::archiving::CoreArchive;
use crate::greeting::{answer_at_once, settle};
use crate::limits::REQUESTS_IN_FLIGHT_MAX;
use crate::links::Links;
use crate::live::Live;
use crate::lookups::{Answers, CoreKeeper};
use crate::members::Shards;
use crate::meters::Meters;
use crate::peers::Peers;
use crate::requests::RequestCounts;
use crate::rooms::Rooms;
use crate::traces::Traces;
use bytes::Bytes;
use evenkeel_admission::Treasury;
use evenkeel_changes::Counts;
use evenkeel_control::metadata::LedGroups;
use evenkeel_control::{Control, ControlParts, DropGuard, Monitor, Nodes, Sample, Succession};
use evenkeel_driver::{GlommioRuntime, UringDisk};
use evenkeel_host::Runtime;
use evenkeel_model::{ClusterId, Generation, NodeId, PartitionId, Place, Seat};
use evenkeel_partition::{Partition, Shard};
use evenkeel_quic::{Connection, ConnectionId, Handler, Lane, Roles};
use evenkeel_wire::message::Welcome;
use evenkeel_wire::{Frame, Kind, RefusalCode};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// The generation of partition 0, which never changes.
pub const CATALOGUE_GENERATION: Generation = Generation(1);

/// A shard as it runs on a core.
pub type CoreShard = Shard<UringDisk, GlommioRuntime>;
/// One of its partitions.
pub type CorePartition = Partition<UringDisk, GlommioRuntime>;
/// What changes the members of the groups that a core leads.
pub type CoreSuccession = Succession<UringDisk, GlommioRuntime>;
/// What its partitions take of it.
pub type CoreMeters = Meters<GlommioRuntime>;
/// What sends the log of a core to the archive.
pub type CoreArchiver = evenkeel_archive::Archiver<UringDisk, GlommioRuntime>;
/// The control plane as it runs on a core.
pub type CoreControl = Control<UringDisk, GlommioRuntime>;

/// What the service says about itself in answer to Hello.
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// This shard.
    pub place: Place,
    /// The number by which the node's disk is known.
    pub store: u128,
    /// Drawn when the node started.
    pub incarnation: u64,
    /// All nodes.
    pub nodes: Rc<Nodes>,
    /// The members that partition 0 was founded with.
    pub founders: Vec<Seat>,
    /// Settings that may change while the node runs.
    pub live: Arc<Live>,
    /// How much time the node's cores have to spare.
    pub rooms: Arc<Rooms>,
    /// What this shard has of the archive.
    pub archive: Rc<CoreArchive>,
}

/// One shard's service.
pub struct Service {
    /// Who it is.
    pub identity: Identity,
    /// Its partitions.
    pub shard: Rc<CoreShard>,
    /// Its connections to others.
    pub peers: Rc<Peers>,
    /// The way to members on other shards.
    pub members: Rc<Shards>,
    /// What changes the members of the groups that are led here.
    pub succession: Rc<CoreSuccession>,
    /// Its links to the cores that share groups with it.
    pub links: Rc<Links>,
    /// The control plane, on shards that hold partition 0.
    pub control: RefCell<Option<Rc<CoreControl>>>,
    /// What keeps a map of all partitions, on cores that others may ask for it.
    pub keeper: RefCell<Option<Rc<CoreKeeper>>>,
    /// Whether requests may look up here.
    answers_look_ups: Cell<bool>,
    /// What sends its answers.
    answers: Rc<Answers>,
    /// Others hold this as long as they keep such a map.
    keeping: Rc<()>,
    /// What gives out shares of the throughput of tables, and the reign of the catalogue's leader here that it is for.
    treasury: RefCell<(Option<u64>, Treasury)>,
    /// Its counters.
    pub counts: RequestCounts,
    /// What its partitions take, and may take.
    pub meters: CoreMeters,
    /// What has followed its partitions.
    pub changes: Rc<Counts>,
    /// Samples its replicas and background jobs.
    pub monitor: RefCell<Monitor>,
    /// What the node has kept of requests that were followed.
    pub traces: Arc<Traces>,
    /// The groups that the node leads.
    pub led: Arc<LedGroups>,
    /// Where its tasks run.
    pub runtime: GlommioRuntime,
    connections: RefCell<HashMap<ConnectionId, Rc<Caller>>>,
}

/// The other end of a connection.
struct Caller {
    roles: Roles,
    node: Option<NodeId>,
    /// The version that both sides speak; 0 before they have greeted each other.
    version: Cell<u16>,
    in_flight: Cell<u32>,
}

/// The handle by which the endpoint reaches the service.
#[derive(Clone)]
pub struct ServiceHandle(pub Rc<Service>);

impl Handler for ServiceHandle {
    fn opened(&self, connection: &Connection) {
        let (roles, node) = (connection.roles(), connection.node());
        let caller = Caller { roles, node, version: Cell::new(0), in_flight: Cell::new(0) };
        self.0.connections.borrow_mut().insert(connection.id(), Rc::new(caller));
        self.0.counts.opened();
    }

    fn frame(&self, lane: &Lane, frame: Frame) {
        if frame.header.kind & 0x8000 != 0 {
            return self.0.peers.answered(lane.id().connection, frame);
        }
        if Links::takes(frame.header.kind) {
            return self.0.receive(&lane.connection(), frame);
        }
        if frame.header.kind == Kind::Ping as u16 {
            // The transport has acknowledged it already.
            return;
        }
        let Some(caller) = self.0.connections.borrow().get(&lane.id().connection).cloned() else { return };
        let kind = Kind::from_number(frame.header.kind);
        self.0.counts.begin(kind);
        caller.in_flight.set(caller.in_flight.get() + 1);
        let service = self.0.clone();
        let lane = lane.clone();
        let answering = async move {
            let _end = DropGuard(|| {
                caller.in_flight.set(caller.in_flight.get() - 1);
                service.counts.end();
            });
            let header = frame.header;
            let answer = service.answer(&caller, &lane, kind, frame).await.unwrap_or_else(|unanswered| {
                service.counts.refused(kind);
                unanswered.reply(&header)
            });
            service.answers.send(service.runtime, &header, &lane, answer);
        };
        if !matches!(kind, Some(Kind::Get | Kind::LookUps)) {
            return self.0.runtime.spawn(answering);
        }
        answer_at_once(self.0.runtime, answering);
    }

    fn datagram(&self, connection: &Connection, frame: Frame) {
        if Links::takes(frame.header.kind) {
            self.0.receive(connection, frame);
        }
    }

    fn closed(&self, connection: ConnectionId) {
        self.0.links.lost(connection);
        if self.0.connections.borrow_mut().remove(&connection).is_some() {
            self.0.counts.closed();
        }
        self.0.peers.closed(connection);
    }
}

impl Service {
    /// A service with no connections yet.
    pub fn new(
        identity: Identity,
        shard: Rc<CoreShard>,
        peers: Rc<Peers>,
        links: Rc<Links>,
        traces: Arc<Traces>,
        led: Arc<LedGroups>,
        runtime: GlommioRuntime,
    ) -> Service {
        let (counts, connections, control, keeper) = Default::default();
        let (own, nodes) = (identity.place, identity.nodes.clone());
        let archive = identity.archive.clone();
        let members =
            Shards { own, shard: shard.clone(), peers: peers.clone(), nodes: nodes.clone(), archive };
        let members = Rc::new(members);
        let succession = Succession::new(runtime, shard.clone(), members.clone(), nodes, own);
        let succession = Rc::new(succession);
        let core = usize::from(own.shard.0);
        let meters = Meters::new(runtime, identity.live.clone(), identity.rooms.clone(), core);
        let monitor = RefCell::new(Monitor::new(own, &shard, runtime.now_ns()));
        Service {
            identity,
            shard,
            peers,
            members,
            succession,
            links,
            control,
            keeper,
            answers_look_ups: Cell::new(false),
            answers: Rc::default(),
            keeping: Rc::default(),
            treasury: RefCell::new((None, Treasury::new(0))),
            counts,
            meters,
            changes: Rc::default(),
            monitor,
            traces,
            led,
            runtime,
            connections,
        }
    }

    /// The current health of this shard.
    pub fn health(&self) -> Rc<Sample> {
        self.monitor.borrow_mut().sample(&self.shard, self.runtime.now_ns())
    }

    /// Sets the control plane to work if this shard holds partition 0. If a new member has taken the place of one that
    /// was replaced, the control plane beside that one ends.
    pub fn start_control(&self) {
        let partition = self.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        let Some(partition) = partition else { return };
        let former = self.control.borrow().clone();
        if former.as_ref().is_some_and(|former| former.is_beside(&partition)) {
            return;
        }
        former.into_iter().for_each(|former| former.close());
        let live = self.identity.live.clone();
        let parts = ControlParts {
            runtime: self.runtime,
            shard: self.shard.clone(),
            members: self.members.clone(),
            succession: self.succession.clone(),
            nodes: self.identity.nodes.clone(),
            own: self.identity.place,
            cluster: self.identity.cluster,
            replace_after: Box::new(move || live.replace_after()),
        };
        let control = Rc::new(Control::new(parts, partition));
        self.runtime.spawn(control.clone().run());
        self.control.replace(Some(control));
    }

    /// Takes in what another core says.
    fn receive(&self, connection: &Connection, frame: Frame) {
        if frame.header.kind == Kind::Group as u16 {
            // Writes that others lead take its time too.
            self.meters.watch.wake();
        }
        if let Some((from, message)) = self.links.receive(connection, frame) {
            self.shard.receive(from, message);
        }
    }

    async fn answer(
        self: &Rc<Self>,
        caller: &Caller,
        lane: &Lane,
        kind: Option<Kind>,
        frame: Frame,
    ) -> Result<Bytes, Unanswered> {
        if caller.in_flight.get() > REQUESTS_IN_FLIGHT_MAX {
            let message =
                format!("more than {REQUESTS_IN_FLIGHT_MAX} requests are in flight on this connection");
            return Err(Unanswered::new(RefusalCode::Overloaded, message));
        }
        if kind == Some(Kind::Hello) {
            return self.hello(caller, &frame);
        }
        if caller.version.get() == 0 {
            return Err(Unanswered::new(
                RefusalCode::Mismatch,
                "the first message on a connection must be Hello",
            ));
        }
        match kind {
            Some(Kind::Join) => Ok(reply(&frame.header, &self.links.join(lane, &frame)?)),
            _ => self.answer_any(caller, kind, &frame).await,
        }
    }

    /// Answers whatever does not need the lane on which it came.
    async fn answer_any(
        self: &Rc<Self>,
        caller: &Caller,
        kind: Option<Kind>,
        frame: &Frame,
    ) -> Result<Bytes, Unanswered> {
        match kind {
            Some(Kind::Get) => self.get(caller, frame).await,
            Some(Kind::Put) => self.put(caller, frame).await,
            Some(Kind::Delete) => self.delete(caller, frame).await,
            Some(Kind::Update) => self.update(caller, frame).await,
            Some(Kind::LookUps) => self.look_ups(caller, frame).await,
            Some(Kind::Watch) => self.watch(frame).await,
            // In memory of their own: the task of every get and put has room for whatever else is waited for here.
            Some(Kind::Range) => Box::pin(self.range(caller, frame)).await,
            Some(Kind::TakeChanges) => Box::pin(self.take_changes(caller, frame)).await,
            _ => Box::pin(self.answer_rare(caller, kind, frame)).await,
        }
    }

    /// Answers what is not asked for all the time.
    async fn answer_rare(
        self: &Rc<Self>,
        caller: &Caller,
        kind: Option<Kind>,
        frame: &Frame,
    ) -> Result<Bytes, Unanswered> {
        match kind {
            Some(Kind::PartitionStatistics) => self.partition_statistics(frame),
            Some(Kind::PartitionState) => self.partition_state(frame),
            Some(Kind::ComparePartition) => self.compare_partition(frame),
            Some(Kind::CreateTable) => self.create_table(frame).await,
            Some(Kind::UpdateTable) => self.update_table(frame).await,
            Some(Kind::CreateTableWith) => self.create_table_with(frame).await,
            Some(Kind::UpdateTableWith) => self.update_table_with(frame).await,
            Some(Kind::CreateFullTable) => self.create_full_table(frame).await,
            Some(Kind::UpdateFullTable) => self.update_full_table(frame).await,
            Some(Kind::MakeLedger) => self.make_ledger(frame).await,
            Some(Kind::ChangeUser) => self.change_user(frame).await,
            Some(Kind::SetUser) => self.set_user(frame).await,
            Some(Kind::DeleteTable) => self.delete_table(frame).await,
            Some(Kind::CreatePartition) => self.create_partition(caller, frame).await,
            Some(Kind::DropPartition) => self.drop_partition(caller, frame).await,
            Some(Kind::RegisterNode) => self.register_node(caller, frame).await,
            Some(Kind::ReplaceMember) => self.replace_member(caller, frame),
            Some(Kind::GrowGroup) => self.grow_group(caller, frame),
            Some(Kind::PassLead) => self.pass_lead(caller, frame),
            Some(Kind::SplitPartition) => self.split_partition(caller, frame).await,
            Some(Kind::TakeBack) => self.take_back(caller, frame),
            Some(Kind::Rejoin) => self.rejoin(caller, frame).await,
            Some(Kind::AcceptLoss) => self.accept_loss(frame).await,
            Some(Kind::ShardReport) => self.shard_report(caller, frame).await,
            Some(Kind::HealthReport) => self.health_report(caller, frame).await,
            Some(Kind::DescribeHealth) => self.describe_health(frame).await,
            Some(Kind::ShardWishes) => self.shard_wishes(caller, frame),
            Some(Kind::ChangeNode) => self.change_node(frame).await,
            Some(Kind::DescribeCluster) => self.describe_cluster(frame).await,
            Some(Kind::ArchiveUpTo) => self.archive_up_to(caller, frame).await,
            Some(Kind::BeginWithContent) => self.begin_with_content(caller, frame),
            Some(Kind::AskArchive) => self.archive_state(frame),
            Some(Kind::ChangeRecovery) => self.change_recovery(frame).await,
            Some(Kind::CutTable) => self.cut_table(frame).await,
            Some(Kind::RestoreTable) => self.restore_table(frame).await,
            Some(Kind::AskRestore) => self.restoring(frame).await,
            Some(Kind::CompareReference) => self.compare_reference(frame),
            Some(Kind::RenewSettings) => self.renew_settings(caller, frame).await,
            Some(Kind::AskSettings) => self.known_settings(frame),
            Some(Kind::RenewDuties) => self.renew_duties(caller, frame).await,
            Some(Kind::AskClock) => self.clock(frame),
            Some(Kind::AskFeed) => self.feed_state(frame),
            Some(Kind::ReadChanges) => self.read_changes(frame).await,
            Some(Kind::RangeOfIndex) => self.range_of_index(caller, frame).await,
            Some(Kind::WeighCollection) => self.weigh_collection(frame).await,
            Some(Kind::Prepare) => self.prepare(caller, frame).await,
            Some(Kind::Finish) => self.finish(caller, frame).await,
            Some(Kind::GetTogether) => self.get_together(caller, frame).await,
            Some(Kind::TakeShares) => self.take_shares(caller, frame),
            Some(Kind::AskVersions) => self.versions(frame),
            Some(Kind::AdoptFormats) => self.adopt_formats(frame).await,
            Some(Kind::AskHeat) => self.heat(frame),
            Some(Kind::Traced) => self.traced(caller, frame).await,
            Some(Kind::KeepTrace) => self.keep_trace(frame),
            Some(Kind::FindTrace) => self.find_trace(frame),
            Some(Kind::AskSlowest) => self.slowest(frame),
            Some(Kind::AskLed) => self.led_groups(frame),
            Some(Kind::CompareMaps) => self.compare_maps(frame).await,
            Some(Kind::AskMetadata) => self.metadata_state(frame),
            _ => {
                let message = format!("unknown request kind {:#06x}", frame.header.kind);
                Err(Unanswered::new(RefusalCode::Unsupported, message))
            }
        }
    }

    fn hello(&self, caller: &Caller, frame: &Frame) -> Result<Bytes, Unanswered> {
        let own = self.identity.cluster;
        let version = settle(own, frame)?;
        caller.version.set(version);
        let welcome = Welcome {
            cluster: own,
            version,
            place: self.identity.place,
            incarnation: self.identity.incarnation,
            nodes: self.identity.nodes.all(),
            catalogue: self.catalogue(),
        };
        Ok(reply(&frame.header, &welcome))
    }

    /// The shards that hold partition 0, as far as this one knows.
    pub fn catalogue(&self) -> Vec<Place> {
        let here = self.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        // One that was replaced knows less than the map of the nodes.
        let members = here.map(|here| (here.member(), here.redirect().members));
        match members.filter(|(own, members)| members.configuration.contains(*own)) {
            Some((_, members)) => members.places,
            None => self.identity.nodes.holders(),
        }
    }
}
