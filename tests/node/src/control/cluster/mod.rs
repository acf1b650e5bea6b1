//! A whole cluster in memory: nodes with one shard each, on virtual time and without sockets. Each runs what a node
//! runs for its groups and for the control plane.

pub mod archive;

use crate::control::features::table_command;
use crate::harness::{
    self, Boot, Delivery, GENERATION, InFlight, Link, Ordered, Topic, on_demand_table, received, small_engine,
};
pub use crate::harness::{SECOND, TestPartition, TestShard};
use archive::Archive;
use evenkeel_control::heartbeat::{HeartbeatOutcome, Reporter, report};
use evenkeel_control::{
    CallError, Control, ControlParts, MemberState, Members, Monitor, Nodes, Reconfigurator, ReconfigureError,
    Reply, clean_up_orphans, commands, replace_failed_members,
};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::{PartitionRow, partition_key};
use evenkeel_model::{
    Backup, ClusterId, ItemView, MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr,
    ShardId, encode_item,
};
use evenkeel_partition::{CoreConfig, CreateError};
use evenkeel_paxos::Member;
use evenkeel_storage::EngineConfig;
use evenkeel_wire::decode;
use evenkeel_wire::message::{
    ArchiveState, ArchiveUpTo, AskFeed, BeginWithContent, CreatePartition, DropPartition, FeedState,
    GrowGroup, HealthReport, NodeAddress, PartitionState, PassLead, RegisterNode, RenewDuties, RenewSettings,
    ReplaceMember, ShardHealth, ShardReport, SplitPartition, SplitResponse, TakeBack,
};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

/// How long a node may be down before its replicas are rebuilt elsewhere.
pub const REPLACE_AFTER: Duration = Duration::from_secs(20);
const DELAY: Duration = Duration::from_micros(200);
/// How long a slow node takes to create a replica.
const SLOW_CREATE: Duration = Duration::from_millis(400);

type TestReconfigurator = Reconfigurator<MemoryDisk, TestRuntime>;

/// A node that is up.
pub struct Machine {
    pub shard: Rc<TestShard>,
    pub reconfigurator: Rc<TestReconfigurator>,
    control: RefCell<Option<Rc<Control>>>,
    monitor: RefCell<Monitor>,
    nodes: Rc<Nodes>,
    port: Rc<Port>,
    runtime: TestRuntime,
}

/// The machines that are up, by the number of their node, and the faults of commands between them.
#[derive(Default)]
pub struct Fleet {
    machines: RefCell<BTreeMap<u32, Rc<Machine>>>,
    /// Every node that has ever started.
    known: RefCell<BTreeSet<u32>>,
    zones: u32,
    /// The node that creates replicas slowly.
    pub slow: Cell<Option<u32>>,
    /// Whether leaders are too busy to respond to orphan polls.
    pub are_leaders_busy: Cell<bool>,
    /// The nodes that reject new replicas, as a shard does with initial members after losing WAL records.
    pub rejecting: RefCell<Vec<u32>>,
    /// Whether the responses to split commands are lost.
    pub are_split_responses_lost: Cell<bool>,
    /// The replicas whose remote creation was requested, in order.
    pub ordered: RefCell<Vec<(PartitionId, MemberId)>>,
    /// The grace period of dead nodes, if they are removed.
    pub remove_after: Rc<Cell<Option<Duration>>>,
    /// Limits of page files, which apply from a node's next start.
    pub page_bytes_max: RefCell<BTreeMap<u32, u64>>,
    pub archive: Archive,
}

/// One node's transport for commands.
struct Port {
    link: Link,
    fleet: Rc<Fleet>,
}

impl Port {
    fn connected(&self, at: ShardAddr) -> Option<Rc<Machine>> {
        let machine = self.fleet.machines.borrow().get(&at.node.0).cloned();
        machine.filter(|_| self.link.network.connects(self.link.from, place(at.node.0)))
    }

    /// Connects to another node after a short delay, or times out if it is down.
    async fn reach(&self, at: ShardAddr) -> Result<Rc<Machine>, CallError> {
        self.link.runtime.sleep(DELAY).await;
        match self.connected(at) {
            Some(machine) => Ok(machine),
            None => {
                self.link.runtime.sleep(2 * SECOND).await;
                Err(CallError::Unreachable { place: at, reason: "it is down".to_owned() })
            }
        }
    }

