//! The parser of the HTTP fast path.
//!
//! It is a crate of its own so that the fuzz target `http` can compare it with hyper without building the router.

use httparse::Status;
use std::mem::MaybeUninit;

pub use httparse::Header;

pub const HEAD_BYTES_MAX: usize = 16 * 1024;
pub const BODY_BYTES_MAX: usize = 512 * 1024;
pub const HEADERS_MAX: usize = 32;

/// The request is not eligible for the fast path.
#[derive(Debug, PartialEq, Eq)]
pub struct NotPlain;

/// The head of a request that begins with `POST / HTTP/1.1`.
#[derive(Debug)]
#[non_exhaustive]
pub struct PlainHead<'h, 'b> {
    /// The headers in the order received.
    pub headers: &'h [Header<'b>],
    /// Where the body is. It may not have arrived yet.
    pub body: std::ops::Range<usize>,
}

/// Parses the first request's head in place; `None` if incomplete.
pub fn first_head<'h, 'b>(
    read: &'b [u8],
    slots: &'h mut [MaybeUninit<Header<'b>>; HEADERS_MAX],
) -> Result<Option<PlainHead<'h, 'b>>, NotPlain> {
    let mut head = httparse::Request::new(&mut []);
    let head_bytes = match head.parse_with_uninit_headers(&read[..read.len().min(HEAD_BYTES_MAX)], slots) {
        Ok(Status::Complete(bytes)) => bytes,
        Ok(Status::Partial) if read.len() < HEAD_BYTES_MAX => return Ok(None),
        Ok(Status::Partial) | Err(_) => return Err(NotPlain),
    };
    if (head.method, head.path, head.version) != (Some("POST"), Some("/"), Some(1)) {
        return Err(NotPlain);
    }
    let body_bytes = body_bytes(head.headers).filter(|bytes| *bytes <= BODY_BYTES_MAX).ok_or(NotPlain)?;
    Ok(Some(PlainHead { headers: head.headers, body: head_bytes..head_bytes + body_bytes }))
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
