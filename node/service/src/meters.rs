//! Per-partition metering and admission control on one core.
//!
//! A partition's meter admits each item request and charges it once its cost is known, without allocating or reading
//! the clock. Periodic work runs once per second, for active partitions only. A meter that has been idle for a minute
//! or two sleeps until the next request.

mod load_monitor;
mod meter;
mod outcome;
mod table_quotas;

pub use outcome::{RequestTally, Throttled};
pub use table_quotas::{OTHER_TABLES, Share};

use crate::headroom::NodeHeadroom;
use crate::settings::LiveSettings;
use evenkeel_admission::{AccessKind, Headroom, Verdict};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{PartitionId, ShardAddr, TableId, Units};
use evenkeel_partition::{Partition, Shard};
use evenkeel_wire::message::{Heat, SplitReason, SplitRequest};
use load_monitor::LoadMonitor;
use meter::Meter;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use table_quotas::TableQuotas;

/// Maximum split requests at a time.
const SPLIT_REQUESTS_MAX: usize = 16;
/// Maximum partitions with hot key tracking.
const TRACKED_PARTITIONS_MAX: usize = 32;
/// Meters processed before yielding the core.
const METERS_PER_YIELD: usize = 64;
const YIELD_PAUSE: Duration = Duration::from_micros(20);

/// A partition with its meter.
type Metered = (PartitionId, Rc<Meter>);

/// The meters of one core.
pub struct Meters<R> {
    runtime: R,
    live: Arc<LiveSettings>,
    /// The cached clock and CPU headroom.
    pub watch: Rc<LoadMonitor<R>>,
    /// Table quotas for native clients.
    pub natives: Rc<TableQuotas>,
    partitions: RefCell<FxHashMap<PartitionId, Rc<Meter>>>,
    /// The active partitions.
    awake: RefCell<Vec<PartitionId>>,
    /// The idle partitions, checked round-robin for removal.
    asleep: RefCell<BTreeSet<PartitionId>>,
    /// The idle partition checked last.
    turn: Cell<PartitionId>,
    /// The partitions with hot key tracking.
    tracked: RefCell<Vec<Metered>>,
    /// The other cores without headroom.
    busy: RefCell<Vec<ShardAddr>>,
    /// The per-partition limit, in units per second.
    cap: Cell<Units>,
    throttles: Cell<bool>,
    refused: [Cell<u64>; Throttled::ALL.len()],
    /// See [`Meters::take_requests`].
    requests: RefCell<FxHashMap<TableId, [RequestTally; 2]>>,
    /// Partitions that have become too large, and where they should be split.
    pub large: RefCell<Vec<SplitRequest>>,
}

/// Capacity reserved for a request. Refunded if the request does not run and is never settled.
pub struct Charge {
    meter: Rc<Meter>,
    access: AccessKind,
    taken: Units,
}

impl Charge {
    /// Counts the request as served.
    #[inline]
    pub fn count(&self, is_native: bool) {
        self.meter.requests.borrow_mut()[usize::from(is_native)].requests[self.access as usize] += 1;
    }

    /// Settles the request's actual cost for this key.
    #[inline]
    pub fn settle(mut self, key: &[u8], units: Units) {
        self.meter.settle(self.access, std::mem::take(&mut self.taken), units, key);
    }

    /// The same for a tenant's vector search.
    pub fn settle_search(self, tenant: u64, key: &[u8], units: Units) {
        self.meter.settle_tenant(tenant, units);
        self.settle(key, units);
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.meter.give_back(self.access, self.taken);
    }
}

impl<R: Runtime> Meters<R> {
    pub fn new(runtime: R, live: Arc<LiveSettings>, rooms: Arc<NodeHeadroom>, core: usize) -> Meters<R> {
        let (partitions, awake, asleep, turn, tracked, busy, refused, large) = Default::default();
        let cap = Cell::new(Units::whole(live.partition_units().into()));
        let throttles = Cell::new(live.throttles());
        let natives = TableQuotas::new(runtime.random());
        let watch = LoadMonitor::new(runtime.clone(), rooms, core);
        Meters {
            runtime,
            live,
            watch,
            natives,
            partitions,
            awake,
            asleep,
            turn,
            tracked,
            busy,
            cap,
            throttles,
            refused,
            requests: RefCell::default(),
            large,
        }
    }

