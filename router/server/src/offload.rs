//! Offloads work on large requests and responses from the worker thread.
//!
//! A worker serves many connections on one thread, and milliseconds spent on megabytes of JSON would delay them all.
//! Such work runs on the worker's thread pool. The choice depends only on size, never on load. Sizes are in bytes of
//! JSON, because a compact item or a short expression can stand for much more work than its length.
//!
//! All work is counted on the request's [ticket], which also has large work wait for memory and for its turn.

use crate::ticket;
use bytes::Bytes;
use evenkeel_dynamodb::ApiError;
use evenkeel_model::compact;
use evenkeel_model::limits::EXPRESSION_BYTES_MAX;
use memchr::{memchr2_iter, memmem};
use std::any::Any;
use std::marker::PhantomData;
use std::ops::Deref;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::runtime::Handle;

/// Maximum bytes handled inline; they take a few hundred microseconds.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Threads of a worker's pool; more large requests wait for one.
pub const THREADS: usize = 2;
/// Freeing a request is several times faster than parsing it.
const FREED_INLINE_BYTES_MAX: usize = 4 * INLINE_BYTES_MAX;
/// A body of this size has no space for both a large value and many references to it.
const UNSCANNED_BYTES_MAX: usize = 2 * 1024;
/// The extra work for a byte of a compact item that is not text. It may be a whole value.
const JSON_PER_STRUCTURE_BYTE: usize = 2;

/// A parsed request that a worker shares with its pool. A large one has up to a million allocations, so the pool also
/// frees it.
pub struct Shared<T: Send + Sync + 'static> {
    /// `None` only while it is dropped.
    request: Option<Arc<T>>,
    bytes: usize,
}

impl<T: Send + Sync + 'static> Shared<T> {
    /// Shares a request of this [size](request_bytes).
    pub fn new(request: T, bytes: usize) -> Shared<T> {
        Shared { request: Some(Arc::new(request)), bytes }
    }

    /// Runs work that depends on the size of the request.
    pub async fn with<R: Send + 'static>(&self, work: impl FnOnce(&T) -> R + Send + 'static) -> R {
        self.sized(self.bytes, work).await
    }

    /// Runs work on this many bytes.
    pub async fn sized<R: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce(&T) -> R + Send + 'static,
    ) -> R {
        let request = self.request.clone().expect("it is not dropped yet");
        sized(bytes, move || work(&request)).await
    }
}

impl<T: Send + Sync + 'static> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.request.as_ref().expect("it is not dropped yet")
    }
}

impl<T: Send + Sync + 'static> Drop for Shared<T> {
    fn drop(&mut self) {
        if self.bytes > FREED_INLINE_BYTES_MAX {
            free_on_pool(Box::new(self.request.take()));
        }
    }
}

fn free_on_pool(request: Box<dyn Send>) {
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn_blocking(move || drop(request));
    }
}

/// Estimates the work of writing these stored items as JSON.
pub fn json_bytes(items: impl IntoIterator<Item = impl AsRef<[u8]>>) -> usize {
    let bytes = |item: &[u8]| match compact::Format::of(item) {
        compact::Format::Compact => item.len() + JSON_PER_STRUCTURE_BYTE * compact::structure_bytes(item),
        compact::Format::Archive => item.len(),
    };
    items.into_iter().map(|item| bytes(item.as_ref())).sum()
}

/// An upper estimate for the size of a request once each use of a placeholder is a copy. It needs no parsing.
pub fn request_bytes(body: &[u8]) -> usize {
    if body.len() <= UNSCANNED_BYTES_MAX || body.len() > FREED_INLINE_BYTES_MAX {
        return body.len();
    }
    placeholder_uses(body).map_or(FREED_INLINE_BYTES_MAX + 1, |uses| uses * body.len())
}

/// How often a request uses its most frequent placeholder in one expression, and at least 1. `None` if that is hidden.
pub fn placeholder_uses(body: &[u8]) -> Option<usize> {
    const KEY_END: &[u8] = b"Expression\"";
    // SDKs never escape these characters, but that would hide a placeholder from the search below.
    let escaped_at = |at: usize| u8::from_str_radix(str::from_utf8(body.get(at + 4..at + 6)?).ok()?, 16).ok();
    let mut escaped = memmem::find_iter(body, b"\\u00").filter_map(escaped_at);
    if escaped.any(|byte| byte.is_ascii_alphanumeric() || b"_:#".contains(&byte)) {
        return None;
    }
    let value_at = |at: usize| body[at + KEY_END.len()..].split(|byte| *byte == b'"').nth(1);
    Some(memmem::find_iter(body, KEY_END).filter_map(value_at).map(uses_max).fold(1, usize::max))
}

