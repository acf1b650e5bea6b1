//! What a replica knows about its own state and that of its followers, sampled by the shard's monitor.

use super::Health;
use crate::hub::registry::common;
use crate::partition::Partition;
use crate::shard::Shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{MemberKind, PartitionId, ShardAddr, Slot};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// A sample of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaHealth {
    /// Whether the group has other members.
    pub is_replicated: bool,
    /// Whether it is receiving a snapshot.
    pub is_receiving: bool,
    pub is_damaged: bool,
    /// The last slot that it knows to be chosen.
    pub chosen: Slot,
    /// The other storage replicas, if this one leads and holds the lease.
    pub followers: Option<Vec<FollowerProgress>>,
    /// How long this leader has known its oldest prepared transaction.
    pub oldest_prepared: Option<Duration>,
}

/// A follower as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerProgress {
    /// Its shard.
    pub place: ShardAddr,
    /// The last slot that it has acknowledged.
    pub durable: Slot,
    /// Whether it supports the leader and needs neither a snapshot nor entries from the leader's disk.
    pub is_streaming: bool,
    /// Whether its shard sends heartbeats.
    pub is_reachable: bool,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    fn sample(&self, failing_cores: &BTreeSet<usize>) -> ReplicaHealth {
        let is_leased = self.serves();
        let group = self.group.borrow();
        let now = self.hub.now();
        let replica = &group.replica;
        let environment = self.environment(&group.addresses);
        let follower = |(id, durable)| {
            let member = replica.configuration().members().find(|member| member.id == id)?;
            if member.kind != MemberKind::Storage {
                return None;
            }
            let core = group.addresses.core(id)?;
            let is_streaming = replica.lags(id, durable, now, &environment).is_some();
            // Failing cores include slow ones, which still send heartbeats.
            let is_reachable =
                !failing_cores.contains(&core) || self.hub.peers.supports().received(core).live(now);
            Some(FollowerProgress {
                place: group.addresses.address(id)?,
                durable,
                is_streaming,
                is_reachable,
            })
        };
        let prepared = self
            .transactions()
            .open_transactions()
            .into_iter()
            .map(|(_, age_ns)| Duration::from_nanos(age_ns));
        ReplicaHealth {
            is_replicated: !replica.is_sole(),
            is_receiving: self.receiver().is_receiving(),
            is_damaged: self.is_damaged(),
            chosen: replica.chosen().slot,
            followers: is_leased.then(|| replica.durable_logs().into_iter().filter_map(follower).collect()),
            oldest_prepared: prepared.max(),
        }
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    pub fn health(&self) -> &Rc<Health> {
        &self.core.hub.health
    }

    /// Whether a replica here has taken part in a group with other members. After a restart it may be behind them.
    pub fn has_replicated_data(&self) -> bool {
        self.core.partitions.borrow().values().any(|partition| {
            let replica = &partition.group.borrow().replica;
            !replica.is_sole() && replica.end().slot > Slot(0)
        })
    }

    /// Samples the replicas in `ids` and all that may have a problem: those that are written to, wait for another member,
    /// are damaged, or have a follower on a shard without a heartbeat for `timeout`. Other idle replicas cost nothing.
    /// The sample is `None` for a replica that is no longer here.
    pub fn sample_replicas(
        &self,
        mut ids: BTreeSet<PartitionId>,
        timeout: Duration,
    ) -> Vec<(PartitionId, Option<ReplicaHealth>)> {
        let hub = &self.core.hub;
        let failing = hub.peers.detector.borrow().failing(timeout.as_nanos() as u64, hub.now());
        {
            let registry = hub.registry.borrow();
            ids.extend(hub.announcing.borrow().iter().chain(&registry.damaged));
            ids.extend(common(&registry.maybe_orphans, &registry.led));
            ids.extend(failing.iter().flat_map(|&core| common(registry.shared(core), &registry.led)));
        }
        let partitions = self.core.partitions.borrow();
        let open = |id| partitions.get(&id).filter(|partition| !partition.is_closed());
        ids.into_iter().map(|id| (id, open(id).map(|partition| partition.sample(&failing)))).collect()
    }
}