    /// Admits a request with this estimated cost. Only vector searches have a `tenant`.
    ///
    /// # Errors
    /// Why it is throttled.
    pub fn begin<D: Disk>(
        &self,
        partition: &Partition<D, R>,
        access: AccessKind,
        units: Units,
        tenant: Option<u64>,
    ) -> Result<Charge, Throttled> {
        let (meter, now_us) = self.woken(partition);
        let own = self.watch.room();
        let room = self.throttles.get().then_some(match access {
            AccessKind::Read => own,
            AccessKind::Write => own.max(meter.others.get()),
        });
        let is_guaranteed = tenant.is_some_and(|tenant| meter.covers_tenant(tenant, self.cap.get(), now_us));
        let refusal = match meter.take(access, units, room, is_guaranteed, now_us) {
            Verdict::Admit => return Ok(Charge { meter, access, taken: units }),
            Verdict::KeyRange => Throttled::KeyRange,
            Verdict::NoRoom => Throttled::NoRoom,
        };
        self.count(refusal);
        Err(refusal)
    }

    /// Whether a write would pass the check of CPU headroom. Reserves and counts nothing.
    #[inline]
    pub fn has_room<D: Disk>(&self, partition: &Partition<D, R>, units: Units) -> bool {
        if !self.throttles.get() || self.watch.room() == Headroom::Plenty && self.busy.borrow().is_empty() {
            return true;
        }
        let (meter, now_us) = self.woken(partition);
        meter.has_room(units, self.watch.room().max(meter.others.get()), now_us)
    }

    /// Charges a write to this key that cannot be throttled.
    pub fn charge_write<D: Disk>(&self, partition: &Partition<D, R>, key: &[u8], units: Units) {
        let (meter, now_us) = self.woken(partition);
        meter.take(AccessKind::Write, Units::ZERO, None, false, now_us);
        meter.settle(AccessKind::Write, Units::ZERO, units, key);
    }

    /// Wakes a partition's meter and returns it with the current time.
    fn woken<D: Disk>(&self, partition: &Partition<D, R>) -> (Rc<Meter>, u64) {
        let now_us = self.watch.now_us();
        let meter = self.meter(partition, now_us);
        if !meter.is_awake.replace(true) {
            self.wake(partition, &meter, now_us);
        }
        (meter, now_us)
    }

    /// Reserves table quota for a native client.
    ///
    /// # Errors
    /// Why the request is throttled.
    pub fn take_share<D: Disk>(
        &self,
        partition: &Partition<D, R>,
        access: AccessKind,
        units: Units,
    ) -> Result<Share, Throttled> {
        let table = partition.row().table;
        if !self.throttles.get() {
            return Ok(self.natives.follow(table, access));
        }
        let share = self.natives.take((table, &partition.settings()), access, units, &self.watch);
        share.inspect_err(|refusal| self.count(*refusal))
    }

    /// Counts a throttled request.
    pub(crate) fn count(&self, refusal: Throttled) {
        let count = &self.refused[refusal as usize];
        count.set(count.get() + 1);
    }

    /// Counts a native client's throttled request for its table.
    pub fn count_native_throttle<D: Disk>(&self, partition: &Partition<D, R>, access: AccessKind) {
        let (meter, _) = self.woken(partition);
        let [_, native] = &mut *meter.requests.borrow_mut();
        native.requests[access as usize] += 1;
        native.throttled += 1;
    }

    /// Takes each active table's requests up to the last tick: those of routers, then those of native clients.
    pub fn take_requests(&self) -> FxHashMap<TableId, [RequestTally; 2]> {
        self.requests.take()
    }

    fn collect_requests(&self, table: TableId, tallies: [RequestTally; 2]) {
        if tallies == [RequestTally::default(); 2] {
            return;
        }
        for (sum, more) in self.requests.borrow_mut().entry(table).or_default().iter_mut().zip(tallies) {
            sum.requests = [0, 1].map(|access| sum.requests[access] + more.requests[access]);
            sum.throttled += more.throttled;
        }
    }

