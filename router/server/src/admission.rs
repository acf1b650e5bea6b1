//! Gives each table a bounded share of a worker's time, whatever the operation.
//!
//! A request that is [expected to be costly](crate::cost) waits for [`Credit`] before it is parsed. Cheap requests never
//! wait here, and find only a few costly ones ahead of them. Tables are hashed to queues, as in stochastic fair queueing
//! (McKenney, 1990).
//!
//! A queue may be long, so that a fixed number of clients is slowed and not rejected. But a request that outlasts its
//! client's timeout is wasted. Clients do not send their timeouts, so a queue learns them from those that disconnect.
//! A proxy may hide those. So a queue that overflows stays short for a while, and serves only its newest requests.

#[cfg(test)]
mod tests;
mod wait_limit;

use crate::cost::{Cost, Costs, class_of, parsed_bytes};
use crate::offload::sized;
use crate::ticket;
use bytes::Bytes;
use evenkeel_client_core::{Credit, CreditPermit, in_router_queue};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;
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
/// A request returns its credit after this long if it waits for some partition. It must not hold up the table's other
/// partitions.
const HOLD_MIN: Duration = Duration::from_millis(250);
/// A costlier request takes longer on a healthy cluster too. Returning its credit early would admit more than completes.
const HOLD_PER_MIB: Duration = Duration::from_millis(500);
const HOLD_MAX: Duration = Duration::from_secs(4);

const _: () = assert!(WAIT_US_MAX < TIMEOUT.as_micros() as u64 / 2, "a request that joins gets its turn");

pub struct Admission {
    queues: Vec<Queue>,
    /// A body's table is unknown until it has been read, so all tables share this.
    pub body_wait_limit: WaitLimit,
    /// The HTTP/2 bodies that have had to wait for memory, and are not complete yet.
    pub waiting_streams: Cell<u32>,
    costs: Costs,
    /// Notified when requests of some class have become cheap, so that they stop waiting.
    became_cheap: Notify,
    started: Instant,
}

struct Queue {
    credit: Credit,
    wait_limit: WaitLimit,
    overloaded_until_us: Cell<u64>,
    unpaced_until_us: Cell<u64>,
}

/// A costly request that has not joined its queue yet.
pub struct CostlyRequest<'a> {
    queue: &'a Queue,
    cost: Cost,
    /// How long its body has waited for memory. That time counts towards its client's timeout too.
    waited_us: u64,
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
    pub fn new() -> Admission {
        let queue = |_| Queue {
            credit: Credit::new(CREDIT_BYTES_MIN),
            wait_limit: WaitLimit::new(WAIT_US_MIN..=WAIT_US_MAX),
            overloaded_until_us: Cell::new(0),
            unpaced_until_us: Cell::new(0),
        };
        Admission {
            queues: (0..QUEUES).map(queue).collect(),
            body_wait_limit: WaitLimit::new(BODY_WAIT_US_MIN..=BODY_WAIT_US_MAX),
            waiting_streams: Cell::new(0),
            costs: Costs::new(),
            became_cheap: Notify::new(),
            started: Instant::now(),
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
            return self.run_admitted(permit, request.cost, body, is_stretched, running).await;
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
                self.run_admitted(permit, cost, body, is_stretched, running).await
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
        permit: CreditPermit<'_>,
        cost: Cost,
        body: &Bytes,
        is_stretched: bool,
        mut running: impl Future<Output = Result<T, ApiError>> + Unpin,
    ) -> Result<T, ApiError> {
        let body = body.clone();
        let request_bytes = sized(body.len(), move || parsed_bytes(&body)).await;
        ticket::reserve(request_bytes, cost.response_bytes).await;
        let hold = (HOLD_PER_MIB * (cost.bytes >> 20) as u32).clamp(HOLD_MIN, HOLD_MAX);
        let response = loop {
            match timeout(hold, &mut running).await {
                Ok(Err(error)) if error.status() >= 500 => return Err(error),
                // A failed condition, for example, has been served like a success.
                Ok(result) => break Some(result),
                Err(_) if ticket::is_in_step() => {}
                Err(_) => break None,
            }
        };
        permit.complete_on_path(self.now_us(), is_stretched);
        match response {
            Some(response) => response,
            None => running.await,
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

    fn wait_limit_us(&self, now_us: u64) -> u64 {
        let is_unpaced = now_us < self.unpaced_until_us.get();
        self.wait_limit.at(now_us).min(if is_unpaced { UNPACED_WAIT_US_MAX } else { WAIT_US_MAX })
    }

    fn reject(&self, now_us: u64) -> ApiError {
        // A queue of slow requests admits few, but is not idle.
        self.wait_limit.record_arrival(now_us);
        self.overloaded_until_us.set(now_us + OVERLOAD_US_MIN);
        overloaded()
    }

    /// Whether a request has waited so long that another one should have its turn.
    fn is_too_late(&self, arrived_us: u64, now_us: u64) -> bool {
        self.overload_wait_us(now_us) > 0 && now_us - arrived_us > self.wait_limit_us(now_us) * 3 / 2
    }

    fn record_timeout(&self, waited_us: u64, now_us: u64) {
        self.wait_limit.record_timeout(waited_us, now_us);
        self.overloaded_until_us.set(now_us + OVERLOAD_US_MIN);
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
