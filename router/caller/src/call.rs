//! The retry state machine of one request.
//!
//! | outcome | read | write with a token | other write |
//! |---|---|---|---|
//! | another replica leads | follow redirect | follow redirect | follow redirect |
//! | no leader yet | wait, retry | wait, retry | wait, retry |
//! | retryable rejection | retry | retry | retry |
//! | permanent rejection | fail | fail | fail |
//! | leadership lost in flight | retry | retry | outcome unknown |
//! | WAL failure | next replica | next replica | outcome unknown |
//! | corrupt page | next replica, once | fail | fail |
//! | connection lost before sending | next replica | next replica | next replica |
//! | connection lost after sending | next replica | next replica | outcome unknown |
//! | timeout before sending | expired | expired | expired |
//! | timeout after sending | expired | outcome unknown | outcome unknown |
//!
//! A write with a token is applied once, however often it is retried. A write without one is never repeated here,
//! because only the caller knows whether that is safe. Once a write attempt may have taken effect, the call ends with
//! either a response or an unknown outcome.
//!
//! Retries use exponential backoff with full jitter ("Exponential Backoff And Jitter", AWS Architecture Blog, 2015),
//! end before the deadline, and are charged to the client's [`RetryBudget`]. The first retry after
//! [`RefusalCode::WrongPartition`], the first after a lost connection, and redirects to a leader are free: they mean
//! that the data moved, not that the cluster is overloaded. Without a leader, calls poll slowly until the deadline, so
//! that an election causes no retry storm. They also do if replicas keep redirecting to one that has lost the partition.

use crate::budget::RetryBudget;
use evenkeel_model::backoff::Backoff;
use evenkeel_wire::RefusalCode;

/// Whether a request has side effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No side effects; safe to retry.
    Read,
    /// May have been applied even if no response arrived.
    Write,
    /// A write with an idempotency token, applied only once if retried.
    RepeatableWrite,
}

/// How an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The node rejected the request.
    Refusal(RefusalCode),
    /// The node rejected the request with an unknown code.
    UnknownRefusal,
    /// The request must go to another replica; it had no effect.
    Redirect {
        /// Whether that replica is known and can be tried immediately.
        known: bool,
    },
    /// There was no connection, or it broke.
    ConnectionLost {
        /// Whether the request may have reached the node.
        sent: bool,
    },
    /// The deadline passed without a response.
    Timeout {
        /// Whether the request may have reached the node.
        sent: bool,
    },
}

/// Why a call ends without success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GiveUpReason {
    /// Permanently rejected; no effect.
    Refused,
    /// Temporarily rejected until time or retries ran out; no effect.
    Busy,
    /// The node is unreachable or its WAL has failed; no effect.
    Unavailable,
    /// The deadline passed; no effect.
    Expired,
    /// The write may or may not have been applied.
    OutcomeUnknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Retry { after_us: u64, refresh_route: bool },
    GiveUp(GiveUpReason),
}

/// Retry limits and backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
#[non_exhaustive]
pub struct RetryPolicy {
    /// Maximum attempts per call.
    pub attempts_max: u32,
    /// Longest wait before the second attempt; it doubles with each further one.
    pub backoff_first_us: u64,
    /// Longest wait before any attempt.
    pub backoff_max_us: u64,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy { attempts_max: 8, backoff_first_us: 5_000, backoff_max_us: 500_000 }
    }
}

#[derive(Clone, Debug)]
pub struct Call {
    policy: RetryPolicy,
    effect: Effect,
    deadline_us: u64,
    /// When it stops waiting for a leader.
    leader_deadline_us: u64,
    attempts: u32,
    /// Whether the free retry of this kind has been used.
    redirected: bool,
    moved: bool,
    /// Whether the last attempt ended in a redirect to a leader.
    follows_redirect: bool,
    /// Whether a replica has reported a corrupt page.
    corrupt: bool,
    /// The number of redirects with and without a known leader.
    redirects: u32,
    leaderless: u32,
    /// Whether an attempt may have changed something.
    uncertain: bool,
}

/// Maximum redirects followed without backoff.
const FREE_REDIRECTS_MAX: u32 = 3;
/// The first and the longest wait while there is no leader; half of it is jitter.
const NO_LEADER_FIRST_US: u64 = 20_000;
const NO_LEADER_MAX_US: u64 = 200_000;
/// A failover usually takes less than this.
const ELECTION_US: u64 = 2_000_000;

