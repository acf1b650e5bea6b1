//! Per-partition admission control on a core.
//!
//! Load is write capacity units plus a third of read units. Each partition has an allocated capacity and may burst
//! above it while the core has headroom, so it can use its table's full throughput however skewed the keys are. Without
//! headroom each partition is held to its allocation, which no neighbour can take away.
//!
//! Source: "Amazon DynamoDB: A Scalable, Predictably Performant, and Fully Managed NoSQL Database Service" (USENIX ATC
//! 2022), on bursting and on the partition-level buckets behind global admission control.

use crate::{Bucket, Headroom};
use evenkeel_model::Units;

/// A partition may accumulate this much unused allocation as burst capacity.
const BURST_US_MAX: u64 = 300_000_000;
/// Debt that would take longer than this to repay is forgiven: it comes from requests admitted while there was
/// headroom.
pub(crate) const DEBT_US_MAX: u64 = 10_000_000;
/// Averaging window of the peak load.
const PEAK_WINDOW_US: u64 = 10_000_000;

/// The admission decision for a request to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Admit,
    /// Rejected: the partition has reached the per-partition cap.
    KeyRange,
    /// Rejected: its allocation is exhausted and the core has no headroom.
    NoRoom,
}

/// The usage and limits of one partition. Times are monotonic microseconds.
#[derive(Clone, Copy, Debug)]
pub struct Allocation {
    /// The per-partition cap; holds one second of tokens.
    cap: Bucket,
    /// The guaranteed allocation; holds one second of tokens.
    allocated: Bucket,
    /// Refill rate of the allocation bucket, per second.
    rate: Units,
    /// Burst capacity: the overflow of that bucket.
    savings: Units,
    /// The load since `counted_us`.
    used: Units,
    counted_us: u64,
    peak: Units,
}

/// Converts units over a time span to units per second.
pub(crate) fn per_second(units: Units, span_us: u64) -> Units {
    let rate = i128::from(units.0) * 1_000_000 / i128::from(span_us.max(1));
    Units(i64::try_from(rate).unwrap_or(i64::MAX))
}

impl Allocation {
    /// Starts with both the cap and the allocation at `cap` per second.
    pub fn new(cap: Units, now_us: u64) -> Allocation {
        let bucket = Bucket::full(cap, cap, now_us);
        let savings = Units::ZERO;
        let used = Units::ZERO;
        let peak = Units::ZERO;
        Allocation { cap: bucket, allocated: bucket, rate: cap, savings, used, counted_us: now_us, peak }
    }

    /// Sets the per-second limits. Must be called once per second while the partition is active, even if they are
    /// unchanged, and before the first request after an idle period.
    pub fn change(&mut self, cap: Units, allocated: Units, now_us: u64) {
        self.save(now_us);
        self.cap.change(cap, cap, now_us);
        self.allocated.change(allocated, allocated, now_us);
        self.rate = allocated;
        self.savings = self.savings.min(allocated.in_span(BURST_US_MAX));
        let span_us = now_us.saturating_sub(self.counted_us);
        if span_us >= PEAK_WINDOW_US {
            self.peak = self.peak.max(per_second(self.used, span_us));
            (self.used, self.counted_us) = (Units::ZERO, now_us);
        }
    }

    /// Decides whether to admit a load, and charges it if so.
    pub fn take(&mut self, load: Units, room: Headroom, now_us: u64) -> Verdict {
        self.save(now_us);
        self.cap.fill(now_us);
        if self.cap.level() <= Units::ZERO {
            return Verdict::KeyRange;
        }
        self.take_allocated(load, room, now_us)
    }

    /// The same for a load that the cap must not reject. It still counts against the cap.
    pub fn take_guaranteed(&mut self, load: Units, room: Headroom, now_us: u64) -> Verdict {
        self.save(now_us);
        self.cap.fill(now_us);
        self.take_allocated(load, room, now_us)
    }

    #[inline]
    fn take_allocated(&mut self, load: Units, room: Headroom, now_us: u64) -> Verdict {
        if !self.allocated.take(load, now_us) && !self.burst(load, room) {
            return Verdict::NoRoom;
        }
        self.cap.settle(load);
        self.used += load;
        Verdict::Admit
    }

    /// Charges the difference between a request's actual and prepaid cost. A negative amount is a refund.
    pub fn settle(&mut self, load: Units) {
        for bucket in [&mut self.cap, &mut self.allocated] {
            bucket.settle(load);
            bucket.forgive(DEBT_US_MAX);
        }
        self.used += load;
    }

    /// The highest 10 s average load so far, per second.
    pub fn peak(&self) -> Units {
        self.peak
    }

    /// Inherits the peak load of the parent partition.
    pub fn inherit(&mut self, peak: Units) {
        self.peak = self.peak.max(peak);
    }

