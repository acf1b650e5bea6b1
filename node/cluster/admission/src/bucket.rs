//! A token bucket that allows debt.
//!
//! A request's cost is often known only afterwards. A non-empty bucket therefore grants any amount, then grants nothing
//! until the debt is repaid. Long-run consumption equals the refill rate.

use evenkeel_model::Units;

/// Minimum refill interval. With shorter steps, rounding would lose tokens at low rates.
const STEP_US: u64 = 1000;

/// A token bucket. Times are monotonic microseconds.
#[derive(Clone, Copy, Debug)]
pub struct Bucket {
    level: Units,
    /// Tokens added per second.
    rate: Units,
    capacity: Units,
    filled_us: u64,
}

impl Bucket {
    /// Creates a full bucket of capacity `capacity` that refills at `rate` per second.
    pub fn full(rate: Units, capacity: Units, now_us: u64) -> Bucket {
        Bucket { level: capacity, rate, capacity, filled_us: now_us }
    }

    /// Changes the rate and the size from now on.
    pub fn change(&mut self, rate: Units, capacity: Units, now_us: u64) {
        self.fill(now_us);
        (self.rate, self.capacity) = (rate, capacity);
        self.level = self.level.min(capacity);
    }

    /// Adds the tokens accrued since the last refill. Returns the overflow.
    pub fn fill(&mut self, now_us: u64) -> Units {
        let span_us = now_us.saturating_sub(self.filled_us);
        if span_us < STEP_US {
            return Units::ZERO;
        }
        self.filled_us = now_us;
        let level = self.level + self.rate.in_span(span_us);
        self.level = level.min(self.capacity);
        level - self.level
    }

    /// Takes tokens, unless the bucket is empty; returns whether it did.
    pub fn take(&mut self, units: Units, now_us: u64) -> bool {
        self.fill(now_us);
        let gives = self.level > Units::ZERO;
        if gives {
            self.level -= units;
        }
        gives
    }

    /// Charges the difference between a request's actual and prepaid cost. A negative amount is a refund.
    pub fn settle(&mut self, units: Units) {
        self.level = self.capacity.min(self.level - units);
    }

    /// Forgives debt that would take longer than `span_us` to repay.
    pub fn forgive(&mut self, span_us: u64) {
        self.level = self.level.max(-self.rate.in_span(span_us));
    }

    /// The token balance; negative in debt.
    pub fn level(&self) -> Units {
        self.level
    }

    /// Time until tokens are available again, absent further use. `None` if the rate is zero.
    pub fn wait_us(&self) -> Option<u64> {
        if self.level > Units::ZERO {
            return Some(0);
        }
        let missing = u64::try_from((Units(1) - self.level).0).unwrap_or(u64::MAX);
        let rate = u64::try_from(self.rate.0).ok().filter(|rate| *rate > 0)?;
        let wait_us = u128::from(missing) * 1_000_000 / u128::from(rate);
        Some(u64::try_from(wait_us).unwrap_or(u64::MAX).max(STEP_US))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    fn units(units: u64) -> Units {
        Units::whole(units)
    }

    #[test]
    fn long_term_throughput_equals_the_refill_rate() {
        for (rate, cost) in [(units(1000), 1), (units(1000), 7), (units(5), 400), (Units(300_000), 1)] {
            let mut bucket = Bucket::full(rate, rate, 0);
            let seconds = 1000;
            let tries = (0..seconds * 1000).map(|turn| turn * SECOND_US / 1000 + turn % 7);
            let taken: Units =
                tries.filter(|&now_us| bucket.take(units(cost), now_us)).map(|_| units(cost)).sum();
            let came = rate.in_span(seconds * SECOND_US);
            let difference = (taken - came).0.abs();
            assert!(difference < came.0 / 200 + units(cost).0, "{taken:?} of {came:?}");
        }
    }

    #[test]
    fn a_debt_is_paid_off_before_there_is_more() {
        let mut bucket = Bucket::full(units(10), units(10), 0);
        assert!(bucket.take(units(1), 0));
        bucket.settle(units(29));
        assert_eq!((bucket.level(), bucket.wait_us()), (-units(20), Some(2 * SECOND_US)));
        assert!(!bucket.take(units(1), 2 * SECOND_US), "now it is just empty");
        assert!(bucket.take(units(1), 2 * SECOND_US + STEP_US));
        bucket.settle(-units(100));
        assert_eq!(bucket.level(), units(10), "nothing above what fits in");
    }

    #[test]
    fn a_debt_is_forgiven_down_to_what_can_be_paid_off_in_time() {
        let mut bucket = Bucket::full(units(10), units(10), 0);
        bucket.settle(units(60));
        for (span_us, expected) in
            [(9 * SECOND_US, -units(50)), (2 * SECOND_US, -units(20)), (0, Units::ZERO)]
        {
            bucket.forgive(span_us);
            assert_eq!(bucket.level(), expected);
        }
        bucket.settle(-units(3));
        bucket.forgive(0);
        assert_eq!(bucket.level(), units(3), "what is there stays");
    }

    #[test]
    fn overflowing_tokens_are_returned() {
        let mut bucket = Bucket::full(units(10), units(15), 0);
        assert!(bucket.take(units(4), 0));
        assert_eq!(bucket.fill(SECOND_US), units(6));
        bucket.change(Units::ZERO, units(3), SECOND_US);
        assert!(bucket.take(units(5), 9 * SECOND_US));
        assert_eq!((bucket.level(), bucket.wait_us()), (-units(2), None));
    }
}
