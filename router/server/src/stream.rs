//! A TCP stream with a write timeout, and a lingering close so that the last response arrives.

use crate::account::{Account, Charge, Purpose};
use crate::lag::{ResponseWatch, Verdict};
use bytes::Bytes;
use evenkeel_process::https::Duplex;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// How long input is still read and discarded after the last response. Closing with unread bytes resets the connection,
/// and the peer may lose the error response.
const LINGER: Duration = Duration::from_secs(1);
const DISCARD_BYTES: usize = 8 * 1024;
/// What a blocked write may hold outside the pool for responses: a small response or a batch, and TLS's copy.
const BACKLOG_BYTES: usize = 128 * 1024;

/// A client's socket. It is shared so that its state stays visible while TLS and hyper own the stream.
pub struct Peer {
    socket: RefCell<TcpStream>,
    /// Set whenever bytes are read from the socket.
    pub has_sent: Cell<bool>,
    pub received_bytes: Cell<u64>,
    /// Reads let other tasks run once `received_bytes` has reached this.
    turn_end_bytes: Cell<u64>,
    /// Whether written bytes wait for the client.
    pub is_blocked: Cell<bool>,
    /// Whether it carries streams, which are cut off one by one.
    pub is_multiplexed: Cell<bool>,
    pub address: Option<SocketAddr>,
    pub account: Rc<Account>,
}

impl Peer {
    /// Whether the client has closed the connection or only its sending side. TCP does not distinguish the two.
    pub fn has_closed(&self) -> bool {
        let socket = self.socket.borrow();
        let ready = pin!(socket.ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }

    /// Lets the connection's task read about this much. It must call this whenever it is polled.
    pub fn limit_turn(&self, bytes: usize) {
        self.turn_end_bytes.set(self.received_bytes.get() + bytes as u64);
    }

    fn with_socket<T>(&self, poll: impl FnOnce(Pin<&mut TcpStream>) -> T) -> T {
        poll(Pin::new(&mut self.socket.borrow_mut()))
    }
}

/// A TCP stream with a write timeout and a lingering close.
pub struct TimeoutStream {
    peer: Rc<Peer>,
    /// How long the peer may go without reading anything.
    unread_timeout: Duration,
    /// Fires at the backlog's next check, or at the end of the lingering.
    timer: Pin<Box<Sleep>>,
    backlog: Option<Backlog>,
    is_shut: bool,
}

/// Output that waits for the client, from the first write that blocks until the next flush.
struct Backlog {
    watch: ResponseWatch,
    /// Since the last check.
    sent_bytes: usize,
    _charge: Charge,
}

impl TimeoutStream {
    /// A stream to which nothing has been written yet.
    pub fn new(stream: TcpStream, account: Rc<Account>, unread_timeout: Duration) -> TimeoutStream {
        let timer = Box::pin(sleep(unread_timeout));
        let address = stream.peer_addr().ok();
        TimeoutStream {
            peer: Rc::new(Peer {
                socket: stream.into(),
                has_sent: false.into(),
                received_bytes: 0.into(),
                turn_end_bytes: u64::MAX.into(),
                is_blocked: false.into(),
                is_multiplexed: false.into(),
                address,
                account,
            }),
            unread_timeout,
            timer,
            backlog: None,
            is_shut: false,
        }
    }

    pub fn peer(&self) -> &Rc<Peer> {
        &self.peer
    }

    fn after_write(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if written.is_pending() {
            let error = || io::Error::new(io::ErrorKind::TimedOut, "the client is not reading the response");
            return self.poll_cut_off(context).map(|()| Err(error()));
        }
        if let (Some(backlog), Poll::Ready(Ok(bytes))) = (&mut self.backlog, &written) {
            backlog.sent_bytes += bytes;
        }
        written
    }

    /// Ready when a client that blocks a write has read too little.
    fn poll_cut_off(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let backlog = self.backlog.get_or_insert_with(|| {
            let watch = ResponseWatch::new(&self.peer.account, self.unread_timeout);
            let mut charge = self.peer.account.charge(Purpose::Stream);
            charge.resize(BACKLOG_BYTES);
            self.timer.as_mut().reset(watch.next_check());
            self.peer.is_blocked.set(true);
            Backlog { watch, sent_bytes: 0, _charge: charge }
        });
        loop {
            std::task::ready!(self.timer.as_mut().poll(context));
            match backlog.watch.check(std::mem::take(&mut backlog.sent_bytes)) {
                Verdict::Continue => {}
                Verdict::Yield if self.peer.is_multiplexed.get() => {}
                Verdict::Yield | Verdict::Unread => return Poll::Ready(()),
            }
            self.timer.as_mut().reset(backlog.watch.next_check());
        }
    }
}

impl AsyncRead for TimeoutStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.peer.received_bytes.get() >= self.peer.turn_end_bytes.get() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let filled = buffer.filled().len();
        let read = self.peer.with_socket(|socket| socket.poll_read(context, buffer));
        if buffer.filled().len() > filled {
            self.peer.has_sent.set(true);
            self.peer.received_bytes.update(|bytes| bytes + (buffer.filled().len() - filled) as u64);
        }
        read
    }
}

impl AsyncWrite for TimeoutStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.peer.with_socket(|socket| socket.poll_write(context, bytes));
        self.after_write(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.peer.with_socket(|socket| socket.poll_write_vectored(context, parts));
        self.after_write(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.peer.socket.borrow().is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.backlog = None;
        self.peer.is_blocked.set(false);
        self.peer.with_socket(|socket| socket.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut discarded = [0; DISCARD_BYTES];
        if !self.is_shut {
            std::task::ready!(self.peer.with_socket(|socket| socket.poll_shutdown(context)))?;
            self.is_shut = true;
            self.timer.as_mut().reset(Instant::now() + LINGER);
            // A peer that sends nothing loses nothing by a reset.
            if !matches!(self.peer.socket.borrow().try_read(&mut discarded), Ok(1..)) {
                return Poll::Ready(Ok(()));
            }
        }
        loop {
            if self.timer.as_mut().poll(context).is_ready() {
                return Poll::Ready(Ok(()));
            }
            let mut buffer = ReadBuf::new(&mut discarded);
            match std::task::ready!(self.peer.with_socket(|socket| socket.poll_read(context, &mut buffer))) {
                Ok(()) if !buffer.filled().is_empty() => {}
                _ => return Poll::Ready(Ok(())),
            }
        }
    }
}

/// A stream that first yields bytes that were already read from it.
pub struct Rewound {
    pub unread: Bytes,
    /// Pays for those bytes until they are read.
    pub charge: Option<Charge>,
    pub stream: Box<dyn Duplex>,
}

impl AsyncRead for Rewound {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let bytes = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(bytes));
        if self.unread.is_empty() {
            // Even an empty view can keep its buffer alive.
            self.unread = Bytes::new();
            self.charge = None;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Rewound {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
