//! Detects an unresponsive target, whose backlog says nothing about its capacity.

use std::cell::Cell;
use std::time::Duration;

/// A target is unresponsive after this long with requests outstanding and no response.
const STALL_AFTER: Duration = Duration::from_secs(1);

/// A target's response history. Times are relative to the start of the load.
#[derive(Debug, Default)]
pub struct StallDetector {
    /// Time of the last response.
    last: Cell<Duration>,
    /// Since when requests have been outstanding without any response.
    waiting_since: Cell<Option<Duration>>,
    /// Start and end of the last unresponsive period.
    stall: Cell<(Duration, Duration)>,
}

impl StallDetector {
    pub fn on_request(&self, now: Duration) {
        if self.waiting_since.get().is_none() {
            self.waiting_since.set(Some(now));
        }
    }

    /// Records a response, and whether requests remain outstanding.
    pub fn on_response(&self, now: Duration, has_outstanding: bool) {
        self.last.set(now);
        if let Some(since) = self.waiting_since.replace(has_outstanding.then_some(now))
            && now.saturating_sub(since) >= STALL_AFTER
        {
            self.stall.set((since, now));
        }
    }

    /// Whether the backlog at `at` was due to an unresponsive target; `None` if not yet known.
    pub fn was_gone(&self, at: Duration, now: Duration) -> Option<bool> {
        if self.last.get() > at {
            let (from, until) = self.stall.get();
            return Some((from..until).contains(&at));
        }
        let silent = self.waiting_since.get().map_or(Duration::ZERO, |since| now.saturating_sub(since));
        (silent >= STALL_AFTER).then_some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn stalls_are_distinguished_from_overload() {
        let stalls = StallDetector::default();
        stalls.on_request(ms(10));
        stalls.on_response(ms(12), false);
        // An idle target is not unresponsive.
        stalls.on_request(ms(5_000));
        let piled_up = ms(5_050);
        assert_eq!(stalls.was_gone(piled_up, ms(5_100)), None);
        stalls.on_response(ms(5_200), true);
        assert_eq!(stalls.was_gone(piled_up, ms(5_300)), Some(false));

        let piled_up = ms(5_400);
        assert_eq!([6_000, 6_200].map(|now| stalls.was_gone(piled_up, ms(now))), [None, Some(true)]);
        stalls.on_response(ms(9_000), true);
        stalls.on_response(ms(9_001), true);
        assert_eq!(stalls.was_gone(piled_up, ms(9_100)), Some(true), "it is back, and was gone all the same");
        assert_eq!(stalls.was_gone(ms(9_000), ms(9_100)), Some(false));
    }
}
