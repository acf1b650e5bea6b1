//! The HTTP/1.1 fast path, which bypasses the HTTP library.
//!
//! Nearly every request is a small POST to `/` with a content length, fully received when the worker reads it. The
//! general-purpose library adds overhead to each: the body goes through a channel, which costs another task poll, and
//! it creates timers that never fire.
//!
//! So every connection without TLS starts here. The first other request, and all after it, go to the library with their
//! bytes unchanged. The fast path uses the library's own parser and accepts nothing unusual, so ambiguous requests are
//! interpreted in one place only.

use crate::connection::{Content, Handler, closing};
use crate::stream::TimeoutStream;
use bytes::{Bytes, BytesMut};
use evenkeel_http_parser::{NotPlain, REQUEST_BYTES_MAX, first_request};
use hyper::header::{CONNECTION, HeaderMap};
use hyper::http::response::Parts;
use std::future::Future;
use std::io::{self, Write as _};
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

/// Read buffer size.
const READ_BYTES: usize = 8 * 1024;
/// How long to wait for the rest of a request before handing it to the library.
const REST_TIMEOUT: Duration = Duration::from_secs(1);
/// Buffer size for a response head.
const HEAD_BYTES: usize = 512;
/// Up to this much of a response body is copied, to be sent in one write with its head.
const JOINED_BYTES_MAX: usize = 16 * 1024;

/// Why a connection left the fast path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastPathExit {
    Ended,
    /// No request came for too long.
    Silent,
    /// Another kind of request has begun. The stream yields it from its first byte.
    Other,
}

/// Serves fast-path requests until another kind arrives. Closes the connection after `idle_timeout` without a request.
/// A response with a `Connection` header is the last.
///
/// # Errors
/// The connection broke, or the peer does not read its responses.
pub async fn serve<A: Handler>(
    stream: &mut TimeoutStream,
    answerer: &A,
    idle_timeout: Duration,
    stop: &watch::Receiver<bool>,
) -> io::Result<FastPathExit> {
    let mut stopping = pin!(closing(stop));
    let mut timer = pin!(sleep(idle_timeout));
    let (mut buffer, mut headers) = (BytesMut::new(), HeaderMap::new());
    let mut rest_until = None;
    loop {
        while !buffer.is_empty() {
            let read = buffer.split().freeze();
            let (request, bytes) = match first_request(&read, &mut headers) {
                Ok(Some(found)) => found,
                Ok(None) if read.len() < REQUEST_BYTES_MAX => {
                    buffer.extend_from_slice(&read);
                    break;
                }
                Ok(None) | Err(NotPlain) => {
                    stream.give_back(read);
                    return Ok(FastPathExit::Other);
                }
            };
            buffer.extend_from_slice(&read[bytes..]);
            drop(read);
            let request = request.map(Content::Whole);
            let Ok(response) = answerer.answer(request, stream.peer()).await;
            let (mut parts, body) = response.into_parts();
            write(stream, &parts, &body.into_inner().unwrap_or_default()).await?;
            if parts.headers.contains_key(CONNECTION) {
                stream.shutdown().await?;
                return Ok(FastPathExit::Ended);
            }
            // Reuse the allocation for the next request.
            parts.headers.clear();
            headers = parts.headers;
            rest_until = None;
        }
        let until = match buffer.is_empty() {
            true => Instant::now() + idle_timeout,
            false => *rest_until.get_or_insert_with(|| Instant::now() + REST_TIMEOUT.min(idle_timeout)),
        };
        let late = reach(timer.as_mut(), until);
        match read_more(stream, &mut buffer, late, stopping.as_mut()).await? {
            None => {}
            Some(FastPathExit::Other) => {
                stream.give_back(buffer.freeze());
                return Ok(FastPathExit::Other);
            }
            Some(left) => {
                stream.shutdown().await?;
                return Ok(left);
            }
        }
    }
}

/// Resolves at `time`. A timer set for earlier is left to fire, to avoid resetting it on every request.
async fn reach(mut timer: Pin<&mut Sleep>, time: Instant) {
    if timer.deadline() > time {
        timer.as_mut().reset(time);
    }
    timer.as_mut().await;
    if timer.deadline() < time {
        timer.as_mut().reset(time);
        timer.await;
    }
}

/// Waits for more bytes, at most until `late`. Returns the reason if none will come.
async fn read_more(
    stream: &mut TimeoutStream,
    buffer: &mut BytesMut,
    late: impl Future<Output = ()>,
    stopping: Pin<&mut impl Future>,
) -> io::Result<Option<FastPathExit>> {
    let is_idle = buffer.is_empty();
    buffer.reserve(READ_BYTES);
    tokio::select! {
        biased;
        read = stream.read_buf(buffer) => Ok((read? == 0).then_some(FastPathExit::Ended)),
        _ = stopping, if is_idle => Ok(Some(FastPathExit::Ended)),
        () = late => Ok(Some(if is_idle { FastPathExit::Silent } else { FastPathExit::Other })),
    }
}

