//! What becomes of a table while clients use it: when its partitions are split, and how busy the machine is.

use crate::error::BenchError;
use crate::machine::{self, Moment};
use evenkeel_client::Client;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const PHASE: &str = "polling partitions";
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// How often partitions are counted. Each time the catalogue and their leaders are asked.
const COUNT_EVERY: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// Follows a table. All times count from the beginning of the scenario.
pub struct Watch<'a> {
    client: &'a Client,
    table: &'static str,
    began: Instant,
    partitions: usize,
    /// When they were counted last.
    asked: Instant,
    /// When a further partition was there.
    splits: Vec<Duration>,
    /// Since when processor time is counted.
    counted: (Instant, Option<Moment>),
    /// How busy all processors were up to a moment, in percent: about one figure for each second.
    busy: Vec<(Duration, f64)>,
}

impl<'a> Watch<'a> {
    /// Begins to follow a table.
    ///
    /// # Errors
    /// If the cluster does not say which partitions there are.
    pub async fn start(
        client: &'a Client,
        table: &'static str,
        began: Instant,
    ) -> Result<Watch<'a>, BenchError> {
        let asked = Instant::now();
        let partitions = client.heat(table).await.map_err(BenchError::in_phase(PHASE))?.len();
        let counted = (Instant::now(), machine::now());
        let (splits, busy) = (Vec::new(), Vec::new());
        Ok(Watch { client, table, began, partitions, asked, splits, counted, busy })
    }

    /// Looks on for a while.
    pub async fn look(&mut self, lasts: Duration) {
        self.until(lasts, |_| false).await;
    }

    /// Looks on until something is so, but not longer than this.
    pub async fn until(&mut self, patience: Duration, is_so: impl Fn(&Watch<'a>) -> bool) {
        let since = Instant::now();
        while since.elapsed() < patience && !is_so(self) {
            sleep(LOOK_EVERY).await;
            self.count_partitions().await;
            self.count_time();
        }
    }

    /// When partitions were split.
    pub fn splits(&self) -> &[Duration] {
        &self.splits
    }

    /// How busy all processors were up to a moment, in percent, about once a second.
    pub fn busy(&self) -> &[(Duration, f64)] {
        &self.busy
    }

    async fn count_partitions(&mut self) {
        if self.asked.elapsed() < COUNT_EVERY {
            return;
        }
        self.asked = Instant::now();
        let at = self.began.elapsed();
        // If nobody answers now, the next look asks again.
        let Ok(partitions) = self.client.heat(self.table).await else { return };
        let more = partitions.len().saturating_sub(self.partitions);
        self.splits.extend(std::iter::repeat_n(at, more));
        self.partitions = partitions.len();
    }

    fn count_time(&mut self) {
        let (since, moment) = self.counted;
        if since.elapsed() < SECOND {
            return;
        }
        if let Some(busy) = moment.and_then(Moment::until_now) {
            self.busy.push((self.began.elapsed(), busy.own_percent + busy.others_percent));
        }
        self.counted = (Instant::now(), machine::now());
    }
}
