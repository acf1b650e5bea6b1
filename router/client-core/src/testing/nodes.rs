//! The in-memory cluster's listeners and incoming requests.

use super::data::Data;
use super::failures::{Failure, Request};
use bytes::Bytes;
use evenkeel_caller::lock;
use evenkeel_model::NodeId;
use evenkeel_wire::message::{NodeAddress, OnBehalf, Traced};
use evenkeel_wire::write_batch::{self, WriteBatchResponse};
use evenkeel_wire::{Frame, FrameDecoder, FrameError, Kind, Message, decode, encode, encode_with, frame};
use quinn::{Connection, Endpoint, RecvStream, SendStream, ServerConfig};
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::{mpsc, watch};

/// Sees every request first, and may consume it.
type Interceptor = Box<dyn Fn(IncomingRequest) -> Option<IncomingRequest> + Send + Sync>;

/// What all nodes share.
pub(super) struct State {
    pub(super) data: Mutex<Data>,
    /// Counts the changes of the catalogue.
    pub(super) applied: watch::Sender<u64>,
    pub(super) interceptor: OnceLock<Interceptor>,
    /// Scheduled faults.
    pub(super) failures: Mutex<VecDeque<(Request, Failure)>>,
}

impl Default for State {
    fn default() -> Self {
        State {
            data: Mutex::default(),
            applied: watch::Sender::new(1),
            interceptor: OnceLock::new(),
            failures: Mutex::default(),
        }
    }
}

/// The response channel of a request.
#[derive(Clone)]
struct Lane {
    state: Arc<State>,
    node: NodeId,
    connection: Connection,
    number: u64,
    answers: mpsc::UnboundedSender<Bytes>,
    /// Whether its requests are the writes of one batch.
    is_batch: bool,
}

/// A request that has arrived at a node.
pub struct IncomingRequest {
    lane: Lane,
    frame: Frame,
}

impl State {
    /// Changes the catalogue and notifies watchers.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Data) -> T) -> T {
        let changed = change(&mut lock(&self.data));
        self.applied.send_modify(|applied| *applied += 1);
        changed
    }

    /// A node that listens on a port of its own.
    pub(super) fn start_node(self: &Arc<State>, id: NodeId, config: ServerConfig) -> Endpoint {
        let endpoint = Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into());
        let endpoint = endpoint.expect("this machine has a free UDP port");
        let port_base = endpoint.local_addr().expect("it is bound").port();
        let zone = "a".to_owned();
        let host = Ipv4Addr::LOCALHOST.to_string();
        lock(&self.data).join(NodeAddress { id, zone, host, port_base, shards: 1 });
        tokio::spawn(accept(self.clone(), id, endpoint.clone()));
        endpoint
    }
}

async fn accept(state: Arc<State>, node: NodeId, endpoint: Endpoint) {
    while let Some(incoming) = endpoint.accept().await {
        let state = state.clone();
        tokio::spawn(async move {
            let Ok(connection) = incoming.await else { return };
            while let Ok((send, receive)) = connection.accept_bi().await {
                let (answers, outgoing) = mpsc::unbounded_channel();
                tokio::spawn(write(send, outgoing));
                let state = state.clone();
                let connection = connection.clone();
                let number = receive.id().index();
                tokio::spawn(
                    Lane { state, node, connection, number, answers, is_batch: false }.read(receive),
                );
            }
        });
    }
}

async fn write(mut stream: SendStream, mut outgoing: mpsc::UnboundedReceiver<Bytes>) {
    while let Some(bytes) = outgoing.recv().await {
        if stream.write_chunk(bytes).await.is_err() {
            return;
        }
    }
}

