//! A fair semaphore for the tasks of one core.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// Admits `N` holders at a time, in order of arrival. Clones share the permits.
#[derive(Clone, Default)]
pub(crate) struct Semaphore<const N: usize> {
    /// Holders, then waiters.
    tickets: Rc<RefCell<BTreeMap<u64, Option<Waker>>>>,
}

/// A permit, released on drop.
pub(crate) struct Permit<const N: usize> {
    semaphore: Semaphore<N>,
    ticket: u64,
}

impl<const N: usize> Semaphore<N> {
    /// The number of holders and waiters.
    pub fn users(&self) -> usize {
        self.tickets.borrow().len()
    }

    pub fn try_acquire(&self) -> Option<Permit<N>> {
        (self.users() < N).then(|| self.enqueue())
    }

    pub async fn acquire(&self) -> Permit<N> {
        let permit = self.enqueue();
        poll_fn(|context| {
            let mut tickets = self.tickets.borrow_mut();
            if tickets.keys().take(N).any(|ticket| *ticket == permit.ticket) {
                return Poll::Ready(());
            }
            tickets.insert(permit.ticket, Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
        permit
    }

    fn enqueue(&self) -> Permit<N> {
        let mut tickets = self.tickets.borrow_mut();
        let ticket = tickets.last_key_value().map_or(0, |(last, _)| last + 1);
        tickets.insert(ticket, None);
        Permit { semaphore: self.clone(), ticket }
    }
}

impl<const N: usize> Drop for Permit<N> {
    fn drop(&mut self) {
        let mut tickets = self.semaphore.tickets.borrow_mut();
        tickets.remove(&self.ticket);
        let admitted = tickets.values_mut().nth(N - 1).and_then(Option::take);
        drop(tickets);
        admitted.into_iter().for_each(Waker::wake);
    }
}
