//! Tracks each node's load and spare capacity during planning. Each planned step is counted immediately, so the steps
//! are consistent with each other.

use super::load_model::{KINDS, LoadModel, Shares};
use super::node_view::NodeView;
use super::view::{ActiveSteps, GroupView, PlacementLimits, ShardLoad, Step, View};
use crate::limits::REPLICAS;
use crate::slices::Slices;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{MemberId, MemberKind, NodeId, NodeStatus, ReplicaDescriptor, ShardAddr, ShardId};
use std::cmp::Ordering;
use std::collections::HashMap;

/// 1/N of a shard's space is kept free of replicas, for flushes.
const RESERVED_PART: u64 = 20;
/// How long the replicas of a returned node may take to rejoin their groups unaided.
const RETURN_MS: u64 = 60_000;
/// This long after a node is lost, all its replicas are assumed to be rebuilt.
const REBUILT_AFTER_MS: u64 = 86_400_000;

/// A node's eligibility for placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eligibility {
    /// Accepts new replicas.
    Up,
    /// Accepts no new replicas, but its existing ones count.
    Unsure,
    /// Running, but its replicas must move away.
    Leaving,
    /// Down, and may return with its replicas.
    Away,
    /// It has been down for too long, or was removed.
    Lost,
}

impl Eligibility {
    /// Whether the members on such a node take part in their groups.
    pub fn is_live(self) -> bool {
        matches!(self, Eligibility::Up | Eligibility::Unsure | Eligibility::Leaving)
    }
}

/// A node's state during planning.
pub(super) struct Account {
    pub id: NodeId,
    /// The index of its zone.
    pub zone: usize,
    pub state: Eligibility,
    /// Whether it has been up long enough to receive more load.
    pub is_settled: bool,
    /// Whether it waits for its share of the replicas.
    is_joining: bool,
    /// Whether its replicas may soon rejoin groups that replaced them with log replicas.
    pub is_expected: bool,
    /// Whether log replicas still replace some of its replicas.
    pub lacks_replicas: bool,
    /// Incoming plus outgoing replica moves.
    pub busy: u32,
    /// Leadership transfers to or from it in this plan.
    pub leads_changed: u32,
    shards: Vec<Headroom>,
    /// The load of each of its shards.
    pub cores: LoadModel,
}

/// A shard's headroom.
struct Headroom {
    free_bytes: u64,
    reserve_bytes: u64,
    /// Incoming plus outgoing replica moves.
    busy: u32,
}

pub(super) struct Zone<'a> {
    pub name: &'a str,
    /// The indexes of the nodes that accept replicas.
    pub eligible: Vec<usize>,
    /// Whether it has a node that is not lost.
    pub has_nodes: bool,
    /// Whether replicas may return with one of its nodes.
    pub is_expecting: bool,
    /// Whether it has permanently lost a node whose replicas may not be rebuilt yet.
    pub has_lost: bool,
}

/// The load that a replica puts on a node.
pub(super) struct ReplicaLoad {
    /// As fractions of the cluster totals.
    pub shares: Shares,
    pub bytes: u64,
}

/// A group whose members are all on registered nodes.
pub(super) struct Group<'a> {
    pub view: &'a GroupView,
    /// The node index of each member.
    pub nodes: Vec<usize>,
    /// The index of its leader zone, if the cluster has that zone.
    pub leader_zone: Option<usize>,
}

/// A candidate location for a new replica.
pub(super) struct Candidate {
    pub place: ShardAddr,
    /// The index of its node.
    pub node: usize,
    /// Whether the node is stable, or joining.
    pub is_settled: bool,
    /// The cost of adding the replica to the node.
    pub cost: f64,
}

/// Why a replica cannot be placed. The last reason is transient.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    /// No candidate node is up.
    NoNode,
    /// No candidate has headroom.
    NoRoom,
    /// A candidate may have headroom, but is at its limit of incoming replicas.
    Busy,
}

/// The load of all nodes.
pub(super) struct Accounting<'a> {
    /// The nodes, in the order of the view.
    pub accounts: Vec<Account>,
    /// The zones, by name.
    pub zones: Vec<Zone<'a>>,
    /// Replica load per node.
    pub copies: LoadModel,
    /// Leader load per node.
    pub leads: LoadModel,
    /// The index of each node.
    pub by_id: HashMap<NodeId, usize>,
    /// Total replicas, bytes and requests of all groups.
    all: Shares,
}

