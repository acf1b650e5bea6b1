//! A machine's clock: it runs a little fast or slow, the rate changes, and it never goes back.

/// The denominator of ppm.
const MILLION: i128 = 1_000_000;

/// Maps true time to the time that a machine's clock shows. Both are in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Clock {
    true_ns: u64,
    local_ns: u64,
    fast_ppm: i32,
}

impl Clock {
    /// A clock that shows `local_ns` now.
    pub fn new(true_ns: u64, local_ns: u64, fast_ppm: i32) -> Clock {
        Clock { true_ns, local_ns, fast_ppm }
    }

    /// What it shows at a time that is not before its last change.
    pub fn local_ns(&self, true_ns: u64) -> u64 {
        let passed = i128::from(true_ns.saturating_sub(self.true_ns));
        let local = i128::from(self.local_ns) + passed * (MILLION + i128::from(self.fast_ppm)) / MILLION;
        u64::try_from(local).expect("runs are shorter than centuries")
    }

    /// The first time at which it shows `local_ns` or more.
    pub fn true_ns(&self, local_ns: u64) -> u64 {
        let left = i128::from(local_ns.saturating_sub(self.local_ns)) * MILLION;
        let rate = MILLION + i128::from(self.fast_ppm);
        self.true_ns + u64::try_from((left + rate - 1) / rate).expect("runs are shorter than centuries")
    }

    /// Runs at another rate from now on.
    pub fn set_rate(&mut self, true_ns: u64, fast_ppm: i32) {
        *self = Clock::new(true_ns.max(self.true_ns), self.local_ns(true_ns), fast_ppm);
    }

    /// Pauses the clock. Returns when it resumes.
    pub fn pause(&mut self, true_ns: u64, for_ns: u64) -> u64 {
        *self = Clock::new(true_ns.max(self.true_ns) + for_ns, self.local_ns(true_ns), self.fast_ppm);
        self.true_ns
    }

    /// Resumes a paused clock.
    pub fn resume(&mut self, true_ns: u64) {
        self.true_ns = self.true_ns.min(true_ns);
    }
}
