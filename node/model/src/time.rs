//! Timestamps of writes: a hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014).

use rkyv::{Archive, Deserialize, Serialize};

/// Nanoseconds since the Unix epoch, made strictly increasing within a partition.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct Timestamp(pub u64);

impl From<&ArchivedTimestamp> for Timestamp {
    fn from(archived: &ArchivedTimestamp) -> Self {
        Timestamp(archived.0.into())
    }
}

/// Returns timestamps that follow the wall clock and never repeat or go back, whatever the wall clock does.
#[derive(Clone, Copy, Debug, Default)]
pub struct HybridClock {
    last: Timestamp,
}

impl HybridClock {
    /// A clock that continues after `last`, the greatest timestamp seen so far.
    pub fn after(last: Timestamp) -> Self {
        HybridClock { last }
    }

    /// Observes a remote timestamp, so that the next one is greater.
    pub fn observe(&mut self, seen: Timestamp) {
        self.last = self.last.max(seen);
    }

    /// The next timestamp at wall-clock time `now_ns` (nanoseconds since the Unix epoch).
    pub fn tick(&mut self, now_ns: u64) -> Timestamp {
        let next = now_ns.max(self.last.0.checked_add(1).expect("the year 2554 is far away"));
        self.last = Timestamp(next);
        self.last
    }
}

/// Elapsed time derived from entry timestamps, so it is the same on every replica. Each step is capped at a few
/// seconds, so a forward clock jump expires nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTime {
    /// The greatest timestamp so far.
    pub last: Timestamp,
    /// Nanoseconds that have passed.
    pub elapsed_ns: u64,
}

impl LogTime {
    /// The cap on one step, in nanoseconds.
    pub const STEP_NS_MAX: u64 = 5_000_000_000;

    /// Advances to an entry's timestamp and returns the elapsed nanoseconds.
    pub fn advance(&mut self, to: Timestamp) -> u64 {
        let step_ns = to.0.saturating_sub(self.last.0);
        if self.last != Timestamp::default() {
            self.elapsed_ns += step_ns.min(LogTime::STEP_NS_MAX);
        }
        self.last = self.last.max(to);
        self.elapsed_ns
    }
}

/// Formats Unix milliseconds like `2026-01-02T03:04:05.678Z`.
pub fn time_text(ms: u64) -> String {
    let (days, ms) = (ms / 86_400_000, ms % 86_400_000);
    let (year, month, day) = date_of(days);
    let (hour, minute, second) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", ms % 1000)
}

/// Year, month and day, by the days since the Unix epoch. Years are taken to begin in March, so that a leap day ends one.
fn date_of(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day_of_month = day - (153 * month + 2) / 5 + 1;
    let is_next_year = u64::from(month >= 10);
    (400 * era + year + is_next_year, month + 3 - 12 * is_next_year, day_of_month)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_goes_back_still_yields_rising_timestamps() {
        let mut clock = HybridClock::after(Timestamp(10));
        let stamps: Vec<u64> = [5, 20, 20, 7, 30].into_iter().map(|now| clock.tick(now).0).collect();
        assert_eq!(stamps, [11, 20, 21, 22, 30]);
    }

    #[test]
    fn in_a_log_time_passes_by_small_steps_only() {
        let mut time = LogTime::default();
        let second = 1_000_000_000;
        let passed: Vec<u64> = [100, 101, 100, 4000, 4002]
            .iter()
            .map(|at| time.advance(Timestamp(at * second)) / second)
            .collect();
        assert_eq!(passed, [0, 1, 1, 6, 8]);
    }
}
