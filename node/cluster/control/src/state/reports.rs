//! Shard heartbeats, and the node states derived from them.
//!
//! A shard reports once per second. Without heartbeats a node is [suspect](NodeStatus::Suspect) after
//! [`NODE_SUSPECT_AFTER`] and [down](NodeStatus::Down) after [`NODE_DOWN_AFTER`], measured by its least recently seen
//! shard. Only the states in the node rows are durable. A new catalogue leader starts from those rows and restarts the
//! timeouts.
//!
//! This module does no IO, and time is an argument.

use crate::catalogue::Tenure;
use crate::limits::{APPLICANTS_MAX, NODE_DOWN_AFTER, NODE_SUSPECT_AFTER};
use crate::nodes::address_of;
use crate::placement::NodeView;
use evenkeel_model::catalogue::{NodeRow, PartitionRow};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{MemberId, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId};
use evenkeel_wire::message::{ClusterMap, GroupReport, MapNode, ShardLoad, ShardReport};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// A node as the control plane knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownNode {
    /// Its row, whose state does not reflect brief outages.
    pub row: NodeRow,
    pub status: NodeStatus,
    /// Time since its last heartbeat.
    pub silent_ns: u64,
    /// The last reported load of each shard, by number; zeros before the first report.
    pub shards: Vec<ShardLoad>,
}

impl KnownNode {
    /// Whether it was shut down while draining. Such a node is never recorded as down.
    pub fn is_shut_down(&self) -> bool {
        self.status == NodeStatus::Draining && self.silent_ns >= NODE_DOWN_AFTER.as_nanos() as u64
    }
}

impl From<KnownNode> for NodeView {
    fn from(known: KnownNode) -> NodeView {
        // A node shut down before its drain finished gets no grace period.
        let status = if known.is_shut_down() { NodeStatus::Gone } else { known.status };
        let KnownNode { row, shards, .. } = known;
        NodeView { id: row.id, zone: row.zone, shards, status, since_ms: row.since_ms }
    }
}

/// The heartbeats received in the current catalogue tenure.
#[derive(Default)]
pub struct Reports(RefCell<State>);

#[derive(Default)]
struct State {
    tenure: Option<Tenure>,
    /// Heartbeat timeouts start no earlier than this.
    since_ns: u64,
    /// The same for the nodes that have added shards.
    grown_ns: SortedMap<NodeId, u64>,
    nodes: BTreeMap<NodeId, NodeRow>,
    shards: HashMap<ShardAddr, LastReport>,
    groups: BTreeMap<PartitionId, GroupReport>,
    /// Groups reported for the first time. The census checks that they have rows.
    new_groups: BTreeSet<PartitionId>,
    /// Groups whose members are not those of their rows.
    changed: BTreeMap<PartitionId, GroupReport>,
    waiting: Vec<String>,
    /// The empty nodes that wait for an id, by name: when each entry expires, and its status line.
    applicants: SortedMap<String, (u64, String)>,
    map: Rc<ClusterMap>,
}

/// The last report of a shard.
struct LastReport {
    at_ns: u64,
    load: ShardLoad,
}

/// Whether a partition's row lists the members of its group, in whatever order.
pub(crate) fn lists(row: &PartitionRow, descriptors: &[ReplicaDescriptor]) -> bool {
    row.replicas.len() == descriptors.len()
        && row.replicas.iter().all(|descriptor| descriptors.contains(descriptor))
}

impl Reports {
    /// All registered nodes, by id.
    pub fn nodes(&self, now_ns: u64) -> Vec<KnownNode> {
        let state = self.0.borrow();
        state.nodes.values().map(|row| state.known(row, now_ns)).collect()
    }

    pub fn node(&self, id: NodeId, now_ns: u64) -> Option<KnownNode> {
        let state = self.0.borrow();
        state.nodes.get(&id).map(|row| state.known(row, now_ns))
    }

