//! The interface between the simulator and the system under test: one core, from start to crash.
//!
//! On a crash the simulator drops the core and its tasks, and starts a new one on the surviving disk.

use crate::archives::Archive;
use crate::coverage::Coverage;
use crate::items::Items;
use crate::maps::ClusterView;
use crate::regions::Setup;
use crate::routes::Part;
use crate::swarm::RouteUpdates;
use crate::tables::{Feed, Rows};
use crate::watch::{Ballot, PromiseChecker};
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::{NodeStatus, key};
use evenkeel_node_service::NodeState;
use evenkeel_wire::Frame;
use evenkeel_wire::message::NodeChange;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CoreAddr {
    /// The node; each is a failure domain of its own.
    pub node: usize,
    /// The core in it.
    pub core: usize,
}

impl fmt::Display for CoreAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.core)
    }
}

/// A replica descriptor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaLocation {
    /// Its number, never used twice in its group.
    pub member: u32,
    /// Whether it keeps only the log, and no content.
    pub is_log: bool,
    /// Its core.
    pub place: CoreAddr,
    /// How often the node at this position was replaced with empty disks.
    pub incarnation: u32,
}

/// The replication factor.
pub const REPLICAS: usize = 3;

/// Whether a member may be an initial one; those have the lowest ids.
pub fn may_be_initial(member: u32) -> bool {
    usize::try_from(member).is_ok_and(|member| member <= REPLICAS)
}

/// Memory for the outcomes of one partition: as much as a hundred writes need, without items.
pub const OUTCOMES_BYTES_MAX: usize = 8 * 1024;

/// The number of the table that clients use.
pub const CLIENTS_TABLE: u32 = 0;
/// The number of the table restored from it.
pub const RESTORED_TABLE: u32 = CLIENTS_TABLE + 2;

/// How large a cluster is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shape {
    /// Nodes, at least as many as there are copies.
    pub nodes: usize,
    /// Cores of each node.
    pub cores: usize,
    /// Partitions with which the clients' table begins: as many as there are cores.
    pub partitions: usize,
    /// Keys of each of these partitions.
    pub keys: usize,
    /// Bytes of a segment of a log, and how many segments there are.
    pub segments: (u64, u64),
    /// Memory for pages.
    pub cache_bytes: u64,
    /// Bytes of each item besides its value.
    pub padding_bytes: usize,
    /// The item schema, if table features are enabled.
    pub items: Option<Rc<Items>>,
    /// The throughput limit that clients run into.
    pub throttle: Throttle,
    /// Whether all nodes but the second encrypt their disks, as during a conversion.
    pub is_encrypted: bool,
    /// Whether the machines have no second clock, so that they cannot detect pauses and must confirm their leases.
    pub hides_pauses: bool,
    /// If the zones are regions, the round trip between each zone's two others.
    pub round_trips_ms: Option<[u64; REPLICAS]>,
    /// The bandwidth of each zone's replication links, if it is limited. A link has that of its slower end.
    pub link_bytes_per_second: Option<[usize; REPLICAS]>,
    /// Its position among several regions, if there are any.
    pub region: Option<(usize, Rc<Setup>)>,
}

/// A throughput limit, in capacity units per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Throttle {
    /// Limits are far above the load.
    None,
    /// Of each partition.
    Partition(u32),
    /// Of the clients' table, for reads and for writes.
    Table(u32),
}

impl Shape {
    /// Every core.
    pub fn places(&self) -> impl Iterator<Item = CoreAddr> + use<> {
        let cores = self.cores;
        (0..self.nodes).flat_map(move |node| (0..cores).map(move |core| CoreAddr { node, core }))
    }

    /// The cores that serve metadata: one does so itself, and beside the other runs a dedicated server.
    pub fn servers(&self) -> [CoreAddr; 2] {
        [CoreAddr { node: 0, core: 0 }, CoreAddr { node: self.nodes - 1, core: self.cores - 1 }]
    }

    /// The availability zone of a node.
    pub fn zone(&self, node: usize) -> usize {
        node % REPLICAS
    }

    /// The round trip between two nodes, if they are in different regions.
    pub fn round_trip(&self, one: usize, other: usize) -> Option<std::time::Duration> {
        let (one, other) = (self.zone(one), self.zone(other));
        self.round_trips_ms
            .filter(|_| one != other)
            .map(|all| std::time::Duration::from_millis(all[REPLICAS - one - other]))
    }

    /// The name of a key; keys are numbered through all partitions.
    pub fn key(&self, key: usize) -> String {
        format!("{}/{}", key / self.keys, key % self.keys)
    }

    /// How many keys clients use.
    pub fn key_count(&self) -> usize {
        self.partitions * self.keys
    }

    /// A key as partitions know it. Keys are in order, and each of the first partitions has as many as the others.
    pub fn encoded(&self, key: usize) -> Vec<u8> {
        if let Some(items) = &self.items {
            return items.encoded(key);
        }
        let mut encoded = key::even_bound((key / self.keys) as u64, self.partitions as u64);
        encoded.push(u8::try_from(key).expect("few keys"));
        encoded
    }
}

