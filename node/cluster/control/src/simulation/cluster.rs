//! The simulated nodes: they send heartbeats and execute membership commands, but store nothing.

use super::host::Clock;
use crate::limits::{GROUPS_CHANGED_MAX, GROUPS_IN_TURN_MAX};
use crate::members::{CallError, MemberState, Members, Reply};
use crate::placement::{NodeView, pick_shard};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{NodeRow, PartitionRow};
use evenkeel_model::{
    Generation, MemberId, MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId,
    Timestamp,
};
use evenkeel_partition::Membership;
use evenkeel_wire::message::{
    AskFeed, ClusterMap, CreatePartition, DropPartition, FeedState, GroupReport, GrowGroup, HealthReport,
    PartitionState, PassLead, RenewDuties, RenewSettings, ReplaceMember, ReplicaCondition, ReplicaProblem,
    ShardHealth, ShardLoad, ShardReport, ShardReportAck, SplitPartition, SplitResponse, TakeBack,
};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

const PARTITION_BYTES: u64 = 1 << 24;
const SHARD_BYTES: u64 = 1 << 50;

pub(super) struct Cluster {
    shape: Shape,
    clock: Clock,
    /// By id, from 1.
    nodes: Vec<Node>,
    /// By id, from 0.
    groups: Vec<Group>,
    /// Completed commands, those of them that created a storage replica, and the time of the last.
    pub commands: u64,
    pub transfers: u64,
    pub last_command_ns: u64,
    /// The first change that broke a placement rule.
    pub violation: Option<String>,
}

struct Node {
    zone: u32,
    is_running: bool,
    shards: Vec<Shard>,
}

#[derive(Clone, Default)]
struct Shard {
    replicas: u32,
    led: BTreeSet<PartitionId>,
    /// The groups led here whose members the control plane has not acknowledged.
    changed: BTreeSet<PartitionId>,
    /// Those with a member on a stopped node.
    degraded: BTreeSet<PartitionId>,
    /// The next group in rotation.
    turn: PartitionId,
    map_version: u64,
    receives_until_ns: u64,
}

#[derive(Clone, Copy)]
struct Group {
    members: [ReplicaDescriptor; 3],
    /// An index into `members`.
    leader: usize,
    version: u32,
    /// The receiver of the current transfer, and when that ends.
    transfer: Option<(ShardAddr, u64)>,
}

impl Shard {
    fn load(&self) -> ShardLoad {
        let used_bytes = u64::from(self.replicas) * PARTITION_BYTES;
        let partitions = self.replicas;
        let leaders = self.led.len() as u32;
        ShardLoad { used_bytes, free_bytes: SHARD_BYTES - used_bytes, partitions, leaders, traffic: 0 }
    }
}

impl Cluster {
    pub fn new(shape: Shape, clock: Clock) -> Cluster {
        let (nodes, groups, commands, transfers, last_command_ns, violation) = Default::default();
        Cluster { shape, clock, nodes, groups, commands, transfers, last_command_ns, violation }
    }

    pub fn add_node(&mut self, zone: u32, life: NodeStatus) -> NodeRow {
        let shards = self.shape.shards;
        self.nodes.push(Node { zone, is_running: true, shards: vec![Shard::default(); shards.into()] });
        let id = NodeId(self.node_count());
        let zone = zone.to_string();
        let host = format!("node{id}.invalid");
        NodeRow { id, zone, host, port_base: 7000, shards, store: 1, replaces: None, life, since_ms: 0 }
    }

    /// Adds the group with the next id.
    pub fn add_group(&mut self, row: &PartitionRow) {
        let members = row.replicas[..].try_into().expect("there are three zones");
        self.groups.push(Group { members, leader: 0, version: 0, transfer: None });
        self.attach(row.id);
    }

    pub fn node_count(&self) -> u32 {
        self.nodes.len() as u32
    }

    /// The nodes for the initial placement.
    pub fn views(&self) -> Vec<NodeView> {
        let view = |(id, node): (u32, &Node)| {
            let zone = node.zone.to_string();
            let shards = node.shards.iter().map(Shard::load).collect();
            NodeView { id: NodeId(id), zone, shards, status: NodeStatus::Up, since_ms: 0 }
        };
        (1..).zip(&self.nodes).map(view).collect()
    }

