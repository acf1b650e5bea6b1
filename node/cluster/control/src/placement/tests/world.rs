//! A model cluster that executes plans instantly and checks the invariants after each step.

use crate::placement::*;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{MemberId, MemberKind, NodeId, NodeStatus, ReplicaDescriptor, ShardAddr, TableId};
use evenkeel_wire::message::{ClusterMap, MapNode, NodeAddress};
use std::collections::BTreeSet;

/// Replica capacity of each shard, in bytes.
pub(super) const SPACE: u64 = 1 << 40;
/// A cluster must converge within this many plans.
const PLANS_MAX: usize = 2000;

pub(super) const UP: NodeStatus = NodeStatus::Up;
pub(super) const DOWN: NodeStatus = NodeStatus::Down;

/// The cluster. The nodes have the ids 1, 2, 3 and so on.
pub(super) struct World {
    pub(super) view: View,
    pub(super) limits: PlacementLimits,
    /// The highest member id so far.
    members: u32,
    /// What the copysets were derived for.
    topology: Topology,
}

impl World {
    /// Creates one stable node per listed zone.
    pub(crate) fn new(zones: &[&str]) -> World {
        let view = View { now_ms: 1 << 40, ..View::default() };
        let mut world =
            World { view, limits: PlacementLimits::default(), members: 3, topology: Topology::default() };
        for zone in zones {
            world.join(zone);
        }
        for node in &mut world.view.nodes {
            node.since_ms = 0;
        }
        world
    }

    /// A new node comes up.
    pub(super) fn join(&mut self, zone: &str) -> u32 {
        let id = self.view.nodes.len() as u32 + 1;
        self.view.nodes.push(NodeView {
            id: NodeId(id),
            zone: zone.to_owned(),
            shards: vec![ShardLoad::default(); 1],
            status: UP,
            since_ms: self.view.now_ms,
        });
        id
    }

    pub(super) fn set_shards(&mut self, count: usize) {
        for node in &mut self.view.nodes {
            node.shards = vec![ShardLoad::default(); count];
        }
    }

    /// Creates `count` partitions of equal size.
    pub(super) fn populate(&mut self, count: usize, bytes: u64) {
        let group = |row: PartitionRow| GroupView {
            id: row.id,
            bytes,
            descriptors: row.replicas,
            leader: Some(MemberId(1)),
            traffic: 100,
            ..GroupView::default()
        };
        self.derive_copysets();
        let first = self.view.groups.last().map_or(1, |last| last.id.0 + 2);
        let rows = place(&self.view.nodes, &self.view.copysets, TableId(first), first, count);
        self.view.groups.extend(rows.into_iter().map(group));
    }

    /// Forgets the copysets, like a new catalogue leader.
    pub(super) fn fail_over(&mut self) {
        self.topology = Topology::default();
    }

    fn derive_copysets(&mut self) {
        let topology = Topology::new(&self.view.nodes, self.view.now_ms, self.limits.replace_after_ms);
        if topology != self.topology {
            let mut usage = Usage::default();
            for group in &self.view.groups {
                usage.add(group.id, &group.descriptors);
            }
            self.view.copysets = Slices::unsliced(|slices| Copysets::derive(&topology, usage, slices)).into();
            self.topology = topology;
        }
    }

    pub(crate) fn node_status(&self, id: u32) -> NodeStatus {
        self.view.nodes[id as usize - 1].status
    }

    pub(crate) fn set_status(&mut self, id: u32, status: NodeStatus) {
        let node = &mut self.view.nodes[id as usize - 1];
        (node.status, node.since_ms) = (status, self.view.now_ms);
    }

    pub(crate) fn pass(&mut self, ms: u64) {
        self.view.now_ms += ms;
    }

