//! Receives request bodies within the memory budget.
//!
//! A small body is part of its stream's charge. A larger one is charged as it arrives. Without room the router stops
//! reading, so the rest waits at the client. A slow client would keep its memory from all others, so it is cut off as soon
//! as another request needs that memory.

mod source;

use crate::account::Account;
use crate::admission::{Admission, refused};
use crate::counts::{Counts, StreamEnd};
use crate::head::Head;
use crate::lag::{CHECK_INTERVAL, Lag, STREAM_BYTES_PER_SECOND_MIN};
use crate::memory::MemoryPermit;
use crate::offload::sized;
use bytes::Bytes;
use evenkeel_authentication::RequestHead;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::limits::REQUEST_BODY_BYTES_MAX;
use http_body_util::BodyExt;
use source::Source;
pub use source::{Http2Body, RequestBody};
use std::cell::Cell;
use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A body up to this size never waits for memory.
pub const SMALL_BODY_BYTES_MAX: usize = 16 * 1024;
/// How long a body may take to arrive, in addition to the time for its bytes.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A body that arrives more slowly than this times out.
const BYTES_PER_SECOND_MIN: u64 = 16 * 1024;
/// While any body waits for memory, the connection of a large one must keep up this rate.
const CONTENDED_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// Bodies are collected in blocks, because a growing buffer would be copied on the worker.
const BLOCK_BYTES: usize = 64 * 1024;

#[derive(Debug)]
pub struct ReceivedBody {
    pub bytes: Bytes,
    /// How long it has waited for memory.
    pub waited: Duration,
}

/// How far a client is behind. Waits for memory do not count.
struct Pace {
    stream: Lag,
    connection: Lag,
}

impl Pace {
    fn new() -> Pace {
        Pace {
            stream: Lag::new(STREAM_BYTES_PER_SECOND_MIN),
            connection: Lag::new(CONTENDED_BYTES_PER_SECOND_MIN),
        }
    }

    fn record(&mut self, waited: Duration, bytes: usize, connection_bytes: usize) {
        self.stream.record(waited, bytes);
        // The streams of an HTTP/2 connection share its bandwidth. A body that advances is as fast as its connection.
        self.connection.record(waited, if bytes == 0 { 0 } else { bytes.max(connection_bytes) });
    }

    fn must_yield(&self, account: &Account, is_large: bool) -> bool {
        let bodies = &account.memory.bodies;
        if self.stream.is_excessive() && (account.must_yield() || is_large && bodies.must_yield(account.id)) {
            return true;
        }
        is_large && self.connection.is_excessive() && bodies.has_waiters()
    }
}

/// The time that a body has waited for memory.
///
/// A client's disconnect is queued behind its unread bytes, so it shows only when the body breaks off. Unless that lowered
/// the limit, every body would get its memory just as its client gives up.
struct MemoryWait<'a> {
    admission: &'a Admission,
    waited: Duration,
    /// False once the router has ended the body itself. HTTP/2 cancels a request by dropping it.
    is_abandoned: bool,
}

impl MemoryWait<'_> {
    /// Returns false if the body has waited too long.
    async fn grow(&mut self, permit: &MemoryPermit, total_bytes: usize) -> bool {
        if permit.try_grow_to(total_bytes) {
            return true;
        }
        let limit = &self.admission.body_wait_limit;
        while self.waited < Duration::from_micros(limit.at(self.admission.now_us())) {
            limit.record_arrival(self.admission.now_us());
            let blocked = Instant::now();
            let grown = timeout(CHECK_INTERVAL, permit.grow_to(total_bytes)).await;
            self.waited += blocked.elapsed();
            if grown.is_ok() {
                return true;
            }
        }
        false
    }
}

impl Drop for MemoryWait<'_> {
    fn drop(&mut self) {
        if self.is_abandoned && !self.waited.is_zero() {
            let waited_us = self.waited.as_micros() as u64;
            self.admission.body_wait_limit.record_timeout(waited_us, self.admission.now_us());
        }
    }
}

