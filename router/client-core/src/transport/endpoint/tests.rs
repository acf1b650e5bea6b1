//! The endpoint against a plain quinn server.

use super::*;
use crate::transport::pending::ConnectionLost;
use bytes::Bytes;
use evenkeel_wire::{HEADER_BYTES, Kind, frame};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{RecvStream, SendStream, ServerConfig, UdpPoller};
use rustls::RootCertStore;
use rustls::pki_types::PrivateKeyDer;
use std::io::{ErrorKind, IoSliceMut};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use tokio::task::{JoinSet, yield_now};

const NAME: &str = "other.side";

/// The other side of connections.
struct Server {
    endpoint: quinn::Endpoint,
    trusted: ClientConfig,
}

impl Server {
    fn start() -> Server {
        let issued = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).unwrap();
        let config = ServerConfig::with_single_cert(vec![issued.cert.der().clone()], key).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(issued.cert.der().clone()).unwrap();
        Server {
            endpoint: quinn::Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into()).unwrap(),
            trusted: ClientConfig::with_root_certificates(Arc::new(roots)).unwrap(),
        }
    }

    fn dial(&self, from: &Endpoint) -> Arc<SharedConnection> {
        from.connect(self.trusted.clone(), self.endpoint.local_addr().unwrap(), NAME)
    }

    /// Both ends of a new connection.
    async fn connect(&self, from: &Endpoint) -> (Arc<SharedConnection>, quinn::Connection) {
        (self.dial(from), self.endpoint.accept().await.unwrap().await.unwrap())
    }

    /// A connection that echoes each request.
    async fn echoing(&self, from: &Endpoint) -> Arc<SharedConnection> {
        let (line, other) = self.connect(from).await;
        tokio::spawn(async move {
            while let Ok(lane) = other.accept_bi().await {
                tokio::spawn(echo(lane));
            }
        });
        line
    }
}

async fn echo((mut send, mut receive): (SendStream, RecvStream)) {
    let _ended = tokio::io::copy(&mut receive, &mut send).await;
}

fn endpoint() -> Endpoint {
    Endpoint::bind(Arc::default(), None).unwrap()
}

fn request(id: u64, body: &[u8]) -> Bytes {
    let mut bytes = [&[0; HEADER_BYTES], body].concat();
    frame::seal(&mut bytes, Kind::Get as u16, id, 0);
    bytes.into()
}

/// Sends a request and returns the response body.
async fn call(line: &Arc<SharedConnection>, lane: Lane, body: &[u8]) -> Result<Vec<u8>, ConnectionLost> {
    let waiter = line.pending.wait()?;
    line.ready(lane).await;
    line.send(lane, request(waiter.id(), body));
    Ok(waiter.await?.body.to_vec())
}

