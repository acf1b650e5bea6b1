//! Sends batches without waiting for earlier ones, and acknowledges them in order.
//!
//! Merging is idempotent and commutative, so batches may overtake each other. After a failure the pipeline awaits the
//! others, backs off without holding any rows, and probes with one small batch from the acknowledged position.

use crate::remote::CallError;
use bytes::Bytes;
use evenkeel_host::semaphore::Permit;
use evenkeel_host::{Runtime, Semaphore};
use evenkeel_model::backoff::Backoff;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// Maximum batches in flight.
const WINDOW_MAX: usize = 64;
const WINDOW_INITIAL: usize = 16;
/// The target size of a batch at the largest window.
pub(crate) const BATCH_BYTES: usize = 256 * 1024;
/// The target size of the first batch after a failure, and of all batches at a small window.
const PROBE_BYTES: usize = 16 * 1024;
/// Charged per batch for its futures and timers. It also limits the number of calls in flight.
const OVERHEAD_BYTES: usize = 2 * 1024;
/// If batches queue for longer, the window shrinks before calls time out.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(400);
/// The first retry delay.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// A batch that meets overload is retried for this many of the longest backoffs. A full gateway queue takes two.
const BUSY_BACKOFFS: u32 = 5;
/// The longest delay between those retries.
const BUSY_DELAY_MAX: Duration = Duration::from_millis(250);

/// The requests that carry some rows, usually one, and the position after those.
pub(crate) type Batch<P> = (Vec<Bytes>, P);

/// An ordered sequence of rows, and their receiver.
pub(crate) trait Source {
    type Position: Clone;

    /// The receiver has everything before this position.
    fn acknowledged(&self) -> Self::Position;

    /// Advances that position.
    fn acknowledge(&self, position: Self::Position);

    /// Waits until a batch should be read from a position.
    async fn ready(&self, from: &Self::Position);

    /// Reads about `bytes_max` from a position.
    async fn read(&self, from: &Self::Position, bytes_max: usize) -> Result<Batch<Self::Position>, String>;

    /// Sends a request once.
    async fn send(&self, request: Bytes) -> Result<(), CallError>;
}

/// The sender of one source.
pub(crate) struct Pipeline<'a, S, R> {
    pub source: S,
    pub runtime: &'a R,
    pub budget: &'a Semaphore,
    pub probes: &'a Semaphore,
    pub backoff_max: Duration,
    /// The last failure, until the position advances.
    pub error: &'a RefCell<Option<String>>,
}

impl<S: Source, R: Runtime> Pipeline<'_, S, R> {
    /// Sends for as long as it is polled.
    pub async fn run(self) {
        let first = Backoff::new(BACKOFF_MIN, self.backoff_max);
        let mut window = Window::new(WINDOW_INITIAL);
        let mut backoff = first.clone();
        loop {
            let error = self.send_until_failure(&window).await;
            let is_repeated = self.error.replace(Some(error)).is_some();
            if is_repeated {
                backoff.grow();
            } else {
                backoff = first.clone();
            }
            window = Window::new(1);
            self.runtime.sleep(backoff.delay()).await;
        }
    }

    async fn send_until_failure(&self, window: &Window) -> String {
        let mut in_flight = FuturesOrdered::new();
        let mut position = self.source.acknowledged();
        let error = loop {
            let mut reading = pin!(self.next_batch(position, window));
            let mut is_reading = false;
            let next = poll_fn(|context| {
                while let Poll::Ready(Some(delivered)) = in_flight.poll_next_unpin(context) {
                    match delivered {
                        Ok(position) => self.source.acknowledge(position),
                        Err(error) => return Poll::Ready(Err(error)),
                    }
                    self.error.take();
                }
                // A read goes on if the window shrinks, because others may be queued behind it.
                is_reading |= in_flight.len() < window.size.get();
                if is_reading { reading.as_mut().poll(context) } else { Poll::Pending }
            });
            let (batch, permit) = match next.await {
                Ok(next) => next,
                Err(error) => break error,
            };
            position = batch.1.clone();
            in_flight.push_back(self.deliver(batch, permit, window));
            assert!(in_flight.len() <= WINDOW_MAX, "batches in flight are bounded");
        };
        // Cancelled batches would still occupy the link and the receiver, and delay their own retries.
        while in_flight.next().await.is_some() {}
        error
    }

    async fn next_batch(
        &self,
        from: S::Position,
        window: &Window,
    ) -> Result<(Batch<S::Position>, Permit), String> {
        self.source.ready(&from).await;
        let is_probe = self.error.borrow().is_some();
        let (budget, bytes_max) =
            if is_probe { (self.probes, PROBE_BYTES) } else { (self.budget, window.batch_bytes()) };
        // A batch ends with the row that crosses the limit.
        let mut bytes = bytes_max + bytes_max / 4;
        loop {
            let mut permit = budget.acquire(bytes).await;
            let batch = Box::pin(self.source.read(&from, bytes_max)).await?;
            bytes = batch.0.iter().map(|request| request.len() + OVERHEAD_BYTES).sum();
            if permit.resize(bytes) {
                return Ok((batch, permit));
            }
            // A large item does not wait in memory: it is read again when it fits.
        }
    }

    async fn deliver(
        &self,
        (requests, next): Batch<S::Position>,
        _permit: Permit,
        window: &Window,
    ) -> Result<S::Position, String> {
        for request in requests {
            self.send_while_busy(request, window).await?;
        }
        Ok(next)
    }

    async fn send_while_busy(&self, request: Bytes, window: &Window) -> Result<(), String> {
        let start_ns = self.runtime.now_ns();
        let mut backoff = Backoff::new(BACKOFF_MIN, BUSY_DELAY_MAX);
        let elapsed = || Duration::from_nanos(self.runtime.now_ns() - start_ns);
        loop {
            match self.source.send(request.clone()).await {
                Ok(()) => break,
                Err(CallError::Busy(_)) if elapsed() < BUSY_BACKOFFS * self.backoff_max => {}
                Err(error) => return Err(error.to_string()),
            }
            if backoff.delay() == BACKOFF_MIN {
                window.shrink();
            }
            self.runtime.sleep(backoff.next_delay()).await;
        }
        if backoff.delay() == BACKOFF_MIN {
            window.observe(elapsed());
        }
        Ok(())
    }
}

/// The number of batches that may be in flight.
struct Window {
    size: Cell<usize>,
    /// The round trip without queueing.
    fastest: Cell<Duration>,
}

impl Window {
    fn new(size: usize) -> Window {
        Window { size: Cell::new(size), fastest: Cell::new(Duration::MAX) }
    }

    /// Batches shrink with the window, because a slow receiver may not merge even one full batch before its timeout.
    fn batch_bytes(&self) -> usize {
        (BATCH_BYTES * self.size.get() / WINDOW_MAX).max(PROBE_BYTES)
    }

    fn shrink(&self) {
        self.size.set((self.size.get() - 1).max(1));
    }

    fn observe(&self, round_trip: Duration) {
        // A sole batch does not queue behind its own pipeline, so the path itself may have become slower.
        if self.size.get() == 1 || round_trip < self.fastest.get() {
            self.fastest.set(round_trip);
        }
        if round_trip > self.fastest.get() + QUEUE_DELAY_MAX {
            self.shrink();
        } else {
            self.size.set((self.size.get() + 1).min(WINDOW_MAX));
        }
    }
}

#[cfg(test)]
mod tests;
