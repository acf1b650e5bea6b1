//! Staggered connection attempts, of which the first success counts.

use evenkeel_model::cold::IndirectSort;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::timeout;

/// Races futures until one succeeds. The next starts when one fails or after `head_start`.
///
/// # Errors
/// All failures, in the order of the futures.
pub(crate) async fn first<T, E, F>(futures: Vec<F>, head_start: Duration) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut waiting = futures.into_iter().enumerate();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    let mut failures: Vec<(usize, E)> = Vec::new();
    loop {
        let next = waiting.next();
        let max_wait = if next.is_some() { head_start } else { Duration::MAX };
        running.extend(next.map(|(place, future)| (place, Box::pin(future))));
        if running.is_empty() {
            failures.sort_indirect_by_key(|(place, _)| *place);
            return Err(failures.into_iter().map(|(_, failure)| failure).collect());
        }
        let ending = poll_fn(|context| {
            let mut polled = running.iter_mut().map(|(_, future)| future.as_mut().poll(context)).enumerate();
            let ended = polled.find_map(|(at, polled)| match polled {
                Poll::Ready(output) => Some((at, output)),
                Poll::Pending => None,
            });
            ended.map_or(Poll::Pending, Poll::Ready)
        });
        let ended = timeout(max_wait, ending).await;
        let Ok((at, output)) = ended else { continue };
        let (place, _) = running.swap_remove(at);
        match output {
            Ok(found) => return Ok(found),
            Err(failure) => failures.push((place, failure)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{Ready, pending};
    use tokio::sync::Notify;

    const SOON: Duration = Duration::from_millis(1);
    const NEVER: Duration = Duration::MAX;

    /// Succeeds or fails with its number, or hangs.
    async fn call(number: u8, succeeds: Option<bool>) -> Result<u8, u8> {
        match succeeds {
            Some(true) => Ok(number),
            Some(false) => Err(number),
            None => pending().await,
        }
    }

    #[tokio::test]
    async fn a_silent_peer_does_not_block_and_a_failure_starts_the_next_attempt() {
        let silent = vec![call(1, None), call(2, None), call(3, Some(true))];
        assert_eq!(first(silent, SOON).await, Ok(3));
        let failing = vec![call(1, Some(false)), call(2, Some(true)), call(3, None)];
        assert_eq!(first(failing, NEVER).await, Ok(2));
    }

    #[tokio::test]
    async fn all_failures_are_reported_in_order() {
        let second_fails = Notify::new();
        let fail = async |number: u8| {
            match number {
                1 => second_fails.notified().await,
                _ => second_fails.notify_one(),
            }
            Err::<u8, u8>(number)
        };
        assert_eq!(first(vec![fail(1), fail(2)], SOON).await, Err(vec![1, 2]));
        assert_eq!(first(Vec::<Ready<Result<u8, u8>>>::new(), NEVER).await, Err(Vec::new()));
    }
}
