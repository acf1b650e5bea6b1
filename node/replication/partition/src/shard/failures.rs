//! Failing members of locally led groups: those on unreachable or degraded cores.

use crate::partition::Partition;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use evenkeel_model::{Generation, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr};
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

/// Maximum groups checked for failing members per call. If more are affected and cannot be repaired, they are checked
/// in rotation.
const SUSPECTS_MAX: usize = 256;

/// A member that its leader considers failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingMember {
    pub partition: PartitionId,
    pub generation: Generation,
    pub descriptor: ReplicaDescriptor,
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Members of locally led groups whose cores are degraded or have sent no heartbeat for `silence`. The catalogue
    /// comes first, then groups with writes. If there are very many, the next call returns others.
    pub fn failing(&self, silence: Duration) -> Vec<FailingMember> {
        let hub = &self.core.hub;
        let silence_ns = silence.as_nanos() as u64;
        let cores = hub.peers.detector.borrow().failing(silence_ns, hub.now());
        let active = hub.announcing.borrow();
        let suspects = hub.registry.borrow_mut().suspects(cores.clone(), &active, SUSPECTS_MAX);
        let mut failing = Vec::new();
        for id in suspects {
            let partition = self.core.partitions.borrow().get(&id).cloned();
            let mut lost = partition.map_or(Vec::new(), |partition| partition.lost_on(&cores));
            if lost.is_empty() {
                hub.registry.borrow_mut().suspects.clear(id);
            }
            failing.append(&mut lost);
        }
        failing
    }

    /// The minimum time until a peer can have been unreachable for `silence`. `None` if one already has been, or is
    /// degraded.
    pub fn supported_for(&self, silence: Duration) -> Option<Duration> {
        let hub = &self.core.hub;
        let well_ns = hub.peers.detector.borrow().healthy_for(silence.as_nanos() as u64, hub.now());
        well_ns.map(Duration::from_nanos)
    }

    /// The responsive shards on other nodes that share groups with this one.
    pub fn peers(&self) -> Vec<ShardAddr> {
        self.core.hub.peers.live()
    }

    /// One of them on each of up to `count_max` nodes.
    pub fn peers_on_distinct_nodes(&self, count_max: usize) -> Vec<ShardAddr> {
        self.core.hub.peers.live_peers(count_max)
    }

    /// Whether a shard has ever shared a group with this one.
    pub fn is_peer(&self, address: ShardAddr) -> bool {
        self.core.hub.peers.find(address).is_some()
    }

    /// Records the verdict of this shard or a peer on itself. A slow shard keeps its replicas, but does not lead.
    pub fn set_slow(&self, address: ShardAddr, is_slow: bool) {
        self.core.hub.peers.set_slow(address, is_slow);
    }

    /// The longest round trip to a peer in another region, or 0.
    pub fn round_trip_ns(&self) -> u64 {
        self.core.hub.peers.round_trip_ns()
    }

    /// What the requests on this core wait for.
    #[inline]
    pub fn waits(&self) -> &crate::Waits {
        &self.core.hub.waits
    }

    #[inline]
    pub fn is_slow(&self) -> bool {
        self.core.hub.peers.is_slow(None)
    }

    /// Whether another shard has said that it is slow.
    pub fn is_peer_slow(&self, address: ShardAddr) -> bool {
        let peers = &self.core.hub.peers;
        peers.find(address).is_some_and(|core| peers.is_slow(Some(core)))
    }

    /// Whether a node has peer cores and all of them send heartbeats.
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.core.hub.peers.is_alive(node)
    }

    /// Whether a peer has been healthy long enough to have its replicas readmitted.
    pub fn is_steady(&self, address: ShardAddr) -> bool {
        self.core.hub.peers.is_steady(address)
    }

    /// Local replicas that know they are orphans, having been replaced or never admitted, by partition id.
    pub fn orphans(&self) -> Vec<Rc<Partition<D, R>>> {
        let is_listed = |partition: &Partition<D, R>| {
            let group = partition.group.borrow();
            group.replica.configuration().contains(group.replica.member().id)
        };
        let mut orphans = self.core.listed(|registry| &registry.orphans);
        orphans.retain(|partition| {
            let may_vote =
                !partition.is_removed() && (is_listed(partition) || partition.may_vote(partition.member()));
            !partition.is_closed() && !may_vote
        });
        orphans
    }

    /// Local replicas that may have missed their removal, by partition id: those without an available leader, and log
    /// replicas. A log replica never runs for election, so it reports its last leader forever.
    pub fn orphan_candidates(&self) -> Vec<Rc<Partition<D, R>>> {
        let mut orphan_candidates = self.core.listed(|registry| &registry.maybe_orphans);
        orphan_candidates.retain(|partition| {
            let may_miss_it = partition.kind() == MemberKind::Log || !partition.is_led();
            !partition.is_closed() && may_miss_it
        });
        orphan_candidates
    }

    /// Local replicas that have rejected a new member since the last call, by partition id. They consider themselves
    /// members, perhaps wrongly.
    pub fn doubted(&self) -> Vec<Rc<Partition<D, R>>> {
        let doubted = self.core.doubted.take();
        let partitions = self.core.partitions.borrow();
        doubted.iter().filter_map(|id| partitions.get(id).cloned()).collect()
    }

    /// Local leaders whose last membership change is not yet proven chosen, by partition id.
    pub fn unsettled(&self) -> Vec<Rc<Partition<D, R>>> {
        let mut unsettled = self.core.listed(|registry| &registry.unsettled);
        unsettled.retain(|partition| !partition.is_closed());
        unsettled
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// The members on these cores, if this one leads.
    fn lost_on(&self, cores: &BTreeSet<usize>) -> Vec<FailingMember> {
        let row = self.row();
        let group = self.group.borrow();
        if !group.leads() {
            return Vec::new();
        }
        let members = group.addresses.membership(group.replica.configuration());
        let is_lost = |descriptor: &ReplicaDescriptor| {
            group.addresses.core(descriptor.member).is_some_and(|core| cores.contains(&core))
        };
        let mut lost: Vec<ReplicaDescriptor> = members.descriptors().filter(is_lost).collect();
        lost.sort_indirect_by_key(|descriptor| descriptor.member);
        let failing =
            |descriptor| FailingMember { partition: row.id, generation: row.generation, descriptor };
        lost.into_iter().map(failing).collect()
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Whether any group needs heartbeats from a peer.
    pub fn needs_peer(&self, core: usize) -> bool {
        let registry = self.hub.registry.borrow();
        let partitions = self.partitions.borrow();
        registry.shared(core).iter().filter_map(|id| partitions.get(id)).any(|partition| {
            let group = partition.group.borrow();
            group.addresses.needs(core, group.replica.configuration())
        })
    }

    /// Checks once per heartbeat period which cores lag in locally led groups. Transfers leadership away if this core
    /// is degraded or slow.
    pub fn check_peers(&self) {
        let mut lags = SortedMap::new();
        let mut chosen = HashMap::new();
        let now = self.hub.now();
        for id in self.hub.announcing() {
            let Some(partition) = self.partitions.borrow().get(&id).cloned() else { continue };
            let group = partition.group.borrow();
            let environment = partition.environment(&group.addresses);
            let before = self.hub.peers.detector.borrow().chosen_before(id);
            for &member in group.replica.configuration().ids() {
                let lag = before.and_then(|before| group.replica.lags(member, before, now, &environment));
                if let Some(lag) = lag {
                    let (lagging, all) = lags.entry(group.addresses.core(member)).or_insert((0, 0));
                    *lagging += u32::from(lag);
                    *all += 1;
                }
            }
            if group.leads() {
                chosen.insert(id, group.replica.chosen().slot);
            }
        }
        // One lagging member does not imply a slow core.
        lags.retain(|_, (lagging, all)| *lagging * 2 > *all);
        let lagging: BTreeSet<Option<usize>> = lags.into_keys().collect_by_insert();
        self.hub.peers.detector.borrow_mut().end_round(now, &lagging, chosen);
        if self.hub.peers.is_impaired(None) {
            for partition in &self.listed(|registry| &registry.led) {
                partition.repair().step_down();
            }
        }
    }
}