impl Lane {
    async fn read(self, mut stream: RecvStream) {
        let mut decoder = FrameDecoder::default();
        while let Ok(Some(chunk)) = stream.read_chunk(usize::MAX, true).await {
            let mut opened = Vec::new();
            let cut = decoder.push(chunk.bytes, |bytes| opened.push(frame::open(bytes)));
            let frames: Result<Vec<Frame>, FrameError> = cut.and_then(|()| opened.into_iter().collect());
            match frames {
                Ok(frames) => {
                    for frame in frames {
                        self.take(frame);
                    }
                }
                Err(error) => return self.connection.close(1u32.into(), error.to_string().as_bytes()),
            }
        }
    }

    fn take(&self, frame: Frame) {
        let arrived = IncomingRequest { lane: self.clone(), frame };
        if arrived.kind() == Some(Kind::ReadRevocations) {
            return arrived.send(arrived.reply(&evenkeel_wire::message::Revocations::default()));
        }
        if arrived.request().is_some() {
            lock(&self.state.data).asked.entry(self.node).or_default().requests += 1;
        }
        let left = match self.state.interceptor.get() {
            Some(intercept) => intercept(arrived),
            None => Some(arrived),
        };
        if let Some(arrived) = left {
            let arrived = arrived.unwrapped();
            let failure = self.state.failure_of(&arrived);
            tokio::spawn(arrived.answer_or_fail(failure));
        }
    }
}

impl IncomingRequest {
    /// The message kind, if known.
    pub fn kind(&self) -> Option<Kind> {
        Kind::from_number(self.frame.header.kind)
    }

    /// The request as it came.
    pub fn frame(&self) -> &Frame {
        &self.frame
    }

    /// The same sender with another request.
    pub fn with_frame(self, frame: Frame) -> IncomingRequest {
        IncomingRequest { frame, ..self }
    }

    /// The request without its trace id or audit event, which the in-memory cluster does not record.
    fn unwrapped(self) -> IncomingRequest {
        let traced = decode::<Traced>(&self.frame).map(|traced| &traced.frame[..]);
        let inner = traced.or_else(|_| decode::<OnBehalf>(&self.frame).map(|request| &request.frame[..]));
        match inner.ok().and_then(|inner| frame::open_exact(self.frame.body.slice_ref(inner)).ok()) {
            Some(frame) => self.with_frame(frame),
            None => self,
        }
    }

    /// The receiving node.
    pub fn node(&self) -> NodeId {
        self.lane.node
    }

    /// The number of the lane on which it came.
    pub fn lane(&self) -> u64 {
        self.lane.number
    }

    /// Whether it is a write within a batch. An interceptor sees the batch, and then each of its writes.
    pub fn is_batched(&self) -> bool {
        self.lane.is_batch
    }

    /// Serves the writes of a batch as if each had come alone, and returns the response to all.
    pub(super) async fn write_batch(&self) -> Bytes {
        let (answers, mut received) = mpsc::unbounded_channel();
        let lane = Lane { answers, is_batch: true, ..self.lane.clone() };
        let mut count = 0;
        for write in write_batch::frames(&self.frame).map_while(Result::ok) {
            lane.take(write);
            count += 1;
        }
        let mut responses = Vec::new();
        while responses.len() < count {
            responses.extend(received.recv().await);
        }
        encode_with(&|buffer| {
            write_batch::encode::<WriteBatchResponse>(buffer, self.frame.header.request_id, 0, |buffer| {
                buffer.extend_from_slice(&responses.concat());
            });
        })
    }

    pub(super) fn state(&self) -> &State {
        &self.lane.state
    }

    /// Encodes a response to this request.
    pub fn reply<M: Message>(&self, message: &M) -> Bytes {
        encode(message, self.frame.header.request_id, 0)
    }

    /// Sends bytes to the client.
    pub fn send(&self, bytes: Bytes) {
        // The client may be gone.
        let _ = self.lane.answers.send(bytes);
    }

    /// Ends the connection on which the request came.
    pub fn close_connection(&self) {
        self.lane.connection.close(0u32.into(), b"closed by the test");
    }

    /// Executes the request and responds.
    pub async fn answer(self) {
        let request = self.unwrapped();
        if let Some(bytes) = request.carried_out().await {
            request.send(bytes);
        }
    }
}
