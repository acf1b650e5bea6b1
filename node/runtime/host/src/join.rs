//! Runs futures concurrently within one task.

use crate::{Runtime, Urgency};
use std::future::{Future, poll_fn};
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};

/// Runs futures concurrently, starting them and returning their results in order.
pub fn all<F: Future, I: IntoIterator<Item = F>>(futures: I) -> Join<I::IntoIter, F> {
    at_most(usize::MAX, futures)
}

/// Like `all`, with at most `limit` futures in flight.
pub fn at_most<F: Future, I: IntoIterator<Item = F>>(limit: usize, futures: I) -> Join<I::IntoIter, F> {
    let slots = Slots { waiting: futures.into_iter(), started: Vec::new(), ends_all: |_| false };
    Join { slots, window: Window::new(limit) }
}

/// Like `all`, but the first error drops the other futures.
///
/// # Errors
/// That one.
pub async fn try_all<T, E, F>(futures: impl IntoIterator<Item = F>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut join = all(futures);
    join.slots.ends_all = Result::is_err;
    join.await.into_iter().collect()
}

/// The future of [`all`] and [`at_most`]. As an `async fn` it would take twice the machine code, for each of its callers.
#[must_use = "futures do nothing unless they are awaited"]
pub struct Join<I, F: Future> {
    slots: Slots<I, F>,
    window: Window,
}

// Only the futures are pinned, each in its box.
impl<I, F: Future> Unpin for Join<I, F> {}

impl<I: Iterator<Item = F>, F: Future> Future for Join<I, F> {
    type Output = Vec<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Join { slots, window } = &mut *self;
        ready!(window.poll(slots, context));
        let mut outputs = Vec::with_capacity(slots.started.len());
        for index in 0..slots.started.len() {
            if let Slot::Ended(output) = std::mem::replace(&mut slots.started[index], Slot::Taken) {
                outputs.push(output);
            }
        }
        Poll::Ready(outputs)
    }
}

enum Slot<F: Future> {
    Running(Pin<Box<F>>),
    Ended(F::Output),
    Taken,
}

/// The futures of one call, and their outputs.
struct Slots<I, F: Future> {
    waiting: I,
    started: Vec<Slot<F>>,
    /// Whether an output makes the remaining futures pointless.
    ends_all: fn(&F::Output) -> bool,
}

/// [`Slots`] without their types, so that [`Window`] is compiled once.
trait AnySlots {
    /// Starts the next future, and returns its index.
    fn start(&mut self) -> Option<usize>;

    /// Polls a running future. Breaks if its output ends all others.
    fn poll(&mut self, index: usize, context: &mut Context<'_>) -> Poll<ControlFlow<()>>;
}

impl<I: Iterator<Item = F>, F: Future> AnySlots for Slots<I, F> {
    fn start(&mut self) -> Option<usize> {
        let future = self.waiting.next()?;
        self.started.push(Slot::Running(Box::pin(future)));
        Some(self.started.len() - 1)
    }

    fn poll(&mut self, index: usize, context: &mut Context<'_>) -> Poll<ControlFlow<()>> {
        let slot = &mut self.started[index];
        let Slot::Running(future) = slot else { unreachable!("an ended future has left the window") };
        let output = ready!(future.as_mut().poll(context));
        let flow = if (self.ends_all)(&output) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        *slot = Slot::Ended(output);
        Poll::Ready(flow)
    }
}

/// The indexes of the futures in flight.
struct Window {
    limit: usize,
    running: Vec<usize>,
}

impl Window {
    fn new(limit: usize) -> Window {
        assert!(limit > 0, "otherwise none would ever begin");
        Window { limit, running: Vec::new() }
    }

    fn poll(&mut self, slots: &mut dyn AnySlots, context: &mut Context<'_>) -> Poll<()> {
        loop {
            while self.running.len() < self.limit
                && let Some(index) = slots.start()
            {
                self.running.push(index);
            }
            let mut pending = 0;
            for at in 0..self.running.len() {
                match slots.poll(self.running[at], context) {
                    Poll::Ready(ControlFlow::Break(())) => return Poll::Ready(()),
                    Poll::Ready(ControlFlow::Continue(())) => {}
                    Poll::Pending => {
                        self.running[pending] = self.running[at];
                        pending += 1;
                    }
                }
            }
            if pending == self.running.len() {
                return if pending == 0 { Poll::Ready(()) } else { Poll::Pending };
            }
            self.running.truncate(pending);
        }
    }
}

/// Returns the future's result, or `None` if `end` completes first.
pub async fn unless<F: Future>(end: impl Future<Output = ()>, future: F) -> Option<F::Output> {
    let mut end = pin!(end);
    let mut future = pin!(future);
    poll_fn(|context| match end.as_mut().poll(context) {
        Poll::Ready(()) => Poll::Ready(None),
        Poll::Pending => future.as_mut().poll(context).map(Some),
    })
    .await
}

/// Runs a sliced computation whose caller has disabled its yields.
///
/// # Panics
/// If it waits all the same.
pub fn run_inline<F: Future>(future: F) -> F::Output {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the computation has nothing to wait for"),
    }
}

