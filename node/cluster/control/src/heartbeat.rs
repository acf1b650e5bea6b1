//! A shard's heartbeat to the catalogue leader, once per second: its load, the groups it leads, and their members. The
//! response is the cluster map.
//!
//! A heartbeat's cost is constant, regardless of failures and the number of groups: it lists new, changed and removed
//! groups, plus a few others in rotation. The caller supplies the transport.

mod outage;

use crate::error::ControlError;
use crate::limits::{
    GROUPS_CHANGED_MAX, GROUPS_IN_TURN_MAX, HEARTBEAT_INTERVAL, HEARTBEAT_RETRY, REPORT_TIMEOUT,
    TRAFFIC_WINDOW,
};
use crate::nodes::Nodes;
use crate::registration::RegistrationError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Generation, PartitionId, ShardAddr, ShardId};
use evenkeel_partition::{LeadershipWatch, Partition, Shard};
use evenkeel_wire::message::{GroupReport, NodeAddress, ShardLoad, ShardReport, ShardReportAck};
use outage::OutageLog;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use std::time::Duration;

/// The outcome of a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// The catalogue leader acknowledged it.
    Acked(ShardReportAck),
    /// The node was permanently removed or replaced, and must stop. Has a human-readable reason.
    Removed(String),
    /// Another rejection, which an operator can correct while the node runs.
    Refused(String),
    /// Redirect to another shard, with its address if known.
    Elsewhere(Option<ShardAddr>),
    Silent,
}

impl From<Result<ShardReportAck, ControlError>> for HeartbeatOutcome {
    fn from(result: Result<ShardReportAck, ControlError>) -> HeartbeatOutcome {
        match result {
            Ok(ack) => HeartbeatOutcome::Acked(ack),
            Err(error @ (ControlError::Removed(_) | ControlError::Replaced { .. })) => {
                HeartbeatOutcome::Removed(error.to_string())
            }
            Err(_) => HeartbeatOutcome::Elsewhere(None),
        }
    }
}

/// Builds a shard's heartbeats.
pub struct Reporter {
    own: ShardAddr,
    incarnation: u64,
    /// The groups led here.
    led: BTreeMap<PartitionId, LedGroup>,
    /// Those whose members the catalogue may not know.
    unacked: BTreeSet<PartitionId>,
    /// The last group reported in rotation; `None` to start from the first.
    turn: Option<PartitionId>,
    /// Identifies the last change list, which has these groups and membership versions.
    upto: u64,
    changed: Vec<(PartitionId, u32)>,
    /// Requests to all partitions.
    traffic: Traffic,
    /// When the last report was made.
    at_ns: u64,
}

struct LedGroup {
    generation: Generation,
    /// The version of its members that the catalogue knows.
    known: u32,
    traffic: Traffic,
    /// When its requests were counted last.
    at_ns: u64,
}

/// A request total and its rate per second.
#[derive(Clone, Copy, Debug, Default)]
struct Traffic {
    total: u64,
    average: f64,
}

impl Traffic {
    /// Updates the rate from the total `seconds` later.
    fn updated(self, total: u64, seconds: f64) -> Traffic {
        let now = total.saturating_sub(self.total) as f64 / seconds;
        let weight = (seconds / TRAFFIC_WINDOW.as_secs_f64()).min(1.0);
        Traffic { total, average: self.average + (now - self.average) * weight }
    }
}

impl LedGroup {
    /// Describes the group for a report.
    fn describe<D: Disk, R: Runtime>(&mut self, group: &Partition<D, R>, now_ns: u64) -> GroupReport {
        if now_ns > self.at_ns {
            self.traffic = self.traffic.updated(group.request_count(), seconds(self.at_ns, now_ns));
            self.at_ns = now_ns;
        }
        let members = group.redirect().members;
        GroupReport {
            partition: group.row().id,
            generation: self.generation,
            leader: group.member(),
            version: members.configuration.version,
            descriptors: members.descriptors().collect(),
            bytes: group.counts().bytes,
            traffic: self.traffic.average as u64,
            needs_replica: group.needs_replica(),
        }
    }
}

/// The time between two counts of requests.
fn seconds(from_ns: u64, to_ns: u64) -> f64 {
    Duration::from_nanos(to_ns.saturating_sub(from_ns)).max(HEARTBEAT_RETRY).as_secs_f64()
}

