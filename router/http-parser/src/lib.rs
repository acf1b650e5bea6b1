//! The parser of the HTTP fast path.
//!
//! It is a crate of its own so that the fuzz target `http` can compare it with hyper without building the router.

use bytes::Bytes;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request};
use httparse::{Header, Status};
use std::mem::{self, MaybeUninit};

/// Maximum size of a fast-path request, including its head.
pub const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// Maximum headers of a fast-path request.
pub const HEADERS_MAX: usize = 32;

/// The request is not eligible for the fast path.
#[derive(Debug, PartialEq, Eq)]
pub struct NotPlain;

/// Parses the first request and returns it with its length; `None` if incomplete. `headers` must be empty; the request
/// reuses its allocation.
pub fn first_request(
    read: &Bytes,
    headers: &mut HeaderMap,
) -> Result<Option<(Request<Bytes>, usize)>, NotPlain> {
    let mut slots = [MaybeUninit::uninit(); HEADERS_MAX];
    let mut head = httparse::Request::new(&mut []);
    let head_bytes = match head.parse_with_uninit_headers(read, &mut slots) {
        Ok(Status::Complete(bytes)) => bytes,
        Ok(Status::Partial) => return Ok(None),
        Err(_) => return Err(NotPlain),
    };
    if (head.method, head.path, head.version) != (Some("POST"), Some("/"), Some(1)) {
        return Err(NotPlain);
    }
    let body_bytes = body_bytes(head.headers).ok_or(NotPlain)?;
    if body_bytes > REQUEST_BYTES_MAX.saturating_sub(head_bytes) {
        return Err(NotPlain);
    }
    let bytes = head_bytes + body_bytes;
    if read.len() < bytes {
        return Ok(None);
    }
    for header in head.headers.iter() {
        let name = HeaderName::from_bytes(header.name.as_bytes()).map_err(|_| NotPlain)?;
        let value = HeaderValue::from_maybe_shared(read.slice_ref(header.value)).map_err(|_| NotPlain)?;
        headers.append(name, value);
    }
    let mut request = Request::new(read.slice(head_bytes..bytes));
    *request.method_mut() = Method::POST;
    *request.headers_mut() = mem::take(headers);
    Ok(Some((request, bytes)))
}

/// The body length; `None` if a body or connection header rules out the fast path.
fn body_bytes(headers: &[Header<'_>]) -> Option<usize> {
    let mut length = None;
    for header in headers {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        if is("content-length") {
            let digits = std::str::from_utf8(header.value).ok()?;
            if length.is_some() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
                return None;
            }
            length = Some(digits.parse().ok()?);
        } else if is("connection") {
            if !header.value.eq_ignore_ascii_case(b"keep-alive") {
                return None;
            }
        } else if is("transfer-encoding") || is("expect") || is("upgrade") {
            return None;
        }
    }
    length
}