/// A long-running future, and its name in stall reports.
pub type NamedLoop<'a> = (&'static str, Pin<Box<dyn Future<Output = ()> + 'a>>);

/// The waker of one of several loops in a task.
struct LoopWaker {
    is_woken: AtomicBool,
    task: Arc<Mutex<Waker>>,
}

impl Wake for LoopWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            let task = lock(&self.task).clone();
            task.wake();
        }
    }
}

fn lock(task: &Mutex<Waker>) -> MutexGuard<'_, Waker> {
    task.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs background loops until all have ended. Each is polled only when it was woken itself, and requests are served
/// between them.
pub async fn loops(runtime: &impl Runtime, loops: Vec<NamedLoop<'_>>) {
    let task = Arc::new(Mutex::new(Waker::noop().clone()));
    let woken = || Arc::new(LoopWaker { is_woken: AtomicBool::new(true), task: Arc::clone(&task) });
    let mut running: Vec<_> = loops.into_iter().map(|(name, future)| (name, future, woken())).collect();
    while !running.is_empty() {
        let next = poll_fn(|context| {
            lock(&task).clone_from(context.waker());
            let next = running.iter().position(|(.., waker)| waker.is_woken.swap(false, Ordering::AcqRel));
            next.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        let (name, mut future, waker) = running.remove(next);
        runtime.set_task_name(name);
        let polled = future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(&waker))));
        let has_yielded = waker.is_woken.load(Ordering::Acquire);
        if polled.is_pending() {
            running.push((name, future, waker));
        }
        // Ending the poll here also leaves the name of a slow loop in place for the stall detector.
        if has_yielded || runtime.is_slice_over() {
            runtime.yield_to_requests(Urgency::High).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{MemoryDisk, TestRuntime};
    use std::cell::Cell;
    use std::time::Duration;

    /// Polls a future until it ends.
    fn run<F: Future>(future: F) -> F::Output {
        let mut future = pin!(future);
        let mut context = Context::from_waker(Waker::noop());
        loop {
            if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
                return output;
            }
        }
    }

    /// Completes after `polls` polls.
    async fn after(mut polls: u32) {
        poll_fn(|_| {
            polls -= 1;
            if polls == 0 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    #[test]
    fn a_loop_is_polled_only_when_it_was_woken() {
        let runtime = &TestRuntime::new(1);
        let polls = [Cell::new(0), Cell::new(0)];
        let sleeper = |index: usize, sleeps: u32| -> NamedLoop<'_> {
            let polls = &polls[index];
            let mut future = Box::pin(async move {
                for _ in 0..sleeps {
                    runtime.sleep(Duration::from_secs(1) / sleeps).await;
                }
            });
            let counted = poll_fn(move |context| {
                polls.update(|polls| polls + 1);
                future.as_mut().poll(context)
            });
            ("sleeper", Box::pin(counted))
        };
        runtime.block_on(&MemoryDisk::automatic(), loops(runtime, vec![sleeper(0, 100), sleeper(1, 1)]));
        assert_eq!(polls.map(Cell::into_inner), [101, 2]);
    }

    #[test]
    fn no_more_than_the_limit_run_at_a_time_and_results_stay_in_order() {
        let running = Cell::new(0);
        let most = Cell::new(0);
        let one = |index: u32| {
            let running = &running;
            let most = &most;
            async move {
                running.set(running.get() + 1);
                most.set(most.get().max(running.get()));
                after(10 - index).await;
                running.set(running.get() - 1);
                index
            }
        };
        for (limit, expected) in [(1, 1), (3, 3), (100, 8)] {
            most.set(0);
            assert_eq!(run(at_most(limit, (0..8).map(&one))), Vec::from_iter(0..8));
            assert_eq!(most.get(), expected);
        }
        assert_eq!(run(all((0..8).map(&one))), Vec::from_iter(0..8));
    }

    #[test]
    fn the_first_error_in_time_ends_the_other_futures() {
        let finished = Cell::new(0);
        let one = async |(polls, result): (u32, Result<u8, u8>)| {
            after(polls).await;
            finished.update(|finished| finished + 1);
            result
        };
        assert_eq!(run(try_all([(9, Err(1)), (1, Ok(2)), (5, Err(3)), (9, Ok(4))].map(&one))), Err(3));
        assert_eq!(finished.get(), 2);
        assert_eq!(run(try_all([(3, Ok(1)), (1, Ok(2))].map(&one))), Ok(vec![1, 2]));
    }

    #[test]
    fn a_future_runs_unless_the_other_completes_first() {
        assert_eq!(run(unless(after(2), after(3))), None);
        assert_eq!(run(unless(after(3), after(2))), Some(()));
    }
}