    pub fn running_in(&self, zone: u32) -> Vec<NodeId> {
        let ids = (1..=self.node_count()).map(NodeId);
        ids.filter(|&id| self.node(id).is_running && self.node(id).zone == zone).collect()
    }

    /// Whether a node has this percentage of the average replica count in its zone, rounded down.
    pub fn has_share(&self, id: NodeId, percent: u64) -> bool {
        let count = |&id: &NodeId| self.node(id).shards.iter().map(|shard| u64::from(shard.replicas)).sum();
        let peers = self.running_in(self.node(id).zone);
        let own: u64 = count(&id);
        let total: u64 = peers.iter().map(count).sum();
        own >= total / peers.len() as u64 * percent / 100
    }

    pub fn groups(&self) -> impl Iterator<Item = (PartitionId, &[ReplicaDescriptor])> {
        (0..).map(PartitionId).zip(self.groups.iter().map(|group| &group.members[..]))
    }

    /// The number of partitions with 0, 1, 2 and 3 storage replicas on running nodes.
    pub fn census(&self) -> [u64; 4] {
        let mut counts = [0; 4];
        self.groups()
            .for_each(|(_, members)| counts[members.iter().filter(|one| self.serves(one)).count()] += 1);
        counts
    }

    /// Stops nodes. Their groups elect other leaders at once.
    pub fn stop(&mut self, nodes: &[NodeId]) {
        for id in nodes {
            self.nodes[id.0 as usize - 1].is_running = false;
        }
        for id in (0..=self.shape.partitions).map(PartitionId) {
            let group = self.group(id);
            if !group.members.iter().all(|member| self.runs(member.place)) {
                let offsets = if id.0.count_ones() % 2 == 0 { [0, 1, 2] } else { [0, 2, 1] };
                let mut candidates = offsets.into_iter().map(|offset| (group.leader + offset) % 3);
                let leader = candidates.find(|&at| self.serves(&group.members[at])).unwrap_or(group.leader);
                self.update(id, Group { leader, ..group });
            }
        }
    }

    /// Replaces the members on stopped nodes with log replicas where possible, as their leaders would.
    pub fn add_log_replicas(&mut self, map: &ClusterMap) {
        for id in (0..=self.shape.partitions).map(PartitionId) {
            let members = self.group(id).members;
            if let Some(lost) = members.iter().position(|member| !self.runs(member.place))
                && let Some(to) = pick_shard(map, id, members[lost], &members).filter(|&to| self.runs(to))
            {
                self.swap(id, lost, to, MemberKind::Log);
            }
        }
    }

    /// Gives a follower a new member id, as its readmission would.
    pub fn renew_follower(&mut self, id: PartitionId) {
        let follower = (self.group(id).leader + 1) % 3;
        self.swap(id, follower, self.group(id).members[follower].place, MemberKind::Storage);
    }

    /// The next heartbeats of a node's shards.
    pub fn reports(&mut self, node: NodeId) -> Vec<HealthReport> {
        let shards = if self.node(node).is_running { self.shape.shards } else { 0 };
        (0..shards).map(|shard| self.report(ShardAddr { node, shard: ShardId(shard) })).collect()
    }

    fn report(&mut self, place: ShardAddr) -> HealthReport {
        let shard = &self.node(place.node).shards[usize::from(place.shard.0)];
        let describe = |&partition: &PartitionId| {
            let Group { members, leader, version, .. } = self.group(partition);
            GroupReport {
                partition,
                generation: Generation(1),
                leader: members[leader].member,
                version,
                descriptors: members.to_vec(),
                bytes: PARTITION_BYTES,
                traffic: 0,
                needs_replica: false,
            }
        };
        let problems = |&partition: &PartitionId| {
            let stopped = self.group(partition).members.into_iter().filter(|one| !self.runs(one.place));
            let condition = ReplicaCondition::Unresponsive;
            stopped.map(move |one| ReplicaProblem {
                partition,
                place: one.place,
                condition,
                reason: String::new(),
            })
        };
        let health = ShardHealth {
            replicas: shard.degraded.iter().flat_map(problems).collect(),
            ..Default::default()
        };
        let changed = shard.changed.iter().take(GROUPS_CHANGED_MAX).map(describe).collect();
        let mut rotation = shard.led.range(shard.turn..);
        let led = rotation.by_ref().take(GROUPS_IN_TURN_MAX).map(describe).collect();
        let load = shard.load();
        let map_version = shard.map_version;
        let turn = rotation.next().copied();
        self.shard(place).turn = turn.unwrap_or_default();
        HealthReport {
            report: ShardReport { place, incarnation: 1, load, map_version, changed, upto: 1, led },
            health,
        }
    }

