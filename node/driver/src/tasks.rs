//! Tracks ready tasks, so that the core knows when it may sleep.
//!
//! glommio does not expose whether any task is ready. Each task is therefore wrapped in [`TrackedFuture`], whose waker counts
//! it as ready and then wakes it in the executor. The waker is just a core id and a task id, free to clone and drop on any
//! thread. One that outlives its task may wake a later task spuriously.
//!
//! Other threads post the task id to the core's [`Mailbox`].
#![expect(unsafe_code, reason = "wakers without memory, and a future that is pinned within another")]

use crate::{mailbox::Mailbox, slots::Slots};
use std::{
    cell::RefCell,
    future::Future,
    pin::Pin,
    ptr,
    task::{Context, Poll, RawWaker, RawWakerVTable, Waker},
};

thread_local! {
    static TASKS: RefCell<Option<Tasks>> = const { RefCell::new(None) };
}

struct Tasks {
    /// The core's mailbox id.
    core: u32,
    slots: Slots<Task>,
    ready: usize,
    has_ended: bool,
}

struct Task {
    /// The executor's waker, set on the first poll.
    waker: Option<Waker>,
    is_ready: bool,
}

impl Tasks {
    fn wake(&mut self, number: u32) {
        let Some(task) = self.slots.find(number).filter(|task| !task.is_ready) else { return };
        task.is_ready = true;
        self.ready += 1;
        // This only puts the task into its queue.
        task.waker.iter().for_each(Waker::wake_by_ref);
    }
}

fn with_tasks<T>(act: impl FnOnce(&mut Tasks) -> T) -> T {
    TASKS.with_borrow_mut(|tasks| act(tasks.as_mut().expect("tasks run on the thread of a core")))
}

/// Binds this thread to the core that owns `mailbox`.
pub fn begin(mailbox: &Mailbox) {
    TASKS.set(Some(Tasks {
        core: mailbox.core(),
        slots: Slots::with_capacity(0),
        ready: 0,
        has_ended: false,
    }));
}

/// Whether the calling thread runs a core. It never panics, so a panic hook may call it.
pub fn is_core_thread() -> bool {
    TASKS.try_with(|tasks| tasks.try_borrow().map_or(true, |tasks| tasks.is_some())).unwrap_or(false)
}

/// Cancels all tasks: each is woken and dropped on its next poll.
pub fn end() {
    with_tasks(|tasks| {
        tasks.has_ended = true;
        tasks.slots.indices().for_each(|number| tasks.wake(number));
    });
}

/// Whether no task is ready, and the core has not ended.
pub fn are_waiting() -> bool {
    with_tasks(|tasks| tasks.ready == 0 && !tasks.has_ended)
}

/// Whether [`end`] was called.
pub fn have_ended() -> bool {
    with_tasks(|tasks| tasks.has_ended)
}

/// Wakes a task of any core, from any thread.
pub fn wake(core: u32, number: u32) {
    let wake_here = |tasks: &RefCell<Option<Tasks>>| {
        tasks.borrow_mut().as_mut().filter(|tasks| tasks.core == core).map(|tasks| tasks.wake(number))
    };
    if !matches!(TASKS.try_with(wake_here), Ok(Some(()))) {
        Mailbox::post(core, number);
    }
}

const _: () = assert!(usize::BITS == 2 * u32::BITS, "a waker holds two numbers instead of a pointer");

static WAKERS: RawWakerVTable =
    RawWakerVTable::new(|numbers| RawWaker::new(numbers, &WAKERS), wake_by_numbers, wake_by_numbers, drop);

fn wake_by_numbers(numbers: *const ()) {
    wake((numbers.addr() >> u32::BITS) as u32, numbers.addr() as u32);
}

fn waker(core: u32, number: u32) -> Waker {
    let numbers = ptr::without_provenance((core as usize) << u32::BITS | number as usize);
    // SAFETY: the functions never dereference the pointer, and any thread may call them at any time.
    unsafe { Waker::new(numbers, &WAKERS) }
}

/// Wraps a task's future. Counts as ready until first polled, and resolves to `None` if the core stops first.
pub struct TrackedFuture<F> {
    number: u32,
    future: F,
}

impl<F> TrackedFuture<F> {
    /// Counts a new task of the calling core.
    pub fn new(future: F) -> Self {
        let number = with_tasks(|tasks| {
            tasks.ready += 1;
            tasks.slots.insert(Task { waker: None, is_ready: true })
        });
        TrackedFuture { number, future }
    }
}

impl<F: Future> Future for TrackedFuture<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let number = self.number;
        let core = with_tasks(|tasks| {
            let task = tasks.slots.get_mut(number);
            task.waker.get_or_insert_with(|| context.waker().clone());
            tasks.ready -= usize::from(std::mem::take(&mut task.is_ready));
            (!tasks.has_ended).then_some(tasks.core)
        });
        let Some(core) = core else { return Poll::Ready(None) };
        // SAFETY: the future is never moved out of its place, not by `drop` either.
        let future = unsafe { self.map_unchecked_mut(|counted| &mut counted.future) };
        future.poll(&mut Context::from_waker(&waker(core, number))).map(Some)
    }
}

impl<F> Drop for TrackedFuture<F> {
    fn drop(&mut self) {
        // After a panic the thread may be ending already.
        let task = TASKS.try_with(|tasks| {
            let mut tasks = tasks.borrow_mut();
            let tasks = tasks.as_mut()?;
            let task = tasks.slots.remove(self.number);
            tasks.ready -= usize::from(task.is_ready);
            Some(task)
        });
        drop(task);
    }
}
