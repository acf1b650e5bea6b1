//! The one place where a shard's writers and followers wait for space.
//!
//! Each waiter has its own condition. Whatever may free space wakes them all, in the order in which they arrived, and
//! they check again. One timer serves the conditions that end with time.

use evenkeel_host::Runtime;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The longest time between two wake-ups. It bounds the cost of an event that wakes nobody.
const INTERVAL_NS_MAX: u64 = 100_000_000;
/// The shortest timer, so that a deadline in the past cannot keep the core busy.
const TIMER_NS_MIN: u64 = 50_000;
/// Up to this many waiters are woken by every event.
const FEW_WAITERS: usize = 16;
/// For each further one, wake-ups are this much further apart. Checks then take a small part of the CPU, however many wait.
const INTERVAL_NS_PER_WAITER: u64 = 10_000;

pub(crate) struct Waiters<R> {
    runtime: R,
    wakers: RefCell<VecDeque<Waker>>,
    /// The wake-ups so far.
    round: Cell<u64>,
    /// Events before this time share one wake-up.
    earliest_ns: Cell<u64>,
    /// When the next wake-up is due without an event.
    deadline_ns: Cell<u64>,
    is_timer_running: Cell<bool>,
    timer: Cell<Option<Waker>>,
}

impl<R: Runtime> Waiters<R> {
    pub(crate) fn new(runtime: R) -> Rc<Self> {
        Rc::new(Waiters {
            runtime,
            wakers: RefCell::default(),
            round: Cell::new(0),
            earliest_ns: Cell::new(0),
            deadline_ns: Cell::new(u64::MAX),
            is_timer_running: Cell::new(false),
            timer: Cell::new(None),
        })
    }

    /// Resolves once `is_ready` holds. It is checked now and after each wake-up.
    pub(crate) async fn until(self: &Rc<Self>, mut is_ready: impl FnMut() -> bool) {
        while !is_ready() {
            self.wake_at(self.runtime.now_ns() + INTERVAL_NS_MAX);
            if !self.is_timer_running.replace(true) {
                self.runtime.spawn(Rc::clone(self).run_timer());
            }
            self.next_round().await;
        }
    }