/// Reads a body to its end. It holds its memory until it is dropped. `connection_bytes` counts what its connection receives.
///
/// # Errors
/// The body is too large, broken or too slow, or there is no memory for it.
pub async fn read_body(
    head: &Head<'_>,
    body: impl Source,
    account: &Account,
    admission: &Admission,
    counts: &Counts,
    connection_bytes: &Cell<u64>,
) -> Result<ReceivedBody, ApiError> {
    let announced = head.text("content-length").and_then(|length| length.parse::<u64>().ok());
    let least = announced.unwrap_or(0).max(body.size_hint().lower());
    if least > REQUEST_BODY_BYTES_MAX as u64 {
        return Err(ApiError::too_large(REQUEST_BODY_BYTES_MAX));
    }
    let max_wait = TIMEOUT + Duration::from_secs(least / BYTES_PER_SECOND_MIN);
    let expected_bytes = if announced.is_some() { least as usize } else { REQUEST_BODY_BYTES_MAX };
    let mut wait = MemoryWait { admission, waited: Duration::ZERO, is_abandoned: true };
    let collected =
        timeout(max_wait, collect(body, expected_bytes, account, &mut wait, counts, connection_bytes)).await;
    let collected = collected.unwrap_or_else(|_| {
        let text = format!("The body did not arrive within {} seconds", max_wait.as_secs());
        Err(ApiError::new(ErrorKind::Serialization, text))
    });
    wait.is_abandoned = collected.as_ref().is_err_and(|error| error.kind == ErrorKind::Serialization);
    Ok(ReceivedBody { bytes: collected?, waited: wait.waited })
}

async fn collect(
    mut body: impl Source,
    expected_bytes: usize,
    account: &Account,
    wait: &mut MemoryWait<'_>,
    counts: &Counts,
    connection_bytes: &Cell<u64>,
) -> Result<Bytes, ApiError> {
    let mut blocks: Vec<Vec<u8>> = Vec::new();
    let mut total_bytes = 0;
    let mut permit = None;
    let mut pace = Pace::new();
    loop {
        let began = Instant::now();
        let bytes_before = connection_bytes.get();
        let data = match timeout(CHECK_INTERVAL, body.frame()).await {
            Ok(None) => break,
            Ok(Some(frame)) => frame.map_err(unreadable)?.into_data().unwrap_or_default(),
            Err(_) => Bytes::new(),
        };
        if blocks.is_empty() && data.len() <= SMALL_BODY_BYTES_MAX && body.is_end_stream() {
            return Ok(data);
        }
        pace.record(began.elapsed(), data.len(), (connection_bytes.get() - bytes_before) as usize);
        total_bytes += data.len();
        if total_bytes > REQUEST_BODY_BYTES_MAX {
            return Err(ApiError::too_large(REQUEST_BODY_BYTES_MAX));
        }
        let is_large = total_bytes > SMALL_BODY_BYTES_MAX;
        if pace.must_yield(account, is_large) && !body.is_end_stream() {
            counts.stream_ended(StreamEnd::TooSlow);
            return Err(refused("The body arrives too slowly while other requests wait for memory"));
        }
        match blocks.last_mut() {
            Some(block) if block.len() + data.len() <= BLOCK_BYTES => block.extend_from_slice(&data),
            _ => blocks.push(data.to_vec()),
        }
        drop(data);
        if is_large {
            let permit =
                permit.get_or_insert_with(|| account.memory.bodies.permit_for(account.id, expected_bytes));
            if !while_paused(&mut body, wait.grow(permit, total_bytes)).await {
                counts.stream_ended(StreamEnd::NoMemory);
                return Err(refused("Not enough memory for more large requests"));
            }
        }
    }
    let body = Bytes::from(match blocks.len() {
        1 => blocks.remove(0),
        _ => sized(total_bytes, move || blocks.concat()).await,
    });
    Ok(match permit {
        Some(permit) => permit.attach(body),
        None => body,
    })
}

async fn while_paused<T>(body: &mut impl Source, wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(wait);
    poll_fn(|context| {
        let polled = wait.as_mut().poll(context);
        if polled.is_pending() {
            body.poll_paused(context);
        }
        polled
    })
    .await
}

