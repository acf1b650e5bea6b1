//! The background task that writes a shard's watermarks.
//!
//! Once per archive interval it samples each partition that is led here, has the log uploaded up to the sample, and then
//! stores all samples in one object. It writes nothing to any log.

use super::{Watermark, Watermarks, object_name};
use crate::archiver::Archiver;
use crate::counts::add;
use crate::limits::{PARTITIONS_AT_ONCE, SAMPLE_TIMEOUT, WATERMARK_RETENTION};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::backoff::Backoff;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, ShardAddr, Timestamp};
use evenkeel_partition::{FUTURE_AFTER_NS, Partition};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// First pause while uploads are pending, in nanoseconds. It doubles each time.
const POLL_NS_MIN: u64 = 50_000_000;
/// Time between the first two readings of the wall clock.
const START_DELAY: Duration = Duration::from_secs(1);

/// What is known of a partition in the future.
#[derive(Clone, Copy)]
struct FutureClock {
    /// The end of its gap.
    gap_end: Timestamp,
    /// Its last commit time, and the cluster time at which that was first seen.
    last_commit: (Option<Timestamp>, Timestamp),
}

struct Publisher<D: Disk, R: Runtime> {
    archiver: Rc<Archiver<D, R>>,
    name: String,
    watermarks: Watermarks,
    /// Whether the store lacks the current `watermarks`.
    is_dirty: bool,
    /// The partitions that were sampled in this interval.
    sampled: BTreeSet<PartitionId>,
    /// The oldest and the newest sample that await upload. The oldest ensures progress with a slow store.
    pending: SortedMap<(PartitionId, Generation), Vec<Watermark>>,
    /// The partitions led here whose timestamps are in the future, and whose gap is stored.
    future: SortedMap<PartitionId, FutureClock>,
    /// The monotonic and the wall clock at the previous scan.
    clocks_ns: (u64, u64),
}

fn is_far_ahead(time: Timestamp, of: Timestamp) -> bool {
    time.0.saturating_sub(of.0) > FUTURE_AFTER_NS
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// Writes the watermarks of the shard at `place` until the archiver is closed.
    pub fn start_watermarks(self: &Rc<Self>, place: ShardAddr) {
        let archiver = Rc::clone(self);
        self.context.spawn(async move { Publisher::load(archiver, place).await.run().await });
    }
}

impl<D: Disk, R: Runtime> Publisher<D, R> {
    /// Continues from the stored object, which may hold the only watermark of a partition.
    async fn load(archiver: Rc<Archiver<D, R>>, place: ShardAddr) -> Self {
        let name = object_name(archiver.context.timeline(), place);
        let runtime = &archiver.context.runtime;
        let clocks_ns = (runtime.now_ns(), archiver.context.shard.wall_ns());
        runtime.sleep(START_DELAY).await;
        let stored = loop {
            match archiver.context.store_proxy.get(name.clone()).await {
                Ok(object) => {
                    let report =
                        |reason: &&str| tracing::warn!(name, reason, "replacing unreadable watermarks");
                    break Watermarks::decode(&object).inspect_err(report).ok();
                }
                Err(ObjectError::Absent(_)) => break None,
                Err(_) => runtime.sleep(Duration::from_nanos(archiver.context.pause_ns())).await,
            }
        };
        let (partitions, sampled, pending, future) = Default::default();
        let watermarks = stored.unwrap_or(Watermarks { since: Timestamp(clocks_ns.1), partitions });
        Publisher { archiver, name, watermarks, is_dirty: false, sampled, pending, future, clocks_ns }
    }

    async fn run(mut self) {
        let runtime = self.archiver.context.runtime.clone();
        loop {
            let interval_end_ns = runtime.now_ns() + self.archiver.context.every_ns();
            self.sampled.clear();
            // Later scans pick up new partitions and new leaders, and retry what has failed.
            while runtime.now_ns() < interval_end_ns {
                let scan_end_ns = interval_end_ns.min(runtime.now_ns() + self.archiver.context.pause_ns());
                self.scan().await;
                self.upload(scan_end_ns).await;
                self.publish().await;
                runtime.sleep(Duration::from_nanos(scan_end_ns.saturating_sub(runtime.now_ns()))).await;
            }
        }
    }

    /// The time to close. A forward jump of the wall clock counts only once two scans have seen it.
    fn closable_time(&mut self) -> Timestamp {
        let now_ns = self.archiver.context.runtime.now_ns();
        let wall_ns = self.archiver.context.shard.wall_ns();
        let (then_ns, then_wall_ns) = std::mem::replace(&mut self.clocks_ns, (now_ns, wall_ns));
        let wall_ns = wall_ns.min(then_wall_ns + (now_ns - then_ns));
        self.archiver.context.trusted_clocks_ns.set(Some((now_ns, wall_ns)));
        self.archiver.context.closable_time()
    }

