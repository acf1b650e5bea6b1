//! Hedged reads ("The Tail at Scale", Dean and Barroso, 2013).
//!
//! A state machine without a clock. It records get latencies and returns the hedge delay: the configured percentile,
//! recomputed after every thousand gets.

use crate::error::Error;
use std::time::Duration;

/// Gets per sampling window.
const WINDOW: usize = 1000;
/// The cost of a hedged request; each get earns [`HedgePolicy::extra_percent`].
const PRICE: u64 = 100;

/// When to also send a slow get to a second replica. The first response wins. Applies only to eventually consistent
/// gets, which any replica can serve.
///
/// Timers have millisecond resolution, so only longer waits are shortened.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HedgePolicy {
    /// A get is hedged when its latency exceeds this percentile of recent gets.
    pub percentile: f64,
    /// Maximum extra requests, as a percentage of gets.
    pub extra_percent: u32,
}

impl Default for HedgePolicy {
    fn default() -> Self {
        HedgePolicy { percentile: 95.0, extra_percent: 5 }
    }
}

/// Recent get latencies and the hedging budget.
pub struct Hedging {
    policy: HedgePolicy,
    recent: Vec<Duration>,
    /// The previous window's percentile; `None` during the first window.
    usual: Option<Duration>,
    earned: u64,
}

impl Hedging {
    /// Fails if the percentile is out of range.
    pub fn new(policy: HedgePolicy) -> Result<Hedging, Error> {
        if !(0.0..=100.0).contains(&policy.percentile) {
            let message = format!("hedge.percentile is {}; it must be from 0 to 100", policy.percentile);
            return Err(Error::invalid(message));
        }
        Ok(Hedging { policy, recent: Vec::with_capacity(WINDOW), usual: None, earned: 0 })
    }

    /// Records the start of a get and returns the hedge delay, if known.
    pub(crate) fn begin(&mut self) -> Option<Duration> {
        let extra = u64::from(self.policy.extra_percent);
        // Cap the budget at one window's worth, so that quiet hours cannot fund a flood when a replica slows down.
        self.earned = (self.earned + extra).min(extra * WINDOW as u64);
        self.usual
    }

    /// Withdraws one hedged request from the budget, if available.
    pub(crate) fn may_ask_again(&mut self) -> bool {
        let rest = self.earned.checked_sub(PRICE);
        self.earned = rest.unwrap_or(self.earned);
        rest.is_some()
    }

    /// Records a get's latency.
    pub fn answered(&mut self, took: Duration) {
        self.recent.push(took);
        if self.recent.len() == WINDOW {
            let rank = (self.policy.percentile * WINDOW as f64 / 100.0).ceil() as usize;
            let (_, usual, _) = self.recent.select_nth_unstable(rank.saturating_sub(1));
            self.usual = Some(*usual);
            self.recent.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hedging(percentile: f64, extra_percent: u32) -> Hedging {
        Hedging::new(HedgePolicy { percentile, extra_percent }).unwrap()
    }

    /// Gets that take 1 to `count` microseconds, in no order.
    fn answer(hedging: &mut Hedging, count: u64, factor: u64) {
        for at in 0..count {
            hedging.answered(Duration::from_micros((at * 7 % count + 1) * factor));
        }
    }

    #[test]
    fn what_is_usual_is_the_percentile_of_the_latest_thousand() {
        for (percentile, usual_us) in
            [(0.0, 1), (0.05, 1), (50.0, 500), (95.0, 950), (99.9, 999), (100.0, 1000)]
        {
            let mut hedging = hedging(percentile, 5);
            answer(&mut hedging, 999, 1);
            assert_eq!(hedging.begin(), None, "{percentile}: too little is known");
            hedging.answered(Duration::from_micros(1000));
            assert_eq!(hedging.begin(), Some(Duration::from_micros(usual_us)), "{percentile}");
            answer(&mut hedging, 1000, 3);
            assert_eq!(
                hedging.begin(),
                Some(Duration::from_micros(3 * usual_us)),
                "{percentile}: slower now"
            );
        }
    }

    #[test]
    fn second_requests_are_earned_by_gets_and_not_saved_for_long() {
        // Extra percent, gets, and how many of them may be sent twice.
        for (extra_percent, gets, expected) in
            [(0, 5000, 0), (5, 19, 0), (5, 20, 1), (5, 9000, 50), (100, 7, 7)]
        {
            let mut hedging = hedging(95.0, extra_percent);
            for _ in 0..gets {
                hedging.begin();
            }
            let allowed = (0..gets).take_while(|_| hedging.may_ask_again()).count();
            assert_eq!(allowed, expected, "{extra_percent} % of {gets}");
        }
    }

    #[test]
    fn a_percentile_that_is_none_is_refused() {
        for percentile in [-1.0, 100.1, f64::NAN] {
            let refused = Hedging::new(HedgePolicy { percentile, extra_percent: 5 });
            let Err(Error::Invalid { message }) = refused else { panic!("{percentile} is accepted") };
            assert!(message.contains("from 0 to 100"), "{message}");
        }
    }
}
