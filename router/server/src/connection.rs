//! Client connections: timeouts and the connection limit.
//!
//! Even an idle connection costs memory and a file descriptor. So it is closed, and counted, if its peer sends no
//! request or stops reading responses. New connections over the limit, or without room in
//! their [pool](crate::account), are rejected.
//!
//! An HTTP/1 request runs to completion even if the client closes its side, because it may still read the response.

use crate::account::{Account, Purpose};
use crate::body::{RequestBody, SMALL_BODY_BYTES_MAX};
use crate::counts::{CloseReason, Counts, StreamEnd};
use crate::exchange::{answer, output_bytes, request_bytes};
use crate::fast_path::{self, FastPathExit};
use crate::head::Head;
use crate::http2;
use crate::https::Https;
use crate::memory::{MemoryBudget, NO_CONNECTION};
use crate::response::Response;
use crate::scratch::{Scratch, SendBuffer};
use crate::stream::{Peer, Rewound, TimeoutStream};
use bytes::Bytes;
use evenkeel_http_parser::HEAD_BYTES_MAX;
use http_body_util::Full;
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use std::cell::Cell;
use std::convert::Infallible;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::unconstrained;
use tokio::time::{sleep, timeout};

/// How long a peer may take to finish a TLS handshake, or a request head that it began on the fast path.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a peer may go without reading any of its response.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an idle connection stays open after the listener closes, for a request that is already in transit.
const CLOSE_GRACE: Duration = Duration::from_millis(250);
/// The kernel would otherwise take megabytes per connection that no pool counts, and hide whether the client reads.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;
/// What a connection is charged in addition to its task: its socket and its first read buffer.
const CONNECTION_BYTES: usize = 10 * 1024;
/// The buffers of TLS during the handshake and afterwards, and those of hyper.
const HANDSHAKE_BYTES: usize = 64 * 1024;
const TLS_BYTES: usize = 20 * 1024;
const HYPER_BYTES: usize = 2 * HEAD_BYTES_MAX;
/// The response to a connection over the limit.
const OVER_LIMIT: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\nretry-after: 1\r\nx-amz-retry-after: 1000\r\n\
      connection: close\r\n\r\n";

/// The connection limit and timeouts, shared by all workers.
#[derive(Clone)]
pub struct ConnectionSlots {
    taken: Arc<AtomicUsize>,
    max: Arc<AtomicUsize>,
    next_id: Arc<AtomicU64>,
    memory: MemoryBudget,
    timeouts: Timeouts,
}

#[derive(Clone, Copy)]
pub struct Timeouts {
    pub idle: Duration,
    pub head: Duration,
    pub unread: Duration,
}

/// A connection permit, released on drop.
pub struct ConnectionSlot(Arc<AtomicUsize>);