impl Reporter {
    /// For a shard that has not reported since its node started.
    pub fn new(own: ShardAddr, incarnation: u64) -> Reporter {
        let (led, unacked, turn, upto, changed, traffic) = Default::default();
        Reporter { own, incarnation, led, unacked, turn, upto, changed, traffic, at_ns: 0 }
    }

    /// Builds the next report. `watch` lists changes to the groups that the shard leads.
    pub fn report<D: Disk, R: Runtime>(
        &mut self,
        shard: &Shard<D, R>,
        watch: &LeadershipWatch,
        map_version: u64,
        free_bytes: u64,
        now_ns: u64,
    ) -> ShardReport {
        self.follow(shard, watch, now_ns);
        let changed = self.changed(shard, now_ns);
        let others = self.others(shard, &changed, now_ns);
        self.upto += u64::from(!changed.is_empty());
        let settled = changed.iter().filter(|group| !group.needs_replica);
        self.changed = settled.map(|group| (group.partition, group.version)).collect();
        self.traffic = self.traffic.updated(shard.request_count(), seconds(self.at_ns, now_ns));
        self.at_ns = now_ns;
        let load = ShardLoad {
            used_bytes: shard.disk_use().used_bytes,
            // A failed snapshot transfer frees its pages. Reporting them would attract the replica again.
            free_bytes: if shard.is_out_of_space(free_bytes) { 0 } else { free_bytes },
            partitions: shard.replica_count() as u32,
            leaders: shard.leader_count() as u32,
            traffic: self.traffic.average as u64,
        };
        let place = self.own;
        let incarnation = self.incarnation;
        let upto = self.upto;
        ShardReport { place, incarnation, load, map_version, changed, upto, led: others }
    }

    /// Records the groups added, changed or removed since the last report.
    fn follow<D: Disk, R: Runtime>(&mut self, shard: &Shard<D, R>, watch: &LeadershipWatch, now_ns: u64) {
        let mut gone = Vec::new();
        for id in watch.take() {
            let Some(group) = shard.get_led(id) else {
                gone.push(id);
                continue;
            };
            let generation = group.row().generation;
            if self.led.get(&id).is_none_or(|known| known.generation != generation) {
                // Each child starts with half of its parent's request rate.
                let parent = group.row().parent.and_then(|parent| self.led.get(&parent));
                let average = parent.map_or(0.0, |parent| parent.traffic.average / 2.0);
                let traffic = Traffic { total: group.request_count(), average };
                self.led.insert(id, LedGroup { generation, known: 0, traffic, at_ns: now_ns });
            }
            self.unacked.insert(id);
        }
        for id in gone {
            self.led.remove(&id);
            self.unacked.remove(&id);
        }
    }

    /// The groups whose membership the catalogue does not know yet, up to the report limit.
    fn changed<D: Disk, R: Runtime>(&mut self, shard: &Shard<D, R>, now_ns: u64) -> Vec<GroupReport> {
        let mut changed = Vec::new();
        let mut ack = Vec::new();
        for &id in &self.unacked {
            if changed.len() == GROUPS_CHANGED_MAX {
                break;
            }
            let Some((group, led)) = shard.get_led(id).zip(self.led.get_mut(&id)) else { continue };
            if group.needs_replica() {
                // It is reported as long as that is so, and once more after that.
                led.known = 0;
            }
            if group.members_version() == led.known {
                ack.push(id);
            } else {
                changed.push(led.describe(&group, now_ns));
            }
        }
        self.unacked.retain(|id| ack.binary_search(id).is_err());
        changed
    }

    /// The next few other groups in rotation.
    fn others<D: Disk, R: Runtime>(
        &mut self,
        shard: &Shard<D, R>,
        changed: &[GroupReport],
        now_ns: u64,
    ) -> Vec<GroupReport> {
        let behind = self.turn.map_or(Unbounded, Excluded);
        let is_other = |id: &PartitionId| changed.binary_search_by_key(id, |group| group.partition).is_err();
        let others = self.led.range_mut((behind, Unbounded)).filter(|(id, _)| is_other(id));
        let describe = |(&id, led): (&PartitionId, &mut LedGroup)| {
            let group = shard.get_led(id)?;
            Some(led.describe(&group, now_ns))
        };
        let others: Vec<GroupReport> = others.take(GROUPS_IN_TURN_MAX).filter_map(describe).collect();
        let last = others.last().filter(|_| others.len() == GROUPS_IN_TURN_MAX);
        self.turn = last.map(|last| last.partition);
        others
    }

