//! A request that an HTTP library has parsed: what it is charged from its head, and how it reaches the handler.

use crate::body::{RequestBody, SMALL_BODY_BYTES_MAX};
use crate::connection::{Content, Handler};
use crate::head::Head;
use crate::scratch::Scratch;
use crate::stream::Peer;
use bytes::Bytes;
use evenkeel_http_parser::Header;
use hyper::http::request::Parts;

/// The stream's task, and the library's read buffer, which its head or body keeps alive.
const STREAM_BYTES: usize = 10 * 1024;
/// A header's entry in a map that has just doubled, and its borrowed form.
const HEADER_BYTES: usize = 256;

/// The memory of a request with this head, apart from a large body. `body_bytes` is its length, if that is known.
pub fn request_bytes<A: Handler>(parts: &Parts, body_bytes: Option<usize>) -> usize {
    let task_bytes = output_bytes(|(handler, parts, body, peer)| answer::<A>(handler, parts, body, peer));
    let header_bytes: usize =
        parts.headers.iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len()).sum();
    let target_bytes = parts.method.as_str().len()
        + parts.uri.authority().map_or(0, |authority| authority.as_str().len())
        + parts.uri.path_and_query().map_or(0, |path| path.as_str().len());
    let body_bytes = body_bytes.unwrap_or(usize::MAX).min(SMALL_BODY_BYTES_MAX);
    STREAM_BYTES + task_bytes + header_bytes + target_bytes + body_bytes
}

/// The size of what a function returns, which names a future's type without creating one.
pub fn output_bytes<Input, Output>(_: impl FnOnce(Input) -> Output) -> usize {
    size_of::<Output>()
}

/// Runs the handler. The future is large, so callers box it.
pub async fn answer<A: Handler>(
    handler: &A,
    parts: Parts,
    body: RequestBody,
    peer: &Peer,
) -> hyper::Response<Bytes> {
    let mut scratch = Scratch::default();
    let headers: Vec<Header<'_>> = parts
        .headers
        .iter()
        .map(|(name, value)| Header { name: name.as_str(), value: value.as_bytes() })
        .collect();
    let head = Head { method: &parts.method, uri: &parts.uri, version: parts.version, headers: &headers };
    let response = handler.answer(&head, Content::Streaming(body), peer, &mut scratch).await;
    response.into_hyper(scratch.send)
}
