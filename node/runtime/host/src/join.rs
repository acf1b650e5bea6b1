//! Runs futures concurrently within one task.

use crate::{Runtime, Urgency};
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// Runs futures concurrently, starting them and returning their results in order.
pub async fn all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    at_most(usize::MAX, futures).await
}

/// Like `all`, with at most `limit` futures in flight.
pub async fn at_most<F: Future>(limit: usize, futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    assert!(limit > 0, "otherwise none would ever begin");
    let mut waiting = futures.into_iter().enumerate();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    let mut outputs: Vec<Option<F::Output>> = Vec::new();
    poll_fn(|context| {
        loop {
            while running.len() < limit
                && let Some((index, future)) = waiting.next()
            {
                running.push((index, Box::pin(future)));
                outputs.push(None);
            }
            if running.is_empty() {
                return Poll::Ready(());
            }
            let before = running.len();
            running.retain_mut(|(index, future)| match future.as_mut().poll(context) {
                Poll::Ready(output) => {
                    outputs[*index] = Some(output);
                    false
                }
                Poll::Pending => true,
            });
            if running.len() == before {
                return Poll::Pending;
            }
        }
    })
    .await;
    outputs.into_iter().map(|output| output.expect("every future has ended")).collect()
}

/// Returns the future's result, or `None` if `end` completes first.
pub async fn unless<F: Future>(end: impl Future<Output = ()>, future: F) -> Option<F::Output> {
    let (mut end, mut future) = (pin!(end), pin!(future));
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
        let (mut future, mut context) = (pin!(future), Context::from_waker(Waker::noop()));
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
        let (runtime, polls) = (&TestRuntime::new(1), [Cell::new(0), Cell::new(0)]);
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
        let (running, most) = (Cell::new(0), Cell::new(0));
        let one = |index: u32| {
            let (running, most) = (&running, &most);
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
    fn a_future_runs_unless_the_other_completes_first() {
        assert_eq!(run(unless(after(2), after(3))), None);
        assert_eq!(run(unless(after(3), after(2))), Some(()));
    }
}