    /// How many requests were refused for this reason.
    pub fn refused(&self, refusal: Throttled) -> u64 {
        self.refused[refusal as usize].get()
    }

    /// Runs once per second. `busy` lists the other cores without headroom.
    pub async fn tick<D: Disk>(&self, shard: &Shard<D, R>, busy: Vec<ShardAddr>) {
        self.busy.replace(busy);
        self.cap.set(Units::whole(self.live.partition_units().into()));
        self.throttles.set(self.live.throttles());
        let awake = self.awake.take();
        let mut led = Vec::new();
        let mut now_us = self.watch.refresh();
        for (piece, ids) in awake.chunks(METERS_PER_YIELD).enumerate() {
            if piece > 0 {
                self.runtime.sleep(YIELD_PAUSE).await;
                now_us = self.watch.refresh();
            }
            led.extend(ids.iter().filter_map(|&id| self.tick_meter(shard, id, now_us)));
        }
        evaluate_keys(&mut self.tracked.borrow_mut(), led, self.cap.get(), now_us);
        self.check_dropped(shard, now_us);
    }

    /// Ticks an active meter. Returns its hot key tracking weight if the partition is busy enough, and led or
    /// searched here.
    fn tick_meter<D: Disk>(
        &self,
        shard: &Shard<D, R>,
        id: PartitionId,
        now_us: u64,
    ) -> Option<(Units, Metered)> {
        let meter = self.partitions.borrow().get(&id).cloned()?;
        let Some(partition) = shard.serving(id, meter.generation) else {
            self.forget(shard, id, now_us);
            return None;
        };
        meter.tick(&partition.settings(), self.cap.get(), now_us);
        self.collect_requests(partition.row().table, meter.requests.take());
        meter.others.set(self.peer_headroom(&partition));
        if meter.is_quiescent() {
            meter.is_awake.set(false);
            self.asleep.borrow_mut().insert(id);
        } else {
            self.awake.borrow_mut().push(id);
        }
        // Searches go to the nearest replica, so the leader may see none of them.
        if partition.tenure().is_none() && !meter.is_searched() {
            return None;
        }
        Some((meter.weight()?, (id, meter)))
    }

    /// Activates the meter of a new or idle partition.
    fn wake<D: Disk>(&self, partition: &Partition<D, R>, meter: &Meter, now_us: u64) {
        let id = partition.row().id;
        meter.wake(&partition.settings(), self.cap.get(), now_us);
        meter.others.set(self.peer_headroom(partition));
        assert!(self.asleep.borrow_mut().remove(&id), "a meter is either active or idle");
        self.awake.borrow_mut().push(id);
    }

    /// The headroom of the cores with a partition's other members.
    fn peer_headroom<D: Disk>(&self, partition: &Partition<D, R>) -> Headroom {
        let busy = self.busy.borrow();
        let is_busy = |member: &ShardAddr| busy.contains(member);
        let is_any_busy = !busy.is_empty() && partition.redirect().members.addresses.iter().any(is_busy);
        if is_any_busy { Headroom::None } else { Headroom::Plenty }
    }

    /// Checks whether a few of the idle partitions still exist.
    fn check_dropped<D: Disk>(&self, shard: &Shard<D, R>, now_us: u64) {
        let asleep = self.asleep.borrow();
        let behind = asleep.range((Excluded(self.turn.get()), Unbounded));
        let next: Vec<PartitionId> = behind.take(METERS_PER_YIELD).copied().collect();
        drop(asleep);
        let last = next.last().filter(|_| next.len() == METERS_PER_YIELD);
        self.turn.set(last.copied().unwrap_or_default());
        for id in next {
            let generation = self.partitions.borrow().get(&id).map(|meter| meter.generation);
            if generation.is_none_or(|generation| shard.serving(id, generation).is_none()) {
                self.forget(shard, id, now_us);
            }
        }
    }