impl ConnectionSlots {
    pub fn new(max: usize, idle_timeout: Duration, memory: MemoryBudget) -> ConnectionSlots {
        let max = Arc::new(max.into());
        ConnectionSlots {
            taken: Arc::default(),
            max,
            next_id: Arc::new((NO_CONNECTION + 1).into()),
            memory,
            timeouts: Timeouts {
                idle: idle_timeout,
                head: HEAD_TIMEOUT.min(idle_timeout),
                unread: UNREAD_TIMEOUT,
            },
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
    Streaming(RequestBody),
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
        return reject(&stream, https.is_some(), answerer.counts());
    };
    let account = Account::new(slots.next_id.fetch_add(1, Ordering::Relaxed), slots.memory.clone());
    let is_tls = https.is_some();
    let mut charge = account.charge(Purpose::Connection);
    let task_bytes = output_bytes(|(stream, https, account, answerer, timeouts, stop)| {
        serve_accepted::<A>(stream, https, account, answerer, timeouts, stop)
    });
    if !charge.try_resize(task_bytes + CONNECTION_BYTES) {
        return reject(&stream, is_tls, answerer.counts());
    }
    let _open = answerer.counts().opened();
    let reason = tokio::select! {
        biased;
        reason = serve_accepted(stream, https, &account, &answerer, slots.timeouts, &stop) => reason,
        () = account.evicted() => Some(CloseReason::TooMany),
    };
    if let Some(reason) = reason {
        answerer.counts().ended(reason);
    }
}

fn reject(stream: &TcpStream, is_tls: bool, counts: &Counts) {
    counts.ended(CloseReason::TooMany);
    if !is_tls {
        // The text fits into the socket's buffer; if not, it is not worth waiting for.
        let _ = stream.try_write(OVER_LIMIT);
    }
}

/// Returns why the connection has ended, if the router has ended it. Other faults only concern the peer.
async fn serve_accepted<A: Handler>(
    stream: TcpStream,
    https: Option<Https>,
    account: &Rc<Account>,
    answerer: &Rc<A>,
    timeouts: Timeouts,
    stop: &watch::Receiver<bool>,
) -> Option<CloseReason> {
    // Without it, small responses wait for the peer's delayed acknowledgement.
    stream.set_nodelay(true).ok()?;
    // Some sandboxes lack this option, and serve well without it.
    let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    let timed = |stream| TimeoutStream::new(stream, account.clone(), timeouts.unread);
    let Some(https) = https else {
        let stream = timed(stream);
        return serve_http(stream.peer().clone(), stream, answerer, timeouts, stop).await;
    };
    let mut first = [0];
    tokio::select! {
        biased;
        // Some TCP health checks end with a reset.
        peeked = stream.peek(&mut first) => peeked.ok()?,
        () = sleep(timeouts.head) => return Some(CloseReason::NoRequest),
        () = closing(stop) => return None,
    };
    let Some(mut buffers) = account.try_charge(Purpose::Connection, HANDSHAKE_BYTES) else {
        return Some(CloseReason::TooMany);
    };
    match timeout(timeouts.head, https.accept(stream, timed)).await {
        Ok(Ok(stream)) => {
            buffers.resize(TLS_BYTES);
            let (socket, session) = stream.get_ref();
            let peer = socket.peer().clone();
            if session.alpn_protocol() == Some(b"h2") {
                let stream = Rewound { unread: Bytes::new(), charge: None, stream: Box::new(stream) };
                return Box::pin(http2::serve(stream, &peer, answerer, timeouts, stop)).await;
            }
            serve_http(peer, stream, answerer, timeouts, stop).await
        }
        // Load balancer health checks connect and send nothing.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => None,
        Ok(Err(error)) => {
            tracing::debug!(%error, "TLS handshake with a client failed");
            Some(CloseReason::NoTls)
        }
        Err(_) => Some(CloseReason::NoRequest),
    }
}

/// Serves requests on the fast path, and with a library from the first one that needs it.
async fn serve_http<A: Handler>(
    peer: Rc<Peer>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    answerer: &Rc<A>,
    timeouts: Timeouts,
    stop: &watch::Receiver<bool>,
) -> Option<CloseReason> {
    let unread = match fast_path::serve(&mut stream, &peer, &**answerer, timeouts.idle, stop).await {
        Ok(FastPathExit::Ended) => return None,
        Ok(FastPathExit::Idle) => return Some(CloseReason::NoRequest),
        Ok(FastPathExit::Other(unread)) => unread,
        Err(error) => return reason(&error),
    };
    // The library's own buffer takes a head and a small body at once. The rest of a large body may stay here for long.
    let excess_bytes = unread.len().saturating_sub(SMALL_BODY_BYTES_MAX);
    let Some(charge) = peer.account.try_charge(Purpose::Stream, excess_bytes) else {
        drop(unread);
        answerer.counts().stream_ended(StreamEnd::NoMemory);
        stream.write_all(OVER_LIMIT).await.ok()?;
        stream.shutdown().await.ok()?;
        return None;
    };
    let is_http2 = unread.starts_with(http2::PREFACE_START);
    let stream = Rewound { unread, charge: Some(charge), stream: Box::new(stream) };
    if is_http2 {
        Box::pin(http2::serve(stream, &peer, answerer, timeouts, stop)).await
    } else {
        Box::pin(serve_hyper(stream, &peer, answerer, timeouts, stop)).await
    }
}

/// Resolves when shutdown closes idle connections.
pub async fn closing(stop: &watch::Receiver<bool>) {
    let mut seen = stop.clone();
    let mut stop = stop.clone();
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

/// Serves any HTTP/1 requests on a stream until either side closes it.
async fn serve_hyper<A: Handler>(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    peer: &Rc<Peer>,
    answerer: &Rc<A>,
    timeouts: Timeouts,
    stop: &watch::Receiver<bool>,
) -> Option<CloseReason> {
    let Some(_buffers) = peer.account.try_charge(Purpose::Connection, HYPER_BYTES) else {
        return Some(CloseReason::TooMany);
    };
    let has_request = Cell::new(false);
    let service = service_fn(|request| {
        has_request.set(true);
        // Boxed, because hyper moves this future.
        Box::pin(respond(answerer.clone(), peer.clone(), request))
    });
    // Do not delay responses for pipelined requests (`pipeline_flush`), or malformed input would hold back its error
    // response forever.
    let mut serving = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .half_close(true)
            .header_read_timeout(timeouts.idle)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
    );
    let first_head_expired = async {
        sleep(timeouts.head).await;
        if has_request.get() {
            std::future::pending().await
        }
    };
    let ended = tokio::select! {
        biased;
        ended = serving.as_mut() => ended,
        () = first_head_expired => return Some(CloseReason::NoRequest),
        () = closing(stop) => {
            // hyper would discard a partly received head. The response to it closes the connection instead.
            if !(has_request.get() && peer.has_sent.get()) {
                serving.as_mut().graceful_shutdown();
            }
            serving.await
        }
    };
    reason(&ended.err()?)
}

/// Charges an HTTP/1 request and answers it. The stream charges a response that has to wait for the client.
async fn respond<A: Handler>(
    answerer: Rc<A>,
    peer: Rc<Peer>,
    request: Request<Incoming>,
) -> Result<hyper::Response<Full<Bytes>>, Infallible> {
    let _active = peer.account.begin_request();
    let (parts, body) = request.into_parts();
    let body_bytes = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let mut charge = peer.account.charge(Purpose::Stream);
    // A client cannot pause a request without a body, and health checks must not be refused.
    let response = if charge.resize(request_bytes::<A>(&parts, body_bytes)) || body.is_end_stream() {
        answer(&*answerer, parts, RequestBody::Http1(body), &peer).await
    } else {
        answerer.counts().stream_ended(StreamEnd::NoMemory);
        Response::unavailable().into_hyper(SendBuffer::default())
    };
    peer.has_sent.set(false);
    Ok(response.map(Full::new))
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
mod memory_tests;
#[cfg(test)]
mod tests;
