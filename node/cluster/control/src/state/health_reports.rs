//! The latest health report of each shard, as the catalogue's leader keeps them in memory.

use crate::limits::NODE_DOWN_AFTER;
use crate::slices::Slices;
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use evenkeel_model::{NodeId, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_partition::Job;
use evenkeel_wire::message::{FailingJob, Problems, ReplicaCondition, ReplicaProblem, ShardHealth};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

/// The health of all shards.
#[derive(Default)]
pub(crate) struct HealthReports {
    shards: RefCell<HashMap<ShardAddr, Entry>>,
    index: RefCell<ReplicaIndex>,
}

struct Entry {
    at_ns: u64,
    health: ShardHealth,
}

/// A partition, the condition of its replica, and the shard that reports it. The most serious condition sorts first.
type Finding = (PartitionId, ReplicaCondition, ShardAddr);

/// The reported replicas, updated with each report.
#[derive(Default)]
struct ReplicaIndex {
    /// By the replica's shard.
    named: HashMap<ShardAddr, BTreeSet<Finding>>,
    quarantined: BTreeSet<Finding>,
    /// For each node, the shards whose reports had no space for its replicas.
    overflow: SortedMap<NodeId, BTreeSet<ShardAddr>>,
    starting: BTreeSet<ShardAddr>,
    /// What the census must recount.
    changed: BTreeSet<PartitionId>,
    changed_nodes: BTreeSet<NodeId>,
}

impl HealthReports {
    /// Replaces the report of a shard.
    pub fn insert(&self, place: ShardAddr, health: &ShardHealth, at_ns: u64) {
        let mut shards = self.shards.borrow_mut();
        let old = shards.remove(&place).map(|entry| entry.health).unwrap_or_default();
        self.index.borrow_mut().update(place, &old, health);
        shards.insert(place, Entry { at_ns, health: health.clone() });
    }

    /// Drops the reports of shards that are down.
    pub async fn expire(&self, now_ns: u64, slices: Slices<'_>) {
        let is_old = |entry: &Entry| now_ns >= entry.at_ns + NODE_DOWN_AFTER.as_nanos() as u64;
        let old: BTreeSet<ShardAddr> = self
            .shards
            .borrow()
            .iter()
            .filter(|(_, entry)| is_old(entry))
            .map(|(&place, _)| place)
            .collect_by_insert();
        let remove = |place| {
            let mut shards = self.shards.borrow_mut();
            if let Some(entry) = shards.get(&place).filter(|entry| is_old(entry)) {
                self.index.borrow_mut().update(place, &entry.health, &ShardHealth::default());
                shards.remove(&place);
            }
        };
        slices.for_each(old, remove).await;
    }

    /// Removes one of the partitions whose reported replicas have changed.
    pub fn pop_changed(&self) -> Option<PartitionId> {
        self.index.borrow_mut().changed.pop_first()
    }

    /// Removes the nodes on which the condition of any replica may have changed.
    pub fn take_changed_nodes(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.index.borrow_mut().changed_nodes)
    }

    pub fn has_changed_nodes(&self) -> bool {
        !self.index.borrow().changed_nodes.is_empty()
    }

    /// Whether a replica on this shard has to catch up. Quarantined and damaged replicas do not.
    pub fn is_behind(&self, place: ShardAddr) -> bool {
        let index = self.index.borrow();
        let mut worst =
            index.named.get(&place).into_iter().flatten().filter_map(|one| index.worst(one.0, place));
        worst.any(|(_, condition, _)| condition > ReplicaCondition::Damaged)
            || index.overflow.get(&place.node).is_some_and(|reporters| !reporters.is_empty())
    }

    /// The nodes on which some replica may be out of sync.
    pub fn lagging_nodes(&self) -> BTreeSet<NodeId> {
        let index = self.index.borrow();
        let named = index.named.iter().filter(|(_, findings)| !findings.is_empty()).map(|(place, _)| place);
        let unnamed =
            index.overflow.iter().filter(|(_, reporters)| !reporters.is_empty()).map(|(&node, _)| node);
        named.chain(&index.starting).map(|place| place.node).chain(unnamed).collect_by_insert()
    }

    /// The partitions with a quarantined replica.
    pub fn quarantined(&self) -> BTreeSet<PartitionId> {
        self.index.borrow().quarantined.iter().map(|&(id, ..)| id).collect_by_insert()
    }

    /// Why the replica at `place`, one of `members`, is out of sync, if it is.
    pub fn condition(
        &self,
        id: PartitionId,
        place: ShardAddr,
        members: &[ReplicaDescriptor],
    ) -> Option<ReplicaCondition> {
        let index = self.index.borrow();
        let has_member = |shards: &BTreeSet<_>| members.iter().any(|member| shards.contains(&member.place));
        if let Some((_, condition, _)) = index.worst(id, place) {
            Some(condition)
        } else if index.overflow.get(&place.node).is_some_and(has_member) {
            Some(ReplicaCondition::Behind)
        } else {
            (members.len() > 1 && index.starting.contains(&place)).then_some(ReplicaCondition::Starting)
        }
    }

    /// The text reported with a replica's condition; usually empty.
    pub fn reason(&self, id: PartitionId, place: ShardAddr) -> String {
        let Some((_, condition, reporter)) = self.index.borrow().worst(id, place) else {
            return String::new();
        };
        if condition == ReplicaCondition::Unresponsive {
            return format!("its leader is on node {}", reporter.node);
        }
        let shards = self.shards.borrow();
        let mut reported = shards[&reporter].health.replicas.iter();
        let found = reported.find(|one| (one.partition, one.place, one.condition) == (id, place, condition));
        found.map(|one| one.reason.clone()).unwrap_or_default()
    }

    /// Whether a job that rebuilds replicas keeps failing. The rate so far then predicts nothing.
    pub fn is_healing_stalled(&self) -> bool {
        self.reports_any(&[Job::DiskSpace, Job::Snapshot, Job::Membership])
    }

    /// Whether some shard reports one of these jobs.
    pub fn reports_any(&self, jobs: &[Job]) -> bool {
        let shards = self.shards.borrow();
        let mut reported = shards.values().flat_map(|entry| &entry.health.jobs);
        reported.any(|failing| jobs.iter().any(|job| job.name() == failing.kind))
    }

    /// Adds the failing jobs and the oldest prepared transaction.
    pub fn add_jobs(&self, problems: &mut Problems) {
        let shards = self.shards.borrow();
        let reports = || shards.values().map(|entry| &entry.health);
        let mut jobs: Vec<&FailingJob> = reports().flat_map(|health| &health.jobs).collect();
        // Full disks come first, so that the jobs that fail because of them cannot displace them.
        jobs.sort_indirect_by_key(|job| {
            (job.full_directory().is_none(), Reverse(job.age_ms), job.place.node, job.place.shard)
        });
        problems.jobs = jobs.into_iter().take(Problems::LISTED_MAX).cloned().collect();
        problems.job_count = reports().map(|health| health.job_count).fold(0, u64::saturating_add);
        problems.oldest_prepared =
            reports().filter_map(|health| health.oldest_prepared).max_by_key(|oldest| oldest.age_ms);
    }
}

