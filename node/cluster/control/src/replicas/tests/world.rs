//! Several real control planes on virtual time. Their partitions and the links between them are models.

use crate::host::DynRuntime;
use crate::simulation::host::{Clock, Host};
use crate::{CallError, Control, ControlError, MemberState, Members, Nodes, RegionReply, Regions, Reply};
use evenkeel_host::Runtime;
use evenkeel_host::memory::MemoryDisk;
use evenkeel_model::catalogue::global::{GlobalTableRow, Overrides};
use evenkeel_model::catalogue::{self, NodeRow, PartitionRow, TableRow, node_key};
use evenkeel_model::global::{Peer, ReplicationConfig};
use evenkeel_model::{
    ClusterId, MemberId, MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId,
    Timestamp,
};
use evenkeel_wire::message::{
    self as wire, RegionError, ReplicaCall, ReplicaChange, ReplicaReply, ReplicaRequest,
};
use evenkeel_wire::table_command::TableCommand;
use evenkeel_wire::{Message, encode, frame};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

pub const TABLE: &str = "orders";
pub const TIMEOUT: Duration = Duration::from_secs(3);
const ONE_WAY: Duration = Duration::from_millis(40);
const SHARD: ShardAddr = ShardAddr { node: NodeId(1), shard: ShardId(0) };

/// A copy of a region's durable state.
#[derive(Clone, Default)]
pub struct Snapshot {
    rows: BTreeMap<Rc<[u8]>, Rc<[u8]>>,
    pub configs: BTreeMap<PartitionId, ReplicationConfig>,
}

type RunningRegion = (Rc<Control>, Rc<Region>);

/// Regions `a`, `b` and `c`, all paired.
pub struct World {
    pub clock: Clock,
    regions: RefCell<BTreeMap<String, RunningRegion>>,
    /// Links that are down, as two letters in any order.
    pub cut: RefCell<Vec<&'static str>>,
    /// Whether calls over them time out instead of failing at once.
    pub is_silent: Cell<bool>,
    /// The direction in which the last partition's feed makes no progress, such as `ab`.
    pub stalled: Cell<&'static str>,
    /// Whether that feed's backlog is over the limit in round 0.
    pub overflows: Cell<bool>,
    /// All delivered calls, with their receivers.
    pub calls: RefCell<Vec<(String, ReplicaCall)>>,
}

/// One tenure of a region.
struct Region {
    world: Rc<World>,
    name: String,
    host: Rc<Host>,
    configs: RefCell<BTreeMap<PartitionId, ReplicationConfig>>,
    tables: RefCell<BTreeSet<evenkeel_model::TableId>>,
    is_deposed: Cell<bool>,
}

impl World {
    /// The table is created in `a`, and replicated to these regions.
    pub fn new(replicas: &[&str]) -> Rc<World> {
        let (regions, cut, is_silent, stalled, overflows, calls) = Default::default();
        let world =
            Rc::new(World { clock: Clock::new(), regions, cut, is_silent, stalled, overflows, calls });
        for name in ["a", "b", "c"] {
            world.start(name, Snapshot::default());
        }
        world.pass(2000);
        world.create_table("a");
        for region in replicas {
            world.add("a", region).unwrap();
            world.pass(5000);
        }
        world
    }