    /// Sends a command to another node's reconfigurator.
    async fn order(
        &self,
        at: ShardAddr,
        order: impl FnOnce(&Rc<TestReconfigurator>) -> Result<(), ReconfigureError>,
    ) -> Result<(), CallError> {
        order(&self.reach(at).await?.reconfigurator).map_err(|unfinished| unfinished.at(at))
    }
}

pub fn refusal(place: ShardAddr, error: &dyn Display) -> CallError {
    CallError::Refused { place, message: error.to_string() }
}

impl Members for Port {
    fn create_member<'a>(&'a self, at: ShardAddr, order: &'a CreatePartition<'a>) -> Reply<'a, ()> {
        Box::pin(async move {
            let machine = self.reach(at).await?;
            self.fleet.ordered.borrow_mut().push((order.partition, order.member));
            if self.fleet.rejecting.borrow().contains(&at.node.0) {
                return Err(refusal(
                    at,
                    &CreateError::Forgotten { partition: order.partition, member: order.member },
                ));
            }
            if self.fleet.slow.get() == Some(at.node.0) {
                self.link.runtime.sleep(SLOW_CREATE).await;
            }
            let member = Member { id: order.member, kind: order.kind };
            let made = commands::create_member(&machine.shard, order.partition, order.row, member).await;
            made.map_err(|error| refusal(at, &error))?;
            machine.start_control(at);
            Ok(())
        })
    }

    fn drop_member<'a>(&'a self, at: ShardAddr, order: &'a DropPartition) -> Reply<'a, ()> {
        Box::pin(async move {
            let machine = self.reach(at).await?;
            let dropped = machine.shard.drop_partition(order.partition, order.generation, order.member);
            dropped.await.map_err(|error| refusal(at, &error))
        })
    }

    fn replace_member<'a>(&'a self, at: ShardAddr, order: &'a ReplaceMember) -> Reply<'a, ()> {
        Box::pin(self.order(at, |reconfigurator| reconfigurator.replace(order)))
    }

    fn grow_group<'a>(&'a self, at: ShardAddr, order: &'a GrowGroup) -> Reply<'a, ()> {
        Box::pin(self.order(at, |reconfigurator| reconfigurator.grow(order)))
    }

    fn pass_lead<'a>(&'a self, at: ShardAddr, order: &'a PassLead) -> Reply<'a, ()> {
        Box::pin(self.order(at, |reconfigurator| reconfigurator.pass_lead(order)))
    }

    fn split_partition<'a>(&'a self, at: ShardAddr, order: &'a SplitPartition) -> Reply<'a, SplitResponse> {
        Box::pin(async move {
            let machine = self.reach(at).await?;
            let split = commands::split_partition(&machine.shard, order, SECOND).await;
            if self.fleet.are_split_responses_lost.get() {
                return Err(CallError::Unknown { place: at });
            }
            split.map_err(|unfinished| unfinished.at(at))
        })
    }

    fn take_back<'a>(&'a self, at: ShardAddr, asked: &'a TakeBack) -> Reply<'a, ()> {
        if self.fleet.are_leaders_busy.get() {
            let message = "it is busy".to_owned();
            return Box::pin(ready(Err(CallError::Refused { place: at, message })));
        }
        Box::pin(self.order(at, |reconfigurator| reconfigurator.take_back(asked)))
    }

    fn renew_settings<'a>(&'a self, at: ShardAddr, order: &'a RenewSettings) -> Reply<'a, ()> {
        Box::pin(async move {
            let machine = self.reach(at).await?;
            let renewed = commands::renew_settings(&machine.shard, order, SECOND).await;
            renewed.map_err(|error| refusal(at, &error))
        })
    }

    fn renew_features<'a>(&'a self, at: ShardAddr, order: &'a RenewDuties<'a>) -> Reply<'a, ()> {
        Box::pin(async move {
            let machine = self.reach(at).await?;
            let renewed = commands::renew_features(&machine.shard, order, SECOND).await;
            renewed.map_err(|error| refusal(at, &error))
        })
    }

    fn query_feed<'a>(&'a self, at: ShardAddr, asked: &'a AskFeed) -> Reply<'a, FeedState> {
        Box::pin(async move {
            let machine = self.reach(at).await?;
            let state = commands::feed_state(&machine.shard, asked).await;
            state.map_err(|error| refusal(at, &error))
        })
    }

    fn query_member<'a>(
        &'a self,
        at: ShardAddr,
        question: &'a PartitionState,
    ) -> Reply<'a, Option<MemberState>> {
        Box::pin(async move {
            let machine = self.reach(at).await?;
            Ok(commands::member_state(&machine.shard, question.partition, question.generation).await)
        })
    }

    fn partition_row(&self, id: PartitionId) -> Reply<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            let machines: Vec<Rc<Machine>> = self.fleet.machines.borrow().values().cloned().collect();
            let mut holders = machines.iter().filter_map(|machine| machine.serving(PartitionId::CATALOGUE));
            let leader = holders.find(|holder| holder.serves());
            let leader = leader.ok_or(CallError::Unknown { place: self.link.from })?;
            let refused = |message: String| CallError::Refused { place: self.link.from, message };
            let found = leader.get(&partition_key(id)).await.map_err(|error| refused(error.to_string()))?;
            Ok(found.map(|stored| stored.to_vec()))
        })
    }

    fn archive_up_to<'a>(&'a self, at: ShardAddr, order: &'a ArchiveUpTo) -> Reply<'a, ()> {
        Box::pin(async move { self.fleet.archive.take(at, &self.reach(at).await?.shard, order) })
    }

    fn begin_with_content<'a>(&'a self, at: ShardAddr, order: &'a BeginWithContent<'a>) -> Reply<'a, ()> {
        Box::pin(async move { self.fleet.archive.restore(at, &self.reach(at).await?.shard, order).await })
    }

    fn store_final_backup<'a>(&'a self, own: ShardAddr, backup: &'a Backup) -> Reply<'a, ()> {
        Box::pin(ready(self.fleet.archive.store(own, backup)))
    }

    fn start_archive(&self) {
        self.fleet.archive.is_idle.set(false);
    }

    fn query_archive(&self, at: ShardAddr) -> Reply<'_, ArchiveState> {
        Box::pin(async move { self.reach(at).await.and_then(|_| self.fleet.archive.state(at)) })
    }
}

