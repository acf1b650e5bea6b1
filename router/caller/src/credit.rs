//! Credit in bytes. A request takes some before it is sent, and its response returns it.
//!
//! Excess load therefore waits at the sender, where it costs the cluster nothing and delays no other table. A burst or a
//! failover only makes requests wait. They are rejected once the queue has stood for a while although requests complete.

#[cfg(test)]
mod tests;
mod window;

use crate::lock;
use evenkeel_model::Shortage;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Mutex;
use std::task::{Poll, Waker};
use window::Window;

/// A queue that has stood for this long means overload.
const BACKLOG_US: u64 = 500_000;
/// A pause between completions counts for at most this much of that, or this much per MiB of a larger request.
const PAUSE_US_MAX: u64 = 50_000;
/// For this long, a shortage that the destination has reported explains the waits for its credit.
const SHORTAGE_US: u64 = 3_000_000;

/// The credit of one destination, and the requests that wait for it. Times are monotonic microseconds.
#[derive(Debug)]
pub struct Credit(Mutex<State>);

#[derive(Debug)]
struct State {
    window: Window,
    used_bytes: u64,
    in_flight: u32,
    /// By ticket.
    waiting: BTreeMap<u64, Waiter>,
    /// Requests that have left the queue and do not know it yet, each with the time of its grant, if any.
    decided: BTreeMap<u64, Option<u64>>,
    next_ticket: u64,
    newest_first_until_us: u64,
    keeps_to_window_until_us: u64,
    /// How many requests have left the queue ahead of older ones.
    overtaking_count: u64,
    backlog_us: u64,
    completed_us: u64,
    /// The latest time that a caller has passed.
    now_us: u64,
    /// The last shortage that the destination has reported, and when.
    shortage: Option<(Shortage, u64)>,
}

#[derive(Debug)]
struct Waiter {
    bytes: u64,
    arrived_us: u64,
    /// Under overload it is not sent after this time, because it might not complete.
    stale_us: u64,
    /// The length of the queue when it arrived, including itself.
    position: u64,
    /// The queue's `overtaking_count` when it arrived.
    overtaking_count: u64,
    waker: Option<Waker>,
}

/// Credit, or a place in the queue for it. Dropping it returns either.
pub struct CreditPermit<'a> {
    credit: &'a Credit,
    bytes: u64,
    stage: Stage,
    completed_us: Option<u64>,
    is_long_path: bool,
}

#[derive(Clone, Copy)]
enum Stage {
    Waiting { ticket: u64 },
    Granted { at_us: u64 },
    Rejected,
}

impl Credit {
    /// Credit that never falls below this many bytes, or two requests.
    pub fn new(bytes_min: u64) -> Credit {
        Credit(Mutex::new(State {
            window: Window::new(bytes_min),
            used_bytes: 0,
            in_flight: 0,
            waiting: BTreeMap::new(),
            decided: BTreeMap::new(),
            next_ticket: 0,
            newest_first_until_us: 0,
            keeps_to_window_until_us: 0,
            overtaking_count: 0,
            backlog_us: 0,
            completed_us: 0,
            now_us: 0,
            shortage: None,
        }))
    }

    /// Takes credit, or joins the queue.
    #[inline]
    pub fn request(&self, bytes: u64, now_us: u64, deadline_us: u64) -> CreditPermit<'_> {
        let mut state = lock(&self.0);
        state.now_us = state.now_us.max(now_us);
        let stage = if state.waiting.is_empty() && state.has_capacity() {
            state.take(bytes);
            Stage::Granted { at_us: now_us }
        } else {
            let ticket = state.next_ticket;
            let position = state.waiting.len() as u64 + 1;
            let stale_us = now_us.midpoint(deadline_us);
            let overtaking_count = state.overtaking_count;
            let waiter =
                Waiter { bytes, arrived_us: now_us, stale_us, position, overtaking_count, waker: None };
            state.waiting.insert(ticket, waiter);
            state.next_ticket += 1;
            Stage::Waiting { ticket }
        };
        CreditPermit { credit: self, bytes, stage, completed_us: None, is_long_path: false }
    }

    /// Reverses the order of the queue until this time.
    pub fn serve_newest_first(&self, until_us: u64) {
        lock(&self.0).newest_first_until_us = until_us;
    }

    /// Until this time, a request that fills the window runs alone.
    pub fn keep_to_window(&self, until_us: u64) {
        lock(&self.0).keeps_to_window_until_us = until_us;
    }

    /// Records what a request has waited for at the destination.
    pub(crate) fn record_shortage(&self, shortage: Shortage, now_us: u64) {
        lock(&self.0).shortage = Some((shortage, now_us));
    }

    /// Why a request got no credit. Names a recent shortage of the destination, as its own rejections do.
    pub(crate) fn explain(&self, reason: &str, now_us: u64) -> String {
        match lock(&self.0).shortage {
            Some((shortage, at_us)) if now_us < at_us + SHORTAGE_US => {
                format!("shortage {shortage}: {reason}")
            }
            _ => reason.to_owned(),
        }
    }

    pub fn waiting_count(&self) -> usize {
        lock(&self.0).waiting.len()
    }

    /// How long a new request would wait if all were served in order, by the progress since the oldest one arrived.
    pub fn expected_wait_us(&self, now_us: u64) -> u64 {
        lock(&self.0).expected_wait_us(now_us)
    }

    /// The same, but 0 unless there is overload.
    pub fn overload_wait_us(&self, now_us: u64) -> u64 {
        let state = lock(&self.0);
        if state.backlog_us >= BACKLOG_US { state.expected_wait_us(now_us) } else { 0 }
    }
}

