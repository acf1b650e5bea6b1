//! The buffers that a connection reuses for its requests.

use crate::response::{Response, decimal};
use bytes::{BufMut, Bytes};
use evenkeel_dynamodb::request::SimpleParser;

/// A buffer that has grown beyond this is freed after its request, so that idle connections stay small.
pub const RETAINED_BYTES_MAX: usize = 32 * 1024;
/// Space for the head of any response to a POST. None of its headers depends on the request's size.
const HEAD_BYTES: usize = 512;
/// Up to this much of a separate body is copied, to be sent in one write with its head.
const JOINED_BYTES_MAX: usize = 16 * 1024;

#[derive(Default)]
pub struct Scratch {
    pub parser: SimpleParser,
    pub key: Vec<u8>,
    pub send: SendBuffer,
}

/// One response. Its body is written first, after space for the head, which needs the body's length and checksum.
#[derive(Default)]
pub struct SendBuffer(Vec<u8>);

impl Scratch {
    pub fn capacity_bytes(&self) -> usize {
        self.parser.capacity_bytes() + self.key.capacity() + self.send.0.capacity()
    }

    pub fn reset(&mut self) {
        self.send.0.truncate(HEAD_BYTES);
        if self.parser.capacity_bytes().max(self.send.0.capacity()) > RETAINED_BYTES_MAX {
            *self = Scratch::default();
        }
    }
}

impl SendBuffer {
    /// Lets `write` append a body of about this size. It is discarded on an error.
    pub fn write_body<E>(
        &mut self,
        expected_bytes: usize,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.begin(expected_bytes);
        write(&mut self.0).inspect_err(|_| self.0.truncate(HEAD_BYTES))
    }

    /// The body of a response: the one in this buffer, or else its `separate` one.
    pub fn body_or<'a>(&'a self, separate: &'a [u8]) -> &'a [u8] {
        if self.has_body() { &self.0[HEAD_BYTES..] } else { separate }
    }

    /// Like [`SendBuffer::body_or`], for hyper.
    pub fn into_body_or(self, separate: Bytes) -> Bytes {
        if self.has_body() { Bytes::from(self.0).slice(HEAD_BYTES..) } else { separate }
    }

    /// Returns the response to a POST as HTTP/1.1, in two parts. The second is empty unless the body is large.
    pub fn finish<'a>(&'a mut self, response: &'a Response) -> (&'a [u8], &'a [u8]) {
        let length = self.body_or(&response.body).len();
        let (joined, rest) = response.body.split_at(response.body.len().min(JOINED_BYTES_MAX));
        if !self.has_body() {
            self.begin(joined.len());
            self.0.extend_from_slice(joined);
        }
        let mut free = &mut self.0[..HEAD_BYTES];
        let reason = response.status.canonical_reason().unwrap_or_default();
        for part in ["HTTP/1.1 ", response.status.as_str(), " ", reason, "\r\ncontent-length: "] {
            free.put_slice(part.as_bytes());
        }
        free.put_slice(decimal(length as u64, &mut [0; _]));
        response.for_each_header(|name, value| {
            free.put_slice(b"\r\n");
            free.put_slice(name.as_bytes());
            free.put_slice(b": ");
            free.put_slice(value);
        });
        free.put_slice(b"\r\n\r\n");
        let start = free.len();
        self.0.copy_within(..HEAD_BYTES - start, start);
        (&self.0[start..], rest)
    }

    fn has_body(&self) -> bool {
        self.0.len() > HEAD_BYTES
    }

    fn begin(&mut self, body_bytes: usize) {
        self.0.reserve_exact((HEAD_BYTES + body_bytes).saturating_sub(self.0.len()));
        self.0.resize(HEAD_BYTES, 0);
    }
}
