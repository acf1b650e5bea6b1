//! How far a group has come with its log, for whoever follows a write on its way.
//!
//! Nothing on the write path knows of this: who follows a write looks again after each step of consensus.

use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Place, Slot};
use std::future::poll_fn;
use std::task::Poll;

/// How far a group has come with its log, as one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last slot of this member's log.
    pub end: Slot,
    /// The last slot that is chosen and applied here.
    pub applied: Slot,
    /// Where each member lives, and up to which slot it is known to hold the log on its disk. Empty unless this member
    /// leads.
    pub durable: Vec<(Place, Slot)>,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// How far it has come.
    pub fn progress(&self) -> Progress {
        let group = self.group.borrow();
        let at = |member| group.places.place(member).unwrap_or_default();
        let durable = group.replica.durable_logs().into_iter().map(|(member, slot)| (at(member), slot));
        Progress { end: group.replica.end().slot, applied: self.applied(), durable: durable.collect() }
    }

    /// Waits until it has come further than `before`.
    pub async fn progressed(&self, before: &Progress) -> Progress {
        poll_fn(|context| {
            let now = self.progress();
            if now != *before {
                return Poll::Ready(now);
            }
            self.life.await_leader(context.waker());
            Poll::Pending
        })
        .await
    }
}
