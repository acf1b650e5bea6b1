//! Retains slow requests, so that they can be explained afterwards.
//!
//! A stall makes thousands of requests slow at once, and storing them all would add load at the worst time. A client
//! therefore collects them briefly, and sends only the slowest to the nodes, which keep them with the traces.

use super::slow_record::SlowRecord;
use crate::client::{Client, Inner, random};
use evenkeel_caller::{Stage, StageTimes, Target, TimedCall, lock};
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::{PartitionId, TableId};
use evenkeel_wire::message::TracePart;
use std::cell::RefCell;
use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Requests that take this long are retained. A router has its own setting.
pub const SLOW_REQUEST_DEFAULT: Duration = Duration::from_millis(100);
/// How long slow requests are collected, and how many of them are stored.
const COLLECT_TIME: Duration = Duration::from_millis(250);
const COLLECTED_MAX: usize = 10;
/// Shorter parts of a request are not worth the copy of their table's name.
const NAMED_MIN: Duration = Duration::from_millis(5);

tokio::task_local! {
    static CURRENT: RefCell<RequestTimes>;
}

/// The stage times of a request that may consist of many operations.
#[derive(Default)]
pub struct RequestTimes {
    /// The parts that have ended before the latest began.
    earlier: StageTimes,
    /// The longest of the latest parts that overlap, and when it ended.
    latest: Option<(StageTimes, Instant)>,
    slowest: Option<Box<Part>>,
}

/// The request to one partition.
struct Part {
    took: Duration,
    table: String,
    table_id: TableId,
    partition: PartitionId,
    leader: Target,
}

impl Part {
    fn of(call: &TimedCall<'_, Instant>) -> Option<Part> {
        let table = call.table?;
        let route = call.route?;
        let took = call.times.total();
        let leader = route.replicas.first().clone();
        Some(Part { took, table: table.name.clone(), table_id: table.id, partition: route.partition, leader })
    }

    /// Whether it went to the ledger or the catalogue, which serve requests to all tables.
    fn is_internal(&self) -> bool {
        self.table_id == TableId::CATALOGUE || self.table == LEDGER
    }
}

/// Awaits a turn in one of a router's queues. The request that is being collected counts it as [`Stage::RouterQueue`].
pub async fn in_router_queue<F: Future>(turn: F) -> F::Output {
    let began = Instant::now();
    let output = turn.await;
    let ended = Instant::now();
    let mut waited = StageTimes::default();
    waited.add(Stage::RouterQueue, ended - began);
    // An embedded router collects no times.
    let _ = CURRENT.try_with(|times| times.borrow_mut().add_times(waited, ended));
    output
}

impl RequestTimes {
    /// Runs a future, and collects the times of the operations that it awaits. They are not retained one by one.
    pub async fn collect<F: Future + Unpin>(future: F) -> (F::Output, RequestTimes) {
        let mut scoped = std::pin::pin!(CURRENT.scope(RefCell::default(), future));
        let output = scoped.as_mut().await;
        (output, scoped.take_value().unwrap_or_default().into_inner())
    }

    fn add_times(&mut self, times: StageTimes, ended: Instant) {
        let took = times.total();
        match self.latest {
            // Concurrent parts would add up to more than the request took.
            Some((latest, until)) if ended < until + took && took < latest.total() => {}
            Some((_, until)) if ended < until + took => self.latest = Some((times, ended)),
            _ => {
                self.earlier = self.sum();
                self.latest = Some((times, ended));
            }
        }
    }

    fn add(&mut self, call: &TimedCall<'_, Instant>) {
        self.add_times(call.times, call.ended);
        let took = call.times.total();
        if took >= self.slowest.as_ref().map_or(NAMED_MIN, |part| part.took)
            && let Some(part) = Part::of(call)
        {
            self.slowest = Some(Box::new(part));
        }
    }

    fn sum(&self) -> StageTimes {
        let mut sum = self.earlier;
        self.latest.iter().flat_map(|(times, _)| times.iter()).for_each(|(stage, time)| sum.add(stage, time));
        sum.shortage = self.latest.and_then(|(times, _)| times.shortage).or(sum.shortage);
        sum
    }

    /// The stages of a request that has ended after `took`.
    fn stages(&self, took: Duration) -> StageTimes {
        let mut stages = self.sum();
        stages.fill(Stage::Other, took);
        stages
    }
}

/// A slow request that is not stored yet.
struct Pending {
    id: String,
    place: String,
    began_us: u64,
    record: SlowRecord,
    leader: Option<Target>,
}

/// The slow requests that a client has collected.
#[derive(Default)]
pub(crate) struct SlowRequests {
    pending: Mutex<Vec<Pending>>,
    added: Notify,
}

