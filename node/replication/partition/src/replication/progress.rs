//! A group's replication progress, for request tracing.
//!
//! The write path is not instrumented: a tracer polls after each consensus step.

use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ShardAddr, Slot};
use std::future::poll_fn;
use std::task::Poll;

/// A group's replication progress, as seen by one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last slot of this member's log.
    pub end: Slot,
    /// The last slot that is chosen and applied here.
    pub applied: Slot,
    /// Each member's address and last known durable slot. Empty unless this member leads.
    pub durable: Vec<(ShardAddr, Slot)>,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    pub fn progress(&self) -> Progress {
        let group = self.group.borrow();
        let at = |member| group.addresses.address(member).unwrap_or_default();
        let durable = group.replica.durable_logs().into_iter().map(|(member, slot)| (at(member), slot));
        Progress { end: group.replica.end().slot, applied: self.applied(), durable: durable.collect() }
    }

    /// Waits for progress beyond `before`.
    pub async fn progressed(&self, before: &Progress) -> Progress {
        poll_fn(|context| {
            let now = self.progress();
            if now != *before {
                return Poll::Ready(now);
            }
            self.lifecycle.await_leader(context.waker());
            Poll::Pending
        })
        .await
    }
}
