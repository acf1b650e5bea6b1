//! Exponential backoff and rate limiting.

use std::cell::Cell;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Short throttling is normal, so only every so many consecutive failures are logged.
const FAILURES_PER_WARNING: u32 = 6;

/// Exponential backoff with jitter.
#[derive(Default)]
pub struct Backoff {
    pub failures: u32,
}

impl Backoff {
    pub async fn wait(&mut self) {
        let pause = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(self.failures)).min(BACKOFF_MAX);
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
    next: Cell<Instant>,
}

impl RateLimit {
    pub fn new(per_second: Option<u32>) -> RateLimit {
        RateLimit { per_second, next: Cell::new(Instant::now()) }
    }

    pub async fn take(&self, items: usize) {
        let Some(rate) = self.per_second else { return };
        self.next.set(self.next.get().max(Instant::now()) + Duration::from_secs(items as u64) / rate);
        sleep_until(self.next.get()).await;
    }
}
