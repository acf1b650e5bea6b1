//! The client's QUIC endpoint: one socket, and one task that drives quinn's state machine for all connections.
//!
//! ```text
//! requests ────── send buffers ──────▶ the task ──▶ socket
//!          ◀────── pending slots ───── (turns)  ◀── socket
//! ```
//!
//! Requests and responses are thus one task hop from the socket. With quinn's own tasks, a response takes three
//! (decision 0017).

mod commands;
mod driver;
mod frames;
mod handle;
mod outlet;
mod peer;
#[cfg(target_os = "linux")]
mod sendmmsg;
#[cfg(unix)]
mod socket;
#[cfg(test)]
mod tests;

pub(crate) use handle::{Lane, SharedConnection, UNNEEDED};

use commands::{Command, CommandQueue, Dial};
use driver::{CLOSED, Driver};
use evenkeel_caller::Counters;
use evenkeel_congestion::{enlarge_socket_buffers, receive_drops_by_inode};
use outlet::SendBatch;
use quinn::{AsyncUdpSocket, ClientConfig};
use socket2::{Domain, Protocol, Socket, Type};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// Owns a client's connections. Dropping it closes them.
pub(crate) struct Endpoint {
    commands: Arc<CommandQueue>,
    counters: Arc<Counters>,
    is_ipv6: bool,
    /// Identifies the socket in the kernel's statistics, where there are any.
    inode: Option<u64>,
    /// Its sender lives as long as the task.
    task: watch::Receiver<()>,
}

impl Endpoint {
    /// An endpoint at `source`, or else for both families where there is IPv6. Must be called in a runtime.
    pub(crate) fn bind(counters: Arc<Counters>, source: Option<IpAddr>) -> io::Result<Endpoint> {
        let socket = socket(source)?;
        let inode = inode(&socket);
        #[cfg(target_os = "linux")]
        let batches = Some(Arc::new(sendmmsg::BatchSender::new(socket.clone())) as _);
        #[cfg(not(target_os = "linux"))]
        let batches = None;
        let mut endpoint = Endpoint::on(socket, batches, counters)?;
        endpoint.inode = inode;
        Ok(endpoint)
    }

    fn on(
        socket: Arc<dyn AsyncUdpSocket>,
        batches: Option<Arc<dyn SendBatch>>,
        counters: Arc<Counters>,
    ) -> io::Result<Endpoint> {
        let is_ipv6 = socket.local_addr()?.is_ipv6();
        let commands = Arc::new(CommandQueue::default());
        let mut turns = Driver::new(socket, batches, commands.clone());
        let (is_running, task) = watch::channel(());
        evenkeel_tasks::spawn(async move {
            poll_fn(|context| turns.take(context)).await;
            drop((turns, is_running));
        });
        Ok(Endpoint { commands, counters, is_ipv6, inode: None, task })
    }

    /// Starts connecting to a peer with this certificate name. Frames are queued until the handshake completes. If it
    /// fails, the connection is marked lost.
    pub(crate) fn connect(
        &self,
        config: ClientConfig,
        address: SocketAddr,
        name: &str,
    ) -> Arc<SharedConnection> {
        let line = Arc::new(SharedConnection::new(address, self.commands.clone(), self.counters.clone()));
        let address = match (address, self.is_ipv6) {
            (SocketAddr::V4(address), true) => (address.ip().to_ipv6_mapped(), address.port()).into(),
            (SocketAddr::V6(_), false) => {
                line.end(&format_args!("{address} cannot be reached: this machine has no IPv6"));
                return line;
            }
            _ => address,
        };
        let dial = Box::new(Dial { config, address, name: name.to_owned() });
        if !self.commands.push(Command::Connect(line.clone(), dial)) {
            line.end(CLOSED);
        }
        line
    }

    /// The datagrams that the kernel has dropped at the socket; `None` if unknown.
    pub(crate) fn receive_drops(&self) -> Option<u64> {
        let inode = self.inode?;
        receive_drops_by_inode()?.remove(&inode)
    }

    /// Closes all connections. No more are made.
    pub(crate) fn close(&self) {
        self.commands.push(Command::End);
    }

    /// Waits until the endpoint is closed and peers are notified.
    pub(crate) async fn closed(&self) {
        // Nothing is ever sent.
        let _ = self.task.clone().changed().await;
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(unix)]
type PlatformSocket = socket::Socket;
#[cfg(not(unix))]
type PlatformSocket = dyn AsyncUdpSocket;

fn socket(source: Option<IpAddr>) -> io::Result<Arc<PlatformSocket>> {
    let bound = match source {
        Some(source) => bind((source, 0).into()),
        None => bind((Ipv6Addr::UNSPECIFIED, 0).into()).or_else(|_| bind((Ipv4Addr::UNSPECIFIED, 0).into())),
    }?;
    #[cfg(unix)]
    let socket = Arc::new(socket::Socket::new(bound.into())?);
    #[cfg(not(unix))]
    let socket = quinn::Runtime::wrap_udp_socket(&quinn::TokioRuntime, bound.into())?;
    Ok(socket)
}

#[cfg(target_os = "linux")]
fn inode(socket: &Arc<PlatformSocket>) -> Option<u64> {
    use std::os::fd::AsFd;
    use std::os::unix::fs::MetadataExt;
    let file = std::fs::File::from(socket.as_fd().try_clone_to_owned().ok()?);
    Some(file.metadata().ok()?.ino())
}

#[cfg(not(target_os = "linux"))]
fn inode(_: &Arc<PlatformSocket>) -> Option<u64> {
    None
}

fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    enlarge_socket_buffers(&socket);
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}
