//! Replica counts that are updated one partition at a time.

use super::health_reports::HealthReports;
use crate::limits::{ENDANGERED_MAX, GROUPS_URGENT_MAX};
use evenkeel_model::catalogue::{PartitionRow, TableStatus};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_paxos::MEMBERS_MAX;
use evenkeel_wire::message::{EndangeredPartition, Problems, ReplicaCondition, ReplicaProblem};
use std::collections::{BTreeMap, BTreeSet};

/// What a partition's counts depend on, besides its row and the health reports.
#[derive(Default)]
pub(crate) struct Inputs {
    /// The replica count of a new partition.
    pub wanted: usize,
    pub nodes: SortedMap<NodeId, NodeStatus>,
    /// The members of groups whose rows are outdated.
    pub members: SortedMap<PartitionId, Vec<ReplicaDescriptor>>,
}

/// One partition's part in the counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tally {
    in_sync: u8,
    voters: u8,
    missing: u8,
    /// The size of the missing replicas.
    missing_bytes: u64,
    has_log_replica: bool,
    members: [Option<MemberTally>; MEMBERS_MAX],
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct MemberTally {
    place: ShardAddr,
    condition: Option<ReplicaCondition>,
    is_lost: bool,
    is_last: bool,
    is_critical: bool,
}

/// The replica counts of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicasOnNode {
    pub all: u64,
    /// Those that are their partition's last storage replica.
    pub last: u64,
    /// Those without which their group would permanently lose its majority.
    pub deciding: u64,
}

/// Sums over partitions.
#[derive(Clone, Default)]
pub(crate) struct Totals {
    /// The number of partitions with 0, 1, 2 and 3 in-sync storage replicas on running nodes.
    pub partitions: [u64; 4],
    /// The number of partitions with a log replica.
    pub log_replicas: u64,
    /// Replicas still to be created.
    pub missing: u64,
    pub missing_bytes: u64,
    on_nodes: SortedMap<NodeId, ReplicasOnNode>,
}

/// The tallies of all partitions, their sums, and the worst cases in order.
#[derive(Default)]
pub(crate) struct Tallies {
    pub totals: Totals,
    tallies: BTreeMap<PartitionId, Tally>,
    /// Partitions that miss a replica, by their in-sync replicas and voters.
    endangered: BTreeSet<(u8, u8, PartitionId)>,
    out_of_sync: BTreeSet<(ReplicaCondition, PartitionId, ShardAddr)>,
}

impl Inputs {
    /// Counts a partition of a table with this status.
    pub fn tally(&self, row: &PartitionRow, status: TableStatus, health: &HealthReports) -> Tally {
        let members = self.members.get(&row.id).unwrap_or(&row.replicas);
        let count = |holds: &dyn Fn(usize) -> bool| (0..members.len()).filter(|&at| holds(at)).count();
        let state = |member: &ReplicaDescriptor| self.nodes.get(&member.place.node).copied();
        let states: Vec<_> = members.iter().map(|member| state(member).unwrap_or(NodeStatus::Gone)).collect();
        let may_return = |at: usize| states[at] != NodeStatus::Gone;
        let runs = |at: usize| may_return(at) && states[at] != NodeStatus::Down;
        let is_storage = |at: usize| members[at].kind == MemberKind::Storage;
        // An existing group has a majority. A child partition lists all its members as uncreated until their cores have
        // been queried.
        let unmade = if row.unmade.len() * 2 < row.replicas.len() { row.unmade.as_slice() } else { &[] };
        let is_created = |at: usize| is_storage(at) && !unmade.contains(&members[at].member);
        let is_present = |at: usize| runs(at) && is_created(at);
        let condition = |at| is_present(at).then(|| health.condition(row.id, members[at].place, members))?;
        let mut conditions: Vec<_> = (0..members.len()).map(condition).collect();
        // If all remaining replicas have just restarted, one of them is the most recent.
        if conditions.iter().flatten().count() == count(&is_present)
            && let Some(first) = conditions.iter_mut().find(|one| **one == Some(ReplicaCondition::Starting))
        {
            *first = None;
        }
        let is_intact = |at: usize| is_created(at) && conditions[at].is_none();
        let votes = |at: usize| {
            !matches!(conditions[at], Some(ReplicaCondition::Quarantined | ReplicaCondition::Snapshot))
        };
        let stays = |at: usize| is_intact(at) && runs(at) && states[at] != NodeStatus::Draining;
        let is_kept = |at: usize| is_intact(at) && may_return(at);
        // A table being created has no data yet, and is placed again if it loses too many replicas.
        let needs_all =
            status == TableStatus::Active && count(&may_return).saturating_sub(1) * 2 <= members.len();
        // A partition keeps its three members if a zone has lost all its nodes.
        let wanted = if members.len() > 1 { MEMBERS_MAX } else { self.wanted };
        Tally {
            in_sync: count(&|at| runs(at) && is_intact(at)).min(MEMBERS_MAX) as u8,
            voters: count(&|at| runs(at) && votes(at)) as u8,
            missing: wanted.saturating_sub(count(&stays)) as u8,
            missing_bytes: 0,
            has_log_replica: count(&is_storage) < members.len(),
            members: std::array::from_fn(|at| {
                members.get(at).map(|member| MemberTally {
                    place: member.place,
                    condition: conditions[at],
                    is_lost: is_storage(at) && !stays(at),
                    is_last: is_kept(at) && count(&is_kept) == 1,
                    is_critical: needs_all && may_return(at),
                })
            }),
        }
    }
}

