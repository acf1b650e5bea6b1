//! Limits the memory of large read responses, which are held until their clients have read them.
//!
//! A response beyond the limit becomes a 503, since this is overload and not a table quota.

use crate::offload::INLINE_BYTES_MAX;
use crate::response::ApiResponse;
use bytes::Bytes;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The budget shared by all workers.
#[derive(Clone)]
pub struct Admission {
    answers: Arc<Semaphore>,
    answer_bytes_max: usize,
}

/// A response that holds memory budget until it is sent.
struct BufferedResponse {
    body: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BufferedResponse {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Admission {
    pub fn new(answer_bytes_max: usize) -> Admission {
        // Operators disable the limit by setting a huge value.
        let answers = Arc::new(Semaphore::new(answer_bytes_max.min(Semaphore::MAX_PERMITS)));
        Admission { answers, answer_bytes_max }
    }

    /// Reserves memory for a read response until it is sent, or returns an error response instead.
    pub fn answer(&self, answer: ApiResponse) -> ApiResponse {
        let bytes = answer.body.len().min(self.answer_bytes_max);
        if answer.body.len() <= INLINE_BYTES_MAX {
            return answer;
        }
        match self.answers.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)) {
            Ok(permit) => ApiResponse {
                body: Bytes::from_owner(BufferedResponse { body: answer.body, _permit: permit }),
                ..answer
            },
            Err(_) => refused("Not enough memory for more large responses").into(),
        }
    }
}

/// The error of a request that the router has no room for.
pub fn refused(reason: &str) -> ApiError {
    ApiError::new(ErrorKind::ServiceUnavailable, format!("{reason}; nothing was done, try again later"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 1 << 20;

    #[test]
    fn large_responses_hold_memory_until_sent() {
        let admission = Admission::new(2 * LARGE);
        let answer = |bytes: usize| admission.answer(ApiResponse::done(vec![b'x'; bytes]));
        let (first, second) = (answer(LARGE), answer(LARGE));
        assert_eq!((first.status, &first.body[..]), (200, &vec![b'x'; LARGE][..]));
        assert_eq!(answer(LARGE).status, 503);
        assert_eq!(answer(INLINE_BYTES_MAX).status, 200, "small ones always pass");
        let sent = second.body.slice(LARGE - 1..);
        drop(second);
        assert_eq!(answer(LARGE).status, 503, "the last byte is under way");
        drop(sent);
        assert_eq!(answer(LARGE).status, 200);
        let endless = Admission::new(usize::MAX);
        assert_eq!(endless.answer(ApiResponse::done(vec![b'x'; LARGE])).status, 200);
    }
}
