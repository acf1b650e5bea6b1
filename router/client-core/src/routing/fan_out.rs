//! Fan-out of a request to every partition of a table.
//!
//! It needs no partition list, which only the catalogue could supply. Each response gives its partition's key range,
//! and the remaining ranges on either side are bisected. Keys start with a hash, so a thousand partitions take about
//! ten rounds and one request each. With the bounds of cached routes it takes one round.

use crate::api::attributes::Bounds;
use crate::limits::PARTITIONS_ASKED_MAX;
use evenkeel_caller::Error;
use evenkeel_model::cold::IndirectSort;
use evenkeel_tasks::TaskSet;
use tracing::Instrument;

/// Queries each partition of a table once, with bounded concurrency. `call` queries the owner of a key and returns its
/// range and result. Results are in key order. `bounds` are the known lower bounds of partitions, from the first on.
///
/// # Errors
/// The first error; in-flight requests are then dropped.
pub(crate) async fn call_each<T, F>(
    bounds: Vec<Vec<u8>>,
    call: impl Fn(Vec<u8>) -> F,
) -> Result<Vec<T>, Error>
where
    T: Send + 'static,
    F: Future<Output = Result<(Bounds, T), Error>> + Send + 'static,
{
    let uppers = bounds.iter().skip(1).cloned().map(Some).chain([None]);
    let mut left: Vec<Bounds> = bounds.iter().cloned().zip(uppers).collect();
    let mut in_flight = TaskSet::default();
    let mut answers: Vec<(Vec<u8>, T)> = Vec::new();
    loop {
        while in_flight.len() < PARTITIONS_ASKED_MAX
            && let Some((lower, upper)) = left.pop()
        {
            let future = call(middle(&lower, upper.as_deref()));
            in_flight.spawn(async move { ((lower, upper), future.await) }.in_current_span());
        }
        let Some(ended) = in_flight.join_next().await else { break };
        let ((lower, upper), answer) = ended.map_err(Error::internal)?;
        let ((first, behind), answer) = answer?;
        if lower < first {
            left.push((lower, Some(first.clone())));
        }
        if let Some(behind) = behind
            && upper.as_ref().is_none_or(|upper| behind < *upper)
        {
            left.push((behind, upper));
        }
        answers.push((first, answer));
    }
    // A partition may have responded twice. Its later answer stays.
    answers.reverse();
    answers.sort_indirect_by(|(one, _), (other, _)| one.cmp(other));
    answers.dedup_by(|(one, _), (other, _)| one == other);
    Ok(answers.into_iter().map(|(_, answer)| answer).collect())
}

/// A key about halfway between two; the lower one if they are too close to each other.
fn middle(lower: &[u8], upper: Option<&[u8]>) -> Vec<u8> {
    let common =
        upper.map_or(0, |upper| lower.iter().zip(upper).take_while(|(one, other)| one == other).count());
    // The eight bytes after the common prefix.
    let number = |key: &[u8]| {
        let mut bytes = [0; 8];
        bytes.iter_mut().zip(&key[common..]).for_each(|(to, from)| *to = *from);
        u64::from_be_bytes(bytes)
    };
    let first = number(lower);
    let last = upper.map_or(u64::MAX, number);
    match first + (last - first) / 2 {
        half if half > first => [&lower[..common], &half.to_be_bytes()].concat(),
        _ => lower.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::key::even_bounds;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;
    use tokio::sync::Semaphore;
    use tokio::task::yield_now;
    use tokio::time::timeout;

    /// Each round finds twice as many partitions. The last has those with even indexes, which exceed the concurrency
    /// limit.
    const PARTITIONS: usize = 4 * PARTITIONS_ASKED_MAX - 1;

    #[tokio::test]
    async fn each_partition_is_called_once_with_bounded_concurrency() {
        let bounds = even_bounds(PARTITIONS);
        let waiting = Arc::new(AtomicUsize::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let call = |key: Vec<u8>| {
            let place = bounds.partition_point(|lower| *lower <= key) - 1;
            let owned = (bounds[place].clone(), bounds.get(place + 1).cloned());
            let waiting = waiting.clone();
            let gate = gate.clone();
            async move {
                if place.is_multiple_of(2) {
                    waiting.fetch_add(1, Ordering::Relaxed);
                    // Closing the semaphore releases all waiters.
                    drop(gate.acquire().await);
                }
                Ok((owned, place))
            }
        };
        let look = async {
            let all_wait = async {
                while waiting.load(Ordering::Relaxed) < PARTITIONS_ASKED_MAX {
                    yield_now().await;
                }
            };
            timeout(Duration::from_secs(30), all_wait).await.expect("they are asked side by side");
            for _ in 0..1000 {
                yield_now().await;
            }
            assert_eq!(waiting.load(Ordering::Relaxed), PARTITIONS_ASKED_MAX);
            gate.close();
        };
        let (places, ()) = tokio::join!(call_each(vec![Vec::new()], call), look);
        assert!(places.unwrap().into_iter().eq(0..PARTITIONS), "in the order of keys");
    }

    #[tokio::test]
    async fn known_bounds_take_one_round_and_stale_ones_miss_no_partition() {
        let bounds = even_bounds(48);
        for (step, rounds) in [(1, 1), (2, 2)] {
            let calls = Arc::new(AtomicUsize::new(0));
            let call = |key: Vec<u8>| {
                let place = bounds.partition_point(|lower| *lower <= key) - 1;
                let owned = (bounds[place].clone(), bounds.get(place + 1).cloned());
                let answered_before = calls.load(Ordering::Relaxed);
                let calls = calls.clone();
                async move {
                    calls.fetch_add(1, Ordering::Relaxed);
                    Ok((owned, (place, answered_before)))
                }
            };
            let found = call_each(bounds.iter().step_by(step).cloned().collect(), call).await.unwrap();
            assert!(found.iter().map(|(place, _)| *place).eq(0..48) && calls.load(Ordering::Relaxed) == 48);
            assert_eq!(
                found.iter().filter(|(_, answered_before)| *answered_before == 0).count(),
                48 / rounds
            );
        }
    }

    #[test]
    fn the_middle_of_a_range_lies_in_it() {
        type Case = (&'static [u8], Option<&'static [u8]>, &'static [u8]);
        let cases: [Case; 7] = [
            (b"", None, b"\x7f\xff\xff\xff\xff\xff\xff\xff"),
            (b"a", Some(b"c"), b"b\0\0\0\0\0\0\0"),
            (b"key a", Some(b"key c"), b"key b\0\0\0\0\0\0\0"),
            (b"\xff\xff\xff\xff\xff\xff\xff\xff\xff", None, b"\xff\xff\xff\xff\xff\xff\xff\xff\xff"),
            (b"key", Some(b"key\0"), b"key"),
            (b"key", Some(b"key\0\0\0\0\0\0\0\x01"), b"key"),
            (b"key", Some(b"key\0\0\0\0\0\0\0\x02"), b"key\0\0\0\0\0\0\0\x01"),
        ];
        for (lower, upper, expected) in cases {
            let found = middle(lower, upper);
            assert_eq!(found, expected, "{lower:?} to {upper:?}");
            assert!(lower <= &*found && upper.is_none_or(|upper| &*found < upper));
        }
    }
}