impl Tally {
    /// Sets the size of one replica.
    pub fn with_bytes(self, bytes: impl FnOnce() -> u64) -> Tally {
        if self.missing == 0 {
            return self;
        }
        // The sums must not overflow, whatever a node reports.
        Tally { missing_bytes: bytes().min(1 << 40) * u64::from(self.missing), ..self }
    }
}

impl Totals {
    pub fn on_node(&self, id: NodeId) -> ReplicasOnNode {
        self.on_nodes.get(&id).copied().unwrap_or_default()
    }

    /// Adds a tally `times` times; -1 removes it.
    pub fn add(&mut self, tally: &Tally, times: i64) {
        let add = |sum: &mut u64, count: i64| {
            *sum = sum.checked_add_signed(count * times).expect("only added tallies are removed");
        };
        add(&mut self.partitions[usize::from(tally.in_sync)], 1);
        add(&mut self.log_replicas, tally.has_log_replica.into());
        add(&mut self.missing, tally.missing.into());
        add(&mut self.missing_bytes, tally.missing_bytes.cast_signed());
        for member in tally.members.iter().flatten() {
            let node = self.on_nodes.entry(member.place.node).or_default();
            add(&mut node.all, 1);
            add(&mut node.last, member.is_last.into());
            add(&mut node.deciding, member.is_critical.into());
        }
    }
}

impl Tallies {
    /// Replaces or removes the tally of a partition.
    pub fn set(&mut self, id: PartitionId, new: Option<Tally>) {
        let old = match new {
            Some(new) => self.tallies.insert(id, new),
            None => self.tallies.remove(&id),
        };
        if old == new {
            return;
        }
        let problems = |tally: Tally| {
            tally.members.into_iter().flatten().filter_map(move |one| Some((one.condition?, id, one.place)))
        };
        if let Some(old) = old {
            self.totals.add(&old, -1);
            self.endangered.remove(&(old.in_sync, old.voters, id));
            for problem in problems(old) {
                self.out_of_sync.remove(&problem);
            }
        }
        if let Some(new) = new {
            self.totals.add(&new, 1);
            self.endangered.extend((new.missing > 0).then_some((new.in_sync, new.voters, id)));
            self.out_of_sync.extend(problems(new));
        }
    }

    /// The partitions most at risk.
    pub fn endangered(&self) -> Vec<EndangeredPartition> {
        let describe = |&(copies, voters, partition): &(u8, u8, PartitionId)| {
            let lost = self.tallies[&partition].members.iter().flatten().filter(|member| member.is_lost);
            EndangeredPartition { partition, copies, voters, lost: lost.map(|one| one.place.node).collect() }
        };
        self.endangered.iter().take(ENDANGERED_MAX).map(describe).collect()
    }

    /// Partitions with only one in-sync replica, and the majority that a repair needs.
    pub fn urgent(&self) -> Vec<PartitionId> {
        let urgent = self.endangered.range((1, 2, PartitionId(0))..(2, 0, PartitionId(0)));
        urgent.take(GROUPS_URGENT_MAX).map(|&(.., id)| id).collect()
    }

