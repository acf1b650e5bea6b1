//! Runs several futures concurrently within one task.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// A future and its output.
type Running<F> = (Pin<Box<F>>, Option<<F as Future>::Output>);

/// Futures that run concurrently, and whose results are taken in order.
pub struct InOrder<F: Future>(VecDeque<Running<F>>);

impl<F: Future> InOrder<F> {
    pub fn new(futures: Vec<F>) -> InOrder<F> {
        let mut running = VecDeque::with_capacity(futures.len());
        for future in futures {
            running.push_back((Box::pin(future), None));
        }
        InOrder(running)
    }

    /// Runs all futures until the first has ended, and removes it.
    pub async fn take_first(&mut self) -> Option<F::Output> {
        let is_waiting =
            |running: &VecDeque<Running<F>>| running.front().is_some_and(|first| first.1.is_none());
        poll_fn(|context| {
            if is_waiting(&self.0) {
                for (future, output) in self.0.iter_mut().filter(|(_, output)| output.is_none()) {
                    if let Poll::Ready(ended) = future.as_mut().poll(context) {
                        *output = Some(ended);
                    }
                }
            }
            if is_waiting(&self.0) { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
        self.0.pop_front()?.1
    }
}

/// Runs futures concurrently and returns their results in order.
pub async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut outputs = Vec::with_capacity(futures.len());
    let mut running = InOrder::new(futures);
    while let Some(output) = running.take_first().await {
        outputs.push(output);
    }
    outputs
}

/// Runs futures until one finishes, and removes it. Returns `None` if there are none.
pub(crate) async fn next_finished<F: Future>(running: &mut Vec<Pin<Box<F>>>) -> Option<F::Output> {
    poll_fn(|context| {
        for at in 0..running.len() {
            if let Poll::Ready(output) = running[at].as_mut().poll(context) {
                drop(running.swap_remove(at));
                return Poll::Ready(Some(output));
            }
        }
        if running.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    })
    .await
}

/// Runs a future together with one that has no result.
pub(crate) async fn alongside<F: Future>(other: impl Future<Output = ()>, future: F) -> F::Output {
    let mut other = Box::pin(other);
    let mut future = Box::pin(future);
    let mut is_done = false;
    let output = poll_fn(|context| {
        is_done = is_done || other.as_mut().poll(context).is_ready();
        future.as_mut().poll(context)
    })
    .await;
    if !is_done {
        other.await;
    }
    output
}