/// The free space that a shard reserves.
fn reserve_bytes(load: &ShardLoad) -> u64 {
    load.used_bytes / RESERVED_PART + load.free_bytes / RESERVED_PART
}

/// Whether a shard accepts no replica of any size. One that has not reported is not full.
pub(crate) fn is_full(load: &ShardLoad) -> bool {
    load.free_bytes < reserve_bytes(load)
}

impl Account {
    /// `core` is each shard's target fraction of the cluster load.
    fn new(node: &NodeView, zone: usize, core: f64, now_ms: u64, limits: &PlacementLimits) -> Account {
        let for_ms = now_ms.saturating_sub(node.since_ms);
        let is_known = |load: &ShardLoad| load.used_bytes > 0 || load.free_bytes > 0;
        let state = match node.status {
            NodeStatus::Up if !node.shards.is_empty() && node.shards.iter().all(is_known) => Eligibility::Up,
            NodeStatus::Up | NodeStatus::Joining | NodeStatus::Suspect => Eligibility::Unsure,
            NodeStatus::Draining => Eligibility::Leaving,
            NodeStatus::Down if !node.is_abandoned(now_ms, limits.replace_after_ms) => Eligibility::Away,
            NodeStatus::Down | NodeStatus::Gone => Eligibility::Lost,
        };
        let is_expected = match node.status {
            // A control plane that has just started may not know yet that the node is down. A start time in the future
            // means that the clock was set back.
            NodeStatus::Up => {
                let is_back_lately =
                    node.since_ms <= now_ms && for_ms < RETURN_MS.min(limits.replace_after_ms);
                state != Eligibility::Up || is_back_lately
            }
            status => status == NodeStatus::Suspect || state == Eligibility::Away,
        };
        let room = |load: &ShardLoad| Headroom {
            free_bytes: load.free_bytes,
            reserve_bytes: reserve_bytes(load),
            busy: 0,
        };
        Account {
            id: node.id,
            zone,
            state,
            is_settled: node.status == NodeStatus::Up && for_ms >= limits.replace_after_ms,
            is_joining: false,
            is_expected,
            lacks_replicas: false,
            busy: 0,
            leads_changed: 0,
            shards: node.shards.iter().map(room).collect(),
            cores: LoadModel::new(vec![[core; KINDS]; node.shards.len()]),
        }
    }

    /// Whether balancing may move replicas to it.
    pub fn takes_replicas(&self) -> bool {
        self.is_settled || self.is_joining && self.state == Eligibility::Up && !self.lacks_replicas
    }

    /// Scales one of the [`PlacementLimits`] to this node's shards.
    pub fn limit(&self, base: u32) -> u32 {
        base.saturating_mul(self.shards.len().max(2) as u32) / 2
    }

    /// Whether it is at this limit of concurrent moves.
    pub fn is_busy(&self, base: u32) -> bool {
        self.busy >= self.limit(base)
    }

    /// Whether the node is at this limit, or the shard alone at the unscaled limit.
    pub fn is_shard_busy(&self, place: ShardAddr, base: u32) -> bool {
        self.is_busy(base) || self.index(place).is_some_and(|shard| self.shards[shard].busy >= base)
    }

    /// Whether a shard has headroom for a replica.
    pub fn has_headroom(&self, place: ShardAddr, weight: &ReplicaLoad) -> bool {
        let room = self.shards.get(usize::from(place.shard.0));
        room.is_some_and(|room| room.free_bytes >= room.reserve_bytes.saturating_add(weight.bytes))
    }

    /// The least loaded eligible shard with headroom for a replica.
    pub fn shard_with_headroom(
        &self,
        weight: &ReplicaLoad,
        may: &dyn Fn(ShardAddr) -> bool,
    ) -> Option<ShardAddr> {
        let place = |shard: usize| ShardAddr { node: self.id, shard: ShardId(shard as u16) };
        let fitting = (0..self.shards.len())
            .filter(|&shard| self.has_headroom(place(shard), weight) && may(place(shard)));
        let costs = fitting.map(|shard| (self.cores.cost(shard, &weight.shares), shard));
        let least = costs.min_by(|(one, _), (other, _)| one.total_cmp(other));
        least.map(|(_, shard)| place(shard))
    }

