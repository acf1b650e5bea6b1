//! A canary's recent probe results.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const RETENTION: Duration = Duration::from_secs(600);
const SECOND: Duration = Duration::from_secs(1);
/// A canary is healthy if it got a response within this time.
const HEALTH_WINDOW: Duration = Duration::from_secs(15);

/// Probe statistics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    /// Completed operations.
    pub asked: u64,
    /// Attempts for them.
    pub attempts: u64,
    /// Operations whose three attempts all failed: what an application would have noticed.
    pub lost: u64,
    /// Responses that no correct store returns.
    pub wrong: u64,
    /// Maximum latency, including retries.
    pub slowest: Duration,
    /// Attempts that failed, by router.
    pub failed_at: Vec<(SocketAddr, u64)>,
    /// The last error and its router.
    pub last_fault: Option<String>,
}

impl Observations {
    /// Merges later statistics.
    pub(crate) fn add(&mut self, later: &Observations) {
        self.asked += later.asked;
        self.attempts += later.attempts;
        self.lost += later.lost;
        self.wrong += later.wrong;
        self.slowest = self.slowest.max(later.slowest);
        for (router, count) in &later.failed_at {
            match self.failed_at.iter_mut().find(|(known, _)| known == router) {
                Some((_, sum)) => *sum += count,
                None => self.failed_at.push((*router, *count)),
            }
        }
        if later.last_fault.is_some() {
            self.last_fault.clone_from(&later.last_fault);
        }
    }
}

/// Probe statistics per second.
#[derive(Debug, Default)]
pub struct Recent(VecDeque<(Instant, Observations)>);

impl Recent {
    /// Records results at `now`.
    pub fn add(&mut self, now: Instant, observed: &Observations) {
        while self.0.front().is_some_and(|(began, _)| now.saturating_duration_since(*began) > RETENTION) {
            self.0.pop_front();
        }
        if self.0.back().is_none_or(|(began, _)| now.saturating_duration_since(*began) >= SECOND) {
            self.0.push_back((now, Observations::default()));
        }
        if let Some((_, second)) = self.0.back_mut() {
            second.add(observed);
        }
    }

    /// Totals over the period `last` before `now`.
    pub fn last(&self, now: Instant, last: Duration) -> Observations {
        let mut all = Observations::default();
        let seconds = self.0.iter().filter(|(began, _)| now.saturating_duration_since(*began) <= last);
        seconds.for_each(|(_, second)| all.add(second));
        all
    }
}

/// A running canary's shared status.
#[derive(Debug)]
pub struct SharedObservations {
    /// Recent probe results.
    pub recent: Recent,
    /// The setup error; `None` once setup is complete.
    pub unprepared: Option<String>,
}

impl SharedObservations {
    /// Checks that the canary gets responses.
    ///
    /// # Errors
    /// Why it gets none.
    pub fn health(&self, now: Instant) -> Result<(), String> {
        if let Some(reason) = &self.unprepared {
            return Err(reason.clone());
        }
        let Observations { asked, lost, last_fault, .. } = self.recent.last(now, HEALTH_WINDOW);
        if asked > lost {
            Ok(())
        } else {
            Err(last_fault.unwrap_or_else(|| "no router has answered yet".to_owned()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requested_period_is_aggregated() {
        let (began, mut recent) = (Instant::now(), Recent::default());
        let router = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        for second in 0..700 {
            let fault = (second < 690).then(|| format!("fault {second}"));
            let failed_at = vec![(router(second % 2), 1)];
            let slowest = Duration::from_millis(u64::from(1000 - second));
            let observed = Observations {
                asked: 2,
                lost: 1,
                slowest,
                failed_at,
                last_fault: fault,
                ..Observations::default()
            };
            recent.add(began + SECOND * u32::from(second), &observed);
        }
        let now = began + SECOND * 699;
        let last = recent.last(now, Duration::from_secs(19));
        assert_eq!((last.asked, last.lost, last.slowest), (40, 20, Duration::from_millis(320)));
        assert_eq!(last.failed_at, [(router(0), 10), (router(1), 10)]);
        assert_eq!(last.last_fault.as_deref(), Some("fault 689"));
        assert_eq!(recent.last(now, RETENTION * 2).asked, 2 * 601);
    }
}
