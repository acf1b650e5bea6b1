//! Sends batches without waiting for earlier ones, and acknowledges them in order.
//!
//! Merging is idempotent and commutative, so batches may overtake each other. After a failure the pipeline drops all
//! batches, backs off, and probes with one small batch from the acknowledged position. It holds no rows meanwhile.

use crate::budget::{Budget, Permit};
use crate::remote::CallError;
use bytes::Bytes;
use evenkeel_host::Runtime;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// Maximum batches in flight.
const WINDOW_MAX: usize = 64;
/// The window of a new pipeline.
const WINDOW_INITIAL: usize = 16;
/// The target size of a batch.
pub(crate) const BATCH_BYTES: usize = 256 * 1024;
/// The target size of the first batch after a failure.
const PROBE_BYTES: usize = 16 * 1024;
/// Charged per batch for its futures and timers. It also limits the number of calls in flight.
const OVERHEAD_BYTES: usize = 2 * 1024;
/// A slower response indicates a queue, so the window shrinks before calls time out.
const QUEUED_AFTER_NS: u64 = 1_000_000_000;
/// The first retry delay.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// Retries of a batch that meets overload, before the pipeline starts over.
const BUSY_RETRIES: u32 = 5;

/// An encoded request, if there are rows to send, and the position after them.
pub(crate) type Batch<P> = (Option<Bytes>, P);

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
    pub budget: &'a Budget,
    pub probes: &'a Budget,
    pub backoff_max: Duration,
    /// The last failure, until the position advances.
    pub error: &'a RefCell<Option<String>>,
}

impl<S: Source, R: Runtime> Pipeline<'_, S, R> {
    /// Sends for as long as it is polled.
    pub async fn run(self) {
        let (window, mut backoff) = (Cell::new(WINDOW_INITIAL), BACKOFF_MIN);
        loop {
            let Err(error) = self.send_until_failure(&window).await;
            let is_repeated = self.error.replace(Some(error)).is_some();
            backoff = if is_repeated { (2 * backoff).min(self.backoff_max) } else { BACKOFF_MIN };
            window.set(1);
            self.runtime.sleep(backoff).await;
        }
    }

    async fn send_until_failure(&self, window: &Cell<usize>) -> Result<Infallible, String> {
        let (mut in_flight, mut position) = (FuturesOrdered::new(), self.source.acknowledged());
        loop {
            let (mut reading, mut is_reading) = (pin!(self.next_batch(position)), false);
            let (batch, permit) = poll_fn(|context| {
                while let Poll::Ready(Some(delivered)) = in_flight.poll_next_unpin(context) {
                    match delivered {
                        Ok(position) => self.source.acknowledge(position),
                        Err(error) => return Poll::Ready(Err(error)),
                    }
                    self.error.take();
                }
                // A read goes on if the window shrinks, because others may be queued behind it.
                is_reading |= in_flight.len() < window.get();
                if is_reading { reading.as_mut().poll(context) } else { Poll::Pending }
            })
            .await?;
            position = batch.1.clone();
            in_flight.push_back(self.deliver(batch, permit, window));
        }
    }

    async fn next_batch(&self, from: S::Position) -> Result<(Batch<S::Position>, Permit<'_>), String> {
        self.source.ready(&from).await;
        let is_probe = self.error.borrow().is_some();
        let (budget, bytes_max) =
            if is_probe { (self.probes, PROBE_BYTES) } else { (self.budget, BATCH_BYTES) };
        // A batch ends with the row that crosses the limit.
        let mut bytes = bytes_max + bytes_max / 4;
        loop {
            let mut permit = budget.acquire(bytes).await;
            let batch = Box::pin(self.source.read(&from, bytes_max)).await?;
            bytes = batch.0.as_ref().map_or(0, |request| request.len() + OVERHEAD_BYTES);
            if permit.resize(bytes) {
                return Ok((batch, permit));
            }
            // A large item does not wait in memory: it is read again when it fits.
        }
    }

    async fn deliver(
        &self,
        (request, next): Batch<S::Position>,
        _permit: Permit<'_>,
        window: &Cell<usize>,
    ) -> Result<S::Position, String> {
        let Some(request) = request else { return Ok(next) };
        let (start_ns, mut retries) = (self.runtime.now_ns(), 0);
        let shrink = || window.set(window.get().saturating_sub(1).max(2).min(window.get()));
        loop {
            match self.source.send(request.clone()).await {
                Ok(()) => break,
                Err(CallError::Busy(_)) if retries < BUSY_RETRIES => shrink(),
                Err(error) => return Err(error.to_string()),
            }
            self.runtime.sleep(BACKOFF_MIN * (1 << retries)).await;
            retries += 1;
        }
        if self.runtime.now_ns() - start_ns > QUEUED_AFTER_NS {
            shrink();
        } else if retries == 0 {
            window.set((window.get() + 1).min(WINDOW_MAX));
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests;