    /// Handles the acknowledgement of the last report.
    pub fn on_ack(&mut self, upto: u64) {
        if upto != self.upto {
            return;
        }
        for (id, version) in self.changed.drain(..) {
            if let Some(group) = self.led.get_mut(&id) {
                group.known = version;
            }
        }
    }
}

/// Sends heartbeats until the cluster answers that the node was removed, and returns that answer. Sets `has_reported` on
/// the first acknowledgement. `free_bytes` returns the shard's free space.
pub async fn report<D: Disk, R: Runtime, Fut: Future<Output = HeartbeatOutcome>>(
    runtime: &R,
    shard: &Shard<D, R>,
    nodes: &Nodes,
    mut reporter: Reporter,
    free_bytes: impl Fn() -> u64,
    call: impl Fn(ShardAddr, Rc<ShardReport>) -> Fut,
    has_reported: &Cell<bool>,
) -> RegistrationError {
    let watch = shard.watch_led();
    let mut leader = None;
    let mut seed = None;
    let mut refused = String::new();
    let mut outage = OutageLog::new(reporter.own, runtime.now_ns());
    loop {
        let report = reporter.report(shard, &watch, nodes.map().version, free_bytes(), runtime.now_ns());
        let report = Rc::new(report);
        let mut holders = nodes.holders();
        // Try unreachable hosts last.
        holders.sort_indirect_by_key(|holder| shard.is_silent(holder.node));
        let targets: VecDeque<ShardAddr> = leader.take().into_iter().chain(holders).chain(seed).collect();
        let call = |place| runtime.within(REPORT_TIMEOUT, call(place, report.clone()));
        let mut unreachable = Vec::new();
        let (reply, any_responded) = send_in_turn(targets, call, &mut unreachable).await;
        match reply {
            Some(_) => outage.leader_responded(runtime.now_ns()),
            None => outage.no_leader(runtime.now_ns(), &unreachable),
        }
        match reply {
            Some((place, HeartbeatOutcome::Acked(ack))) => {
                reporter.on_ack(ack.upto);
                if let Some(map) = ack.map {
                    nodes.take_map(map);
                }
                has_reported.set(true);
                leader = Some(place);
            }
            Some((_, HeartbeatOutcome::Removed(reason))) => return RegistrationError::removed(reason),
            Some((_, HeartbeatOutcome::Refused(reason))) if reason != refused => {
                tracing::error!("{reason}");
                refused = reason;
            }
            _ => {}
        }
        // If the catalogue moved while this node was down, any other node can redirect to it. One that has just started
        // cannot, so rotate through them until a heartbeat is acknowledged.
        let is_lost = !any_responded || !has_reported.get();
        seed = is_lost.then(|| next_seed(nodes, reporter.own, seed)).flatten();
        runtime.until_round(if has_reported.get() { HEARTBEAT_INTERVAL } else { HEARTBEAT_RETRY }).await;
    }
}

/// Tries shards in turn until one gives a final response. Returns that shard and response, and whether any responded.
async fn send_in_turn<Fut: Future<Output = Option<HeartbeatOutcome>>>(
    mut places: VecDeque<ShardAddr>,
    call: impl Fn(ShardAddr) -> Fut,
    unreachable: &mut Vec<ShardAddr>,
) -> (Option<(ShardAddr, HeartbeatOutcome)>, bool) {
    let mut targets = Vec::new();
    let mut any_responded = false;
    while let Some(place) = places.pop_front() {
        if targets.contains(&place) {
            continue;
        }
        targets.push(place);
        let reply = call(place).await.unwrap_or(HeartbeatOutcome::Silent);
        any_responded |= reply != HeartbeatOutcome::Silent;
        match reply {
            HeartbeatOutcome::Acked(_) | HeartbeatOutcome::Removed(_) | HeartbeatOutcome::Refused(_) => {
                return (Some((place, reply)), true);
            }
            HeartbeatOutcome::Elsewhere(leader) => {
                if let Some(leader) = leader {
                    places.push_front(leader);
                }
            }
            HeartbeatOutcome::Silent => unreachable.push(place),
        }
    }
    (None, any_responded)
}

