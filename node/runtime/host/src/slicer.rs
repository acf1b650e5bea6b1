//! Time slices for background work that must keep up with requests.

use crate::runtime::{Runtime, STARVATION_NS, Urgency};
use std::cell::Cell;

/// Longest time slice of urgent work on a saturated core.
const CATCH_UP_NS_MAX: u64 = 500_000;

/// Yields to requests, but keeps up with them: if they saturate the core, the next slice is longer.
pub struct Slicer<R> {
    runtime: R,
    urgency: Urgency,
    /// The end of a longer slice.
    catch_up_until_ns: Cell<u64>,
}

impl<R: Runtime> Slicer<R> {
    pub fn new(runtime: &R, urgency: Urgency) -> Self {
        Slicer { runtime: runtime.clone(), urgency, catch_up_until_ns: Cell::new(0) }
    }

    /// Yields if the slice is over. For work under full pressure.
    pub async fn yield_if_due(&self) {
        self.yield_under(|| 1.0).await;
    }

    /// Yields if the slice is over, and returns for how long. `pressure`, from 0 to 1, scales the longer slices.
    pub async fn yield_under(&self, pressure: impl Fn() -> f64) -> u64 {
        if !self.runtime.is_slice_over() {
            return 0;
        }
        let start_ns = self.runtime.now_ns();
        if start_ns < self.catch_up_until_ns.get() {
            return 0;
        }
        self.runtime.yield_to_requests(self.urgency).await;
        let now_ns = self.runtime.now_ns();
        self.catch_up_until_ns.set(now_ns + catch_up_ns(now_ns - start_ns, pressure()));
        now_ns - start_ns
    }
}

/// How long work may run after waiting. Under full pressure it gets half of a saturated core.
fn catch_up_ns(waited_ns: u64, pressure: f64) -> u64 {
    // The scheduler's clock is approximate, and its interval may have begun before this wait.
    let is_saturated = waited_ns >= STARVATION_NS * 3 / 4;
    if is_saturated { CATCH_UP_NS_MAX.min((waited_ns as f64 * pressure.min(1.0)) as u64) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_grow_only_for_urgent_work_on_a_saturated_core() {
        let cases = [(100, 1.0), (400, 0.0), (400, 0.5), (400, 2.0), (9000, 1.0)];
        let slices_us = cases.map(|(waited_us, pressure)| catch_up_ns(waited_us * 1000, pressure) / 1000);
        assert_eq!(slices_us, [0, 0, 200, 400, 500]);
    }
}
