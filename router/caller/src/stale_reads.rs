//! Replaces the response of a stale replica by that of a fresh one, if the client reaches any.
//!
//! Either outcome is remembered, so that most reads still take one round trip. After a success the stale replica's shard
//! is avoided. After a failure the partition's stale responses are accepted for a while.

use crate::retry::Progress;
use crate::stages::Stage;
use crate::{Caller, Hint, Outcome, Request, Target, Transport};
use evenkeel_wire::Frame;
use evenkeel_wire::node_times::is_stale;
use std::sync::atomic::{AtomicU64, Ordering};

/// The pause between searches for a fresh replica of one partition, while they fail.
const SEARCH_PAUSE_US: u64 = 1_000_000;

/// Spaces out a partition's searches for a fresh replica.
#[derive(Debug, Default)]
pub(crate) struct SearchThrottle {
    /// When the next search is due; 0 unless the last one has failed.
    due_us: AtomicU64,
}

impl SearchThrottle {
    /// Whether a read may search now. After a failure, concurrent reads leave that to the first.
    fn begin(&self, now_us: u64) -> bool {
        let claim = |due_us: u64| (due_us > 0 && due_us <= now_us).then_some(now_us + SEARCH_PAUSE_US);
        matches!(self.due_us.fetch_update(Ordering::Relaxed, Ordering::Relaxed, claim), Ok(_) | Err(0))
    }

    fn record_success(&self) {
        self.due_us.store(0, Ordering::Relaxed);
    }

    fn record_failure(&self, now_us: u64) {
        self.due_us.store(now_us + SEARCH_PAUSE_US, Ordering::Relaxed);
    }
}

impl<T: Transport> Caller<'_, T> {
    /// Asks each other usable replica once. Returns the first fresh response, or else `stale`, which `link` has sent.
    pub(crate) async fn prefer_fresh<Q: Request + ?Sized>(
        self,
        request: &Q,
        link: &T::Link,
        progress: &mut Progress<'_, T>,
        stale: Frame,
    ) -> Frame {
        let route = progress.resolved.route.clone();
        let throttle = &route.replicas.search_throttle;
        if self.0.state().isolation.is_isolated() || !throttle.begin(self.0.microseconds(self.0.now())) {
            return stale;
        }
        let deadline = progress.options.deadline;
        let others: Vec<&Target> = route.replicas.leader_first().collect();
        for other in others {
            if other.place == T::peer(link).place || !self.0.is_usable(other) {
                continue;
            }
            let now = self.end_stage(&mut progress.timer, Stage::Retries);
            // A replica that does not respond must leave time for the next one, and for the caller.
            progress.options.deadline = now + (deadline.max(now) - now) / 2;
            if let Some(fresh) = self.read_fresh(request, other, progress).await {
                throttle.record_success();
                self.0.avoid_for_reads(link);
                return fresh;
            }
        }
        throttle.record_failure(self.0.microseconds(self.0.now()));
        stale
    }

    async fn read_fresh<Q: Request + ?Sized>(
        self,
        request: &Q,
        target: &Target,
        progress: &mut Progress<'_, T>,
    ) -> Option<Frame> {
        self.counters().retries.add(1);
        let link = self.0.link(target);
        let reply = self.send(request, &link, progress).await;
        if reply.as_ref().is_err_and(|failure| matches!(failure.outcome, Outcome::Timeout { .. })) {
            // The attempt may be too short to find the connection dead, and the next read would wait again.
            self.0.suspect(&link);
        }
        let result = self.classify(&link, &mut Hint::default(), reply);
        progress.options.trace.inspect(|trace| T::trace_result(trace, &result));
        result.ok().filter(|frame| !is_stale(&frame.header))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_failed_search_one_read_per_pause_searches_until_one_succeeds() {
        let throttle = SearchThrottle::default();
        assert!(
            throttle.begin(5) && throttle.begin(5),
            "no read settles for stale data before a search has failed"
        );
        throttle.record_failure(10);
        let due_us = 10 + SEARCH_PAUSE_US;
        assert_eq!([due_us - 1, due_us, due_us].map(|now_us| throttle.begin(now_us)), [false, true, false]);
        throttle.record_success();
        assert!(throttle.begin(due_us) && throttle.begin(due_us));
    }
}