impl State {
    fn expected_wait_us(&self, now_us: u64) -> u64 {
        self.waiting.values().next().map_or(0, |oldest| {
            let turns = oldest.position + self.overtaking_count - oldest.overtaking_count;
            now_us.saturating_sub(oldest.arrived_us) * self.waiting.len() as u64 / turns
        })
    }

    fn pop_next(&mut self) -> Option<(u64, Waiter)> {
        if self.now_us >= self.newest_first_until_us {
            return self.waiting.pop_first();
        }
        self.overtaking_count += 1;
        self.waiting.pop_last()
    }

    fn has_capacity(&self) -> bool {
        self.used_bytes < self.window.bytes
            || self.in_flight < 2 && self.now_us >= self.keeps_to_window_until_us
    }

    fn take(&mut self, bytes: u64) {
        self.used_bytes += bytes;
        self.in_flight += 1;
    }

    fn complete(&mut self, bytes: u64, granted_us: u64, now_us: u64) {
        self.window.record(now_us.saturating_sub(granted_us), self.used_bytes, now_us);
        let pause_us_max = PAUSE_US_MAX * (bytes >> 20).max(1);
        self.backlog_us += now_us.saturating_sub(self.completed_us).min(pause_us_max);
        self.completed_us = now_us;
        self.now_us = self.now_us.max(now_us);
    }

    fn release(&mut self, bytes: u64) {
        self.used_bytes -= bytes;
        self.in_flight -= 1;
        while self.has_capacity()
            && let Some((ticket, waiter)) = self.pop_next()
        {
            let is_granted = self.backlog_us < BACKLOG_US || self.now_us < waiter.stale_us;
            if is_granted {
                self.take(waiter.bytes);
            }
            self.decided.insert(ticket, is_granted.then_some(self.now_us));
            if let Some(waker) = waiter.waker {
                waker.wake();
            }
        }
        if self.waiting.is_empty() {
            self.backlog_us = 0;
        }
    }

    fn take_decision(&mut self, ticket: u64) -> Option<Stage> {
        Some(self.decided.remove(&ticket)?.map_or(Stage::Rejected, |at_us| Stage::Granted { at_us }))
    }
}

impl CreditPermit<'_> {
    /// Whether the request may be sent.
    #[inline]
    pub fn is_granted(&self) -> bool {
        matches!(self.stage, Stage::Granted { .. })
    }

    /// Waits for the request's turn. Returns false if it is rejected.
    pub fn granted(&mut self) -> impl Future<Output = bool> {
        poll_fn(|context| {
            if let Stage::Waiting { ticket } = self.stage {
                let mut state = lock(&self.credit.0);
                let Some(stage) = state.take_decision(ticket) else {
                    state.waiting.get_mut(&ticket).expect("it is undecided").waker =
                        Some(context.waker().clone());
                    return Poll::Pending;
                };
                self.stage = stage;
            }
            Poll::Ready(self.is_granted())
        })
    }

    /// Returns the credit of a request that was served.
    #[inline]
    pub fn complete(self, now_us: u64) {
        self.complete_on_path(now_us, false);
    }

    /// The same for a request that may have crossed regions.
    #[inline]
    pub fn complete_on_path(mut self, now_us: u64, is_long: bool) {
        self.completed_us = Some(now_us);
        self.is_long_path = is_long;
    }
}

impl Drop for CreditPermit<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.credit.0);
        if let Stage::Waiting { ticket } = self.stage {
            state.waiting.remove(&ticket);
            self.stage = state.take_decision(ticket).unwrap_or(Stage::Rejected);
        }
        if let Stage::Granted { at_us } = self.stage {
            if let Some(now_us) = self.completed_us {
                state.window.is_long_path = self.is_long_path;
                state.complete(self.bytes, at_us, now_us);
            }
            state.release(self.bytes);
        }
    }
}
