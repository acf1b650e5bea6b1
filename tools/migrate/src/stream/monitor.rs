//! The forwarder's lag and failures. A blocked shard is not read any further, so routers cannot see its lag.

use crate::api::Api;
use crate::metric_table::{DEAD_LETTERS, FAILURES, LAG};
use crate::reader::RETENTION_MS;
use evenkeel_process::Reminder;
use metrics::{Counter, Gauge, Label};
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_LAG_MS: u64 = 3_600_000;
const _: () = assert!(WARNING_LAG_MS < RETENTION_MS);

pub struct Monitor {
    pub failures: Counter,
    pub dead_letters: Counter,
    lag: Gauge,
    /// The creation time of the first record of each delivery in progress, in Unix milliseconds.
    pending_ms: RefCell<Vec<u64>>,
    /// The oldest of those that ended since the last sample. Without it, a backlog would show no lag between two pages.
    ended_ms: Cell<Option<u64>>,
    reminder: Reminder,
}

/// A record that counts towards the lag until this is dropped.
pub struct Pending<'a> {
    monitor: &'a Monitor,
    created_ms: u64,
}

impl Monitor {
    pub fn new(table: &str) -> Monitor {
        let labels = || vec![Label::new("table", table.to_owned())];
        Monitor {
            failures: FAILURES.register_counter(labels()),
            dead_letters: DEAD_LETTERS.register_counter(labels()),
            lag: LAG.register_gauge(labels()),
            pending_ms: RefCell::default(),
            ended_ms: Cell::new(None),
            reminder: Reminder::default(),
        }
    }

    pub fn track(&self, created_ms: u64) -> Pending<'_> {
        self.pending_ms.borrow_mut().push(created_ms);
        Pending { monitor: self, created_ms }
    }

    /// Publishes the lag for as long as it is polled. It uses the endpoint's clock, as records do.
    pub async fn run(&self, api: &Api) -> Infallible {
        loop {
            let lag_ms = self.sample_lag_ms(api.now_ms());
            self.lag.set(lag_ms as f64 / 1e3);
            if lag_ms > WARNING_LAG_MS && self.reminder.is_due("lag") {
                tracing::warn!(
                    "delivery is {} minutes behind, and records expire after 24 hours; check the handler",
                    lag_ms / 60_000
                );
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn sample_lag_ms(&self, now_ms: u64) -> u64 {
        let oldest_ms = self.pending_ms.borrow().iter().copied().chain(self.ended_ms.take()).min();
        oldest_ms.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms))
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let (monitor, created_ms) = (self.monitor, self.created_ms);
        let mut pending_ms = monitor.pending_ms.borrow_mut();
        let index = pending_ms.iter().position(|&time_ms| time_ms == created_ms).expect("`track` added it");
        pending_ms.swap_remove(index);
        monitor.ended_ms.set(Some(monitor.ended_ms.get().unwrap_or(u64::MAX).min(created_ms)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_rises_while_a_shard_is_blocked_and_ends_after_its_delivery() {
        let monitor = Monitor::new("orders");
        assert_eq!(monitor.sample_lag_ms(5000), 0);
        let blocked = monitor.track(1000);
        for created_ms in [1000, 4000] {
            drop(monitor.track(created_ms));
        }
        assert_eq!([5000, 9000].map(|now_ms| monitor.sample_lag_ms(now_ms)), [4000, 8000]);
        drop(blocked);
        assert_eq!([10_000, 11_000].map(|now_ms| monitor.sample_lag_ms(now_ms)), [9000, 0]);
    }
}
