//! The simulated core of the control plane: virtual time, and a catalogue replica in memory that always leads.

use crate::agent::reconfiguration::ReconfigureError;
use crate::commands::Command;
use crate::host::{AppliedWrite, BoxFuture, CatalogueReplica, Fallible, LocalShard};
use crate::members::MemberState;
use evenkeel_host::memory::TestRuntime;
use evenkeel_host::{Runtime, Urgency};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Attributes, Generation, NodeId, PartitionId, Slot, encode_item};
use evenkeel_partition::{
    Change, CreateError, Health, Membership, Page, RangeRequest, ReadError, Redirect, WriteOptions,
};
use evenkeel_paxos::Member;
use evenkeel_wire::message::{AskFeed, FeedState, RenewDuties, RenewSettings, SplitPartition, SplitResponse};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::rc::Rc;
use std::time::Duration;

/// The time to commit a catalogue write across zones.
const WRITE_LATENCY: Duration = Duration::from_millis(2);
const PAGE_ROWS: usize = 1000;

type Bytes = Rc<[u8]>;

/// Virtual time, in which computing is instantaneous unless `work_time` is set.
#[derive(Clone)]
pub(crate) struct Clock {
    pub executor: TestRuntime,
    /// The time between any two chances to yield.
    pub work_time: Rc<Cell<Duration>>,
}

impl Clock {
    pub fn new() -> Clock {
        Clock { executor: TestRuntime::new(1), work_time: Rc::default() }
    }

    pub fn run_until(&self, until_ns: u64) {
        self.executor.run_ready();
        while self.executor.next_timer_ns().is_some_and(|at_ns| at_ns <= until_ns) {
            self.executor.next_timer();
            self.executor.run_ready();
        }
        self.executor.advance_to(until_ns);
    }
}

impl Runtime for Clock {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.executor.spawn(task);
    }

    fn is_slice_over(&self) -> bool {
        !self.work_time.get().is_zero()
    }

    fn yield_to_requests(&self, _: Urgency) -> impl Future<Output = ()> {
        self.sleep(self.work_time.get())
    }

    fn now_ns(&self) -> u64 {
        self.executor.now_ns()
    }

    fn wall_ns(&self) -> u64 {
        self.executor.wall_ns()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        self.executor.sleep(duration)
    }

    fn random(&self) -> u64 {
        self.executor.random()
    }
}

/// A shard with no replica but the catalogue's.
pub(crate) struct Host {
    clock: Clock,
    own: PartitionRow,
    pub rows: RefCell<BTreeMap<Bytes, Bytes>>,
    applied: Cell<u64>,
    pub writes: RefCell<Option<Vec<AppliedWrite>>>,
    writes_max: Cell<usize>,
    pub health: Rc<Health>,
}

impl Host {
    pub fn new(clock: Clock, own: PartitionRow) -> Host {
        let (rows, applied, writes, writes_max) = Default::default();
        Host { health: Health::new(clock.clone()), clock, own, rows, applied, writes, writes_max }
    }

    pub fn preload(&self, key: &[u8], row: &Attributes) {
        self.apply(key, Some(&encode_item(row)));
    }

    fn apply(&self, key: &[u8], row: Option<&[u8]>) {
        let key = Bytes::from(key);
        let row = row.map(Bytes::from);
        match row.clone() {
            Some(row) => self.rows.borrow_mut().insert(key.clone(), row),
            None => self.rows.borrow_mut().remove(&key),
        };
        self.applied.update(|slot| slot + 1);
        self.writes.borrow_mut().take_if(|writes| {
            writes.push((key, row));
            writes.len() > self.writes_max.get()
        });
    }
}

impl CatalogueReplica for Host {
    fn row(&self) -> &PartitionRow {
        &self.own
    }

    fn tenure(&self) -> Option<u64> {
        Some(1)
    }

    fn redirect(&self) -> Redirect {
        Redirect { leader: None, members: Membership::first(&self.own.replicas) }
    }

    fn applied(&self) -> Slot {
        Slot(self.applied.get())
    }