/// A command broadcast to all cores. Those that cannot execute it ignore it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Command {
    /// Hand leadership over to another member.
    Transfer { partition: usize },
    /// Check every page of every tree.
    Scrub {
        /// The node that must do this.
        node: usize,
        /// Names the scrub.
        number: u64,
    },
    MakeTable {
        /// Its number.
        table: u32,
    },
    DeleteTable {
        /// Its number.
        table: u32,
    },
    Split {
        partition: usize,
        generation: u32,
        /// The index of the right child's first key.
        key: usize,
    },
    /// Create the ledger of transactions.
    MakeLedger,
    /// Create the second index of the clients' table, or delete it.
    ChangeIndex { is_made: bool },
    /// Change a node's state.
    ChangeNode {
        /// Its place.
        node: usize,
        /// Its incarnation.
        incarnation: u32,
        change: NodeChange,
    },
    /// Serve metadata, or end that, as if it were a process of its own.
    Serve {
        /// The core that must do this.
        at: CoreAddr,
        serves: bool,
    },
    /// Drop a member, and no other one.
    Drop {
        partition: usize,
        /// Its number.
        member: u32,
        /// The core that must do this.
        at: CoreAddr,
    },
    /// Take a restore point of the clients' table.
    CutTable {
        /// As of when, in nanoseconds since the Unix epoch.
        time_ns: u64,
    },
    /// Restore a table from that point.
    RestoreTable,
}

/// A table's catalogue entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Table {
    pub id: u64,
    /// Whether it can be used: it is neither being created nor being deleted.
    pub is_ready: bool,
}

/// A partition's catalogue entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedPartition {
    /// Its table and key range.
    pub part: Part,
    pub members: Vec<ReplicaLocation>,
    /// Whether all of them are known to be made.
    pub is_made: bool,
    /// Whether it is to be split.
    pub is_splitting: bool,
}

/// The catalogue's content: the desired state of the cluster.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Catalogue {
    /// The tables, by their numbers.
    pub tables: BTreeMap<u32, Table>,
    pub partitions: BTreeMap<usize, PlannedPartition>,
    /// The states of past and present nodes, by position and incarnation.
    pub nodes: BTreeMap<(usize, u32), NodeStatus>,
    /// What the clients' table does besides keeping items.
    pub features: TableFeatures,
}

/// A replica's state, for the checkers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaState {
    pub partition: usize,
    /// Its table and key range.
    pub part: Part,
    /// The slot up to which it is applied.
    pub applied: u64,
    /// A slot and a hash of the content as of that slot, if it could be read already.
    pub content: Option<(u64, u128)>,
    /// The last flushed consistency point, and the tree's content hash there.
    pub mark: Option<(u64, u128)>,
    pub member: u32,
    /// The last slot of its log.
    pub end: u64,
    /// The greatest ballot that it has promised.
    pub promised: Ballot,
    /// Whether it would serve a strong read at this moment.
    pub serves: bool,
    /// Whether it knows its content to be damaged.
    pub damaged: bool,
    /// The members, as of that slot.
    pub members: Vec<ReplicaLocation>,
    /// The greatest number that a member ever had, as of that slot.
    pub member_max: u32,
    /// Whether it knows that the last change of members was chosen, and will know it after a restart.
    pub is_settled: bool,
}

/// A member on a core, whether its group counts it or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HostedReplica {
    pub partition: usize,
    pub member: u32,
    /// The last slot of its log.
    pub end: u64,
    /// For a log replica, the last truncated slot.
    pub truncated: Option<u64>,
}

/// What a core starts with.
pub struct Start<M> {
    pub place: CoreAddr,
    pub shape: Rc<Shape>,
    /// Starts since the disk was empty, from 1.
    pub boot: u32,
    /// The incarnation of each node.
    pub incarnations: Vec<u32>,
    /// The shard count of each node.
    pub shards: Vec<u16>,
    /// How often it was created empty on an existing node.
    pub epoch: u8,
    /// Whether its node tells the cluster which one it has replaced.
    pub announces: bool,
    /// Whether only frames of the log are damaged on its disk, so that it must start without them.
    pub salvages: bool,
    /// What all cores of its node share.
    pub node: NodeState,
    /// The route updates that its metadata server receives, if it has one.
    pub updates: RouteUpdates,
    /// Where it sends its log, if archives are kept.
    pub archive: Option<Archive>,
    /// Its disk; empty at the first start.
    pub disk: MemoryDisk,
    /// The disk is a stale image and all peers saw a later state, so this core must not report its content.
    pub is_old: bool,
    pub runtime: TestRuntime,
    pub outbox: Outbox<M>,
}

