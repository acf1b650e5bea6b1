//! Lets all partitions of a core send their index batches in turns.
//!
//! The more partitions a table and its index have, the fewer rows go from one to another at a time. Sent one by one, those
//! would each cost a packet, a wake-up and a WAL write. Sent in one turn, the batches for a core share all of these.
//! A turn with many batches is followed by a longer pause, so that more rows share the next one.

use evenkeel_host::Runtime;
use std::cell::Cell;
use std::time::Duration;

const PAUSE_NS_PER_BATCH: u64 = 1_000_000;
const PAUSE_NS_MIN: u64 = 5_000_000;
/// This bounds the lag that batching adds to an index.
const PAUSE_NS_MAX: u64 = 50_000_000;

/// The turns of one core.
#[derive(Default)]
pub(crate) struct Cadence {
    /// When the last turn began.
    turn_ns: Cell<Option<u64>>,
    /// The batches sent since then.
    batches: Cell<u64>,
}

impl Cadence {
    /// Waits for the next turn. After a quiet pause, that is now.
    pub async fn until_next(&self, runtime: &impl Runtime) {
        let last_turn_ns = self.turn_ns.get();
        while self.turn_ns.get() == last_turn_ns {
            let pause_ns = (self.batches.get() * PAUSE_NS_PER_BATCH).clamp(PAUSE_NS_MIN, PAUSE_NS_MAX);
            let due_ns = last_turn_ns.map_or(0, |turn_ns| turn_ns + pause_ns);
            let now_ns = runtime.now_ns();
            if now_ns < due_ns {
                runtime.sleep(Duration::from_nanos(due_ns - now_ns)).await;
            } else {
                self.turn_ns.set(Some(now_ns));
                self.batches.set(0);
            }
        }
    }

    pub fn count_batch(&self) {
        self.batches.update(|count| count + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::join::all;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    /// When senders that are ready at these times send their `batches`, in milliseconds.
    fn sent_ms(ready_ms: &[u64], batches: usize) -> Vec<u64> {
        let runtime = TestRuntime::new(1);
        let cadence = Cadence::default();
        let began_ns = runtime.now_ns();
        let send = async |ready_ms: &u64| {
            runtime.sleep(Duration::from_millis(*ready_ms)).await;
            cadence.until_next(&runtime).await;
            for _ in 0..batches {
                cadence.count_batch();
            }
            (runtime.now_ns() - began_ns) / 1_000_000
        };
        runtime.block_on(&MemoryDisk::automatic(), all(ready_ms.iter().map(send)))
    }

    #[test]
    fn the_first_sender_goes_at_once_and_those_of_a_pause_go_together() {
        assert_eq!(sent_ms(&[1, 2, 5, 7, 10, 30], 1), [1, 6, 6, 11, 11, 30]);
    }

    #[test]
    fn many_batches_lengthen_the_pause_up_to_a_limit() {
        assert_eq!(sent_ms(&[1, 2, 15, 20, 22, 200], 20), [1, 21, 21, 21, 71, 200]);
    }
}
