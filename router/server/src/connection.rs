//! Client connections: timeouts and the connection limit.
//!
//! Even an idle connection costs memory and a file descriptor. So it is closed, and counted, if its peer sends no
//! request or stops reading responses. New connections over the limit are rejected.
//!
//! An HTTP/1 request runs to completion even if the client closes its side, because it may still read the response.

use crate::counts::{CloseReason, Counts};
use crate::fast_path::{self, FastPathExit};
use crate::head::Head;
use crate::https::Https;
use crate::memory::MemoryPool;
use crate::response::Response;
use crate::scratch::Scratch;
use crate::stream::{Peer, Rewound, TimeoutStream};
use bytes::Bytes;
use evenkeel_http_parser::{HEAD_BYTES_MAX, Header};
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper::{Request, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::cell::Cell;
use std::convert::Infallible;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, timeout};

/// How long a peer may take to finish a TLS handshake, or a request head that it began on the fast path.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a peer may go without reading any of its response.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an idle connection stays open after the listener closes, for a request that is already in transit.
const CLOSE_GRACE: Duration = Duration::from_millis(250);
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// A body that waits for memory holds its stream's window. An HTTP/2 connection's window is the sum of those, so that such
/// bodies cannot stop the others.
pub const STREAMS_MAX: u32 = 200;
const STREAM_WINDOW_BYTES: u32 = 128 * 1024;
/// The response to a connection over the limit.
const OVER_LIMIT: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\nretry-after: 1\r\nx-amz-retry-after: 1000\r\n\
      connection: close\r\n\r\n";

/// The connection limit and timeouts, shared by all workers.
#[derive(Clone)]
pub struct ConnectionSlots {
    taken: Arc<AtomicUsize>,
    max: Arc<AtomicUsize>,
    idle_timeout: Duration,
    head_timeout: Duration,
    unread_timeout: Duration,
}

/// A connection permit, released on drop.
pub struct ConnectionSlot(Arc<AtomicUsize>);

impl ConnectionSlots {
    pub fn new(max: usize, idle_timeout: Duration) -> ConnectionSlots {
        let max = Arc::new(max.into());
        ConnectionSlots {
            taken: Arc::default(),
            max,
            idle_timeout,
            head_timeout: HEAD_TIMEOUT.min(idle_timeout),
            unread_timeout: UNREAD_TIMEOUT,
        }
    }

