//! The one queue in which clients' writes wait for the [gate](Partition::admit).
//!
//! Tables take turns. Each partition and class has a lane of its own, because a shortage of one must not block the others.
//! Only the first write of a lane is checked when a shortage may have ended. Writes go in the order of their arrival. Waits
//! for a link can be long, so there they go by deadline, or a retry with little time left would fail.
//!
//! A waiting write holds its [permit](crate::budget), which bounds the queue.

use crate::admission::Admission;
use crate::item_request::leader_timeout;
use crate::limits::TASK_BYTES;
use crate::mutants::WRITES_NOT_PACED;
use evenkeel_host::runtime::yield_now;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Shortage, TableId, Units};
use evenkeel_partition::{self as partition, Partition, Wait, WriteClass, WriteDemand, WriteError};
use evenkeel_wire::FrameHeader;
use partition::Admission as Decision;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The longest wait, within half of the request's timeout.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The same for a prepare, whose transaction may hold locks elsewhere.
const PREPARE_WAIT_MAX: Duration = Duration::from_millis(500);
/// Timeouts outside this range are ordered as its end, the routers' default. A longer one would starve. Preferring a
/// shorter one would spend an overloaded link on the writes that are most likely to time out.
const ORDERED_TIMEOUTS_US: Range<u64> = 2_000_000..5_000_000;
/// A table's allowance of light writes: 1 MB per second, or 200 small writes, in bursts of 100 ms.
const ALLOWANCE_NS_PER_BYTE: u64 = 1_000;
const ALLOWANCE_BURST_NS: u64 = 100_000_000;
/// Writes are released in batches of this size, which share a WAL frame and a message.
const BATCH_BYTES: u64 = 16 * 1024;
/// A link sees a batch only at the end of the event loop turn, so the lanes that wait for links then pause.
const LINK_PAUSE_NS: u64 = 200_000;
/// A lane pauses this long after the engine has rejected one of its writes, since the gate would let that go again at once.
const REJECTED_PAUSE_NS: u64 = 2_000_000;

/// A client's write on its way through the gate.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    demand: WriteDemand,
    /// Its least cost.
    units: Units,
    timeout_us: u64,
    /// Its place, once it has waited. It keeps that if it has to wait again.
    place: Option<Place>,
}

/// A deadline, and a number that makes it unique.
type Place = (u64, u64);
type LaneId = (TableId, PartitionId, WriteClass);

struct Waiter<D: Disk, R: Runtime> {
    partition: Rc<Partition<D, R>>,
    ticket: Ticket,
    release: oneshot::Sender<()>,
}

struct Lane<D: Disk, R: Runtime> {
    /// Never empty.
    waiting: BTreeMap<Place, Waiter<D, R>>,
    /// What last stopped its first write.
    shortage: Shortage,
    paused_until_ns: u64,
}

/// The waiting writes of one shard.
pub struct WriteQueue<D: Disk, R: Runtime> {
    lanes: RefCell<BTreeMap<LaneId, Lane<D, R>>>,
    /// When each table's allowance is full again.
    refilled_ns: RefCell<FxHashMap<TableId, u64>>,
    /// The table that has had the last turn.
    served: Cell<TableId>,
    places: Cell<u64>,
    is_releasing: Cell<bool>,
    /// The writes that have waited, in the order of [`Shortage::ALL`].
    pub delayed: [Cell<u64>; Shortage::ALL.len()],
}

impl<D: Disk, R: Runtime> WriteQueue<D, R> {
    pub(crate) fn new() -> Self {
        WriteQueue {
            lanes: RefCell::default(),
            refilled_ns: RefCell::default(),
            served: Cell::new(TableId::CATALOGUE),
            places: Cell::default(),
            is_releasing: Cell::default(),
            delayed: Default::default(),
        }
    }

