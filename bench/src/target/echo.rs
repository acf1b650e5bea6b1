//! An echo server as a load target, to measure the overhead of the generator and the transport.

use crate::echo::{CHUNKS_PER_READ, REQUEST_BYTES};
use bytes::Bytes;
use evenkeel_client_core::tls::SERVER_NAME;
use evenkeel_load::{Dataset, Fault, FaultKind, Operation, Session, Target, ThreadIndex};
use evenkeel_wire::{FrameDecoder, HEADER_BYTES, Kind, frame};
use quinn::{Connection, Endpoint, RecvStream, SendStream, VarInt};
use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

/// An echoing core, and how to connect to it.
#[derive(Clone)]
pub struct Echoes {
    pub address: SocketAddr,
    pub reply_bytes: usize,
    /// The client's QUIC and TLS configuration.
    pub client: quinn::ClientConfig,
}

impl Target for Echoes {
    type Session = EchoSession;

    async fn connect(&self, _: &Dataset, _: ThreadIndex) -> Result<EchoSession, Fault> {
        self.open(&client_endpoint()?).await
    }
}

/// Binds a client socket.
pub fn client_endpoint() -> Result<Endpoint, Fault> {
    Endpoint::client((Ipv4Addr::UNSPECIFIED, 0).into()).map_err(lost)
}

impl Echoes {
    /// Connects, and opens a stream.
    pub async fn open_stream(
        &self,
        endpoint: &Endpoint,
    ) -> Result<(Connection, SendStream, RecvStream), Fault> {
        let connecting = endpoint.connect_with(self.client.clone(), self.address, SERVER_NAME);
        let connection = connecting.map_err(lost)?.await.map_err(lost)?;
        let (send, receive) = connection.open_bi().await.map_err(lost)?;
        Ok((connection, send, receive))
    }

    async fn open(&self, endpoint: &Endpoint) -> Result<EchoSession, Fault> {
        let (connection, send, receive) = self.open_stream(endpoint).await?;
        let (requests, queue) = unbounded_channel();
        let (sent, unanswered) = unbounded_channel();
        // Both tasks end with the connection, which fails pending requests.
        evenkeel_tasks::spawn(write(send, queue, sent));
        evenkeel_tasks::spawn(read(receive, self.reply_bytes, unanswered));
        Ok(EchoSession { endpoint: endpoint.clone(), connection, requests })
    }
}

/// Two echo cores queried concurrently, modelling a get whose route lookup goes to another core.
#[derive(Clone)]
pub struct EchoPairs {
    /// The core that answers gets.
    pub gets: Echoes,
    /// The core that answers look-ups.
    pub lookups: Echoes,
}

impl Target for EchoPairs {
    type Session = PairSession;

    async fn connect(&self, _: &Dataset, _: ThreadIndex) -> Result<PairSession, Fault> {
        // The client has one socket for all connections, too.
        let endpoint = client_endpoint()?;
        let (get, lookup) = (self.gets.open(&endpoint).await?, self.lookups.open(&endpoint).await?);
        Ok(PairSession { get, lookup })
    }
}

fn lost(error: impl Display) -> Fault {
    Fault { kind: FaultKind::Unanswered, code: "connection lost".to_owned(), message: error.to_string() }
}

/// A connection with one stream and in-order responses.
pub struct EchoSession {
    endpoint: Endpoint,
    connection: Connection,
    requests: UnboundedSender<Request>,
}

struct Request {
    body_bytes: usize,
    reply: oneshot::Sender<()>,
}

/// A pending request's id and reply channel.
type PendingRequest = (u64, oneshot::Sender<()>);

impl EchoSession {
    /// Sends a request with this body size. The returned receiver completes on the response.
    fn submit(&self, body_bytes: usize) -> Result<oneshot::Receiver<()>, Fault> {
        let (reply, answered) = oneshot::channel();
        self.requests.send(Request { body_bytes, reply }).map_err(lost)?;
        Ok(answered)
    }
}

impl Session for EchoSession {
    /// The request is sized like the operation's; the response always like an item.
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        let body_bytes = match *operation {
            Operation::Put { bytes, .. } => REQUEST_BYTES + bytes as usize,
            _ => REQUEST_BYTES,
        };
        self.submit(body_bytes)?.await.map_err(lost)
    }

    async fn close(&self) {
        self.connection.close(VarInt::from_u32(0), b"");
        self.endpoint.wait_idle().await;
    }
}