    /// Changes the limit. Existing connections stay open.
    pub fn set_max(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    fn take(&self) -> Option<ConnectionSlot> {
        let slot = ConnectionSlot(self.taken.clone());
        (self.taken.fetch_add(1, Ordering::Relaxed) < self.max.load(Ordering::Relaxed)).then_some(slot)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

pub enum Content {
    Complete(Bytes),
    Streaming(Incoming),
}

pub trait Handler: 'static {
    /// Handles a request. During shutdown, an HTTP/1 response must have `Connection: close`.
    fn answer(
        &self,
        head: &Head<'_>,
        content: Content,
        peer: &Peer,
        scratch: &mut Scratch,
    ) -> impl Future<Output = Response>;

    fn counts(&self) -> &Counts;

    /// The pool that request bodies are charged to, if any.
    fn body_memory(&self) -> Option<&MemoryPool> {
        None
    }
}

/// Runs tasks on the worker's own thread.
#[derive(Clone, Copy)]
struct Local;

impl<F: Future + 'static> Executor<F> for Local {
    fn execute(&self, task: F) {
        tokio::task::spawn_local(async move { drop(task.await) });
    }
}

/// Serves one connection, over TLS if configured. On shutdown it finishes the in-flight request. `_drained` is dropped
/// when it ends.
pub async fn serve<A: Handler>(
    stream: TcpStream,
    https: Option<Https>,
    answerer: Rc<A>,
    slots: ConnectionSlots,
    stop: watch::Receiver<bool>,
    _drained: tokio::sync::mpsc::Sender<()>,
) {
    let Some(_place) = slots.take() else {
        static WARNING: std::sync::Once = std::sync::Once::new();
        WARNING.call_once(|| {
            let max = slots.max.load(Ordering::Relaxed);
            tracing::warn!("rejecting connections beyond {max}; raise http.connections_max or `ulimit -n`, whichever limits them");
        });
        answerer.counts().ended(CloseReason::TooMany);
        if https.is_none() {
            // The text fits into the socket's buffer; if not, it is not worth waiting for.
            let _ = stream.try_write(OVER_LIMIT);
        }
        return;
    };
    let _open = answerer.counts().opened();
    // Without it, small responses wait for the peer's delayed acknowledgement.
    if stream.set_nodelay(true).is_err() {
        return;
    }
    let Some(https) = https else {
        let stream = TimeoutStream::new(stream, slots.unread_timeout);
        return serve_http(stream.peer().clone(), stream, &answerer, &slots, &stop).await;
    };
    let mut first = [0];
    tokio::select! {
        biased;
        // Some TCP health checks end with a reset.
        peeked = stream.peek(&mut first) => if peeked.is_err() {
            return;
        },
        () = sleep(slots.head_timeout) => return answerer.counts().ended(CloseReason::NoRequest),
        () = closing(&stop) => return,
    }
    let handshake = https.accept(stream, |stream| TimeoutStream::new(stream, slots.unread_timeout));
    match timeout(slots.head_timeout, handshake).await {
        Ok(Ok(stream)) => {
            let (socket, session) = stream.get_ref();
            let peer = socket.peer().clone();
            if session.alpn_protocol() == Some(b"h2") {
                let activity = Activity::new(&peer, slots.idle_timeout);
                let stream = Rewound { unread: Bytes::new(), stream };
                return serve_hyper(stream, activity, &answerer, slots.idle_timeout, &stop).await;
            }
            serve_http(peer, stream, &answerer, &slots, &stop).await;
        }
        // Load balancer health checks connect and send nothing.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {}
        Ok(Err(error)) => {
            tracing::debug!(%error, "TLS handshake with a client failed");
            answerer.counts().ended(CloseReason::NoTls);
        }
        Err(_) => answerer.counts().ended(CloseReason::NoRequest),
    }
}

/// Serves requests on the fast path, and with hyper from the first one that needs it.
async fn serve_http<A: Handler>(
    peer: Rc<Peer>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    answerer: &Rc<A>,
    slots: &ConnectionSlots,
    stop: &watch::Receiver<bool>,
) {
    match fast_path::serve(&mut stream, &peer, &**answerer, slots.idle_timeout, stop).await {
        Ok(FastPathExit::Ended) => {}
        Ok(FastPathExit::Idle) => answerer.counts().ended(CloseReason::NoRequest),
        Ok(FastPathExit::Other(unread)) => {
            let activity = Activity::new(&peer, slots.head_timeout);
            serve_hyper(Rewound { unread, stream }, activity, answerer, slots.idle_timeout, stop).await;
        }
        Err(error) => count(answerer.counts(), &error),
    }
}

/// Resolves when shutdown closes idle connections.
pub async fn closing(stop: &watch::Receiver<bool>) {
    let (mut seen, mut stop) = (stop.clone(), stop.clone());
    seen.mark_unchanged();
    // Polling this takes a lock that all workers share, so skip it while nothing has changed. Being unconstrained, it
    // always registers its waker.
    let mut stopped = pin!(unconstrained(stop.wait_for(|stop| *stop)));
    let mut registered = Waker::noop().clone();
    poll_fn(|context| {
        if registered.will_wake(context.waker()) && matches!(seen.has_changed(), Ok(false)) {
            return Poll::Pending;
        }
        registered.clone_from(context.waker());
        stopped.as_mut().poll(context).map(drop)
    })
    .await;
    sleep(CLOSE_GRACE).await;
}

struct Activity {
    peer: Rc<Peer>,
    /// `None` before the first request.
    version: Cell<Option<Version>>,
    in_flight: Cell<usize>,
    /// When the connection expires unless a request is in flight.
    deadline: Cell<Instant>,
}

impl Activity {
    fn new(peer: &Rc<Peer>, first_request_timeout: Duration) -> Rc<Activity> {
        let deadline = Cell::new(Instant::now() + first_request_timeout);
        Rc::new(Activity { peer: peer.clone(), version: None.into(), in_flight: 0.into(), deadline })
    }

    fn is_http1(&self) -> bool {
        self.version.get().is_some_and(|version| version < Version::HTTP_2)
    }