    /// The leader's last report on a group. Groups are reported in rotation.
    pub fn group(&self, id: PartitionId) -> Option<GroupReport> {
        self.0.borrow().groups.get(&id).cloned()
    }

    /// The groups whose members are not those that the catalogue lists. Their leaders repeat it until it does.
    pub fn changed(&self) -> Vec<GroupReport> {
        self.0.borrow().changed.values().cloned().collect()
    }

    /// Records blocked work and its reasons, for the cluster status.
    pub fn explain(&self, waiting: Vec<String>) {
        self.0.borrow_mut().waiting = waiting;
    }

    pub(crate) fn waiting(&self) -> Vec<String> {
        self.0.borrow().waiting.clone()
    }

    /// Records the status line of an empty node that must wait, or that it has got its id.
    pub(crate) fn record_applicant(&self, name: &str, line: Option<String>, now_ns: u64) {
        let applicants = &mut self.0.borrow_mut().applicants;
        applicants.retain(|known, (until_ns, _)| known != name && now_ns < *until_ns);
        if let Some(line) = line.filter(|_| applicants.len() < APPLICANTS_MAX) {
            applicants.insert(name.to_owned(), (now_ns + NODE_DOWN_AFTER.as_nanos() as u64, line));
        }
    }

    /// The status lines of the empty nodes that still request an id.
    pub(crate) fn applicants(&self, now_ns: u64) -> Vec<String> {
        let state = self.0.borrow();
        state
            .applicants
            .values()
            .filter(|(until_ns, _)| now_ns < *until_ns)
            .map(|(_, line)| line.clone())
            .collect()
    }

    /// Starts a catalogue tenure with these nodes.
    pub(crate) fn begin(&self, tenure: Tenure, rows: Vec<NodeRow>, now_ns: u64) {
        let mut state = State { tenure: Some(tenure), since_ns: now_ns, ..State::default() };
        for row in rows {
            state.record(row);
        }
        *self.0.borrow_mut() = state;
    }

    /// Whether these reports belong to this tenure.
    pub(crate) fn is_for_tenure(&self, tenure: Tenure) -> bool {
        self.0.borrow().tenure == Some(tenure)
    }

    /// A node's row was written.
    pub(crate) fn record_node(&self, row: NodeRow) {
        self.0.borrow_mut().record(row);
    }

    /// Restarts a node's timeout. Its new shards would otherwise count as unreachable since the tenure began.
    pub(crate) fn record_new_shards(&self, id: NodeId, now_ns: u64) {
        self.0.borrow_mut().grown_ns.insert(id, now_ns);
    }

    /// Records a shard's heartbeat.
    pub(crate) fn on_report(&self, report: &ShardReport, now_ns: u64) {
        let state = &mut *self.0.borrow_mut();
        state.shards.insert(report.place, LastReport { at_ns: now_ns, load: report.load });
        for group in report.changed.iter().chain(&report.led) {
            let age = |group: &GroupReport| (group.generation, group.version);
            let known = state.groups.entry(group.partition).or_insert_with(|| {
                state.new_groups.insert(group.partition);
                group.clone()
            });
            if age(known) <= age(group) {
                let mut descriptors = std::mem::take(&mut known.descriptors);
                descriptors.clone_from(&group.descriptors);
                *known = GroupReport { descriptors, ..*group };
            }
        }
    }

    /// Records whether the catalogue lists a group's current members.
    pub(crate) fn record_group(&self, group: &GroupReport, is_listed: bool) {
        let changed = &mut self.0.borrow_mut().changed;
        if is_listed {
            changed.remove(&group.partition);
        } else {
            changed.insert(group.partition, group.clone());
        }
    }

    /// Records a group's new leader, whose own report may come much later.
    pub(crate) fn record_leader(&self, id: PartitionId, leader: MemberId) {
        let groups = &mut self.0.borrow_mut().groups;
        if let Some(group) = groups.get_mut(&id) {
            group.leader = leader;
        }
    }