    async fn next_round(&self) {
        let round = self.round.get();
        let mut registered: Option<Waker> = None;
        poll_fn(|context| {
            if self.round.get() != round {
                return Poll::Ready(());
            }
            if !registered.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                self.wakers.borrow_mut().push_back(registered.insert(context.waker().clone()).clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Reports an event that may have freed space. The caller must hold no borrow of the engine's state.
    #[inline]
    pub(crate) fn wake(&self) {
        if self.wakers.borrow().is_empty() {
            return;
        }
        if self.runtime.now_ns() < self.earliest_ns.get() {
            self.wake_at(self.earliest_ns.get());
        } else {
            self.wake_all();
        }
    }

    /// Requests a wake-up by this time. An earlier wake-up cancels the request.
    pub(crate) fn wake_at(&self, at_ns: u64) {
        if at_ns < self.deadline_ns.get() {
            self.deadline_ns.set(at_ns);
            if let Some(timer) = self.timer.take() {
                timer.wake();
            }
        }
    }

    fn wake_all(&self) {
        let count = self.wakers.borrow().len();
        let interval_ns = count.saturating_sub(FEW_WAITERS) as u64 * INTERVAL_NS_PER_WAITER;
        self.earliest_ns.set(self.runtime.now_ns() + interval_ns.min(INTERVAL_NS_MAX));
        self.deadline_ns.set(u64::MAX);
        self.round.update(|round| round + 1);
        for _ in 0..count {
            // Waking may drop a task, which may report another event.
            let waker = self.wakers.borrow_mut().pop_front();
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Runs while there is a deadline.
    async fn run_timer(self: Rc<Self>) {
        while self.deadline_ns.get() < u64::MAX {
            let deadline_ns = self.deadline_ns.get();
            let wait_ns = deadline_ns.saturating_sub(self.runtime.now_ns()).max(TIMER_NS_MIN);
            let advanced = poll_fn(|context| {
                self.timer.set(Some(context.waker().clone()));
                if self.deadline_ns.get() < deadline_ns { Poll::Ready(()) } else { Poll::Pending }
            });
            self.runtime.within(Duration::from_nanos(wait_ns), advanced).await;
            if self.deadline_ns.get() <= self.runtime.now_ns() {
                self.wake_all();
            }
        }
        self.timer.take();
        self.is_timer_running.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    const MILLISECOND_NS: u64 = 1_000_000;

    struct Fixture {
        runtime: TestRuntime,
        waiters: Rc<Waiters<TestRuntime>>,
        is_open: Rc<Cell<bool>>,
        checks: Rc<Cell<u64>>,
        /// Each waiter that has resumed, and when.
        resumed: Rc<RefCell<Vec<(usize, u64)>>>,
    }

    impl Fixture {
        fn with_waiters(count: usize) -> Fixture {
            let runtime = TestRuntime::new(1);
            let fixture = Fixture {
                waiters: Waiters::new(runtime.clone()),
                runtime,
                is_open: Rc::default(),
                checks: Rc::default(),
                resumed: Rc::default(),
            };
            for index in 0..count {
                fixture.add_waiter(index);
            }
            fixture
        }

        fn add_waiter(&self, index: usize) {
            let runtime = self.runtime.clone();
            let waiters = self.waiters.clone();
            let is_open = self.is_open.clone();
            let checks = self.checks.clone();
            let resumed = self.resumed.clone();
            self.runtime.spawn(async move {
                let is_ready = || {
                    checks.update(|count| count + 1);
                    is_open.get()
                };
                waiters.until(is_ready).await;
                resumed.borrow_mut().push((index, runtime.now_ns()));
            });
            self.runtime.run_ready();
        }

        fn pass(&self, duration_ns: u64) {
            self.runtime.pass(&MemoryDisk::automatic(), Duration::from_nanos(duration_ns));
        }
    }

    #[test]
    fn waiters_resume_at_an_event_or_a_deadline_and_do_not_poll() {
        let fixture = Fixture::with_waiters(3);
        fixture.pass(50 * MILLISECOND_NS);
        assert_eq!(fixture.checks.get(), 3);
        fixture.is_open.set(true);
        fixture.waiters.wake();
        fixture.runtime.run_ready();
        let now_ns = fixture.runtime.now_ns();
        assert_eq!(fixture.resumed.take(), [(0, now_ns), (1, now_ns), (2, now_ns)]);

        fixture.is_open.set(false);
        fixture.add_waiter(3);
        fixture.is_open.set(true);
        fixture.waiters.wake_at(now_ns + 7 * MILLISECOND_NS);
        fixture.pass(10 * MILLISECOND_NS);
        assert_eq!(fixture.resumed.take(), [(3, now_ns + 7 * MILLISECOND_NS)]);
    }

    #[test]
    fn a_missed_event_delays_a_waiter_by_one_interval() {
        let fixture = Fixture::with_waiters(1);
        let began_ns = fixture.runtime.now_ns();
        fixture.pass(INTERVAL_NS_MAX * 3 / 2);
        fixture.is_open.set(true);
        fixture.pass(3 * INTERVAL_NS_MAX);
        assert_eq!(fixture.resumed.take(), [(0, began_ns + 2 * INTERVAL_NS_MAX)]);
        assert!(!fixture.waiters.is_timer_running.get());
    }

    #[test]
    fn many_waiters_share_the_wake_ups_of_frequent_events() {
        let fixture = Fixture::with_waiters(1000);
        for _ in 0..1000 {
            fixture.waiters.wake();
            fixture.pass(MILLISECOND_NS / 10);
        }
        assert!((10_000..=13_000).contains(&fixture.checks.get()), "{}", fixture.checks.get());
    }
}
