//! Router overload protection.
//!
//! On a busy cluster, more in-flight work slows everything, until clients time out on nearly finished requests. So
//! large requests queue in FIFO order for an adaptive byte budget, which shrinks while they are slow and grows while
//! they are fast. Large read responses hold memory until the client has read them. A request that gets no budget is
//! rejected with status 503, since this is overload and not a table quota. Small requests are cheap and never wait.

use crate::offload::AT_ONCE_BYTES_MAX;
use crate::response::ApiResponse;
use bytes::Bytes;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The initial, minimum and maximum budget for large requests.
const REQUEST_BYTES: usize = 4 << 20;
const REQUEST_BYTES_MIN: usize = 1 << 20;
const REQUEST_BYTES_MAX: usize = 256 << 20;
/// The latency of a large request on a busy but not overloaded cluster. Replicas start retransmitting after 0.3 s.
const BUSY: Duration = Duration::from_millis(200);
/// How long a request waits for admission.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The budgets shared by all workers.
#[derive(Clone)]
pub struct Admission {
    requests: Arc<Requests>,
    answers: Arc<Semaphore>,
    answer_bytes_max: usize,
    max_wait: Duration,
}

/// The latency-adaptive budget for large requests.
struct Requests {
    free: Arc<Semaphore>,
    bytes: AtomicUsize,
}

/// A large request's permit, released on drop.
pub struct Permit {
    room: Option<OwnedSemaphorePermit>,
    requests: Arc<Requests>,
    since: Instant,
}

/// A response that holds memory budget until it is sent.
struct BufferedResponse {
    body: Bytes,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BufferedResponse {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Requests {
    /// Adapts the budget to a request's latency. Returns how much of its permit to retire.
    fn learn(&self, bytes: usize, took: Duration) -> usize {
        let now = self.bytes.load(Ordering::Relaxed);
        if took > BUSY {
            let less = (bytes / 2).min(now.saturating_sub(REQUEST_BYTES_MIN));
            self.bytes.fetch_sub(less, Ordering::Relaxed);
            return less;
        }
        // Grow only when the budget is contended.
        if self.free.available_permits() < REQUEST_BYTES_MIN && now < REQUEST_BYTES_MAX {
            self.bytes.fetch_add(bytes / 8, Ordering::Relaxed);
            self.free.add_permits(bytes / 8);
        }
        0
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(mut room) = self.room.take() else { return };
        let less = self.requests.learn(room.num_permits(), self.since.elapsed());
        room.split(less).into_iter().for_each(OwnedSemaphorePermit::forget);
    }
}

impl Admission {
    /// Creates the budgets, with this limit on buffered large responses.
    pub fn new(answer_bytes_max: usize) -> Admission {
        let free = Arc::new(Semaphore::new(REQUEST_BYTES));
        let requests = Arc::new(Requests { free, bytes: AtomicUsize::new(REQUEST_BYTES) });
        // Operators disable the limit by setting a huge value.
        let answers = Arc::new(Semaphore::new(answer_bytes_max.min(Semaphore::MAX_PERMITS)));
        Admission { requests, answers, answer_bytes_max, max_wait: TIMEOUT }
    }

    /// Waits for admission, if the body is large.
    ///
    /// # Errors
    /// If the wait times out.
    pub async fn request(&self, bytes: usize) -> Result<Option<Permit>, ApiError> {
        if bytes <= AT_ONCE_BYTES_MAX {
            return Ok(None);
        }
        let requests = self.requests.clone();
        // One request always fits.
        let wanted = requests.free.clone().acquire_many_owned(bytes.min(REQUEST_BYTES_MIN) as u32);
        match timeout(self.max_wait, wanted).await {
            Ok(Ok(room)) => Ok(Some(Permit { room: Some(room), requests, since: Instant::now() })),
            Ok(Err(_)) | Err(_) => Err(refused("Too many large requests are in flight")),
        }
    }

    /// Reserves memory for a read response until it is sent, or returns an error response instead.
    pub fn answer(&self, answer: ApiResponse) -> ApiResponse {
        let bytes = answer.body.len().min(self.answer_bytes_max);
        if answer.body.len() <= AT_ONCE_BYTES_MAX {
            return answer;
        }
        match self.answers.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)) {
            Ok(room) => ApiResponse {
                body: Bytes::from_owner(BufferedResponse { body: answer.body, _room: room }),
                ..answer
            },
            Err(_) => refused("Not enough memory for more large responses").into(),
        }
    }
}

fn refused(reason: &str) -> ApiError {
    ApiError::new(ErrorKind::ServiceUnavailable, format!("{reason}; nothing was done, try again later"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 1 << 20;

    #[tokio::test]
    async fn large_requests_wait_for_room_and_not_for_long() {
        let admission = Admission { max_wait: Duration::from_millis(20), ..Admission::new(0) };
        let mut taken = Vec::new();
        for _ in 0..REQUEST_BYTES / LARGE {
            taken.push(admission.request(LARGE).await.unwrap());
        }
        let refused = admission.request(LARGE).await.err().unwrap();
        assert_eq!((refused.kind, refused.status()), (ErrorKind::ServiceUnavailable, 503));
        assert!(admission.request(AT_ONCE_BYTES_MAX).await.unwrap().is_none(), "small ones always pass");
        taken.pop();
        assert!(admission.request(usize::MAX).await.unwrap().is_some());
    }

    #[test]
    fn room_follows_how_long_requests_take() {
        let requests = Admission::new(0).requests;
        let now = || requests.bytes.load(Ordering::Relaxed);
        assert_eq!((requests.learn(LARGE, BUSY), now()), (0, REQUEST_BYTES), "nobody waits");
        let _all = requests.free.clone().try_acquire_many_owned(REQUEST_BYTES as u32).unwrap();
        assert_eq!((requests.learn(LARGE, BUSY), now()), (0, REQUEST_BYTES + LARGE / 8));
        assert_eq!(requests.free.available_permits(), LARGE / 8);
        for _ in 0..20 {
            requests.learn(LARGE, 2 * BUSY);
        }
        assert_eq!(now(), REQUEST_BYTES_MIN, "there is always room for one");
    }

    #[test]
    fn large_answers_take_memory_until_they_are_sent() {
        let admission = Admission::new(2 * LARGE);
        let answer = |bytes: usize| admission.answer(ApiResponse::done(vec![b'x'; bytes]));
        let (first, second) = (answer(LARGE), answer(LARGE));
        assert_eq!((first.status, &first.body[..]), (200, &vec![b'x'; LARGE][..]));
        assert_eq!(answer(LARGE).status, 503);
        assert_eq!(answer(AT_ONCE_BYTES_MAX).status, 200, "small ones always pass");
        let sent = second.body.slice(LARGE - 1..);
        drop(second);
        assert_eq!(answer(LARGE).status, 503, "the last byte is under way");
        drop(sent);
        assert_eq!(answer(LARGE).status, 200);
        let endless = Admission::new(usize::MAX);
        assert_eq!(endless.answer(ApiResponse::done(vec![b'x'; LARGE])).status, 200);
    }
}
