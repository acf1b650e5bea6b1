//! The latest health report of each shard, as the catalogue's leader keeps them in memory.

use crate::limits::NODE_DOWN_AFTER;
use evenkeel_model::{MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_wire::message::{FailingJob, Problems, ReplicaCondition, ReplicaProblem, ShardHealth};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The health of all shards.
#[derive(Default)]
pub(crate) struct HealthReports {
    shards: RefCell<HashMap<ShardAddr, Entry>>,
    version: Cell<u64>,
}

struct Entry {
    at_ns: u64,
    health: ShardHealth,
    /// The shard runs a version that does not report its health.
    is_legacy: bool,
}

/// The reported replicas, indexed for one census.
#[derive(Default)]
pub(crate) struct ReplicaIndex {
    named: HashMap<(PartitionId, ShardAddr), ReplicaProblem>,
    /// A reporting shard, and a node whose replicas did not fit into its report.
    overflow: HashSet<(ShardAddr, NodeId)>,
    starting: HashSet<ShardAddr>,
}

impl HealthReports {
    /// Replaces the report of a shard.
    pub fn insert(&self, place: ShardAddr, health: Option<&ShardHealth>, at_ns: u64) {
        let (is_legacy, health) = (health.is_none(), health.cloned().unwrap_or_default());
        let mut shards = self.shards.borrow_mut();
        let is_same = shards.get(&place).is_some_and(|Entry { health: old, .. }| {
            old.replicas == health.replicas
                && old.overflow == health.overflow
                && old.is_starting == health.is_starting
        });
        self.version.set(self.version.get() + u64::from(!is_same));
        shards.insert(place, Entry { at_ns, health, is_legacy });
    }

    /// Drops the reports of shards that are down. Returns a number that changes whenever the index does.
    pub fn refresh(&self, now_ns: u64) -> u64 {
        let mut shards = self.shards.borrow_mut();
        let count = shards.len();
        shards.retain(|_, entry| now_ns < entry.at_ns + NODE_DOWN_AFTER.as_nanos() as u64);
        self.version.set(self.version.get() + u64::from(shards.len() != count));
        self.version.get()
    }

    /// Whether all shards report their health.
    pub fn is_complete(&self) -> bool {
        !self.shards.borrow().values().any(|entry| entry.is_legacy)
    }

    /// Whether a replica on this shard has to catch up. Quarantined and damaged replicas do not.
    pub fn is_behind(&self, place: ShardAddr) -> bool {
        let shards = self.shards.borrow();
        let reports = || shards.values().map(|entry| &entry.health);
        let here = || reports().flat_map(|health| &health.replicas).filter(|replica| replica.place == place);
        let stopped = here().filter(|replica| replica.condition <= ReplicaCondition::Damaged);
        let stopped: HashSet<PartitionId> = stopped.map(|replica| replica.partition).collect();
        here().any(|replica| !stopped.contains(&replica.partition))
            || reports().any(|health| health.overflow.contains(&place.node))
    }

    /// The partitions with a quarantined replica.
    pub fn quarantined(&self) -> BTreeSet<PartitionId> {
        let shards = self.shards.borrow();
        let replicas = shards.values().flat_map(|entry| &entry.health.replicas);
        replicas
            .filter(|one| one.condition == ReplicaCondition::Quarantined)
            .map(|one| one.partition)
            .collect()
    }

    /// Indexes the replicas. Where several shards report the same one, the most serious condition wins.
    pub fn index(&self) -> ReplicaIndex {
        let mut index = ReplicaIndex::default();
        for (&place, Entry { health, .. }) in self.shards.borrow().iter() {
            for replica in &health.replicas {
                let key = (replica.partition, replica.place);
                if index.named.get(&key).is_none_or(|known| replica.condition < known.condition) {
                    index.named.insert(key, replica.clone());
                }
            }
            index.overflow.extend(health.overflow.iter().map(|&node| (place, node)));
            index.starting.extend(health.is_starting.then_some(place));
        }
        index
    }

    /// Adds the failing jobs and the oldest prepared transaction.
    pub fn add_jobs(&self, problems: &mut Problems) {
        let shards = self.shards.borrow();
        let reports = || shards.values().map(|entry| &entry.health);
        let mut jobs: Vec<&FailingJob> = reports().flat_map(|health| &health.jobs).collect();
        jobs.sort_by_key(|job| (Reverse(job.age_ms), job.place.node, job.place.shard));
        problems.jobs = jobs.into_iter().take(Problems::LISTED_MAX).cloned().collect();
        problems.job_count = reports().map(|health| health.job_count).fold(0, u64::saturating_add);
        problems.oldest_prepared =
            reports().filter_map(|health| health.oldest_prepared).max_by_key(|oldest| oldest.age_ms);
    }
}

impl ReplicaIndex {
    /// The storage replicas among `descriptors` that are out of sync.
    pub fn problems(&self, partition: PartitionId, descriptors: &[ReplicaDescriptor]) -> Vec<ReplicaProblem> {
        let problem = |&ReplicaDescriptor { place, .. }: &ReplicaDescriptor| {
            if let Some(named) = self.named.get(&(partition, place)) {
                return Some(named.clone());
            }
            let condition = if descriptors
                .iter()
                .any(|descriptor| self.overflow.contains(&(descriptor.place, place.node)))
            {
                ReplicaCondition::Behind
            } else if descriptors.len() > 1 && self.starting.contains(&place) {
                ReplicaCondition::Starting
            } else {
                return None;
            };
            Some(ReplicaProblem { partition, place, condition, reason: String::new() })
        };
        descriptors
            .iter()
            .filter(|descriptor| descriptor.kind == MemberKind::Storage)
            .filter_map(problem)
            .collect()
    }
}