/// A connection to each of two cores.
pub struct PairSession {
    get: EchoSession,
    lookup: EchoSession,
}

impl Session for PairSession {
    /// Sends both requests together. Like the client, it does not wait for the lookup.
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        let _unheard = self.lookup.submit(REQUEST_BYTES)?;
        self.get.execute(operation).await
    }

    async fn close(&self) {
        self.lookup.connection.close(VarInt::from_u32(0), b"");
        self.get.close().await;
    }
}

/// Sends queued requests in batches.
async fn write(
    mut send: SendStream,
    mut queue: UnboundedReceiver<Request>,
    sent: UnboundedSender<PendingRequest>,
) {
    let mut next_id = 1;
    let mut frames = Vec::new();
    while let Some(first) = queue.recv().await {
        let mut next = Some(first);
        while let Some(Request { body_bytes, reply }) = next {
            let from = frames.len();
            frames.resize(from + HEADER_BYTES + body_bytes, 0);
            frame::seal(&mut frames[from..], Kind::Get as u16, next_id, 0);
            if sent.send((next_id, reply)).is_err() {
                return;
            }
            next_id += 1;
            next = queue.try_recv().ok();
        }
        if send.write_all(&frames).await.is_err() {
            return;
        }
        frames.clear();
    }
}

/// Reads responses until one is invalid or the connection closes.
async fn read(
    mut receive: RecvStream,
    reply_bytes: usize,
    mut unanswered: UnboundedReceiver<PendingRequest>,
) {
    let mut decoder = FrameDecoder::default();
    let mut chunks: [Bytes; CHUNKS_PER_READ] = std::array::from_fn(|_| Bytes::new());
    let mut frames = Vec::new();
    while let Ok(Some(count)) = receive.read_chunks(&mut chunks).await {
        for chunk in chunks.iter_mut().take(count) {
            if decoder.push(std::mem::take(chunk), |frame| frames.push(frame)).is_err() {
                return;
            }
        }
        for bytes in frames.drain(..) {
            let (Ok(frame), Ok((id, reply))) = (frame::open(bytes), unanswered.try_recv()) else { return };
            if frame.header.request_id != id || frame.body.len() != reply_bytes {
                return;
            }
            // The caller may have cancelled.
            let _ = reply.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::echo::{Echo, LOOKUP_RESPONSE_BYTES, RESPONSE_BYTES};
    use crate::load;

    const GET: Operation = Operation::Get { item: 0, is_consistent: true };

    async fn connect<T: Target>(target: &T) -> T::Session {
        let dataset = Dataset::new("", 1, 1);
        let share = ThreadIndex { thread: 0, threads: 1, in_flight_max: 2 };
        target.connect(&dataset, share).await.unwrap()
    }

    #[test]
    fn requests_are_echoed_until_the_core_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let echo = Echo::start(directory.path(), RESPONSE_BYTES).unwrap();
        load::runtime().unwrap().block_on(async {
            let session = connect(&echo.target()).await;
            let put = Operation::Put { item: 0, version: 1, bytes: 10_000 };
            let (got, was_put) = tokio::join!(session.execute(&GET), session.execute(&put));
            assert_eq!((got, was_put), (Ok(()), Ok(())));
            echo.stop().unwrap();
            assert_eq!(session.execute(&GET).await.unwrap_err().kind, FaultKind::Unanswered);
        });
    }

    #[test]
    fn a_get_and_its_look_up_are_answered_by_two_cores() {
        let directory = tempfile::tempdir().unwrap();
        let start = |name: &str, bytes| Echo::start(&directory.path().join(name), bytes).unwrap();
        let (gets, lookups) = (start("gets", RESPONSE_BYTES), start("look-ups", LOOKUP_RESPONSE_BYTES));
        load::runtime().unwrap().block_on(async {
            let pairs = EchoPairs { gets: gets.target(), lookups: lookups.target() };
            let session = connect(&pairs).await;
            assert_eq!(session.execute(&GET).await, Ok(()));
            session.lookup.submit(REQUEST_BYTES).unwrap().await.expect("it is answered, too");
            session.close().await;
        });
        gets.stop().unwrap();
        lookups.stop().unwrap();
    }
}
