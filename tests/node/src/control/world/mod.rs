//! The shards of one node in memory, and a control plane that reaches them without a socket.

use crate::control::cluster::refusal;
pub use crate::harness::TestShard;
use crate::harness::{Cluster, Ordered, TestPartition, Topic, descriptor, received, small_engine};
use evenkeel_control::{
    CallError, Control, ControlParts, MemberState, Members, Nodes, Reconfigurator, Reply, commands,
};
use evenkeel_host::Runtime;
use evenkeel_host::memory::TestRuntime;
use evenkeel_model::catalogue::{PartitionRow, TableRow, table_key};
use evenkeel_model::{
    Attributes, ClusterId, Generation, ItemView, NodeId, PartitionId, ShardAddr, ShardId, Slot, encode_item,
};
use evenkeel_partition::CoreConfig;
use evenkeel_paxos::Member;
use evenkeel_storage::EngineConfig;
use evenkeel_wire::decode;
use evenkeel_wire::message::{
    AskFeed, CreatePartition, DropPartition, FeedState, GrowGroup, IndexCursorState, NodeAddress,
    PartitionState, PassLead, RegisterNode, RenewDuties, RenewSettings, ReplaceMember, SplitPartition,
    SplitResponse, TakeBack,
};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a request waits for a table.
pub const TIMEOUT: Duration = Duration::from_secs(1);
/// More steps of disk and clock than lie between two writes to the catalogue, as long as there is a next one.
const MOVES_MAX: usize = 2000;

/// The node's shards. Remote ones can be made unreachable.
pub struct Node {
    runtime: TestRuntime,
    pub shards: [Rc<TestShard>; 2],
    pub is_away: Cell<bool>,
    pub groups: Groups,
}

/// Fakes the partitions' handling of table features and index progress, since no workers run here.
#[derive(Default)]
pub struct Groups {
    /// The row of its table that each of them knows.
    pub known: RefCell<BTreeMap<PartitionId, TableRow>>,
    /// They accept no updates.
    pub drop_updates: Cell<bool>,
    /// Only those in `filled` have finished their backfill.
    pub are_slow: Cell<bool>,
    pub filled: RefCell<BTreeSet<PartitionId>>,
}

impl Node {
    fn shard(&self, at: ShardAddr) -> Result<&Rc<TestShard>, CallError> {
        if self.is_away.get() {
            Err(CallError::Unreachable { place: at, reason: "it is away".to_owned() })
        } else {
            Ok(&self.shards[usize::from(at.shard.0)])
        }
    }

    /// Runs a command on a shard, to completion even if the caller is lost.
    async fn execute<T: 'static>(&self, order: impl Future<Output = T> + 'static) -> T {
        let (sender, response) = oneshot::channel();
        self.runtime.spawn(async move {
            let _ = sender.send(order.await);
        });
        response.await.unwrap()
    }

    /// A partition's serving replica on a shard, if any.
    fn partition(
        &self,
        at: ShardAddr,
        id: PartitionId,
        generation: Generation,
    ) -> Result<Rc<TestPartition>, CallError> {
        let partition = self.shard(at)?.serving(id, generation).filter(|partition| !partition.is_split());
        partition.ok_or(CallError::Refused { place: at, message: "it is not here".to_owned() })
    }
}

/// The response to membership commands: groups here have one member.
fn sole(place: ShardAddr) -> Reply<'static, ()> {
    let message = "its groups have one member each".to_owned();
    Box::pin(async move { Err(CallError::Refused { place, message }) })
}

