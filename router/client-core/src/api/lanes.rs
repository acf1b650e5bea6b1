//! Concurrent bulk writes that preserve per-key order.
//!
//! An item's key selects its lane, and each lane writes one batch at a time. Queues and total in-flight bytes are
//! bounded, so a slow cluster blocks the producer.

use crate::limits::TIMEOUT_DEFAULT;
use crate::{Client, EncodedWrite, Error, TableRow, WriteOptions};
use evenkeel_model::backoff::Backoff;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// How long to retry an item while the cluster is overloaded or full.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A write without a response fails once no write has been acknowledged for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
const BATCH_ITEMS_MAX: u16 = 32;
/// Batches that wait in each lane behind the one being written.
const WAITING_BATCHES_MAX: usize = 4;
/// Maximum size of in-flight encoded items, in KiB.
const MEMORY_KIB_MAX: usize = 64 * 1024;

const _: () = assert!(STALL_TIMEOUT.as_millis() < TIMEOUT_DEFAULT.as_millis(), "the first timeout tells");
const _: () = assert!(MEMORY_KIB_MAX * 1024 > evenkeel_model::limits::ENCODED_ITEM_BYTES_MAX);

/// Writes items concurrently, preserving per-key order. `T` is the caller's item identifier. Submitted items are still
/// written after it is dropped.
pub struct Lanes<T> {
    lanes: Vec<mpsc::Sender<Job<T>>>,
    memory: Arc<Semaphore>,
    runtime: tokio::runtime::Handle,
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

/// What all lanes share.
struct Writer {
    client: Client,
    table: Arc<TableRow>,
    started: Instant,
    /// When the last write of any lane was acknowledged, in milliseconds after the start.
    last_acknowledged_ms: AtomicU64,
}

impl<T: Send + 'static> Lanes<T> {
    /// Starts lanes for up to `in_flight` writes at a time. `ended` receives each result, and closes once submission
    /// has ended and all items are written. An invalid item is skipped; any other error stops its lane.
    pub fn start<E>(client: Client, table: Arc<TableRow>, in_flight: u16, ended: mpsc::Sender<E>) -> Lanes<T>
    where
        E: From<(T, Result<(), Error>)> + Send + 'static,
    {
        let started = Instant::now();
        let writer = Arc::new(Writer { client, table, started, last_acknowledged_ms: AtomicU64::new(0) });
        let lanes = in_flight.div_ceil(BATCH_ITEMS_MAX);
        let lane = |_| {
            let batch_items = usize::from(in_flight / lanes);
            let (sender, jobs) = mpsc::channel(WAITING_BATCHES_MAX * batch_items);
            tokio::spawn(writer.clone().run_lane(jobs, batch_items, ended.clone()));
            sender
        };
        let (lanes, memory) = ((0..lanes).map(lane).collect(), Arc::new(Semaphore::new(MEMORY_KIB_MAX)));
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
        let mut waiting = Vec::new();
        while !waiting.is_empty() || jobs.recv_many(&mut waiting, batch_items).await > 0 {
            // The writes of a batch are unordered, so it ends before a key that it has already.
            let is_repeated = |at: &usize| waiting[..*at].iter().any(|job| job.key == waiting[*at].key);
            let count = (1..waiting.len()).find(is_repeated).unwrap_or(waiting.len());
            let options = WriteOptions::default();
            let mut writes = Vec::with_capacity(count);
            for Job { key, item, .. } in &waiting[..count] {
                writes.push(EncodedWrite { key, item: item.as_deref(), options });
            }
            let results = self.write(&writes).await;
            let is_fatal = |result: &Result<(), Error>| {
                !matches!(result, Ok(()) | Err(Error::Invalid { .. } | Error::IndexKey { .. }))
            };
            let is_last = results.iter().any(is_fatal);
            let names: Vec<T> = waiting.drain(..count).map(|job| job.name).collect();
            for result in names.into_iter().zip(results) {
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
        let deadline = Instant::now() + RETRY_MAX;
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
                Duration::from_millis(silent_ms) < STALL_TIMEOUT
            }
            _ => false,
        }
    }
}