    /// What some writes to a partition are waiting for.
    pub(crate) fn shortage_of(&self, table: TableId, partition: PartitionId) -> Option<Shortage> {
        let all_classes = (table, partition, WriteClass::Exempt)..=(table, partition, WriteClass::Heavy);
        self.lanes.borrow().range(all_classes).next_back().map(|(_, lane)| lane.shortage)
    }

    /// Forgets idle tables.
    pub(crate) fn tick(&self, now_ns: u64) {
        self.refilled_ns.borrow_mut().retain(|_, refilled_ns| *refilled_ns > now_ns);
    }

    fn take_allowance(&self, table: TableId, bytes: u64, now_ns: u64) -> bool {
        let mut tables = self.refilled_ns.borrow_mut();
        let refilled_ns = tables.entry(table).or_default();
        let later_ns = now_ns.max(*refilled_ns) + (bytes + TASK_BYTES as u64) * ALLOWANCE_NS_PER_BYTE;
        let is_covered = later_ns <= now_ns + ALLOWANCE_BURST_NS;
        if is_covered {
            *refilled_ns = later_ns;
        }
        is_covered
    }

    /// Gives a write its place. `None` if it has a short timeout, and the writes before it have waited longer than that for
    /// a link. Its retries would each wait for half of their time, until one had too little left to get its response.
    fn place(&self, id: LaneId, ticket: &Ticket, shortage: Shortage) -> Option<Place> {
        let is_ordered = shortage == Shortage::Link && ORDERED_TIMEOUTS_US.contains(&ticket.timeout_us);
        let timeout_us = if is_ordered { ticket.timeout_us } else { ORDERED_TIMEOUTS_US.end };
        let deadline_ns = ticket.demand.arrived_ns + 1000 * timeout_us;
        let lanes = self.lanes.borrow();
        let first_ns = lanes.get(&id).map_or(deadline_ns, |lane| lane.first().0.0);
        let hopeless_us = 1..ORDERED_TIMEOUTS_US.start.min(deadline_ns.saturating_sub(first_ns) / 1000);
        if shortage == Shortage::Link && hopeless_us.contains(&ticket.timeout_us) {
            return None;
        }
        Some((deadline_ns, self.places.replace(self.places.get() + 1)))
    }

    fn remove(&self, id: LaneId, place: Place) -> Option<Waiter<D, R>> {
        let mut lanes = self.lanes.borrow_mut();
        let waiting = &mut lanes.get_mut(&id)?.waiting;
        let waiter = waiting.remove(&place);
        if waiting.is_empty() {
            lanes.remove(&id);
        }
        waiter
    }
}

impl<D: Disk, R: Runtime> Lane<D, R> {
    fn first(&self) -> (&Place, &Waiter<D, R>) {
        self.waiting.first_key_value().expect("an empty lane is removed")
    }
}

fn lane_id<D: Disk, R: Runtime>(partition: &Partition<D, R>, ticket: &Ticket) -> LaneId {
    (partition.row().table, partition.row().id, ticket.demand.class)
}

impl<D: Disk, R: Runtime> Admission<D, R> {
    /// The ticket of a write. Its wait for memory counts towards its deadline.
    #[inline]
    pub(crate) fn ticket(
        &self,
        class: WriteClass,
        header: &FrameHeader,
        units: Units,
        arrived_ns: u64,
    ) -> Ticket {
        let wait_max = if class == WriteClass::Prepare { PREPARE_WAIT_MAX } else { WAIT_MAX };
        let max_wait = leader_timeout(header).min(wait_max);
        let mut demand = WriteDemand::new(class, header.body_bytes.into(), arrived_ns, max_wait);
        if self.context.runtime.mutant_enabled(WRITES_NOT_PACED) {
            demand = WriteDemand::new(WriteClass::Exempt, 0, arrived_ns, Duration::ZERO);
        }
        Ticket { demand, units, timeout_us: header.timeout_us, place: None }
    }

    /// Whether a new write may be proposed at once. Has no effect.
    #[inline]
    pub(crate) fn is_open(&self, partition: &Partition<D, R>, ticket: &Ticket, now_ns: u64) -> bool {
        matches!(self.decide_new(partition, ticket, now_ns), Decision::Go)
    }