    /// Replaces members on down nodes with log replicas.
    pub(crate) fn add_log_replicas(&mut self) {
        self.elect();
        let node = |node: &NodeView| {
            let zone = node.zone.clone();
            let host = String::new();
            let address =
                NodeAddress { id: node.id, zone, host, port_base: 7000, shards: node.shards.len() as u16 };
            MapNode { address, store: 1, life: node.status }
        };
        let nodes = self.view.nodes.iter().map(node).collect();
        let map = ClusterMap { version: 1, nodes, catalogue: Vec::new() };
        for group in self.view.groups.iter_mut().filter(|group| group.leader.is_some()) {
            for at in 0..group.descriptors.len() {
                let lost = group.descriptors[at];
                if self.view.nodes[lost.place.node.0 as usize - 1].status != DOWN {
                    continue;
                }
                let Some(place) = pick_shard(&map, group.id, lost, &group.descriptors) else { continue };
                self.members += 1;
                group.descriptors[at] =
                    ReplicaDescriptor { member: MemberId(self.members), kind: MemberKind::Log, place };
                if lost.kind == MemberKind::Storage {
                    group.former = Some(lost.place);
                }
            }
        }
    }

    /// Restarts a node and readmits its replicas in place of their log replicas.
    pub(crate) fn readmit(&mut self, id: u32) {
        for group in &mut self.view.groups {
            let Some(former) = group.former.filter(|former| former.node == NodeId(id)) else { continue };
            for descriptor in
                group.descriptors.iter_mut().filter(|descriptor| descriptor.kind == MemberKind::Log)
            {
                self.members += 1;
                let member = MemberId(self.members);
                *descriptor = ReplicaDescriptor { member, kind: MemberKind::Storage, place: former };
            }
            group.former = None;
        }
    }

    /// Elects new leaders in groups that have lost theirs but have a majority.
    fn elect(&mut self) {
        let View { nodes, groups, .. } = &mut self.view;
        for group in groups {
            let is_live = |descriptor: &&ReplicaDescriptor| {
                !matches!(
                    nodes[descriptor.place.node.0 as usize - 1].status,
                    NodeStatus::Down | NodeStatus::Gone
                )
            };
            let present: Vec<ReplicaDescriptor> = group.descriptors.iter().filter(is_live).copied().collect();
            let has_majority = present.len() * 2 > group.descriptors.len();
            let leader = present.iter().find(|descriptor| Some(descriptor.member) == group.leader);
            let other = present.iter().find(|descriptor| descriptor.kind == MemberKind::Storage);
            group.leader = leader.or(other).filter(|_| has_majority).map(|descriptor| descriptor.member);
        }
    }

    /// Updates every shard's load report.
    fn report(&mut self) {
        let View { nodes, groups, .. } = &mut self.view;
        for node in nodes.iter_mut() {
            node.shards.fill(ShardLoad { free_bytes: SPACE, ..ShardLoad::default() });
        }
        for group in groups {
            for descriptor in &group.descriptors {
                let load = &mut nodes[descriptor.place.node.0 as usize - 1].shards
                    [usize::from(descriptor.place.shard.0)];
                load.leaders += u32::from(group.leader == Some(descriptor.member));
                if descriptor.kind == MemberKind::Storage {
                    load.partitions += 1;
                    load.used_bytes += group.bytes;
                    load.free_bytes = load.free_bytes.checked_sub(group.bytes).expect("no shard is overfull");
                }
            }
        }
    }

    pub(super) fn plan(&mut self) -> Plan {
        self.elect();
        self.report();
        self.derive_copysets();
        let plan = plan(&self.view, &self.limits);
        let groups: BTreeSet<PartitionId> = plan.steps.iter().map(Step::partition).collect();
        assert_eq!(groups.len(), plan.steps.len(), "one step for a group");
        let most = self.limits.repairs_at_once.max(self.limits.moves_at_once) as usize;
        for node in &self.view.nodes {
            let places = plan.steps.iter().flat_map(Step::new_shards);
            assert!(
                places.filter(|place| place.node == node.id).count() <= most * node.shards.len().max(2) / 2
            );
        }
        plan
    }

