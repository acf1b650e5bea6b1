//! Gives each table a bounded share of a worker's time, whatever the operation.
//!
//! A request that is [expected to be costly](crate::cost) waits for [`Credit`] before it is parsed. Cheap requests never
//! wait here, and find only a few costly ones ahead of them. Tables are hashed to queues, as in stochastic fair queueing
//! (McKenney, 1990).
//!
//! A queue may be long, so that a fixed number of clients is slowed and not rejected. But a request that outlasts its
//! client's timeout is wasted. Clients do not send their timeouts, so a queue learns them from those that disconnect.
//! A proxy may hide those. So a queue that [keeps growing](growth) serves its newest request first, and one that overflows
//! stays short for a while. Neither helps if requests queue at the nodes instead, so slow ones [keep their credit](hold).

mod growth;
mod hold;
#[cfg(test)]
mod slow_node_tests;
#[cfg(test)]
mod tests;
mod wait_limit;

use crate::cost::{Cost, Costs, class_of, parsed_bytes};
use crate::offload::sized;
use crate::ticket;
use bytes::Bytes;
use evenkeel_client_core::{Credit, CreditPermit, in_router_queue};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use growth::{Growth, Trend};
use hold::Hold;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
pub use wait_limit::WaitLimit;

const QUEUES: u64 = 256;
/// A queue's least credit: about two batches of small items.
const CREDIT_BYTES_MIN: u64 = 256 * 1024;
/// The longest wait for credit. Under overload it is half of this.
pub const TIMEOUT: Duration = Duration::from_secs(8);
/// Under overload, a request is rejected at once if it would wait longer than this.
const WAIT_US_MAX: u64 = 3_500_000;
/// Clients that give up lower that limit, but not below this.
const WAIT_US_MIN: u64 = 50_000;
/// The same two limits for a body that waits for memory.
const BODY_WAIT_US_MAX: u64 = 8_000_000;
const BODY_WAIT_US_MIN: u64 = 500_000;
/// A queue stays overloaded for this long after a rejection or a timeout, even if it runs empty meanwhile.
const OVERLOAD_US_MIN: u64 = 1_000_000;
/// More waiting requests than this are not taken for a fixed number of clients, and get a shorter limit.
const PACED_REQUESTS_MAX: usize = 512;
const UNPACED_WAIT_US_MAX: u64 = 200_000;
/// A queue that has overflowed keeps that limit for this long. Then it tests again whether its clients can be slowed.
const UNPACED_US: u64 = 5_000_000;
/// After a rejection or a timeout, a queue spares the nodes for this long, which covers several of those tests.
const SPARE_NODES_US: u64 = 15_000_000;

const _: () = assert!(WAIT_US_MAX < TIMEOUT.as_micros() as u64 / 2, "a request that joins gets its turn");

pub struct Admission {
    queues: Vec<Queue>,
    /// A body's table is unknown until it has been read, so all tables share this.
    pub body_wait_limit: WaitLimit,
    costs: Costs,
    /// Notified when requests of some class have become cheap, so that they stop waiting.
    became_cheap: Notify,
    started: Instant,
}

/// Until when each queue [spares the nodes](Queue::spares_nodes). A router's workers share this, because a single one that
/// does not would keep the nodes' backlog long for all.
#[derive(Clone)]
pub struct Overloads {
    started: Instant,
    until_us: Vec<Arc<AtomicU64>>,
}

struct Queue {
    credit: Credit,
    wait_limit: WaitLimit,
    overloaded_until_us: Cell<u64>,
    unpaced_until_us: Cell<u64>,
    spares_nodes_until_us: Arc<AtomicU64>,
    /// The running requests that have returned their credit.
    overdue: Cell<usize>,
    growth: Cell<Growth>,
    hold: Hold,
}

/// A costly request that has not joined its queue yet.
pub struct CostlyRequest<'a> {
    queue: &'a Queue,
    cost: Cost,
    /// How long its body has waited for memory. That time counts towards its client's timeout too.
    waited_us: u64,
}

/// Tells a queue how long a request has run.
struct Admitted<'a> {
    admission: &'a Admission,
    queue: &'a Queue,
    began: Instant,
    /// Whether it has returned its credit early.
    is_overdue: bool,
    end: End,
}