fn is_ready(line: &SharedConnection, lane: Lane) -> bool {
    pin!(line.ready(lane)).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// A socket that drops its first and occasional later sends, and is full every third time.
#[derive(Debug)]
struct LossySocket {
    socket: Arc<dyn AsyncUdpSocket>,
    tries: AtomicUsize,
}

impl SendBatch for LossySocket {
    fn send_batch(&self, queue: &[outlet::Outgoing]) -> usize {
        let sent =
            queue.iter().map(|(transmit, buffer)| self.try_send(&outlet::on_the_wire(transmit, buffer)));
        // The last one is left for a single send.
        sent.take(queue.len() - 1).take_while(Result::is_ok).count()
    }
}

impl AsyncUdpSocket for LossySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.tries.fetch_add(1, Ordering::Relaxed) {
            tries if tries % 50 == 0 => Ok(()),
            tries if tries % 3 == 0 => Err(ErrorKind::WouldBlock.into()),
            _ => self.socket.try_send(transmit),
        }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        about: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(context, buffers, about)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

#[tokio::test]
async fn all_is_answered_although_datagrams_are_lost_and_the_socket_is_full() {
    let poor = Arc::new(LossySocket { socket: socket(None).unwrap(), tries: AtomicUsize::new(0) });
    let server = Server::start();
    let endpoint = Endpoint::on(poor.clone(), Some(poor.clone()), Arc::default()).unwrap();
    let lines = [server.echoing(&endpoint).await, server.echoing(&endpoint).await];
    let mut requests = JoinSet::new();
    for at in 0..100 {
        let line = lines[at % 2].clone();
        let lane = Lane::ALL[at / 2 % 2];
        let body = vec![at as u8; 100 * at];
        requests.spawn(async move { assert_eq!(call(&line, lane, &body).await, Ok(body)) });
    }
    requests.join_all().await;
    assert!(poor.tries.load(Ordering::Relaxed) > 300, "so there were several losses");
}

#[tokio::test]
async fn a_lane_that_is_not_read_holds_up_its_own_senders_until_it_is_read_or_lost() {
    for is_read in [true, false] {
        let server = Server::start();
        let endpoint = endpoint();
        let (line, other) = server.connect(&endpoint).await;
        while is_ready(&line, Lane::Bulk) {
            line.send(Lane::Bulk, request(u64::MAX, &[0; 100_000]));
            yield_now().await;
        }
        tokio::spawn(echo(other.accept_bi().await.unwrap()));
        let bulk = other.accept_bi().await.unwrap();
        assert_eq!(call(&line, Lane::Small, b"small").await.unwrap(), b"small");
        assert!(!is_ready(&line, Lane::Bulk));
        let (answer, ()) = tokio::join!(call(&line, Lane::Bulk, b"bulk"), async {
            if is_read { drop(tokio::spawn(echo(bulk))) } else { line.fail("given up") }
        });
        assert_eq!(
            answer,
            if is_read { Ok(b"bulk".to_vec()) } else { Err(ConnectionLost("given up".into())) }
        );
    }
}

#[tokio::test]
async fn responses_before_the_end_of_a_lane_are_delivered() {
    let server = Server::start();
    let endpoint = endpoint();
    let (line, other) = server.connect(&endpoint).await;
    let first = line.pending.wait().unwrap();
    let second = line.pending.wait().unwrap();
    line.send(Lane::Small, request(first.id(), b""));
    let (mut send, _receive) = other.accept_bi().await.unwrap();
    send.write_all(&request(first.id(), b"last")).await.unwrap();
    send.finish().unwrap();
    assert_eq!(&first.await.unwrap().body[..], b"last");
    assert_eq!(second.await.err(), Some(ConnectionLost("the node closed a QUIC stream".into())));
    other.closed().await;
    assert_eq!(line.counters.connections_lost.get(), 1);
}

#[tokio::test]
async fn a_closed_connection_does_not_affect_its_handles_next_user() {
    let server = Server::start();
    let endpoint = endpoint();
    let old = server.echoing(&endpoint).await;
    old.fail("given up");
    // The task releases it after the drain period.
    while Arc::strong_count(&old) > 1 {
        yield_now().await;
    }
    let new = server.echoing(&endpoint).await;
    assert_eq!(old.handle.get(), new.handle.get());
    old.send(Lane::Small, Bytes::from_static(&[0xAB; HEADER_BYTES]));
    endpoint.commands.push(Command::Close(old));
    assert_eq!(call(&new, Lane::Small, b"new").await.unwrap(), b"new");
}

#[tokio::test]
async fn a_failed_handshake_has_a_reason_and_is_not_a_lost_connection() {
    let server = Server::start();
    let stranger = Server::start();
    let endpoint = endpoint();
    let line = endpoint.connect(stranger.trusted.clone(), server.endpoint.local_addr().unwrap(), NAME);
    let accepting = async { server.endpoint.accept().await.unwrap().await.unwrap_err() };
    let (answer, _) = tokio::join!(call(&line, Lane::Small, b""), accepting);
    assert!(answer.as_ref().unwrap_err().0.contains("certificate"), "{answer:?}");
    assert_eq!(line.counters.connections_lost.get(), 0);
}

#[tokio::test]
async fn a_closed_endpoint_notifies_peers_and_stops_connecting() {
    let server = Server::start();
    let endpoint = endpoint();
    let (line, other) = server.connect(&endpoint).await;
    endpoint.close();
    let closed = Err(ConnectionLost(CLOSED.into()));
    assert_eq!(call(&line, Lane::Small, b"").await, closed);
    assert_eq!(call(&server.dial(&endpoint), Lane::Small, b"").await, closed);
    assert!(matches!(other.closed().await, quinn::ConnectionError::ApplicationClosed(_)));
    endpoint.closed().await;
}

#[test]
fn no_caller_waits_for_a_stopped_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (_endpoint, lines) = runtime.block_on(async {
        let server = Server::start();
        let endpoint = endpoint();
        let lines = [server.echoing(&endpoint).await, server.dial(&endpoint)];
        (endpoint, lines)
    });
    drop(runtime);
    for line in lines {
        assert_eq!(
            line.pending.wait().err(),
            Some(ConnectionLost("the client's runtime has shut down".into()))
        );
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_socket_has_the_largest_buffers_that_the_system_allows() {
    let socket = bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    for (limit, reported) in
        [("rmem_max", socket.recv_buffer_size()), ("wmem_max", socket.send_buffer_size())]
    {
        let limit = std::fs::read_to_string(format!("/proc/sys/net/core/{limit}")).unwrap();
        let allowed = evenkeel_congestion::SOCKET_BUFFER_BYTES.min(limit.trim().parse().unwrap());
        // The kernel reports twice the size, to include its bookkeeping.
        assert!(reported.unwrap() >= 2 * allowed);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_endpoint_counts_the_drops_of_its_own_socket() {
    let flooded = endpoint();
    let quiet = endpoint();
    let peer = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    // The handshake's first datagram reveals the endpoint's address.
    let _connection = flooded.connect(Server::start().trusted.clone(), peer.local_addr().unwrap(), NAME);
    let (_, address) = peer.recv_from(&mut [0; 2048]).await.unwrap();
    // This blocks the runtime, so the endpoint reads nothing meanwhile.
    let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let sent = 500;
    for _ in 0..sent {
        sender.send_to(&[0; 60_000], address).unwrap();
    }
    let dropped = flooded.receive_drops().unwrap();
    assert!(dropped > 0 && dropped < sent, "{dropped}");
    assert_eq!(quiet.receive_drops(), Some(0));
}