impl Call {
    /// A call whose first attempt begins now and that must end by `deadline_us`.
    pub fn new(policy: RetryPolicy, effect: Effect, deadline_us: u64) -> Call {
        Call {
            policy,
            effect,
            deadline_us,
            leader_deadline_us: deadline_us,
            attempts: 1,
            redirected: false,
            moved: false,
            follows_redirect: false,
            corrupt: false,
            redirects: 0,
            leaderless: 0,
            uncertain: false,
        }
    }

    /// Leaves time for a fallback. A node holds a request for up to half of its time while it has no leader, so the call
    /// ends after one such wait.
    pub fn limit_wait_for_leader(&mut self, now_us: u64) {
        self.leader_deadline_us = now_us + (self.time_left_us(now_us) / 3).min(ELECTION_US);
    }

    /// Attempts so far, including the one in flight.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Whether an attempt may have changed something.
    pub fn is_uncertain(&self) -> bool {
        self.uncertain
    }

    /// Microseconds left at time `now_us`.
    pub fn time_left_us(&self, now_us: u64) -> u64 {
        self.deadline_us.saturating_sub(now_us)
    }

    /// Decides whether to retry. For `requests_total` see [`RetryBudget::withdraw`]; `random` must be a fresh random
    /// number.
    pub fn handle_outcome(
        &mut self,
        outcome: Outcome,
        budget: &mut RetryBudget,
        requests_total: u64,
        now_us: u64,
        random: u64,
    ) -> Decision {
        let follows_redirect = self.follows_redirect;
        self.follows_redirect = outcome == Outcome::Redirect { known: true };
        let decision = match outcome {
            Outcome::Redirect { known } => self.follow(known, now_us, random),
            Outcome::Refusal(RefusalCode::WrongPartition) if !self.redirected => {
                self.redirected = true;
                self.redirect(now_us)
            }
            // The other replicas follow a leader that has restarted without its data, until its lease ends. Charged
            // retries would run out before that.
            Outcome::Refusal(RefusalCode::WrongPartition) if follows_redirect => {
                self.follow(false, now_us, random)
            }
            Outcome::Refusal(code) if code.is_retryable() => {
                let refresh_route = code == RefusalCode::WrongPartition;
                self.retry(GiveUpReason::Busy, refresh_route, budget, requests_total, now_us, random)
            }
            Outcome::Refusal(RefusalCode::Unknown) => self.lost(true, budget, requests_total, now_us, random),
            Outcome::Refusal(RefusalCode::Failed) => self.lost(true, budget, requests_total, now_us, random),
            Outcome::Refusal(RefusalCode::Damaged) => self.retry_corrupt(now_us),
            Outcome::Refusal(RefusalCode::Forgotten) => {
                self.uncertain = true;
                Decision::GiveUp(GiveUpReason::Refused)
            }
            Outcome::Refusal(RefusalCode::Expired) => Decision::GiveUp(GiveUpReason::Expired),
            Outcome::Refusal(_) | Outcome::UnknownRefusal => Decision::GiveUp(GiveUpReason::Refused),
            Outcome::ConnectionLost { sent } => self.lost(sent, budget, requests_total, now_us, random),
            Outcome::Timeout { sent } => {
                self.uncertain |= sent;
                Decision::GiveUp(GiveUpReason::Expired)
            }
        };
        let unknown = self.uncertain && self.effect != Effect::Read;
        match decision {
            Decision::GiveUp(_) if unknown => Decision::GiveUp(GiveUpReason::OutcomeUnknown),
            decision => decision,
        }
    }

    /// Handles an attempt without a response, which may have taken effect if `sent`. Another replica can be tried.
    fn lost(
        &mut self,
        sent: bool,
        budget: &mut RetryBudget,
        requests_total: u64,
        now_us: u64,
        random: u64,
    ) -> Decision {
        self.uncertain |= sent;
        if sent && self.effect == Effect::Write {
            return Decision::GiveUp(GiveUpReason::OutcomeUnknown);
        }
        if !self.moved && self.attempts < self.policy.attempts_max && self.time_left_us(now_us) > 0 {
            self.moved = true;
            self.attempts += 1;
            return Decision::Retry { after_us: 0, refresh_route: false };
        }
        self.retry(GiveUpReason::Unavailable, false, budget, requests_total, now_us, random)
    }

