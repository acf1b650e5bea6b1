//! Runs several futures concurrently within one task.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// A future and its output.
type Running<F> = (Pin<Box<F>>, Option<<F as Future>::Output>);

/// Runs futures concurrently and returns their results in order.
pub async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut running: Vec<Running<F>> = futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    poll_fn(|context| {
        let mut ended = Poll::Ready(());
        for (future, output) in running.iter_mut().filter(|(_, output)| output.is_none()) {
            match future.as_mut().poll(context) {
                Poll::Ready(yielded) => *output = Some(yielded),
                Poll::Pending => ended = Poll::Pending,
            }
        }
        ended
    })
    .await;
    running.into_iter().map(|(_, output)| output.expect("all have ended")).collect()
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
