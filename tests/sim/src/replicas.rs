//! The real implementation: each core runs `node/service` on its own engine, observed by the checkers.

mod catalogue_reader;
mod commands;
pub(crate) mod contents;
mod coverage;
mod forwarding;
#[doc(hidden)]
pub mod message_tap;
mod metadata;
pub(crate) mod node;
mod observers;
mod replica_reader;
mod splits;
mod tamper;
mod throughput;
#[doc(hidden)]
pub mod transport;

pub(crate) use node::settings;

use crate::cluster::{
    self, Catalogue, Command, Core, HostedReplica, OUTCOMES_BYTES_MAX, Outgoing, ReplicaState, Shape, Start,
};
use crate::maps::ClusterView;
use crate::names::{address, location, part, partition_id, partition_number, place};
use crate::run::{Plan, Report, run};
use crate::sweep::{Sweep, sweep};
use crate::tables::{Feed, Rows};
use crate::violation::Failure;
use catalogue_reader::Listing;
use contents::Contents;
use coverage::CountedEvents;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_host::{BLOCK_BYTES, Runtime};
use evenkeel_model::{ClusterId, Generation, MemberKind, NodeId, PartitionId, ShardAddr};
use evenkeel_node_service::Principal;
use evenkeel_partition::{CoreConfig, OUTCOME_TTL_NS, Partition, Shard, Stopped};
use evenkeel_storage::engine::inspect::inspect;
use evenkeel_storage::{
    DataKey, DataKeys, Engine, EngineConfig, Limits, OpenError, PageSettings, Recovery, WalConfig,
};
use evenkeel_wire::{Frame, Kind, Rule};
use message_tap::{Envelope, ObservedOutbox, Payload};
use node::Node;
use replica_reader::ReplicaReads;
use splits::Splits;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The generation of partitions that no split has made.
const GENERATION: Generation = Generation(1);
/// Fewer than usual: links are seldom cut in one direction for long enough to reach ten.
const BLOCKED_PROBES_MAX: u8 = 4;
/// About one item per chunk, so that snapshots need several.
const PIECE_BYTES: usize = 1;
/// Short enough for a few consistency points per partition and run.
const MARK_INTERVAL_NS: u64 = 1_000_000_000;
/// Segment, frame and memtable bytes with indexes: an index batch must fit in one entry.
const WITH_INDEXES: (u64, usize, u64) = (128 * 1024, 96 * 1024, 256 * 1024);
/// Fast enough for a scrub within a second.
const SCRUB_BYTES_PER_SECOND: u64 = 4 << 20;
const RETRY: Duration = Duration::from_millis(20);

pub(crate) type Local = Partition<MemoryDisk, TestRuntime>;
type LocalEngine = Engine<MemoryDisk, TestRuntime>;
type LocalShard = Shard<MemoryDisk, TestRuntime>;

/// A core running the production code, from start to crash.
pub struct Replicas {
    at: cluster::CoreAddr,
    own: ShardAddr,
    outbox: cluster::Outbox<Envelope>,
    runtime: TestRuntime,
    /// Nothing until the log has been read.
    node: Rc<OnceCell<Rc<Node>>>,
    /// What is wrong with the disk.
    damage: Rc<RefCell<Option<String>>>,
    /// The scrub that is in progress, and the last one that has found no damage.
    scrubs: Rc<Cell<(Option<u64>, Option<u64>)>>,
    /// The reported WAL positions of peers.
    reported: RefCell<BTreeMap<ShardAddr, u64>>,
    /// The nodes that have sent replication messages.
    linked: RefCell<BTreeSet<NodeId>>,
    is_old: bool,
    counted: RefCell<CountedEvents>,
    reads: RefCell<ReplicaReads>,
    splits: RefCell<Splits>,
    listing: RefCell<Listing>,
    contents: RefCell<Contents>,
}

impl Replicas {
    /// Runs a seed. Not generic, so that the simulator is compiled once for all callers.
    ///
    /// # Errors
    /// If a promise is broken.
    #[inline(never)]
    pub fn run(plan: &Plan) -> Result<Report, Box<Failure>> {
        run::<Replicas>(plan)
    }

    /// Runs a range of seeds, each by this plan.
    #[inline(never)]
    pub fn sweep(seeds: Range<u64>, threads: usize, plan: &Plan) -> Sweep {
        sweep::<Replicas>(seeds, threads, plan)
    }
}

/// The keys of an encrypted core at its `boot`th start. The first restart begins a rotation.
fn data_keys(boot: u32) -> DataKeys {
    DataKeys::new((1..=boot.clamp(1, 2)).map(|id| DataKey::new(id, &[id as u8; 32])))
}