/// How often an expression uses its most frequent placeholder.
fn uses_max(expression: &[u8]) -> usize {
    let placeholder_at = |at: usize| {
        let name =
            expression[at + 1..].iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_');
        &expression[at..=at + name.count()]
    };
    let mut placeholders: Vec<&[u8]> =
        memchr2_iter(b':', b'#', expression).take(EXPRESSION_BYTES_MAX).map(placeholder_at).collect();
    placeholders.sort_unstable();
    placeholders.chunk_by(PartialEq::eq).map(<[_]>::len).max().unwrap_or(0)
}

/// Runs work on this many bytes.
pub async fn sized<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    ticket::add_work(bytes);
    if bytes <= INLINE_BYTES_MAX { work() } else { on_pool(bytes, work).await }
}

/// Runs work on a thread of the pool, with the memory for this many bytes.
pub fn on_pool<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> OnPool<T> {
    // Erased, so that tokio's task code is compiled once.
    OnPool(Box::pin(run_erased(bytes, Box::new(|| Box::new(work())))), PhantomData)
}

/// The future of [`on_pool`].
pub struct OnPool<T>(Pin<Box<dyn Future<Output = Box<dyn Any + Send>> + Send>>, PhantomData<fn() -> T>);

impl<T: 'static> Future for OnPool<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let done = ready!(self.0.as_mut().poll(context));
        Poll::Ready(*done.downcast().expect("the work returns this type"))
    }
}

async fn run_erased(
    bytes: usize,
    work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
) -> Box<dyn Any + Send> {
    let permit = ticket::begin_step(bytes).await;
    let running = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    let done = running.await;
    ticket::end_step();
    match done {
        Ok(done) => done,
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
    let bytes = request_bytes(&body);
    let request =
        if bytes <= INLINE_BYTES_MAX { parse(&body) } else { on_pool(bytes, move || parse(&body)).await };
    // Only afterwards, so that a write can be dropped while it waits to be parsed.
    ticket::add_work(bytes);
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{AttributeValue, Attributes, encode_item};
    use std::thread;

    #[test]
    fn a_short_item_with_many_values_is_large_work() {
        use AttributeValue::{L, M, N, Null, S, Ss};
        let is_inline = |value: AttributeValue| {
            let item = Attributes::from_iter([("a", value)]);
            [compact::encode(&item), encode_item(&item)].map(|item| json_bytes([item]) <= INLINE_BYTES_MAX)
        };
        for element in [Null, N(1u64.into()), L(Vec::new()), M(Vec::new()), Ss(vec![String::new()])] {
            assert_eq!(is_inline(L(vec![element; 24_000])), [false; 2]);
        }
        assert_eq!(is_inline(S("x".repeat(60_000))), [true; 2]);
    }

    #[test]
    fn repeated_placeholders_make_a_request_large() {
        let is_inline = |operands: String| {
            let value = "x".repeat(8000);
            let body = format!(r#"{{"FilterExpression" : "a IN ({operands}b)","S":"{value}"}}"#);
            request_bytes(body.as_bytes()) <= INLINE_BYTES_MAX
        };
        assert!(is_inline((0..99).map(|number| format!(":v{number},")).collect()));
        for operand in [":v,", "#n,", r"\u003av,"] {
            assert!(!is_inline(operand.repeat(99)), "{operand}");
        }
    }

    #[tokio::test]
    async fn a_large_request_is_freed_on_the_pool() {
        struct Request(std::sync::mpsc::Sender<thread::ThreadId>);
        impl Drop for Request {
            fn drop(&mut self) {
                self.0.send(thread::current().id()).unwrap();
            }
        }
        let (sender, freed_on) = std::sync::mpsc::channel();
        drop(Shared::new(Request(sender), FREED_INLINE_BYTES_MAX + 1));
        assert_ne!(freed_on.recv().unwrap(), thread::current().id());
    }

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