    /// Admits a load above the allocation if there is headroom.
    fn burst(&mut self, load: Units, room: Headroom) -> bool {
        let debt = -self.allocated.level();
        assert!(debt >= Units::ZERO, "burst capacity is used only after the allocated capacity");
        let may = match room {
            Headroom::Plenty => true,
            Headroom::Scarce => self.savings > debt,
            Headroom::None => false,
        };
        if may {
            // Bursting with ample headroom is harmless and must not leave debt for later.
            self.allocated.forgive(0);
            if room == Headroom::Scarce {
                self.savings -= debt + load;
            }
        }
        may
    }

    /// Adds the bucket's overflow to the burst capacity.
    fn save(&mut self, now_us: u64) {
        let spilled = self.allocated.fill(now_us);
        if spilled > Units::ZERO {
            self.savings = (self.savings + spilled).min(self.rate.in_span(BURST_US_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    fn units(units: u64) -> Units {
        Units::whole(units)
    }

    /// A partition with a cap of 1,000 and an allocation of 100 per second.
    fn partition() -> Allocation {
        let mut allocation = Allocation::new(units(1000), 0);
        allocation.change(units(1000), units(100), 0);
        allocation
    }

    /// Requests five units per millisecond. Returns how many were admitted.
    fn flood(allocation: &mut Allocation, from_us: u64, seconds: u64, room: Headroom) -> u64 {
        let arrivals = (0..seconds * 5000).map(|turn| from_us + turn / 5 * 1000);
        arrivals.filter(|&now_us| allocation.take(Units::ONE, room, now_us) == Verdict::Admit).count() as u64
    }

    #[test]
    fn verdicts_match_the_decision_table() {
        let cases = [
            ("the cap is used up, regardless of headroom", 1000, 0, Headroom::Plenty, Verdict::KeyRange),
            ("allocated capacity remains", 99, 0, Headroom::None, Verdict::Admit),
            ("there is plenty of headroom", 500, 0, Headroom::Plenty, Verdict::Admit),
            ("little headroom, some burst capacity", 500, 60, Headroom::Scarce, Verdict::Admit),
            ("little headroom, no burst capacity", 500, 0, Headroom::Scarce, Verdict::NoRoom),
            ("no headroom, regardless of burst capacity", 500, 60, Headroom::None, Verdict::NoRoom),
        ];
        for (what, used, idle_seconds, room, expected) in cases {
            let mut allocation = partition();
            let now_us = idle_seconds * SECOND_US;
            assert_eq!(allocation.take(units(used), Headroom::Plenty, now_us), Verdict::Admit);
            assert_eq!(allocation.take(Units::ONE, room, now_us), expected, "{what}");
        }
    }

    #[test]
    fn overload_is_admitted_according_to_headroom() {
        let near = |taken: u64, expected: u64| taken.abs_diff(expected) <= expected / 100;
        let taken = flood(&mut partition(), 0, 10, Headroom::Plenty);
        assert!(near(taken, 11_000), "its cap, after one second of it: {taken}");
        let taken = flood(&mut partition(), 0, 10, Headroom::None);
        assert!(near(taken, 1_100), "its allocation, after one second of it: {taken}");
        let taken = flood(&mut partition(), 50 * SECOND_US, 100, Headroom::Scarce);
        assert!(near(taken, 15_100), "its allocation, and that of 50 seconds before: {taken}");
        let taken = flood(&mut partition(), 1000 * SECOND_US, 100, Headroom::Scarce);
        assert!(near(taken, 40_100), "it saves 300 seconds at most: {taken}");
    }

    #[test]
    fn usage_under_ample_headroom_is_not_charged_later() {
        let mut allocation = partition();
        flood(&mut allocation, 0, 10, Headroom::Plenty);
        allocation.settle(units(50));
        let taken = flood(&mut allocation, 11 * SECOND_US, 10, Headroom::None);
        assert!((950..1150).contains(&taken), "{taken}");
    }

    #[test]
    fn an_underestimated_cost_is_repaid_over_time() {
        let mut allocation = partition();
        assert_eq!(allocation.take(Units::ONE, Headroom::None, 0), Verdict::Admit);
        allocation.settle(units(299));
        assert_eq!(allocation.take(Units::ONE, Headroom::None, 2 * SECOND_US - 1000), Verdict::NoRoom);
        assert_eq!(allocation.take(Units::ONE, Headroom::None, 2 * SECOND_US + 1000), Verdict::Admit);
        // Thousands of requests may have been admitted while there was headroom.
        allocation.settle(units(900_000));
        assert_eq!(allocation.take(Units::ONE, Headroom::None, 13 * SECOND_US), Verdict::Admit);
    }

    #[test]
    fn the_peak_is_the_highest_average_of_ten_seconds() {
        let mut allocation = partition();
        for (second, load) in (0..40).zip([10, 30, 20, 0].into_iter().flat_map(|load| [load; 10])) {
            allocation.take(units(load), Headroom::Plenty, second * SECOND_US);
            allocation.change(units(1000), units(100), (second + 1) * SECOND_US);
        }
        assert_eq!(allocation.peak(), units(30));
        let mut child = partition();
        child.inherit(allocation.peak());
        assert_eq!(child.peak(), units(30));
    }
}
