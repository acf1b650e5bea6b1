//! Tracks ready tasks, so that the core knows when it may sleep or run background work, and times their polls.
//!
//! glommio does not expose whether any task is ready. Each task is therefore wrapped in [`TrackedFuture`], whose waker counts
//! it as ready and then wakes it in the executor. The waker is just a core id and a task id, free to clone and drop on any
//! thread. One that outlives its task may wake a later task spuriously.
//!
//! A *deferred* task is woken, but held back from the executor until the scheduler [resumes](resume_deferred) it.
//!
//! Other threads post the task id to the core's [`Mailbox`].
#![expect(unsafe_code, reason = "wakers without memory, and a future that is pinned within another")]

use crate::{
    cycles::Cycles,
    limits::SLICE_NS,
    mailbox::Mailbox,
    stall::{Stall, StallDetector},
    system,
};
use evenkeel_host::{Urgency, runtime::STARVATION_NS};
use slab::Slab;
use std::{
    cell::RefCell,
    collections::VecDeque,
    future::{Future, poll_fn},
    mem,
    pin::Pin,
    ptr,
    rc::Rc,
    task::{Context, Poll, RawWaker, RawWakerVTable, Waker},
    time::Duration,
};

/// Maximum slices of background work per pass of a saturated core.
const SLICES_MAX: u64 = 8;

thread_local! {
    static TASKS: RefCell<Option<Tasks>> = const { RefCell::new(None) };
}

struct Tasks {
    /// The core's mailbox id.
    core: u32,
    slots: Slab<Task>,
    ready: usize,
    has_ended: bool,
    /// Deferred tasks by urgency. Entries of tasks that have been resumed otherwise are skipped.
    deferred: [VecDeque<u32>; 2],
    /// The index of the queue whose turn it is.
    next_queue: usize,
    /// Since when deferred tasks have been waiting without any being resumed.
    starved_since: Cycles,
    /// Set while a task wakes itself in order to be deferred.
    deferring: Option<Urgency>,
    /// The task being polled.
    current: u32,
    /// When the last poll or scheduler step ended.
    slice_start: Cycles,
    stalls: Option<(StallDetector, StallObserver)>,
}

type StallObserver = Rc<dyn Fn(Stall)>;

/// When a woken task runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// In wake-up order.
    Foreground,
    /// Every wake-up is deferred.
    Background,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Deferred,
    Ready,
}

struct Task {
    /// The executor's waker, set on the first poll.
    waker: Option<Waker>,
    name: &'static str,
    priority: Priority,
    state: State,
    /// The time slice of its next or current poll.
    slice_ns: u64,
    /// Whether it has an entry in each deferred queue.
    is_queued: [bool; 2],
}

impl Tasks {
    fn wake(&mut self, number: u32) {
        let is_first = !self.has_deferred();
        let Some(task) = self.slots.get_mut(number as usize).filter(|task| task.state != State::Ready) else {
            return;
        };
        let urgency = self.deferring.or((task.priority == Priority::Background).then_some(Urgency::Low));
        let Some(urgency) = urgency.filter(|_| !self.has_ended) else {
            return self.schedule(number, SLICE_NS);
        };
        task.state = State::Deferred;
        if !mem::replace(&mut task.is_queued[urgency as usize], true) {
            self.deferred[urgency as usize].push_back(number);
        }
        if is_first {
            self.starved_since = Cycles::now();
        }
    }

    fn schedule(&mut self, number: u32, slice_ns: u64) {
        let task = &mut self.slots[number as usize];
        (task.state, task.slice_ns) = (State::Ready, slice_ns);
        self.ready += 1;
        // This only puts the task into its queue.
        if let Some(waker) = &task.waker {
            waker.wake_by_ref();
        }
    }

    fn has_deferred(&self) -> bool {
        self.deferred.iter().any(|queue| !queue.is_empty())
    }

    fn resume_next(&mut self, slice_ns: u64) {
        while self.has_deferred() {
            let queue = self.next_queue;
            self.next_queue = 1 - queue;
            let Some(number) = self.deferred[queue].pop_front() else { continue };
            let Some(task) = self.slots.get_mut(number as usize) else { continue };
            task.is_queued[queue] = false;
            if task.state == State::Deferred {
                return self.schedule(number, slice_ns);
            }
        }
    }

    /// Starts a new time slice, and returns the length of the last.
    fn next_slice(&mut self) -> u64 {
        let now = Cycles::now();
        now.ns_since(mem::replace(&mut self.slice_start, now))
    }

    fn end_poll(&mut self) -> Option<(Stall, StallObserver)> {
        let poll_ns = self.next_slice();
        let (detector, observer) = self.stalls.as_mut()?;
        let name = self.slots[self.current as usize].name;
        Some((detector.record_poll(name, poll_ns, system::thread_cpu_ns)?, Rc::clone(observer)))
    }
}

fn with_tasks<T>(act: impl FnOnce(&mut Tasks) -> T) -> T {
    TASKS.with_borrow_mut(|tasks| act(tasks.as_mut().expect("tasks run on the thread of a core")))
}