/// The next shard to try for a redirect: the first shards of other nodes, then this node's other shards. When all nodes
/// start together, only the catalogue's hosts know its location, and possibly none is a first shard.
///
/// The nodes that joined just before this one come first. A configuration may list older ones that are long gone, and
/// newer ones that have not started yet.
fn next_seed(nodes: &Nodes, own: ShardAddr, after: Option<ShardAddr>) -> Option<ShardAddr> {
    let shards = |node: NodeAddress| {
        let targets = if node.id == own.node { node.shards } else { 1 };
        (0..targets).map(move |shard| ShardAddr { node: node.id, shard: ShardId(shard) })
    };
    let turn =
        |place: &ShardAddr| (place.node == own.node, own.node.0.wrapping_sub(place.node.0), place.shard);
    let mut seeds: Vec<ShardAddr> =
        nodes.all().into_iter().flat_map(shards).filter(|place| *place != own).collect();
    seeds.sort_indirect_by_key(turn);
    seeds.iter().find(|seed| after.is_some_and(|after| turn(seed) > turn(&after))).or(seeds.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::NodeId;
    use evenkeel_wire::message::NodeAddress;
    use std::cell::RefCell;

    fn place(node: u32) -> ShardAddr {
        ShardAddr { node: NodeId(node), shard: ShardId(0) }
    }

    #[test]
    fn heartbeats_follow_leader_hints_and_try_no_shard_twice() {
        let runtime = TestRuntime::new(1);
        let targets = RefCell::new(Vec::new());
        let call = |at: ShardAddr| {
            targets.borrow_mut().push(at.node.0);
            let reply = match at.node.0 {
                1 => None,
                2 => Some(HeartbeatOutcome::Elsewhere(Some(place(7)))),
                7 => Some(HeartbeatOutcome::Elsewhere(Some(place(2)))),
                3 => Some(HeartbeatOutcome::Acked(ShardReportAck { upto: 4, map: None })),
                _ => Some(HeartbeatOutcome::Elsewhere(None)),
            };
            async move { reply }
        };
        let send_in_turn = |nodes: &[u32]| {
            let places = nodes.iter().map(|&node| place(node)).collect();
            runtime.block_on(&MemoryDisk::automatic(), send_in_turn(places, call, &mut Vec::new()))
        };
        let ack = HeartbeatOutcome::Acked(ShardReportAck { upto: 4, map: None });
        assert_eq!(send_in_turn(&[1, 2, 3, 5]), (Some((place(3), ack)), true));
        assert_eq!(targets.take(), [1, 2, 7, 3]);
        assert_eq!((send_in_turn(&[1]), send_in_turn(&[5, 1])), ((None, false), (None, true)));
    }

    #[test]
    fn a_short_peak_of_requests_hardly_counts_and_a_long_one_does() {
        let seconds = |traffic: Traffic, seconds: u64, rate: u64| {
            (0..seconds).fold(traffic, |traffic, _| traffic.updated(traffic.total + rate, 1.0))
        };
        let peak = seconds(Traffic::default(), 5, 1000);
        assert!((30.0..50.0).contains(&peak.average), "{peak:?}");
        let long = seconds(peak, 600, 1000);
        assert!((980.0..1000.0).contains(&long.average), "{long:?}");
        assert_eq!(
            Traffic::default().updated(500, 1000.0).average,
            0.5,
            "after a long time only the new rate counts"
        );
    }

    #[test]
    fn seeds_rotate_over_other_nodes_and_local_shards() {
        let address = |id: u32| NodeAddress {
            id: NodeId(id),
            zone: "a".to_owned(),
            host: "127.0.0.1".to_owned(),
            port_base: 7000,
            shards: 3,
        };
        let nodes = Nodes::new([3, 1, 2].map(address).to_vec(), Vec::new());
        let own = |shard| ShardAddr { shard: ShardId(shard), ..place(2) };
        let next = |after: Option<ShardAddr>| next_seed(&nodes, own(1), after);
        let seeds: Vec<ShardAddr> =
            std::iter::successors(next(None), |&seed| next(Some(seed))).take(5).collect();
        assert_eq!(seeds, [place(1), place(3), own(0), own(2), place(1)]);
        let aged = Nodes::new((1..=20).map(address).collect(), Vec::new());
        let first = next_seed(&aged, place(18), None);
        assert_eq!([first, next_seed(&aged, place(18), first)], [Some(place(17)), Some(place(16))]);
        let alone = Nodes::new(vec![NodeAddress { shards: 1, ..address(2) }], Vec::new());
        assert_eq!(next_seed(&alone, own(0), None), None);
    }
}
