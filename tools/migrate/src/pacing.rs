//! Exponential backoff and rate limiting.

use evenkeel_host::RateLimiter;
use evenkeel_model::backoff::Backoff;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Short throttling is normal, so only every so many consecutive failures are logged.
const FAILURES_PER_WARNING: u32 = 6;

/// Counts consecutive failures and waits after each, with jitter.
pub struct Retrier {
    pub failures: u32,
    backoff: Backoff,
}

impl Default for Retrier {
    fn default() -> Retrier {
        Retrier { failures: 0, backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX) }
    }
}

impl Retrier {
    pub async fn wait(&mut self) {
        let pause = self.backoff.next_delay();
        self.failures += 1;
        sleep(pause * (75 + getrandom::u32().unwrap_or(0) % 26) / 100).await;
    }

    /// Waits, and logs the reason if it persists.
    pub async fn retry(&mut self, reason: impl Display) {
        if (self.failures + 1).is_multiple_of(FAILURES_PER_WARNING) {
            tracing::warn!("{reason}; retrying");
        }
        self.wait().await;
    }
}

/// A limit on items per second, shared by concurrent tasks.
pub struct RateLimit {
    pub per_second: Option<u32>,
    limiter: RateLimiter,
    started: Instant,
}

impl RateLimit {
    pub fn new(per_second: Option<u32>) -> RateLimit {
        RateLimit { per_second, limiter: RateLimiter::default(), started: Instant::now() }
    }

    pub async fn take(&self, items: usize) {
        let Some(rate) = self.per_second else { return };
        let now_ns = self.started.elapsed().as_nanos() as u64;
        sleep(self.limiter.reserve(now_ns, items as u64, rate.into())).await;
    }
}
