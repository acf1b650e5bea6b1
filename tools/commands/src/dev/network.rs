//! The network between the regions of `evenkeel dev`: UDP relays on loopback that delay and drop datagrams.

use evenkeel_model::cold::SortedMap;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Any free port on loopback.
pub const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// The MTU of the Internet.
const DATAGRAM_BYTES_MAX: usize = 1500;
/// The kernel passes consecutive datagrams in batches of up to this size.
const BATCH_BYTES_MAX: usize = 64 * 1024;
/// Batches in transit per link. Further ones are dropped.
const IN_TRANSIT_MAX: usize = 32 * 1024;
/// Absorbs the datagrams that arrive while this process is not scheduled.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// A source's socket is closed after this long without a response. Connections send keep-alives more often.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The path between two regions.
pub struct Link {
    delay: Duration,
    loss_percent: f64,
    /// Whether every datagram is dropped.
    pub is_cut: AtomicBool,
    in_transit: mpsc::SyncSender<Delayed>,
}

/// Datagrams of `stride` bytes each; the last may be shorter.
struct Delayed {
    due: Instant,
    socket: Arc<Socket>,
    to: SocketAddr,
    bytes: Vec<u8>,
    stride: usize,
}

impl Link {
    /// A link with this delay and loss in each direction. It has a thread, because tokio's timers would add a millisecond.
    pub fn start(delay: Duration, loss_percent: f64) -> io::Result<Arc<Link>> {
        let (in_transit, queue) = mpsc::sync_channel(IN_TRANSIT_MAX);
        evenkeel_tasks::spawn_thread("link", move || {
            for Delayed { due, socket, to, bytes, stride } in queue {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                socket.send(to, &bytes, stride);
            }
        })?;
        Ok(Arc::new(Link { delay, loss_percent, is_cut: false.into(), in_transit }))
    }

    fn passes(&self, datagram: &[u8]) -> bool {
        let percent = || f64::from(RandomState::new().hash_one(()) as u32) / f64::from(u32::MAX) * 100.0;
        datagram.len() <= DATAGRAM_BYTES_MAX && (self.loss_percent == 0.0 || percent() >= self.loss_percent)
    }
}

/// Relays from `front` to `target` for as long as the runtime runs, and returns the bound address. Sources for which
/// `link_from` has no link are not impaired.
pub fn relay(
    front: SocketAddr,
    target: SocketAddr,
    link_from: impl Fn(IpAddr) -> Option<Arc<Link>> + Send + 'static,
) -> io::Result<SocketAddr> {
    let front = Socket::bind(front)?;
    let address = front.socket.local_addr()?;
    evenkeel_tasks::spawn(async move {
        let (mut sources, mut buffer) = (SortedMap::new(), vec![0; BATCH_BYTES_MAX]);
        while let Ok(batch) = front.receive(&mut buffer).await {
            let link = link_from(batch.addr.ip());
            // Each source has its own socket, which identifies the target's responses.
            let back = sources.get(&batch.addr).and_then(Weak::upgrade).or_else(|| {
                let back = Socket::bind(ANY_PORT).ok()?;
                sources.retain(|_, socket| socket.strong_count() > 0);
                sources.insert(batch.addr, Arc::downgrade(&back));
                evenkeel_tasks::spawn(relay_responses(back.clone(), front.clone(), batch.addr, link.clone()));
                Some(back)
            });
            if let Some(back) = back {
                back.forward(link.as_deref(), target, &buffer[..batch.len], batch.stride);
            }
        }
    });
    Ok(address)
}

async fn relay_responses(back: Arc<Socket>, front: Arc<Socket>, source: SocketAddr, link: Option<Arc<Link>>) {
    let mut buffer = vec![0; BATCH_BYTES_MAX];
    while let Ok(Ok(batch)) = tokio::time::timeout(IDLE_TIMEOUT, back.receive(&mut buffer)).await {
        front.forward(link.as_deref(), source, &buffer[..batch.len], batch.stride);
    }
}

struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
}

impl Socket {
    fn bind(address: SocketAddr) -> io::Result<Arc<Socket>> {
        let socket = std::net::UdpSocket::bind(address)?;
        let state = UdpSocketState::new((&socket).into())?;
        socket2::SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
        Ok(Arc::new(Socket { socket: UdpSocket::from_std(socket)?, state }))
    }

    async fn receive(&self, buffer: &mut [u8]) -> io::Result<RecvMeta> {
        let mut batch = [RecvMeta::default()];
        let read = || self.state.recv((&self.socket).into(), &mut [IoSliceMut::new(buffer)], &mut batch);
        self.socket.async_io(Interest::READABLE, read).await?;
        Ok(batch[0])
    }

    fn forward(self: &Arc<Self>, link: Option<&Link>, to: SocketAddr, batch: &[u8], stride: usize) {
        let Some(link) = link else { return self.send(to, batch, stride) };
        let bytes =
            Vec::from_iter(batch.chunks(stride.max(1)).filter(|datagram| link.passes(datagram))).concat();
        if !bytes.is_empty() && !link.is_cut.load(Ordering::Relaxed) {
            let due = Instant::now() + link.delay;
            let _ = link.in_transit.try_send(Delayed { due, socket: self.clone(), to, bytes, stride });
        }
    }

    /// A failure counts as loss.
    fn send(&self, destination: SocketAddr, contents: &[u8], stride: usize) {
        let segment_size = (stride < contents.len()).then_some(stride);
        let transmit = Transmit { destination, ecn: None, contents, segment_size, src_ip: None };
        let _ = self.state.send((&self.socket).into(), &transmit);
    }
}