    fn watch_writes(&self, most: usize) {
        self.writes.replace(Some(Vec::new()));
        self.writes_max.set(most);
    }

    fn take_writes(&self) -> Option<Vec<AppliedWrite>> {
        self.writes.borrow_mut().as_mut().map(std::mem::take)
    }

    fn confirm_lease(&self) -> Fallible<'_, (), ReadError> {
        Box::pin(ready(Ok(())))
    }

    fn until_leading(&self, leads: bool) -> BoxFuture<'_, bool> {
        if leads { Box::pin(ready(true)) } else { Box::pin(pending()) }
    }

    fn get<'a>(&'a self, key: &'a [u8]) -> Fallible<'a, Option<Bytes>, ReadError> {
        Box::pin(ready(Ok(self.rows.borrow().get(key).cloned())))
    }

    fn range<'a>(&'a self, request: RangeRequest<'a>) -> Fallible<'a, Page, ReadError> {
        let rows = self.rows.borrow();
        let range =
            rows.range::<[u8], _>((Included(request.lower), request.upper.map_or(Unbounded, Excluded)));
        let items: Vec<_> = range.take(PAGE_ROWS).map(|(key, row)| (key.clone(), row.clone())).collect();
        let applied = self.applied();
        let scanned = items.len();
        let last = items.last().map(|(key, _)| key.clone());
        Box::pin(ready(Ok(Page {
            applied,
            items,
            more: scanned == PAGE_ROWS,
            scanned,
            scanned_bytes: 0,
            last,
        })))
    }

    fn write<'a>(&'a self, key: &'a [u8], change: Change<'a>, _: WriteOptions<'a>) -> Fallible<'a, ()> {
        let row = if let Change::Put(row) = change { Some(row.to_vec()) } else { None };
        Box::pin(async move { self.write_pipelined(&[(key.to_vec(), row)], 1, Box::new(|| ())).await })
    }

    fn write_pipelined<'a>(
        &'a self,
        changes: &'a [(Vec<u8>, Option<Vec<u8>>)],
        _: u64,
        on_proposed: Box<dyn FnOnce() + 'a>,
    ) -> Fallible<'a, ()> {
        Box::pin(async move {
            self.clock.sleep(WRITE_LATENCY).await;
            for (key, row) in changes {
                self.apply(key, row.as_deref());
            }
            on_proposed();
            Ok(())
        })
    }
}

impl LocalShard for Host {
    fn health(&self) -> &Rc<Health> {
        &self.health
    }

    fn wall_ns(&self) -> u64 {
        self.clock.wall_ns()
    }

    fn is_silent(&self, _: NodeId) -> bool {
        false
    }

    fn log_version(&self) -> u16 {
        u16::MAX
    }

    fn may_lack_replicas(&self) -> bool {
        false
    }

    fn member_state(&self, _: PartitionId, _: Generation) -> BoxFuture<'_, Option<MemberState>> {
        Box::pin(ready(None))
    }

    fn feed_state<'a>(&'a self, _: &'a AskFeed) -> Fallible<'a, FeedState, ReadError> {
        no_replica()
    }

    fn create_member<'a>(&'a self, _: PartitionId, _: &'a [u8], _: Member) -> Fallible<'a, (), CreateError> {
        no_replica()
    }

    fn drop_partition(&self, _: PartitionId, _: Generation) -> Fallible<'_, (), CreateError> {
        no_replica()
    }

    fn renew_settings<'a>(&'a self, _: &'a RenewSettings) -> Fallible<'a, ()> {
        no_replica()
    }

    fn renew_features<'a>(&'a self, _: &'a RenewDuties<'a>) -> Fallible<'a, ()> {
        no_replica()
    }

    fn split_partition<'a>(&'a self, _: &'a SplitPartition) -> Fallible<'a, SplitResponse, ReconfigureError> {
        no_replica()
    }

    fn reconfigure(&self, _: &Command) -> Result<(), ReconfigureError> {
        no_replica()
    }
}

fn no_replica() -> ! {
    unreachable!("no group has a member at the simulated control plane's address")
}