    /// A better shard for a replica, and the gain from moving it. `None` if they are balanced enough.
    pub fn better_shard(&self, from: ShardAddr, weight: &ReplicaLoad) -> Option<(f64, ShardAddr)> {
        let to = self.shard_with_headroom(weight, &|place| place != from)?;
        let gain = self.cores.gain(self.index(from)?, self.index(to)?, &weight.shares)?;
        Some((gain, to))
    }

    /// The index of a shard, unless the node has come back without it.
    pub fn index(&self, place: ShardAddr) -> Option<usize> {
        Some(usize::from(place.shard.0)).filter(|&shard| shard < self.shards.len())
    }
}

impl Candidate {
    /// Orders candidates best first: stable, lightly loaded nodes.
    pub fn order(&self, other: &Candidate) -> Ordering {
        other.is_settled.cmp(&self.is_settled).then(self.cost.total_cmp(&other.cost))
    }
}

impl Group<'_> {
    /// The member in the leader zone, by its index.
    pub fn preferred(&self, ledger: &Accounting<'_>) -> Option<usize> {
        let zone = self.leader_zone?;
        self.nodes.iter().position(|&node| ledger.accounts[node].zone == zone)
    }

    /// The member that leads, by its index, unless its node has failed since.
    pub fn leader(&self, ledger: &Accounting<'_>) -> Option<usize> {
        let leader = self.view.leader?;
        let at = self.view.descriptors.iter().position(|descriptor| descriptor.member == leader)?;
        ledger.accounts[self.nodes[at]].state.is_live().then_some(at)
    }
}

