//! UDP with the kernel's batching: GRO for receiving, GSO for sending, readiness through the core's reactor.
//!
//! The system calls are made by quinn-udp. A socket never blocks. Receiving drains it until the kernel has
//! nothing more; only then is its readiness requested, once ([`Readiness`]).

use crate::{
    limits::{RECEIVE_BATCH, RECEIVE_BYTES, SOCKET_BUFFER_BYTES},
    reactor::{Reactor, Submission},
    system,
};
use quinn_udp::{EcnCodepoint, RecvMeta, Transmit, UdpSocketState};
use socket2::{Domain, Protocol, Socket, Type};
use std::{
    future::Future,
    io::{self, IoSliceMut},
    net::{IpAddr, SocketAddr},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

/// The datagrams received by one call. The default has no memory to receive into and is empty.
#[derive(Debug, Default)]
pub struct ReceiveBatch {
    memory: Vec<u8>,
    meta: [RecvMeta; RECEIVE_BATCH],
    filled: usize,
}

impl ReceiveBatch {
    /// A batch to receive into.
    pub fn new() -> Self {
        ReceiveBatch {
            memory: vec![0; RECEIVE_BATCH * RECEIVE_BYTES],
            meta: [RecvMeta::default(); RECEIVE_BATCH],
            filled: 0,
        }
    }

    /// Whether the batch is full. If not, the socket was drained.
    pub fn is_full(&self) -> bool {
        self.filled == RECEIVE_BATCH
    }

    /// What was received, in order.
    pub fn iter(&self) -> impl Iterator<Item = Received<'_>> {
        let memory = self.memory.chunks_exact(RECEIVE_BYTES);
        memory.zip(&self.meta).take(self.filled).map(|(memory, meta)| Received {
            remote: meta.addr,
            local_ip: meta.dst_ip,
            ecn: meta.ecn,
            bytes: &memory[..meta.len],
            stride: meta.stride.max(1),
        })
    }
}

/// One datagram, or several from one sender coalesced by GRO.
#[derive(Clone, Copy, Debug)]
pub struct Received<'a> {
    /// The sender.
    pub remote: SocketAddr,
    /// The local address it was sent to.
    pub local_ip: Option<IpAddr>,
    /// The ECN codepoint.
    pub ecn: Option<EcnCodepoint>,
    /// The datagrams, one after the other.
    pub bytes: &'a [u8],
    /// Length of each datagram except the last, which may be shorter.
    pub stride: usize,
}

/// A UDP socket of one core.
#[derive(Debug)]
pub struct UdpSocket {
    socket: std::net::UdpSocket,
    state: UdpSocketState,
    reactor: Rc<Reactor>,
}

impl UdpSocket {
    pub(crate) fn bind(reactor: Rc<Reactor>, address: SocketAddr) -> io::Result<UdpSocket> {
        let socket = unbound(Domain::for_address(address))?;
        socket.bind(&address.into())?;
        let socket = std::net::UdpSocket::from(socket);
        let state = UdpSocketState::new((&socket).into())?;
        Ok(UdpSocket { socket, state, reactor })
    }

    /// The socket's local address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Maximum number of datagrams in one [`try_send`](Self::try_send).
    pub fn segments_max(&self) -> usize {
        self.state.max_gso_segments()
    }

    /// Whether datagrams may be fragmented, which invalidates MTU probes.
    pub fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    /// Receives pending datagrams; returns false if there are none.
    ///
    /// # Panics
    /// If the batch has no buffers.
    ///
    /// # Errors
    /// Any OS error other than `WouldBlock`.
    pub fn try_receive(&self, batch: &mut ReceiveBatch) -> io::Result<bool> {
        batch.filled = 0;
        let mut chunks = batch.memory.chunks_exact_mut(RECEIVE_BYTES);
        let mut slices: [IoSliceMut<'_>; RECEIVE_BATCH] =
            std::array::from_fn(|_| IoSliceMut::new(chunks.next().expect("memory for each of the batch")));
        match self.state.recv((&self.socket).into(), &mut slices, &mut batch.meta) {
            Ok(filled) => batch.filled = filled,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            // An earlier datagram was refused by its receiver; that no longer matters.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Sends immediately; returns false if the socket buffer is full. Any other error is treated as packet loss.
    pub fn try_send(&self, transmit: &Transmit<'_>) -> bool {
        self.state.send((&self.socket).into(), transmit).is_ok()
    }

    /// Resolves when the socket may be readable.
    pub async fn readable(&self) {
        self.reactor.poll(&self.socket, libc::POLLIN).await;
    }

    /// Resolves when the socket may be writable.
    pub async fn writable(&self) {
        self.reactor.poll(&self.socket, libc::POLLOUT).await;
    }
}

impl Drop for UdpSocket {
    fn drop(&mut self) {
        // A queued poll may still refer to the descriptor, which is about to be reused.
        self.reactor.flush();
    }
}

/// A socket with buffers as large as the kernel's limits allow. Less than requested is no error.
fn unbound(domain: Domain) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    system::force_socket_buffers(&socket, SOCKET_BUFFER_BYTES);
    Ok(socket)
}

/// The receive and send buffer sizes that the kernel grants, in bytes.
pub fn granted_buffers() -> io::Result<(usize, usize)> {
    let socket = unbound(Domain::IPV4)?;
    // The kernel reports twice the size, to include its bookkeeping.
    Ok((socket.recv_buffer_size()? / 2, socket.send_buffer_size()? / 2))
}

/// Readiness to receive. It is requested once and remembered over many waits.
///
/// A loop that is woken for other reasons than its socket need not try the socket: while the request is
/// pending, there is nothing to receive.
#[derive(Debug, Default)]
pub struct Readiness {
    waiting: Option<Submission>,
}

impl Readiness {
    /// Whether the socket may be readable.
    pub fn is_ready(&mut self) -> bool {
        if self.waiting.as_ref().is_some_and(Submission::is_done) {
            self.waiting = None;
        }
        self.waiting.is_none()
    }

    /// Ready when there may be something to receive. Call it only after the socket was drained.
    pub fn poll_ready(&mut self, socket: &UdpSocket, context: &mut Context<'_>) -> Poll<()> {
        let waiting =
            self.waiting.get_or_insert_with(|| socket.reactor.poll_later(&socket.socket, libc::POLLIN));
        std::task::ready!(Pin::new(waiting).poll(context));
        self.waiting = None;
        Poll::Ready(())
    }
}
