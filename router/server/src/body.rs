//! Receives request bodies within the memory budget.
//!
//! A body is charged as it arrives. Without room the router stops reading, so the rest waits at the client. A slow
//! client would keep its memory from all others, so it is cut off as soon as another body waits.
//!
//! HTTP/2 goes on buffering a waiting body up to its stream's window, so the number of those is limited.

use crate::admission::{Admission, refused};
use crate::connection::STREAMS_MAX;
use crate::head::Head;
use crate::memory::{MemoryPermit, MemoryPool};
use crate::offload::sized;
use bytes::Bytes;
use evenkeel_authentication::RequestHead;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::limits::REQUEST_BODY_BYTES_MAX;
use http_body_util::BodyExt;
use hyper::Version;
use hyper::body::Body;
use std::cell::Cell;
use std::fmt::Display;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A smaller body counts as part of its connection.
pub const UNCHARGED_BYTES_MAX: usize = 16 * 1024;
/// How long a body may take to arrive, in addition to the time for its bytes.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A body that arrives more slowly than this times out.
const BYTES_PER_SECOND_MIN: u64 = 16 * 1024;
/// While others wait for memory, a body may fall behind this rate by at most [`LAG_MAX`].
const CONTENDED_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
const LAG_MAX: Duration = Duration::from_secs(1);
/// How often a body that makes no progress checks its limits.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Bodies are collected in blocks, because a growing buffer would be copied on the worker.
const BLOCK_BYTES: usize = 64 * 1024;
/// The HTTP/2 bodies that may wait for memory on one worker.
const WAITING_STREAMS_MAX: u32 = 2 * STREAMS_MAX;

#[derive(Debug)]
pub struct ReceivedBody {
    pub bytes: Bytes,
    /// How long it has waited for memory.
    pub waited: Duration,
}

/// How far a client is behind the rate for contended memory. Waits for memory do not count.
#[derive(Default)]
struct Lag(Duration);

impl Lag {
    fn record(&mut self, waited: Duration, bytes: usize) {
        let earned = Duration::from_micros(bytes as u64 * 1_000_000 / CONTENDED_BYTES_PER_SECOND_MIN);
        self.0 = (self.0 + waited).saturating_sub(earned);
    }