    /// A new write does not overtake those that wait.
    #[inline]
    fn decide_new(&self, partition: &Partition<D, R>, ticket: &Ticket, now_ns: u64) -> Decision {
        let lane = self.writes.lanes.borrow().get(&lane_id(partition, ticket)).map(|lane| lane.shortage);
        lane.map_or_else(|| self.decide(partition, ticket, now_ns), Decision::Wait)
    }

    /// The gate's decision, and that of the core's meters.
    #[inline]
    fn decide(&self, partition: &Partition<D, R>, ticket: &Ticket, now_ns: u64) -> Decision {
        let decision = partition.admit(&ticket.demand, now_ns);
        let needs_room = ticket.demand.room(now_ns).is_some() && partition.tenure().is_some();
        if matches!(decision, Decision::Go) && needs_room && !self.meters.has_room(partition, ticket.units) {
            self.context.shard.recheck_gate_at(self.meters.watch.next_sample_ns());
            return Decision::Wait(Shortage::Cpu);
        }
        decision
    }

    /// Waits until a new write may be proposed.
    ///
    /// # Errors
    /// The gate's rejection, or the shortage that remains at the write's deadline.
    pub(crate) async fn pass_gate(
        self: &Rc<Self>,
        partition: &Rc<Partition<D, R>>,
        ticket: &mut Ticket,
    ) -> Result<(), WriteError> {
        let now_ns = self.context.runtime.now_ns();
        let mut decision = self.decide_new(partition, ticket, now_ns);
        if matches!(decision, Decision::Wait(_))
            && ticket.demand.class != WriteClass::Exempt
            && self.writes.take_allowance(partition.row().table, ticket.demand.bytes, now_ns)
        {
            ticket.demand.class = WriteClass::Light;
            decision = self.decide_new(partition, ticket, now_ns);
        }
        match decision {
            Decision::Go => Ok(()),
            Decision::Reject(error) => Err(error),
            // Boxed, because few writes wait.
            Decision::Wait(shortage) => Box::pin(self.wait(partition, ticket, shortage, 0)).await,
        }
    }

    /// Lets a write that was rejected after the gate wait again, if that can help.
    ///
    /// # Errors
    /// As [`Self::pass_gate`], or that rejection.
    pub(crate) async fn pass_gate_again(
        self: &Rc<Self>,
        partition: &Rc<Partition<D, R>>,
        ticket: &mut Ticket,
        rejection: WriteError,
    ) -> Result<(), WriteError> {
        let resume_ns = self.context.runtime.now_ns() + REJECTED_PAUSE_NS;
        match partition.shortage_of(&rejection) {
            Some(shortage) if resume_ns < ticket.demand.deadline_ns => {
                self.wait(partition, ticket, shortage, resume_ns).await
            }
            _ => Err(rejection),
        }
    }

    async fn wait(
        self: &Rc<Self>,
        partition: &Rc<Partition<D, R>>,
        ticket: &mut Ticket,
        mut shortage: Shortage,
        resume_ns: u64,
    ) -> Result<(), WriteError> {
        let queue = &self.writes;
        let runtime = &self.context.runtime;
        let id = lane_id(partition, ticket);
        if ticket.place.is_none() {
            queue.delayed[shortage as usize].update(|count| count + 1);
            ticket.place = queue.place(id, ticket, shortage);
        }
        let place = ticket.place.ok_or(WriteError::Shortage(shortage))?;
        let _leave = scopeguard::guard((), |()| drop(queue.remove(id, place)));
        while let Some(left_ns @ 1..) = ticket.demand.deadline_ns.checked_sub(runtime.now_ns()) {
            let (release, released) = oneshot::channel();
            let waiter = Waiter { partition: Rc::clone(partition), ticket: *ticket, release };
            self.enqueue(place, waiter, shortage, resume_ns);
            let released = self.context.shard.waits().during(Wait::Gate(shortage), released);
            runtime.within(Duration::from_nanos(left_ns), released).await;
            // The writes that were released before this one may have taken the room.
            match self.decide(partition, ticket, runtime.now_ns()) {
                Decision::Go => return Ok(()),
                Decision::Reject(error) => return Err(error),
                Decision::Wait(remaining) => shortage = remaining,
            }
        }
        Err(WriteError::Shortage(shortage))
    }