    /// Replaces a region's control plane. The old one is cut off wherever it is.
    pub fn start(self: &Rc<Self>, name: &str, snapshot: Snapshot) {
        let own = ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place: SHARD };
        let host = Rc::new(Host::new(self.clock.clone(), PartitionRow::catalogue(vec![own])));
        host.rows.replace(snapshot.rows);
        let id = SHARD.node;
        let zone = "z".to_owned();
        let life = NodeStatus::Up;
        let node = NodeRow {
            id,
            zone,
            host: "node.invalid".to_owned(),
            port_base: 1,
            shards: 2,
            store: 1,
            replaces: None,
            life,
            since_ms: 0,
        };
        host.preload(&node_key(id), &node.to_attributes());
        let world = self.clone();
        let configs = snapshot.configs.into();
        let (tables, is_deposed) = Default::default();
        let region =
            Rc::new(Region { world, name: name.to_owned(), host: host.clone(), configs, tables, is_deposed });
        let control = Control::on(
            DynRuntime::new(self.clock.clone()),
            (host.clone(), host),
            region.clone(),
            Rc::new(Nodes::new(Vec::new(), Vec::new())),
            ShardAddr::default(),
            ClusterId::default(),
            Box::new(|| Duration::from_secs(3600)),
        );
        let control = Rc::new(control.with_regions(region.clone()));
        self.clock.spawn(control.clone().run());
        self.clock.spawn(send_heartbeats(control.clone()));
        if let Some((control, region)) = self.regions.borrow_mut().insert(name.to_owned(), (control, region))
        {
            control.close();
            region.is_deposed.set(true);
        }
    }

    pub fn snapshot(&self, name: &str) -> Snapshot {
        let region = self.regions.borrow()[name].1.clone();
        Snapshot { rows: region.host.rows.borrow().clone(), configs: region.configs.borrow().clone() }
    }

    pub fn control(&self, name: &str) -> Rc<Control> {
        self.regions.borrow()[name].0.clone()
    }

    pub fn pass(&self, ms: u64) {
        self.clock.run_until(self.clock.now_ns() + ms * 1_000_000);
    }

    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.clock.executor.block_on(&MemoryDisk::automatic(), future)
    }

    pub fn create_table(&self, at: &str) {
        let name = TABLE.to_owned();
        let schema = catalogue::schema();
        let billing = wire::Billing::OnDemand;
        let request =
            wire::CreateTable { name, schema, billing, deletion_protection: false, tags: Vec::new() };
        self.submit(at, &request).unwrap();
    }

    fn submit(&self, at: &str, request: &impl Message) -> Result<(), ControlError> {
        let frame = frame::open(encode(request, 0, 0)).unwrap();
        let command = TableCommand::decode(&frame).unwrap().unwrap();
        self.run(self.control(at).run_table_command(&command, TIMEOUT)).map(drop)
    }

    pub fn update(
        &self,
        at: &str,
        edit: impl FnOnce(&mut wire::UpdateFullTable),
    ) -> Result<(), ControlError> {
        let mut request = wire::UpdateFullTable::default();
        TABLE.clone_into(&mut request.change.name);
        edit(&mut request);
        self.submit(at, &request)
    }

    pub fn change(&self, at: &str, change: ReplicaChange) -> Result<(), ControlError> {
        let request = wire::ChangeReplicas { table: TABLE.to_owned(), change };
        self.run(self.control(at).change_replicas(&request, TIMEOUT)).map(drop)
    }

    pub fn add(&self, at: &str, region: &str) -> Result<(), ControlError> {
        self.change(at, ReplicaChange::Create(region.to_owned(), Overrides::default()))
    }

    pub fn delete(&self, at: &str, region: &str) -> Result<(), ControlError> {
        if at == region {
            self.run(self.control(at).delete_table(TABLE, TIMEOUT)).map(drop)
        } else {
            self.change(at, ReplicaChange::Delete(region.to_owned()))
        }
    }

    pub fn expel(&self, at: &str, region: &str) {
        self.run(self.control(at).expel_replica(TABLE, region, TIMEOUT)).unwrap();
    }

    pub fn table(&self, at: &str) -> Option<TableRow> {
        self.run(self.control(at).catalogue.table(TABLE)).unwrap()
    }

    pub fn row(&self, at: &str) -> GlobalTableRow {
        self.run(self.control(at).catalogue.global_table(TABLE)).unwrap().unwrap()
    }

    /// A region's view of the members: region and id, and the status unless it is ACTIVE.
    pub fn members(&self, at: &str) -> String {
        let row = self.row(at);
        let members =
            row.descriptor.members.iter().map(|one| format!("{}{}:{}", one.region, one.id, row.status(one)));
        members.collect::<Vec<_>>().join(" ").replace(":ACTIVE", "")
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        self.cut.borrow().iter().any(|link| link.contains(from) && link.contains(to))
    }
}

async fn send_heartbeats(control: Rc<Control>) {
    while !control.is_closing() {
        for shard in [0, 1].map(ShardId) {
            let place = ShardAddr { shard, ..SHARD };
            let load = wire::ShardLoad { free_bytes: 1 << 40, ..Default::default() };
            let (changed, led) = Default::default();
            let report =
                wire::ShardReport { place, incarnation: 1, load, map_version: 0, changed, upto: 1, led };
            // The first may come before the control plane has started.
            let _ = control.on_report(&report, &Default::default()).await;
        }
        control.runtime.sleep(Duration::from_millis(500)).await;
    }
}

impl Regions for Region {
    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn local_region(&self) -> Option<String> {
        Some(self.name.clone())
    }

