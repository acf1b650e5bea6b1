//! What a core's workers share.

use crate::cadence::Cadence;
use crate::full_indexes::FullIndexes;
use crate::index_lag::SlowestIndex;
use crate::rate_limit::PagePermits;
use crate::routes::Routes;
use evenkeel_host::RateLimiter;
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// State shared by all workers on a core.
pub(crate) struct Shared<R, W> {
    pub routes: Routes<W>,
    pub runtime: R,
    pub limits: Rc<RateLimits>,
    pub counts: Rc<Counts>,
    /// The index with the greatest lag.
    pub last: SlowestIndex,
    pub full_indexes: FullIndexes,
    /// In-flight pages of changes.
    pub pages: PagePermits,
    /// When index batches are sent, unless there is a backlog.
    pub cadence: Cadence,
    pub backfills: RateLimiter,
    pub expiries: RateLimiter,
}

impl<R, W> Shared<R, W> {
    pub fn new(routes: Routes<W>, runtime: R, limits: Rc<RateLimits>, counts: Rc<Counts>) -> Shared<R, W> {
        Shared {
            routes,
            runtime,
            limits,
            counts,
            last: SlowestIndex::default(),
            full_indexes: FullIndexes::default(),
            pages: PagePermits::default(),
            cadence: Cadence::default(),
            backfills: RateLimiter::default(),
            expiries: RateLimiter::default(),
        }
    }
}

/// Rate limits. Read on each use, because they can change.
pub struct RateLimits {
    /// Item bytes per second that this core reads for index backfills.
    pub refill_bytes_per_second: Box<dyn Fn() -> u64>,
    /// Items per second that this core expires.
    pub expired_per_second: Box<dyn Fn() -> u32>,
    /// Delay between an item's expiry time and its deletion.
    pub expiry_delay: Box<dyn Fn() -> Duration>,
}

/// A core's worker counters since startup, and its current lag.
#[derive(Debug, Default)]
pub struct Counts {
    /// Changes acknowledged by global indexes.
    pub sent: Cell<u64>,
    /// Age of the oldest change not yet in an index, in milliseconds.
    pub lag_ms: Cell<u64>,
    /// Bytes of changes retained for lagging indexes.
    pub unsent_bytes: Cell<u64>,
    pub expired: Cell<u64>,
    /// When the next item of each partition that is swept here is due for deletion, in Unix milliseconds.
    pub expiries_due_ms: RefCell<SortedMap<PartitionId, u64>>,
    /// Items read by index backfills.
    pub refilled: Cell<u64>,
    /// Abandoned transactions recovered.
    pub recovered: Cell<u64>,
}