    /// Resolves when a new or HTTP/2 connection has been idle for too long. hyper times HTTP/1 itself.
    async fn expired(&self, idle_timeout: Duration) {
        while !self.is_http1() {
            let remaining = match self.in_flight.get() {
                0 => self.deadline.get().saturating_duration_since(Instant::now()),
                _ => idle_timeout,
            };
            if remaining.is_zero() {
                return;
            }
            sleep(remaining.min(idle_timeout)).await;
        }
        std::future::pending().await
    }
}

/// Keeps a connection from expiring until a request is answered or cancelled.
struct ActiveRequest {
    activity: Rc<Activity>,
    idle_timeout: Duration,
}

impl ActiveRequest {
    fn begin(activity: &Rc<Activity>, version: Version, idle_timeout: Duration) -> ActiveRequest {
        activity.version.set(Some(version));
        activity.in_flight.set(activity.in_flight.get() + 1);
        ActiveRequest { activity: activity.clone(), idle_timeout }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let Activity { peer, in_flight, deadline, .. } = &*self.activity;
        peer.has_sent.set(false);
        in_flight.set(in_flight.get() - 1);
        deadline.set(Instant::now() + self.idle_timeout);
    }
}

/// Serves any HTTP requests on a stream until either side closes it.
async fn serve_hyper<A: Handler>(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    activity: Rc<Activity>,
    answerer: &Rc<A>,
    idle_timeout: Duration,
    stop: &watch::Receiver<bool>,
) {
    let mut builder = auto::Builder::new(Local);
    // Do not delay responses for pipelined requests (`pipeline_flush`), or malformed input would hold back its error
    // response forever.
    builder
        .http1()
        .timer(TokioTimer::new())
        .half_close(true)
        .header_read_timeout(idle_timeout)
        .max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX as u32);
    let service = service_fn(|request: Request<Incoming>| {
        let active = ActiveRequest::begin(&activity, request.version(), idle_timeout);
        let answerer = answerer.clone();
        async move {
            let ((parts, body), mut scratch) = (request.into_parts(), Scratch::default());
            let headers: Vec<Header<'_>> = parts
                .headers
                .iter()
                .map(|(name, value)| Header { name: name.as_str(), value: value.as_bytes() })
                .collect();
            let head =
                Head { method: &parts.method, uri: &parts.uri, version: parts.version, headers: &headers };
            // Boxed, because hyper moves this future.
            let response = Box::pin(answerer.answer(
                &head,
                Content::Streaming(body),
                &active.activity.peer,
                &mut scratch,
            ))
            .await;
            drop(active);
            Ok::<_, Infallible>(response.into_hyper(scratch.send))
        }
    });
    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        biased;
        ended = serving.as_mut() => ended,
        () = activity.expired(idle_timeout) => {
            answerer.counts().ended(CloseReason::NoRequest);
            if activity.version.get().is_some() {
                serving.as_mut().graceful_shutdown();
                let _ = serving.await;
            }
            return;
        }
        () = closing(stop) => {
            // hyper would discard a partly received head. The response to it closes the connection instead.
            if !(activity.is_http1() && activity.peer.has_sent.get()) {
                serving.as_mut().graceful_shutdown();
            }
            serving.await
        }
    };
    if let Err(error) = ended {
        count(answerer.counts(), &*error);
    }
}

/// Counts the end of a connection, if it was the router that ended it. Other faults only concern the peer.
fn count(counts: &Counts, error: &(dyn Error + 'static)) {
    if let Some(reason) = reason(error) {
        counts.ended(reason);
    }
}

/// Why the router has ended a connection, if it was the router.
fn reason(error: &(dyn Error + 'static)) -> Option<CloseReason> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_timeout) {
            return Some(CloseReason::NoRequest);
        }
        let io = error.downcast_ref::<io::Error>();
        if io.is_some_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            return Some(CloseReason::Unread);
        }
        cause = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::https::PROTOCOLS;
    use crate::https::tests::{connector, pem};
    use http_body_util::Full;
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
    const SHORT: Duration = Duration::from_millis(150);
    /// Reached only if a test hangs.
    const LONG: Duration = Duration::from_secs(60);

    /// Runs `peer` against a server with one connection slot and short timeouts, and returns the close reasons.
    /// The result of `peer` is kept until the server has ended all connections.
    fn counted<Run: Future>(
        https: Option<Https>,
        answer_bytes: usize,
        peer: impl FnOnce(SocketAddr) -> Run,
    ) -> Vec<u64> {
        let slots = ConnectionSlots { unread_timeout: SHORT, ..ConnectionSlots::new(1, SHORT) };
        counted_with(slots, https, answer_bytes, peer)
    }

    fn counted_with<Run: Future>(
        slots: ConnectionSlots,
        https: Option<Https>,
        answer_bytes: usize,
        peer: impl FnOnce(SocketAddr) -> Run,
    ) -> Vec<u64> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let answerer = Rc::new(Bulk(answer_bytes, Counts::default()));
            let (_stop, stopped) = watch::channel(false);
            let (drained, _all_drained) = tokio::sync::mpsc::channel(1);
            let ended = Rc::new(RefCell::new(Vec::new()));
            let accepting = {
                let (answerer, ended) = (answerer.clone(), ended.clone());
                async move {
                    loop {
                        let (stream, _) = listener.accept().await.unwrap();
                        let (answerer, slots) = (answerer.clone(), slots.clone());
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
            let slots = ConnectionSlots { unread_timeout: SHORT, ..ConnectionSlots::new(1, LONG) };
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
                let answer =
                    exchange(address, format!("POST / HTTP/1.1\r\n{header}\r\n\r\n").as_bytes()).await;
                assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("\r\n\r\nxxx"), "{answer:?}");
            });
            assert_eq!(ended, [0, 1, 0, 0], "{header}");
        }
    }

    #[test]
    fn mixed_pipelined_requests_are_answered_in_order() {
        counted(None, 3, |address| async move {
            let post = |header: &str| format!("POST / HTTP/1.1\r\ncontent-length: 2\r\n{header}\r\n{{}}");
            let requests =
                [post(""), post(""), post("expect: it\r\n"), post("connection: close\r\n")].concat();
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
                counted_with(ConnectionSlots::new(1, LONG), https, 1 << 20, |address| async move {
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
        let slots = ConnectionSlots { head_timeout: LONG, ..ConnectionSlots::new(1, SHORT) };
        let ended = counted_with(slots, None, 0, |address| async move {
            let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(Local, stream).await.unwrap();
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
        let (https, connector) = (Https::new(&pem, PROTOCOLS).unwrap(), connector(&pem));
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
}
