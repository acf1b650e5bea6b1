//! What one partition may take of its core.
//!
//! Loads are capacity units of writes, and a third of those of reads. Each partition has an allotment of its own, and may
//! take more as long as there is room: so it may use all of what its table was promised, wherever the keys lie that are
//! asked for. When there is none, each is left with its allotment, and no neighbour can take that away.
//!
//! Source: "Amazon DynamoDB: A Scalable, Predictably Performant, and Fully Managed NoSQL Database Service" (USENIX ATC
//! 2022), on bursting, and on the buckets of partitions that stay behind global admission control.

use crate::{Bucket, Room};
use evenkeel_model::Units;

/// So much of its allotment a partition may save up.
const SAVED_US_MAX: u64 = 300_000_000;
/// More debt than it could pay off in this time is forgotten: it comes from requests that began while there was room.
const DEBT_US_MAX: u64 = 10_000_000;
/// The time over which the highest load is averaged.
const PEAK_OVER_US: u64 = 10_000_000;

/// Whether a partition may take a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It may.
    Go,
    /// No: it takes as much already as any partition may.
    KeyRange,
    /// No: it has used up its allotment, and there is no room for more.
    NoRoom,
}

/// What one partition takes and may take. Times are microseconds of a clock that never goes back.
#[derive(Clone, Copy, Debug)]
pub struct Allotment {
    /// What any partition may take, one second deep.
    cap: Bucket,
    /// What it may take whatever others do, one second deep.
    allotted: Bucket,
    /// What comes into the second bucket in a second.
    rate: Units,
    /// What has not fitted in there.
    savings: Units,
    /// The load since `counted_us`.
    used: Units,
    counted_us: u64,
    peak: Units,
}

/// What so much in this time is in a second.
pub(crate) fn per_second(units: Units, span_us: u64) -> Units {
    let rate = i128::from(units.0) * 1_000_000 / i128::from(span_us.max(1));
    Units(i64::try_from(rate).unwrap_or(i64::MAX))
}

impl Allotment {
    /// Of a partition that may take `cap` a second, and is allotted all of it.
    pub fn new(cap: Units, now_us: u64) -> Allotment {
        let bucket = Bucket::full(cap, cap, now_us);
        let (savings, used, peak) = (Units::ZERO, Units::ZERO, Units::ZERO);
        Allotment { cap: bucket, allotted: bucket, rate: cap, savings, used, counted_us: now_us, peak }
    }

    /// Changes what it may take in a second from now on. While the partition takes anything, and before it does so after a
    /// rest, this must be called once a second, whether anything has changed or not.
    pub fn change(&mut self, cap: Units, allotted: Units, now_us: u64) {
        self.save(now_us);
        self.cap.change(cap, cap, now_us);
        self.allotted.change(allotted, allotted, now_us);
        self.rate = allotted;
        self.savings = self.savings.min(allotted.in_span(SAVED_US_MAX));
        let span_us = now_us.saturating_sub(self.counted_us);
        if span_us >= PEAK_OVER_US {
            self.peak = self.peak.max(per_second(self.used, span_us));
            (self.used, self.counted_us) = (Units::ZERO, now_us);
        }
    }

    /// Takes a load, if the verdict is that it may.
    pub fn take(&mut self, load: Units, room: Room, now_us: u64) -> Verdict {
        self.save(now_us);
        self.cap.fill(now_us);
        if self.cap.level() <= Units::ZERO {
            return Verdict::KeyRange;
        }
        if !self.allotted.take(load, now_us) && !self.burst(load, room) {
            return Verdict::NoRoom;
        }
        self.cap.take(load, now_us);
        self.used += load;
        Verdict::Go
    }

    /// Takes what a request has cost beyond what was taken for it before; gives back a negative amount.
    pub fn settle(&mut self, load: Units) {
        for bucket in [&mut self.cap, &mut self.allotted] {
            bucket.settle(load);
            bucket.forgive(DEBT_US_MAX);
        }
        self.used += load;
    }

    /// The highest load of 10 s so far, a second.
    pub fn peak(&self) -> Units {
        self.peak
    }

    /// Goes on from the highest load of the partition that this one was a part of.
    pub fn inherit(&mut self, peak: Units) {
        self.peak = self.peak.max(peak);
    }

    /// Takes a load although the allotment is used up, if there is room.
    fn burst(&mut self, load: Units, room: Room) -> bool {
        let debt = -self.allotted.level();
        assert!(debt >= Units::ZERO, "burst capacity is used only after the allocated capacity");
        let may = match room {
            Room::Plenty => true,
            Room::Scarce => self.savings > debt,
            Room::None => false,
        };
        if may {
            // What is taken while there is plenty harms nobody, and must not count when that is over.
            self.allotted.forgive(0);
            if room == Room::Scarce {
                self.savings -= debt + load;
            }
        }
        may
    }