    pub fn acknowledge(&mut self, report: &ShardReport, ack: &ShardReportAck) {
        if let Some(map) = &ack.map {
            self.shard(report.place).map_version = map.version;
        }
        for group in report.changed.iter().filter(|_| ack.upto == report.upto) {
            if self.group(group.partition).version == group.version {
                self.shard(report.place).changed.remove(&group.partition);
            }
        }
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize - 1]
    }

    fn shard(&mut self, place: ShardAddr) -> &mut Shard {
        &mut self.nodes[place.node.0 as usize - 1].shards[usize::from(place.shard.0)]
    }

    fn group(&self, id: PartitionId) -> Group {
        self.groups[id.0 as usize]
    }

    fn runs(&self, place: ShardAddr) -> bool {
        self.node(place.node).is_running
    }

    fn serves(&self, member: &ReplicaDescriptor) -> bool {
        member.kind == MemberKind::Storage && self.runs(member.place)
    }

    /// Counts a group on its shards.
    fn attach(&mut self, id: PartitionId) {
        let Group { members, leader, version, .. } = self.group(id);
        let [a, b, c] = members.map(|member| self.node(member.place.node).zone);
        if a == b || b == c || a == c {
            self.violation.get_or_insert_with(|| format!("partition {id} had two members in one zone"));
        }
        for one in &members {
            self.shard(one.place).replicas += u32::from(one.kind == MemberKind::Storage);
        }
        let is_degraded = !members.iter().all(|member| self.runs(member.place));
        let shard = self.shard(members[leader].place);
        shard.led.insert(id);
        shard.changed.extend((version > 0).then_some(id));
        shard.degraded.extend(is_degraded.then_some(id));
    }

    fn update(&mut self, id: PartitionId, new: Group) {
        let Group { members, leader, .. } = std::mem::replace(&mut self.groups[id.0 as usize], new);
        for one in &members {
            self.shard(one.place).replicas -= u32::from(one.kind == MemberKind::Storage);
        }
        let Shard { led, changed, degraded, .. } = self.shard(members[leader].place);
        for set in [led, changed, degraded] {
            set.remove(&id);
        }
        self.attach(id);
    }

    fn swap(&mut self, id: PartitionId, at: usize, place: ShardAddr, kind: MemberKind) {
        let mut group = self.group(id);
        let member = MemberId(group.members.iter().map(|one| one.member.0).fold(0, u32::max) + 1);
        group.members[at] = ReplicaDescriptor { member, kind, place };
        self.update(id, Group { version: group.version + 1, transfer: None, ..group });
    }

    fn led_at(&self, at: ShardAddr, id: PartitionId) -> Result<Group, CallError> {
        let group = self.group(id);
        let leads = self.runs(at) && group.members[group.leader].place == at;
        if leads { Ok(group) } else { Err(refused(at, "it does not lead")) }
    }

    fn replace(&mut self, at: ShardAddr, order: &ReplaceMember) -> Result<(), CallError> {
        let group = self.led_at(at, order.partition)?;
        let now_ns = self.clock.now_ns();
        let Some(lost) = group.members.iter().position(|one| one.member == order.lost) else { return Ok(()) };
        if lost == group.leader || !self.runs(order.to) {
            return Err(refused(at, "the member leads, or its replacement is unreachable"));
        }
        let ends_ns = group.transfer.filter(|(to, _)| *to == order.to).map(|(_, ends_ns)| ends_ns);
        let ends_ns = ends_ns.unwrap_or_else(|| {
            let transfer_ns = self.shape.transfer.as_nanos() as u64;
            let shard = self.shard(order.to);
            shard.receives_until_ns = shard.receives_until_ns.max(now_ns) + transfer_ns;
            shard.receives_until_ns
        });
        if now_ns < ends_ns {
            self.groups[order.partition.0 as usize].transfer = Some((order.to, ends_ns));
            return Err(CallError::InProgress { place: at, message: String::new() });
        }
        self.swap(order.partition, lost, order.to, order.kind);
        self.transfers += u64::from(order.kind == MemberKind::Storage);
        (self.commands, self.last_command_ns) = (self.commands + 1, now_ns);
        Ok(())
    }

    fn hand_over(&mut self, at: ShardAddr, command: &PassLead) -> Result<(), CallError> {
        let group = self.led_at(at, command.partition)?;
        let leader = group.members.iter().position(|one| one.member == command.to && self.serves(one));
        let leader = leader.ok_or_else(|| refused(at, "that member cannot lead"))?;
        self.update(command.partition, Group { leader, ..group });
        (self.commands, self.last_command_ns) = (self.commands + 1, self.clock.now_ns());
        Ok(())
    }
}

