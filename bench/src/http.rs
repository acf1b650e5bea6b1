//! PutItem and GetItem over HTTP/1.1 keep-alive connections, without pipelining.
//!
//! The generator shares CPUs with the router, so it does minimal work: it patches digits into prebuilt requests, and
//! checks only a response's status, length and body.

use crate::error::{BenchError, InPhase};
use crate::harness::block_on;
use crate::items::{self, Numbers, Template, Versions};
use crate::load::{self, Outcome, RunLength, Slot};
use crate::native::Access;
use crate::tally::PhaseResult;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PHASE: &str = "http";
/// Response buffer capacity.
const RESPONSE_BYTES: usize = 4096;
const STATUS_OK: &[u8] = b"HTTP/1.1 200 ";
const HEAD_END: &[u8] = b"\r\n\r\n";

/// Measures one operation with this many connections.
///
/// # Errors
/// The router cannot be reached.
pub fn measure(
    address: SocketAddr,
    operation: Access,
    connections: u32,
    lasting: RunLength,
    versions: &Arc<Versions>,
) -> Result<PhaseResult, BenchError> {
    block_on(async { Ok(load::run(slots(address, operation, connections, versions).await?, lasting).await) })
}

/// Connects workers that share the items between them.
pub async fn slots(
    address: SocketAddr,
    operation: Access,
    connections: u32,
    versions: &Arc<Versions>,
) -> Result<Vec<HttpSlot>, BenchError> {
    let mut slots = Vec::new();
    for slot in 0..connections {
        slots.push(HttpSlot {
            stream: connect(address).await.phase(PHASE)?,
            operation,
            numbers: Numbers::of(slot, connections),
            request: request(address, operation),
            expected: Template::new(items::get_response().into_bytes()),
            answer: Vec::with_capacity(RESPONSE_BYTES),
            versions: Arc::clone(versions),
        });
    }
    Ok(slots)
}

fn request(address: SocketAddr, operation: Access) -> Template {
    let (target, body) = match operation {
        Access::Put => ("PutItem", items::put_body()),
        Access::Get | Access::GetAny => ("GetItem", items::get_body(items::TABLE)),
    };
    post(address, target, &body)
}

/// A request template; the body may contain placeholders.
pub fn post(address: SocketAddr, operation: &str, body: &str) -> Template {
    let request = format!(
        "POST / HTTP/1.1\r\nhost: {address}\r\nx-amz-target: DynamoDB_20120810.{operation}\r\n\
         content-type: application/x-amz-json-1.0\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    Template::new(request.into_bytes())
}

/// A worker with its own connection.
pub struct HttpSlot {
    stream: TcpStream,
    operation: Access,
    numbers: Numbers,
    request: Template,
    /// The expected response body of a get.
    expected: Template,
    answer: Vec<u8>,
    versions: Arc<Versions>,
}

impl Slot for HttpSlot {
    async fn operate(&mut self) -> Outcome {
        let number = self.numbers.take();
        let version = match self.operation {
            Access::Put => self.versions.next(number),
            Access::Get | Access::GetAny => 0,
        };
        let answer = exchange(&mut self.stream, self.request.fill(number, version), &mut self.answer).await;
        let is_put = self.operation == Access::Put;
        if is_put && !matches!(answer, Ok(Answer { is_ok: true, .. })) {
            self.versions.mark_unknown(number);
        }
        let body = match answer {
            Ok(Answer { is_ok: true, body_at }) => &self.answer[body_at..],
            Ok(Answer { is_ok: false, .. }) => {
                return Outcome::Failed(String::from_utf8_lossy(&self.answer).into_owned());
            }
            Err(error) => {
                return Outcome::Broken(format!("connection: {error}"));
            }
        };
        if is_put {
            self.versions.acknowledged(number, version);
            return Outcome::Right;
        }
        let Some(version) = self.versions.current(number) else { return Outcome::Right };
        if is_same(self.expected.fill(number, version), body) {
            return Outcome::Right;
        }
        Outcome::Wrong(format!("item {number}, version {version}: {}", String::from_utf8_lossy(body)))
    }
}

/// The same bytes, or else the same JSON.
fn is_same(expected: &[u8], found: &[u8]) -> bool {
    let json = |bytes| serde_json::from_slice::<Value>(bytes).ok();
    expected == found || json(found).is_some_and(|found| json(expected) == Some(found))
}

/// A complete response in the read buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether it is a success.
    pub is_ok: bool,
    /// Where its body begins.
    pub body_at: usize,
}

/// Opens a connection.
pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Sends a request, and reads its response into `buffer`.
///
/// # Errors
/// If the connection is lost or the response is malformed.
pub async fn exchange(stream: &mut TcpStream, request: &[u8], buffer: &mut Vec<u8>) -> io::Result<Answer> {
    stream.write_all(request).await?;
    buffer.clear();
    loop {
        if stream.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let Some((answer, bytes)) = parse(buffer)? else { continue };
        match buffer.len() {
            there if there < bytes => buffer.reserve(bytes - there),
            there if there == bytes => return Ok(answer),
            _ => return Err(malformed("more than one response to a request")),
        }
    }
}

/// Once the headers are complete, returns the response and its total size.
pub fn parse(bytes: &[u8]) -> io::Result<Option<(Answer, usize)>> {
    let Some(head) = bytes.windows(HEAD_END.len()).position(|window| window == HEAD_END) else {
        return Ok(None);
    };
    let length = bytes[..head].split(|byte| *byte == b'\n').find_map(|line| {
        let (name, value) = line.split_at_checked(b"content-length:".len())?;
        let value = name.eq_ignore_ascii_case(b"content-length:").then_some(value)?;
        std::str::from_utf8(value).ok()?.trim().parse::<usize>().ok()
    });
    let length = length.ok_or_else(|| malformed("response without Content-Length"))?;
    let body_at = head + HEAD_END.len();
    Ok(Some((Answer { is_ok: bytes.starts_with(STATUS_OK), body_at }, body_at + length)))
}

fn malformed(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_framed_by_content_length() {
        let whole = b"HTTP/1.1 200 OK\r\nA: b\r\nContent-Length: 2\r\n\r\n{}";
        let body_at = whole.len() - 2;
        assert_eq!(parse(whole).unwrap(), Some((Answer { is_ok: true, body_at }, whole.len())));
        assert_eq!(parse(&whole[..20]).unwrap(), None);
        let refused = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 9\r\n\r\n";
        let expected = Answer { is_ok: false, body_at: refused.len() };
        assert_eq!(parse(refused).unwrap(), Some((expected, refused.len() + 9)));
        assert!(parse(b"HTTP/1.1 200 OK\r\nA: b\r\n\r\n").is_err());
    }

    #[test]
    fn answers_are_compared_by_content() {
        assert!(is_same(br#"{"a":{"S":"x"},"b":1}"#, br#"{"b":1, "a":{"S":"x"}}"#));
        assert!(!is_same(br#"{"a":1}"#, br#"{"a":2}"#));
        assert!(!is_same(br#"{"a":1}"#, b"not json"));
    }
}
