//! An object store wrapper with retries and concurrency limits.
//!
//! Stores often fail for a few seconds. Without retries, an operation of many requests would never finish.

use crate::limits::{
    BODY_BYTES_MAX, GETS_MAX, PART_BYTES, PUTS_MAX, REBUILD_BYTES_MAX, REBUILD_CPU_PERCENT_MIN,
    REBUILD_CPU_PERCENT_PER_SHARD, RETRY_FOR, SHARDS_FOR_TWO_REBUILDS,
};
use bytes::Bytes;
use evenkeel_host::{ObjectError, ObjectListing, Objects, Runtime};
use evenkeel_model::backoff::Backoff;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Initial backoff. It doubles with each retry.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Attempts of a request however long they take: a single timeout uses up [`RETRY_FOR`].
const ATTEMPTS_MIN: u32 = 3;
/// Interval at which a failing store's error is logged again, in milliseconds.
const LOG_INTERVAL_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreLimits {
    /// Uploads in flight.
    pub puts_max: usize,
    /// Downloads in flight.
    pub gets_max: usize,
    /// Total bytes in flight.
    pub body_bytes_max: usize,
    /// Concurrent rebuilds.
    pub rebuilds_max: usize,
    /// How many of them may be snapshots or periodic comparisons.
    pub background_rebuilds_max: usize,
    /// The share of one CPU that each of those may use.
    pub background_cpu_percent: u64,
    /// Memory per rebuild.
    pub rebuild_bytes_max: usize,
}

impl Default for StoreLimits {
    fn default() -> StoreLimits {
        StoreLimits::for_shards(1)
    }
}

impl StoreLimits {
    /// The limits of a node with this many shards.
    pub fn for_shards(shards: u16) -> StoreLimits {
        let background_rebuilds_max = if shards < SHARDS_FOR_TWO_REBUILDS { 1 } else { 2 };
        let cpu_percent = u64::from(shards) * REBUILD_CPU_PERCENT_PER_SHARD;
        StoreLimits {
            puts_max: PUTS_MAX,
            gets_max: GETS_MAX,
            body_bytes_max: BODY_BYTES_MAX,
            rebuilds_max: background_rebuilds_max + 1,
            background_rebuilds_max,
            background_cpu_percent: cpu_percent.clamp(REBUILD_CPU_PERCENT_MIN, 100),
            rebuild_bytes_max: REBUILD_BYTES_MAX,
        }
    }
}

/// A retrying object store. Clones share the limits.
#[derive(Clone)]
pub struct RetryStore<O, R> {
    store: O,
    runtime: R,
    gate: Rc<ConcurrencyLimit>,
    /// Delay after each list request.
    list_pause: Duration,
}

/// Semaphores that limit requests in flight.
struct ConcurrencyLimit {
    puts: Semaphore,
    gets: Semaphore,
    /// Bytes of objects.
    bodies: Semaphore,
    body_bytes_max: usize,
    health: Arc<Health>,
}

/// Object store health, readable from other threads.
#[derive(Debug, Default)]
pub struct Health(Mutex<Outage>);

#[derive(Debug, Default)]
struct Outage {
    since_ms: Option<u64>,
    message: String,
    logged_ms: u64,
}

impl Health {
    /// Since when all requests have failed, in Unix milliseconds, and the error. `None` if the last request succeeded.
    pub fn failing(&self) -> Option<(u64, String)> {
        let outage = self.0.lock().expect("no holder of this lock can panic");
        outage.since_ms.map(|since_ms| (since_ms, outage.message.clone()))
    }

    fn record<T>(&self, result: &Result<T, ObjectError>, now_ms: u64) {
        let mut outage = self.0.lock().expect("no holder of this lock can panic");
        let Some(error) = result.as_ref().err().filter(|error| !matches!(error, ObjectError::Absent(_)))
        else {
            outage.since_ms = None;
            return;
        };
        outage.since_ms.get_or_insert(now_ms);
        outage.message = error.to_string();
        if now_ms.saturating_sub(outage.logged_ms) >= LOG_INTERVAL_MS {
            outage.logged_ms = now_ms;
            tracing::warn!("object store request failed: {error}");
        }
    }
}

impl<O: Objects, R: Runtime> RetryStore<O, R> {
    /// Wraps a store. The rebuild limits are not enforced here.
    pub fn new(store: O, runtime: R, limits: StoreLimits) -> RetryStore<O, R> {
        RetryStore::watched(store, runtime, limits, Arc::default())
    }

    /// The same, and reports the store's health to `health`.
    pub fn watched(store: O, runtime: R, limits: StoreLimits, health: Arc<Health>) -> RetryStore<O, R> {
        let StoreLimits { puts_max, gets_max, body_bytes_max, .. } = limits;
        let [puts, gets, bodies] = [puts_max, gets_max, body_bytes_max].map(Semaphore::new);
        let gate = Rc::new(ConcurrencyLimit { puts, gets, bodies, body_bytes_max, health });
        RetryStore { store, runtime, gate, list_pause: Duration::ZERO }
    }

    pub fn inner(&self) -> &O {
        &self.store
    }

