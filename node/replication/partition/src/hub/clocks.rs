//! Detects time missed by the lease clock.
//!
//! When a hypervisor pauses a VM, its clock may stop while other machines wait out the lease and elect a new leader.
//! The CPU's cycle counter often keeps running. Each lease check therefore reads both clocks. If they have diverged,
//! all earlier leases are void. A machine without such a counter confirms its leases instead (`confirmations.rs`).

use std::cell::Cell;

/// Allowed divergence per comparison window. A lease spans few windows, so the total stays below the grantors' safety
/// margin.
const SKEW_NS_MAX: u64 = 1_000_000;
/// They may also diverge by 1/N of the elapsed time, which exceeds any clock slewing.
const RATE_SHARE: u64 = 500;
/// The comparison window, after which both readings are reset.
const WINDOW_NS: u64 = 150_000_000;
/// The second clock's rate is measured for at least this long before the clocks are compared.
const CALIBRATION_NS: u64 = 20_000_000;

/// Compares two clocks, of which the second has an unknown rate.
#[derive(Debug)]
pub(crate) struct Clocks {
    /// Since when the rate is measured.
    origin: Cell<Reading>,
    /// Since when they are compared.
    begun: Cell<Reading>,
    ns_per_tick: Cell<Option<f64>>,
    /// Whether they had diverged at the last comparison.
    diverged: Cell<bool>,
    is_recalibrating: Cell<bool>,
}

#[derive(Clone, Copy, Debug)]
struct Reading {
    now_ns: u64,
    ticks: u64,
}

impl Clocks {
    pub fn new((now_ns, ticks): (u64, u64)) -> Clocks {
        let begun = Reading { now_ns, ticks };
        Clocks {
            origin: Cell::new(begun),
            begun: Cell::new(begun),
            ns_per_tick: Cell::default(),
            diverged: Cell::default(),
            is_recalibrating: Cell::default(),
        }
    }

    /// Whether the rate was discarded, and no new one has held for a window yet. A pause may then go unnoticed.
    #[inline]
    pub fn is_recalibrating(&self) -> bool {
        self.is_recalibrating.get()
    }

    /// Whether the clocks have advanced equally since the last reading.
    pub fn agree(&self, (now_ns, ticks): (u64, u64)) -> bool {
        let begun = self.begun.get();
        let now = Reading { now_ns, ticks };
        let passed_ns = now_ns.saturating_sub(begun.now_ns);
        if let Some(ns_per_tick) = self.ns_per_tick.get() {
            let counted_ns = ticks.wrapping_sub(begun.ticks) as f64 * ns_per_tick;
            let may_differ_ns = SKEW_NS_MAX + passed_ns / RATE_SHARE;
            if (counted_ns - passed_ns as f64).abs() > may_differ_ns as f64 {
                // Twice in a row: this may be another machine, whose counter has another rate.
                if self.diverged.replace(true) {
                    self.ns_per_tick.set(None);
                    self.is_recalibrating.set(true);
                }
                self.origin.set(now);
                self.begun.set(now);
                return false;
            }
        }
        let least_ns = if self.ns_per_tick.get().is_some() { WINDOW_NS } else { CALIBRATION_NS };
        if passed_ns >= least_ns {
            let origin = self.origin.get();
            let measured_ns = now_ns - origin.now_ns;
            let prefixed = ticks.wrapping_sub(origin.ticks);
            if self
                .ns_per_tick
                .replace((prefixed > 0).then(|| measured_ns as f64 / prefixed as f64))
                .is_some()
            {
                self.is_recalibrating.set(false);
            }
            self.diverged.set(false);
            self.begun.set(now);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// A machine whose second clock has a rate of its own.
    struct Machine {
        clocks: Clocks,
        now_ns: u64,
        ticks: u64,
    }

    impl Machine {
        fn new() -> Machine {
            Machine { clocks: Clocks::new((5, 77)), now_ns: 5, ticks: 77 }
        }

        /// Advances both clocks, the second at `ticks_per_us`.
        fn agrees_after(&mut self, passed_ns: u64, ticks_per_us: u64) -> bool {
            self.now_ns += passed_ns;
            self.ticks += passed_ns / 1000 * ticks_per_us;
            self.clocks.agree((self.now_ns, self.ticks))
        }
    }

    #[test]
    fn synchronous_clocks_agree_at_any_read_interval() {
        for pause_ns in [1000, 30 * MS, 200 * MS, 3_600_000 * MS] {
            let mut machine = Machine::new();
            assert!((0..100_000).all(|_| machine.agrees_after(pause_ns, 2_900)), "{pause_ns}");
        }
    }

    #[test]
    fn a_pause_that_only_the_second_clock_has_counted_is_noticed_once() {
        let mut machine = Machine::new();
        assert!((0..30).all(|_| machine.agrees_after(10 * MS, 2_900)));
        for pause_ms in [3, 5_000] {
            machine.ticks += pause_ms * 1000 * 2_900;
            assert!(!machine.agrees_after(10 * MS, 2_900), "{pause_ms}");
            assert!((0..30).all(|_| machine.agrees_after(10 * MS, 2_900)), "{pause_ms}");
        }
    }

    #[test]
    fn two_pauses_shortly_after_one_another_are_both_noticed() {
        let mut machine = Machine::new();
        assert!((0..30).all(|_| machine.agrees_after(10 * MS, 2_900)));
        for _ in 0..2 {
            machine.ticks += 10 * 1000 * 2_900;
            assert!(!machine.agrees_after(MS, 2_900));
        }
        machine.ticks += 5_000 * 1000 * 2_900;
        assert!(machine.agrees_after(30 * MS, 2_900), "without a rate, a third pause goes unnoticed");
        assert!(machine.clocks.is_recalibrating(), "so the clocks vouch for no lease");
        for _ in 0..60 {
            _ = machine.agrees_after(10 * MS, 2_900);
        }
        assert!(!machine.clocks.is_recalibrating());
    }

    #[test]
    fn a_machine_that_has_moved_to_a_faster_processor_learns_its_rate() {
        let mut machine = Machine::new();
        assert!((0..30).all(|_| machine.agrees_after(10 * MS, 2_900)));
        let doubts = (0..300).filter(|_| !machine.agrees_after(10 * MS, 3_500)).count();
        assert_eq!(doubts, 2);
        machine.ticks += 10 * 1000 * 3_500;
        assert!(!machine.agrees_after(MS, 3_500));
    }
}
