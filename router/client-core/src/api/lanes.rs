//! Concurrent bulk writes that preserve per-key order.
//!
//! An item's key selects its lane, and each lane writes one batch at a time. Queues and total in-flight bytes are
//! bounded, so a slow cluster blocks the producer.

use crate::limits::TIMEOUT_DEFAULT;
use crate::{Client, EncodedWrite, Error, TableRow, WriteOptions};
use evenkeel_model::backoff::Backoff;
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
const BATCH_ITEMS_MAX: u16 = 32;
/// Batches that wait in each lane behind the one being written.
const WAITING_BATCHES_MAX: usize = 4;
/// How many writes a lane takes from its queue in search of different keys. Input that is sorted by key has its repeats together.
const LOOKAHEAD_ITEMS_MAX: usize = 1024;
/// Maximum size of in-flight encoded items, in KiB.
const MEMORY_KIB_MAX: usize = 64 * 1024;

const _: () = assert!(
    LaneTimeouts::ATTENDED.stall.as_millis() < TIMEOUT_DEFAULT.as_millis(),
    "the first timeout tells"
);
const _: () = assert!(MEMORY_KIB_MAX * 1024 > evenkeel_model::limits::ENCODED_ITEM_BYTES_MAX);

/// Writes items concurrently, preserving per-key order. `T` is the caller's item identifier. Submitted items are still
/// written after it is dropped.
pub struct Lanes<T> {
    lanes: Vec<mpsc::Sender<Job<T>>>,
    memory: Arc<Semaphore>,
    runtime: tokio::runtime::Handle,
}

/// How long lanes wait for a cluster in trouble.
#[derive(Clone, Copy, Debug)]
pub struct LaneTimeouts {
    /// How long to retry an item while the cluster is overloaded or full.
    retry: Duration,
    /// A write without a response fails once no write has been acknowledged for this long.
    stall: Duration,
}

impl LaneTimeouts {
    /// For a command, whose user wants to hear of an outage, and can resume.
    pub const ATTENDED: LaneTimeouts =
        LaneTimeouts { retry: Duration::from_secs(30), stall: Duration::from_secs(4) };
    /// For a job that may have run for hours, and would have to start over.
    pub const UNATTENDED: LaneTimeouts =
        LaneTimeouts { retry: Duration::from_mins(10), stall: Duration::from_mins(10) };
}

/// The receiving side has closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write cancelled: the caller has gone")]
pub struct Ended;

struct Job<T> {
    name: T,
    key: Vec<u8>,
    /// The encoded item; `None` for a delete.
    item: Option<Vec<u8>>,
    _memory: OwnedSemaphorePermit,
}

/// The writes that a lane has taken from its queue. Those of a batch are unordered, so it gets only the first of each key.
struct Backlog<T> {
    /// One per key.
    batch: Vec<Job<T>>,
    /// For each of those, the later writes of its key.
    later: Vec<VecDeque<Job<T>>>,
    item_count: usize,
}

impl<T> Backlog<T> {
    fn new() -> Backlog<T> {
        Backlog { batch: Vec::new(), later: Vec::new(), item_count: 0 }
    }

    /// Takes waiting writes until the batch has `batch_items`.
    fn fill(&mut self, batch_items: usize, mut next: impl FnMut() -> Option<Job<T>>) {
        while self.batch.len() < batch_items
            && self.item_count < LOOKAHEAD_ITEMS_MAX
            && let Some(job) = next()
        {
            self.push(job);
        }
    }

    fn push(&mut self, job: Job<T>) {
        self.item_count += 1;
        match self.batch.iter().position(|first| first.key == job.key) {
            Some(at) => self.later[at].push_back(job),
            None => {
                self.batch.push(job);
                self.later.push(VecDeque::new());
            }
        }
    }

    /// Ends the batch, and returns its names. The next write of each of its keys begins the next one.
    fn advance(&mut self) -> Vec<T> {
        self.item_count -= self.batch.len();
        let names = self.batch.drain(..).map(|job| job.name).collect();
        self.later.retain(|writes| !writes.is_empty());
        self.batch.extend(self.later.iter_mut().filter_map(VecDeque::pop_front));
        names
    }
}

/// What all lanes share.
struct Writer {
    client: Client,
    table: Arc<TableRow>,
    timeouts: LaneTimeouts,
    started: Instant,
    /// When the last write of any lane was acknowledged, in milliseconds after the start.
    last_acknowledged_ms: AtomicU64,
}

