//! Paces background work so that it yields the core to requests.

use evenkeel_host::Runtime;
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Bytes copied and checksummed between pauses: about 0.1 ms.
const BYTES_MAX: usize = 256 * 1024;
/// Minimum length of a pause.
const PAUSE: Duration = Duration::from_micros(200);

/// The pacing budget shared by all of an archiver's tasks.
pub(crate) struct Pacer<R> {
    runtime: R,
    turn: Semaphore,
    bytes: Cell<usize>,
}

impl<R: Runtime> Pacer<R> {
    /// Starts with a full budget.
    pub fn new(runtime: R) -> Pacer<R> {
        Pacer { runtime, turn: Semaphore::new(1), bytes: Cell::default() }
    }

    /// Pauses if these bytes would exceed the budget since the last pause.
    pub async fn before(&self, bytes: usize) {
        self.runtime.yield_if_due().await;
        let _turn = self.turn.acquire().await.expect("it is never closed");
        if self.bytes.get() + bytes > BYTES_MAX && self.bytes.get() > 0 {
            self.runtime.sleep(PAUSE).await;
            self.bytes.set(0);
        }
        self.bytes.set(self.bytes.get() + bytes);
    }
}
