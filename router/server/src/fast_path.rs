//! The HTTP/1.1 fast path, which bypasses the HTTP library.
//!
//! Nearly every request is a small POST to `/` with a content length, fully received when the worker reads it. The
//! general-purpose library adds overhead to each: the body goes through a channel, which costs another task poll, and
//! it creates timers that never fire.
//!
//! So every HTTP/1 connection starts here. The first other request, and all after it, go to the library with their
//! bytes unchanged. The fast path uses the library's own parser and accepts nothing unusual, so ambiguous requests are
//! interpreted in one place only.

use crate::account::{Account, Charge, Purpose};
use crate::body::SMALL_BODY_BYTES_MAX;
use crate::connection::{Content, Handler, closing};
use crate::head::Head;
use crate::memory::MemoryPermit;
use crate::response::Response;
use crate::scratch::{RETAINED_BYTES_MAX, Scratch};
use crate::stream::Peer;
use bytes::{Bytes, BytesMut};
use evenkeel_http_parser::{HEADERS_MAX, NotPlain, first_head};
use hyper::{Method, Uri, Version};
use std::future::{Future, pending};
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

const READ_BYTES: usize = 8 * 1024;
/// How long to wait for the rest of a request before handing it to the library.
const REST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a response waits for those of later pipelined requests, to share their write.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(2);

#[derive(Debug, PartialEq, Eq)]
pub enum FastPathExit {
    Ended,
    Idle,
    /// Another kind of request has begun with these bytes.
    Other(Bytes),
}

/// Serves fast-path requests until another kind arrives. Closes the connection after `idle_timeout` without a request.
/// A response with a `Connection` header is the last.
///
/// # Errors
/// The connection broke, or the peer does not read its responses.
pub async fn serve<A: Handler>(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    peer: &Peer,
    handler: &A,
    idle_timeout: Duration,
    stop: &watch::Receiver<bool>,
) -> io::Result<FastPathExit> {
    peer.has_sent.set(false);
    let mut stopping = pin!(async {
        closing(stop).await;
        if peer.has_sent.get() {
            // Part of a TLS record has arrived. The response to it closes the connection.
            pending().await
        }
    });
    let mut timer = pin!(sleep(idle_timeout));
    let mut connection = Connection {
        output: Output {
            stream,
            batch: Vec::new(),
            batch_timer: Box::pin(sleep(BATCH_DELAY_MAX)),
            may_have_blocked: false,
        },
        input: BytesMut::new(),
        needed_bytes: 1,
        memory: None,
        buffers: peer.account.charge(Purpose::Connection),
        scratch: Scratch::default(),
        uri: Uri::default(),
        idle_since: Instant::now(),
        partial_since: None,
    };
    let exit = loop {
        let until = if connection.input.is_empty() {
            connection.idle_since + idle_timeout
        } else {
            *connection.partial_since.get_or_insert_with(Instant::now) + REST_TIMEOUT.min(idle_timeout)
        };
        if let Some(exit) = connection.read(wait_until(timer.as_mut(), until), stopping.as_mut()).await? {
            break exit;
        }
        if connection.input.len() >= connection.needed_bytes
            && let Some(exit) = connection.handle_all(peer, handler).await?
        {
            break exit;
        }
    };
    if !matches!(exit, FastPathExit::Other(_)) {
        connection.output.stream.shutdown().await?;
    }
    Ok(exit)
}