    fn check_pairing<'a>(&'a self, region: &'a str, _: &'a str) -> RegionReply<'a, ()> {
        let is_paired = self.world.regions.borrow().contains_key(region);
        Box::pin(ready(is_paired.then_some(()).ok_or(RegionError::Denied("not paired".to_owned()))))
    }

    fn call<'a>(
        &'a self,
        to: &'a str,
        table: &'a str,
        request: ReplicaRequest,
        timeout: Duration,
    ) -> RegionReply<'a, ReplicaReply> {
        Box::pin(async move {
            let travel = async |sender: &Region| {
                let is_lost =
                    sender.is_deposed.get() || self.world.is_cut(&self.name, to) || timeout < ONE_WAY;
                let is_silent = is_lost && self.world.is_silent.get();
                self.world.clock.sleep(if is_silent { timeout } else { ONE_WAY }).await;
                if is_lost { Err(RegionError::Unreachable("no response".to_owned())) } else { Ok(()) }
            };
            travel(self).await?;
            let call = ReplicaCall { region: self.name.clone(), table: table.to_owned(), request };
            self.world.calls.borrow_mut().push((to.to_owned(), call.clone()));
            let (control, receiver) = self.world.regions.borrow()[to].clone();
            let reply = control.replica_call(&call).await;
            travel(&receiver).await?;
            reply.map_err(|error| RegionError::Unreachable(error.to_string()))
        })
    }

    fn configure<'a>(
        &'a self,
        _: ShardAddr,
        request: &'a wire::ConfigureReplication,
    ) -> Reply<'a, Timestamp> {
        let mut configs = self.configs.borrow_mut();
        let known = configs.entry(request.partition).or_default();
        let new = &request.config;
        if (new.version, new.horizon) > (known.version, known.horizon) {
            known.clone_from(new);
        }
        assert!(
            new.version != known.version
                || ReplicationConfig { horizon: known.horizon, ..new.clone() } == *known
        );
        Box::pin(ready(Ok(Timestamp(self.world.clock.wall_ns()))))
    }

    fn report<'a>(
        &'a self,
        _: ShardAddr,
        request: &'a wire::AskPartitionReport,
    ) -> Reply<'a, wire::PartitionReport> {
        let world = &self.world;
        let configs = self.configs.borrow();
        let config = &configs[&request.partition];
        let is_last = configs.keys().next_back() == Some(&request.partition);
        let peer = |Peer { replica, region, round }: &Peer| {
            let is_stalled = is_last && world.stalled.get() == format!("{}{region}", self.name);
            let accepts =
                |theirs: &ReplicationConfig| (theirs.replica, theirs.epoch) == (*replica, config.epoch);
            let accepts = world.regions.borrow()[region].1.configs.borrow().values().any(accepts);
            let is_current = accepts && !is_stalled && !world.is_cut(&self.name, region);
            wire::PeerReport {
                replica: replica.0,
                round: *round,
                watermark: is_current.then(|| Timestamp(world.clock.wall_ns())),
                is_overflowing: is_stalled && world.overflows.get() && *round == 0,
                ..Default::default()
            }
        };
        let peers = config.peers.iter().map(peer).collect();
        Box::pin(ready(Ok(wire::PartitionReport { epoch: config.epoch, peers, ..Default::default() })))
    }
}

macro_rules! constant {
    ($($name:ident($request:ty) -> $response:ty = $result:expr;)*) => {$(
        fn $name<'a>(&'a self, _: ShardAddr, _: &'a $request) -> Reply<'a, $response> {
            Box::pin(ready($result))
        }
    )*};
}

const UNUSED: CallError = CallError::Unknown { place: SHARD };

impl Members for Region {
    constant! {
        drop_member(wire::DropPartition) -> () = Ok(());
        renew_settings(wire::RenewSettings) -> () = Ok(());
        renew_features(wire::RenewDuties<'a>) -> () = Ok(());
        query_member(wire::PartitionState) -> Option<MemberState> = Ok(None);
        replace_member(wire::ReplaceMember) -> () = Err(UNUSED);
        grow_group(wire::GrowGroup) -> () = Err(UNUSED);
        pass_lead(wire::PassLead) -> () = Err(UNUSED);
        take_back(wire::TakeBack) -> () = Err(UNUSED);
        split_partition(wire::SplitPartition) -> wire::SplitResponse = Err(UNUSED);
    }

    fn create_member<'a>(&'a self, _: ShardAddr, request: &'a wire::CreatePartition<'a>) -> Reply<'a, ()> {
        self.tables
            .borrow_mut()
            .insert(crate::commands::partition_row(request.partition, request.row).unwrap().table);
        Box::pin(ready(Ok(())))
    }

    fn query_feed<'a>(&'a self, _: ShardAddr, _: &'a wire::AskFeed) -> Reply<'a, wire::FeedState> {
        let filled = |&index: &_| wire::IndexCursorState { index, upto: Default::default(), is_filled: true };
        Box::pin(ready(Ok(wire::FeedState {
            sent: self.tables.borrow().iter().map(filled).collect(),
            ..Default::default()
        })))
    }

    fn partition_row(&self, _: PartitionId) -> Reply<'_, Option<Vec<u8>>> {
        Box::pin(ready(Err(UNUSED)))
    }
}