async fn write(stream: &mut TimeoutStream, parts: &Parts, body: &Bytes) -> io::Result<()> {
    let joined = body.len().min(JOINED_BYTES_MAX);
    let mut out: Vec<u8> = Vec::with_capacity(HEAD_BYTES + joined);
    let reason = parts.status.canonical_reason().unwrap_or_default();
    write!(out, "HTTP/1.1 {} {reason}\r\ncontent-length: {}\r\n", parts.status.as_str(), body.len())?;
    for (name, value) in &parts.headers {
        out.extend_from_slice(name.as_str().as_bytes());
        out.extend_from_slice(b": ");
        out.extend_from_slice(value.as_bytes());
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(&body[..joined]);
    stream.write_all(&out).await?;
    stream.write_all(&body[joined..]).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counts::Counts;
    use crate::stream::Peer;
    use evenkeel_http_parser::HEADERS_MAX;
    use http_body_util::Full;
    use hyper::{Method, Request, Response};
    use std::convert::Infallible;
    use tokio::net::{TcpListener, TcpStream};

    fn post(headers: &str, body: &str) -> String {
        format!("POST / HTTP/1.1\r\n{headers}\r\n{body}")
    }

    fn found(text: &str) -> Result<Option<(Request<Bytes>, usize)>, NotPlain> {
        first_request(&Bytes::copy_from_slice(text.as_bytes()), &mut HeaderMap::new())
    }

    #[test]
    fn a_plain_request_is_read_to_its_end() {
        let text = post("Host: me\r\nContent-Length: 2\r\nConnection: Keep-Alive\r\n", "{}");
        for behind in ["", "POST / HTTP"] {
            let (request, bytes) = found(&format!("{text}{behind}")).unwrap().unwrap();
            assert_eq!((bytes, request.method(), request.uri().path()), (text.len(), &Method::POST, "/"));
            assert_eq!((&request.headers()["host"], request.headers().len()), (&"me".parse().unwrap(), 3));
            assert_eq!(request.into_body(), "{}");
        }
        for end in 0..text.len() {
            assert!(matches!(found(&text[..end]), Ok(None)), "{:?}", &text[..end]);
        }
    }

    #[test]
    fn everything_unusual_is_left_to_the_library() {
        let length = "content-length: 2\r\n";
        let with_length = |header: &str| post(&format!("{length}{header}\r\n"), "{}");
        let others = [
            "GET / HTTP/1.1\r\n\r\n".to_owned(),
            format!("POST / HTTP/1.0\r\n{length}\r\n{{}}"),
            format!("POST /x HTTP/1.1\r\n{length}\r\n{{}}"),
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_owned(),
            "\u{16}\u{3}\u{1}".to_owned(),
            post("", ""),
            post("content-length: +2\r\n", "{}"),
            post("content-length: \r\n", "{}"),
            post("content-length: 20000\r\n", ""),
            post("content-length: 99999999999999999999\r\n", ""),
            with_length("content-length: 2"),
            with_length("Transfer-Encoding: chunked"),
            with_length("expect: 100-continue"),
            with_length("upgrade: h2c"),
            with_length("connection: close"),
            post(&format!("{length}{}", "a: b\r\n".repeat(HEADERS_MAX)), "{}"),
        ];
        for text in others {
            assert!(matches!(found(&text), Err(NotPlain)), "{text:?}");
        }
    }

    /// Stops the router while it answers.
    struct Stopping(watch::Sender<bool>, Counts);

    impl Handler for Stopping {
        async fn answer(&self, _: Request<Content>, _: &Peer) -> Result<Response<Full<Bytes>>, Infallible> {
            self.0.send_replace(true);
            Ok(Response::builder().header(CONNECTION, "close").body("{}".into()).unwrap())
        }

        fn counts(&self) -> &Counts {
            &self.1
        }
    }

    #[tokio::test]
    async fn the_answer_in_flight_when_the_router_stops_is_the_last_and_says_so() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        peer.write_all(post("content-length: 0\r\n", "").as_bytes()).await.unwrap();
        let (stop, stopped) = watch::channel(false);
        let max_wait = Duration::from_secs(10);
        let mut stream = TimeoutStream::new(listener.accept().await.unwrap().0, max_wait);
        let left = serve(&mut stream, &Stopping(stop, Counts::default()), max_wait, &stopped).await;
        assert_eq!(left.unwrap(), FastPathExit::Ended);
        drop(stream);
        let mut answer = String::new();
        peer.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}");
    }
}
