//! Concurrent bulk writes that preserve per-key order.
//!
//! An item's key selects its lane, and each lane writes one item at a time. Queues and total in-flight bytes are
//! bounded, so a slow cluster blocks the producer.

use crate::limits::TIMEOUT_DEFAULT;
use crate::{Client, Error, TableRow};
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
/// Items that wait in each lane behind the one being written.
const LANE_ITEMS_MAX: usize = 4;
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
    memory: OwnedSemaphorePermit,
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
    /// Starts `lanes` lanes, each with one write in flight. `ended` receives each result, and closes once submission
    /// has ended and all items are written. An invalid item is skipped; any other error stops its lane.
    pub fn start<E>(client: Client, table: Arc<TableRow>, lanes: u16, ended: mpsc::Sender<E>) -> Lanes<T>
    where
        E: From<(T, Result<(), Error>)> + Send + 'static,
    {
        let started = Instant::now();
        let writer = Arc::new(Writer { client, table, started, last_acknowledged_ms: AtomicU64::new(0) });
        let lane = |_| {
            let (sender, jobs) = mpsc::channel(LANE_ITEMS_MAX);
            tokio::spawn(writer.clone().run_lane(jobs, ended.clone()));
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
        self.lanes[lane].blocking_send(Job { name, key, item, memory }).map_err(|_| Ended)
    }
}

impl Writer {
    async fn run_lane<T, E: From<(T, Result<(), Error>)>>(
        self: Arc<Self>,
        mut jobs: mpsc::Receiver<Job<T>>,
        ended: mpsc::Sender<E>,
    ) {
        while let Some(Job { name, key, item, memory }) = jobs.recv().await {
            let written = self.write(&key, item.as_deref()).await;
            let is_last = !matches!(written, Ok(()) | Err(Error::Invalid { .. } | Error::IndexKey { .. }));
            drop((key, item, memory));
            if ended.send((name, written).into()).await.is_err() || is_last {
                return;
            }
        }
    }

    async fn write(&self, key: &[u8], item: Option<&[u8]>) -> Result<(), Error> {
        let deadline = Instant::now() + RETRY_MAX;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let pause = backoff.next_delay();
            let written = match item {
                Some(item) => self.client.put_encoded(&self.table, key, item, false).await,
                None => self.client.delete_encoded(&self.table, key, false).await,
            };
            match written {
                Ok(_) => {
                    self.last_acknowledged_ms.store(self.now_ms(), Ordering::Relaxed);
                    return Ok(());
                }
                Err(error) if !self.is_transient(&error) || Instant::now() + pause > deadline => {
                    return Err(error);
                }
                Err(_) => tokio::time::sleep(pause).await,
            }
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
