//! Measures replication lag for monitoring: the age of the oldest chosen entry that a follower lacks.

use evenkeel_model::Slot;

/// With more points, every second one is dropped, so a long lag is measured more coarsely.
const POINTS_MAX: usize = 64;

/// When a partition's slots were first sampled as chosen, for those that some follower lacks.
#[derive(Default)]
pub(super) struct ChosenTimes(Vec<(Slot, u64)>);

impl ChosenTimes {
    /// Records a sample. `slowest` is the last slot that all followers have.
    pub fn record(&mut self, chosen: Slot, slowest: Slot, now_ns: u64) {
        self.0.retain(|(slot, _)| *slot > slowest);
        if self.0.len() >= POINTS_MAX {
            self.0 = self.0.iter().copied().step_by(2).collect();
        }
        if chosen > self.0.last().map_or(slowest, |(slot, _)| *slot) {
            self.0.push((chosen, now_ns));
        }
    }

    /// The lag of a follower whose log ends at `durable`.
    pub fn lag_ms(&self, durable: Slot, now_ns: u64) -> u64 {
        let missing = self.0.iter().find(|(slot, _)| *slot > durable);
        missing.map_or(0, |(_, at_ns)| now_ns.saturating_sub(*at_ns) / 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_grows_while_a_follower_stalls_and_ends_when_it_catches_up() {
        let mut times = ChosenTimes::default();
        let second_ns = 1_000_000_000;
        for second in 1..=1000 {
            times.record(Slot(second * 10), Slot(5), second * second_ns);
        }
        assert!(times.0.len() <= POINTS_MAX);
        let lags = [5, 9985, 9995, 10_000].map(|durable| times.lag_ms(Slot(durable), 1000 * second_ns));
        assert_eq!(lags, [999_000, 1000, 0, 0]);
        times.record(Slot(10_000), Slot(10_000), 1001 * second_ns);
        assert!(times.0.is_empty());
    }
}