    /// Removes one of the groups reported for the first time.
    pub(crate) fn pop_new_group(&self) -> Option<PartitionId> {
        self.0.borrow_mut().new_groups.pop_first()
    }

    /// Forgets the group of a partition that has no row.
    pub(crate) fn forget_group(&self, id: PartitionId) {
        let mut state = self.0.borrow_mut();
        state.changed.remove(&id);
        state.groups.remove(&id);
    }

    /// The state in a node's row.
    pub(crate) fn recorded_state(&self, id: NodeId) -> Option<NodeStatus> {
        self.0.borrow().nodes.get(&id).map(|row| row.life)
    }

    /// The node that has replaced this one.
    pub(crate) fn successor(&self, id: NodeId) -> Option<NodeId> {
        self.0.borrow().nodes.values().find(|row| row.replaces == Some(id)).map(|row| row.id)
    }

    /// The number of shards on nodes that are recorded as up.
    pub(crate) fn shards_up(&self) -> usize {
        let state = self.0.borrow();
        state.nodes.values().filter(|row| row.life == NodeStatus::Up).map(|row| usize::from(row.shards)).sum()
    }

    /// Whether the timeouts started so recently that a node without any heartbeat is not suspect yet.
    pub(crate) fn is_recent(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.0.borrow().since_ns) < NODE_SUSPECT_AFTER.as_nanos() as u64
    }

    /// Restarts the heartbeat timeouts after this process has stalled, which says nothing about other nodes.
    pub(crate) fn reset_timeouts(&self, now_ns: u64) {
        self.0.borrow_mut().since_ns = now_ns;
    }

    /// A node's new state, if its row must be updated.
    pub(crate) fn next_node_state(&self, id: NodeId, now_ns: u64) -> Option<NodeStatus> {
        let state = self.0.borrow();
        state.nodes.get(&id).and_then(|row| state.next_node_state(row, now_ns))
    }

    /// Whether every shard of a node has reported. The node need not be registered.
    pub(crate) fn has_reported(&self, id: NodeId, shards: u16) -> bool {
        self.0.borrow().has_reported(id, shards)
    }

    /// Whether every shard of a node has reported at or after this time.
    pub(crate) fn has_reported_since(&self, row: &NodeRow, since_ns: u64) -> bool {
        let shards = &self.0.borrow().shards;
        places(row.id, row.shards).all(|place| shards.get(&place).is_some_and(|last| last.at_ns >= since_ns))
    }

    /// Whether a node has stopped sending heartbeats.
    pub(crate) fn is_silent(&self, id: NodeId, now_ns: u64) -> bool {
        let state = self.0.borrow();
        let Some(row) = state.nodes.get(&id) else { return false };
        state.has_reported(id, row.shards)
            && state.silent_ns(row, now_ns) >= NODE_SUSPECT_AFTER.as_nanos() as u64
    }

    /// The members on which no shard sends heartbeats.
    pub(crate) fn dead_nodes(&self, now_ns: u64) -> Vec<NodeId> {
        let state = self.0.borrow();
        let is_dead = |row: &&NodeRow| {
            let reports = places(row.id, row.shards).filter_map(|place| state.shards.get(&place));
            let last_ns = reports.map(|last| last.at_ns).fold(state.since_ns, u64::max);
            now_ns >= last_ns + NODE_DOWN_AFTER.as_nanos() as u64
        };
        let others =
            state.nodes.values().filter(|row| !matches!(row.life, NodeStatus::Up | NodeStatus::Gone));
        others.filter(is_dead).map(|row| row.id).collect()
    }

    /// The cluster map sent to shards.
    pub(crate) fn map(&self) -> Rc<ClusterMap> {
        self.0.borrow().map.clone()
    }

    /// Rebuilds the cluster map if it has changed.
    pub(crate) fn rebuild_map(&self, catalogue: Vec<ShardAddr>, now_ns: u64) {
        let mut state = self.0.borrow_mut();
        let node = |row: &NodeRow| MapNode {
            address: address_of(row),
            store: row.store,
            life: state.known(row, now_ns).status,
        };
        let nodes: Vec<MapNode> = state.nodes.values().map(node).collect();
        let mut hasher = DefaultHasher::new();
        (&nodes, &catalogue).hash(&mut hasher);
        let version = hasher.finish().max(1);
        if version != state.map.version {
            state.map = Rc::new(ClusterMap { version, nodes, catalogue });
        }
    }
}