    /// A handle whose list requests are rate-limited.
    pub fn throttle_lists(&self, lists_per_second: u64) -> RetryStore<O, R> {
        RetryStore { list_pause: Duration::from_secs(1) / lists_per_second as u32, ..self.clone() }
    }

    /// Retries until the request succeeds, the store rejects it, or [`RETRY_FOR`] elapses.
    async fn retried<T>(&self, call: impl AsyncFn() -> Result<T, ObjectError>) -> Result<T, ObjectError> {
        let begun_ns = self.runtime.now_ns();
        let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let result = call().await;
            self.gate.health.record(&result, self.runtime.wall_ns() / 1_000_000);
            let retried = Duration::from_nanos(self.runtime.now_ns() - begun_ns);
            let pause = backoff.next_delay();
            let is_exhausted = attempts >= ATTEMPTS_MIN && retried + pause > RETRY_FOR;
            if !matches!(result, Err(ObjectError::Transient(_))) || is_exhausted {
                return result;
            }
            // Jitter, so that requests that failed together do not retry together.
            let more_ns = self.runtime.random() % (pause.as_nanos() as u64 / 2);
            self.runtime.sleep(pause / 2 + Duration::from_nanos(more_ns)).await;
        }
    }
}

impl ConcurrencyLimit {
    async fn reserve(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes.min(self.body_bytes_max)).unwrap_or(u32::MAX);
        self.bodies.acquire_many(bytes).await.expect("it is never closed")
    }
}

async fn acquire(of: &Semaphore) -> SemaphorePermit<'_> {
    of.acquire().await.expect("it is never closed")
}

impl<O: Objects, R: Runtime> Objects for RetryStore<O, R> {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.retried(async || {
            let _turn = acquire(&self.gate.puts).await;
            let _room = self.gate.reserve(content.len()).await;
            self.store.put(name, content.clone()).await
        })
        .await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.retried(async || {
            // The size is not known in advance. Few objects are larger than this.
            let _turn = acquire(&self.gate.gets).await;
            let _room = self.gate.reserve(PART_BYTES).await;
            self.store.get(name).await
        })
        .await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        let listed = self.retried(async || self.store.list(folder, after).await).await;
        if !self.list_pause.is_zero() {
            self.runtime.sleep(self.list_pause).await;
        }
        listed
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.retried(async || self.store.delete(name).await).await
    }

    async fn delete_batch(&self, names: &[&str]) -> Result<(), ObjectError> {
        self.retried(async || self.store.delete_batch(names).await).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, MemoryObjects, StoreFaults, TestRuntime};

    #[test]
    fn calls_succeed_on_a_store_that_fails_half_of_them() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let store = MemoryObjects::new(runtime.clone(), 1);
        store.set_faults(StoreFaults { failed_ppm: 500_000, ..StoreFaults::default() });
        let retrying = RetryStore::new(store.clone(), runtime.clone(), StoreLimits::default());
        runtime.block_on(&disk, async {
            for number in 0..50 {
                let name = format!("{number:02}");
                let content = Bytes::from(vec![number; 9]);
                retrying.put(&name, content.clone()).await.unwrap();
                assert_eq!(retrying.get(&name).await, Ok(content));
            }
            assert_eq!(retrying.list("", "").await.unwrap().objects.len(), 50);
        });
        let absent = runtime.block_on(&disk, retrying.get("none"));
        assert_eq!(absent, Err(ObjectError::Absent("none".to_owned())));
        assert_eq!(retrying.gate.health.failing(), None, "what is absent is no failure");
    }

    #[test]
    fn an_upload_that_fails_after_minutes_is_retried() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let store = MemoryObjects::new(runtime.clone(), 1);
        store.set_faults(StoreFaults { is_away: true, latency_ns: 120_000_000_000, failed_ppm: 0 });
        let retrying = RetryStore::new(store.clone(), runtime.clone(), StoreLimits::default());
        runtime.block_on(&disk, retrying.put("a", Bytes::new())).unwrap_err();
        assert_eq!(store.calls().puts, 3);
    }

    #[test]
    fn an_unreachable_store_times_out_and_reports_the_outage() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let store = MemoryObjects::new(runtime.clone(), 1);
        store.set_faults(StoreFaults { is_away: true, ..StoreFaults::default() });
        let retrying = RetryStore::new(store.clone(), runtime.clone(), StoreLimits::default());
        let since_ms = runtime.wall_ns() / 1_000_000;
        let put = runtime.block_on(&disk, retrying.put("a", Bytes::new()));
        assert!(matches!(put, Err(ObjectError::Transient(_))), "{put:?}");
        let retried = Duration::from_nanos(runtime.now_ns());
        assert!(retried > RETRY_FOR - 2 * PAUSE_MAX && retried <= RETRY_FOR, "{retried:?}");
        assert_eq!(retrying.gate.health.failing().unwrap().0, since_ms);
        store.set_faults(StoreFaults::default());
        runtime.block_on(&disk, retrying.put("a", Bytes::new())).unwrap();
        assert_eq!(retrying.gate.health.failing(), None);
    }
}