pub(crate) fn config(
    place: ShardAddr,
    shape: &Shape,
    keeps_archive: bool,
    keys: Option<DataKeys>,
) -> EngineConfig {
    let (segment_bytes, segments) = shape.segments;
    let (segment_bytes, frame_bytes_max, memtable_bytes_max) = match &shape.items {
        Some(_) => WITH_INDEXES,
        // Small memtables would limit the entries in flight before a link does.
        None if shape.link_bytes_per_second.is_some() => (16 * segment_bytes, 24 * 1024, 32 << 20),
        None => (segment_bytes, 24 * 1024, 64 * 1024),
    };
    // The largest frame takes another block for its seals.
    let segment_bytes = segment_bytes + if keys.is_some() { BLOCK_BYTES as u64 } else { 0 };
    let wal_bytes_max = segments * segment_bytes;
    EngineConfig {
        cluster: ClusterId(1),
        node: place.node,
        shard: place.shard,
        wal: WalConfig {
            segment_bytes,
            frame_bytes: 8 * 1024,
            frame_bytes_max,
            writes_in_flight_max: 2,
            gathered_bytes_min: 4 * 1024,
            frames_queued_max: 4,
            wal_bytes_max,
            // The other nodes behave as they do until an upgrade is finished.
            retains: place.node.0.is_multiple_of(2),
            idle_frame_after: Duration::from_millis(10),
            idle_frame_every: Duration::from_secs(1),
            keys,
        },
        memtable_bytes_max,
        pages: PageSettings {
            step_bytes: 66 * 4096,
            bytes_max: 64 << 20,
            cache_bytes: shape.cache_bytes,
            // Replicas with and without runs must agree.
            limits: if place.node.0.is_multiple_of(2) { Limits::SMALL } else { Limits::EAGER },
        },
        metadata_ns: OUTCOME_TTL_NS,
        shrink_recent: evenkeel_partition::shrink_recent,
        // As much as may be.
        held_log_bytes: if keeps_archive { wal_bytes_max / 4 } else { 0 },
    }
}

/// How a core takes part in its groups: with limits so small that runs reach them.
fn core_config(own: ShardAddr, way: ObservedOutbox) -> CoreConfig {
    let mut config = CoreConfig::new(own, Rc::new(way));
    (config.tail_bytes_max, config.catch_up_bytes_max) = (2 * 1024, 8 * 1024);
    // Some nodes catch followers up from the WAL, others by snapshot.
    config.read_back_bytes = if own.node.0.is_multiple_of(2) { 256 * 1024 } else { 0 };
    config.settings.blocked_probes_max = BLOCKED_PROBES_MAX;
    config.piece_bytes = PIECE_BYTES;
    config.outcomes_bytes_max = OUTCOMES_BYTES_MAX;
    config.check_interval_ns = MARK_INTERVAL_NS;
    config
}

/// Reads the log, without its corrupt frames if that is allowed.
async fn open_engine(start: &Start<Envelope>, own: ShardAddr) -> Result<(LocalEngine, Recovery), OpenError> {
    let Start { shape, outbox, disk, runtime, salvages, archive, .. } = start;
    let keys = (shape.is_encrypted && start.place.node != 1).then(|| data_keys(start.boot));
    let config = config(own, shape, archive.is_some(), keys);
    loop {
        let opened = match Engine::open(disk.clone(), runtime.clone(), config.clone()).await {
            Err(OpenError::Corrupt { .. }) if *salvages => {
                outbox.note("salvaged log");
                Engine::salvage(disk.clone(), runtime.clone(), config.clone()).await
            }
            opened => opened,
        };
        match opened {
            // A full disk, or one that fails.
            Err(OpenError::Disk(_)) => runtime.sleep(RETRY).await,
            opened => return opened,
        }
    }
}

impl Core for Replicas {
    type Message = Envelope;

    const OUTLIVES_A_DISK: bool = true;

    const HAS_FEATURES: bool = true;

    const KEEPS_ARCHIVES: bool = true;

    fn describe(message: &Envelope) -> String {
        message.to_string()
    }

    fn start(start: Start<Envelope>) -> Self {
        let incarnation = start.incarnations[start.place.node];
        let own = place(start.place, incarnation);
        let core = Replicas {
            at: start.place,
            own,
            outbox: start.outbox.clone(),
            runtime: start.runtime.clone(),
            node: Rc::default(),
            damage: Rc::default(),
            scrubs: Rc::default(),
            reported: RefCell::default(),
            linked: RefCell::default(),
            is_old: start.is_old,
            counted: RefCell::default(),
            reads: RefCell::default(),
            splits: RefCell::default(),
            listing: RefCell::default(),
            contents: RefCell::default(),
        };
        let (slot, damage) = (core.node.clone(), core.damage.clone());
        core.runtime.spawn(async move {
            match open_engine(&start, own).await {
                Ok((engine, recovery)) => {
                    if recovery.torn_tail.is_some() {
                        start.outbox.note("cut tail");
                    }
                    let node = Node::start(start, own, engine, recovery).await;
                    slot.get_or_init(|| node).run().await;
                }
                Err(error) => drop(damage.replace(Some(error.to_string()))),
            }
        });
        core
    }

