//! Timeouts, the connection limit, pipelining and TLS, on real sockets.

use super::*;
use crate::https::PROTOCOLS;
use crate::https::tests::{connector, pem};
use hyper_util::rt::TokioExecutor;
use std::cell::RefCell;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::LocalSet;

/// Answers with this many bytes.
struct Bulk(usize, Counts);

impl Handler for Bulk {
    async fn answer(&self, head: &Head<'_>, _: Content, peer: &Peer, _: &mut Scratch) -> Response {
        while head.has("x-await-close") && !peer.has_closed() {
            sleep(Duration::from_millis(1)).await;
        }
        Response { body: vec![b'x'; self.0].into(), ..Response::default() }
    }

    fn counts(&self) -> &Counts {
        &self.1
    }
}

/// Longer than any step of a test takes.
pub(super) const SHORT: Duration = Duration::from_millis(150);
/// Reached only if a test hangs.
pub(super) const LONG: Duration = Duration::from_secs(60);

fn one_slot(idle: Duration, head: Duration, unread: Duration) -> ConnectionSlots {
    let timeouts = Timeouts { idle, head, unread };
    ConnectionSlots { timeouts, ..ConnectionSlots::new(1, idle, MemoryBudget::new(0, 0)) }
}

/// Runs `peer` against a server with one connection slot and short timeouts, and returns the close reasons.
/// The result of `peer` is kept until the server has ended all connections.
fn counted<Run: Future>(
    https: Option<Https>,
    answer_bytes: usize,
    peer: impl FnOnce(SocketAddr) -> Run,
) -> Vec<u64> {
    let slots = one_slot(SHORT, SHORT, SHORT);
    counted_with(slots, https, answer_bytes, peer)
}

fn counted_with<Run: Future>(
    slots: ConnectionSlots,
    https: Option<Https>,
    answer_bytes: usize,
    peer: impl FnOnce(SocketAddr) -> Run,
) -> Vec<u64> {
    run_server(slots, https, Bulk(answer_bytes, Counts::default()), peer)
}

pub(super) fn run_server<Run: Future>(
    slots: ConnectionSlots,
    https: Option<Https>,
    handler: impl Handler,
    peer: impl FnOnce(SocketAddr) -> Run,
) -> Vec<u64> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let answerer = Rc::new(handler);
        let (_stop, stopped) = watch::channel(false);
        let (drained, _all_drained) = tokio::sync::mpsc::channel(1);
        let ended = Rc::new(RefCell::new(Vec::new()));
        let accepting = {
            let answerer = answerer.clone();
            let ended = ended.clone();
            async move {
                loop {
                    let (stream, _) = listener.accept().await.unwrap();
                    let answerer = answerer.clone();
                    let slots = slots.clone();
                    let serving =
                        serve(stream, https.clone(), answerer, slots, stopped.clone(), drained.clone());
                    ended.borrow_mut().push(tokio::task::spawn_local(serving));
                }
            }
        };
        let _kept = tokio::select! {
            () = accepting => unreachable!(),
            kept = timeout(LONG, peer(address)) => kept.expect("the client finishes"),
        };
        for serving in ended.take() {
            timeout(LONG, serving).await.expect("the server ends the connection").unwrap();
        }
        answerer.counts().close_counts()
    })
}

/// Sends this and reads until the server ends the connection.
async fn exchange(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    String::from_utf8(answer).unwrap()
}

#[test]
fn incomplete_head_times_out_and_is_counted() {
    for sent in ["", "P", "POST / HTTP/1.1\r\nhost: me\r\n"] {
        let ended = counted(None, 1, |address| async move {
            assert_eq!(exchange(address, sent.as_bytes()).await, "", "{sent:?}");
        });
        assert_eq!(ended, [0, 1, 0, 0], "{sent:?}");
    }
}

#[test]
fn a_peer_that_does_not_read_is_cut_off_and_counted() {
    for header in ["host: me", "content-length: 0"] {
        let slots = one_slot(LONG, LONG, SHORT);
        let ended = counted_with(slots, None, 64 << 20, |address| async move {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = format!("POST / HTTP/1.1\r\n{header}\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.peek(&mut [0]).await.unwrap();
            stream
        });
        assert_eq!(ended, [0, 0, 1, 0], "{header}");
    }
}

#[test]
fn idle_connection_is_closed_and_counted() {
    for header in ["host: me", "content-length: 0"] {
        let ended = counted(None, 3, |address| async move {
            let answer = exchange(address, format!("POST / HTTP/1.1\r\n{header}\r\n\r\n").as_bytes()).await;
            assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("\r\n\r\nxxx"), "{answer:?}");
        });
        assert_eq!(ended, [0, 1, 0, 0], "{header}");
    }
}