impl Members for Node {
    fn create_member<'a>(&'a self, at: ShardAddr, order: &'a CreatePartition<'a>) -> Reply<'a, ()> {
        Box::pin(async move {
            let member = Member { id: order.member, kind: order.kind };
            let (shard, id, row) = (self.shard(at)?.clone(), order.partition, order.row.to_vec());
            let created = async move { commands::create_member(&shard, id, &row, member).await };
            self.execute(created).await.map_err(|error| refusal(at, &error))
        })
    }

    fn drop_member<'a>(&'a self, at: ShardAddr, order: &'a DropPartition) -> Reply<'a, ()> {
        Box::pin(async move {
            let (shard, order) = (self.shard(at)?.clone(), order.clone());
            let dropped =
                async move { shard.drop_partition(order.partition, order.generation, order.member).await };
            self.execute(dropped).await.map_err(|error| refusal(at, &error))
        })
    }

    fn replace_member<'a>(&'a self, at: ShardAddr, _: &'a ReplaceMember) -> Reply<'a, ()> {
        sole(at)
    }

    fn grow_group<'a>(&'a self, at: ShardAddr, _: &'a GrowGroup) -> Reply<'a, ()> {
        sole(at)
    }

    fn pass_lead<'a>(&'a self, at: ShardAddr, _: &'a PassLead) -> Reply<'a, ()> {
        sole(at)
    }

    fn split_partition<'a>(&'a self, at: ShardAddr, order: &'a SplitPartition) -> Reply<'a, SplitResponse> {
        Box::pin(async move {
            let split = commands::split_partition(self.shard(at)?, order, TIMEOUT).await;
            split.map_err(|unfinished| unfinished.at(at))
        })
    }

    fn take_back<'a>(&'a self, at: ShardAddr, _: &'a TakeBack) -> Reply<'a, ()> {
        sole(at)
    }

    fn partition_row(&self, _: PartitionId) -> Reply<'_, Option<Vec<u8>>> {
        Box::pin(async { Err(CallError::Unknown { place: place(0) }) })
    }

    fn renew_settings<'a>(&'a self, at: ShardAddr, order: &'a RenewSettings) -> Reply<'a, ()> {
        Box::pin(async move {
            let renewed = commands::renew_settings(self.shard(at)?, order, TIMEOUT).await;
            renewed.map_err(|error| refusal(at, &error))
        })
    }

    fn renew_features<'a>(&'a self, at: ShardAddr, order: &'a RenewDuties<'a>) -> Reply<'a, ()> {
        Box::pin(async move {
            let partition = self.partition(at, order.partition, order.generation)?;
            if self.groups.drop_updates.get() {
                return Err(CallError::Refused { place: at, message: "it is deaf".to_owned() });
            }
            let row = ItemView::check(order.row).unwrap().to_attributes();
            let row = TableRow::from_attributes(&row).unwrap();
            self.groups.known.borrow_mut().insert(partition.row().id, row);
            Ok(())
        })
    }

    fn query_feed<'a>(&'a self, at: ShardAddr, asked: &'a AskFeed) -> Reply<'a, FeedState> {
        Box::pin(async move {
            let partition = self.partition(at, asked.partition, asked.generation)?;
            let (groups, row) = (&self.groups, partition.row());
            let is_filled = !groups.are_slow.get() || groups.filled.borrow().contains(&row.id);
            // Children inherit the parent's state.
            let known = groups.known.borrow();
            let known = known.get(&row.id).or_else(|| known.get(&row.parent?));
            let indexes = known.into_iter().flat_map(|table| table.features.followed());
            let sent = indexes.map(|index| IndexCursorState { index: index.table, upto: Slot(1), is_filled });
            Ok(FeedState { sent: sent.collect(), ..FeedState::default() })
        })
    }

    fn query_member<'a>(
        &'a self,
        at: ShardAddr,
        question: &'a PartitionState,
    ) -> Reply<'a, Option<MemberState>> {
        Box::pin(async move {
            Ok(commands::member_state(self.shard(at)?, question.partition, question.generation).await)
        })
    }
}

pub fn place(shard: u16) -> ShardAddr {
    ShardAddr { node: NodeId(1), shard: ShardId(shard) }
}

pub struct OneNode;

impl Topic for OneNode {
    type Id = u16;

    fn place(shard: u16) -> ShardAddr {
        place(shard)
    }

    fn configure(&self, config: &mut CoreConfig) -> EngineConfig {
        small_engine(config.place, 1 << 20)
    }
}

/// A control plane beside the only member of the catalogue, on a node that has registered.
pub struct World {
    cluster: Cluster<OneNode>,
    pub node: Rc<Node>,
    pub nodes: Rc<Nodes>,
    pub catalogue: Rc<TestPartition>,
    pub control: Rc<Control>,
    /// The control plane's runtime.
    pub process: TestRuntime,
    /// The shard that the control plane reaches without messages.
    own: ShardAddr,
}

impl Deref for World {
    type Target = Cluster<OneNode>;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

impl World {
    /// The second shard is reached by messages.
    pub fn new() -> World {
        World::beside(place(0))
    }

    /// Both shards are reached by messages, so that [`Groups`] answers for all partitions.
    pub fn apart() -> World {
        World::beside(place(2))
    }