struct Connection<'a, S> {
    output: Output<'a, S>,
    input: BytesMut,
    /// The input holds no complete request while it is shorter than this.
    needed_bytes: usize,
    /// The memory of a large request, from its head until its response is ready.
    memory: Option<MemoryPermit>,
    /// The most that the reused buffers have held, beyond one read.
    buffers: Charge,
    scratch: Scratch,
    uri: Uri,
    idle_since: Instant,
    /// When the incomplete request in the input began.
    partial_since: Option<Instant>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<'_, S> {
    /// Waits for more bytes, at most until `deadline`. The library deals with requests that stay incomplete.
    async fn read(
        &mut self,
        deadline: impl Future<Output = ()>,
        stopping: Pin<&mut impl Future<Output = ()>>,
    ) -> io::Result<Option<FastPathExit>> {
        let is_idle = self.input.is_empty();
        // A read that leaves space shows tokio that the socket is drained, which saves a read that would block.
        self.input.reserve(READ_BYTES);
        let exit = tokio::select! {
            biased;
            read = self.output.stream.read_buf(&mut self.input) => match read {
                Ok(1..) => return Ok(None),
                // TLS reports a close without `close_notify` as an error.
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
                Ok(0) | Err(_) => FastPathExit::Ended,
            },
            () = stopping, if is_idle => FastPathExit::Ended,
            () = deadline => FastPathExit::Idle,
        };
        Ok(Some(if is_idle { exit } else { FastPathExit::Other(self.input.split().freeze()) }))
    }

    /// Answers the complete requests in the input, one after another.
    async fn handle_all(&mut self, peer: &Peer, handler: &impl Handler) -> io::Result<Option<FastPathExit>> {
        let read = self.input.split().freeze();
        let mut rest = &read[..];
        self.needed_bytes = 1;
        let mut exit = None;
        while !rest.is_empty() && exit.is_none() {
            let mut slots = [MaybeUninit::uninit(); HEADERS_MAX];
            let plain = match first_head(rest, &mut slots) {
                Ok(Some(plain)) if plain.body.end <= rest.len() => plain,
                Ok(partial) => {
                    self.needed_bytes = partial.map_or(1, |plain| plain.body.end);
                    break;
                }
                Err(NotPlain) => {
                    exit = Some(FastPathExit::Other(read.slice_ref(rest)));
                    break;
                }
            };
            let head = Head {
                method: &Method::POST,
                uri: &self.uri,
                version: Version::HTTP_11,
                headers: plain.headers,
            };
            let body = Content::Complete(read.slice_ref(&rest[plain.body.clone()]));
            rest = &rest[plain.body.end..];
            let active = peer.account.begin_request();
            let response =
                self.output.wait_for(pin!(handler.answer(&head, body, peer, &mut self.scratch))).await?;
            self.memory = None;
            self.output.send(self.scratch.send.finish(&response), !rest.is_empty()).await?;
            self.scratch.reset();
            peer.has_sent.set(false);
            self.idle_since = response.ready_at.map_or_else(Instant::now, Instant::from_std);
            active.end_at(self.idle_since);
            self.partial_since = None;
            exit = response.closes.then_some(FastPathExit::Ended);
        }
        self.output.send_batch().await?;
        if std::mem::take(&mut self.output.may_have_blocked) {
            self.idle_since = Instant::now();
        }
        if read.len() > RETAINED_BYTES_MAX {
            self.input = BytesMut::new();
        }
        self.charge_buffers(read.len(), &peer.account);
        if !self.try_reserve(&peer.account) {
            exit = Some(FastPathExit::Other(read.slice_ref(rest)));
        }
        self.input.extend_from_slice(rest);
        Ok(exit)
    }

    /// Charges the buffers that stay for the next request, or frees them if memory for connections is short.
    fn charge_buffers(&mut self, read_bytes: usize, account: &Account) {
        let bytes =
            read_bytes.min(RETAINED_BYTES_MAX) + self.scratch.capacity_bytes() + self.output.batch.capacity();
        if bytes <= self.buffers.bytes() {
            return;
        }
        if account.memory.connections.is_crowded() || !self.buffers.try_resize(bytes) {
            self.input = BytesMut::new();
            self.scratch = Scratch::default();
            self.output.batch = Vec::new();
            self.buffers.resize(0);
        }
    }

    /// Charges all of an incomplete request at once. If it is slow or must wait for memory, the library takes over, and
    /// it is charged as it arrives.
    fn try_reserve(&mut self, account: &Account) -> bool {
        if self.needed_bytes <= SMALL_BODY_BYTES_MAX {
            return true;
        }
        let permit = account.memory.bodies.permit_for(account.id, self.needed_bytes);
        self.memory.insert(permit).try_grow_to(self.needed_bytes)
    }
}

struct Output<'a, S> {
    stream: &'a mut S,
    /// Unsent responses to pipelined requests.
    batch: Vec<u8>,
    /// Fires when the batch has waited long enough.
    batch_timer: Pin<Box<Sleep>>,
    /// Whether a write was large enough to have waited for the peer, which is not idle time.
    may_have_blocked: bool,
}

impl<S: AsyncWrite + Unpin> Output<'_, S> {
    /// Runs a request to completion. If it is slow, earlier responses are sent meanwhile.
    async fn wait_for(
        &mut self,
        mut request: Pin<&mut impl Future<Output = Response>>,
    ) -> io::Result<Response> {
        if self.batch.is_empty() {
            return Ok(request.await);
        }
        tokio::select! {
            biased;
            response = &mut request => return Ok(response),
            () = &mut self.batch_timer => {}
        }
        let (response, sent) = tokio::join!(request, self.send_batch());
        sent.map(|()| response)
    }

    /// Sends a response, or adds it to the batch if it is one of several.
    async fn send(&mut self, (first, rest): (&[u8], &[u8]), more_follow: bool) -> io::Result<()> {
        let is_large = !rest.is_empty() || self.batch.len() + first.len() > RETAINED_BYTES_MAX;
        if is_large || self.batch.is_empty() && !more_follow {
            self.may_have_blocked |= is_large;
            self.send_batch().await?;
            self.stream.write_all(first).await?;
            self.stream.write_all(rest).await?;
            return self.stream.flush().await;
        }
        if self.batch.is_empty() {
            self.batch_timer.as_mut().reset(Instant::now() + BATCH_DELAY_MAX);
        }
        self.batch.extend_from_slice(first);
        Ok(())
    }

    async fn send_batch(&mut self) -> io::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.stream.write_all(&self.batch).await?;
        self.batch.clear();
        self.may_have_blocked = true;
        self.stream.flush().await
    }
}