enum End {
    Succeeded,
    Failed,
    Cancelled,
}

/// Tells a queue if the client of a request that has waited in it is gone when the request ends.
struct TimeoutWatch<'a, F: Fn() -> bool> {
    admission: &'a Admission,
    queue: &'a Queue,
    arrived_us: u64,
    body_waited_us: u64,
    granted_us: Cell<Option<u64>>,
    has_closed: F,
    /// HTTP/2 cancels a request by dropping it.
    is_cancelled: Cell<bool>,
}

impl Admission {
    /// The admission of a router's only worker.
    #[cfg(test)]
    pub fn new() -> Admission {
        Admission::sharing(&Overloads::new())
    }

    pub fn sharing(overloads: &Overloads) -> Admission {
        let queue = |until_us: &Arc<AtomicU64>| Queue {
            credit: Credit::new(CREDIT_BYTES_MIN),
            wait_limit: WaitLimit::new(WAIT_US_MIN..=WAIT_US_MAX),
            overloaded_until_us: Cell::new(0),
            unpaced_until_us: Cell::new(0),
            spares_nodes_until_us: until_us.clone(),
            overdue: Cell::new(0),
            growth: Cell::default(),
            hold: Hold::default(),
        };
        Admission {
            queues: overloads.until_us.iter().map(queue).collect(),
            body_wait_limit: WaitLimit::new(BODY_WAIT_US_MIN..=BODY_WAIT_US_MAX),
            costs: Costs::new(),
            became_cheap: Notify::new(),
            started: overloads.started,
        }
    }

    pub fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// Finds the queue of a request, unless it is cheap. Takes no credit, so it may precede authentication.
    ///
    /// # Errors
    /// If that queue is overloaded.
    #[inline]
    pub fn classify(
        &self,
        operation: Operation,
        body: &[u8],
        now_us: impl FnOnce() -> u64,
    ) -> Result<Option<CostlyRequest<'_>>, ApiError> {
        let cost = self.costs.estimate(operation, body);
        if cost.is_cheap() {
            return Ok(None);
        }
        let class = class_of(operation, body);
        let queue = self.queue(class);
        let waited_us = ticket::body_wait().as_micros() as u64;
        queue.check_room(waited_us, now_us())?;
        ticket::set_class(class);
        Ok(Some(CostlyRequest { queue, cost, waited_us }))
    }

    fn queue(&self, class: u64) -> &Queue {
        &self.queues[(class % QUEUES) as usize]
    }

    /// Records what a request has cost.
    #[inline]
    pub fn record(&self, operation: Operation, body: &[u8], cost: Cost) {
        if self.costs.record(operation, body, cost) {
            self.became_cheap.notify_waiters();
        }
    }

    /// Runs a costly request when it has credit and memory. `has_closed` says whether its client has disconnected.
    ///
    /// # Errors
    /// Those of the request, or that it has waited too long.
    pub async fn run<T>(
        &self,
        request: CostlyRequest<'_>,
        (operation, body): (Operation, &Bytes),
        is_stretched: bool,
        has_closed: impl Fn() -> bool,
        running: impl Future<Output = Result<T, ApiError>> + Unpin,
    ) -> Result<T, ApiError> {
        let joined_us = self.now_us();
        let mut permit = request.join(joined_us);
        if permit.is_granted() && request.waited_us == 0 {
            return self.run_admitted(request.queue, permit, request.cost, body, is_stretched, running).await;
        }
        let arrived_us = joined_us.saturating_sub(request.waited_us);
        let watch = TimeoutWatch {
            admission: self,
            queue: request.queue,
            arrived_us,
            body_waited_us: request.waited_us,
            granted_us: Cell::new(None),
            has_closed,
            is_cancelled: Cell::new(true),
        };
        let turn = in_router_queue(timeout(TIMEOUT, self.turn(&mut permit, operation, body))).await;
        let granted_us = self.now_us();
        watch.granted_us.set(Some(granted_us));
        let result = match turn {
            Ok(Turn::Granted) if !request.queue.is_too_late(arrived_us, granted_us) => {
                let cost = self.costs.estimate(operation, body);
                self.run_admitted(request.queue, permit, cost, body, is_stretched, running).await
            }
            Ok(Turn::Unneeded) => {
                drop(permit);
                running.await
            }
            Ok(Turn::Granted | Turn::Rejected) | Err(_) => Err(request.queue.reject(granted_us)),
        };
        watch.is_cancelled.set(false);
        result
    }

    async fn turn(&self, permit: &mut CreditPermit<'_>, operation: Operation, body: &[u8]) -> Turn {
        while !self.costs.estimate(operation, body).is_cheap() {
            tokio::select! {
                biased;
                is_granted = permit.granted() => return if is_granted { Turn::Granted } else { Turn::Rejected },
                () = self.became_cheap.notified() => {}
            }
        }
        Turn::Unneeded
    }

    async fn run_admitted<T>(
        &self,
        queue: &Queue,
        permit: CreditPermit<'_>,
        cost: Cost,
        body: &Bytes,
        is_stretched: bool,
        mut running: impl Future<Output = Result<T, ApiError>> + Unpin,
    ) -> Result<T, ApiError> {
        let body = body.clone();
        let request_bytes = sized(body.len(), move || parsed_bytes(&body)).await;
        ticket::reserve(request_bytes, cost.response_bytes).await?;
        let mut admitted = Admitted {
            admission: self,
            queue,
            began: Instant::now(),
            is_overdue: false,
            end: End::Cancelled,
        };
        let response = loop {
            match timeout(Hold::least(cost.bytes), &mut running).await {
                Ok(Err(error)) if error.status() >= 500 => return admitted.finish(Err(error)),
                // A failed condition, for example, has been served like a success.
                Ok(result) => break Some(result),
                Err(_) if ticket::is_in_step() || admitted.holds_credit() => {}
                Err(_) => break None,
            }
        };
        permit.complete_on_path(self.now_us(), is_stretched);
        let response = match response {
            Some(response) => response,
            None => {
                admitted.become_overdue();
                running.await
            }
        };
        admitted.finish(response)
    }
}