    /// Drops a removed partition's meter. After a split, the children inherit its load history.
    fn forget<D: Disk>(&self, shard: &Shard<D, R>, id: PartitionId, now_us: u64) {
        for child in shard.children(id).iter() {
            drop(self.meter(child, now_us));
        }
        self.partitions.borrow_mut().remove(&id);
        self.asleep.borrow_mut().remove(&id);
    }

    /// The split requests, most urgent first.
    pub fn split_requests(&self) -> Vec<SplitRequest> {
        let tracked = self.tracked.borrow();
        let hot = tracked.iter().filter_map(|(partition, meter)| {
            let (load, key) = meter.boundary()?;
            let partition = *partition;
            let generation = meter.generation;
            let reason = SplitReason::Traffic;
            Some((load, SplitRequest { partition, generation, key, reason }))
        });
        let mut hot: Vec<(Units, SplitRequest)> = hot.collect();
        hot.sort_indirect_by_key(|(load, _)| Reverse(*load));
        let large = self.large.borrow();
        hot.into_iter()
            .map(|(_, split_request)| split_request)
            .chain(large.iter().cloned())
            .take(SPLIT_REQUESTS_MAX)
            .collect()
    }

    /// A partition's load, and how it is being handled.
    pub fn heat<D: Disk>(&self, partition: &Partition<D, R>) -> Heat {
        self.meter(partition, self.watch.refresh()).heat()
    }

    fn meter<D: Disk>(&self, partition: &Partition<D, R>, now_us: u64) -> Rc<Meter> {
        let row = partition.row();
        if let Some(meter) = self.partitions.borrow().get(&row.id)
            && meter.generation == row.generation
        {
            return Rc::clone(meter);
        }
        let parent = row.parent.and_then(|parent| self.partitions.borrow().get(&parent).cloned());
        let peak = parent.map_or(Units::ZERO, |parent| parent.peak());
        let meter = Rc::new(Meter::new(row, self.cap.get(), peak, now_us));
        meter.tick(&partition.settings(), self.cap.get(), now_us);
        let former = self.partitions.borrow_mut().insert(row.id, Rc::clone(&meter));
        // Each partition is on one of the two lists, whatever becomes of its meter.
        meter.is_awake.set(former.is_some_and(|former| former.is_awake.get()));
        if !meter.is_awake.get() {
            self.asleep.borrow_mut().insert(row.id);
        }
        meter
    }
}