/// Resolves at `time`. A timer set for earlier is left to fire, to avoid resetting it on every request.
async fn wait_until(mut timer: Pin<&mut Sleep>, time: Instant) {
    if timer.deadline() > time {
        timer.as_mut().reset(time);
    }
    timer.as_mut().await;
    if timer.deadline() < time {
        timer.as_mut().reset(time);
        timer.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counts::Counts;
    use crate::memory::{MemoryBudget, MemoryPool};
    use crate::stream::TimeoutStream;
    use evenkeel_authentication::RequestHead;
    use evenkeel_http_parser::{BODY_BYTES_MAX, HEAD_BYTES_MAX};
    use std::task::{Context, Poll};
    use tokio::net::{TcpListener, TcpStream};

    fn timed(socket: TcpStream, max_wait: Duration) -> TimeoutStream {
        TimeoutStream::new(socket, Account::new(1, MemoryBudget::new(0, 0)), max_wait)
    }

    fn post(headers: &str, body: &str) -> String {
        format!("POST / HTTP/1.1\r\n{headers}\r\n{body}")
    }

    /// The number of headers, and where the body is.
    fn found(text: &str) -> Result<Option<(usize, std::ops::Range<usize>)>, NotPlain> {
        let mut slots = [MaybeUninit::uninit(); HEADERS_MAX];
        Ok(first_head(text.as_bytes(), &mut slots)?.map(|head| (head.headers.len(), head.body)))
    }

    #[test]
    fn a_plain_request_is_read_to_its_end() {
        let head = post("Host: me\r\nContent-Length: 2\r\nConnection: Keep-Alive\r\n", "");
        for behind in ["", "{}", "{}POST / HTTP"] {
            assert_eq!(found(&format!("{head}{behind}")), Ok(Some((3, head.len()..head.len() + 2))));
        }
        for end in 0..head.len() {
            assert_eq!(found(&head[..end]), Ok(None), "{:?}", &head[..end]);
        }
    }

    #[test]
    fn unusual_requests_fall_back_to_hyper() {
        let length = "content-length: 2\r\n";
        let with_length = |header: &str| post(&format!("{length}{header}\r\n"), "{}");
        let others = [
            "GET / HTTP/1.1\r\n\r\n".to_owned(),
            format!("POST / HTTP/1.0\r\n{length}\r\n{{}}"),
            format!("POST /x HTTP/1.1\r\n{length}\r\n{{}}"),
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_owned(),
            "\u{16}\u{3}\u{1}".to_owned(),
            post("", ""),
            post("content-length: +2\r\n", "{}"),
            post("content-length: \r\n", "{}"),
            post(&format!("content-length: {}\r\n", BODY_BYTES_MAX + 1), ""),
            with_length(&format!("a: {}", "b".repeat(HEAD_BYTES_MAX))),
            post("content-length: 99999999999999999999\r\n", ""),
            with_length("content-length: 2"),
            with_length("Transfer-Encoding: chunked"),
            with_length("expect: 100-continue"),
            with_length("upgrade: h2c"),
            with_length("connection: close"),
            post(&format!("{length}{}", "a: b\r\n".repeat(HEADERS_MAX)), "{}"),
        ];
        for text in others {
            assert!(matches!(found(&text), Err(NotPlain)), "{text:?}");
        }
    }

    /// Echoes bodies as the header `mode` says, and records each write.
    #[derive(Default)]
    struct Echo(watch::Sender<Vec<String>>, Counts);

    impl Handler for Echo {
        async fn answer(
            &self,
            head: &Head<'_>,
            content: Content,
            _: &Peer,
            scratch: &mut Scratch,
        ) -> Response {
            let Content::Complete(mut body) = content else { unreachable!() };
            match head.text("mode") {
                Some("slow") => drop(self.0.subscribe().wait_for(|writes| !writes.is_empty()).await),
                Some("buffered") => {
                    scratch.send.write_body(0, |out| io::Write::write_all(out, &body.split_off(0))).unwrap()
                }
                _ => {}
            }
            Response { body, ..Response::default() }
        }

        fn counts(&self) -> &Counts {
            &self.1
        }
    }

    impl AsyncWrite for &Echo {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.0.send_modify(|writes| writes.push(String::from_utf8_lossy(bytes).into()));
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.poll_flush(context)
        }
    }

    /// Pipelines requests with these modes and bodies, with a read ending at `split`. Checks the responses, and returns
    /// the number of writes.
    async fn writes(requests: &[(&str, &str)], split: usize) -> usize {
        let mut input = String::new();
        let mut expected = String::new();
        for (mode, body) in requests {
            input += &post(&format!("Mode: {mode}\r\ncontent-length: {}\r\n", body.len()), body);
            expected += &format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let max_wait = Duration::from_secs(60);
        let socket = timed(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), max_wait);
        let echo = Echo::default();
        let (_stop, stopped) = watch::channel(false);
        let (first, second) = input.as_bytes().split_at(split);
        let mut stream = tokio::io::join(first.chain(second), &echo);
        let exit =
            tokio::time::timeout(max_wait, serve(&mut stream, socket.peer(), &echo, max_wait, &stopped))
                .await;
        assert_eq!(exit.unwrap().unwrap(), FastPathExit::Ended);
        assert_eq!(echo.0.borrow().concat(), expected);
        echo.0.borrow().len()
    }

    #[tokio::test]
    async fn pipelined_responses_share_a_write_unless_one_is_slow() {
        assert_eq!(writes(&[("buffered", "one"), ("", ""), ("", "three"), ("buffered", "4")], 0).await, 1);
        assert_eq!(writes(&[("", "one"), ("", "two"), ("slow", "three"), ("", "four")], 0).await, 2);
    }

    #[tokio::test]
    async fn requests_of_any_size_may_arrive_in_parts() {
        let large = "x".repeat(3 * RETAINED_BYTES_MAX);
        for split in 0..130 {
            writes(&[("buffered", "one"), ("", &large), ("buffered", &large), ("", "four")], split).await;
        }
    }

    /// Responds with the memory that is in use.
    struct Budgeted(MemoryPool, Counts);

    impl Handler for Budgeted {
        async fn answer(&self, _: &Head<'_>, _: Content, _: &Peer, _: &mut Scratch) -> Response {
            Response { body: self.0.used_bytes().to_string().into(), ..Response::default() }
        }

        fn counts(&self) -> &Counts {
            &self.1
        }
    }

    #[tokio::test]
    async fn a_large_request_is_charged_or_left_to_hyper() {
        let request = post("content-length: 100000\r\n", &"x".repeat(100_000));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let max_wait = Duration::from_secs(60);
        let (_stop, stopped) = watch::channel(false);
        for capacity_bytes in [request.len(), request.len() - 1] {
            let handler = Budgeted(MemoryPool::new(capacity_bytes), Counts::default());
            let memory = MemoryBudget { bodies: handler.0.clone(), ..MemoryBudget::new(0, 0) };
            let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let socket = TimeoutStream::new(socket, Account::new(1, memory), max_wait);
            let _oldest = handler.0.permit(0);
            let mut output = Vec::new();
            let mut stream = tokio::io::join(request.as_bytes(), &mut output);
            let exit = serve(&mut stream, socket.peer(), &handler, max_wait, &stopped).await.unwrap();
            if capacity_bytes == request.len() {
                assert!(output.ends_with(format!("\r\n{capacity_bytes}").as_bytes()));
            } else {
                assert!(matches!(exit, FastPathExit::Other(read) if read.len() <= SMALL_BODY_BYTES_MAX));
            }
            assert_eq!(handler.0.used_bytes(), 0);
        }
    }

    /// Stops the router while it answers.
    struct Stopping(watch::Sender<bool>, Counts);

    impl Handler for Stopping {
        async fn answer(&self, _: &Head<'_>, _: Content, _: &Peer, _: &mut Scratch) -> Response {
            self.0.send_replace(true);
            Response { closes: true, body: "{}".into(), ..Response::default() }
        }

        fn counts(&self) -> &Counts {
            &self.1
        }
    }

    #[tokio::test]
    async fn response_in_flight_at_shutdown_closes_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        peer.write_all(post("content-length: 0\r\n", "").as_bytes()).await.unwrap();
        let (stop, stopped) = watch::channel(false);
        let max_wait = Duration::from_secs(10);
        let mut stream = timed(listener.accept().await.unwrap().0, max_wait);
        let socket = stream.peer().clone();
        let left = serve(&mut stream, &socket, &Stopping(stop, Counts::default()), max_wait, &stopped).await;
        assert_eq!(left.unwrap(), FastPathExit::Ended);
        drop(stream);
        let mut answer = String::new();
        peer.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}");
    }
}