impl<'a> Accounting<'a> {
    /// Computes node loads as if all steps in progress had completed.
    pub async fn new(
        view: &'a View,
        limits: &PlacementLimits,
        in_flight: &ActiveSteps<'_>,
        slices: Slices<'_>,
    ) -> Accounting<'a> {
        let mut names: Vec<&str> = view.nodes.iter().map(|node| node.zone.as_str()).collect();
        names.sort_indirect();
        names.dedup();
        let zone = |&name: &&'a str| {
            let (has_nodes, is_expecting, has_lost) = Default::default();
            Zone { name, eligible: Vec::new(), has_nodes, is_expecting, has_lost }
        };
        let mut zones: Vec<Zone<'a>> = names.iter().map(zone).collect();
        let mut accounts = Vec::with_capacity(view.nodes.len());
        let core = 1.0 / view.nodes.iter().map(|node| node.shards.len()).sum::<usize>().max(1) as f64;
        for (at, node) in view.nodes.iter().enumerate() {
            slices.yield_if_due().await;
            let zone = names.binary_search(&node.zone.as_str()).expect("every zone is among them");
            let mut account = Account::new(node, zone, core, view.now_ms, limits);
            account.is_joining = view.joining.contains(&node.id);
            zones[zone].record(at, &account);
            let is_recent = view.now_ms.saturating_sub(node.since_ms) < REBUILT_AFTER_MS;
            zones[zone].has_lost |= account.state == Eligibility::Lost && is_recent;
            accounts.push(account);
        }
        let capacity = capacity(&view.nodes);
        let all = if view.is_partial { reported(&view.nodes) } else { counted(&view.groups, slices).await };
        let mut ledger = Accounting {
            accounts,
            zones,
            copies: LoadModel::new(capacity.clone()),
            leads: LoadModel::new(capacity),
            by_id: view.nodes.iter().enumerate().map(|(at, node)| (node.id, at)).collect(),
            // These are used as divisors.
            all: all.map(|all| all.max(1.0)),
        };
        if view.is_partial {
            ledger.add_reports(&view.nodes);
        }
        for group in &view.groups {
            slices.yield_if_due().await;
            if !view.is_partial {
                ledger.add_group(group);
            }
            ledger.await_replica(group);
            if let Some(step) = in_flight.get(&group.id) {
                ledger.begin(group, step);
            }
        }
        ledger
    }

    /// Adds the reported replica counts, bytes and leader counts.
    fn add_reports(&mut self, nodes: &[NodeView]) {
        let [copies, bytes, _] = self.all;
        for (at, node) in nodes.iter().enumerate() {
            for (shard, load) in node.shards.iter().enumerate() {
                let shares = [f64::from(load.partitions) / copies, load.used_bytes as f64 / bytes, 0.0];
                self.copies.add(at, &shares);
                self.accounts[at].cores.add(shard, &shares);
                self.leads.add(at, &[f64::from(load.leaders) / copies * REPLICAS as f64, 0.0, 0.0]);
            }
        }
    }

    /// Adds a group's load to its nodes. A log replica is negligible; the replica it replaced may return, and counts at
    /// its old address.
    fn add_group(&mut self, group: &GroupView) {
        let weight = self.weight(group);
        for descriptor in &group.descriptors {
            let place = match (descriptor.kind, group.former) {
                (MemberKind::Storage, _) => descriptor.place,
                (MemberKind::Log, Some(former)) => former,
                (MemberKind::Log, None) => continue,
            };
            let Some(&node) = self.by_id.get(&place.node) else { continue };
            self.add_load(node, place, &weight);
            if Some(descriptor.member) == group.leader {
                self.leads.add(node, &lead_shares(&weight));
            }
        }
    }

    /// A node that is missing replicas receives no others yet.
    fn await_replica(&mut self, group: &GroupView) {
        let has_stand_in = group.descriptors.iter().any(|descriptor| descriptor.kind == MemberKind::Log);
        let Some(former) = group.former.filter(|_| has_stand_in) else { return };
        if let Some(&node) = self.by_id.get(&former.node) {
            self.accounts[node].is_settled = false;
            self.accounts[node].lacks_replicas = true;
        }
    }

    /// Counts a step in progress as complete. The group may already list its new members.
    fn begin(&mut self, group: &GroupView, step: &Step) {
        let weight = self.weight(group);
        let place_of = |member: MemberId| {
            let descriptor = group
                .descriptors
                .iter()
                .find(|descriptor| descriptor.member == member && descriptor.kind == MemberKind::Storage);
            descriptor.map(|descriptor| descriptor.place)
        };
        match *step {
            Step::Replace { lost, .. } | Step::MoveLeader { lost, .. } => {
                if let Some(place) = place_of(lost) {
                    self.release(place, &weight);
                }
            }
            Step::Relocate { relocation, .. } => {
                relocation
                    .moves()
                    .filter_map(|(lost, _)| place_of(lost))
                    .for_each(|place| self.release(place, &weight));
            }
            Step::Lead { member, .. } => {
                let node_of = |member| self.by_id.get(&place_of(member)?.node).copied();
                if let Some((from, to)) = group.leader.and_then(node_of).zip(node_of(member)) {
                    self.leads.take(from, &lead_shares(&weight));
                    self.leads.add(to, &lead_shares(&weight));
                }
            }
            Step::Grow { .. } => {}
        }
        for place in step.new_shards() {
            let is_listed = |descriptor: &ReplicaDescriptor| {
                descriptor.kind == MemberKind::Storage && descriptor.place == *place
            };
            if !group.descriptors.iter().any(is_listed) {
                self.charge(*place, &weight);
            }
        }
    }

    fn add_load(&mut self, node: usize, place: ShardAddr, weight: &ReplicaLoad) {
        self.copies.add(node, &weight.shares);
        let account = &mut self.accounts[node];
        if let Some(shard) = account.index(place) {
            account.cores.add(shard, &weight.shares);
        }
    }

    /// Accounts for a new replica on this shard.
    pub fn charge(&mut self, place: ShardAddr, weight: &ReplicaLoad) {
        let Some(&node) = self.by_id.get(&place.node) else { return };
        self.add_load(node, place, weight);
        let account = &mut self.accounts[node];
        account.busy += 1;
        if let Some(room) = account.shards.get_mut(usize::from(place.shard.0)) {
            room.free_bytes = room.free_bytes.saturating_sub(weight.bytes);
            room.busy += 1;
        }
    }

    /// Accounts for a replica leaving a running node.
    pub fn release(&mut self, place: ShardAddr, weight: &ReplicaLoad) {
        let Some(&node) = self.by_id.get(&place.node) else { return };
        self.copies.take(node, &weight.shares);
        let account = &mut self.accounts[node];
        account.busy += 1;
        if let Some(shard) = account.index(place) {
            account.cores.take(shard, &weight.shares);
            account.shards[shard].busy += 1;
        }
    }

    /// Whether the replica replaced by the log replica at `log`, in `zone`, may still return.
    pub fn may_return(&self, group: &GroupView, log: ShardAddr, zone: usize) -> bool {
        let zone = &self.zones[zone];
        let may_come_from = |account: &Account| {
            let is_up = matches!(account.state, Eligibility::Up | Eligibility::Unsure);
            account.is_expected || is_up && group.is_recent_loss
        };
        match group.former {
            _ if group.is_overdue => false,
            // It was dropped for the log replica. Another node can take a new replica immediately. If there is none but
            // one may return soon, the log replica need not be dropped in turn.
            Some(former) if former == log => {
                let is_here = |&node: &usize| self.accounts[node].id == log.node;
                zone.is_expecting && zone.eligible.iter().all(is_here)
            }
            Some(former) => {
                self.by_id.get(&former.node).is_some_and(|&node| may_come_from(&self.accounts[node]))
            }
            // It was in a zone without a storage replica. If those have lost no node, its node was only briefly
            // unreachable.
            None => {
                let others = group.descriptors.iter().filter(|member| member.place != log);
                let held = others
                    .filter_map(|member| Some(self.accounts[*self.by_id.get(&member.place.node)?].zone));
                let zones = (0..self.zones.len()).filter(|&zone| held.clone().all(|other| other != zone));
                let mut zones = zones.map(|zone| &self.zones[zone]);
                zones.clone().any(|zone| zone.is_expecting)
                    || group.is_recent_loss && !zones.any(|zone| zone.has_lost)
            }
        }
    }

    /// Whether a three-member group has fewer than three working storage replicas.
    pub fn lacks_replica(&self, group: &GroupView) -> bool {
        let is_copy = |descriptor: &ReplicaDescriptor| {
            let node = self.by_id.get(&descriptor.place.node);
            descriptor.kind == MemberKind::Storage
                && node.is_some_and(|&node| self.accounts[node].state.is_live())
        };
        group.descriptors.len() == REPLICAS && !group.descriptors.iter().all(is_copy)
    }

    /// The address of the replica replaced by the log replica at `log`, in `zone`, if it could rejoin now.
    pub fn returning(&self, group: &GroupView, log: ShardAddr, zone: usize) -> Option<ShardAddr> {
        let former = group.former.filter(|former| *former != log)?;
        let is_up = self.accounts[*self.by_id.get(&former.node)?].state == Eligibility::Up;
        (is_up && self.may_return(group, log, zone)).then_some(former)
    }

    /// The load of one replica of a group.
    pub fn weight(&self, group: &GroupView) -> ReplicaLoad {
        let [copies, bytes, traffic] = self.all;
        let shares = [1.0 / copies, group.bytes as f64 / bytes, group.traffic as f64 / traffic];
        ReplicaLoad { shares, bytes: group.bytes }
    }

    /// Resolves the nodes of a group's members.
    ///
    /// # Errors
    /// The id of an unregistered node.
    pub fn group<'g>(&self, view: &'g GroupView) -> Result<Group<'g>, NodeId> {
        let node = |descriptor: &ReplicaDescriptor| {
            self.by_id.get(&descriptor.place.node).copied().ok_or(descriptor.place.node)
        };
        let nodes = view.descriptors.iter().map(node).collect::<Result<_, _>>()?;
        let zone = |name| self.zones.binary_search_by_key(&name, |zone| zone.name).ok();
        Ok(Group { view, nodes, leader_zone: view.leader_zone.as_deref().and_then(zone) })
    }

    /// The zones where this member of a group may live: those without any of the others.
    pub fn free_zones(&self, group: &Group<'_>, descriptor: usize) -> impl Iterator<Item = usize> {
        let is_held = move |zone: usize| {
            let mut members = group.nodes.iter().enumerate();
            members.any(|(at, &node)| at != descriptor && self.accounts[node].zone == zone)
        };
        (0..self.zones.len()).filter(move |&zone| !is_held(zone))
    }

    /// The best eligible shard in a zone for a replica, on a node below the given limit of concurrent moves.
    pub fn site_in(
        &self,
        zone: usize,
        weight: &ReplicaLoad,
        busy_max: u32,
        may: &dyn Fn(ShardAddr) -> bool,
    ) -> Result<Candidate, Obstacle> {
        let mut obstacle = Obstacle::NoNode;
        let mut best: Option<Candidate> = None;
        for &node in &self.zones[zone].eligible {
            let account = &self.accounts[node];
            if account.is_busy(busy_max) {
                obstacle = Obstacle::Busy;
                continue;
            }
            let site = self.candidate(node, ShardAddr::default(), weight);
            if best.as_ref().is_none_or(|best| site.order(best).is_lt()) {
                match account.shard_with_headroom(weight, may) {
                    Some(place) => best = Some(Candidate { place, ..site }),
                    None => obstacle = obstacle.max(Obstacle::NoRoom),
                }
            }
        }
        best.ok_or(obstacle)
    }

    /// One particular shard as the location of a replica.
    pub fn site_at(
        &self,
        place: ShardAddr,
        weight: &ReplicaLoad,
        busy_max: u32,
    ) -> Result<Candidate, Obstacle> {
        let node = *self.by_id.get(&place.node).ok_or(Obstacle::NoNode)?;
        match &self.accounts[node] {
            account if account.state != Eligibility::Up => Err(Obstacle::NoNode),
            account if !account.has_headroom(place, weight) => Err(Obstacle::NoRoom),
            account if account.is_shard_busy(place, busy_max) => Err(Obstacle::Busy),
            _ => Ok(self.candidate(node, place, weight)),
        }
    }

    fn candidate(&self, node: usize, place: ShardAddr, weight: &ReplicaLoad) -> Candidate {
        let cost = self.copies.cost(node, &weight.shares);
        Candidate { place, node, is_settled: self.accounts[node].takes_replicas(), cost }
    }

    /// One of the [`PlacementLimits`], scaled for each node.
    pub fn limits(&self, base: u32) -> Vec<usize> {
        self.accounts.iter().map(|account| account.limit(base) as usize).collect()
    }

    /// The best shard for this member's replacement, in the leader zone if possible.
    pub fn site(
        &self,
        group: &Group<'_>,
        descriptor: usize,
        weight: &ReplicaLoad,
        busy_max: u32,
        may: &dyn Fn(ShardAddr) -> bool,
    ) -> Result<Candidate, Obstacle> {
        let mut obstacle = Obstacle::NoNode;
        let sites = self.free_zones(group, descriptor).filter_map(|zone| {
            let site = self.site_in(zone, weight, busy_max, may);
            site.inspect_err(|found| obstacle = obstacle.max(*found)).ok()
        });
        let is_outside = |site: &Candidate| Some(self.accounts[site.node].zone) != group.leader_zone;
        sites
            .min_by(|one, other| is_outside(one).cmp(&is_outside(other)).then(one.order(other)))
            .ok_or(obstacle)
    }
}