/// Tracks hot keys for the partitions with the highest weights only, since tracking costs memory.
fn evaluate_keys(tracked: &mut Vec<Metered>, mut led: Vec<(Units, Metered)>, cap: Units, now_us: u64) {
    if led.len() > TRACKED_PARTITIONS_MAX {
        led.select_nth_unstable_by_key(TRACKED_PARTITIONS_MAX, |(weight, _)| Reverse(*weight));
        led.truncate(TRACKED_PARTITIONS_MAX);
    }
    let before = std::mem::replace(tracked, led.into_iter().map(|(_, metered)| metered).collect());
    let is_tracked = |id: PartitionId| tracked.iter().any(|(other, _)| *other == id);
    before.iter().filter(|(id, _)| !is_tracked(*id)).for_each(|(_, meter)| meter.forget_keys());
    for (_, meter) in tracked.iter() {
        meter.evaluate_keys(cap, now_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{GENERATION, TestShard, WHOLE, live, split, with_partition};
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::catalogue::{PartitionRow, PartitionSettings};
    use evenkeel_wire::message::Remedy;

    const UNIT: Units = Units::ONE;

    fn meters(runtime: &TestRuntime, throttle: bool) -> Meters<TestRuntime> {
        Meters::new(runtime.clone(), live(throttle, 100), Arc::new(NodeHeadroom::new(1)), 0)
    }

    /// Sends single writes until one is throttled. Returns their count and the reason.
    fn flood(meters: &Meters<TestRuntime>, shard: &TestShard, id: PartitionId) -> (u64, Option<Throttled>) {
        let partitions = shard.partitions();
        let partition = partitions.iter().find(|partition| partition.row().id == id).unwrap();
        for count in 0..1000 {
            match meters.begin(partition, AccessKind::Write, UNIT, None) {
                Ok(charge) => charge.settle(b"key", UNIT),
                Err(refusal) => return (count, Some(refusal)),
            }
        }
        (1000, None)
    }

    #[test]
    fn a_partition_is_capped_unless_throttling_is_off() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let counted = meters(&runtime, false);
        assert_eq!(flood(&counted, &shard, WHOLE), (1000, None));
        let meters = meters(&runtime, true);
        assert_eq!(flood(&meters, &shard, WHOLE), (100, Some(Throttled::KeyRange)));
        assert_eq!(flood(&meters, &shard, WHOLE).0, 0);
        runtime.pass(&disk, Duration::from_millis(500));
        meters.watch.refresh();
        assert_eq!(flood(&meters, &shard, WHOLE).0, 50);
        assert_eq!((meters.refused(Throttled::KeyRange), meters.refused(Throttled::NoRoom)), (3, 0));
    }

    #[test]
    fn an_unexecuted_request_is_refunded() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let meters = meters(&runtime, true);
        let whole = shard.serving(WHOLE, GENERATION).unwrap();
        for _ in 0..10 {
            drop(meters.begin(&whole, AccessKind::Write, Units::whole(60), None).unwrap());
        }
        meters.begin(&whole, AccessKind::Write, UNIT, None).unwrap().settle(b"key", Units::whole(40));
        assert_eq!(flood(&meters, &shard, WHOLE).0, 60);
    }

    #[test]
    fn a_split_is_requested_where_it_bisects_the_load() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let meters = meters(&runtime, true);
        let parent = shard.serving(WHOLE, GENERATION).unwrap();
        let large = SplitRequest {
            partition: PartitionId(70),
            generation: GENERATION,
            key: vec![1],
            reason: SplitReason::Size,
        };
        meters.large.replace(vec![large.clone(); SPLIT_REQUESTS_MAX]);
        for _ in 0..30 {
            for write in 0..90 {
                meters
                    .begin(&parent, AccessKind::Write, UNIT, None)
                    .unwrap()
                    .settle(&[10 + write % 10], UNIT);
            }
            runtime.pass(&disk, Duration::from_secs(1));
            runtime.block_on(&disk, meters.tick(&shard, Vec::new()));
        }
        let split_requests = meters.split_requests();
        assert_eq!((split_requests.len(), &split_requests[1]), (SPLIT_REQUESTS_MAX, &large));
        assert_eq!((split_requests[0].partition, split_requests[0].reason), (WHOLE, SplitReason::Traffic));
        assert!((13..=17).contains(&split_requests[0].key[0]), "{split_requests:?}");
        let heat = meters.heat(&parent);
        assert_eq!((heat.remedy, heat.keys.len(), heat.refused_permille), (Remedy::Split, 10, 0));
        assert!((85.0..95.0).contains(&heat.used.writes.as_f64()), "{heat:?}");
    }

    #[test]
    fn a_busy_tenant_is_throttled_and_quiet_ones_lose_no_search() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let meters = meters(&runtime, true);
        let whole = shard.serving(WHOLE, GENERATION).unwrap();
        // The limit is 50 searches per second.
        let search = |tenant: u64, concurrency: usize| {
            let begin = |_| meters.begin(&whole, AccessKind::Read, UNIT, Some(tenant)).ok();
            let admitted: Vec<Charge> = (0..concurrency).filter_map(begin).collect();
            let count = admitted.len();
            for charge in admitted {
                charge.settle_search(tenant, &tenant.to_be_bytes(), Units::whole(6));
            }
            count
        };
        let mut busy = 0;
        for tenth in 0..600 {
            busy += search(0, 100);
            assert_eq!(search(1 + tenth % 5, 1), 1, "after {tenth} tenths of a second");
            runtime.pass(&disk, Duration::from_millis(100));
            meters.watch.refresh();
            if tenth % 10 == 9 {
                runtime.block_on(&disk, meters.tick(&shard, Vec::new()));
            }
        }
        assert!((2300..2600).contains(&busy), "it gets the other 40 per second: {busy}");
    }

    #[test]
    fn hot_keys_are_tracked_for_the_busiest_partitions() {
        let row = PartitionRow::catalogue(Vec::new());
        let count = TRACKED_PARTITIONS_MAX as u64 + 5;
        let metered = |id| (PartitionId(id), Rc::new(Meter::new(&row, UNIT, Units::ZERO, 0)));
        let meters: Vec<Metered> = (0..count).map(metered).collect();
        let mut kept: Vec<Metered> = Vec::new();
        let mut tracked = |second: u64, load: &dyn Fn(u64) -> u64| -> Vec<u64> {
            for (id, meter) in &meters {
                meter.settle(AccessKind::Write, Units::ZERO, Units::whole(load(id.0)), b"key");
                meter.tick(&PartitionSettings::default(), UNIT, second * 5_000_000);
            }
            let led = meters.iter().filter_map(|one| Some((one.1.weight()?, one.clone()))).collect();
            evaluate_keys(&mut kept, led, UNIT, second * 5_000_000);
            // Only tracked partitions record this key.
            for (_, meter) in meters.iter() {
                meter.settle(AccessKind::Write, Units::ZERO, UNIT, b"key");
            }
            let is_tracked = |(_, meter): &&Metered| !meter.heat().keys.is_empty();
            meters.iter().filter(is_tracked).map(|(id, _)| id.0).collect()
        };
        assert_eq!(tracked(1, &|at| 1000 + 10 * at), (5..count).collect::<Vec<_>>());
        assert_eq!(
            tracked(2, &|at| 1500 - 10 * at),
            (5..count).collect::<Vec<_>>(),
            "they do not take turns"
        );
        let expected: Vec<u64> = [0].into_iter().chain(6..count).collect();
        assert_eq!(tracked(3, &|at| if at == 0 { 9000 } else { 1000 + 10 * at }), expected);
    }

    #[test]
    fn children_inherit_the_peak_of_their_parent() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let meters = meters(&runtime, true);
        for _ in 0..12 {
            flood(&meters, &shard, WHOLE);
            runtime.pass(&disk, Duration::from_secs(1));
            runtime.block_on(&disk, meters.tick(&shard, Vec::new()));
        }
        let peak = |id: PartitionId| meters.partitions.borrow().get(&id).map(|meter| meter.peak());
        let before = peak(WHOLE).unwrap();
        assert!(before > Units::whole(90), "{before:?}");
        split(&runtime, &disk, &shard);
        runtime.block_on(&disk, meters.tick(&shard, Vec::new()));
        assert_eq!([WHOLE, PartitionId(8), PartitionId(9)].map(peak), [None, Some(before), Some(before)]);
    }

    #[test]
    fn an_idle_meter_sleeps_and_keeps_its_state() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let meters = meters(&runtime, true);
        let whole = shard.serving(WHOLE, GENERATION).unwrap();
        let pass = |seconds: u64| {
            for _ in 0..seconds {
                runtime.pass(&disk, Duration::from_secs(1));
                runtime.block_on(&disk, meters.tick(&shard, Vec::new()));
            }
            (meters.awake.borrow().len(), meters.asleep.borrow().len())
        };
        for _ in 0..20 {
            flood(&meters, &shard, WHOLE);
            assert_eq!(pass(1), (1, 0));
        }
        let peak = meters.meter(&whole, 0).peak();
        assert!(peak > Units::whole(90), "{peak:?}");
        assert_eq!((pass(20), pass(100)), ((1, 0), (0, 1)));
        assert_eq!(meters.heat(&whole).used.writes, Units::ZERO);

        runtime.pass(&disk, Duration::from_secs(1000));
        assert_eq!(flood(&meters, &shard, WHOLE), (100, Some(Throttled::KeyRange)), "a second of its cap");
        assert_eq!(pass(1), (1, 0));
        let used = meters.heat(&whole).used.writes.as_f64();
        assert!((15.0..25.0).contains(&used), "the rest before does not count: {used}");
        assert_eq!(meters.meter(&whole, 0).peak(), peak);

        assert_eq!(pass(120), (0, 1));
        runtime.block_on(&disk, shard.drop_partition(WHOLE, GENERATION, None)).unwrap();
        assert_eq!((pass(1), meters.partitions.borrow().len()), ((0, 0), 0));
    }
}