impl State {
    fn record(&mut self, row: NodeRow) {
        // A replaced node's own row does not record the replacement.
        if self.nodes.values().any(|successor| successor.replaces == Some(row.id)) {
            self.nodes.insert(row.id, NodeRow { life: NodeStatus::Gone, ..row });
            return;
        }
        if let Some(old) = row.replaces.and_then(|old| self.nodes.get_mut(&old)) {
            old.life = NodeStatus::Gone;
        }
        self.nodes.insert(row.id, row);
    }

    fn known(&self, row: &NodeRow, now_ns: u64) -> KnownNode {
        let silent_ns = self.silent_ns(row, now_ns);
        let is_suspect = row.life == NodeStatus::Up && silent_ns >= NODE_SUSPECT_AFTER.as_nanos() as u64;
        let status = if is_suspect { NodeStatus::Suspect } else { row.life };
        let load = |place: ShardAddr| self.shards.get(&place).map(|last| last.load).unwrap_or_default();
        let shards = places(row.id, row.shards).map(load).collect();
        KnownNode { row: row.clone(), status, silent_ns, shards }
    }

    fn has_reported(&self, id: NodeId, shards: u16) -> bool {
        places(id, shards).all(|place| self.shards.contains_key(&place))
    }

    fn silent_ns(&self, row: &NodeRow, now_ns: u64) -> u64 {
        let reported =
            |place: ShardAddr| self.shards.get(&place).map_or(0, |last| last.at_ns).max(self.since_ns);
        let first = places(row.id, row.shards).map(reported).min();
        now_ns.saturating_sub(first.max(self.grown_ns.get(&row.id).copied()).unwrap_or(self.since_ns))
    }

    fn next_node_state(&self, row: &NodeRow, now_ns: u64) -> Option<NodeStatus> {
        let silent_ns = self.silent_ns(row, now_ns);
        let is_live =
            self.has_reported(row.id, row.shards) && silent_ns < NODE_SUSPECT_AFTER.as_nanos() as u64;
        match row.life {
            NodeStatus::Joining | NodeStatus::Down if is_live => Some(NodeStatus::Up),
            NodeStatus::Up if silent_ns >= NODE_DOWN_AFTER.as_nanos() as u64 => Some(NodeStatus::Down),
            _ => None,
        }
    }
}