/// Binds this thread to the core that owns `mailbox`.
pub fn begin(mailbox: &Mailbox) {
    TASKS.set(Some(Tasks {
        core: mailbox.core(),
        slots: Slab::new(),
        ready: 0,
        has_ended: false,
        deferred: Default::default(),
        next_queue: 0,
        starved_since: Cycles::now(),
        deferring: None,
        current: 0,
        slice_start: Cycles::now(),
        stalls: None,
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
        for number in 0..tasks.slots.capacity() as u32 {
            tasks.wake(number);
        }
    });
}

/// Whether no task is ready, and the core has not ended.
pub fn are_idle() -> bool {
    with_tasks(|tasks| tasks.ready == 0 && !tasks.has_ended)
}

/// Whether [`end`] was called.
pub fn have_ended() -> bool {
    with_tasks(|tasks| tasks.has_ended)
}

/// Whether no task is left.
pub fn is_empty() -> bool {
    with_tasks(|tasks| tasks.slots.is_empty())
}

/// Whether a deferred task may be waiting.
pub fn has_deferred() -> bool {
    with_tasks(|tasks| tasks.has_deferred())
}

/// Resumes one deferred task if no other is ready, and otherwise shares out one slice per [`STARVATION_NS`] of waiting.
pub fn resume_deferred() {
    with_tasks(|tasks| {
        if !tasks.has_deferred() {
            return;
        }
        let slices = if tasks.ready == 0 { 1 } else { tasks.starved_since.elapsed_ns() / STARVATION_NS };
        let slices = slices.min(SLICES_MAX);
        let count = slices.min(tasks.deferred.iter().map(|queue| queue.len() as u64).sum());
        for _ in 0..count {
            tasks.resume_next(SLICE_NS * slices / count);
            tasks.starved_since = Cycles::now();
        }
    });
}

/// Defers the calling task. Any other wake-up of a foreground task resumes it early.
pub fn defer(urgency: Urgency) -> impl Future<Output = ()> {
    let mut urgency = Some(urgency);
    poll_fn(move |context| {
        if urgency.is_none() {
            return Poll::Ready(());
        }
        // Through the waker, which may be that of a combinator within the task.
        with_tasks(|tasks| tasks.deferring = urgency.take());
        context.waker().wake_by_ref();
        with_tasks(|tasks| tasks.deferring = None);
        Poll::Pending
    })
}

/// Whether the current poll has used up its time slice.
pub fn is_slice_over() -> bool {
    with_tasks(|tasks| tasks.slice_start.elapsed_ns() >= tasks.slots[tasks.current as usize].slice_ns)
}

/// Charges the time since the last poll to no task.
pub fn end_gap() {
    with_tasks(|tasks| {
        let gap_ns = tasks.next_slice();
        if let Some((detector, _)) = &mut tasks.stalls {
            detector.record_gap(gap_ns);
        }
    });
}

/// Renames the task being polled.
pub fn set_name(name: &'static str) {
    with_tasks(|tasks| tasks.slots[tasks.current as usize].name = name);
}

/// Reports polls of at least `threshold` from now on.
pub fn observe_stalls(threshold: Duration, observer: StallObserver) {
    end_gap();
    let detector = StallDetector::new(threshold, system::thread_cpu_ns());
    drop(with_tasks(|tasks| tasks.stalls.replace((detector, observer))));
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
    RawWakerVTable::new(|numbers| RawWaker::new(numbers, &WAKERS), wake_by_id, wake_by_id, drop);

fn wake_by_id(numbers: *const ()) {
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
    pub fn new(name: &'static str, priority: Priority, future: F) -> Self {
        let number = with_tasks(|tasks| {
            tasks.ready += 1;
            tasks.slots.insert(Task {
                waker: None,
                name,
                priority,
                state: State::Ready,
                slice_ns: SLICE_NS,
                is_queued: [false; 2],
            }) as u32
        });
        TrackedFuture { number, future }
    }
}

impl<F: Future> Future for TrackedFuture<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let number = self.number;
        let core = with_tasks(|tasks| {
            let task = &mut tasks.slots[number as usize];
            task.waker.get_or_insert_with(|| context.waker().clone());
            tasks.ready -= usize::from(mem::replace(&mut task.state, State::Waiting) == State::Ready);
            tasks.current = number;
            (!tasks.has_ended).then_some(tasks.core)
        });
        let Some(core) = core else { return Poll::Ready(None) };
        // SAFETY: the future is never moved out of its place, not by `drop` either.
        let future = unsafe { self.map_unchecked_mut(|counted| &mut counted.future) };
        let polled = future.poll(&mut Context::from_waker(&waker(core, number)));
        if let Some((stall, observer)) = with_tasks(Tasks::end_poll) {
            observer(stall);
            end_gap();
        }
        polled.map(Some)
    }
}

impl<F> Drop for TrackedFuture<F> {
    fn drop(&mut self) {
        // After a panic the thread may be ending already.
        let task = TASKS.try_with(|tasks| {
            let mut tasks = tasks.borrow_mut();
            let tasks = tasks.as_mut()?;
            let task = tasks.slots.remove(self.number as usize);
            tasks.ready -= usize::from(task.state == State::Ready);
            Some(task)
        });
        drop(task);
    }
}