#[test]
fn mixed_pipelined_requests_are_answered_in_order() {
    counted(None, 3, |address| async move {
        let post = |header: &str| format!("POST / HTTP/1.1\r\ncontent-length: 2\r\n{header}\r\n{{}}");
        let requests = [post(""), post(""), post("expect: it\r\n"), post("connection: close\r\n")].concat();
        let answers = exchange(address, requests.as_bytes()).await;
        assert_eq!(answers.matches("HTTP/1.1 200 OK\r\n").count(), 4, "{answers:?}");
        assert_eq!(answers.matches("\r\n\r\nxxx").count(), 4, "{answers:?}");
    });
}

#[test]
fn a_request_followed_by_a_half_close_is_answered() {
    let pem = &pem();
    for framing in ["content-length: 2\r\n\r\n{}", "transfer-encoding: chunked\r\n\r\n0\r\n\r\n"] {
        let request = &format!("POST / HTTP/1.1\r\nhost: me\r\nx-await-close: 1\r\n{framing}");
        for (is_tls, sends_close_notify) in [(false, false), (true, false), (true, true)] {
            let https = is_tls.then(|| Https::new(pem, PROTOCOLS).unwrap());
            counted_with(one_slot(LONG, LONG, LONG), https, 1 << 20, |address| async move {
                let mut stream = TcpStream::connect(address).await.unwrap();
                let mut answer = Vec::new();
                if is_tls {
                    let name = "localhost".try_into().unwrap();
                    let mut stream = connector(pem).connect(name, stream).await.unwrap();
                    stream.write_all(request.as_bytes()).await.unwrap();
                    if sends_close_notify {
                        stream.shutdown().await.unwrap();
                    } else {
                        stream.get_mut().0.shutdown().await.unwrap();
                    }
                    let read = stream.read_to_end(&mut answer).await;
                    assert!(read.is_ok() || !sends_close_notify, "{read:?}");
                } else {
                    stream.write_all(request.as_bytes()).await.unwrap();
                    stream.shutdown().await.unwrap();
                    stream.read_to_end(&mut answer).await.unwrap();
                }
                assert!(answer.ends_with(&vec![b'x'; 1 << 20]), "{request:?}, TLS: {is_tls}");
            });
        }
    }
}

#[test]
fn an_idle_http2_connection_is_closed_and_counted() {
    let slots = one_slot(SHORT, LONG, LONG);
    let ended = counted_with(slots, None, 0, |address| async move {
        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        let request = Request::get("http://me/").body(Full::<Bytes>::default()).unwrap();
        let (response, _) = tokio::join!(sender.send_request(request), connection);
        assert_eq!(response.unwrap().status(), 200);
    });
    assert_eq!(ended, [0, 1, 0, 0]);
}

#[test]
fn excess_connections_get_a_retryable_error() {
    let ended = counted(None, 1, |address| async move {
        let first = TcpStream::connect(address).await.unwrap();
        assert!(exchange(address, b"").await.starts_with("HTTP/1.1 503 "));
        drop(first);
    });
    assert_eq!(ended[0], 1);
}

#[test]
fn a_head_that_is_too_long_is_answered_with_431() {
    counted(None, 1, |address| async move {
        let long = "x".repeat(4 * HEAD_BYTES_MAX);
        let head = format!("POST / HTTP/1.1\r\nhost: me\r\nx-long: {long}\r\n\r\n");
        let answer = exchange(address, head.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 431 "), "{answer:?}");
    });
}

#[test]
fn requests_are_answered_over_tls() {
    let pem = pem();
    let https = Https::new(&pem, PROTOCOLS).unwrap();
    let connector = connector(&pem);
    let ended = counted(Some(https), 3, |address| async move {
        let stream = TcpStream::connect(address).await.unwrap();
        let mut stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
        let requests = ["content-length: 0", "connection: close"]
            .map(|header| format!("POST / HTTP/1.1\r\nhost: me\r\n{header}\r\n\r\n"));
        stream.write_all(requests.concat().as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.matches("HTTP/1.1 200 ").count(), 2, "one on the fast path, one by hyper");
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("\r\n\r\nxxx"), "{answer:?}");
    });
    assert_eq!(ended, [0; 4]);
}

#[test]
fn plaintext_on_a_tls_port_is_rejected_and_counted() {
    let https = Https::new(&pem(), PROTOCOLS).unwrap();
    let ended = counted(Some(https.clone()), 1, |address| async move {
        let answer = exchange(address, b"POST / HTTP/1.1\r\nhost: me\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 400 ") && answer.ends_with("in the URL\n"), "{answer:?}");
    });
    assert_eq!(ended, [0, 0, 0, 1]);
    let ended = counted(Some(https), 1, |address| async move {
        assert_eq!(exchange(address, b"").await, "", "a peer that says nothing is cut off");
    });
    assert_eq!(ended, [0, 1, 0, 0]);
}
