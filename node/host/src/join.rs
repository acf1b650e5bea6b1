//! Runs futures concurrently within one task.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;

/// Runs futures concurrently, starting them and returning their results in order.
pub async fn all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    at_most(usize::MAX, futures).await
}

/// Like `all`, with at most `limit` futures in flight.
pub async fn at_most<F: Future>(limit: usize, futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    assert!(limit > 0, "otherwise none would ever begin");
    let mut waiting = futures.into_iter().enumerate();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    let mut ended: Vec<(usize, F::Output)> = Vec::new();
    poll_fn(|context| {
        loop {
            while running.len() < limit
                && let Some((index, future)) = waiting.next()
            {
                running.push((index, Box::pin(future)));
            }
            if running.is_empty() {
                return Poll::Ready(());
            }
            let before = ended.len();
            running.retain_mut(|(index, future)| match future.as_mut().poll(context) {
                Poll::Ready(output) => {
                    ended.push((*index, output));
                    false
                }
                Poll::Pending => true,
            });
            if ended.len() == before {
                return Poll::Pending;
            }
        }
    })
    .await;
    ended.sort_unstable_by_key(|(index, _)| *index);
    ended.into_iter().map(|(_, output)| output).collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::task::{Context, Waker};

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
    fn a_future_goes_on_unless_the_other_one_ends_first() {
        assert_eq!(run(unless(after(2), after(3))), None);
        assert_eq!(run(unless(after(3), after(2))), Some(()));
    }
}