    /// The out-of-sync replicas on running nodes.
    pub fn problems(&self, health: &HealthReports) -> Problems {
        let describe = |&(condition, partition, place): &(_, _, _)| ReplicaProblem {
            partition,
            place,
            condition,
            reason: health.reason(partition, place),
        };
        let mut problems = Problems::default();
        self.out_of_sync
            .iter()
            .take(Problems::LISTED_MAX)
            .for_each(|one| problems.add_replica(describe(one)));
        problems.replica_count = self.out_of_sync.len() as u64;
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{MemberId, ShardId};

    /// A partition with members on these nodes. With `stands_in`, the last is a log replica.
    fn row(id: u64, nodes: &[u32], stands_in: bool) -> PartitionRow {
        let descriptor = |(at, &node): (usize, &u32)| ReplicaDescriptor {
            member: MemberId(at as u32 + 1),
            kind: if stands_in && at + 1 == nodes.len() { MemberKind::Log } else { MemberKind::Storage },
            place: ShardAddr { node: NodeId(node), shard: ShardId(0) },
        };
        let descriptors = nodes.iter().enumerate().map(descriptor).collect();
        PartitionRow { id: PartitionId(id), ..PartitionRow::catalogue(descriptors) }
    }

    /// Nodes 1 to 4 are up, 5 is down, 6 is drained, 7 is gone, and 8 unknown.
    fn node_status(node: NodeId) -> Option<NodeStatus> {
        match node.0 {
            1..=4 => Some(NodeStatus::Up),
            5 => Some(NodeStatus::Down),
            6 => Some(NodeStatus::Draining),
            7 => Some(NodeStatus::Gone),
            _ => None,
        }
    }

    fn census_of(wanted: usize, status: TableStatus, rows: &[PartitionRow]) -> Tallies {
        let nodes = (1..=8).map(NodeId).filter_map(|id| Some((id, node_status(id)?))).collect();
        let inputs = Inputs { wanted, nodes, ..Inputs::default() };
        let mut tallies = Tallies::default();
        for row in rows {
            tallies.set(row.id, Some(inputs.tally(row, status, &HealthReports::default())));
        }
        tallies
    }

    fn census(rows: &[PartitionRow]) -> Tallies {
        census_of(3, TableStatus::Creating, rows)
    }

    #[test]
    fn replicas_count_where_they_run_and_are_missing_if_they_must_move() {
        let unmade = PartitionRow { unmade: vec![MemberId(2)], ..row(5, &[1, 2, 3], false) };
        let rows = [
            row(1, &[1, 2, 3], false),
            row(2, &[1, 2, 5], false),
            row(3, &[1, 6, 3], false),
            row(4, &[1, 5, 4], true),
            unmade,
            row(6, &[7, 5, 8], false),
        ];
        let found = census(&rows);
        assert_eq!(
            (found.totals.partitions, found.totals.log_replicas, found.totals.missing),
            ([1, 1, 2, 2], 1, 8)
        );
        let named: Vec<(u64, u8, u8)> =
            found.endangered().iter().map(|one| (one.partition.0, one.copies, one.voters)).collect();
        assert_eq!(found.urgent(), [PartitionId(4)]);
        assert_eq!(named, [(6, 0, 0), (4, 1, 2), (2, 2, 2), (5, 2, 3), (3, 3, 3)]);
        assert_eq!(found.endangered()[0].lost, [NodeId(7), NodeId(5), NodeId(8)]);
        assert_eq!(found.endangered()[1].lost, [NodeId(5)]);
        assert_eq!(found.totals.on_node(NodeId(5)), ReplicasOnNode { all: 3, last: 1, deciding: 0 });
        assert_eq!(
            (found.totals.on_node(NodeId(1)).last, found.totals.on_node(NodeId(9))),
            (0, ReplicasOnNode::default())
        );
    }

    #[test]
    fn a_member_is_critical_if_the_quorum_depends_on_it() {
        let groups = [&[1, 5, 7][..], &[1, 2, 5], &[6], &[7, 7, 5]];
        let rows: Vec<_> = (1..).zip(groups).map(|(id, nodes)| row(id, nodes, false)).collect();
        let census = census_of(3, TableStatus::Active, &rows);
        let deciding = [1, 2, 5, 6, 7].map(|node| census.totals.on_node(NodeId(node)).deciding);
        assert_eq!(deciding, [1, 0, 2, 1, 0]);
    }

    #[test]
    fn children_with_unqueried_members_are_not_under_replicated() {
        let whole = row(1, &[1, 2, 3], false);
        let unmade = whole.replicas.iter().map(|descriptor| descriptor.member).collect();
        assert_eq!(census(&[PartitionRow { unmade, ..whole }]).totals.partitions, [0, 0, 0, 1]);
    }

    #[test]
    fn a_partition_is_under_replicated_if_a_zone_has_no_nodes() {
        let census = census_of(1, TableStatus::Active, &[row(1, &[1, 2, 7], false), row(2, &[1], false)]);
        assert_eq!((census.totals.missing, census.endangered().len()), (1, 1));
    }

    #[test]
    fn the_most_endangered_of_many_partitions_are_named() {
        let mut rows: Vec<PartitionRow> = (1..100).map(|id| row(id, &[1, 2, 5], false)).collect();
        rows.push(row(100, &[1, 5, 7], false));
        let found = census(&rows);
        assert_eq!(
            (found.endangered().len(), found.endangered()[0].partition),
            (ENDANGERED_MAX, PartitionId(100))
        );
        assert_eq!((found.endangered()[1].partition, found.totals.missing), (PartitionId(1), 101));
    }

    #[test]
    fn a_replaced_tally_leaves_nothing_behind() {
        let mut found =
            census(&[row(1, &[5, 7, 4], true), row(2, &[1, 2, 5], false), row(1, &[1, 2, 3], false)]);
        found.set(PartitionId(2), None);
        let Totals { partitions, log_replicas, missing, .. } = found.totals;
        assert_eq!((partitions, log_replicas, missing, found.endangered().len()), ([0, 0, 0, 1], 0, 0, 0));
        assert_eq!(found.totals.on_node(NodeId(5)), ReplicasOnNode::default());
    }
}
