//! A latency histogram owned by one core. Recording neither allocates, locks nor reads a clock.

use std::cell::Cell;

/// Inclusive upper bounds of the buckets, from 10 µs to 10 s. One more bucket holds all longer durations.
pub const BOUNDS_US: [u64; 19] = [
    10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];
pub const BUCKETS: usize = BOUNDS_US.len() + 1;

/// Counts durations in fixed buckets.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [Cell<u64>; BUCKETS],
    sum_ns: Cell<u64>,
}

/// Everything that a [`Histogram`] has recorded so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    /// Observations per bucket, excluding those of lower buckets.
    pub buckets: [u64; BUCKETS],
    /// The sum of all observations. It wraps: with thousands of requests in flight, that takes only months.
    pub sum_ns: u64,
}

impl Histogram {
    #[inline]
    pub fn record(&self, duration_ns: u64) {
        // Most durations are short, so a linear search ends early.
        let index = BOUNDS_US.iter().position(|bound_us| duration_ns <= bound_us * 1000);
        let bucket = &self.buckets[index.unwrap_or(BUCKETS - 1)];
        bucket.set(bucket.get() + 1);
        self.sum_ns.set(self.sum_ns.get().wrapping_add(duration_ns));
    }

    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot { buckets: self.buckets.each_ref().map(Cell::get), sum_ns: self.sum_ns.get() }
    }
}

impl HistogramSnapshot {
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}