    fn enqueue(self: &Rc<Self>, place: Place, waiter: Waiter<D, R>, shortage: Shortage, resume_ns: u64) {
        let id = lane_id(&waiter.partition, &waiter.ticket);
        let mut lanes = self.writes.lanes.borrow_mut();
        let lane = lanes.entry(id).or_insert(Lane { waiting: BTreeMap::new(), shortage, paused_until_ns: 0 });
        lane.waiting.insert(place, waiter);
        lane.paused_until_ns = lane.paused_until_ns.max(resume_ns);
        drop(lanes);
        if resume_ns > 0 {
            self.context.shard.recheck_gate_at(resume_ns);
        }
        if !self.writes.is_releasing.replace(true) {
            self.context.runtime.spawn(Rc::clone(self).release_all());
        }
    }

    /// The task that releases writes while any wait.
    async fn release_all(self: Rc<Self>) {
        let is_empty = || self.writes.lanes.borrow().is_empty();
        while !is_empty() {
            self.context.shard.until_gate(|| self.release_batch() || is_empty()).await;
            yield_now().await;
        }
        self.writes.is_releasing.set(false);
    }

    /// Returns whether it has released any write.
    fn release_batch(&self) -> bool {
        let now_ns = self.context.runtime.now_ns();
        let mut bytes = 0;
        let mut uses_links = false;
        while bytes < BATCH_BYTES {
            let Some((id, place, shortage)) = self.next_to_go(now_ns) else { return bytes > 0 };
            let waiter = self.writes.remove(id, place).expect("it was the first of its lane");
            self.writes.served.set(id.0);
            bytes += waiter.ticket.demand.bytes.max(1);
            uses_links |= shortage == Shortage::Link;
            // A waiter that is dropped leaves its lane first.
            let _ = waiter.release.send(());
        }
        if uses_links {
            let mut lanes = self.writes.lanes.borrow_mut();
            let for_links = lanes.values_mut().filter(|lane| lane.shortage == Shortage::Link);
            for lane in for_links {
                lane.paused_until_ns = lane.paused_until_ns.max(now_ns + LINK_PAUSE_NS);
            }
        }
        true
    }

    /// The first write in turn that need not wait any more, and what it has waited for.
    fn next_to_go(&self, now_ns: u64) -> Option<(LaneId, Place, Shortage)> {
        let served = self.writes.served.get();
        let mut lanes = self.writes.lanes.borrow_mut();
        let mut in_turn: Vec<_> = lanes.iter_mut().collect();
        in_turn.sort_unstable_by_key(|((table, ..), lane)| (*table <= served, *table, *lane.first().0));
        for (id, lane) in in_turn {
            if now_ns < lane.paused_until_ns {
                self.context.shard.recheck_gate_at(lane.paused_until_ns);
                continue;
            }
            let (&place, waiter) = lane.first();
            match self.decide(&waiter.partition, &waiter.ticket, now_ns) {
                Decision::Wait(shortage) => lane.shortage = shortage,
                Decision::Go | Decision::Reject(_) => return Some((*id, place, lane.shortage)),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn a_loud_table_leaves_the_allowance_of_others() {
        let queue = WriteQueue::<MemoryDisk, TestRuntime>::new();
        let loud = TableId(1);
        let quiet = TableId(2);
        assert_eq!((0..100).filter(|_| queue.take_allowance(loud, 900, 0)).count(), 20);
        assert!(queue.take_allowance(quiet, 900, 0));
        queue.tick(ALLOWANCE_BURST_NS);
        assert!(queue.refilled_ns.borrow().is_empty());
    }
}