fn unreadable(error: impl Display) -> ApiError {
    ApiError::new(ErrorKind::Serialization, format!("The body could not be read to its end: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::post;
    use crate::memory::tests::poll_now;
    use crate::memory::{MemoryBudget, MemoryPool, NO_CONNECTION};
    use evenkeel_host::join::all;
    use hyper::body::{Body, Frame};
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::rc::Rc;
    use std::task::{Context, Poll};

    fn account(pool: &MemoryPool) -> Rc<Account> {
        Account::new(NO_CONNECTION, MemoryBudget { bodies: pool.clone(), ..MemoryBudget::new(0, 0) })
    }

    async fn read_body(
        head: &Head<'_>,
        body: Chunks,
        pool: &MemoryPool,
        admission: &Admission,
    ) -> Result<ReceivedBody, ApiError> {
        super::read_body(head, body, &account(pool), admission, &Counts::default(), &Cell::new(0)).await
    }

    /// This many chunks of 10,000 bytes, without a length.
    struct Chunks(usize);

    impl Source for Chunks {}

    impl Body for Chunks {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            let Some(left) = self.0.checked_sub(1) else { return Poll::Ready(None) };
            self.0 = left;
            Poll::Ready(Some(Ok(Frame::data(vec![left as u8; 10_000].into()))))
        }
    }

    #[tokio::test]
    async fn a_body_without_a_length_waits_for_memory_unless_it_is_small() {
        let head = post([]);
        let pool = MemoryPool::new(400_000);
        let admission = Admission::new();
        let first = read_body(&head, Chunks(25), &pool, &admission).await.unwrap().bytes;
        assert!(first.iter().copied().eq((0..25u8).rev().flat_map(|byte| [byte; 10_000])));
        let mut second = Box::pin(read_body(&head, Chunks(100), &pool, &admission));
        assert!(poll_now(&mut second).is_none());
        assert_eq!((pool.used_bytes(), pool.has_waiters()), (300_000, true));
        assert_eq!(read_body(&head, Chunks(1), &pool, &admission).await.unwrap().bytes.len(), 10_000);
        drop(first);
        let second = second.await.unwrap();
        assert_eq!((second.bytes.len(), second.waited.is_zero()), (1_000_000, false));
        drop(second);
        assert_eq!(read_body(&head, Chunks(2000), &pool, &admission).await.unwrap_err().status(), 413);
        assert_eq!(pool.used_bytes(), 0);
    }

    #[tokio::test]
    async fn bodies_whose_clients_give_up_shorten_the_wait_of_the_others() {
        let head = post([]);
        let pool = MemoryPool::new(0);
        let admission = Admission::new();
        let limit_us = || admission.body_wait_limit.at(admission.now_us());
        let patient_us = limit_us();
        let oldest = pool.permit(1);
        let mut waiting = Box::pin(read_body(&head, Chunks(2), &pool, &admission));
        assert!(poll_now(&mut waiting).is_none());
        drop(oldest);
        waiting.await.unwrap();
        assert_eq!(limit_us(), patient_us);

        let _oldest = pool.permit(1);
        let impatient =
            (0..12).map(|_| timeout(CHECK_INTERVAL * 3 / 2, read_body(&head, Chunks(2), &pool, &admission)));
        assert!(all(impatient).await.iter().all(Result::is_err));
        assert!(limit_us() < patient_us / 8, "{}", limit_us());
        assert_eq!(read_body(&head, Chunks(2), &pool, &admission).await.unwrap_err().status(), 503);
    }

    #[test]
    fn a_stalled_body_yields_only_to_one_that_waits() {
        let pool = MemoryPool::new(0);
        let account = account(&pool);
        let mut pace = Pace::new();
        pace.record(Duration::from_secs(1), 15 << 20, 0);
        let _oldest = pool.permit(1);
        let waiting = pool.permit(1);
        assert_eq!(poll_now(waiting.grow_to(1)), None);
        assert!(!pace.must_yield(&account, true));
        for _ in 0..8 {
            pace.record(CHECK_INTERVAL, 1000, 0);
        }
        assert!(pace.must_yield(&account, true), "earlier speed earns no pause");
        assert!(!pace.must_yield(&account, false), "a small body holds nothing of that pool");
        drop(waiting);
        assert!(!pace.must_yield(&account, true));
    }

    #[test]
    fn a_fast_connection_excuses_its_slow_bodies_only_until_another_one_waits() {
        let pool = MemoryPool::new(100);
        let mut pace = Pace::new();
        for _ in 0..8 {
            pace.record(CHECK_INTERVAL, 1, 1 << 20);
        }
        let [held, own, other] = [NO_CONNECTION, NO_CONNECTION, 1].map(|owner| pool.permit_for(owner, 100));
        assert!(held.try_grow_to(100));
        assert_eq!(poll_now(own.grow_to(1)), None);
        assert!(!pace.must_yield(&account(&pool), true));
        assert_eq!(poll_now(other.grow_to(1)), None);
        assert!(pace.must_yield(&account(&pool), true));
    }
}
