//! The writes of one table that wait for bandwidth, in the order of their deadlines.
//!
//! A write that has waited for credit, or is a retry, has less time left than the others. At the back of the queue it
//! would fail, although the link could serve them all in time.

use super::{lacks_bandwidth, tolerated_backlog};
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::Partition;
use evenkeel_wire::FrameHeader;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

/// Timeouts outside this range count as its end, the routers' default. A longer one would starve. Preferring a shorter
/// one would spend an overloaded link on the writes that are most likely to time out.
const ORDERED_TIMEOUTS_US: Range<u64> = 2_000_000..5_000_000;
/// A link sees a write only at the end of the event loop turn, so admission pauses after this many bytes.
const BURST_BYTES: u64 = 16 * 1024;
const BURST_PAUSE: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct LinkQueue {
    /// By deadline and number. Only the first one waits for the links.
    waiting: RefCell<BTreeMap<(u64, u64), Rc<Notify>>>,
    count: Cell<u64>,
    /// Admitted since the last pause.
    burst_bytes: Cell<u64>,
}

impl LinkQueue {
    /// Waits for a write's turn, and while it lacks bandwidth. `None` if that takes longer than `max_wait`.
    pub async fn wait<D: Disk, R: Runtime>(
        &self,
        runtime: &R,
        partition: &Partition<D, R>,
        header: &FrameHeader,
        max_wait: Duration,
    ) -> Option<()> {
        let timeout_us =
            Some(header.timeout_us).filter(|timeout_us| ORDERED_TIMEOUTS_US.contains(timeout_us));
        let deadline_ns = runtime.now_ns() + 1000 * timeout_us.unwrap_or(ORDERED_TIMEOUTS_US.end);
        let first = || self.waiting.borrow().first_key_value().map(|(key, _)| *key);
        // Hopeless retries would each wait for half of their time, until one had too little left to get its response.
        let lead_ns = first().map_or(0, |(first_ns, _)| deadline_ns.saturating_sub(first_ns));
        if (1..ORDERED_TIMEOUTS_US.start.min(lead_ns / 1000)).contains(&header.timeout_us) {
            return None;
        }
        let (key, turn) = ((deadline_ns, self.count.replace(self.count.get() + 1)), Rc::new(Notify::new()));
        self.waiting.borrow_mut().insert(key, turn.clone());
        let _leave = scopeguard::guard((), |()| {
            let mut waiting = self.waiting.borrow_mut();
            waiting.remove(&key);
            waiting.values().take(1).for_each(|next| next.notify_one());
        });
        let in_turn = async {
            loop {
                if first() != Some(key) {
                    turn.notified().await;
                } else if self.burst_bytes.get() >= BURST_BYTES {
                    runtime.sleep(BURST_PAUSE).await;
                    self.burst_bytes.set(0);
                } else if lacks_bandwidth(partition, header) {
                    partition.until_bandwidth(tolerated_backlog(header)).await;
                } else {
                    return self.burst_bytes.update(|bytes| bytes + u64::from(header.body_bytes));
                }
            }
        };
        runtime.within(max_wait, in_turn).await
    }
}