    /// Keeps what does not fit into the bucket.
    fn save(&mut self, now_us: u64) {
        let spilled = self.allotted.fill(now_us);
        if spilled > Units::ZERO {
            self.savings = (self.savings + spilled).min(self.rate.in_span(SAVED_US_MAX));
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

    /// A partition that may take 1,000 a second, and is allotted 100.
    fn partition() -> Allotment {
        let mut allotment = Allotment::new(units(1000), 0);
        allotment.change(units(1000), units(100), 0);
        allotment
    }

    /// Asks for five a millisecond; yields how much was taken.
    fn flood(allotment: &mut Allotment, from_us: u64, seconds: u64, room: Room) -> u64 {
        let asked = (0..seconds * 5000).map(|turn| from_us + turn / 5 * 1000);
        asked.filter(|&now_us| allotment.take(Units::ONE, room, now_us) == Verdict::Go).count() as u64
    }

    #[test]
    fn each_line_of_the_table_has_its_verdict() {
        let cases = [
            ("the cap is used up, whatever room there is", 1000, 0, Room::Plenty, Verdict::KeyRange),
            ("something is left of the allotment", 99, 0, Room::None, Verdict::Go),
            ("there is plenty of room", 500, 0, Room::Plenty, Verdict::Go),
            ("room is scarce, and it has saved something", 500, 60, Room::Scarce, Verdict::Go),
            ("room is scarce, and it has saved nothing", 500, 0, Room::Scarce, Verdict::NoRoom),
            ("there is no room, whatever it has saved", 500, 60, Room::None, Verdict::NoRoom),
        ];
        for (what, used, idle_seconds, room, expected) in cases {
            let (mut allotment, now_us) = (partition(), idle_seconds * SECOND_US);
            assert_eq!(allotment.take(units(used), Room::Plenty, now_us), Verdict::Go);
            assert_eq!(allotment.take(Units::ONE, room, now_us), expected, "{what}");
        }
    }

    #[test]
    fn a_flood_gets_what_the_room_allows() {
        let near = |taken: u64, expected: u64| taken.abs_diff(expected) <= expected / 100;
        let taken = flood(&mut partition(), 0, 10, Room::Plenty);
        assert!(near(taken, 11_000), "its cap, after one second of it: {taken}");
        let taken = flood(&mut partition(), 0, 10, Room::None);
        assert!(near(taken, 1_100), "its allotment, after one second of it: {taken}");
        let taken = flood(&mut partition(), 50 * SECOND_US, 100, Room::Scarce);
        assert!(near(taken, 15_100), "its allotment, and that of 50 seconds before: {taken}");
        let taken = flood(&mut partition(), 1000 * SECOND_US, 100, Room::Scarce);
        assert!(near(taken, 40_100), "it saves 300 seconds at most: {taken}");
    }

    #[test]
    fn what_was_taken_while_there_was_plenty_does_not_count_later() {
        let mut allotment = partition();
        flood(&mut allotment, 0, 10, Room::Plenty);
        allotment.settle(units(50));
        let taken = flood(&mut allotment, 11 * SECOND_US, 10, Room::None);
        assert!((950..1150).contains(&taken), "{taken}");
    }

    #[test]
    fn a_request_that_costs_more_than_it_seemed_to_is_paid_off_in_time() {
        let mut allotment = partition();
        assert_eq!(allotment.take(Units::ONE, Room::None, 0), Verdict::Go);
        allotment.settle(units(299));
        assert_eq!(allotment.take(Units::ONE, Room::None, 2 * SECOND_US - 1000), Verdict::NoRoom);
        assert_eq!(allotment.take(Units::ONE, Room::None, 2 * SECOND_US + 1000), Verdict::Go);
        // Thousands of requests may have begun while there was room.
        allotment.settle(units(900_000));
        assert_eq!(allotment.take(Units::ONE, Room::None, 13 * SECOND_US), Verdict::Go);
    }

    #[test]
    fn the_peak_is_the_highest_average_of_ten_seconds() {
        let mut allotment = partition();
        for (second, load) in (0..40).zip([10, 30, 20, 0].into_iter().flat_map(|load| [load; 10])) {
            allotment.take(units(load), Room::Plenty, second * SECOND_US);
            allotment.change(units(1000), units(100), (second + 1) * SECOND_US);
        }
        assert_eq!(allotment.peak(), units(30));
        let mut half = partition();
        half.inherit(allotment.peak());
        assert_eq!(half.peak(), units(30));
    }
}