fn places(node: NodeId, shards: u16) -> impl Iterator<Item = ShardAddr> {
    (0..shards).map(move |shard| ShardAddr { node, shard: ShardId(shard) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{Generation, MemberKind};

    const SECOND: u64 = 1_000_000_000;
    const TENURE: Tenure = Tenure(3);

    fn row(id: u32, life: NodeStatus) -> NodeRow {
        NodeRow {
            id: NodeId(id),
            zone: "a".to_owned(),
            host: "127.0.0.1".to_owned(),
            port_base: 7000,
            shards: 2,
            store: 5,
            replaces: None,
            life,
            since_ms: 0,
        }
    }

    fn report(node: u32, shard: u16, changed: Vec<GroupReport>) -> ShardReport {
        ShardReport {
            place: ShardAddr { node: NodeId(node), shard: ShardId(shard) },
            incarnation: 1,
            load: ShardLoad { partitions: 7, ..ShardLoad::default() },
            map_version: 0,
            changed,
            upto: 1,
            led: Vec::new(),
        }
    }

    fn group(version: u32, node: u32) -> GroupReport {
        let place = ShardAddr { node: NodeId(node), shard: ShardId(0) };
        GroupReport {
            partition: PartitionId(4),
            generation: Generation(1),
            leader: MemberId(1),
            version,
            descriptors: vec![ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place }],
            bytes: 0,
            traffic: 0,
            needs_replica: false,
        }
    }

    #[test]
    fn a_node_is_up_once_all_its_shards_have_reported() {
        let reports = Reports::default();
        reports.begin(TENURE, vec![row(1, NodeStatus::Joining)], 0);
        reports.on_report(&report(1, 0, Vec::new()), SECOND);
        assert_eq!(
            (reports.has_reported(NodeId(1), 2), reports.next_node_state(NodeId(1), SECOND)),
            (false, None)
        );
        reports.on_report(&report(1, 1, Vec::new()), SECOND);
        assert_eq!(reports.next_node_state(NodeId(1), SECOND), Some(NodeStatus::Up));
        let known = reports.node(NodeId(1), SECOND).unwrap();
        assert_eq!(known.status, NodeStatus::Joining, "until its row says so");
        assert_eq!(known.shards.iter().map(|shard| shard.partitions).collect::<Vec<_>>(), [7, 7]);
    }

    #[test]
    fn missed_heartbeats_of_any_shard_make_a_node_suspect_then_down() {
        let reports = Reports::default();
        reports.begin(TENURE, vec![row(1, NodeStatus::Up), row(2, NodeStatus::Draining)], 100 * SECOND);
        let node_status = |at: u64| reports.node(NodeId(1), at * SECOND).unwrap().status;
        let next = |at: u64| reports.next_node_state(NodeId(1), at * SECOND);
        assert_eq!(
            (node_status(101), next(101)),
            (NodeStatus::Up, None),
            "silence from before this term does not count"
        );
        for at in 102..120 {
            reports.on_report(&report(1, 1, Vec::new()), at * SECOND);
        }
        assert_eq!((node_status(103), next(103)), (NodeStatus::Suspect, None));
        assert_eq!(
            (node_status(110), next(110)),
            (NodeStatus::Suspect, Some(NodeStatus::Down)),
            "shard 0 says nothing"
        );
        reports.reset_timeouts(109 * SECOND);
        assert_eq!(node_status(110), NodeStatus::Up);
        reports.record_node(row(1, NodeStatus::Down));
        assert_eq!((node_status(120), next(120)), (NodeStatus::Down, None));
        reports.on_report(&report(1, 0, Vec::new()), 120 * SECOND);
        assert_eq!(next(120), Some(NodeStatus::Up));
        assert_eq!(reports.next_node_state(NodeId(2), 200 * SECOND), None, "it may be switched off");
    }

    #[test]
    fn a_node_is_dead_only_if_all_its_shards_are_unreachable() {
        for status in [NodeStatus::Down, NodeStatus::Joining, NodeStatus::Draining] {
            let reports = Reports::default();
            reports.begin(TENURE, vec![row(1, NodeStatus::Up), row(2, status), row(3, NodeStatus::Gone)], 0);
            reports.on_report(&report(2, 1, Vec::new()), 50 * SECOND);
            assert_eq!([59, 60].map(|at| reports.dead_nodes(at * SECOND)), [vec![], vec![NodeId(2)]]);
        }
    }

    #[test]
    fn an_empty_node_is_listed_until_it_gets_an_id_or_stops() {
        let reports = Reports::default();
        for (name, line) in [("a", Some("old")), ("b", Some("other")), ("a", Some("new")), ("b", None)] {
            reports.record_applicant(name, line.map(str::to_owned), 0);
        }
        assert_eq!(reports.applicants(9 * SECOND), ["new"]);
        assert!(reports.applicants(10 * SECOND).is_empty());
    }

    #[test]
    fn added_shards_get_the_full_timeout_for_their_first_heartbeat() {
        let reports = Reports::default();
        reports.begin(TENURE, vec![NodeRow { shards: 1, ..row(1, NodeStatus::Up) }], 0);
        reports.record_new_shards(NodeId(1), 100 * SECOND);
        reports.record_node(row(1, NodeStatus::Up));
        reports.on_report(&report(1, 0, Vec::new()), 109 * SECOND);
        let next = [109, 110].map(|at| reports.next_node_state(NodeId(1), at * SECOND));
        assert_eq!(next, [None, Some(NodeStatus::Down)]);
    }

    #[test]
    fn only_a_node_that_has_reported_counts_as_unreachable() {
        let reports = Reports::default();
        reports.begin(TENURE, vec![row(1, NodeStatus::Up)], 0);
        assert!(!reports.is_silent(NodeId(1), 9 * SECOND));
        for shard in 0..2 {
            reports.on_report(&report(1, shard, Vec::new()), SECOND);
        }
        assert!(!reports.is_silent(NodeId(1), 2 * SECOND));
        assert!(reports.is_silent(NodeId(1), 3 * SECOND));
    }

    #[test]
    fn a_node_that_was_replaced_is_gone_in_whatever_order_rows_come() {
        let successor = |id, old| NodeRow { replaces: Some(NodeId(old)), ..row(id, NodeStatus::Up) };
        for rows in
            [vec![row(1, NodeStatus::Up), successor(2, 1)], vec![successor(2, 3), row(3, NodeStatus::Up)]]
        {
            let reports = Reports::default();
            reports.begin(TENURE, rows, 0);
            let states: Vec<NodeStatus> = reports.nodes(0).iter().map(|node| node.status).collect();
            assert!(states.contains(&NodeStatus::Gone) && states.contains(&NodeStatus::Up), "{states:?}");
        }
    }

    #[test]
    fn the_newest_members_of_a_group_count_and_stay_changed_until_the_catalogue_lists_them() {
        let reports = Reports::default();
        reports.on_report(&report(1, 0, vec![group(2, 5)]), 0);
        reports.on_report(&report(2, 0, vec![group(1, 6)]), 0);
        assert_eq!(reports.group(PartitionId(4)), Some(group(2, 5)), "a deposed leader is behind");
        reports.record_group(&group(2, 5), false);
        assert_eq!(reports.changed(), [group(2, 5)]);
        reports.record_group(&group(2, 5), true);
        assert!(reports.changed().is_empty());
        reports.forget_group(reports.pop_new_group().unwrap());
        assert_eq!(reports.group(PartitionId(4)), None);
    }

    #[test]
    fn a_map_with_the_same_content_has_the_same_version() {
        let one = Reports::default();
        let other = Reports::default();
        let catalogue = vec![ShardAddr::default()];
        one.begin(TENURE, vec![row(1, NodeStatus::Up)], 0);
        other.begin(Tenure(9), vec![row(1, NodeStatus::Up)], 77);
        assert_eq!(one.map().version, 0);
        one.rebuild_map(catalogue.clone(), 0);
        other.rebuild_map(catalogue.clone(), 77);
        assert_eq!((one.map(), one.map().nodes.len()), (other.map(), 1));
        one.rebuild_map(catalogue, 2 * SECOND);
        assert_ne!(one.map().version, other.map().version, "node 1 is suspect");
    }

    #[test]
    fn a_node_that_is_switched_off_before_it_is_empty_is_not_waited_for() {
        let row = NodeRow {
            id: NodeId(3),
            zone: "a".to_owned(),
            host: "127.0.0.1".to_owned(),
            port_base: 7000,
            shards: 1,
            store: 1,
            replaces: None,
            life: NodeStatus::Draining,
            since_ms: 5,
        };
        let shards = vec![ShardLoad::default()];
        for (seconds, status) in [(9, NodeStatus::Draining), (10, NodeStatus::Gone)] {
            let silent_ns = seconds * 1_000_000_000;
            let known = KnownNode { row: row.clone(), status: row.life, silent_ns, shards: shards.clone() };
            let view = NodeView::from(known);
            assert_eq!((view.id, view.status, view.since_ms), (NodeId(3), status, 5));
        }
    }
}
