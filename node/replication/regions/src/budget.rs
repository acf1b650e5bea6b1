//! Memory budgets and rate limits that a core's partitions share.

use evenkeel_host::Runtime;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

/// A fair semaphore of bytes. A request for more than the capacity is admitted alone.
pub(crate) struct Budget {
    capacity: usize,
    used: Cell<usize>,
    /// Waiters by ticket.
    queue: RefCell<BTreeMap<u64, Waker>>,
}

/// Reserved bytes, released on drop.
pub(crate) struct Permit<'a> {
    budget: &'a Budget,
    bytes: usize,
    /// Its position in the queue, until it is admitted.
    ticket: Option<u64>,
}

impl Budget {
    pub fn new(capacity: usize) -> Budget {
        Budget { capacity, used: Cell::new(0), queue: RefCell::default() }
    }

    pub fn used(&self) -> usize {
        self.used.get()
    }

    /// Reserves bytes, in order of arrival.
    pub async fn acquire(&self, bytes: usize) -> Permit<'_> {
        let ticket = self.queue.borrow().last_key_value().map_or(0, |(last, _)| last + 1);
        let mut permit = Permit { budget: self, bytes: 0, ticket: Some(ticket) };
        poll_fn(|context| {
            let mut queue = self.queue.borrow_mut();
            if queue.keys().next().is_none_or(|&first| first == ticket) && permit.fits(bytes) {
                queue.remove(&ticket);
                return Poll::Ready(());
            }
            queue.insert(ticket, context.waker().clone());
            Poll::Pending
        })
        .await;
        permit.ticket = None;
        permit.set(bytes);
        permit
    }
}

impl Permit<'_> {
    /// Changes the reservation if the budget allows it. Returns whether it does.
    pub fn resize(&mut self, bytes: usize) -> bool {
        let fits = self.fits(bytes);
        if fits {
            self.set(bytes);
        }
        fits
    }

    fn fits(&self, bytes: usize) -> bool {
        let others = self.budget.used() - self.bytes;
        others == 0 || others + bytes <= self.budget.capacity
    }

    fn set(&mut self, bytes: usize) {
        assert!(bytes == 0 || self.fits(bytes), "only a sole reservation exceeds the budget");
        self.budget.used.set(self.budget.used() - self.bytes + bytes);
        self.bytes = bytes;
        if let Some(next) = self.budget.queue.borrow().values().next() {
            next.wake_by_ref();
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.budget.queue.borrow_mut().remove(&ticket);
        }
        self.set(0);
    }
}

/// A rate limiter. Callers take turns, so a cancelled one leaves no debt and a new rate applies at once.
pub(crate) struct Pacer(Budget);

impl Pacer {
    pub fn new() -> Pacer {
        Pacer(Budget::new(1))
    }

    /// Waits for the time that `bytes` take at the current rate; not at all if that is 0.
    pub async fn charge(&self, runtime: &impl Runtime, bytes: u64, per_second: impl Fn() -> u64) {
        if bytes > 0 {
            let _turn = self.0.acquire(1).await;
            let wait_us = bytes.saturating_mul(1_000_000).checked_div(per_second());
            runtime.sleep(Duration::from_micros(wait_us.unwrap_or(0))).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::join::all;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use futures_util::FutureExt;

    #[test]
    fn small_requests_do_not_overtake_a_large_one_unless_it_is_cancelled() {
        let budget = Budget::new(10);
        let _held = budget.acquire(6).now_or_never().unwrap();
        let [mut large, mut small] = [8, 1].map(|bytes| Box::pin(budget.acquire(bytes)));
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        drop(large);
        let _small = small.now_or_never().unwrap();
        assert_eq!(budget.used(), 7);
    }

    #[test]
    fn only_a_sole_holder_exceeds_the_capacity() {
        let budget = Budget::new(10);
        let [mut one, other] = [4, 4].map(|bytes| budget.acquire(bytes).now_or_never().unwrap());
        assert!(one.resize(6) && !one.resize(7));
        drop(other);
        assert!(one.resize(50) && budget.acquire(1).now_or_never().is_none());
        drop(one);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn concurrent_callers_share_the_rate() {
        let (runtime, pacer) = (TestRuntime::new(1), Pacer::new());
        let start_ns = runtime.now_ns();
        let callers = [500, 1000, 0].map(|bytes| pacer.charge(&runtime, bytes, || 1000));
        runtime.block_on(&MemoryDisk::automatic(), all(callers));
        assert_eq!((runtime.now_ns() - start_ns) / 1_000_000, 1500);
    }
}
