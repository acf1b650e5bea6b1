//! HTTP/2 connections.
//!
//! One connection carries many streams, and its client decides how far each gets. So every stream is charged from its head
//! to the last byte of its response. This uses `h2` directly, because hyper lets go of a response once it is queued: it
//! can neither see that the client does not read it, nor reset its stream.

mod response;

use crate::account::{ActiveRequest, Charge, Purpose};
use crate::body::{Http2Body, RequestBody, SMALL_BODY_BYTES_MAX};
use crate::connection::{Handler, Timeouts, closing};
use crate::counts::{CloseReason, StreamEnd};
use crate::exchange::{answer, request_bytes};
use crate::response::Response;
use crate::scratch::SendBuffer;
use crate::stream::Peer;
use evenkeel_http_parser::HEAD_BYTES_MAX;
use h2::server::{Builder, Connection, SendResponse};
use h2::{Ping, PingPong, RecvStream};
use hyper::Request;
use hyper::header::CONTENT_LENGTH;
use hyper::http::request::Parts;
use response::ResponseData;
use std::future::{pending, poll_fn};
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How a client's preface begins. No HTTP/1 method has this name.
pub const PREFACE_START: &[u8] = b"PRI ";

const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// A body that waits for memory holds its stream's window. The connection's window is the sum of those, so that such
/// bodies cannot stop the others.
const STREAMS_MAX: u32 = 200;
const STREAM_WINDOW_BYTES: u32 = 128 * 1024;
/// After reading this much, a connection lets its streams take their frames out of the library's buffers.
const TURN_BYTES: usize = 32 * 1024;
/// Limits the tiny DATA frames of a turn to about 512. The library counts each as 256 bytes.
const DATA_FRAME_BUDGET_BYTES: usize = 512 * 256;
/// The library's buffers for frames and for an unfinished head.
const CONNECTION_BYTES: usize = 80 * 1024;
/// A stream's entries in the library's tables, which never shrink.
const TABLE_BYTES_PER_STREAM: usize = 768;

struct Acceptor<'a, S, A> {
    connection: Connection<S, ResponseData>,
    peer: &'a Rc<Peer>,
    handler: &'a Rc<A>,
    unread_timeout: Duration,
    buffers: Charge,
}

/// An admitted stream.
struct Stream<A> {
    handler: Rc<A>,
    peer: Rc<Peer>,
    sender: SendResponse<ResponseData>,
    charge: Charge,
    unread_timeout: Duration,
    _active: ActiveRequest,
}

/// Serves a connection until either side closes it. Returns the reason if the router has, and it is not counted yet.
pub async fn serve<A: Handler>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    peer: &Rc<Peer>,
    handler: &Rc<A>,
    timeouts: Timeouts,
    stop: &watch::Receiver<bool>,
) -> Option<CloseReason> {
    let account = &peer.account;
    let Some(buffers) = account.try_charge(Purpose::Connection, CONNECTION_BYTES) else {
        return Some(CloseReason::TooMany);
    };
    peer.is_multiplexed.set(true);
    let handshake = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_concurrent_reset_streams(STREAMS_MAX as usize)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .data_frame_budget(DATA_FRAME_BUDGET_BYTES)
        .handshake(stream);
    let mut connection = tokio::select! {
        biased;
        connection = handshake => connection.ok()?,
        () = sleep(timeouts.head) => return Some(CloseReason::NoRequest),
        () = closing(stop) => return None,
    };
    let pings = connection.ping_pong().expect("they are taken only here");
    let mut acceptor = Acceptor { connection, peer, handler, unread_timeout: timeouts.unread, buffers };
    let reason = tokio::select! {
        biased;
        reason = poll_fn(|context| acceptor.poll(context)) => return reason,
        () = unanswered(pings) => return Some(CloseReason::NoRequest),
        () = account.idle_for(timeouts.idle) => Some(CloseReason::NoRequest),
        () = closing(stop) => None,
    };
    acceptor.connection.graceful_shutdown();
    tokio::select! {
        biased;
        later_reason = poll_fn(|context| acceptor.poll(context)) => reason.or(later_reason),
        // The shutdown waits for the client to acknowledge it.
        () = account.idle_for(timeouts.head) => reason,
    }
}

/// Resolves when the client has not answered a ping.
async fn unanswered(mut pings: PingPong) {
    loop {
        sleep(PING_INTERVAL).await;
        match timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await {
            Ok(Ok(_)) => {}
            // The connection reports its own end.
            Ok(Err(_)) => pending().await,
            Err(_) => return,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin, A: Handler> Acceptor<'_, S, A> {
    /// Drives the connection and starts its streams, until it ends.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<CloseReason>> {
        self.peer.limit_turn(TURN_BYTES);
        loop {
            let (request, sender) = match ready!(self.connection.poll_accept(context)) {
                Some(Ok(accepted)) => accepted,
                Some(Err(error)) => {
                    let is_unread =
                        error.get_io().is_some_and(|error| error.kind() == io::ErrorKind::TimedOut);
                    return Poll::Ready(is_unread.then_some(CloseReason::Unread));
                }
                None => return Poll::Ready(None),
            };
            // Refused streams stay in the tables for a while too, and nothing counts them.
            let is_admitted = self.start(request, sender);
            let streams = if is_admitted { self.peer.account.requests() } else { STREAMS_MAX as usize };
            let bytes = CONNECTION_BYTES + streams * TABLE_BYTES_PER_STREAM;
            if bytes > self.buffers.bytes() && !self.buffers.try_resize(bytes) {
                return Poll::Ready(Some(CloseReason::TooMany));
            }
        }
    }

    /// Charges a stream and spawns its task. Returns false if it is refused.
    fn start(&self, request: Request<RecvStream>, mut sender: SendResponse<ResponseData>) -> bool {
        let (parts, body) = request.into_parts();
        let announced = parts.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let body_bytes = announced.or(body.is_end_stream().then_some(0));
        // The library holds the client to the announced length.
        let window_bytes = body_bytes
            .unwrap_or(usize::MAX)
            .saturating_sub(SMALL_BODY_BYTES_MAX)
            .min(STREAM_WINDOW_BYTES as usize);
        let bytes = request_bytes::<A>(&parts, body_bytes) + window_bytes;
        let Some(mut charge) = self.peer.account.try_charge(Purpose::Stream, bytes) else {
            self.handler.counts().stream_ended(StreamEnd::NoMemory);
            let refusal =
                Response { closes: false, ..Response::unavailable() }.into_hyper(SendBuffer::default());
            // It fails only if the client has reset the stream.
            let _ = sender.send_response(refusal.map(drop), true);
            return false;
        };
        let body = RequestBody::Http2(Http2Body::new(body, charge.split_off(window_bytes)));
        let stream = Stream {
            handler: self.handler.clone(),
            peer: self.peer.clone(),
            sender,
            charge,
            unread_timeout: self.unread_timeout,
            _active: self.peer.account.begin_request(),
        };
        tokio::task::spawn_local(stream.serve(parts, body));
        true
    }
}

impl<A: Handler> Stream<A> {
    async fn serve(mut self, parts: Parts, body: RequestBody) {
        let response = tokio::select! {
            biased;
            response = Box::pin(answer(&*self.handler, parts, body, &self.peer)) => response,
            _ = poll_fn(|context| self.sender.poll_reset(context)) => return,
        };
        let sent = response::send(response, self.sender, self.charge, &self.peer, self.unread_timeout).await;
        if let Ok(Some(end)) = sent {
            self.handler.counts().stream_ended(end);
        }
    }
}
