//! A connection as its users hold it: what they share with the endpoint's task.

use super::commands::{Order, Orders};
use crate::transport::pending::{Errand, Pending};
use bytes::Bytes;
use evenkeel_caller::Counters;
use quinn_proto::ConnectionHandle;
use std::fmt::Display;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// One of the two streams of a connection. Each carries the frames of many requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Small,
    /// For large requests and answers, so that small ones do not wait behind them.
    Bulk,
}

impl Lane {
    pub(super) const ALL: [Lane; 2] = [Lane::Small, Lane::Bulk];
}

/// A connection, from its handshake on.
pub(crate) struct Line {
    pub(crate) pending: Pending,
    orders: Arc<Orders>,
    pub(super) counters: Arc<Counters>,
    /// Where the task keeps the connection. When that has ended, the place may be another one's.
    pub(super) handle: OnceLock<ConnectionHandle>,
    /// Whether the handshake is through.
    pub(super) is_made: AtomicBool,
    /// How many datagrams have come.
    pub(super) heard: AtomicU64,
    /// For each lane, whether frames are left that its stream has not taken.
    is_blocked: [AtomicBool; Lane::ALL.len()],
    unblocked: Notify,
}

impl Line {
    pub(super) fn new(orders: Arc<Orders>, counters: Arc<Counters>) -> Line {
        Line {
            pending: Pending::default(),
            orders,
            counters,
            handle: OnceLock::new(),
            is_made: AtomicBool::new(false),
            heard: AtomicU64::new(0),
            is_blocked: Default::default(),
            unblocked: Notify::new(),
        }
    }

    /// How many datagrams have come.
    pub(crate) fn heard(&self) -> u64 {
        self.heard.load(Ordering::Relaxed)
    }

    /// Waits until a lane takes more, or the connection is gone. If senders do so first, frames do not pile up for a node
    /// that reads none, however many requests are given up.
    pub(crate) async fn ready(&self, lane: Lane) {
        let must_wait = || self.is_blocked[lane as usize].load(Ordering::Acquire) && !self.pending.is_lost();
        while must_wait() {
            let mut unblocked = pin!(self.unblocked.notified());
            unblocked.as_mut().enable();
            if must_wait() {
                unblocked.await;
            }
        }
    }

    /// Queues a frame. If it cannot leave, the line is lost or about to be.
    pub(crate) fn send(self: &Arc<Line>, lane: Lane, frame: Bytes) {
        self.orders.give(Order::Send(self.clone(), lane, frame));
    }

    /// Runs an errand. It does not wait for its lane, so whoever has errands limits their number.
    pub(crate) fn run(self: &Arc<Line>, errand: Arc<dyn Errand>) {
        if let Some(id) = self.pending.run(&errand) {
            self.orders.give(Order::Run(self.clone(), errand, id));
        }
    }

    /// Gives the connection up.
    pub(crate) fn lose(self: &Arc<Line>, reason: &(impl Display + ?Sized)) {
        if self.end(reason) {
            self.orders.give(Order::Close(self.clone()));
        }
    }

    /// Fails all that wait, and all to come. Returns whether this was the first time; only its reason counts.
    pub(super) fn end(&self, reason: &(impl Display + ?Sized)) -> bool {
        let is_first = self.pending.lose(&reason.to_string());
        if is_first && self.is_made.load(Ordering::Relaxed) {
            self.counters.connections_lost.add(1);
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