impl Machine {
    pub fn health(&self) -> ShardHealth {
        self.monitor.borrow_mut().sample(&self.shard, self.runtime.now_ns()).health.clone()
    }

    /// The member of a partition here, whatever its generation.
    pub fn serving(&self, id: PartitionId) -> Option<Rc<TestPartition>> {
        self.shard.partitions().into_iter().find(|partition| partition.row().id == id)
    }

    fn spawn_tasks(self: &Rc<Self>, own: ShardAddr) {
        let reconfigurator = self.reconfigurator.clone();
        self.runtime.spawn(async move { replace_failed_members(&reconfigurator).await });
        let reconfigurator = self.reconfigurator.clone();
        self.runtime.spawn(async move { clean_up_orphans(&reconfigurator).await });
        let this = self.clone();
        self.runtime.spawn(async move {
            let ask = |at: ShardAddr, report: Rc<ShardReport>| {
                let machine = this.port.connected(at);
                let control = machine.and_then(|machine| machine.control.borrow().clone());
                let (message, monitor) =
                    (HealthReport { report: (*report).clone(), health: this.health() }, &this.monitor);
                async move {
                    let Some(control) = control else { return HeartbeatOutcome::Elsewhere(None) };
                    control
                        .handle_health_report(&message)
                        .await
                        .map(|answer| monitor.borrow_mut().on_ack(answer))
                        .into()
                }
            };
            let (reporter, is_heard) = (Reporter::new(own, 1), Cell::new(false));
            report(&this.runtime, &this.shard, &this.nodes, reporter, || 1 << 30, ask, &is_heard).await;
        });
    }

    /// Starts the control plane if the catalogue is here.
    fn start_control(&self, own: ShardAddr) {
        let Some(partition) = self.serving(PartitionId::CATALOGUE) else { return };
        let former = self.control.borrow().clone();
        if former.as_ref().is_some_and(|former| former.is_attached(&partition)) {
            return;
        }
        former.into_iter().for_each(|former| former.close());
        let parts = ControlParts {
            runtime: self.runtime.clone(),
            shard: self.shard.clone(),
            members: self.port.clone(),
            reconfigurator: self.reconfigurator.clone(),
            nodes: self.nodes.clone(),
            own,
            cluster: ClusterId(1),
            replace_after: Box::new(|| REPLACE_AFTER),
        };
        let grace = self.port.fleet.remove_after.clone();
        let control = Rc::new(Control::new(parts, partition).with_retirement(Box::new(move || grace.get())));
        self.runtime.spawn(control.clone().run());
        self.control.replace(Some(control));
    }
}

