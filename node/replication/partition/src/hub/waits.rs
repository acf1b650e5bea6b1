//! Records what a request's task waits for, so that the time of a slow request can be explained.
//!
//! Code that is about to wait records the reason here, and whatever polls the task takes it after that poll. The request path
//! therefore passes no timer around, and a request that never waits pays nothing.

use evenkeel_host::queue::{Flow, ShardQueue};
use evenkeel_model::{Shortage, TableId};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;

/// How many WAL writes are remembered. If this many have completed after a request's own, the WAL was not its bottleneck.
const WAL_WRITES_MAX: usize = 256;

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Throughput, or memory for the request.
    Pacing,
    /// The end of a shortage, at the write gate. The request may be dropped as in `Queue`.
    Gate(Shortage),
    /// A latch, or a turn on the core. A request that has proposed nothing may be dropped during this wait.
    Queue,
    /// A turn at the drive, for a page. The request may be dropped as in `Queue`.
    DriveQueue,
    /// A page from the drive.
    PageRead,
    /// A leader, or its lease.
    Leader,
    /// The choice of an entry that was proposed at this time.
    Commit {
        /// By the core's monotonic clock.
        proposed_ns: u64,
    },
}

/// The waits of one core.
#[derive(Default)]
pub struct Waits {
    latest: Cell<Option<Wait>>,
    proposal_count: Cell<u64>,
    /// For recent WAL writes in order: the time of the last proposal in each, and when it became durable.
    wal_writes: RefCell<VecDeque<(u64, u64)>>,
}

impl Waits {
    /// Runs a future, and records `wait` whenever it is pending.
    #[inline]
    pub async fn during<F: Future>(&self, wait: Wait, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| {
            let polled = future.as_mut().poll(context);
            if polled.is_pending() {
                self.latest.set(Some(wait));
            }
            polled
        })
        .await
    }

    /// Runs a read of the storage engine, whose cold pages wait for the drive in the turns of `table`.
    #[inline]
    pub(crate) async fn during_read<F: Future>(
        &self,
        queue: Option<&ShardQueue>,
        table: TableId,
        read: F,
    ) -> F::Output {
        let mut read = pin!(read);
        poll_fn(|context| {
            let scope = queue.map(|queue| queue.enter(Flow::Table(table.0)));
            let polled = read.as_mut().poll(context);
            if polled.is_pending() {
                let is_queued = scope.is_some_and(|scope| scope.is_queued());
                self.latest.set(Some(if is_queued { Wait::DriveQueue } else { Wait::PageRead }));
            }
            polled
        })
        .await
    }

    /// Removes the latest reason. Tasks that are not timed leave theirs, so call this before a poll too.
    #[inline]
    pub fn take(&self) -> Option<Wait> {
        self.latest.take()
    }

    /// The latest reason, which stays in place.
    #[inline]
    pub fn latest(&self) -> Option<Wait> {
        self.latest.get()
    }

    /// If this changes while a task is polled, the task may have proposed an entry.
    #[inline]
    pub fn proposal_count(&self) -> u64 {
        self.proposal_count.get()
    }

    #[inline]
    pub(crate) fn count_proposal(&self) {
        self.proposal_count.update(|count| count + 1);
    }

    /// Records that all proposals up to `proposed_ns` are durable here.
    pub(crate) fn record_durable(&self, proposed_ns: u64, now_ns: u64) {
        let mut writes = self.wal_writes.borrow_mut();
        // A write with only other leaders' entries adds nothing.
        if writes.back().is_none_or(|&(last_ns, _)| last_ns < proposed_ns) {
            if writes.len() == WAL_WRITES_MAX {
                writes.pop_front();
            }
            writes.push_back((proposed_ns, now_ns));
        }
    }

    /// How much of the time from `since_ns` to `now_ns` a proposal was not durable here yet.
    pub fn wal_ns(&self, proposed_ns: u64, since_ns: u64, now_ns: u64) -> u64 {
        let writes = self.wal_writes.borrow();
        let durable_ns = match writes.partition_point(|&(last_ns, _)| last_ns < proposed_ns) {
            0 if writes.len() == WAL_WRITES_MAX => since_ns,
            index => writes.get(index).map_or(now_ns, |&(_, durable_ns)| durable_ns),
        };
        durable_ns.min(now_ns).saturating_sub(since_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_waits_for_the_first_wal_write_that_has_it() {
        let waits = Waits::default();
        for (proposed_ns, durable_ns) in [(10, 50), (20, 300), (20, 400), (30, 500)] {
            waits.record_durable(proposed_ns, durable_ns);
        }
        let wal_ns = |proposed_ns| waits.wal_ns(proposed_ns, proposed_ns, 1_000);
        assert_eq!([10, 15, 20, 30, 40].map(wal_ns), [40, 285, 280, 470, 960]);
        for more in 0..WAL_WRITES_MAX as u64 {
            waits.record_durable(600 + more, 900);
        }
        assert_eq!(wal_ns(15), 0, "so many later writes have completed that it waited for the quorum");
    }
}
