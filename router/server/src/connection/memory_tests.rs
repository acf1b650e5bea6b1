//! Clients that pause their requests or leave their responses unread.

use super::tests::{LONG, SHORT, run_server};
use super::*;
use crate::account::BufferPool;
use crate::admission::Admission;
use crate::body::read_body;
use crate::https::PROTOCOLS;
use crate::https::tests::{connector, pem};
use evenkeel_authentication::RequestHead;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use hyper::StatusCode;
use std::net::SocketAddr;
use tokio::io::AsyncReadExt;

const STREAMS_BYTES: usize = 1 << 20;

/// Reads the body as the router does, and responds with as many bytes as the header `respond` says.
struct Reader(Admission, Counts);

impl Handler for Reader {
    async fn answer(&self, head: &Head<'_>, content: Content, peer: &Peer, _: &mut Scratch) -> Response {
        if let Content::Streaming(body) = content {
            let Ok(body) = read_body(head, body, &peer.account, &self.0, &self.1, &peer.received_bytes).await
            else {
                // The status tells a body that was cut off from one that was refused.
                return Response { status: StatusCode::REQUEST_TIMEOUT, closes: true, ..Response::default() };
            };
            assert_eq!(head.text("content-length"), Some(body.bytes.len().to_string().as_str()));
        }
        let bytes = head.text("respond").map_or(0, |bytes| bytes.parse().unwrap());
        Response { body: vec![b'x'; bytes].into(), ..Response::default() }
    }

    fn counts(&self) -> &Counts {
        &self.1
    }
}

/// Runs clients against a server with small pools, which must be empty afterwards.
fn run(https: Option<Https>, unread: Duration, clients: impl AsyncFnOnce(SocketAddr, &MemoryBudget)) {
    let memory = MemoryBudget {
        connections: BufferPool::new(4 << 20),
        streams: BufferPool::new(STREAMS_BYTES),
        ..MemoryBudget::new(0, 0)
    };
    let timeouts = Timeouts { idle: LONG, head: LONG, unread };
    let slots = ConnectionSlots { timeouts, ..ConnectionSlots::new(1000, LONG, memory.clone()) };
    run_server(slots, https, Reader(Admission::new(), Counts::default()), |address| {
        clients(address, &memory)
    });
    assert_eq!(memory.used_bytes().map(|(_, bytes)| bytes), [0; 6]);
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(Duration::from_millis(5)).await;
    }
}

/// An HTTP/2 client whose streams get one byte of their response until it is read.
struct Client {
    sender: SendRequest<Bytes>,
    pings: PingPong,
    task: tokio::task::JoinHandle<Result<(), h2::Error>>,
}

