//! Calls to other regions, and what a core may spend on each.

use crate::Settings;
use bytes::Bytes;
use evenkeel_host::{RateLimiter, Semaphore};
use evenkeel_wire::Frame;
use std::pin::Pin;
use std::time::Duration;

/// Feed batches in flight: 100 MB per second at a round trip of 80 ms.
const FEED_BYTES: usize = 8 << 20;
/// Resync batches in flight.
const RESYNC_BYTES: usize = 4 << 20;
/// First batches after a failure.
const PROBE_BYTES: usize = 1 << 20;
/// Pages that are being compared.
const VERIFY_BYTES: usize = 4 << 20;
/// All of these at their full size. With less memory they shrink in proportion.
pub const SENDER_BYTES_MAX: usize = FEED_BYTES + RESYNC_BYTES + PROBE_BYTES + VERIFY_BYTES;

/// The future of another region's response.
pub type Reply<'a> = Pin<Box<dyn Future<Output = Result<Frame, CallError>> + 'a>>;

/// What replication needs from its node.
pub trait Environment {
    /// Sends a request frame to a table in another region. A refusal is returned as an error.
    fn call<'a>(&'a self, region: &'a str, table: &'a str, timeout: Duration, request: Bytes) -> Reply<'a>;

    fn settings(&self) -> Settings;

    /// The core's memory for batches to one region.
    fn sender_bytes(&self) -> usize {
        SENDER_BYTES_MAX
    }
}

/// Why a call to another region failed. It may have had its effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A gateway or the receiver is overloaded; a prompt retry may succeed.
    #[error("{0}")]
    Busy(String),
    /// Rows do not fit on a disk of the region. It has applied those that do.
    #[error("{0}")]
    Full(String),
    /// The region is unreachable or rejects the request.
    #[error("{0}")]
    Failed(String),
}

/// One core's limits toward one region.
pub(crate) struct RegionLimits {
    pub feed: Semaphore,
    pub resync: Semaphore,
    /// Separate, so that partitions whose batches keep failing do not delay the others.
    pub probes: Semaphore,
    pub verify: Semaphore,
    pub resync_rate: RateLimiter,
    pub verify_rate: RateLimiter,
}

impl RegionLimits {
    pub fn new(sender_bytes: usize) -> RegionLimits {
        let share = |full_bytes| Semaphore::new(full_bytes * sender_bytes / SENDER_BYTES_MAX);
        RegionLimits {
            feed: share(FEED_BYTES),
            resync: share(RESYNC_BYTES),
            probes: share(PROBE_BYTES),
            verify: share(VERIFY_BYTES),
            resync_rate: RateLimiter::default(),
            verify_rate: RateLimiter::default(),
        }
    }

    pub fn used_bytes(&self) -> usize {
        [&self.feed, &self.resync, &self.probes, &self.verify].into_iter().map(Semaphore::used).sum()
    }
}