impl SlowRequests {
    /// Adds the request that `make` describes, if it is among the slowest.
    fn add(&self, took: Duration, make: impl FnOnce() -> Pending) {
        let mut pending = lock(&self.pending);
        let rank = pending.partition_point(|slower| slower.record.times.total() >= took);
        if rank < COLLECTED_MAX {
            pending.truncate(COLLECTED_MAX - 1);
            pending.insert(rank, make());
            self.added.notify_one();
        }
    }
}

impl Pending {
    fn new(id: String, place: String, mut record: SlowRecord, part: Option<Part>) -> Pending {
        let began = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(record.times.total());
        let leader = part.map(|part| {
            // An operator looks for the application's table. The partition and leader still show where the time went.
            if record.table.is_none() || !part.is_internal() {
                record.table = Some(part.table);
            }
            record.partition = Some(part.partition);
            record.leader = Some(part.leader.place.node);
            part.leader
        });
        Pending { id, place, began_us: began.as_micros() as u64, record, leader }
    }
}

#[doc(hidden)]
impl Client {
    /// Retains a request that has just ended after `took`. What `times` does not explain counts as [`Stage::Other`].
    /// Unless slower requests crowd it out, `describe` returns its id and the fields of its record that the caller knows.
    pub fn retain_slow(
        &self,
        place: &str,
        took: Duration,
        times: RequestTimes,
        describe: impl FnOnce() -> (String, SlowRecord),
    ) {
        self.inner().slow.add(took, || {
            let (id, mut record) = describe();
            record.times = times.stages(took);
            Pending::new(id, place.to_owned(), record, times.slowest.map(|part| *part))
        });
    }
}

impl Inner {
    /// Adds a part to the request that is being collected, or else retains it by itself if it was slow.
    pub(crate) fn record_times(&self, call: &TimedCall<'_, Instant>) {
        let took = call.times.total();
        // Requests to the catalogue include long polls.
        let is_item_request = call.table.is_some_and(|table| table.id != TableId::CATALOGUE);
        if CURRENT.try_with(|times| times.borrow_mut().add(call)).is_ok()
            || took < SLOW_REQUEST_DEFAULT
            || !is_item_request
        {
            return;
        }
        self.slow.add(took, || {
            let operation = if call.is_write { "Write" } else { "Read" }.to_owned();
            let place = format!("client {}", self.config.tells_as.as_deref().unwrap_or("without a name"));
            let record = SlowRecord { operation, times: call.times, ..SlowRecord::default() };
            Pending::new(format!("{:016X}", random()), place, record, Part::of(call))
        });
    }
}

/// Stores the collected requests on nodes, until the task is aborted.
pub(crate) async fn run_sender(inner: std::sync::Arc<Inner>) {
    loop {
        inner.slow.added.notified().await;
        tokio::time::sleep(COLLECT_TIME).await;
        let pending = std::mem::take(&mut *lock(&inner.slow.pending));
        for Pending { id, place, began_us, record, leader } in pending {
            let part = TracePart { place, is_origin: true, began_us, steps: record.steps() };
            if let Err(error) = inner.store_trace(id, part, leader).await {
                tracing::debug!(%error, "cannot store a slow request");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{NodeId, ShardAddr, ShardId};

    #[test]
    fn a_request_is_filed_under_the_table_of_the_application() {
        let filed = |table: &str, table_id: TableId| {
            let place = ShardAddr { node: NodeId(2), shard: ShardId(0) };
            let leader = Target { place, address: "db2:7101".into(), zone: "b".into() };
            let table = table.to_owned();
            let part = Part { took: NAMED_MIN, table, table_id, partition: PartitionId(7), leader };
            let record = SlowRecord { table: Some("orders".to_owned()), ..SlowRecord::default() };
            let record = Pending::new(String::new(), String::new(), record, Some(part)).record;
            assert_eq!((record.partition, record.leader), (Some(PartitionId(7)), Some(NodeId(2))));
            record.table.unwrap()
        };
        assert_eq!(filed(LEDGER, TableId(5)), "orders");
        assert_eq!(filed("catalogue", TableId::CATALOGUE), "orders");
        assert_eq!(filed("stock", TableId(6)), "stock");
    }

    #[tokio::test]
    async fn only_a_measured_wait_counts_as_the_router_queue() {
        const TOOK: Duration = Duration::from_secs(600);
        const WAIT: Duration = Duration::from_millis(2);
        assert_eq!(Vec::from_iter(RequestTimes::default().stages(TOOK).iter()), [(Stage::Other, TOOK)]);

        let request = Box::pin(in_router_queue(async { tokio::time::sleep(WAIT).await }));
        let ((), times) = RequestTimes::collect(request).await;
        let waited = times.sum().total();
        assert!(waited >= WAIT, "{waited:?}");
        let stages = Vec::from_iter(times.stages(TOOK).iter());
        assert_eq!(stages, [(Stage::RouterQueue, waited), (Stage::Other, TOOK - waited)]);
    }
}
