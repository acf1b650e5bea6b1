//! The network between the regions of `evenkeel dev`: UDP relays on loopback that delay and drop datagrams.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The MTU of the Internet.
const DATAGRAM_BYTES_MAX: usize = 1500;
/// Datagrams in transit per direction. Further ones are dropped.
const IN_TRANSIT_MAX: usize = 32 * 1024;
/// Absorbs the datagrams that arrive while this process is not scheduled.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// The path between two regions.
pub struct Link {
    /// In each direction.
    pub delay: Duration,
    /// In each direction.
    pub loss_percent: f64,
    /// Whether every datagram is dropped.
    pub is_cut: AtomicBool,
}

/// One direction between two gateways.
struct Direction {
    link: Arc<Link>,
    in_transit: mpsc::Sender<(Instant, Vec<u8>)>,
}

impl Link {
    /// Returns an address that leads to `target` over this link, for as long as the runtime runs.
    pub fn relay_to(self: &Arc<Self>, target: SocketAddr) -> io::Result<SocketAddr> {
        let front = bind()?;
        let address = front.local_addr()?;
        tokio::spawn(Arc::clone(self).relay(front, target));
        Ok(address)
    }

    async fn relay(self: Arc<Self>, front: Arc<UdpSocket>, target: SocketAddr) {
        let (mut sources, mut buffer) = (HashMap::new(), [0; DATAGRAM_BYTES_MAX]);
        while let Ok((bytes, source)) = front.recv_from(&mut buffer).await {
            let outward = match sources.entry(source) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    // Each source has its own socket, which identifies the target's responses.
                    let Ok(back) = bind() else { continue };
                    tokio::spawn(self.direction(front.clone(), source).carry_all(back.clone()));
                    new.insert(self.direction(back, target))
                }
            };
            outward.carry(&buffer[..bytes]);
        }
    }

    fn direction(self: &Arc<Self>, socket: Arc<UdpSocket>, to: SocketAddr) -> Direction {
        let (link, (in_transit, mut queue)) =
            (Arc::clone(self), mpsc::channel::<(Instant, Vec<u8>)>(IN_TRANSIT_MAX));
        tokio::spawn(async move {
            while let Some((due, datagram)) = queue.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                if !link.is_cut.load(Ordering::Relaxed) {
                    let _ = socket.send_to(&datagram, to).await;
                }
            }
        });
        Direction { link: Arc::clone(self), in_transit }
    }
}

impl Direction {
    fn carry(&self, datagram: &[u8]) {
        let random = RandomState::new().hash_one(()) as u32;
        if f64::from(random) / f64::from(u32::MAX) * 100.0 >= self.link.loss_percent {
            let _ = self.in_transit.try_send((Instant::now() + self.link.delay, datagram.to_vec()));
        }
    }

    async fn carry_all(self, socket: Arc<UdpSocket>) {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        while let Ok((bytes, _)) = socket.recv_from(&mut buffer).await {
            self.carry(&buffer[..bytes]);
        }
    }
}

fn bind() -> io::Result<Arc<UdpSocket>> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_nonblocking(true)?;
    socket2::SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    UdpSocket::from_std(socket).map(Arc::new)
}
