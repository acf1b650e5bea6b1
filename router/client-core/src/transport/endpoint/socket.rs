//! The client's UDP socket.
//!
//! quinn's tokio socket makes two unnecessary system calls per request. It is notified after every send, although it
//! rarely waits for writability. And it reads until the socket would block, although a partial batch already shows that
//! it is empty.
//!
//! That holds only where a call can return more: macOS, some BSDs and some sandboxes return one datagram at a time. A batch
//! therefore counts as partial only if this socket has already returned a larger one.

use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::io::{self, ErrorKind, IoSliceMut};
use std::mem;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// A socket registered with the runtime for readability only.
#[derive(Debug)]
pub(super) struct Socket {
    watched: AsyncFd<UdpSocket>,
    state: UdpSocketState,
    largest_batch: AtomicUsize,
    /// Emulates a system that returns at most this many datagrams per call.
    #[cfg(test)]
    batch_max: usize,
}

/// Waits for a full socket to become writable.
#[derive(Debug)]
struct Writable {
    socket: Arc<Socket>,
    /// A duplicate descriptor, held only while waiting.
    awaited: Option<AsyncFd<UdpSocket>>,
    /// Set if no descriptor was available; the wait is then a single yield.
    has_yielded: bool,
}

#[expect(deprecated, reason = "unsound for types that change their descriptor, which a socket does not")]
fn watch(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, interest)
}

impl Socket {
    /// Must be called in a runtime.
    pub(super) fn new(socket: UdpSocket) -> io::Result<Socket> {
        // This makes the socket non-blocking.
        let state = UdpSocketState::new((&socket).into())?;
        Ok(Socket {
            watched: watch(socket, Interest::READABLE)?,
            state,
            largest_batch: AtomicUsize::new(0),
            #[cfg(test)]
            batch_max: usize::MAX,
        })
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.watched.get_ref().as_fd()
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable { socket: self, awaited: None, has_yielded: false })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // Only a full buffer is reported. After any other error the datagram counts as lost.
        self.state.send(self.watched.get_ref().into(), transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        about: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let requested = buffers.len();
        #[cfg(test)]
        let buffers = &mut buffers[..requested.min(self.batch_max)];
        loop {
            let mut readiness = ready!(self.watched.poll_read_ready(context))?;
            match self.state.recv(self.watched.get_ref().into(), buffers, about) {
                Ok(count) => {
                    let largest = self.largest_batch.load(Ordering::Relaxed);
                    if count > largest {
                        self.largest_batch.store(count, Ordering::Relaxed);
                    } else if count < largest.min(requested) {
                        readiness.clear_ready();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => readiness.clear_ready(),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.watched.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

impl UdpPoller for Writable {
    fn poll_writable(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.awaited.is_none() && !mem::take(&mut self.has_yielded) {
            let second = self.socket.watched.get_ref().try_clone();
            let Ok(second) = second.and_then(|second| watch(second, Interest::WRITABLE)) else {
                self.has_yielded = true;
                context.waker().wake_by_ref();
                return Poll::Pending;
            };
            self.awaited = Some(second);
        }
        if let Some(awaited) = &self.awaited {
            ready!(awaited.poll_write_ready(context))?.retain_ready();
            self.awaited = None;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::task::Waker;
    use std::time::Duration;

    fn socket() -> Arc<Socket> {
        Arc::new(Socket::new(UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap())
    }

    /// The first bytes of one batch of at most four datagrams.
    async fn batch(socket: &Socket) -> Vec<u8> {
        let mut bytes = [[0; 8]; 4];
        let mut about = [RecvMeta::default(); 4];
        let mut buffers = bytes.each_mut().map(|bytes| IoSliceMut::new(bytes));
        let count = poll_fn(|context| socket.poll_recv(context, &mut buffers, &mut about)).await.unwrap();
        buffers[..count].iter().map(|bytes| bytes[0]).collect()
    }

    #[tokio::test]
    async fn full_and_partial_batches_leave_nothing_unread() {
        for batch_max in [usize::MAX, 2, 1] {
            let to = Socket { batch_max, ..Arc::into_inner(socket()).unwrap() };
            let received = tokio::time::timeout(Duration::from_secs(30), exchange(&socket(), &to)).await;
            assert!(received.is_ok(), "stalled with {batch_max} datagrams per call");
        }
    }

    async fn exchange(from: &Socket, to: &Socket) {
        let destination = to.local_addr().unwrap();
        for count in [1, 4, 9, 3, 8, 1] {
            let sent: Vec<u8> = (0..count).collect();
            for contents in sent.chunks(1) {
                let transmit =
                    Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None };
                from.try_send(&transmit).unwrap();
            }
            let mut received = Vec::new();
            while received.len() < sent.len() {
                received.extend(batch(to).await);
            }
            assert_eq!(received, sent);
        }
    }

    #[tokio::test]
    async fn writability_is_polled_after_each_blocked_send() {
        let mut room = socket().create_io_poller();
        let context = &mut Context::from_waker(Waker::noop());
        for _ in 0..2 {
            assert!(room.as_mut().poll_writable(context).is_pending());
            poll_fn(|context| room.as_mut().poll_writable(context)).await.unwrap();
        }
    }
}
