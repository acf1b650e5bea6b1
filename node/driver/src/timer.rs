//! A core's timers, ordered by deadline. They use no kernel timers: the earliest ([`next`]) sets the sleep timeout.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::poll_fn,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

/// Deadline and a unique tie-breaker.
type Key = (Instant, u64);

struct Timers {
    waiting: BTreeMap<Key, Waker>,
    made: u64,
}

thread_local! {
    static TIMERS: RefCell<Timers> = const { RefCell::new(Timers { waiting: BTreeMap::new(), made: 0 }) };
}

/// When the earliest timer of this core is due.
pub fn next() -> Option<Instant> {
    TIMERS.with_borrow(|timers| timers.waiting.first_key_value().map(|((due, _), _)| *due))
}

/// Wakes the tasks whose timers are due, the earliest first.
pub fn fire(now: Instant) {
    let take = |timers: &mut Timers| {
        timers.waiting.first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove())
    };
    while let Some(waker) = TIMERS.with_borrow_mut(take) {
        waker.wake();
    }
}

/// Resolves when `duration` has passed since it was first polled.
pub async fn sleep(duration: Duration) {
    let (mut timer, deadline) = (Timer::new(), Instant::now().checked_add(duration));
    poll_fn(|context| timer.poll_at(context, deadline)).await;
}

/// A timer on the calling core, for a deadline that may move.
#[derive(Debug, Default)]
pub struct Timer {
    key: Option<Key>,
}

impl Timer {
    /// A timer that is not set.
    pub fn new() -> Timer {
        Timer::default()
    }

    /// Ready when `deadline` has passed. Otherwise the task is woken then.
    pub fn poll_at(&mut self, context: &mut Context<'_>, deadline: Option<Instant>) -> Poll<()> {
        let ahead = deadline.filter(|deadline| *deadline > Instant::now());
        if self.key.map(|(due, _)| due) != ahead {
            self.clear();
        }
        let Some(due) = ahead else { return deadline.map_or(Poll::Pending, |_| Poll::Ready(())) };
        let waker = context.waker().clone();
        let former = TIMERS.with_borrow_mut(|timers| {
            timers.made += 1;
            timers.waiting.insert(*self.key.get_or_insert((due, timers.made)), waker)
        });
        // Dropping a waker may run arbitrary code.
        drop(former);
        Poll::Pending
    }

    fn clear(&mut self) {
        if let Some(key) = self.key.take() {
            // After a panic the thread may be ending already.
            drop(TIMERS.try_with(|timers| timers.borrow_mut().waiting.remove(&key)));
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.clear();
    }
}