/// One core, from start to crash.
pub trait Core: Sized + 'static {
    /// A message between cores.
    type Message: Clone + fmt::Debug + 'static;

    /// Whether the cluster tolerates one corrupt or wiped disk.
    const OUTLIVES_A_DISK: bool;

    /// Whether it supports table features.
    const HAS_FEATURES: bool = false;

    /// Whether it can keep an archive.
    const KEEPS_ARCHIVES: bool = false;

    /// A message in few words.
    fn describe(message: &Self::Message) -> String {
        format!("{message:?}")
    }

    /// Starts the core. Whatever takes time (recovery, elections) runs as tasks on the runtime.
    fn start(start: Start<Self::Message>) -> Self;

    /// A message of another core arrives. Messages are lost, repeated and reordered.
    fn receive(&self, from: CoreAddr, message: Self::Message);

    /// A call of a client arrives; it is answered through the outbox, at some time or never. Clients may also ask
    /// cores that do not hold the partition.
    fn serve(&self, client: u64, request: Frame);

    /// An operator command.
    fn execute(&self, order: Command);

    /// Checks transient state when the core is idle and about to send `sent`. Returns whether that proposes a split.
    fn end_turn(&self, sent: &[Outgoing<Self::Message>]) -> bool {
        let _ = sent;
        false
    }

    /// Why the core cannot go on, so that its process ends and is started again.
    fn stopped(&self) -> Option<String>;

    /// Unrepairable disk corruption, if any. The core must then be replaced.
    fn damage(&self) -> Option<String> {
        None
    }

    /// The last durable frame of its log, if that is open.
    fn log_frame(&self) -> Option<u64> {
        None
    }

    /// The last WAL frame of another core reported to this one since it started.
    fn last_reported_frame(&self, place: CoreAddr, incarnation: u32) -> u64 {
        let _ = (place, incarnation);
        0
    }

    /// The last ordered scrub that has found no damage.
    fn clean_scrub(&self) -> Option<u64> {
        None
    }

    /// What the catalogue says, if this core leads it. Reading it may take until a later call.
    fn catalogue(&self) -> Option<Catalogue>;

    /// Its route map, if it has one.
    fn map(&self) -> Option<ClusterView> {
        None
    }

    /// What it says of the feeds of partitions that it leads.
    fn feeds(&self) -> Vec<Feed> {
        Vec::new()
    }

    /// A partition's rows, if this core leads it. The read may finish in a later call. A new `ticket` restarts it;
    /// without one the result is current.
    fn rows(&self, partition: usize, ticket: Option<u64>) -> Option<Rc<Rows>> {
        let _ = (partition, ticket);
        None
    }

    /// All members that are here and take part, or will; `None` if the core cannot tell yet.
    fn hosted(&self) -> Option<Vec<HostedReplica>>;

    /// Whether it rejects initial members because its WAL lost records.
    fn may_lack_replicas(&self) -> bool {
        false
    }

    /// Whether its cluster map lists every shard of every node.
    fn knows_all_shards(&self) -> bool {
        true
    }

    /// The partitions listed on a private copy of a core's disk.
    fn listed(disk: &MemoryDisk) -> Vec<usize> {
        let _ = disk;
        Vec::new()
    }

    /// Its full replicas, including any not yet aware of their removal.
    fn replicas(&self) -> Vec<ReplicaState>;
}

/// Something that a core sends.
#[derive(Clone, Debug)]
pub enum Outgoing<M> {
    /// To another core.
    Message { to: CoreAddr, message: M },
    /// To a client.
    Answer {
        client: u64,
        /// The reply, with the id of its request.
        reply: Frame,
    },
}

/// A shared queue of a core's outgoing messages.
#[derive(Debug)]
pub struct Outbox<M> {
    outgoing: Rc<RefCell<Vec<Outgoing<M>>>>,
    /// The packets sent to each core, and those lost.
    pub(crate) packets: Rc<RefCell<BTreeMap<CoreAddr, (u64, u64)>>>,
    seen: Coverage,
    watch: PromiseChecker,
}

impl<M> Clone for Outbox<M> {
    fn clone(&self) -> Self {
        let (seen, watch) = (self.seen.clone(), self.watch.clone());
        Outbox { outgoing: Rc::clone(&self.outgoing), packets: Rc::clone(&self.packets), seen, watch }
    }
}

impl<M> Outbox<M> {
    pub fn new(seen: Coverage, watch: PromiseChecker) -> Outbox<M> {
        Outbox { outgoing: Rc::default(), packets: Rc::default(), seen, watch }
    }

    /// The watch, to which the core reports its promises and every fault that it notices.
    pub fn watch(&self) -> &PromiseChecker {
        &self.watch
    }

    /// Sends a message to another core.
    pub fn send(&self, to: CoreAddr, message: M) {
        self.outgoing.borrow_mut().push(Outgoing::Message { to, message });
    }

    /// Counts a message that arrives after this many lost packets.
    pub(crate) fn count_packets(&self, to: CoreAddr, lost: u64) {
        let mut packets = self.packets.borrow_mut();
        let totals = packets.entry(to).or_default();
        *totals = (totals.0 + 1 + lost, totals.1 + lost);
    }

    /// Replies to a client.
    pub fn answer(&self, client: u64, reply: Frame) {
        self.outgoing.borrow_mut().push(Outgoing::Answer { client, reply });
    }

    /// Notes that something worth counting happened; see [`crate::coverage`].
    pub fn note(&self, event: &'static str) {
        self.seen.note(event);
    }

    /// Removes and returns everything sent so far.
    pub fn take(&self) -> Vec<Outgoing<M>> {
        self.outgoing.take()
    }
}
