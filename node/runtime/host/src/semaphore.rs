//! A fair, weighted semaphore for the tasks of one core. It takes no lock, and allocates only for waiters.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// Grants units in order of arrival. A request for more than the capacity is admitted alone. Clones share the units.
#[derive(Clone)]
pub struct Semaphore(Rc<RefCell<State>>);

struct State {
    capacity: usize,
    used: usize,
    next_ticket: u64,
    /// The units that each waiter needs, by ticket.
    waiters: BTreeMap<u64, (usize, Waker)>,
}

/// Units of a [`Semaphore`], released on drop.
pub struct Permit {
    semaphore: Semaphore,
    units: usize,
    /// Its key among the waiters, if it had to wait.
    ticket: Option<u64>,
}

impl Semaphore {
    pub fn new(capacity: usize) -> Semaphore {
        Semaphore(Rc::new(RefCell::new(State {
            capacity,
            used: 0,
            next_ticket: 0,
            waiters: BTreeMap::new(),
        })))
    }

    /// The units that are held.
    pub fn used(&self) -> usize {
        self.0.borrow().used
    }

    /// The number of holders and waiters, if each takes one unit.
    pub fn users(&self) -> usize {
        self.used() + self.0.borrow().waiters.len()
    }

    pub fn try_acquire(&self, units: usize) -> Option<Permit> {
        let mut state = self.0.borrow_mut();
        (state.waiters.is_empty() && fits(state.used, units, state.capacity)).then(|| {
            state.used += units;
            Permit { semaphore: self.clone(), units, ticket: None }
        })
    }

    pub async fn acquire(&self, units: usize) -> Permit {
        if let Some(permit) = self.try_acquire(units) {
            return permit;
        }
        let ticket = self.enqueue(units);
        // If this future is dropped, so is the permit, which leaves the queue.
        let permit = Permit { semaphore: self.clone(), units, ticket: Some(ticket) };
        poll_fn(|context| match self.0.borrow_mut().waiters.get_mut(&ticket) {
            Some((_, waker)) => {
                waker.clone_from(context.waker());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
        permit
    }

    fn enqueue(&self, units: usize) -> u64 {
        let state = &mut *self.0.borrow_mut();
        state.next_ticket += 1;
        state.waiters.insert(state.next_ticket, (units, Waker::noop().clone()));
        state.next_ticket
    }

    /// Grants units before the waiters run, so that one that is polled late does not delay those behind it.
    fn admit_waiters(&self) {
        while let Some(waker) = self.admit_first() {
            waker.wake();
        }
    }

    fn admit_first(&self) -> Option<Waker> {
        let state = &mut *self.0.borrow_mut();
        let first =
            state.waiters.first_entry().filter(|first| fits(state.used, first.get().0, state.capacity));
        let (units, waker) = first?.remove();
        state.used += units;
        Some(waker)
    }
}

impl Permit {
    /// Changes the units held, if the capacity allows it. Returns whether it does.
    pub fn resize(&mut self, units: usize) -> bool {
        let mut state = self.semaphore.0.borrow_mut();
        let others = state.used - self.units;
        if !fits(others, units, state.capacity) {
            return false;
        }
        (state.used, self.units) = (others + units, units);
        drop(state);
        self.semaphore.admit_waiters();
        true
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.semaphore.0.borrow_mut();
        let waiter = self.ticket.and_then(|ticket| state.waiters.remove(&ticket));
        if waiter.is_none() {
            state.used -= self.units;
        }
        drop(state);
        self.semaphore.admit_waiters();
    }
}

fn fits(others: usize, units: usize, capacity: usize) -> bool {
    others == 0 || others + units <= capacity
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::Context;

    fn poll(future: &mut Pin<Box<impl Future<Output = Permit>>>) -> Poll<Permit> {
        future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn small_requests_do_not_overtake_a_large_one_unless_it_is_cancelled() {
        let semaphore = Semaphore::new(10);
        let _held = semaphore.try_acquire(6).unwrap();
        let [mut large, mut small] = [8, 1].map(|units| Box::pin(semaphore.acquire(units)));
        assert!(poll(&mut large).is_pending() && poll(&mut small).is_pending());
        drop(large);
        let small = poll(&mut small);
        assert!(small.is_ready() && semaphore.used() == 7);
    }

    #[test]
    fn only_a_sole_holder_exceeds_the_capacity() {
        let semaphore = Semaphore::new(10);
        let [mut one, other] = [4, 4].map(|units| semaphore.try_acquire(units).unwrap());
        assert!(one.resize(6) && !one.resize(7));
        drop(other);
        assert!(one.resize(50) && semaphore.try_acquire(1).is_none());
        drop(one);
        assert_eq!(semaphore.used(), 0);
    }

    #[test]
    fn a_waiter_that_is_cancelled_after_its_admission_passes_the_units_on() {
        let semaphore = Semaphore::new(1);
        let held = semaphore.try_acquire(1).unwrap();
        let [mut first, mut second] = [1, 1].map(|units| Box::pin(semaphore.acquire(units)));
        assert!(poll(&mut first).is_pending() && poll(&mut second).is_pending());
        assert_eq!(semaphore.users(), 3);
        drop(held);
        assert!(poll(&mut second).is_pending());
        drop(first);
        assert!(poll(&mut second).is_ready());
        assert_eq!(semaphore.users(), 0);
    }
}
