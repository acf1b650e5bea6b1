//! The HTTP fast path against hyper: every request that the fast path accepts, hyper reads with the same headers, body
//! and end. Handing the rest of a connection to hyper therefore changes nothing.

#![no_main]

use bytes::Bytes;
use evenkeel_http_parser as parser;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{HeaderMap, Method, Request, Response, Uri, Version};
use libfuzzer_sys::fuzz_target;
use std::cell::RefCell;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

type Parsed = (Method, Uri, Version, HeaderMap, Bytes);

/// A client that sends these bytes and discards the responses.
struct Client(Bytes);

impl Read for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context,
        mut buffer: ReadBufCursor,
    ) -> Poll<io::Result<()>> {
        let count = buffer.remaining().min(self.0.len());
        buffer.put_slice(&self.0.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl Write for Client {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn by_hyper(input: Bytes) -> Vec<Parsed> {
    let requests = &RefCell::new(Vec::new());
    let service = hyper::service::service_fn(|request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        requests.borrow_mut().push((head.method, head.uri, head.version, head.headers, body));
        Ok::<_, hyper::Error>(Response::new(Empty::<Bytes>::new()))
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    let mut connection = pin!(builder.half_close(true).serve_connection(Client(input), service));
    while connection.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {}
    requests.take()
}

fuzz_target!(|data: &[u8]| {
    let input = Bytes::copy_from_slice(data);
    let (mut rest, mut requests) = (input.clone(), Vec::new());
    while let Ok(Some((request, length))) = parser::first_request(&rest, &mut HeaderMap::new()) {
        for end in [length / 2, length - 1] {
            let partial = parser::first_request(&rest.slice(..end), &mut HeaderMap::new());
            assert!(matches!(partial, Ok(None)), "a partial request waits for its rest");
        }
        let (head, body) = request.into_parts();
        requests.push((head.method, head.uri, head.version, head.headers, body));
        rest = rest.slice(length..);
    }
    if !requests.is_empty() {
        requests.extend(by_hyper(rest));
        assert_eq!(requests, by_hyper(input));
    }
});
