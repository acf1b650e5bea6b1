//! The portable backend's executor, which stands in for glommio: that cannot start without io_uring.
//!
//! As in glommio, each queue runs in wake-up order, and background tasks get a fixed share of a busy core.

use crate::{
    limits::{BACKGROUND_SHARES, FOREGROUND_SHARES},
    reactor::Reactor,
    slots::Slots,
    tasks::{self, TrackedFuture},
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    mem::{self, ManuallyDrop},
    panic::{self, AssertUnwindSafe},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::{Duration, Instant},
};

/// The most run time that one background poll is charged. A longer one was probably descheduled.
const CHARGE_MAX: Duration = Duration::from_millis(1);

/// A run queue.
#[derive(Clone, Copy, Debug)]
pub enum Priority {
    Foreground,
    Background,
}

struct Task {
    future: Pin<Box<dyn Future<Output = Option<()>>>>,
    waker: Waker,
}

thread_local! {
    /// A task's slot holds `None` while it is polled. Not dropped with the thread: `exit` in a panic hook would
    /// then run the destructors of all tasks.
    static TASKS: RefCell<ManuallyDrop<Slots<Option<Task>>>> = RefCell::new(ManuallyDrop::new(Slots::with_capacity(0)));
    static QUEUES: RefCell<[VecDeque<u32>; 2]> = RefCell::default();
}

/// Queues a task. Only [`tasks`] holds it, and calls it on the core's thread, once between two polls.
struct Schedule {
    index: u32,
    priority: Priority,
}

impl Wake for Schedule {
    fn wake(self: Arc<Self>) {
        QUEUES.with_borrow_mut(|queues| queues[self.priority as usize].push_back(self.index));
    }
}

/// Adds a task to the calling core.
pub fn spawn(priority: Priority, future: Pin<Box<dyn Future<Output = Option<()>>>>) {
    TASKS.with_borrow_mut(|tasks| {
        let index = tasks.insert(None);
        let waker = Waker::from(Arc::new(Schedule { index, priority }));
        waker.wake_by_ref();
        *tasks.get_mut(index) = Some(Task { future, waker });
    });
}

/// Runs tasks until `main` completes or one panics, then drops the rest.
pub fn run<T: 'static>(reactor: &Reactor, main: impl Future<Output = T> + 'static) -> T {
    let output = Rc::new(Cell::new(None));
    let sender = Rc::clone(&output);
    let main = TrackedFuture::new(async move {
        sender.set(Some(main.await));
        tasks::end();
    });
    spawn(Priority::Foreground, Box::pin(main));
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| run_until_ended(reactor)));
    // Dropping a task may spawn another.
    while !TASKS.with_borrow_mut(|tasks| mem::replace(&mut **tasks, Slots::with_capacity(0))).is_empty() {}
    outcome.unwrap_or_else(|panic| panic::resume_unwind(panic));
    output.take().expect("only the main task ends the core")
}

fn run_until_ended(reactor: &Reactor) {
    let mut background_due = Instant::now();
    while !tasks::have_ended() {
        for _ in 0..queued(Priority::Foreground) {
            poll_next(Priority::Foreground);
        }
        if queued(Priority::Background) > 0 {
            let start = Instant::now();
            if queued(Priority::Foreground) == 0 || start >= background_due {
                poll_next(Priority::Background);
                let end = Instant::now();
                background_due =
                    end + (end - start).min(CHARGE_MAX) * (FOREGROUND_SHARES / BACKGROUND_SHARES);
            }
        }
        reactor.wait_for_work();
        reactor.poll_if_due();
    }
}

fn queued(priority: Priority) -> usize {
    QUEUES.with_borrow(|queues| queues[priority as usize].len())
}

fn poll_next(priority: Priority) {
    let index = QUEUES.with_borrow_mut(|queues| queues[priority as usize].pop_front());
    let index = index.expect("the caller checked the queue");
    // A task that woke itself in its last poll is queued, but gone.
    let Some(mut task) = TASKS.with_borrow_mut(|tasks| tasks.find(index)?.take()) else { return };
    if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_ready() {
        TASKS.with_borrow_mut(|tasks| tasks.remove(index));
    } else {
        TASKS.with_borrow_mut(|tasks| *tasks.get_mut(index) = Some(task));
    }
}
