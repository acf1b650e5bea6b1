//! A core's timers, ordered by deadline. They use no kernel timers: the earliest sets the sleep timeout.
//!
//! The clock is read only when the cycle counter suggests that a deadline has passed. A timer never fires early.

mod heap;

use crate::cycles::Cycles;
use heap::Heap;
use slab::Slab;
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    marker::PhantomData,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

/// How far the cycle counter is trusted to extrapolate a clock read.
const ESTIMATE_NS_MAX: u64 = 1_000_000;

struct Timers {
    /// Deadlines, each with a number that keeps equal ones in order.
    deadlines: Heap<(Instant, u64)>,
    /// A slot belongs to its [`Timer`], even after that has fired.
    wakers: Slab<Option<Waker>>,
    next_id: u64,
}

thread_local! {
    static TIMERS: RefCell<Timers> =
        RefCell::new(Timers { deadlines: Heap::new(), wakers: Slab::new(), next_id: 0 });
    static LAST_READ: Cell<(Cycles, Instant)> = Cell::new((Cycles::now(), Instant::now()));
}

pub fn now() -> Instant {
    let read = (Cycles::now(), Instant::now());
    LAST_READ.set(read);
    read.1
}

fn estimate() -> Instant {
    let (cycles, read) = LAST_READ.get();
    let elapsed_ns = cycles.elapsed_ns();
    if elapsed_ns < ESTIMATE_NS_MAX { read + Duration::from_nanos(elapsed_ns) } else { now() }
}

fn has_passed(deadline: Instant) -> bool {
    deadline <= LAST_READ.get().1 || deadline <= estimate() && deadline <= now()
}

/// Time until the earliest timer of this core is due.
pub fn until_next() -> Option<Duration> {
    TIMERS.with_borrow(|timers| timers.deadlines.first()).map(|((due, _), _)| due - estimate())
}

/// Wakes the tasks whose timers are due, the earliest first.
pub fn fire() {
    let take = |timers: &mut Timers| {
        let (_, id) = timers.deadlines.first().filter(|((due, _), _)| has_passed(*due))?;
        timers.deadlines.remove(id);
        timers.wakers[id as usize].take()
    };
    while let Some(waker) = TIMERS.with_borrow_mut(take) {
        waker.wake();
    }
}

/// Resolves when `duration` has passed since it was first polled.
pub async fn sleep(duration: Duration) {
    let mut timer = Timer::new();
    let deadline = now().checked_add(duration);
    poll_fn(|context| timer.poll_at(context, deadline)).await;
}

/// A timer on the calling core, for a deadline that may move.
#[derive(Debug, Default)]
pub struct Timer {
    /// Its deadline and slot.
    entry: Option<(Instant, u32)>,
    not_send: PhantomData<*const ()>,
}

impl Timer {
    /// A timer that is not set.
    pub fn new() -> Timer {
        Timer::default()
    }

    /// Ready when `deadline` has passed. Otherwise the task is woken then.
    pub fn poll_at(&mut self, context: &mut Context<'_>, deadline: Option<Instant>) -> Poll<()> {
        let ahead = deadline.filter(|deadline| !has_passed(*deadline));
        if self.entry.map(|(due, _)| due) != ahead {
            self.clear();
        }
        let Some(due) = ahead else { return deadline.map_or(Poll::Pending, |_| Poll::Ready(())) };
        let waker = context.waker().clone();
        let old = TIMERS.with_borrow_mut(|timers| {
            let (_, id) = *self.entry.get_or_insert_with(|| {
                let id = timers.wakers.insert(None) as u32;
                timers.next_id += 1;
                timers.deadlines.insert((due, timers.next_id), id);
                (due, id)
            });
            timers.wakers[id as usize].replace(waker)
        });
        // Dropping a waker may run arbitrary code.
        drop(old);
        Poll::Pending
    }

    fn clear(&mut self) {
        let Some((_, id)) = self.entry.take() else { return };
        // After a panic the thread may be ending already.
        drop(TIMERS.try_with(|timers| {
            let mut timers = timers.borrow_mut();
            timers.deadlines.remove(id);
            timers.wakers.remove(id as usize)
        }));
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.clear();
    }
}