impl ReplicaIndex {
    /// The most serious finding about a replica.
    fn worst(&self, id: PartitionId, place: ShardAddr) -> Option<Finding> {
        let first = (id, ReplicaCondition::Quarantined, ShardAddr::default());
        self.named.get(&place)?.range(first..).next().filter(|finding| finding.0 == id).copied()
    }

    /// Applies the difference between two reports of a shard.
    fn update(&mut self, reporter: ShardAddr, old: &ShardHealth, new: &ShardHealth) {
        if old.replicas != new.replicas {
            let key = |one: &ReplicaProblem| ((one.partition, one.condition, reporter), one.place);
            let [old, new] =
                [old, new].map(|health| health.replicas.iter().map(key).collect_by_insert::<BTreeSet<_>>());
            for key @ &(finding, place) in old.symmetric_difference(&new) {
                include(self.named.entry(place).or_default(), finding, new.contains(key));
                if finding.1 == ReplicaCondition::Quarantined {
                    include(&mut self.quarantined, finding, new.contains(key));
                }
                self.changed.insert(finding.0);
            }
        }
        for node in old.overflow.iter().chain(&new.overflow) {
            if include(self.overflow.entry(*node).or_default(), reporter, new.overflow.contains(node)) {
                self.changed_nodes.insert(*node);
            }
        }
        if include(&mut self.starting, reporter, new.is_starting) {
            self.changed_nodes.insert(reporter.node);
        }
    }
}

/// Inserts or removes a value. Returns whether the set has changed.
fn include<T: Ord>(set: &mut BTreeSet<T>, value: T, is_included: bool) -> bool {
    if is_included { set.insert(value) } else { set.remove(&value) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ReplicaCondition::{Behind, Quarantined};

    #[test]
    fn healing_is_stalled_only_while_a_job_that_rebuilds_replicas_keeps_failing() {
        let reports = HealthReports::default();
        let is_stalled = |job: Job| {
            let place = ShardAddr::default();
            let job = FailingJob {
                kind: job.name().to_owned(),
                place,
                partition: Some(PartitionId(4)),
                age_ms: 10_000,
                attempts: 10,
                error: String::new(),
            };
            reports.insert(place, &ShardHealth { jobs: vec![job], ..Default::default() }, 0);
            reports.is_healing_stalled()
        };
        assert_eq!([Job::DiskSpace, Job::Ttl, Job::Snapshot].map(is_stalled), [true, false, true]);
    }

    #[test]
    fn the_index_follows_reports_and_marks_only_what_changed() {
        let reports = HealthReports::default();
        let partition = PartitionId(4);
        let [place, leader] = [1, 2].map(|id| ShardAddr { node: NodeId(id), ..ShardAddr::default() });
        let report = |reporter, condition: ReplicaCondition, at_ns| {
            let problem = ReplicaProblem { partition, place, condition, reason: condition.name().to_owned() };
            reports.insert(reporter, &ShardHealth { replicas: vec![problem], ..Default::default() }, at_ns);
        };
        let state =
            || (reports.condition(partition, place, &[]), reports.is_behind(place), reports.pop_changed());
        report(leader, Behind, 0);
        report(place, Quarantined, 0);
        assert_eq!(state(), (Some(Quarantined), false, Some(partition)));
        assert_eq!(
            (reports.reason(partition, place).as_str(), reports.quarantined().len()),
            ("quarantined", 1)
        );
        report(leader, Behind, 1);
        assert_eq!(reports.pop_changed(), None);
        Slices::unsliced(|slices| reports.expire(NODE_DOWN_AFTER.as_nanos() as u64, slices));
        assert_eq!((state(), reports.quarantined().len()), ((Some(Behind), true, Some(partition)), 0));
        reports.insert(leader, &ShardHealth { overflow: vec![place.node], ..Default::default() }, 2);
        assert_eq!(
            (state(), reports.take_changed_nodes()),
            ((None, true, Some(partition)), [place.node].into())
        );
        reports.insert(leader, &ShardHealth::default(), 3);
        assert_eq!((state(), reports.has_changed_nodes()), ((None, false, None), true));
    }
}
