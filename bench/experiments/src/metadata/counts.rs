//! Server-side request and lookup counts over time.
//!
//! All cores are polled once per second, on a separate thread to avoid stalling the load.

use crate::error::BenchError;
use crate::harness::with_client;
use evenkeel_client_core::{Client, ClientConfig};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A sample of the counters, cumulative since process start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Count {
    /// Sample time.
    pub at: Duration,
    /// Requests for items.
    pub requests: u64,
    /// Look-ups.
    pub lookups: u64,
}

/// Samples the counters until `is_over` is set. Times are relative to `began`.
pub fn poll(is_over: &AtomicBool, config: &ClientConfig, began: Instant) -> Result<Vec<Count>, BenchError> {
    with_client(config, async |client| {
        let mut turns = interval(POLL_INTERVAL);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counts = Vec::new();
        loop {
            // Take a final sample after the run.
            let is_last = is_over.load(Ordering::Relaxed);
            // If a core does not respond, the next sample covers its counts.
            counts.extend(count(client, began).await);
            if is_last {
                break;
            }
            turns.tick().await;
        }
        Ok(counts)
    })
}

async fn count(client: &Client, began: Instant) -> Option<Count> {
    let cores = client.metadata_on_cores().await.ok()?;
    let mut all = Count { at: began.elapsed(), ..Count::default() };
    for core in cores {
        let state = core.state.ok()?;
        all.requests += state.requests;
        all.lookups += state.look_ups;
    }
    Some(all)
}

/// Lookups per request in a period; `None` without requests.
pub fn ratio(counts: &[Count], period: &Range<Duration>) -> Option<f64> {
    let mut within = counts.iter().filter(|count| period.contains(&count.at));
    let first = within.next()?;
    let last = within.next_back()?;
    of(first, last)
}

/// Lookups per request between consecutive samples, at the later sample's time in seconds.
pub fn over_time(counts: &[Count]) -> Vec<(f64, f64)> {
    let between = |pair: &[Count]| Some((pair[1].at.as_secs_f64(), of(&pair[0], &pair[1])?));
    counts.windows(2).filter_map(between).collect()
}

fn of(first: &Count, last: &Count) -> Option<f64> {
    let requests = last.requests.checked_sub(first.requests).filter(|requests| *requests > 0)?;
    Some(last.lookups.checked_sub(first.lookups)? as f64 / requests as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_ratio_uses_requests_of_the_same_period() {
        let count = |at, requests, lookups| Count { at: Duration::from_secs(at), requests, lookups };
        let counts = [count(0, 10, 0), count(1, 110, 100), count(2, 210, 300), count(3, 210, 300)];
        let within = |from, to| ratio(&counts, &(Duration::from_secs(from)..Duration::from_secs(to)));
        assert_eq!((within(0, 2), within(1, 4), within(0, 4)), (Some(1.0), Some(2.0), Some(1.5)));
        assert_eq!((within(2, 4), within(1, 2), within(5, 9)), (None, None, None));
        assert_eq!(over_time(&counts), [(1.0, 1.0), (2.0, 2.0)]);
    }
}