/// Nodes numbered from 1, assigned round-robin to three zones. The first three host the catalogue.
pub type Cluster = harness::Cluster<Rc<Fleet>>;

impl Topic for Rc<Fleet> {
    type Id = u32;
    const DELIVERY: Delivery = Delivery::IfConnected(DELAY);
    const IN_FLIGHT_WRITES: InFlight = InFlight::Kept;

    fn place(node: u32) -> ShardAddr {
        place(node)
    }

    fn configure(&self, config: &mut CoreConfig) -> EngineConfig {
        let mut engine = small_engine(config.place, 8 << 20);
        if let Some(&bytes_max) = self.page_bytes_max.borrow().get(&config.place.node.0) {
            engine.pages.bytes_max = bytes_max;
        }
        engine
    }

    fn start(&mut self, node: u32, boot: Boot) -> Rc<TestShard> {
        let port = Rc::new(Port { link: boot.link.clone(), fleet: self.clone() });
        let (own, runtime, shard) = (place(node), boot.process.clone(), boot.open_shard());
        self.known.borrow_mut().insert(node);
        let known = self.known.borrow().iter().map(|&node| address(node, self.zones)).collect();
        let nodes = Rc::new(Nodes::new(known, (1..=3).map(place).collect()));
        let reconfigurator =
            Reconfigurator::new(runtime.clone(), shard.clone(), port.clone(), nodes.clone(), own);
        let (reconfigurator, control) = (Rc::new(reconfigurator), RefCell::default());
        let monitor = RefCell::new(Monitor::new(own, &shard, runtime.now_ns()));
        let machine = Rc::new(Machine { shard, reconfigurator, control, monitor, nodes, port, runtime });
        self.machines.borrow_mut().insert(node, machine.clone());
        machine.start_control(own);
        machine.spawn_tasks(own);
        machine.shard.clone()
    }

    fn stop(&mut self, node: u32) {
        self.machines.borrow_mut().remove(&node);
    }
}

pub fn place(node: u32) -> ShardAddr {
    ShardAddr { node: NodeId(node), shard: ShardId(0) }
}

/// The zone of a node: two nodes have the same one if their numbers differ by three.
pub fn zone(node: NodeId) -> u32 {
    node.0 % 3
}

fn address(node: u32, zones: u32) -> NodeAddress {
    let (id, host) = (NodeId(node), "127.0.0.1".to_owned());
    NodeAddress { id, zone: format!("zone {}", node % zones), host, port_base: 7000 + node as u16, shards: 1 }
}

impl Cluster {
    /// A cluster of `nodes` nodes whose catalogue starts on the first `initial_members`.
    pub fn new(nodes: u32, initial_members: u32) -> Cluster {
        Cluster::with_zones(nodes, initial_members, 3)
    }

    /// The same with any number of zones, to which [`zone`] does not apply.
    pub fn with_zones(nodes: u32, initial_members: u32, zones: u32) -> Cluster {
        let schedule = Ordered { poll_interval: SECOND / 20, timeout: 10 * SECOND, drains_first_disk: false };
        let mut cluster = Cluster::empty(1, schedule, |_| Rc::new(Fleet { zones, ..Fleet::default() }));
        let descriptors: Vec<_> = (0..initial_members as usize).map(harness::descriptor).collect();
        let row = PartitionRow::catalogue(descriptors.clone());
        let stored = encode_item(&row.to_attributes());
        for node in 1..=nodes {
            cluster.start(node);
            if let Some(&founder) = descriptors.iter().find(|descriptor| descriptor.place == place(node)) {
                let machine = cluster.machine(node);
                let founded = machine.shard.create_member(row.id, &stored, &descriptors, founder.into());
                cluster.run(founded).unwrap();
                machine.start_control(place(node));
            }
        }
        (1..=nodes).for_each(|node| cluster.join(node));
        cluster
    }

    pub fn machine(&self, node: u32) -> Rc<Machine> {
        self.topic.machines.borrow()[&node].clone()
    }

    /// Crashes a node, and lets its tasks notice that before it is dropped.
    pub fn kill(&mut self, node: u32) {
        let _machine = self.machine(node);
        self.crash(node);
        self.pass(DELAY);
    }

    pub fn control(&self) -> Rc<Control> {
        let leads = |cluster: &Cluster| cluster.leading().is_some();
        assert!(self.until(10 * SECOND, leads).is_some(), "the catalogue has no leader");
        self.leading().unwrap()
    }

