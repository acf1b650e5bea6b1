//! Tells an overload from a fixed number of clients, by whether their backlog keeps growing.
//!
//! A fixed number of clients fills a queue once, and then sends a request only for each response. Serving the newest
//! request first would starve most of them. Under overload it is the only order in which responses are still awaited.
//!
//! Arrivals are random, so the evidence is a cumulative sum (Page, 1954) of how far the backlog exceeds its former peak.

/// The backlog is compared between intervals of at least this length, and this many arrivals.
const INTERVAL_US_MIN: u64 = 300_000;
const INTERVAL_ARRIVALS_MIN: usize = 4;
/// Below one of this many arrivals, a rise is the jitter of a busy queue.
const JITTER_DIVISOR: usize = 16;
/// The score grows if more than two of five arrivals stay, which is from 1.7 times the capacity.
const GAIN_PER_ADDED: usize = 5;
const LOSS_PER_ARRIVAL: usize = 2;
const GAIN_PER_INTERVAL_MAX: usize = 6;
const STEEP_SCORE: usize = 14;

const _: () =
    assert!(STEEP_SCORE > 2 * GAIN_PER_INTERVAL_MAX, "clients that start together fill two intervals");

/// Times are monotonic microseconds.
#[derive(Clone, Copy, Default)]
pub struct Growth {
    began_us: u64,
    arrivals: usize,
    /// The largest backlog so far, and before this interval.
    peak: usize,
    earlier_peak: usize,
    score: usize,
}

/// What the backlog has done in an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trend {
    Flat,
    /// It has reached a new peak.
    Rising,
    /// It has kept doing so, and quickly.
    Steep,
}

impl Growth {
    /// Forgets the backlog so far.
    pub fn restart(now_us: u64) -> Growth {
        Growth { began_us: now_us, ..Growth::default() }
    }

    /// Records a request that finds `backlog` others. If that ends an interval, returns its trend and its length.
    pub fn record_arrival(&mut self, backlog: usize, now_us: u64) -> Option<(Trend, u64)> {
        if backlog == 0 {
            *self = Growth::restart(now_us);
            return None;
        }
        self.arrivals += 1;
        self.peak = self.peak.max(backlog);
        let length_us = now_us.saturating_sub(self.began_us);
        if length_us < INTERVAL_US_MIN || self.arrivals < INTERVAL_ARRIVALS_MIN {
            return None;
        }
        let added = self.peak - self.earlier_peak;
        let score = (self.score + GAIN_PER_ADDED * added).saturating_sub(LOSS_PER_ARRIVAL * self.arrivals);
        let score = score.min(self.score + GAIN_PER_INTERVAL_MAX).min(STEEP_SCORE);
        let trend = if added * JITTER_DIVISOR < self.arrivals {
            Trend::Flat
        } else if score < STEEP_SCORE {
            Trend::Rising
        } else {
            Trend::Steep
        };
        *self = Growth { peak: self.peak, earlier_peak: self.peak, score, ..Growth::restart(now_us) };
        Some((trend, length_us))
    }
}
