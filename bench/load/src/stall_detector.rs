//! Detects an unresponsive target, whose backlog says nothing about its capacity.

use std::cell::Cell;
use std::time::Duration;

/// A target is unresponsive after this long with requests outstanding and no response.
const GONE_AFTER: Duration = Duration::from_secs(1);

/// A target's response history. Times are relative to the start of the load.
#[derive(Debug, Default)]
pub struct StallDetector {
    /// Time of the last response.
    last: Cell<Duration>,
    /// Since when requests have been outstanding without any response.
    owes_since: Cell<Option<Duration>>,
    /// Start and end of the last unresponsive period.
    gone: Cell<(Duration, Duration)>,
}

impl StallDetector {
    /// Records a request.
    pub fn ask(&self, now: Duration) {
        if self.owes_since.get().is_none() {
            self.owes_since.set(Some(now));
        }
    }

    /// Records a response, and whether requests remain outstanding.
    pub fn answer(&self, now: Duration, owes_more: bool) {
        self.last.set(now);
        if let Some(since) = self.owes_since.replace(owes_more.then_some(now))
            && now.saturating_sub(since) >= GONE_AFTER
        {
            self.gone.set((since, now));
        }
    }

    /// Whether the backlog at `at` was due to an unresponsive target; `None` if not yet known.
    pub fn was_gone(&self, at: Duration, now: Duration) -> Option<bool> {
        if self.last.get() > at {
            let (from, until) = self.gone.get();
            return Some((from..until).contains(&at));
        }
        let silent = self.owes_since.get().map_or(Duration::ZERO, |since| now.saturating_sub(since));
        (silent >= GONE_AFTER).then_some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_target_is_gone_if_it_owes_answers_for_a_second_and_overloaded_if_it_goes_on_answering() {
        let heard = StallDetector::default();
        heard.ask(ms(10));
        heard.answer(ms(12), false);
        // An idle target is not unresponsive.
        heard.ask(ms(5_000));
        let piled_up = ms(5_050);
        assert_eq!(heard.was_gone(piled_up, ms(5_100)), None);
        heard.answer(ms(5_200), true);
        assert_eq!(heard.was_gone(piled_up, ms(5_300)), Some(false));

        let piled_up = ms(5_400);
        assert_eq!([6_000, 6_200].map(|now| heard.was_gone(piled_up, ms(now))), [None, Some(true)]);
        heard.answer(ms(9_000), true);
        heard.answer(ms(9_001), true);
        assert_eq!(heard.was_gone(piled_up, ms(9_100)), Some(true), "it is back, and was gone all the same");
        assert_eq!(heard.was_gone(ms(9_000), ms(9_100)), Some(false));
    }
}