    fn leading(&self) -> Option<Rc<Control>> {
        let machines = self.topic.machines.borrow();
        let leader = machines.values().find(|machine| {
            machine.serving(PartitionId::CATALOGUE).is_some_and(|partition| partition.serves())
        });
        leader?.control.borrow().clone()
    }

    pub fn join(&self, node: u32) {
        self.join_for(node, None);
    }

    pub fn join_for(&self, node: u32, replaces: Option<NodeId>) {
        let message = RegisterNode { node: address(node, self.topic.zones), store: node.into(), replaces };
        let frame = received(&message);
        let message = decode::<RegisterNode>(&frame).unwrap();
        self.run(self.control().register_node(message)).unwrap();
    }

    /// Creates a table; it has a partition for each node.
    pub fn create_table(&self, name: &str) {
        self.create_table_within(10 * SECOND, name);
    }

    /// The same, with a timeout for creating its groups.
    pub fn create_table_within(&self, max_wait: Duration, name: &str) {
        let table = on_demand_table(name);
        let frame = received(&table);
        let table = &table_command(&frame);
        self.run(self.control().run_table_command(table, max_wait)).unwrap();
    }

    /// The partitions whose groups have a leader, with their members as it knows them.
    pub fn groups(&self) -> BTreeMap<PartitionId, Vec<ReplicaDescriptor>> {
        let machines = self.topic.machines.borrow();
        let led = machines.values().flat_map(|machine| machine.shard.led());
        let sure = led.filter(|partition| partition.serves());
        sure.map(|partition| (partition.row().id, partition.redirect().members.descriptors().collect()))
            .collect()
    }

    /// Whether the catalogue has a row of a partition.
    pub fn has_row(&self, id: PartitionId) -> bool {
        let machine = self.machine(self.leader(PartitionId::CATALOGUE));
        self.run(machine.port.partition_row(id)).unwrap().is_some()
    }

    /// A partition's row, if it exists and the catalogue has a leader.
    pub fn row(&self, id: PartitionId) -> Option<PartitionRow> {
        let catalogue = self.machine(self.led_by(PartitionId::CATALOGUE)?).serving(PartitionId::CATALOGUE)?;
        let stored = self.run(catalogue.get(&partition_key(id))).ok()??;
        Some(PartitionRow::from_attributes(&ItemView::check(&stored).unwrap().to_attributes()).unwrap())
    }

    /// The ids of a partition's children on any node.
    pub fn children(&self, whole: PartitionId) -> BTreeSet<PartitionId> {
        let machines = self.topic.machines.borrow();
        let partitions = machines.values().flat_map(|machine| machine.shard.partitions());
        let children = partitions.filter(|partition| partition.row().parent == Some(whole));
        children.map(|partition| partition.row().id).collect()
    }

    pub fn leader(&self, id: PartitionId) -> u32 {
        self.led_by(id).unwrap()
    }

    /// The node of a group's confirmed leader, if any.
    pub fn led_by(&self, id: PartitionId) -> Option<u32> {
        let machines = self.topic.machines.borrow();
        machines.iter().find_map(|(&node, machine)| machine.serving(id)?.serves().then_some(node))
    }

    /// Starts a member replacement on a group's leader, bypassing the control plane.
    pub fn replace(&self, partition: PartitionId, lost: &ReplicaDescriptor, to: ShardAddr, kind: MemberKind) {
        let order = ReplaceMember { partition, generation: GENERATION, lost: lost.member, to, kind };
        let begun = self.machine(self.leader(partition)).reconfigurator.replace(&order);
        assert!(matches!(begun, Err(ReconfigureError::InProgress(_))), "{begun:?}");
    }

    /// Runs just until a node has a replica of a partition. Returns its member id.
    pub fn until_created(&self, partition: PartitionId, at: ShardAddr) -> MemberId {
        let made = (0..10_000).find_map(|_| {
            self.pass(DELAY / 2);
            self.machine(at.node.0).serving(partition)
        });
        made.unwrap().member()
    }

    /// Whether no leader is changing the members of its group.
    pub fn is_idle(&self) -> bool {
        self.topic.machines.borrow().values().all(|machine| machine.reconfigurator.is_idle())
    }

    /// How many groups may still need members that were replaced.
    pub fn unsettled(&self) -> usize {
        self.topic.machines.borrow().values().map(|machine| machine.shard.unsettled().len()).sum()
    }

    /// The replicas on a node, including orphans.
    pub fn held(&self, node: u32) -> usize {
        self.machine(node).shard.partition_count()
    }
}