    /// Stores a gap for each partition that is newly in the future, and tracks when its transactions end.
    async fn scan_clocks(&mut self) {
        let previous = std::mem::take(&mut self.future);
        for partition in
            self.archiver.context.shard.partitions().iter().filter(|partition| partition.tenure().is_some())
        {
            self.archiver.context.runtime.yield_if_due().await;
            let row = partition.row();
            let clock = partition.last_timestamp();
            let now = Timestamp(partition.wall_ns());
            if !is_far_ahead(clock, now) {
                continue;
            }
            let last_commit = (partition.last_commit(), now);
            let future = match previous.get(&row.id).filter(|known| !is_far_ahead(clock, known.gap_end)) {
                Some(known) if known.last_commit.0 == last_commit.0 => *known,
                Some(known) => FutureClock { last_commit, ..*known },
                None if self.archiver.context.record_clock_gap(row, clock).await.is_ok() => {
                    FutureClock { gap_end: clock, last_commit }
                }
                None => continue,
            };
            self.future.insert(row.id, future);
        }
    }

    async fn scan(&mut self) {
        self.scan_clocks().await;
        let time = self.closable_time();
        let archiver = &self.archiver;
        self.watermarks.partitions.retain(|id, watermark| {
            let age = Duration::from_nanos(time.0.saturating_sub(watermark.time.0));
            age < WATERMARK_RETENTION || archiver.context.engine.generation(*id).is_some()
        });
        let mut due = archiver.context.shard.partitions();
        due.retain(|partition| partition.tenure().is_some() && !self.sampled.contains(&partition.row().id));
        let future = &self.future;
        let sample = |partition: Rc<Partition<D, R>>| async move {
            archiver.context.runtime.yield_if_due().await;
            let row = partition.row();
            let clock = partition.last_timestamp();
            let (slot, time) =
                archiver.context.runtime.within(SAMPLE_TIMEOUT, partition.watermark(time)).await?.ok()?;
            let is_empty = archiver.context.engine.is_empty(row.id);
            let now = Timestamp(partition.wall_ns());
            let last_commit = partition.last_commit();
            let is_future = is_far_ahead(clock, now);
            // Its gap is stored first.
            let seen = if is_future { future.get(&row.id)?.last_commit } else { (None, now) };
            let seen = if seen.0 == last_commit { seen.1 } else { now };
            let settled = last_commit.map_or(now, |commit| commit.min(seen));
            Some(((row.id, row.generation), Watermark { slot, time, is_empty, is_future, clock, settled }))
        };
        for (key, watermark) in
            at_most(PARTITIONS_AT_ONCE, due.into_iter().map(sample)).await.into_iter().flatten()
        {
            self.sampled.insert(key.0);
            let pending = self.pending.entry(key).or_default();
            pending.truncate(1);
            pending.push(watermark);
        }
    }

    /// Waits until the archive holds all samples, or until the deadline.
    async fn upload(&mut self, deadline_ns: u64) {
        let mut backoff = Backoff::new(POLL_NS_MIN, u64::MAX / 2);
        self.collect_uploaded();
        while !self.pending.is_empty() {
            self.archiver.waiters.request_uploads(self.pending.keys().copied()).await;
            let pause_ns = backoff.next_delay();
            let left_ns = deadline_ns.saturating_sub(self.archiver.context.runtime.now_ns());
            self.archiver.context.runtime.sleep(Duration::from_nanos(pause_ns.min(left_ns))).await;
            self.collect_uploaded();
            if left_ns <= pause_ns {
                return;
            }
        }
    }

    fn collect_uploaded(&mut self) {
        self.pending.retain(|&(id, generation), samples| {
            let archived = self.archiver.context.log.borrow().known(id).unwrap_or_default().slot;
            let uploaded = samples.partition_point(|sample| sample.slot <= archived);
            if let Some(watermark) = samples.drain(..uploaded).next_back() {
                assert!(watermark.slot <= archived, "a watermark claims only what is archived");
                self.watermarks.partitions.insert(id, watermark);
                self.is_dirty = true;
            }
            let is_pending = !samples.is_empty() && self.archiver.context.led_here(id, generation).is_some();
            if !is_pending {
                self.archiver.waiters.cancel(id);
            }
            is_pending
        });
    }

    async fn publish(&mut self) {
        if self.is_dirty && self.archiver.context.check_claim().await.is_ok() {
            let stored =
                self.archiver.context.store_proxy.put(self.name.clone(), self.watermarks.encode()).await;
            self.is_dirty = stored.is_err();
            add(&self.archiver.context.counts.failures, self.is_dirty.into());
        }
    }
}
