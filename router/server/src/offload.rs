//! Offloads work on large requests and responses from the worker thread.
//!
//! A worker serves many connections on one thread, and milliseconds spent on megabytes of JSON would delay them all.
//! Such work runs on the worker's thread pool. The choice depends only on size, never on load.

use bytes::Bytes;
use evenkeel_dynamodb::ApiError;
use std::any::Any;
use std::panic::resume_unwind;

/// Maximum bytes handled inline; they take a few hundred microseconds.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Threads of a worker's pool; more large requests wait for one.
pub const THREADS: usize = 2;

/// Runs work on this many bytes.
pub async fn sized<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if bytes <= INLINE_BYTES_MAX { work() } else { on_pool(work).await }
}

/// Runs work that may be large on a thread of the pool.
pub async fn on_pool<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Erased, so that tokio's task code is compiled once.
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => *done.downcast().expect("the work returns this type"),
        // Pools are never shut down under a request, so it can only have panicked.
        Err(error) => resume_unwind(error.into_panic()),
    }
}

/// Reads a request from its body.
///
/// # Errors
/// Those of `parse`.
pub async fn parsed<T: Send + 'static>(
    body: &Bytes,
    parse: fn(&[u8]) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let body = body.clone();
    sized(body.len(), move || parse(&body)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[tokio::test]
    async fn only_large_work_is_offloaded() {
        let here = thread::current().id();
        assert_eq!(sized(INLINE_BYTES_MAX, || thread::current().id()).await, here);
        assert_ne!(sized(INLINE_BYTES_MAX + 1, || thread::current().id()).await, here);
    }

    #[tokio::test]
    async fn offloaded_panic_propagates_to_the_request() {
        let work = || sized(INLINE_BYTES_MAX + 1, || panic!("as small work would"));
        let joined = tokio::spawn(async move { work().await }).await;
        assert!(joined.unwrap_err().is_panic());
    }
}
