//! The memory of a shard's client requests, from their arrival until their responses are sent.
//!
//! A request that needs a task holds a [`Permit`]. It waits in the queue of its *flow*, which is its table and kind,
//! until the flow's estimate fits. The estimate follows what the flow's recent requests have used. A flow may take as
//! much as remains free, so a quiet table always finds space.
//!
//! A request that is too large for what is free would starve. So the oldest of those may run beyond the limit, one at a
//! time.

pub(crate) mod demand;
mod queues;
#[cfg(test)]
mod tests;

use crate::context::ShardContext;
use crate::item_request::leader_timeout;
use crate::limits::RequestMemory;
use crate::response::Rejection;
use demand::Demand;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Shortage;
use evenkeel_partition::{Wait, WriteError};
use evenkeel_wire::{Cause, FrameHeader};
use queues::{Queues, Ticket};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

/// The owner of a shard's memory for requests.
pub struct RequestBudget {
    queues: RefCell<Queues>,
    /// Requests that have waited for memory.
    pub queued: Cell<u64>,
}

impl RequestBudget {
    pub(crate) fn new(memory: RequestMemory) -> RequestBudget {
        RequestBudget { queues: RefCell::new(Queues::new(memory)), queued: Cell::default() }
    }

    /// Enters a request in its queue. It must not run before [`Permit::until_granted`] has returned.
    pub(crate) fn request(self: &Rc<Self>, demand: Demand, arrived_ns: u64) -> Permit {
        let ticket = self.queues.borrow_mut().enter(demand);
        let budget = Rc::clone(self);
        Permit(Some(Reservation {
            budget,
            ticket,
            arrived_ns,
            shortage: demand.shortage,
            used_bytes: Cell::new(0),
        }))
    }

    /// The memory that permits hold now.
    pub fn reserved_bytes(&self) -> u64 {
        self.queues.borrow().reserved_bytes() as u64
    }

    /// Forgets the estimates of idle flows.
    pub(crate) fn tick(&self, now_ns: u64) {
        self.queues.borrow_mut().tick(now_ns);
    }
}

/// A request's claim on the budget, which is released on drop.
pub(crate) struct Permit(Option<Reservation>);

struct Reservation {
    budget: Rc<RequestBudget>,
    ticket: Ticket,
    arrived_ns: u64,
    /// What the writes that hold its flow's memory are waiting for.
    shortage: Option<Shortage>,
    /// The most that the handler has reported.
    used_bytes: Cell<usize>,
}

impl Permit {
    /// The permit of a request that keeps the cluster alive, and never waits.
    pub(crate) fn exempt() -> Permit {
        Permit(None)
    }

    /// When the request arrived, unless it is exempt.
    pub(crate) fn arrived_ns(&self) -> Option<u64> {
        self.0.as_ref().map(|reservation| reservation.arrived_ns)
    }

    /// Waits for the request's turn, at most for half of its timeout, so that it can still finish.
    pub(crate) async fn until_granted<D: Disk, R: Runtime>(
        &self,
        context: &ShardContext<D, R>,
        header: &FrameHeader,
    ) -> Result<(), Rejection> {
        let Some(Reservation { budget, ticket, arrived_ns, shortage, .. }) = &self.0 else { return Ok(()) };
        if budget.queues.borrow().is_running(*ticket) {
            return Ok(());
        }
        // The messages do not blame memory: the requests that hold it may be waiting for a leader.
        let rejection = |message: &str| match shortage {
            Some(shortage) => WriteError::Shortage(*shortage).into(),
            None => Rejection::new(Cause::TooManyRequests, message),
        };
        if budget.queues.borrow().is_queue_full(*ticket) {
            return Err(rejection("too many requests for this table are queued; retry shortly"));
        }
        budget.queued.update(|count| count + 1);
        let granted = poll_fn(|task| budget.queues.borrow_mut().poll_running(*ticket, task.waker()));
        let granted = context.shard.waits().during(shortage.map_or(Wait::Pacing, Wait::Gate), granted);
        let waited = Duration::from_nanos(context.runtime.now_ns().saturating_sub(*arrived_ns));
        let max_wait = leader_timeout(header).saturating_sub(waited);
        // Boxed, because few requests wait.
        let granted = Box::pin(context.runtime.within(max_wait, granted)).await;
        granted.ok_or_else(|| rejection("earlier requests have not finished in time; retry shortly"))
    }

    /// How much of a page the handler may read, or `None` if it has reserved the most that the request can need.
    pub(crate) fn page_bytes_max(&self) -> Option<usize> {
        let Reservation { budget, ticket, .. } = self.0.as_ref()?;
        budget.queues.borrow().partial_grant(*ticket).map(|bytes| bytes / demand::COPIES)
    }

    /// Exchanges an estimate that was too low for the most that the request can need. The handler must have freed what
    /// it has read, and hold no latch, because the request waits again. It keeps its age in the queue.
    pub(crate) async fn grow<D: Disk, R: Runtime>(
        &self,
        context: &ShardContext<D, R>,
        header: &FrameHeader,
    ) -> Result<(), Rejection> {
        if let Some(Reservation { budget, ticket, .. }) = &self.0 {
            budget.queues.borrow_mut().requeue_for_maximum(*ticket);
        }
        self.until_granted(context, header).await
    }

    /// Reports the size of the items that the handler has worked on, which its response may not show.
    pub(crate) fn record_items(&self, bytes: u64) {
        if let Some(reservation) = &self.0 {
            reservation.used_bytes.update(|used| used.max(bytes as usize));
        }
    }

    /// Reports that the request has timed out in a later queue, so that fewer of its flow are admitted at a time.
    pub(crate) fn record_expiry(&self) {
        if let Some(Reservation { budget, ticket, .. }) = &self.0 {
            budget.queues.borrow_mut().reduce_concurrency(*ticket);
        }
    }

    /// Updates the flow's estimate after a success. From now on the permit covers only the response.
    pub(crate) fn settle(&self, response_bytes: usize) {
        if let Some(Reservation { budget, ticket, used_bytes, .. }) = &self.0 {
            let working_bytes = demand::COPIES * used_bytes.get().max(response_bytes);
            // Without a margin, a page of the same size would reach its limit and start over.
            budget.queues.borrow_mut().settle(*ticket, working_bytes + working_bytes / 8, response_bytes);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.queues.borrow_mut().leave(self.ticket);
    }
}
