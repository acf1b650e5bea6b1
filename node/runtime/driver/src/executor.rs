//! The portable backend's executor, which stands in for glommio: that cannot start without io_uring.
//!
//! As in glommio, tasks run in wake-up order.

use crate::{
    reactor::Reactor,
    tasks::{self, Priority, TrackedFuture},
};
use slab::Slab;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    mem::{self, ManuallyDrop},
    panic::{self, AssertUnwindSafe},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Wake, Waker},
};

struct Task {
    future: Pin<Box<dyn Future<Output = Option<()>>>>,
    waker: Waker,
}

thread_local! {
    /// A task's slot holds `None` while it is polled. Not dropped with the thread: `exit` in a panic hook would
    /// then run the destructors of all tasks.
    static TASKS: RefCell<ManuallyDrop<Slab<Option<Task>>>> = const { RefCell::new(ManuallyDrop::new(Slab::new())) };
    static QUEUE: RefCell<VecDeque<u32>> = RefCell::default();
}

/// Queues a task. Only [`tasks`] holds it, and calls it on the core's thread, once between two polls.
struct Schedule {
    index: u32,
}

impl Wake for Schedule {
    fn wake(self: Arc<Self>) {
        QUEUE.with_borrow_mut(|queue| queue.push_back(self.index));
    }
}

/// Adds a task to the calling core.
pub fn spawn(future: Pin<Box<dyn Future<Output = Option<()>>>>) {
    TASKS.with_borrow_mut(|tasks| {
        let index = tasks.insert(None) as u32;
        let waker = Waker::from(Arc::new(Schedule { index }));
        waker.wake_by_ref();
        tasks[index as usize] = Some(Task { future, waker });
    });
}

/// Runs tasks until `main` completes or one panics, then drops the rest.
pub fn run<T: 'static>(reactor: &Reactor, main: impl Future<Output = T> + 'static) -> T {
    let output = Rc::new(Cell::new(None));
    let sender = Rc::clone(&output);
    let main = TrackedFuture::new("main", Priority::Foreground, async move {
        sender.set(Some(main.await));
        tasks::end();
    });
    spawn(Box::pin(main));
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| run_until_ended(reactor)));
    // Dropping a task may spawn another.
    while !TASKS.with_borrow_mut(|tasks| mem::replace(&mut **tasks, Slab::new())).is_empty() {}
    outcome.unwrap_or_else(|panic| panic::resume_unwind(panic));
    output.take().expect("only the main task ends the core")
}

fn run_until_ended(reactor: &Reactor) {
    while !tasks::have_ended() {
        for _ in 0..QUEUE.with_borrow(VecDeque::len) {
            poll_next();
        }
        reactor.schedule();
    }
}

fn poll_next() {
    let index = QUEUE.with_borrow_mut(VecDeque::pop_front).expect("the caller checked the queue");
    // A task that woke itself in its last poll is queued, but gone.
    let Some(mut task) = TASKS.with_borrow_mut(|tasks| tasks.get_mut(index as usize)?.take()) else { return };
    if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_ready() {
        TASKS.with_borrow_mut(|tasks| tasks.remove(index as usize));
    } else {
        TASKS.with_borrow_mut(|tasks| tasks[index as usize] = Some(task));
    }
}