    fn receive(&self, _from: cluster::CoreAddr, Envelope { from, to, payload }: Envelope) {
        // The message may be for a node that is gone.
        let Some(node) = self.node.get().filter(|_| to == self.own) else { return };
        match payload {
            Payload::Link(frame) => {
                // A real replication link begins with an exchange of addresses.
                if self.linked.borrow_mut().insert(from.node) {
                    let (nodes, mut peer) =
                        (&node.service.context.identity.nodes, address(&node.start.shape, from.node));
                    peer.shards = nodes.get(from.node).map_or(peer.shards, |known| known.shards);
                    nodes.learn(peer);
                }
                for message in node.links.receive(from, &frame) {
                    self.record_arrival(from, &message);
                    node.count_child(&message);
                    node.service.receive(from, message);
                }
            }
            Payload::Request(request) if node.calls.is_new(&request) => {
                let calls = Rc::clone(&node.calls);
                let send = move |response| calls.send(from, Payload::Response(response));
                node.serve(Principal::node(from.node), request, Box::new(send));
            }
            Payload::Request(_) => {}
            Payload::Response(response) => node.calls.complete(response),
            Payload::Overloaded => {
                node.calls.overloaded.borrow_mut().insert(from, self.runtime.now_ns());
            }
        }
    }

    fn serve(&self, client: u64, request: Frame) {
        // A shard listens only once it has read its WAL.
        let (Some(node), outbox) = (self.node.get(), self.outbox.clone()) else { return };
        // The clients also stand in for a router where only that may send the request.
        let is_router =
            Kind::from_number(request.header.kind).is_some_and(|kind| kind.rule() == Rule::RouterOnly);
        let from = Principal { is_client: true, is_admin: true, is_router, ..Principal::default() };
        node.serve(from, request, Box::new(move |response| outbox.answer(client, response)));
    }

    fn execute(&self, order: Command) {
        let Some(node) = self.node.get().cloned() else { return };
        match order {
            Command::Transfer { partition } => {
                if let Some(partition) = self.local(partition).filter(|partition| partition.serves()) {
                    self.outbox.note("relinquish");
                    partition.transfer(None);
                }
            }
            Command::Scrub { node, number } if node == self.at.node => self.scrub(number),
            Command::Serve { at, serves } if at == self.at => node.serve_metadata(serves),
            _ => self.runtime.spawn(async move { drop(node.execute(order).await) }),
        }
    }

    fn end_turn(&self, sent: &[Outgoing<Envelope>]) -> bool {
        let Some(node) = self.node.get() else { return false };
        let mut splits = self.splits.borrow_mut();
        let is_splitting = splits.proposes_split(node, sent);
        splits.compare(node, &mut self.reads.borrow_mut());
        is_splitting
    }

    fn stopped(&self) -> Option<String> {
        Some(self.node.get()?.shard.failure()?.to_string())
    }

    fn damage(&self) -> Option<String> {
        let is_outdated = |stopped: &Stopped| matches!(stopped, Stopped::OldCopy { .. });
        let outdone = || Some(self.node.get()?.shard.failure().filter(is_outdated)?.to_string());
        self.damage.borrow().clone().or_else(outdone)
    }

    fn log_frame(&self) -> Option<u64> {
        self.node.get().map(|node| node.engine.statistics().frame_durable)
    }

    fn last_reported_frame(&self, other: cluster::CoreAddr, incarnation: u32) -> u64 {
        self.reported.borrow().get(&place(other, incarnation)).copied().unwrap_or_default()
    }

    fn clean_scrub(&self) -> Option<u64> {
        self.scrubs.get().1
    }

    fn catalogue(&self) -> Option<Catalogue> {
        let partition = self.local(partition_number(PartitionId::CATALOGUE))?;
        partition.serves().then(|| self.listing.borrow_mut().poll(&partition)).flatten()
    }

    fn map(&self) -> Option<ClusterView> {
        self.node.get()?.mapped()
    }

    fn feeds(&self) -> Vec<Feed> {
        self.node.get().map_or(Vec::new(), |node| node.feeds())
    }

    fn rows(&self, partition: usize, ticket: Option<u64>) -> Option<Rc<Rows>> {
        let (node, member) = (self.node.get()?, self.local(partition)?);
        let is_led = member.serves();
        is_led.then(|| self.contents.borrow_mut().poll(partition, &member, &node.engine, ticket)).flatten()
    }

