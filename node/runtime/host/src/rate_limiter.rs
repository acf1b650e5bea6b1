//! A rate limit that the background tasks of one core share. Work of any size is charged after it is done.

use crate::{Runtime, Semaphore};
use std::cell::Cell;
use std::time::Duration;

pub struct RateLimiter {
    burst_ns: u64,
    /// When the work so far is paid for.
    paid_ns: Cell<u64>,
    turn: Semaphore,
}

impl Default for RateLimiter {
    fn default() -> RateLimiter {
        RateLimiter::with_burst(Duration::ZERO)
    }
}

impl RateLimiter {
    /// A limiter that saves unused rate for this long.
    pub fn with_burst(burst: Duration) -> RateLimiter {
        RateLimiter { burst_ns: burst.as_nanos() as u64, paid_ns: Cell::new(0), turn: Semaphore::new(1) }
    }

    /// Waits until the rate has paid for `units`. A rate of 0 is unlimited.
    ///
    /// Callers take turns, so a cancelled one leaves no debt, and a new rate applies to those that already wait.
    pub async fn charge(&self, runtime: &impl Runtime, units: u64, per_second: impl Fn() -> u64) {
        if units > 0 {
            let arrived_ns = runtime.now_ns();
            let _turn = self.turn.acquire(1).await;
            let due_ns = self.due_ns(arrived_ns, units, per_second());
            if let Some(wait_ns @ 1..) = due_ns.checked_sub(runtime.now_ns()) {
                runtime.sleep(Duration::from_nanos(wait_ns)).await;
            }
            self.paid_ns.set(due_ns);
        }
        runtime.yield_if_due().await;
    }

    /// Charges `units` at once, and returns how long to wait. For callers without a [`Runtime`].
    pub fn reserve(&self, now_ns: u64, units: u64, per_second: u64) -> Duration {
        self.paid_ns.set(self.due_ns(now_ns, units, per_second));
        Duration::from_nanos(self.paid_ns.get().saturating_sub(now_ns))
    }

    fn due_ns(&self, arrived_ns: u64, units: u64, per_second: u64) -> u64 {
        let cost_ns = (u128::from(units) * 1_000_000_000).checked_div(per_second.into()).unwrap_or(0);
        let start_ns = self.paid_ns.get().max(arrived_ns.saturating_sub(self.burst_ns));
        start_ns.saturating_add(cost_ns.try_into().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::all;
    use crate::memory::{MemoryDisk, TestRuntime};

    fn elapsed_ms<T>(runtime: &TestRuntime, work: impl Future<Output = T>) -> u64 {
        let before_ns = runtime.now_ns();
        runtime.block_on(&MemoryDisk::automatic(), work);
        (runtime.now_ns() - before_ns) / 1_000_000
    }

    #[test]
    fn callers_wait_for_recent_predecessors_only() {
        let runtime = TestRuntime::new(1);
        let limiter = RateLimiter::default();
        let charge = |units| elapsed_ms(&runtime, limiter.charge(&runtime, units, || 1000));
        assert_eq!([500, 1000, 0].map(charge), [500, 1000, 0]);
        runtime.pass(&MemoryDisk::automatic(), Duration::from_secs(10));
        assert_eq!(charge(250), 250);
    }

    #[test]
    fn concurrent_callers_share_the_rate() {
        let runtime = TestRuntime::new(1);
        let limiter = RateLimiter::default();
        let callers = [500, 1000, 0].map(|units| limiter.charge(&runtime, units, || 1000));
        assert_eq!(elapsed_ms(&runtime, all(callers)), 1500);
        let waits = [500, 1000].map(|units| limiter.reserve(runtime.now_ns(), units, 1000).as_millis());
        assert_eq!(waits, [500, 1500]);
    }

    #[test]
    fn a_new_rate_applies_to_waiting_callers_and_a_cancelled_one_leaves_no_debt() {
        let runtime = TestRuntime::new(1);
        let limiter = RateLimiter::default();
        let start_ns = runtime.now_ns();
        let rate = || if runtime.now_ns() == start_ns { 1000 } else { 0 };
        let callers = [1000; 3].map(|units| limiter.charge(&runtime, units, rate));
        assert_eq!(elapsed_ms(&runtime, all(callers)), 1000);
        let cancelled = runtime.within(Duration::from_secs(1), limiter.charge(&runtime, 1000, || 1));
        assert_eq!(elapsed_ms(&runtime, cancelled), 1000);
        assert_eq!(elapsed_ms(&runtime, limiter.charge(&runtime, 100, || 1000)), 100);
    }

    #[test]
    fn with_a_burst_the_rate_holds_although_the_core_is_often_late() {
        let runtime = TestRuntime::new(1);
        let limiter = RateLimiter::with_burst(Duration::from_millis(10));
        let work = async {
            for _ in 0..100 {
                runtime.sleep(Duration::from_millis(5)).await;
                for _ in 0..10 {
                    limiter.charge(&runtime, 100_000, || 100_000_000).await;
                }
            }
        };
        assert_eq!(elapsed_ms(&runtime, work), 1000);
    }
}