    fn beside(own: ShardAddr) -> World {
        let schedule = Ordered { poll_interval: TIMEOUT / 20, timeout: TIMEOUT, drains_first_disk: true };
        let mut cluster = Cluster::empty(1, schedule, |_| OneNode);
        (0..2).for_each(|shard| cluster.start(shard));
        let (runtime, shards) = (&cluster.runtime, [cluster.shard(0), cluster.shard(1)]);
        let founder = descriptor(0);
        let row = PartitionRow::catalogue(vec![founder]);
        let stored = encode_item(&row.to_attributes());
        let founded = shards[0].create_member(row.id, &stored, &row.founders, founder.into());
        cluster.run(founded).unwrap();
        let catalogue = shards[0].serving(row.id, row.generation).unwrap();
        assert!(cluster.run(catalogue.until_leading(true)));

        let (zone, host) = ("a".to_owned(), "127.0.0.1".to_owned());
        let address = NodeAddress { id: NodeId(1), zone, host, port_base: 7000, shards: 2 };
        let node =
            Node { runtime: runtime.clone(), shards, is_away: Cell::new(false), groups: Groups::default() };
        let node = Rc::new(node);
        let nodes = Rc::new(Nodes::new(vec![address.clone()], vec![place(0)]));
        let process = runtime.begin_incarnation();
        let control = start(&process, &node, &nodes, own, &catalogue);
        let register = RegisterNode { node: address, store: 7, replaces: None };
        let register = received(&register);
        let registered = control.register_node(decode::<RegisterNode>(&register).unwrap());
        cluster.run(registered).unwrap();
        // By then the control plane has read the catalogue and accepts heartbeats.
        cluster.pass(Duration::from_millis(200));
        World { cluster, node, nodes, catalogue, control, process, own }
    }

    /// Lets as much time pass as the control plane needs for anything here.
    pub fn settle(&self) {
        self.pass(TIMEOUT);
    }

    /// Runs just until the catalogue has applied `entries` more entries. Returns whether it did.
    pub fn apply(&self, entries: u64) -> bool {
        let end = self.catalogue.applied().0 + entries;
        let is_there = || self.catalogue.applied().0 >= end;
        self.disk(0).set_automatic(false);
        for _ in 0..MOVES_MAX {
            self.runtime.run_ready();
            if is_there() {
                break;
            }
            self.runtime.step(self.disk(0));
        }
        self.disk(0).set_automatic(true);
        is_there()
    }

    /// Kills the control plane mid-operation and starts another. Like a new leader, that waits until all earlier
    /// proposals are applied.
    pub fn lose_control(&mut self) {
        self.process.end_incarnation();
        let end = self.catalogue.report().end;
        self.run(self.catalogue.until_changed(Slot(end.0 - 1)));
        self.process = self.runtime.begin_incarnation();
        self.control = start(&self.process, &self.node, &self.nodes, self.own, &self.catalogue);
        self.settle();
    }

    pub fn row(&self, key: &[u8]) -> Option<Attributes> {
        let stored = self.run(self.catalogue.get(key)).unwrap()?;
        Some(ItemView::check(&stored).unwrap().to_attributes())
    }

    pub fn table(&self, name: &str) -> Option<TableRow> {
        self.row(&table_key(name)).map(|row| TableRow::from_attributes(&row).unwrap())
    }

    pub fn partition_counts(&self) -> [usize; 2] {
        [0, 1].map(|shard: usize| self.node.shards[shard].partition_count())
    }
}

fn start(
    process: &TestRuntime,
    node: &Rc<Node>,
    nodes: &Rc<Nodes>,
    own: ShardAddr,
    catalogue: &Rc<TestPartition>,
) -> Rc<Control> {
    let shard = node.shards[0].clone();
    let reconfigurator =
        Reconfigurator::new(process.clone(), shard.clone(), node.clone(), nodes.clone(), own);
    let parts = ControlParts {
        runtime: process.clone(),
        shard,
        members: node.clone(),
        reconfigurator: Rc::new(reconfigurator),
        nodes: nodes.clone(),
        own,
        cluster: ClusterId(1),
        replace_after: Box::new(|| Duration::from_secs(300)),
    };
    let control = Rc::new(Control::new(parts, catalogue.clone()));
    process.spawn(control.clone().run());
    control
}