    fn hosted(&self) -> Option<Vec<HostedReplica>> {
        let node = self.node.get().filter(|_| !self.is_old)?;
        let resident = |partition: Rc<Local>| {
            let (id, member) = (partition.row().id, partition.member());
            let is_log = partition.redirect().members.configuration.kind(member) == Some(MemberKind::Log);
            let truncated = is_log.then(|| node.engine.applied(id).slot.0);
            let (partition, end) = (partition_number(id), partition.report().end.0);
            HostedReplica { partition, member: member.0, end, truncated }
        };
        let partitions = node.shard.partitions().into_iter().filter(|partition| !partition.is_split());
        Some(partitions.map(resident).collect())
    }

    fn knows_all_shards(&self) -> bool {
        self.node.get().is_some_and(|node| {
            let map = node.service.context.identity.nodes.map();
            let shards: usize = map.nodes.iter().map(|listed| usize::from(listed.address.shards)).sum();
            shards == node.start.shape.places().count()
        })
    }

    fn may_lack_replicas(&self) -> bool {
        self.node.get().is_some_and(|node| node.shard.may_lack_replicas())
    }

    fn listed(disk: &MemoryDisk) -> Vec<usize> {
        let runtime = TestRuntime::new(0);
        let with = |keys| runtime.block_on(disk, inspect(disk.clone(), runtime.clone(), keys, false, |_| ()));
        let found = with(None).or_else(|_| with(Some(data_keys(u32::MAX))));
        let manifest = found.expect("no disk fails when it is only read").manifest;
        manifest.iter().map(|(row, _)| partition_number(row.id)).collect()
    }

    fn replicas(&self) -> Vec<ReplicaState> {
        let Some(node) = self.node.get() else { return Vec::new() };
        self.notice(&node.shard);
        node.count_cuts();
        // Replicas on a stale disk image are not checked.
        let partitions = node.shard.partitions().into_iter().filter(|_| !self.is_old);
        partitions.filter_map(|partition| self.state(&node.shard, &partition)).collect()
    }
}

impl Replicas {
    /// Its replicas, once it has read its log.
    pub(crate) fn shard(&self) -> Option<&LocalShard> {
        Some(&self.node.get()?.shard)
    }

    /// The last census, if this core leads the catalogue.
    pub(crate) fn overview(&self) -> Option<evenkeel_control::Overview> {
        self.node.get()?.service.control.current()?.overview()
    }

    /// Scrubs everything, unless a scrub is in progress.
    fn scrub(&self, number: u64) {
        let Some(engine) = self.node.get().map(|node| node.engine.clone()) else { return };
        let (in_flight, found) = self.scrubs.get();
        if in_flight.is_some() || found == Some(number) {
            return;
        }
        self.scrubs.set((Some(number), found));
        let scrubs = self.scrubs.clone();
        self.runtime.spawn(async move {
            engine.scrubber().scrub_once(SCRUB_BYTES_PER_SECOND, |_| ()).await;
            let is_whole = engine.scrubber().scrub_counts().bad_pages == 0;
            scrubs.set((None, if is_whole { Some(number) } else { scrubs.get().1 }));
        });
    }

    /// The member of a partition that is here.
    fn local(&self, partition: usize) -> Option<Rc<Local>> {
        self.node.get()?.local(partition_id(partition))
    }

    /// What the member of a partition holds, if it has a part in its group.
    fn state(&self, shard: &LocalShard, partition: &Rc<Local>) -> Option<ReplicaState> {
        let number = partition_number(partition.row().id);
        if partition.is_blocked() {
            self.outbox.note("blocked probe");
        }
        let redirect = partition.redirect();
        let configuration = redirect.members.configuration;
        let member = partition.member();
        // A member that has yet to join holds nothing that could be checked, nor does one that was removed.
        if partition.is_removed() || !configuration.contains(member) {
            return None;
        }
        // After a split, only the children are checked.
        if partition.is_split() && !partition.serves() {
            return None;
        }
        let has_content = configuration.kind(member) == Some(MemberKind::Storage);
        let poll = || self.reads.borrow_mut().poll(number, partition, shard, self.outbox.watch());
        let content = has_content.then(poll).flatten();
        let report = partition.report();
        self.outbox.watch().applied(number, report.applied.0);
        Some(ReplicaState {
            partition: number,
            part: part(partition.row()),
            applied: report.applied.0,
            content,
            mark: report.point.and_then(|point| Some((point.slot.0, point.content_hash?))),
            member: member.0,
            end: report.end.0,
            promised: (report.ballot.round, report.ballot.replica),
            serves: report.leased,
            damaged: partition.is_damaged(),
            members: redirect.members.descriptors().map(location).collect(),
            member_max: configuration.ids().iter().map(|id| id.0).max().unwrap_or_default(),
            is_settled: configuration.is_settled(),
        })
    }
}
