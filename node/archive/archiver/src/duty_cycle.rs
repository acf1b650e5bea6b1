//! Limits the CPU share of a computation on the store's thread.
//!
//! A low priority is not enough: the thread still shares caches, memory bandwidth and CPU quotas with the cores, and
//! its own uploads wait while it computes.

use evenkeel_host::Runtime;
use evenkeel_host::runtime::yield_now;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// The share of work that never pauses. It still yields to uploads.
pub(crate) const FULL_PERCENT: u64 = 100;
/// Work between two pauses.
const SLICE_NS: u64 = 2_000_000;
/// A slice in which the thread was descheduled looks longer than it was.
const PAUSE_NS_MAX: u64 = 100_000_000;

/// Runs a future in slices, with pauses in proportion to the time spent polling it.
pub(crate) struct DutyCycle<R> {
    runtime: R,
    percent: u64,
    poll_began_ns: Cell<u64>,
    /// The duration of the completed polls since the last pause.
    worked_ns: Cell<u64>,
}

impl<R: Runtime> DutyCycle<R> {
    pub fn new(runtime: R, percent: u64) -> Self {
        assert!((1..=FULL_PERCENT).contains(&percent), "a share of one CPU");
        DutyCycle { runtime, percent, poll_began_ns: Cell::new(0), worked_ns: Cell::new(0) }
    }

    pub async fn run<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        loop {
            let slice = poll_fn(|context| {
                self.poll_began_ns.set(self.runtime.now_ns());
                let polled = work.as_mut().poll(context);
                self.worked_ns.set(self.slice_ns());
                match polled {
                    Poll::Ready(output) => Poll::Ready(Some(output)),
                    Poll::Pending if self.worked_ns.get() >= SLICE_NS => Poll::Ready(None),
                    Poll::Pending => Poll::Pending,
                }
            });
            if let Some(output) = slice.await {
                return output;
            }
            match self.worked_ns.take() * (FULL_PERCENT - self.percent) / self.percent {
                0 => yield_now().await,
                pause_ns => self.runtime.sleep(Duration::from_nanos(pause_ns.min(PAUSE_NS_MAX))).await,
            }
        }
    }

    /// Ends the slice if it is used up. For work inside [`run`](Self::run) that rarely waits.
    pub async fn yield_if_due(&self) {
        if self.slice_ns() >= SLICE_NS {
            yield_now().await;
        }
    }

    /// The work since the last pause, including the current poll.
    fn slice_ns(&self) -> u64 {
        self.worked_ns.get() + (self.runtime.now_ns() - self.poll_began_ns.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    const MS: u64 = 1_000_000;

    #[test]
    fn computing_is_paid_for_with_pauses_and_waiting_is_not() {
        for (percent, expected_ms) in [(25, 1400), (50, 1200), (FULL_PERCENT, 1100)] {
            let runtime = TestRuntime::new(1);
            let duty = DutyCycle::new(runtime.clone(), percent);
            let work = async {
                runtime.sleep(Duration::from_secs(1)).await;
                for _ in 0..100 {
                    runtime.advance_to(runtime.now_ns() + MS);
                    assert!(duty.slice_ns() <= SLICE_NS, "a slice of {} ns", duty.slice_ns());
                    duty.yield_if_due().await;
                }
            };
            runtime.block_on(&MemoryDisk::automatic(), duty.run(work));
            assert_eq!(runtime.now_ns() / MS, expected_ms, "at {percent} %");
        }
    }
}
