//! The connection handle: state shared between callers and the endpoint task.

use super::commands::{Command, CommandQueue};
use super::driver::{CLOSED, RUNTIME_ENDED};
use super::frames::{append_small, drain_into};
use crate::transport::pending::{InlineRequest, Pending};
use bytes::{Bytes, BytesMut};
use evenkeel_caller::{Counters, lock};
use evenkeel_trust::Fingerprint;
use evenkeel_wire::SendBuffer;
use quinn_proto::ConnectionHandle;
use std::collections::VecDeque;
use std::fmt::Display;
use std::mem;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Notify;

/// The close reason when the client drops a connection.
pub(crate) const UNNEEDED: &str = "the connection is no longer needed";

/// One of the two streams of a connection. Each carries the frames of many requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Small,
    /// For large requests and responses, so that they do not block small ones.
    Bulk,
}

impl Lane {
    pub(super) const ALL: [Lane; 2] = [Lane::Small, Lane::Bulk];
}

/// A shared handle to a connection, from the start of its handshake.
pub(crate) struct SharedConnection {
    address: SocketAddr,
    pub(crate) pending: Pending,
    outbox: Mutex<Outbox>,
    commands: Arc<CommandQueue>,
    pub(super) counters: Arc<Counters>,
    /// The connection's index in the task. It may be reused after the connection ends.
    pub(super) handle: OnceLock<ConnectionHandle>,
    /// The key of the peer's certificate.
    pub(crate) key: OnceLock<Fingerprint>,
    /// Bits that depend on the peer's random numbers, and so differ between connections even if ours repeat.
    pub(crate) nonce: OnceLock<u128>,
    /// Whether the handshake is complete.
    pub(super) is_established: AtomicBool,
    /// Datagrams received.
    pub(super) received: AtomicU64,
    /// For each lane, whether its stream has a backlog of frames.
    is_blocked: [AtomicBool; Lane::ALL.len()],
    unblocked: Notify,
}

/// The frames that the endpoint task has not taken yet.
#[derive(Default)]
struct Outbox {
    lanes: [SendBuffer; Lane::ALL.len()],
    /// Whether a [`Command::Flush`] is on its way.
    is_scheduled: bool,
}

impl SharedConnection {
    pub(super) fn new(
        address: SocketAddr,
        commands: Arc<CommandQueue>,
        counters: Arc<Counters>,
    ) -> SharedConnection {
        SharedConnection {
            address,
            pending: Pending::default(),
            outbox: Mutex::default(),
            commands,
            counters,
            handle: OnceLock::new(),
            key: OnceLock::new(),
            nonce: OnceLock::new(),
            is_established: AtomicBool::new(false),
            received: AtomicU64::new(0),
            is_blocked: Default::default(),
            unblocked: Notify::new(),
        }
    }

    /// Datagrams received.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Whether the lane's stream has a backlog of frames.
    pub(crate) fn is_blocked(&self, lane: Lane) -> bool {
        self.is_blocked[lane as usize].load(Ordering::Acquire)
    }

    /// Waits until the lane is writable or the connection is lost. This keeps the frames of abandoned requests from
    /// piling up for a node that does not read.
    pub(crate) async fn ready(&self, lane: Lane) {
        let must_wait = || self.is_blocked(lane) && !self.pending.is_lost();
        while must_wait() {
            let mut unblocked = pin!(self.unblocked.notified());
            unblocked.as_mut().enable();
            if must_wait() {
                unblocked.await;
            }
        }
    }

    /// Queues a frame. If it cannot be sent, the connection is lost or about to be.
    pub(crate) fn send(self: &Arc<SharedConnection>, lane: Lane, frame: Bytes) {
        self.queue(lane, |buffer| buffer.push(frame));
    }

    /// Like [`send`](Self::send), but encodes in place. A large frame is returned instead, for the bulk lane.
    pub(crate) fn append(
        self: &Arc<SharedConnection>,
        lane: Lane,
        encode: impl FnOnce(&mut BytesMut),
    ) -> Option<Bytes> {
        self.queue(lane, |buffer| append_small(buffer, encode))
    }

    fn queue<T>(self: &Arc<SharedConnection>, lane: Lane, write: impl FnOnce(&mut SendBuffer) -> T) -> T {
        let mut outbox = lock(&self.outbox);
        let written = write(&mut outbox.lanes[lane as usize]);
        if !mem::replace(&mut outbox.is_scheduled, true) {
            drop(outbox);
            self.commands.push(Command::Flush(self.clone()));
        }
        written
    }

    /// Moves each lane's queued frames to the end of its list.
    pub(super) fn take_frames(&self, lanes: [&mut VecDeque<Bytes>; Lane::ALL.len()]) {
        let mut outbox = lock(&self.outbox);
        outbox.is_scheduled = false;
        outbox.lanes.iter_mut().zip(lanes).for_each(|(buffer, chunks)| drain_into(buffer, chunks));
    }

    /// Sends an inline request. There is no backpressure, so callers must bound their number.
    pub(crate) fn run(self: &Arc<SharedConnection>, inline_request: Arc<dyn InlineRequest>) {
        if let Some(id) = self.pending.run(&inline_request) {
            self.commands.push(Command::Run(self.clone(), inline_request, id));
        }
    }

    /// Abandons the connection.
    pub(crate) fn fail(self: &Arc<SharedConnection>, reason: &(impl Display + ?Sized)) {
        if self.end(reason) {
            self.commands.push(Command::Close(self.clone()));
        }
    }

    /// Fails all pending and future requests. Returns whether this was the first call, whose reason is kept.
    pub(super) fn end(&self, reason: &(impl Display + ?Sized)) -> bool {
        let reason = reason.to_string();
        let is_first = self.pending.fail(&reason);
        if is_first && self.is_established.load(Ordering::Relaxed) {
            self.counters.connections_lost.add(1);
            if ![CLOSED, RUNTIME_ENDED, UNNEEDED].contains(&reason.as_str()) {
                tracing::info!(address = %self.address, reason, "connection lost");
            }
        }
        self.unblocked.notify_waiters();
        is_first
    }

    pub(super) fn set_blocked(&self, lane: Lane, is_blocked: bool) {
        let was_blocked = self.is_blocked[lane as usize].swap(is_blocked, Ordering::AcqRel);
        if was_blocked && !is_blocked {
            self.unblocked.notify_waiters();
        }
    }
}