impl Client {
    async fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (sender, mut connection) =
            h2::client::Builder::new().initial_window_size(1).handshake(stream).await.unwrap();
        let pings = connection.ping_pong().unwrap();
        Client { sender, pings, task: tokio::task::spawn_local(connection) }
    }

    async fn begin(&self, body_bytes: usize, response_bytes: usize) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::post("http://me/")
            .header("content-length", body_bytes)
            .header("respond", response_bytes);
        let mut sender = self.sender.clone().ready().await.unwrap();
        sender.send_request(request.body(()).unwrap(), body_bytes == 0).unwrap()
    }

    async fn get(&self, response_bytes: usize) -> RecvStream {
        let response = self.begin(0, response_bytes).await.0.await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn read_byte(body: &mut RecvStream) -> Result<(), h2::Error> {
    let data = body.data().await.expect("the body goes on")?;
    body.flow_control().release_capacity(data.len())
}

/// Waits for the router to reset a stream, without opening its window.
async fn until_reset(mut body: RecvStream) {
    loop {
        if let Err(error) = body.data().await.expect("the body is incomplete") {
            return assert_eq!(error.reason(), Some(Reason::CANCEL));
        }
    }
}

#[test]
fn paused_http2_bodies_are_charged_refused_and_cut_off() {
    for body_bytes in [15_000, 1_000_000] {
        run(None, LONG, async |address, memory| {
            let client = Client::connect(address).await;
            let mut paused = Vec::new();
            for _ in 0..100 {
                let (response, mut body) = client.begin(body_bytes, 0).await;
                body.send_data(Bytes::from_static(b"{"), false).unwrap();
                paused.push((response, body));
            }
            assert_eq!(paused.pop().unwrap().0.await.unwrap().status(), 503);
            assert!(memory.streams.used_bytes() <= STREAMS_BYTES);
            let other = Client::connect(address).await;
            let (response, mut body) = other.begin(15_000, 0).await;
            body.send_data(vec![0; 15_000].into(), true).unwrap();
            assert_eq!(response.await.unwrap().status(), 200);
            while memory.streams.used_bytes() > STREAMS_BYTES / 2 {
                // Each refusal renews the contention, which a stalled machine could outlast.
                paused.push(client.begin(1_000_000, 0).await);
                sleep(SHORT).await;
            }
        });
    }
}

#[test]
fn a_paused_body_stays_while_memory_suffices() {
    run(None, LONG, async |address, _| {
        let client = Client::connect(address).await;
        let (response, mut body) = client.begin(2, 0).await;
        sleep(Duration::from_millis(1600)).await;
        body.send_data(Bytes::from_static(b"{}"), true).unwrap();
        assert_eq!(response.await.unwrap().status(), 200);
    });
}

#[test]
fn a_body_that_waits_for_memory_holds_up_no_other_stream_and_arrives_intact() {
    run(None, LONG, async |address, memory| {
        let all = memory.bodies.permit(1 << 30);
        assert!(all.try_grow_to(1 << 30));
        let client = Client::connect(address).await;
        let (response, mut body) = client.begin(500_000, 0).await;
        body.send_data(vec![0; 500_000].into(), true).unwrap();
        until(|| memory.bodies.has_waiters()).await;
        read_byte(&mut client.get(1).await).await.unwrap();
        drop(all);
        assert_eq!(response.await.unwrap().status(), 200);
    });
}

#[test]
fn paused_http1_bodies_are_refused_and_cut_off() {
    run(None, LONG, async |address, _| {
        let mut paused = tokio::task::JoinSet::new();
        let mut statuses = Vec::new();
        while !(statuses.contains(b"HTTP/1.1 503") && statuses.contains(b"HTTP/1.1 408")) {
            while paused.len() < 50 {
                let mut stream = TcpStream::connect(address).await.unwrap();
                stream.write_all(b"POST / HTTP/1.1\r\ncontent-length: 15000\r\n\r\n{").await.unwrap();
                paused.spawn(async move {
                    let mut status = [0; 12];
                    stream.read_exact(&mut status).await.map(|_| status)
                });
            }
            statuses.push(paused.join_next().await.unwrap().unwrap().unwrap());
        }
    });
}

#[test]
fn small_unread_responses_are_charged() {
    run(None, LONG, async |address, memory| {
        let client = Client::connect(address).await;
        let mut unread = Vec::new();
        for _ in 0..10 {
            unread.push(client.get(60_000).await);
        }
        assert!(memory.streams.used_bytes() >= 600_000);
        for _ in 0..20 {
            unread.extend(client.begin(0, 60_000).await.0.await.map(hyper::Response::into_body));
            assert!(memory.streams.used_bytes() <= STREAMS_BYTES);
        }
        read_byte(&mut Client::connect(address).await.get(60_000).await).await.unwrap();
    });
}

#[test]
fn an_unread_stream_is_reset_despite_pings_and_the_progress_of_others() {
    run(None, Duration::from_secs(1), async |address, memory| {
        let mut client = Client::connect(address).await;
        let unread = [client.get(100).await, client.get(1 << 20).await];
        let busy = async {
            loop {
                client.pings.ping(Ping::opaque()).await.unwrap();
                read_byte(&mut client.get(1).await).await.unwrap();
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            _ = evenkeel_host::join::all(unread.map(until_reset)) => {}
            () = busy => {}
        }
        read_byte(&mut client.get(1).await).await.unwrap();
        until(|| memory.streams.used_bytes() == 0).await;
    });
}

#[test]
fn unread_http1_responses_yield_when_memory_is_short() {
    let pem = pem();
    for is_tls in [false, true] {
        run(is_tls.then(|| Https::new(&pem, PROTOCOLS).unwrap()), LONG, async |address, memory| {
            let requests = "POST / HTTP/1.1\r\ncontent-length: 0\r\nrespond: 60000\r\n\r\n".repeat(100);
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(4096).unwrap();
            let stream = socket.connect(address).await.unwrap();
            let mut stream: Box<dyn AsyncWrite + Unpin> = if is_tls {
                Box::new(connector(&pem).connect("localhost".try_into().unwrap(), stream).await.unwrap())
            } else {
                Box::new(stream)
            };
            stream.write_all(requests.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            until(|| memory.streams.used_bytes() > 0).await;
            let others = Vec::from_iter((0..8).map(|_| Account::new(NO_CONNECTION, memory.clone())));
            let _held = Vec::from_iter(others.iter().map(|other| other.try_charge(Purpose::Stream, 1)));
            until(|| {
                assert!(others[0].try_charge(Purpose::Stream, STREAMS_BYTES).is_none());
                memory.connections.used_bytes() == 0
            })
            .await;
        });
    }
}

#[test]
fn idle_connections_and_unfinished_heads_make_room_for_new_ones() {
    for sent in ["", "GET / HTTP/1.1\r\nhost: m"] {
        run(None, LONG, async |address, memory| {
            let mut idle = Vec::new();
            while !memory.connections.is_crowded() {
                let mut stream = TcpStream::connect(address).await.unwrap();
                stream.write_all(sent.as_bytes()).await.unwrap();
                idle.push(stream);
                sleep(Duration::from_millis(1)).await;
            }
            until(|| !memory.connections.is_crowded()).await;
            read_byte(&mut Client::connect(address).await.get(1).await).await.unwrap();
        });
    }
}