impl<T: Send + 'static> Lanes<T> {
    /// Starts lanes for up to `in_flight` writes at a time. `ended` receives each result, and closes once submission
    /// has ended and all items are written. An invalid item is skipped; any other error stops its lane.
    pub fn start<E>(
        client: Client,
        table: Arc<TableRow>,
        in_flight: u16,
        timeouts: LaneTimeouts,
        ended: mpsc::Sender<E>,
    ) -> Lanes<T>
    where
        E: From<(T, Result<(), Error>)> + Send + 'static,
    {
        let started = Instant::now();
        let writer =
            Arc::new(Writer { client, table, timeouts, started, last_acknowledged_ms: AtomicU64::new(0) });
        let lanes = in_flight.div_ceil(BATCH_ITEMS_MAX);
        let lane = |_| {
            let batch_items = usize::from(in_flight / lanes);
            let (sender, jobs) = mpsc::channel(WAITING_BATCHES_MAX * batch_items);
            evenkeel_tasks::spawn(writer.clone().run_lane(jobs, batch_items, ended.clone()));
            sender
        };
        let lanes = (0..lanes).map(lane).collect();
        let memory = Arc::new(Semaphore::new(MEMORY_KIB_MAX));
        Lanes { lanes, memory, runtime: tokio::runtime::Handle::current() }
    }

    /// Submits a put, or a delete if `item` is `None`. Blocks while too much is in flight, so it must not be called on
    /// a runtime thread.
    pub fn deal(&self, name: T, key: Vec<u8>, item: Option<Vec<u8>>) -> Result<(), Ended> {
        let kib = item.as_ref().map_or(0, Vec::len) / 1024 + 1;
        let kib = u32::try_from(kib).expect("below the limit of stored items");
        let memory = self.runtime.block_on(self.memory.clone().acquire_many_owned(kib));
        let memory = memory.map_err(|_| Ended)?;
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let lane = (hasher.finish() % self.lanes.len() as u64) as usize;
        self.lanes[lane].blocking_send(Job { name, key, item, _memory: memory }).map_err(|_| Ended)
    }
}

impl Writer {
    async fn run_lane<T, E: From<(T, Result<(), Error>)>>(
        self: Arc<Self>,
        mut jobs: mpsc::Receiver<Job<T>>,
        batch_items: usize,
        ended: mpsc::Sender<E>,
    ) {
        let mut backlog = Backlog::new();
        loop {
            if backlog.batch.is_empty() {
                let Some(job) = jobs.recv().await else { return };
                backlog.push(job);
            }
            backlog.fill(batch_items, || jobs.try_recv().ok());
            let options = WriteOptions::default();
            let mut writes = Vec::with_capacity(backlog.batch.len());
            for Job { key, item, .. } in &backlog.batch {
                writes.push(EncodedWrite { key, item: item.as_deref(), options });
            }
            let results = self.write(&writes).await;
            let is_fatal = |result: &Result<(), Error>| {
                !matches!(result, Ok(()) | Err(Error::Invalid { .. } | Error::IndexKey { .. }))
            };
            let is_last = results.iter().any(is_fatal);
            for result in backlog.advance().into_iter().zip(results) {
                if ended.send(result.into()).await.is_err() {
                    return;
                }
            }
            if is_last {
                return;
            }
        }
    }

    /// Writes a batch, and repeats the writes that fail transiently.
    async fn write(&self, writes: &[EncodedWrite<'_>]) -> Vec<Result<(), Error>> {
        let deadline = Instant::now() + self.timeouts.retry;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut results = vec![Ok(()); writes.len()];
        let mut pending: Vec<usize> = (0..writes.len()).collect();
        loop {
            let attempt: Vec<EncodedWrite<'_>> = pending.iter().map(|index| writes[*index]).collect();
            let written = self.client.write_all(&self.table, &attempt, None).await;
            if written.iter().any(Result::is_ok) {
                self.last_acknowledged_ms.store(self.now_ms(), Ordering::Relaxed);
            }
            for (index, result) in pending.iter().zip(written) {
                results[*index] = result.map(drop);
            }
            pending.retain(|index| results[*index].as_ref().is_err_and(|error| self.is_transient(error)));
            let pause = backoff.next_delay();
            if pending.is_empty() || Instant::now() + pause > deadline {
                return results;
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Whether an error is transient. Unknown outcomes are retried, since the write is idempotent, unless no lane has
    /// had a response for so long that the cluster seems down.
    fn is_transient(&self, error: &Error) -> bool {
        match error {
            Error::Overloaded { .. }
            | Error::Throttled { .. }
            | Error::Conflict { .. }
            | Error::TableInUse { .. } => true,
            Error::OutcomeUnknown { .. } | Error::Expired { .. } | Error::Unavailable { .. } => {
                // Another thread may record a later acknowledgement between the two reads.
                let silent_ms =
                    self.now_ms().saturating_sub(self.last_acknowledged_ms.load(Ordering::Relaxed));
                Duration::from_millis(silent_ms) < self.timeouts.stall
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_keys_keep_their_order_and_leave_no_batch_short() {
        const BATCH_ITEMS: usize = 32;
        const KEYS: u32 = 320;
        for versions in [1, 2, 7, 32] {
            let memory = Arc::new(Semaphore::new(MEMORY_KIB_MAX));
            let names = (0..KEYS).flat_map(|key| (0..versions).map(move |version| (key, version)));
            let mut jobs = names.clone().map(|name| {
                let _memory = memory.clone().try_acquire_owned().unwrap();
                Job { name, key: name.0.to_be_bytes().to_vec(), item: None, _memory }
            });
            let mut backlog = Backlog::new();
            let mut batches = Vec::new();
            backlog.fill(BATCH_ITEMS, || jobs.next());
            while !backlog.batch.is_empty() {
                batches.push(backlog.advance());
                backlog.fill(BATCH_ITEMS, || jobs.next());
            }
            let fewest = KEYS as usize * versions / BATCH_ITEMS;
            assert!(
                batches.len() <= fewest + 2 * versions,
                "{versions} versions took {} batches",
                batches.len()
            );
            assert!(
                batches.iter().all(|batch| batch.is_sorted_by(|one, next| one.0 < next.0)),
                "{batches:?}"
            );
            let mut written = batches.concat();
            written.sort_by_key(|name| name.0);
            assert_eq!(written, Vec::from_iter(names));
        }
    }
}
