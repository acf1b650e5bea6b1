//! A shard's load figures, for placement.

use crate::hub::registry::{GroupRegistry, Ids, LeadershipWatch};
use crate::partition::Partition;
use crate::shard::{Inner, Shard};
use evenkeel_host::{BLOCK_BYTES, Disk, HistogramSnapshot, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_storage::space::CacheCounts;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// Bytes of its WAL and tree pages.
    pub used_bytes: u64,
    /// Bytes of its page file that are free for trees.
    pub spare_bytes: u64,
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Registers a partition, replacing any with the same id.
    pub fn enter(&self, partition: Rc<Partition<D, R>>) {
        let id = partition.row().id;
        self.leave(id);
        partition.replication().enter();
        if partition.tenure().is_some() && partition.group.borrow().meta.features.needs_workers() {
            self.hub.work_queue.add(id);
        }
        self.partitions.borrow_mut().insert(id, partition);
    }

    /// Deregisters a partition.
    pub fn leave(&self, id: PartitionId) -> Option<Rc<Partition<D, R>>> {
        let gone = self.partitions.borrow_mut().remove(&id);
        if let Some(partition) = &gone {
            partition.replication().leave();
        }
        gone
    }

    /// A copy of one registry set, safe to iterate while it changes.
    pub fn listed(&self, list: impl Fn(&GroupRegistry) -> &Ids) -> Vec<Rc<Partition<D, R>>> {
        let registry = self.hub.registry.borrow();
        let partitions = self.partitions.borrow();
        list(&registry).iter().filter_map(|id| partitions.get(id).cloned()).collect()
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// The number of storage replicas.
    pub fn replica_count(&self) -> usize {
        self.core.hub.registry.borrow().copies
    }

    pub fn leader_count(&self) -> usize {
        self.core.hub.registry.borrow().led.len()
    }

    /// The number of peers that this core considers degraded. Log replicas replace their members.
    pub fn degraded_count(&self) -> usize {
        let hub = &self.core.hub;
        // An infinite timeout leaves only degraded cores.
        hub.peers.detector.borrow().failing(u64::MAX, hub.now()).len()
    }

    /// Whether this core is degraded and so transfers its leaderships.
    pub fn is_degraded(&self) -> bool {
        self.core.hub.peers.is_degraded(None)
    }

    /// How many have damaged content here.
    pub fn damaged_count(&self) -> usize {
        self.core.hub.registry.borrow().damaged.len()
    }

    /// Whether any local replica knows of an available leader.
    pub fn is_any_led(&self) -> bool {
        let is_one_calm = {
            let registry = self.core.hub.registry.borrow();
            registry.maybe_orphans.len() < registry.here.len()
        };
        is_one_calm
            || self.core.listed(|registry| &registry.maybe_orphans).iter().any(|partition| partition.is_led())
    }

    /// The partitions that are led from here, by id.
    pub fn led(&self) -> Vec<Rc<Partition<D, R>>> {
        self.core.listed(|registry| &registry.led)
    }

    /// Up to `most` locally led partitions with ids above `after`.
    pub fn led_after(&self, after: Option<PartitionId>, most: usize) -> Vec<Rc<Partition<D, R>>> {
        self.page_of(&self.core.hub.registry.borrow().led, after, most)
    }

    /// Up to `most` local partitions with ids above `after`.
    pub fn in_turn(&self, after: Option<PartitionId>, most: usize) -> Vec<Rc<Partition<D, R>>> {
        self.page_of(&self.core.hub.registry.borrow().here, after, most)
    }

    fn page_of(&self, ids: &Ids, after: Option<PartitionId>, most: usize) -> Vec<Rc<Partition<D, R>>> {
        let next = ids.range((after.map_or(Unbounded, Excluded), Unbounded)).take(most);
        let partitions = self.core.partitions.borrow();
        next.filter_map(|id| partitions.get(id).cloned()).collect()
    }

    /// A partition, if it is led from here.
    pub fn get_led(&self, id: PartitionId) -> Option<Rc<Partition<D, R>>> {
        self.core.partitions.borrow().get(&id).filter(|partition| partition.tenure().is_some()).cloned()
    }

    /// Subscribes to changes in the locally led partitions.
    pub fn watch_led(&self) -> LeadershipWatch {
        self.core.hub.registry.borrow_mut().subscribe()
    }

    /// Item requests received since startup.
    pub fn request_count(&self) -> u64 {
        self.core.hub.requests.get()
    }

    /// The queue of all background I/O.
    pub fn background(&self) -> &evenkeel_storage::BackgroundQueue<R> {
        self.core.engine.background()
    }

    /// The queue that bounds the drive's operations in flight, if there is one.
    pub fn drive_queue(&self) -> Option<&evenkeel_host::queue::ShardQueue> {
        self.core.engine.pages().drive_queue()
    }

    /// Latencies of WAL writes, from submission until they are durable.
    pub fn wal_sync_latency(&self) -> HistogramSnapshot {
        self.core.engine.wal_sync_latency()
    }

    /// Latencies of page reads from the device.
    pub fn page_read_latency(&self) -> HistogramSnapshot {
        self.core.engine.pages().read_latency()
    }

    /// Whether a request waits for the device.
    pub fn is_reading(&self) -> bool {
        self.core.engine.pages().is_reading()
    }

    /// Issues a small burst of device reads, and waits for them.
    pub async fn probe_drive(&self) {
        self.core.engine.pages().probe().await;
    }

    /// Latencies of writes led here, from proposal until chosen.
    pub fn commit_latency(&self) -> HistogramSnapshot {
        self.core.hub.commit_latency.snapshot()
    }

    pub fn cache_counts(&self) -> CacheCounts {
        self.core.engine.pages().cache_counts()
    }

    /// The sorted runs of all replicas, and the most that one has. Changes are counted in the background for the next
    /// call, so that a slow disk does not delay the caller.
    pub fn poll_run_totals(&self) -> (u64, u64) {
        let engine = self.core.engine.clone();
        self.core.hub.runtime.spawn(async move { engine.count_runs().await });
        self.core.engine.run_totals()
    }

    /// How often a follower has had to hold entries back for lack of space.
    pub fn follower_stalls(&self) -> u64 {
        self.core.hub.parked.stalls.get()
    }

    /// Writes to the page file.
    pub fn write_counts(&self) -> evenkeel_storage::space::WriteCounts {
        self.core.engine.pages().write_counts()
    }

    /// Whether a snapshot transfer recently ran out of space, and would probably do so again with `free_bytes`.
    pub fn is_out_of_space(&self, free_bytes: u64) -> bool {
        let hub = &self.core.hub;
        hub.pacer.is_full(free_bytes, hub.runtime.now_ns())
    }

    /// The bytes that new items can take, if the file system has `free_bytes` for this shard.
    pub fn available_bytes(&self, free_bytes: u64) -> u64 {
        self.core.engine.available_bytes(free_bytes)
    }

    pub fn disk_use(&self) -> DiskUse {
        let pages = self.core.engine.pages().used();
        let log = self.core.engine.statistics();
        let taken = pages.used_blocks + pages.pending_blocks + pages.pinned_blocks;
        DiskUse {
            used_bytes: taken * BLOCK_BYTES as u64 + log.wal_bytes,
            spare_bytes: pages.free_blocks * BLOCK_BYTES as u64,
        }
    }
}