impl Overloads {
    pub fn new() -> Overloads {
        Overloads { started: Instant::now(), until_us: (0..QUEUES).map(|_| Arc::default()).collect() }
    }
}

impl Admitted<'_> {
    /// Whether it keeps its credit beyond [`Hold::least`].
    fn holds_credit(&self) -> bool {
        self.queue.spares_nodes(self.admission.now_us()) && !self.queue.hold.is_stuck(self.began.elapsed())
    }

    fn become_overdue(&mut self) {
        self.is_overdue = true;
        self.queue.overdue.update(|count| count + 1);
    }

    fn finish<T>(mut self, result: Result<T, ApiError>) -> Result<T, ApiError> {
        self.end = if result.is_ok() { End::Succeeded } else { End::Failed };
        result
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.queue.overdue.update(|count| count - usize::from(self.is_overdue));
        match self.end {
            // An error can be quick however slow the nodes are.
            End::Failed => {}
            End::Succeeded => self.queue.hold.record(self.began.elapsed()),
            End::Cancelled => {
                // It would have taken at least this long.
                self.queue.hold.record(self.began.elapsed());
                if self.is_overdue {
                    self.queue.spare_nodes(self.admission.now_us() + SPARE_NODES_US);
                }
            }
        }
    }
}

enum Turn {
    Granted,
    Rejected,
    /// The request has turned out to be cheap.
    Unneeded,
}

impl<'a> CostlyRequest<'a> {
    fn join(&self, now_us: u64) -> CreditPermit<'a> {
        self.queue.wait_limit.record_arrival(now_us);
        self.queue.watch_growth(now_us);
        self.queue.credit.keep_to_window(self.queue.spares_nodes_until_us.load(Relaxed));
        self.queue.credit.request(self.cost.bytes as u64, now_us, now_us + TIMEOUT.as_micros() as u64)
    }
}

impl Queue {
    /// How long a new request would wait; 0 unless there is overload.
    fn overload_wait_us(&self, now_us: u64) -> u64 {
        if now_us < self.overloaded_until_us.get() {
            self.credit.expected_wait_us(now_us)
        } else {
            self.credit.overload_wait_us(now_us)
        }
    }

