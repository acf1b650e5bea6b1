//! Lets all partitions of a core send their index batches at the same moments.
//!
//! The more partitions a table and its index have, the fewer rows go from one to another at a time. Sent one by one, those
//! would each cost a packet, a wake-up and a WAL write. Sent in one turn, the batches for a core share all of these.

use evenkeel_host::Runtime;
use std::cell::Cell;
use std::time::Duration;

const INTERVAL_NS: u64 = 5_000_000;

/// The moments of one core.
#[derive(Default)]
pub(crate) struct Cadence {
    next_ns: Cell<u64>,
}

impl Cadence {
    /// Waits for the next moment. After a quiet interval, that is now.
    pub async fn until_next(&self, runtime: &impl Runtime) {
        let now_ns = runtime.now_ns();
        let due_ns = self.next_ns.get().max(now_ns);
        if due_ns > now_ns {
            runtime.sleep(Duration::from_nanos(due_ns - now_ns)).await;
        }
        self.next_ns.update(|next_ns| next_ns.max(due_ns + INTERVAL_NS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::join::all;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn the_first_sender_goes_at_once_and_those_of_an_interval_go_together() {
        let (runtime, cadence) = (TestRuntime::new(1), Cadence::default());
        let began_ns = runtime.now_ns();
        let send_at = async |ready_ms| {
            runtime.sleep(Duration::from_millis(ready_ms)).await;
            cadence.until_next(&runtime).await;
            (runtime.now_ns() - began_ns) / 1_000_000
        };
        let sent_ms = runtime.block_on(&MemoryDisk::automatic(), all([1, 2, 5, 7, 10, 30].map(send_at)));
        assert_eq!(sent_ms, [1, 6, 6, 11, 11, 30]);
    }
}