    /// Another replica may have an intact page and be allowed to serve the read.
    fn retry_corrupt(&mut self, now_us: u64) -> Decision {
        if self.corrupt || self.effect != Effect::Read || self.time_left_us(now_us) == 0 {
            return Decision::GiveUp(GiveUpReason::Refused);
        }
        self.corrupt = true;
        self.attempts += 1;
        Decision::Retry { after_us: 0, refresh_route: false }
    }

    /// Follows a redirect, or waits for a leader.
    fn follow(&mut self, known: bool, now_us: u64, random: u64) -> Decision {
        let after_us = if known && self.redirects < FREE_REDIRECTS_MAX {
            self.redirects += 1;
            0
        } else {
            let half_us = Backoff::new(NO_LEADER_FIRST_US, NO_LEADER_MAX_US).delay_after(self.leaderless) / 2;
            self.leaderless += 1;
            half_us + random % (half_us + 1)
        };
        let deadline_us = if after_us == 0 { self.deadline_us } else { self.leader_deadline_us };
        if now_us + after_us >= deadline_us {
            return Decision::GiveUp(GiveUpReason::Unavailable);
        }
        Decision::Retry { after_us, refresh_route: false }
    }

    fn redirect(&mut self, now_us: u64) -> Decision {
        if self.attempts >= self.policy.attempts_max || self.time_left_us(now_us) == 0 {
            return Decision::GiveUp(GiveUpReason::Busy);
        }
        self.attempts += 1;
        Decision::Retry { after_us: 0, refresh_route: true }
    }