    fn check_room(&self, waited_us: u64, now_us: u64) -> Result<(), ApiError> {
        let wait_us = self.overload_wait_us(now_us);
        let is_long = wait_us > UNPACED_WAIT_US_MAX && self.credit.waiting_count() >= PACED_REQUESTS_MAX;
        if is_long || wait_us > WAIT_US_MAX {
            self.unpaced_until_us.set(now_us + UNPACED_US);
        }
        let is_slow = wait_us > 0 && waited_us + wait_us > self.wait_limit_us(now_us);
        if is_slow { Err(self.reject(now_us)) } else { Ok(()) }
    }

    /// Reacts to a backlog that keeps growing. Clients that start one by one look the same for a while, so nothing is rejected.
    fn watch_growth(&self, now_us: u64) {
        let mut growth = self.growth.get();
        let interval = growth.record_arrival(self.credit.waiting_count() + self.overdue.get(), now_us);
        self.growth.set(growth);
        let Some((trend, length_us)) = interval else { return };
        let is_overload = match trend {
            Trend::Flat => false,
            // An overflow is known from the rejections here, or from the latency if the backlog is at the nodes.
            Trend::Rising => {
                self.spares_nodes(now_us) || self.hold.fastest().as_micros() > WAIT_US_MAX.into()
            }
            Trend::Steep => true,
        };
        if is_overload {
            // The next trend is known after about one interval, unless arrivals end.
            self.credit.serve_newest_first(now_us + 2 * length_us);
            self.spare_nodes(now_us + 3 * length_us);
        } else {
            self.credit.serve_newest_first(0);
        }
    }

    /// Whether the backlog stays in this queue. Otherwise slow nodes get it, which suits a fixed number of clients: a node
    /// serves the requests of all workers in one fair order. But it cannot prefer those that are still awaited.
    fn spares_nodes(&self, now_us: u64) -> bool {
        now_us < self.spares_nodes_until_us.load(Relaxed)
    }

    fn spare_nodes(&self, until_us: u64) {
        self.spares_nodes_until_us.fetch_max(until_us, Relaxed);
    }

    fn wait_limit_us(&self, now_us: u64) -> u64 {
        let is_unpaced = now_us < self.unpaced_until_us.get();
        self.wait_limit.at(now_us).min(if is_unpaced { UNPACED_WAIT_US_MAX } else { WAIT_US_MAX })
    }

    fn reject(&self, now_us: u64) -> ApiError {
        // A queue of slow requests admits few, but is not idle.
        self.wait_limit.record_arrival(now_us);
        self.record_overload(now_us);
        // Rejections shorten the queue, and its next growth must not be measured against the old peak.
        self.growth.set(Growth::restart(now_us));
        overloaded()
    }

    /// Whether a request has waited so long that another one should have its turn.
    fn is_too_late(&self, arrived_us: u64, now_us: u64) -> bool {
        self.overload_wait_us(now_us) > 0 && now_us - arrived_us > self.wait_limit_us(now_us) * 3 / 2
    }

    fn record_overload(&self, now_us: u64) {
        self.overloaded_until_us.set(now_us + OVERLOAD_US_MIN);
        self.spare_nodes(now_us + SPARE_NODES_US);
    }

    fn record_timeout(&self, waited_us: u64, now_us: u64) {
        self.wait_limit.record_timeout(waited_us, now_us);
        self.record_overload(now_us);
    }
}

impl<F: Fn() -> bool> Drop for TimeoutWatch<'_, F> {
    fn drop(&mut self) {
        if self.is_cancelled.get() || (self.has_closed)() {
            let now_us = self.admission.now_us();
            self.queue.record_timeout(self.granted_us.get().unwrap_or(now_us) - self.arrived_us, now_us);
            if self.body_waited_us > 0 {
                self.admission.body_wait_limit.record_timeout(self.body_waited_us, now_us);
            }
        }
    }
}

/// The error of a request that the router has no room for.
pub fn refused(reason: &str) -> ApiError {
    ApiError::new(ErrorKind::ServiceUnavailable, format!("{reason}; nothing was done, try again later"))
}

pub fn overloaded() -> ApiError {
    refused("Too many large requests are in flight")
}