    pub(crate) fn execute(&mut self, step: &Step) {
        let nodes = &self.view.nodes;
        let groups = &mut self.view.groups;
        let node = |place: &ShardAddr| &nodes[place.node.0 as usize - 1];
        assert!(step.new_shards().iter().all(|place| node(place).status == UP), "{step:?}");
        let group = groups.iter_mut().find(|group| group.id == step.partition()).unwrap();
        self.members += 2;
        match *step {
            Step::Replace { lost, to, kind, .. } => {
                assert_ne!(group.leader, Some(lost), "a leader is not replaced");
                let descriptor =
                    group.descriptors.iter_mut().find(|descriptor| descriptor.member == lost).unwrap();
                if descriptor.kind == MemberKind::Log {
                    group.former = None;
                }
                *descriptor = ReplicaDescriptor { member: MemberId(self.members), kind, place: to };
            }
            Step::MoveLeader { partition, lost, to, interim } => {
                self.execute(&Step::Lead { partition, member: interim });
                return self.execute(&Step::Replace { partition, lost, to, kind: MemberKind::Storage });
            }
            Step::Relocate { partition, relocation } => {
                for (lost, to) in relocation.moves() {
                    let group = self.view.groups.iter().find(|group| group.id == partition).unwrap();
                    let interim = group.descriptors.iter().find(|other| other.member != lost).unwrap().member;
                    let step = if group.leader == Some(lost) {
                        Step::MoveLeader { partition, lost, to, interim }
                    } else {
                        Step::Replace { partition, lost, to, kind: MemberKind::Storage }
                    };
                    self.execute(&step);
                }
                return;
            }
            Step::Grow { to: [one, other], .. } => {
                let descriptor = |number, place| {
                    let member = MemberId(number);
                    ReplicaDescriptor { member, kind: MemberKind::Storage, place }
                };
                group
                    .descriptors
                    .extend([descriptor(self.members - 1, one), descriptor(self.members, other)]);
            }
            Step::Lead { member, .. } => {
                let successor =
                    group.descriptors.iter().find(|descriptor| descriptor.member == member).unwrap();
                assert!(successor.kind == MemberKind::Storage && node(&successor.place).status == UP);
                group.leader = Some(member);
            }
        }
        let zones: BTreeSet<&str> =
            group.descriptors.iter().map(|descriptor| node(&descriptor.place).zone.as_str()).collect();
        assert_eq!(zones.len(), group.descriptors.len(), "two members in a zone after {step:?}");
    }

    /// Executes plans until convergence. Returns all steps.
    pub(crate) fn settle(&mut self) -> Vec<Step> {
        let mut done = Vec::new();
        for _ in 0..PLANS_MAX {
            let steps = self.plan().steps;
            if steps.is_empty() {
                return done;
            }
            for step in &steps {
                self.execute(step);
            }
            done.extend(steps);
        }
        panic!("plans go on for ever; the last steps: {:?}", &done[done.len() - 10..]);
    }

    /// The storage replicas of all groups.
    pub(crate) fn copies(&self) -> BTreeSet<(PartitionId, ShardAddr)> {
        let copies = |group: &GroupView| {
            let copies = group.descriptors.iter().filter(|descriptor| descriptor.kind == MemberKind::Storage);
            copies.map(|descriptor| (group.id, descriptor.place)).collect::<Vec<_>>()
        };
        self.view.groups.iter().flat_map(copies).collect()
    }

    pub(super) fn copies_on(&self, id: u32) -> usize {
        self.copies().iter().filter(|(_, place)| place.node == NodeId(id)).count()
    }

    pub(super) fn leads_on(&self, id: u32) -> usize {
        let leads = |group: &&GroupView| {
            let leader = group.descriptors.iter().find(|descriptor| Some(descriptor.member) == group.leader);
            leader.is_some_and(|descriptor| descriptor.place.node == NodeId(id))
        };
        self.view.groups.iter().filter(leads).count()
    }

    /// Asserts that every group has a leader and three storage replicas on running nodes.
    pub(super) fn assert_whole(&self) {
        for group in &self.view.groups {
            let is_good = |descriptor: &ReplicaDescriptor| {
                descriptor.kind == MemberKind::Storage && self.node_status(descriptor.place.node.0) == UP
            };
            assert!(group.descriptors.len() == 3 && group.descriptors.iter().all(is_good), "{group:?}");
            assert!(group.leader.is_some());
        }
    }
}
