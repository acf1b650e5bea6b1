//! Estimates a core's headroom.
//!
//! Whichever resource a core lacks, its tasks run late. Headroom is therefore derived from the lag of a recurring
//! timer.

/// Maximum average timer lag with ample headroom, in microseconds. A busy core without a backlog lags by up to a
/// millisecond, because timers are polled between batches of requests.
const PLENTY_US_MAX: f64 = 2_000.0;
/// Average lag above which there is no headroom.
const SCARCE_US_MAX: f64 = 10_000.0;
/// Lag samples are clamped to this: a past stall of the machine says nothing about current load.
const LATE_US_MAX: u64 = 40_000;
/// Averaging window of the lag.
const AVERAGING_US: f64 = 1_000_000.0;

/// Headroom level. Less headroom compares greater, so levels combine by maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Headroom {
    /// Enough for all partitions to burst.
    #[default]
    Plenty,
    Scarce,
    None,
}

/// The timer lag of a core. Times are monotonic microseconds.
#[derive(Clone, Copy, Debug)]
pub struct TimerLag {
    average_us: f64,
    sampled_us: u64,
}

impl TimerLag {
    /// Starts as for an idle core.
    pub fn new(now_us: u64) -> TimerLag {
        TimerLag { average_us: 0.0, sampled_us: now_us }
    }

    /// Records a timer's lag, weighted by the time since the previous sample.
    pub fn record(&mut self, late_us: u64, now_us: u64) {
        let span_us = now_us.saturating_sub(self.sampled_us) as f64;
        let weight = (span_us / AVERAGING_US).min(1.0);
        self.average_us += (late_us.min(LATE_US_MAX) as f64 - self.average_us) * weight;
        assert!(self.average_us >= 0.0, "the average delay is a non-negative number");
        self.sampled_us = now_us;
    }

    pub fn room(&self) -> Headroom {
        match self.average_us {
            late_us if late_us <= PLENTY_US_MAX => Headroom::Plenty,
            late_us if late_us <= SCARCE_US_MAX => Headroom::Scarce,
            _ => Headroom::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE_US: u64 = 20_000;

    /// Fires timers for `seconds`, each `late_us` late. Returns the end time.
    fn run(lateness: &mut TimerLag, from_us: u64, seconds: u64, late_us: u64) -> u64 {
        let mut now_us = from_us;
        while now_us < from_us + seconds * 1_000_000 {
            now_us += PAUSE_US + late_us;
            lateness.record(late_us, now_us);
        }
        now_us
    }

    #[test]
    fn headroom_follows_timer_lag() {
        for (late_us, expected) in [
            (0, Headroom::Plenty),
            (1_900, Headroom::Plenty),
            (3_000, Headroom::Scarce),
            (9_000, Headroom::Scarce),
            (12_000, Headroom::None),
            (900_000, Headroom::None),
        ] {
            let mut lateness = TimerLag::new(0);
            run(&mut lateness, 0, 6, late_us);
            assert_eq!(lateness.room(), expected, "{late_us}");
        }
    }

    #[test]
    fn a_pause_of_the_whole_machine_is_soon_forgotten() {
        let mut lateness = TimerLag::new(0);
        lateness.record(5_000_000, 5_020_000);
        assert_eq!(lateness.room(), Headroom::None);
        run(&mut lateness, 5_020_000, 4, 0);
        assert_eq!(lateness.room(), Headroom::Plenty);
    }

    #[test]
    fn one_late_timer_among_many_does_not_matter() {
        let mut lateness = TimerLag::new(0);
        let now_us = run(&mut lateness, 0, 2, 0);
        lateness.record(30_000, now_us + PAUSE_US + 30_000);
        assert_eq!(lateness.room(), Headroom::Plenty);
    }

    #[test]
    fn less_headroom_compares_greater() {
        assert_eq!(Headroom::Plenty.max(Headroom::Scarce), Headroom::Scarce);
        assert_eq!(Headroom::None.max(Headroom::Scarce), Headroom::None);
    }
}