    fn retry(
        &mut self,
        otherwise: GiveUpReason,
        refresh_route: bool,
        budget: &mut RetryBudget,
        requests_total: u64,
        now_us: u64,
        random: u64,
    ) -> Decision {
        let backoff = Backoff::new(self.policy.backoff_first_us, self.policy.backoff_max_us);
        let longest_us = backoff.delay_after(self.attempts.saturating_sub(1));
        let after_us = random % (longest_us + 1);
        let in_time = after_us < self.time_left_us(now_us);
        if self.attempts >= self.policy.attempts_max || !in_time || !budget.withdraw(now_us, requests_total) {
            return Decision::GiveUp(otherwise);
        }
        self.attempts += 1;
        Decision::Retry { after_us, refresh_route }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::BudgetPolicy;
    use Effect::{Read, RepeatableWrite, Write};

    const DEADLINE_US: u64 = 1_000_000;

    fn budget(retries: u64) -> RetryBudget {
        let policy = BudgetPolicy {
            retries_per_thousand_requests: 0,
            retries_per_second: 0,
            retries_saved_max: retries,
        };
        RetryBudget::new(policy, 0)
    }

    fn call(effect: Effect) -> Call {
        Call::new(RetryPolicy::default(), effect, DEADLINE_US)
    }

    #[test]
    fn each_outcome_of_a_first_attempt_has_its_decision() {
        use Outcome::{ConnectionLost, Redirect, Refusal, Timeout, UnknownRefusal};
        let retry = Decision::Retry { after_us: 0, refresh_route: false };
        let redirect = Decision::Retry { after_us: 0, refresh_route: true };
        let end = Decision::GiveUp;
        let unknown = end(GiveUpReason::OutcomeUnknown);
        let refused = end(GiveUpReason::Refused);
        let waits = Decision::Retry { after_us: NO_LEADER_FIRST_US / 2, refresh_route: false };
        let cases = [
            (Redirect { known: true }, retry, retry),
            (Redirect { known: false }, waits, waits),
            (Refusal(RefusalCode::WrongPartition), redirect, redirect),
            (Refusal(RefusalCode::Overloaded), retry, retry),
            (Refusal(RefusalCode::TableFull), retry, retry),
            (Refusal(RefusalCode::LogFull), retry, retry),
            (Refusal(RefusalCode::Invalid), refused, refused),
            (Refusal(RefusalCode::Unsupported), refused, refused),
            (Refusal(RefusalCode::Forbidden), refused, refused),
            (Refusal(RefusalCode::Expired), end(GiveUpReason::Expired), end(GiveUpReason::Expired)),
            (Refusal(RefusalCode::Failed), retry, unknown),
            (Refusal(RefusalCode::Unknown), retry, unknown),
            (Refusal(RefusalCode::Damaged), retry, refused),
            (Refusal(RefusalCode::Forgotten), refused, unknown),
            (Refusal(RefusalCode::TableExists), refused, refused),
            (Refusal(RefusalCode::TableNotFound), refused, refused),
            (Refusal(RefusalCode::TableInUse), refused, refused),
            (Refusal(RefusalCode::Mismatch), refused, refused),
            (Refusal(RefusalCode::Protected), refused, refused),
            (Refusal(RefusalCode::UserExists), refused, refused),
            (Refusal(RefusalCode::UserNotFound), refused, refused),
            (Refusal(RefusalCode::TableThroughput), refused, refused),
            (UnknownRefusal, refused, refused),
            (ConnectionLost { sent: false }, retry, retry),
            (ConnectionLost { sent: true }, retry, unknown),
            (Timeout { sent: false }, end(GiveUpReason::Expired), end(GiveUpReason::Expired)),
            (Timeout { sent: true }, end(GiveUpReason::Expired), unknown),
        ];
        for (outcome, read, write) in cases {
            let once = match outcome {
                Timeout { sent: true } => unknown,
                Refusal(RefusalCode::Damaged) => refused,
                Refusal(RefusalCode::Forgotten) => unknown,
                _ => read,
            };
            for (effect, expected) in [(Read, read), (Write, write), (RepeatableWrite, once)] {
                let decision = call(effect).handle_outcome(outcome, &mut budget(1), 0, 0, 0);
                assert_eq!(decision, expected, "{outcome:?} of a {effect:?}");
            }
        }
    }

    #[test]
    fn once_a_write_may_have_happened_nothing_makes_its_outcome_known() {
        let later = [
            Outcome::Refusal(RefusalCode::Invalid),
            Outcome::Refusal(RefusalCode::Expired),
            Outcome::Timeout { sent: false },
            Outcome::UnknownRefusal,
        ];
        for outcome in later {
            for (effect, expected) in [
                (RepeatableWrite, GiveUpReason::OutcomeUnknown),
                (Read, GiveUpReason::Expired),
                (Read, GiveUpReason::Refused),
            ] {
                let mut call = call(effect);
                let mut budget = budget(1);
                let first = call.handle_outcome(Outcome::ConnectionLost { sent: true }, &mut budget, 0, 0, 0);
                assert_eq!(first, Decision::Retry { after_us: 0, refresh_route: false });
                let Decision::GiveUp(reason) = call.handle_outcome(outcome, &mut budget, 0, 0, 0) else {
                    panic!("{outcome:?} ends a call")
                };
                assert!(reason == expected || effect == Read, "{outcome:?} of a {effect:?}: {reason:?}");
                assert!(effect != Read || reason != GiveUpReason::OutcomeUnknown, "{outcome:?}");
            }
        }
    }

    #[test]
    fn leader_redirects_are_free_and_backoff_grows_until_the_deadline() {
        let mut none = budget(0);
        let mut follow = call(Write);
        let mut go = |call: &mut Call, known, now_us, random| {
            call.handle_outcome(Outcome::Redirect { known }, &mut none, 0, now_us, random)
        };
        let retry = |after_us| Decision::Retry { after_us, refresh_route: false };
        for _ in 0..FREE_REDIRECTS_MAX {
            assert_eq!(go(&mut follow, true, 0, 0), retry(0));
        }
        assert_eq!(go(&mut follow, true, 0, 0), retry(10_000), "two that name each other are asked seldom");
        let mut waits = call(Read);
        for expected in [10_000, 20_000, 40_000, 80_000, 100_000, 100_000] {
            assert_eq!(go(&mut waits, false, 0, 0), retry(expected));
        }
        assert_eq!(go(&mut waits, false, 0, 100_000), retry(200_000), "half of it is jitter");
        let end = Decision::GiveUp(GiveUpReason::Unavailable);
        assert_eq!(go(&mut waits, false, DEADLINE_US - 100_000, 0), end);
        assert_eq!(waits.attempts(), 1, "nothing was tried");
    }

    #[test]
    fn a_call_waits_for_an_election_if_the_leader_has_lost_its_replica() {
        let mut call = call(Write);
        let mut none = budget(0);
        let mut go = |outcome| call.handle_outcome(outcome, &mut none, 0, 0, 0);
        let missing = Outcome::Refusal(RefusalCode::WrongPartition);
        for _ in 0..3 * RetryPolicy::default().attempts_max {
            assert!(matches!(go(Outcome::Redirect { known: true }), Decision::Retry { .. }));
            assert!(matches!(go(missing), Decision::Retry { .. }));
        }
        assert_eq!(go(missing), Decision::GiveUp(GiveUpReason::Busy), "no replica has redirected it there");
    }

    #[test]
    fn a_second_lost_connection_waits_and_is_paid() {
        let lost = Outcome::ConnectionLost { sent: false };
        let mut call = call(Write);
        let mut budget = budget(1);
        let retry = |after_us| Decision::Retry { after_us, refresh_route: false };
        assert_eq!(call.handle_outcome(lost, &mut budget, 0, 0, 7), retry(0));
        assert_eq!(call.handle_outcome(lost, &mut budget, 0, 0, 7), retry(7));
        let end = Decision::GiveUp(GiveUpReason::Unavailable);
        assert_eq!(call.handle_outcome(lost, &mut budget, 0, 0, 7), end);
    }

    #[test]
    fn backoff_doubles_to_its_limit_with_full_jitter() {
        let mut budget = budget(100);
        let mut shortest = call(Read);
        let mut longest = call(Read);
        let busy = Outcome::Refusal(RefusalCode::Overloaded);
        for expected in [5_000u64, 10_000, 20_000, 40_000, 80_000, 160_000, 320_000] {
            let after = |call: &mut Call, random, budget: &mut RetryBudget| match call
                .handle_outcome(busy, budget, 0, 0, random)
            {
                Decision::Retry { after_us, refresh_route: false } => after_us,
                other => panic!("{other:?}"),
            };
            assert_eq!(after(&mut shortest, 0, &mut budget), 0);
            assert_eq!(after(&mut longest, expected, &mut budget), expected);
        }
        assert_eq!(longest.attempts(), 8);
        assert_eq!(longest.handle_outcome(busy, &mut budget, 0, 0, 0), Decision::GiveUp(GiveUpReason::Busy));
    }

    #[test]
    fn a_read_retries_a_corrupt_page_once() {
        let corrupt = Outcome::Refusal(RefusalCode::Damaged);
        let mut call = call(Read);
        let mut budget = budget(0);
        let mut ask = || call.handle_outcome(corrupt, &mut budget, 0, 0, 0);
        assert_eq!(ask(), Decision::Retry { after_us: 0, refresh_route: false });
        assert_eq!(ask(), Decision::GiveUp(GiveUpReason::Refused));
    }

    #[test]
    fn no_retry_is_planned_beyond_the_deadline() {
        let busy = Outcome::Refusal(RefusalCode::Overloaded);
        let at = |now_us, random| call(Read).handle_outcome(busy, &mut budget(1), 0, now_us, random);
        assert_eq!(at(DEADLINE_US - 1_001, 1_000), Decision::Retry { after_us: 1_000, refresh_route: false });
        assert_eq!(at(DEADLINE_US - 1_000, 1_000), Decision::GiveUp(GiveUpReason::Busy));
        assert_eq!(at(DEADLINE_US + 1, 0), Decision::GiveUp(GiveUpReason::Busy));
    }

    #[test]
    fn an_empty_budget_ends_retries_but_not_the_first_redirect() {
        let wrong = Outcome::Refusal(RefusalCode::WrongPartition);
        let mut call = call(Write);
        let redirect = Decision::Retry { after_us: 0, refresh_route: true };
        assert_eq!(call.handle_outcome(wrong, &mut budget(0), 0, 0, 7), redirect);
        assert_eq!(call.handle_outcome(wrong, &mut budget(0), 0, 0, 7), Decision::GiveUp(GiveUpReason::Busy));
    }

    #[test]
    fn a_second_redirect_waits_and_is_paid() {
        let wrong = Outcome::Refusal(RefusalCode::WrongPartition);
        let mut call = call(Read);
        let mut budget = budget(1);
        call.handle_outcome(wrong, &mut budget, 0, 0, 7);
        let paid = call.handle_outcome(wrong, &mut budget, 0, 0, 7);
        assert_eq!(paid, Decision::Retry { after_us: 7, refresh_route: true });
        assert_eq!(call.handle_outcome(wrong, &mut budget, 0, 0, 7), Decision::GiveUp(GiveUpReason::Busy));
    }
}