impl Members for RefCell<Cluster> {
    fn replace_member<'a>(&'a self, at: ShardAddr, command: &'a ReplaceMember) -> Reply<'a, ()> {
        Box::pin(ready(self.borrow_mut().replace(at, command)))
    }

    fn pass_lead<'a>(&'a self, at: ShardAddr, command: &'a PassLead) -> Reply<'a, ()> {
        Box::pin(ready(self.borrow_mut().hand_over(at, command)))
    }

    fn query_member<'a>(
        &'a self,
        at: ShardAddr,
        request: &'a PartitionState,
    ) -> Reply<'a, Option<MemberState>> {
        let state = |group: Group| MemberState {
            member: group.members[group.leader].member,
            leased: true,
            items: 0,
            timestamp: Timestamp::default(),
            members: Membership::first(&group.members),
        };
        Box::pin(ready(self.borrow().led_at(at, request.partition).map(state).map(Some)))
    }

    fn create_member<'a>(&'a self, at: ShardAddr, _: &'a CreatePartition<'a>) -> Reply<'a, ()> {
        not_simulated(at)
    }

    fn drop_member<'a>(&'a self, at: ShardAddr, _: &'a DropPartition) -> Reply<'a, ()> {
        not_simulated(at)
    }

    fn grow_group<'a>(&'a self, at: ShardAddr, _: &'a GrowGroup) -> Reply<'a, ()> {
        not_simulated(at)
    }

    fn split_partition<'a>(&'a self, at: ShardAddr, _: &'a SplitPartition) -> Reply<'a, SplitResponse> {
        not_simulated(at)
    }

    fn take_back<'a>(&'a self, at: ShardAddr, _: &'a TakeBack) -> Reply<'a, ()> {
        not_simulated(at)
    }

    fn renew_settings<'a>(&'a self, at: ShardAddr, _: &'a RenewSettings) -> Reply<'a, ()> {
        not_simulated(at)
    }

    fn renew_features<'a>(&'a self, at: ShardAddr, _: &'a RenewDuties<'a>) -> Reply<'a, ()> {
        not_simulated(at)
    }

    fn query_feed<'a>(&'a self, at: ShardAddr, _: &'a AskFeed) -> Reply<'a, FeedState> {
        not_simulated(at)
    }

    fn partition_row(&self, _: PartitionId) -> Reply<'_, Option<Vec<u8>>> {
        not_simulated(ShardAddr::default())
    }
}

fn refused(place: ShardAddr, message: &str) -> CallError {
    CallError::Refused { place, message: message.to_owned() }
}

fn not_simulated<'a, T: 'a>(at: ShardAddr) -> Reply<'a, T> {
    Box::pin(ready(Err(refused(at, "this command is not simulated"))))
}

/// The simulated cluster.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Nodes, assigned to the zones in turn.
    pub nodes: u32,
    /// Zones; at least three.
    pub zones: u32,
    /// Shards per node.
    pub shards: u16,
    /// Partitions, besides the catalogue.
    pub partitions: u64,
    /// How long a shard takes to receive one replica. It receives one at a time.
    pub transfer: Duration,
    /// How long a node may be down before its replicas are rebuilt.
    pub replace_after: Duration,
}