impl Zone<'_> {
    fn record(&mut self, at: usize, account: &Account) {
        self.has_nodes |= account.state != Eligibility::Lost;
        self.is_expecting |= account.is_expected;
        if account.state == Eligibility::Up {
            self.eligible.push(at);
        }
    }
}

/// The load of leading a group. One member in three leads, so leader fractions are three times replica fractions. Disk
/// space is ignored.
pub(super) fn lead_shares(weight: &ReplicaLoad) -> Shares {
    let [copies, _, traffic] = weight.shares;
    [copies * REPLICAS as f64, 0.0, traffic * REPLICAS as f64]
}

/// Each node's capacity: for replicas and requests by shard count, for bytes by disk space.
fn capacity(nodes: &[NodeView]) -> Vec<Shares> {
    let of = |node: &NodeView| {
        let shards = node.shards.len().max(1) as f64;
        let space = node.shards.iter().map(|load| load.used_bytes as f64 + load.free_bytes as f64);
        [shards, space.sum::<f64>().max(1.0), shards]
    };
    let mut capacity: Vec<Shares> = nodes.iter().map(of).collect();
    let mut all = Shares::default();
    for node in &capacity {
        all.iter_mut().zip(node).for_each(|(all, one)| *all += one);
    }
    for node in &mut capacity {
        node.iter_mut().zip(&all).for_each(|(one, all)| *one /= all);
    }
    capacity
}

/// Total replicas, bytes and requests of these groups.
async fn counted(groups: &[GroupView], slices: Slices<'_>) -> Shares {
    let mut all = Shares::default();
    for group in groups {
        slices.yield_if_due().await;
        let members = group.descriptors.len() as f64;
        let of_group = [members, members * group.bytes as f64, members * group.traffic as f64];
        all.iter_mut().zip(of_group).for_each(|(all, one)| *all += one);
    }
    all
}

/// Total replicas and bytes on all nodes. Requests cannot be attributed to replicas and are ignored.
fn reported(nodes: &[NodeView]) -> Shares {
    let mut all = [0.0, 0.0, f64::INFINITY];
    for load in nodes.iter().flat_map(|node| &node.shards) {
        all[0] += f64::from(load.partitions);
        all[1] += load.used_bytes as f64;
    }
    all
}
