//! The consistency that a read gets.
//!
//! Without a zone or hedging no replica is better than the leader, so an eventually consistent read is made consistent at no
//! cost. It must still succeed without a quorum. If it finds no leader, it therefore falls back to any replica, and so do
//! the client's further reads for a while.

use crate::{Caller, Consistency, Error, Options, Transport};
use std::sync::atomic::Ordering;

/// Reads skip the search for a leader for this long. By then a replica without one flags its responses as stale, and each of
/// those extends the time.
const LEADERLESS_US: u64 = 5_000_000;

/// How to make the next attempt at a read.
pub struct ReadPlan<'a, T: Transport> {
    pub consistency: Consistency,
    pub options: Options<'a, T>,
}

impl<T: Transport> Caller<'_, T> {
    #[inline]
    pub fn plan_read<'a>(self, requested: Consistency, options: Options<'a, T>) -> ReadPlan<'a, T> {
        let state = self.0.state();
        let has_choice = state.zone.is_some() || state.hedging.is_some();
        if requested == Consistency::Strong || has_choice || self.is_leaderless() {
            return ReadPlan { consistency: requested, options };
        }
        ReadPlan { consistency: Consistency::Strong, options: Options { has_fallback: true, ..options } }
    }

    /// Changes the plan if another attempt may succeed after this error, and returns whether it did.
    pub fn fall_back(self, plan: &mut ReadPlan<'_, T>, error: &Error) -> bool {
        let falls_back = plan.options.has_fallback && matches!(error, Error::Unavailable { .. });
        if falls_back {
            self.record_leaderless();
            plan.consistency = Consistency::Eventual;
            plan.options = Options { has_fallback: false, now: None, ..plan.options };
        }
        falls_back
    }

    pub(crate) fn record_leaderless(self) {
        let until_us = self.0.microseconds(self.0.now()) + LEADERLESS_US;
        self.0.state().leaderless_until_us.store(until_us, Ordering::Relaxed);
    }

    fn is_leaderless(self) -> bool {
        let until_us = self.0.state().leaderless_until_us.load(Ordering::Relaxed);
        until_us > 0 && self.0.microseconds(self.0.now()) < until_us
    }
}
