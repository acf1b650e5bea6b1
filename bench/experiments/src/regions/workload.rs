//! Writes in one region, and observes them by reading in the other. Every write has a new key, so none hides another.

use super::{PHASE, SOURCE, TARGET};
use crate::error::{BenchError, InPhase};
use crate::{items, native, tables};
use evenkeel_client_core::global_tables::{Overrides, ReplicaChange};
use evenkeel_client_core::{Client, Consistency, CreateTable, TableRow, VerifyOptions};
use evenkeel_load::Span;
use futures_util::future::try_join_all;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

const WRITERS: usize = 64;
/// Bounds the writers of large items.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// The resolution of short lags.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// This many consecutive writes reach every partition of the table.
const RECENT_WRITES: u32 = 64;
const TIMEOUT: Duration = Duration::from_secs(600);

/// A write's item number, and when it was acknowledged.
type Acknowledged = (u32, Instant);

/// A global table and its clients.
pub struct Workload {
    source: (Client, Arc<TableRow>),
    target: (Client, Arc<TableRow>),
    item_bytes: usize,
    written: Cell<u32>,
    /// Receives the next write.
    sampler: RefCell<Option<oneshot::Sender<Acknowledged>>>,
}

impl Workload {
    /// Creates the table, and waits until its replica is active.
    pub async fn create(data: &Path, item_bytes: usize) -> Result<Workload, BenchError> {
        let connect = async |region| Client::connect(native::config(&data.join(region))?).await.phase(PHASE);
        let (source, target) = (connect(SOURCE).await?, connect(TARGET).await?);
        tables::create_one(&source, CreateTable::new(items::TABLE, items::schema())).await?;
        let create = ReplicaChange::Create(TARGET.to_owned(), Overrides::default());
        source.change_replicas(items::TABLE, create).await.phase(PHASE)?;
        poll("the replica is not active", async || {
            let row = source.global_table(items::TABLE).await.phase(PHASE)?;
            Ok(row.is_some_and(|row| row.peers().all(|peer| row.status(peer) == "ACTIVE")))
        })
        .await?;
        let with_table = async |client: Client| {
            client.table(items::TABLE).await.map(|table| (client.clone(), table)).phase(PHASE)
        };
        let (source, target) = (with_table(source).await?, with_table(target).await?);
        Ok(Workload { source, target, item_bytes, written: Cell::new(0), sampler: RefCell::default() })
    }

    /// The number of writes started so far.
    pub fn written(&self) -> u32 {
        self.written.get()
    }

    /// Writes at a rate per second, or as fast as possible, until `work` ends. Returns the achieved rate.
    pub async fn write_during(
        &self,
        rate: Option<f64>,
        work: impl Future<Output = Result<(), BenchError>>,
    ) -> Result<f64, BenchError> {
        let (span, first) = (Span::endless(), self.written());
        let writers = WRITERS.min(IN_FLIGHT_BYTES_MAX / self.item_bytes) as u32;
        let writer = async |writer: u32| {
            let mut item = items::encoded_item_of(self.item_bytes);
            let write = async |_| {
                let (number, sampler) = (self.written.replace(self.written() + 1), self.sampler.take());
                self.put(number, item.fill(number, 0)).await?;
                let _ = sampler.map(|sampler| sampler.send((number, Instant::now())));
                Ok::<(), BenchError>(())
            };
            span.clone().paced_in_turn(rate, writer, writers).repeat(sleep, write).await
        };
        let work = async {
            work.await?;
            span.stop();
            Ok(f64::from(self.written() - first) / span.start.elapsed().as_secs_f64())
        };
        Ok(tokio::try_join!(work, try_join_all((0..writers).map(writer)))?.0)
    }

    /// Overload is retried, and so shows in the achieved rate.
    async fn put(&self, number: u32, item: &[u8]) -> Result<(), BenchError> {
        let ((client, table), key) = (&self.source, items::encoded_key(number));
        poll("a write is still rejected", async || match client.put_encoded(table, &key, item, false).await {
            Err(error) if error.is_retry_safe() => Ok(false),
            result => result.map(|_| true).phase(PHASE),
        })
        .await
    }

    /// For a sample of writes, the time from the acknowledgement until a read in the other region returns it.
    pub async fn sample_lag(
        &self,
        duration: Duration,
        one_way: Duration,
    ) -> Result<Vec<Duration>, BenchError> {
        let (end, mut samples) = (Instant::now() + duration, Vec::new());
        while Instant::now() < end {
            let ((sampler, write), target) = (oneshot::channel(), self.target.clone());
            self.sampler.replace(Some(sampler));
            samples.push(tokio::task::spawn_local(async move {
                let Ok((number, acknowledged)): Result<Acknowledged, _> = write.await else {
                    return Ok(None);
                };
                sleep_until(acknowledged + one_way).await;
                until_visible(&target, number).await.map(|()| Some(acknowledged.elapsed()))
            }));
            sleep(SAMPLE_INTERVAL).await;
        }
        let mut lags = Vec::new();
        for sample in samples {
            lags.extend(sample.await.phase(PHASE)??);
        }
        Ok(lags)
    }

    /// Waits until the latest writes reach the other region within `lag_max`.
    pub async fn catch_up(&self, lag_max: Duration) -> Result<(), BenchError> {
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            let latest = self.written().saturating_sub(RECENT_WRITES)..self.written();
            sleep(lag_max).await;
            if !try_join_all(latest.map(|number| is_visible(&self.target, number))).await?.contains(&false) {
                return Ok(());
            }
        }
        Err(format!("the backlog has not drained after {TIMEOUT:?}")).phase(PHASE)
    }

    /// Checks that both regions have every item, and returns their number.
    pub async fn verify(&self) -> Result<u64, BenchError> {
        let written = u64::from(self.written());
        poll("verification still skips recent writes", async || {
            let comparisons =
                self.source.0.admin().verify_replicas(items::TABLE, &VerifyOptions::default()).await;
            match comparisons.phase(PHASE)?.as_slice() {
                [one] if one.is_equal() && (one.items == written || one.skipped > 0) => Ok(one.skipped == 0),
                other => Err(BenchError::Check {
                    faults: vec![format!("{written} items were written: {other:?}")],
                }),
            }
        })
        .await?;
        Ok(written)
    }
}

async fn is_visible((client, table): &(Client, Arc<TableRow>), number: u32) -> Result<bool, BenchError> {
    match client.get_encoded(table, &items::encoded_key(number), Consistency::Strong).await {
        Err(error) if error.is_retry_safe() => Ok(false),
        result => result.map(|item| item.is_some()).phase(PHASE),
    }
}

async fn until_visible(region: &(Client, Arc<TableRow>), number: u32) -> Result<(), BenchError> {
    poll("a write has not been replicated", async || is_visible(region, number).await).await
}

/// Polls ever less often, so that a long wait adds little load and at most an eighth to the measured time.
async fn poll(failure: &str, is_done: impl AsyncFn() -> Result<bool, BenchError>) -> Result<(), BenchError> {
    let began = Instant::now();
    while !is_done().await? {
        if began.elapsed() > TIMEOUT {
            return Err(format!("{failure} after {TIMEOUT:?}")).phase(PHASE);
        }
        sleep(POLL_INTERVAL.max(began.elapsed() / 8)).await;
    }
    Ok(())
}
