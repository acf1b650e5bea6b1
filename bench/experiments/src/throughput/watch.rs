//! Monitors a table's splits and the machine's CPU utilization under load.

use crate::error::{BenchError, InPhase};
use crate::machine::{self, CpuSample};
use evenkeel_client_core::Client;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const PHASE: &str = "polling partitions";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Poll interval of the partition count. Each poll queries the catalogue and the leaders.
const COUNT_INTERVAL: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// A table monitor. Times are relative to the start of the scenario.
pub struct Watch<'a> {
    client: &'a Client,
    table: &'static str,
    began: Instant,
    partitions: usize,
    /// Time of the last poll.
    polled: Instant,
    /// When each new partition appeared.
    splits: Vec<Duration>,
    /// The last CPU sample.
    sampled: (Instant, Option<CpuSample>),
    /// CPU utilization in percent, sampled about once per second.
    busy: Vec<(Duration, f64)>,
}

impl<'a> Watch<'a> {
    /// Starts monitoring a table.
    ///
    /// # Errors
    /// If its partitions cannot be listed.
    pub async fn start(
        client: &'a Client,
        table: &'static str,
        began: Instant,
    ) -> Result<Watch<'a>, BenchError> {
        let polled = Instant::now();
        let partitions = client.heat(table).await.phase(PHASE)?.len();
        let sampled = (Instant::now(), machine::now());
        let (splits, busy) = (Vec::new(), Vec::new());
        Ok(Watch { client, table, began, partitions, polled, splits, sampled, busy })
    }

    /// Polls for this duration.
    pub async fn poll_for(&mut self, lasts: Duration) {
        self.until(lasts, |_| false).await;
    }

    /// Polls until a condition holds or `max_wait` elapses.
    pub async fn until(&mut self, max_wait: Duration, condition: impl Fn(&Watch<'a>) -> bool) {
        let since = Instant::now();
        while since.elapsed() < max_wait && !condition(self) {
            sleep(POLL_INTERVAL).await;
            self.count_partitions().await;
            self.sample_cpu();
        }
    }

    /// When partitions were split.
    pub fn splits(&self) -> &[Duration] {
        &self.splits
    }

    /// CPU utilization in percent, sampled about once per second.
    pub fn busy(&self) -> &[(Duration, f64)] {
        &self.busy
    }

    async fn count_partitions(&mut self) {
        if self.polled.elapsed() < COUNT_INTERVAL {
            return;
        }
        self.polled = Instant::now();
        let at = self.began.elapsed();
        // On failure, the next poll retries.
        let Ok(partitions) = self.client.heat(self.table).await else { return };
        let more = partitions.len().saturating_sub(self.partitions);
        self.splits.extend(std::iter::repeat_n(at, more));
        self.partitions = partitions.len();
    }

    fn sample_cpu(&mut self) {
        let (since, moment) = self.sampled;
        if since.elapsed() < SECOND {
            return;
        }
        if let Some(busy) = moment.and_then(CpuSample::until_now) {
            self.busy.push((self.began.elapsed(), busy.own_percent + busy.others_percent));
        }
        self.sampled = (Instant::now(), machine::now());
    }
}
