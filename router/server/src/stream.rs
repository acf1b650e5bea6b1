//! A TCP stream with a write timeout, and a lingering close so that the last response arrives.

use bytes::Bytes;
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

/// A client's socket. It is shared so that its state stays visible while TLS and hyper own the stream.
pub struct Peer {
    socket: RefCell<TcpStream>,
    /// Set whenever bytes are read from the socket.
    pub has_sent: Cell<bool>,
    pub received_bytes: Cell<u64>,
    pub address: Option<SocketAddr>,
}

impl Peer {
    /// Whether the client has closed the connection or only its sending side. TCP does not distinguish the two.
    pub fn has_closed(&self) -> bool {
        let socket = self.socket.borrow();
        let ready = pin!(socket.ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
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
    /// Runs while `waits`.
    timer: Pin<Box<Sleep>>,
    waits: bool,
    is_shut: bool,
}

impl TimeoutStream {
    /// A stream to which nothing has been written yet.
    pub fn new(stream: TcpStream, unread_timeout: Duration) -> TimeoutStream {
        let timer = Box::pin(sleep(unread_timeout));
        let address = stream.peer_addr().ok();
        TimeoutStream {
            peer: Rc::new(Peer {
                socket: stream.into(),
                has_sent: false.into(),
                received_bytes: 0.into(),
                address,
            }),
            unread_timeout,
            timer,
            waits: false,
            is_shut: false,
        }
    }

    pub fn peer(&self) -> &Rc<Peer> {
        &self.peer
    }

    /// Ready when the peer has kept this side waiting for `max_wait` without a break.
    fn poll_timed_out(&mut self, context: &mut Context<'_>, max_wait: Duration) -> Poll<()> {
        if !self.waits {
            self.waits = true;
            self.timer.as_mut().reset(Instant::now() + max_wait);
        }
        self.timer.as_mut().poll(context)
    }

    fn after_write<T>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.waits = false;
            return written;
        }
        let max_wait = self.unread_timeout;
        let over = self.poll_timed_out(context, max_wait);
        over.map(|()| Err(io::Error::new(io::ErrorKind::TimedOut, "the client is not reading the response")))
    }
}

impl AsyncRead for TimeoutStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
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

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.peer.with_socket(|socket| socket.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut discarded = [0; DISCARD_BYTES];
        if !self.is_shut {
            std::task::ready!(self.peer.with_socket(|socket| socket.poll_shutdown(context)))?;
            self.is_shut = true;
            self.waits = false;
            // A peer that sends nothing loses nothing by a reset.
            if !matches!(self.peer.socket.borrow().try_read(&mut discarded), Ok(1..)) {
                return Poll::Ready(Ok(()));
            }
        }
        loop {
            if self.poll_timed_out(context, LINGER).is_ready() {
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
pub struct Rewound<S> {
    pub unread: Bytes,
    pub stream: S,
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewound<S> {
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
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewound<S> {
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
