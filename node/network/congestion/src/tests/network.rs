//! Two quinn-proto endpoints that exchange requests and responses over a lossy link, on a virtual clock.

use evenkeel_host::memory::Random;
use quinn_proto::{
    ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint, ServerConfig, Side, StreamId,
    TransportConfig,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Both ends see their peer at this address. No socket is opened.
const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
/// Requests before loss and measurement begin.
const WARM_UP: usize = 100;
pub const REQUESTS: usize = 2000;

/// A path, and a closed loop of requests on it.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub round_trip: Duration,
    /// In each direction.
    pub loss_permille: u64,
    /// How long a datagram occupies the path's bottleneck.
    pub datagram_time: Duration,
    /// Datagrams that the path holds in each direction. It drops further ones.
    pub capacity: usize,
    pub in_flight: usize,
    pub request_bytes: usize,
    pub response_bytes: usize,
    pub service_time: Duration,
    /// The shortest time between two turns of the endpoints.
    pub wakeup_interval: Duration,
}

#[derive(Debug, Default)]
pub struct Outcome {
    pub p99: Duration,
    pub datagrams: usize,
    pub dropped: usize,
    /// Including the handshake and the warm-up.
    pub elapsed: Duration,
    /// The longest wait at the bottleneck in the second half of the run.
    pub queueing_max: Duration,
}

struct Peer {
    endpoint: Endpoint,
    connection: Option<(ConnectionHandle, Connection)>,
    /// Datagrams on their way here, with their arrival times.
    inbox: VecDeque<(Instant, Vec<u8>)>,
    /// Received bytes of an incomplete message.
    partial_bytes: usize,
}

fn lane() -> StreamId {
    StreamId::new(Side::Client, Dir::Bi, 0)
}

impl Peer {
    fn new(server: Option<Arc<ServerConfig>>) -> Peer {
        let endpoint = Endpoint::new(Arc::default(), server, true, Some([7; 32]));
        Peer { endpoint, connection: None, inbox: VecDeque::new(), partial_bytes: 0 }
    }

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection.as_mut().unwrap().1
    }

    /// Handles due datagrams and timers. Returns the number of messages that they completed.
    fn receive(&mut self, now: Instant, message_bytes: usize) -> usize {
        while let Some((_, datagram)) = self.inbox.pop_front_if(|(at, _)| *at <= now) {
            match self.endpoint.handle(now, PEER, None, None, datagram[..].into(), &mut Vec::new()) {
                Some(DatagramEvent::NewConnection(incoming)) => {
                    self.connection =
                        Some(self.endpoint.accept(incoming, now, &mut Vec::new(), None).unwrap());
                }
                Some(DatagramEvent::ConnectionEvent(_, event)) => self.connection().handle_event(event),
                _ => panic!("a datagram was rejected"),
            }
        }
        let Some((handle, connection)) = &mut self.connection else { return 0 };
        connection.handle_timeout(now);
        assert!(!connection.is_closed());
        while let Some(event) = connection.poll_endpoint_events() {
            if let Some(event) = self.endpoint.handle_event(*handle, event) {
                connection.handle_event(event);
            }
        }
        if let Ok(mut chunks) = connection.recv_stream(lane()).read(true) {
            while let Ok(Some(chunk)) = chunks.next(usize::MAX) {
                self.partial_bytes += chunk.bytes.len();
            }
        }
        let messages = self.partial_bytes / message_bytes;
        self.partial_bytes %= message_bytes;
        messages
    }

    fn write(&mut self, bytes: usize) {
        assert_eq!(self.connection().send_stream(lane()).write(&vec![0; bytes]), Ok(bytes));
    }

    fn transmit(&mut self, now: Instant) -> Option<Vec<u8>> {
        let mut datagram = Vec::new();
        self.connection.as_mut()?.1.poll_transmit(now, 1, &mut datagram).map(|_| datagram)
    }

    fn next_event(&mut self) -> Option<Instant> {
        let timer = self.connection.as_mut().and_then(|(_, connection)| connection.poll_timeout());
        timer.into_iter().chain(self.inbox.front().map(|(at, _)| *at)).min()
    }
}

fn connect(now: Instant, client: TransportConfig, server: TransportConfig) -> (Peer, Peer) {
    // Ed25519 signatures have a fixed size, so every run sends the same datagrams.
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let certificate = rcgen::CertificateParams::new(["node".to_owned()]).unwrap().self_signed(&key).unwrap();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let mut accepting = ServerConfig::with_single_cert(vec![certificate.der().clone()], key).unwrap();
    accepting.transport_config(Arc::new(server));
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    let mut connecting = ClientConfig::with_root_certificates(Arc::new(roots)).unwrap();
    connecting.transport_config(Arc::new(client));
    let mut client = Peer::new(None);
    client.connection = Some(client.endpoint.connect(now, connecting, PEER, "node").unwrap());
    (client, Peer::new(Some(Arc::new(accepting))))
}

impl Scenario {
    pub fn run(self, client: TransportConfig, server: TransportConfig) -> Outcome {
        let began = Instant::now();
        let mut now = began;
        let (mut client, mut server) = connect(now, client, server);
        let mut started = VecDeque::new();
        let mut responses_due = VecDeque::new();
        let mut latencies = Vec::new();
        let mut outcome = Outcome::default();
        let mut random = Random(1);
        let mut is_open = false;
        while latencies.len() < WARM_UP + REQUESTS {
            let answered = client.receive(now, self.response_bytes);
            latencies.extend(started.drain(..answered).map(|at: Instant| now - at));
            is_open = is_open || client.connection().streams().open(Dir::Bi).is_some();
            while is_open && started.len() < self.in_flight {
                client.write(self.request_bytes);
                started.push_back(now);
            }
            responses_due
                .extend((0..server.receive(now, self.request_bytes)).map(|_| now + self.service_time));
            while responses_due.pop_front_if(|at| *at <= now).is_some() {
                server.write(self.response_bytes);
            }
            let is_warm = latencies.len() >= WARM_UP;
            let mut carry = |from: &mut Peer, to: &mut Peer| {
                while let Some(datagram) = from.transmit(now) {
                    outcome.datagrams += usize::from(is_warm);
                    if is_warm && random.below(1000) < self.loss_permille || to.inbox.len() >= self.capacity {
                        outcome.dropped += usize::from(is_warm);
                    } else {
                        let earliest = now + self.round_trip / 2;
                        let arrival = to
                            .inbox
                            .back()
                            .map_or(earliest, |(at, _)| earliest.max(*at + self.datagram_time));
                        if latencies.len() > REQUESTS / 2 {
                            outcome.queueing_max = outcome.queueing_max.max(arrival - earliest);
                        }
                        to.inbox.push_back((arrival, datagram));
                    }
                }
            };
            carry(&mut client, &mut server);
            carry(&mut server, &mut client);
            let events = [client.next_event(), server.next_event(), responses_due.front().copied()];
            now = events.into_iter().flatten().min().unwrap().max(now + self.wakeup_interval);
        }
        outcome.elapsed = now - began;
        let measured = &mut latencies[WARM_UP..];
        measured.sort_unstable();
        outcome.p99 = measured[measured.len() * 99 / 100];
        println!("{self:?}: {outcome:?}");
        outcome
    }
}