    fn must_yield(&self, pool: &MemoryPool) -> bool {
        self.0 > LAG_MAX && pool.has_waiters()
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
    is_http2: bool,
    /// Whether it is among the worker's waiting streams. It stays there to its end.
    is_counted: bool,
}

impl MemoryWait<'_> {
    /// Returns false if the body has waited too long, or too many wait.
    async fn grow(&mut self, permit: &MemoryPermit, total_bytes: usize) -> bool {
        if permit.try_grow_to(total_bytes) {
            return true;
        }
        if self.is_http2 && !self.is_counted {
            if self.admission.waiting_streams.get() >= WAITING_STREAMS_MAX {
                return false;
            }
            self.admission.waiting_streams.update(|count| count + 1);
            self.is_counted = true;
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
        self.admission.waiting_streams.update(|count| count - u32::from(self.is_counted));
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
    body: impl Body<Data = Bytes, Error: Display> + Unpin,
    pool: &MemoryPool,
    admission: &Admission,
    connection_bytes: &Cell<u64>,
) -> Result<ReceivedBody, ApiError> {
    let announced = head.text("content-length").and_then(|length| length.parse::<u64>().ok());
    let least = announced.unwrap_or(0).max(body.size_hint().lower());
    if least > REQUEST_BODY_BYTES_MAX as u64 {
        return Err(ApiError::too_large(REQUEST_BODY_BYTES_MAX));
    }
    let max_wait = TIMEOUT + Duration::from_secs(least / BYTES_PER_SECOND_MIN);
    let expected_bytes = if announced.is_some() { least as usize } else { REQUEST_BODY_BYTES_MAX };
    let is_http2 = head.version == Version::HTTP_2;
    let mut wait =
        MemoryWait { admission, waited: Duration::ZERO, is_abandoned: true, is_http2, is_counted: false };
    let collected = timeout(max_wait, collect(body, expected_bytes, pool, &mut wait, connection_bytes)).await;
    let collected = collected.unwrap_or_else(|_| {
        let text = format!("The body did not arrive within {} seconds", max_wait.as_secs());
        Err(ApiError::new(ErrorKind::Serialization, text))
    });
    wait.is_abandoned = collected.as_ref().is_err_and(|error| error.kind == ErrorKind::Serialization);
    Ok(ReceivedBody { bytes: collected?, waited: wait.waited })
}

async fn collect(
    mut body: impl Body<Data = Bytes, Error: Display> + Unpin,
    expected_bytes: usize,
    pool: &MemoryPool,
    wait: &mut MemoryWait<'_>,
    connection_bytes: &Cell<u64>,
) -> Result<Bytes, ApiError> {
    let mut blocks: Vec<Vec<u8>> = Vec::new();
    let mut total_bytes = 0;
    let mut permit = None;
    let mut lag = Lag::default();
    loop {
        let (began, bytes_before) = (Instant::now(), connection_bytes.get());
        let data = match timeout(CHECK_INTERVAL, body.frame()).await {
            Ok(None) => break,
            Ok(Some(frame)) => frame.map_err(unreadable)?.into_data().unwrap_or_default(),
            Err(_) => Bytes::new(),
        };
        if blocks.is_empty() && data.len() <= UNCHARGED_BYTES_MAX && body.is_end_stream() {
            return Ok(data);
        }
        // The streams of an HTTP/2 connection share its bandwidth. A body that advances is as fast as its connection.
        let shared_bytes = if data.is_empty() { 0 } else { (connection_bytes.get() - bytes_before) as usize };
        lag.record(began.elapsed(), data.len().max(shared_bytes));
        total_bytes += data.len();
        if total_bytes > REQUEST_BODY_BYTES_MAX {
            return Err(ApiError::too_large(REQUEST_BODY_BYTES_MAX));
        }
        if total_bytes > UNCHARGED_BYTES_MAX {
            if lag.must_yield(pool) {
                return Err(refused("The body arrives too slowly while other requests wait for memory"));
            }
            let permit = permit.get_or_insert_with(|| pool.permit(expected_bytes));
            if !wait.grow(permit, total_bytes).await {
                return Err(refused("Not enough memory for more large requests"));
            }
        }
        match blocks.last_mut() {
            Some(block) if block.len() + data.len() <= BLOCK_BYTES => block.extend_from_slice(&data),
            _ => blocks.push(data.to_vec()),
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

fn unreadable(error: impl Display) -> ApiError {
    ApiError::new(ErrorKind::Serialization, format!("The body could not be read to its end: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::post;
    use crate::memory::tests::poll_now;
    use evenkeel_host::join::all;
    use hyper::body::Frame;
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    async fn read_body(
        head: &Head<'_>,
        body: Chunks,
        pool: &MemoryPool,
        admission: &Admission,
    ) -> Result<ReceivedBody, ApiError> {
        super::read_body(head, body, pool, admission, &Cell::new(0)).await
    }

    /// This many chunks of 10,000 bytes, without a length.
    struct Chunks(usize);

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

    #[tokio::test]
    async fn only_so_many_http2_bodies_wait_for_memory() {
        let (http1, http2) = (post([]), Head { version: Version::HTTP_2, ..post([]) });
        let (pool, admission) = (MemoryPool::new(0), Admission::new());
        let oldest = pool.permit(1);
        let read = async |head, chunks| {
            read_body(head, Chunks(chunks), &pool, &admission).await.map(drop).map_err(|error| error.status())
        };
        let mut waiting = Vec::from_iter((0..WAITING_STREAMS_MAX).map(|_| Box::pin(read(&http2, 2))));
        waiting.push(Box::pin(read(&http1, 2)));
        assert!(waiting.iter_mut().all(|body| poll_now(body).is_none()));
        assert_eq!(poll_now(read(&http2, 2)), Some(Err(503)));
        assert_eq!(read(&http2, 1).await, Ok(()));
        drop(oldest);
        assert!(all(waiting).await.iter().all(Result::is_ok));
        assert_eq!(admission.waiting_streams.get(), 0);
    }

    #[test]
    fn a_stalled_body_yields_only_to_one_that_waits() {
        let pool = MemoryPool::new(0);
        let mut lag = Lag::default();
        lag.record(Duration::from_secs(1), 15 << 20);
        let (_oldest, waiting) = (pool.permit(1), pool.permit(1));
        assert_eq!(poll_now(waiting.grow_to(1)), None);
        assert!(!lag.must_yield(&pool));
        lag.record(2 * LAG_MAX, 1000);
        assert!(lag.must_yield(&pool), "earlier speed earns no pause");
        drop(waiting);
        assert!(!lag.must_yield(&pool));
    }
}
