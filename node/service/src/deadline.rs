//! Drops a client's request that leaves a queue after its deadline, unless it has had an effect.
//!
//! Queues know nothing of deadlines. They note their [wait](Wait::Queue), and the request's task checks the deadline when
//! it is woken there. So work without a client, such as replication or a transaction's finish, is never dropped.

use crate::budget::Permit;
use crate::context::ShardContext;
use crate::response::{Rejection, Response};
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::Wait;
use evenkeel_wire::{Cause, FrameHeader};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Whether the sender of a request has stopped waiting for it.
pub(crate) fn has_expired(header: &FrameHeader, arrived_ns: u64, now_ns: u64) -> bool {
    header.timeout_us != 0 && now_ns.saturating_sub(arrived_ns) / 1000 > header.timeout_us
}

impl<D: Disk, R: Runtime> ShardContext<D, R> {
    /// Runs a request's handler. One that is exempt from the budget always runs to its end.
    pub(crate) async fn unless_expired(
        &self,
        header: &FrameHeader,
        permit: &Permit,
        mut handler: impl Future<Output = Response> + Unpin,
    ) -> Response {
        let Some(arrived_ns) = permit.arrived_ns() else { return handler.await };
        let waits = self.shard.waits();
        // The first queue is the executor's.
        let mut is_queued = true;
        let mut has_started = false;
        let mut has_proposed = false;
        poll_fn(|task| {
            if is_queued && !has_proposed && has_expired(header, arrived_ns, self.runtime.now_ns()) {
                self.counts.expired.update(|count| count + 1);
                if has_started {
                    permit.record_expiry();
                }
                // `Cause::Expired` would be final, and claim that no attempt of a retried write was applied.
                let message = "this attempt timed out in a queue and was not executed; retry shortly";
                return Poll::Ready(Err(Rejection::new(Cause::Overloaded, message)));
            }
            let proposals = waits.proposal_count();
            let polled = Pin::new(&mut handler).poll(task);
            has_started = true;
            has_proposed |= waits.proposal_count() != proposals;
            is_queued = matches!(waits.latest(), Some(Wait::Queue | Wait::DriveQueue | Wait::Gate(_)));
            polled
        })
        .await
    }
}
