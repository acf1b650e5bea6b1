//! Measures where an item request waits, and reports that in the response if it was slow.

use crate::context::ShardContext;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::Wait;
use evenkeel_wire::node_times::NodeTimes;
use std::future::poll_fn;

impl<D: Disk, R: Runtime> ShardContext<D, R> {
    /// Runs the handler of a request that has a task, and adds up its waits.
    pub(crate) async fn measure_waits<F: Future + Unpin>(&self, mut handler: F) -> (F::Output, NodeTimes) {
        let waits = self.shard.waits();
        let mut times = NodeTimes::default();
        let mut waiting = None;
        let output = poll_fn(|context| {
            if let Some((wait, since_ns)) = waiting.take() {
                self.add_wait(&mut times, wait, since_ns, self.runtime.now_ns());
            }
            waits.take();
            let polled = std::pin::Pin::new(&mut handler).poll(context);
            waiting = waits.take().filter(|_| polled.is_pending()).map(|wait| (wait, self.runtime.now_ns()));
            polled
        });
        (output.await, times)
    }

    /// The times of a write that was proposed as it arrived, as the bits of its response's header.
    #[inline]
    pub(crate) fn inline_write_times(&self, began_ns: u64, proposed_ns: u64, now_ns: u64) -> u64 {
        if now_ns.saturating_sub(began_ns) < NodeTimes::TOTAL_NS_MIN {
            return 0;
        }
        let mut times = NodeTimes::default();
        times.other_ns = proposed_ns.saturating_sub(began_ns);
        self.add_wait(&mut times, Wait::Commit { proposed_ns }, proposed_ns, now_ns);
        times.to_bits()
    }

    fn add_wait(&self, times: &mut NodeTimes, wait: Wait, since_ns: u64, now_ns: u64) {
        let waited_ns = now_ns.saturating_sub(since_ns);
        match wait {
            Wait::Pacing => times.pacing_ns += waited_ns,
            Wait::Gate(shortage) => {
                times.pacing_ns += waited_ns;
                times.shortage = Some(shortage);
            }
            // It counts as other time.
            Wait::Queue => {}
            Wait::DriveQueue | Wait::PageRead => times.page_read_ns += waited_ns,
            Wait::Leader => times.quorum_ns += waited_ns,
            Wait::Commit { proposed_ns } => {
                let wal_ns = self.shard.waits().wal_ns(proposed_ns, since_ns, now_ns);
                times.wal_ns += wal_ns;
                times.quorum_ns += waited_ns - wal_ns;
            }
        }
    }
}

/// Adds the waits to the response of a request that took `total_ns`, if that is slow.
pub(crate) fn with_times(response: Bytes, mut times: NodeTimes, total_ns: u64) -> Bytes {
    if total_ns < NodeTimes::TOTAL_NS_MIN {
        return response;
    }
    times.other_ns =
        total_ns.saturating_sub(times.pacing_ns + times.page_read_ns + times.wal_ns + times.quorum_ns);
    times.stamp(response)
}
