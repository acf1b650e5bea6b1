//! The abort condition, which ends a game day early on client-visible impact.

use crate::workload::ObservedOperation;
use serde::Deserialize;
use std::time::Duration;

/// Longest time over which lost requests are counted.
const SECONDS_MAX: u32 = 600;

/// The tolerated failure rate of a game day's clients.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AbortCondition {
    /// Maximum percentage of failed requests.
    pub lost: f64,
    /// The window length.
    pub seconds: u32,
}

impl Default for AbortCondition {
    fn default() -> AbortCondition {
        AbortCondition { lost: 1.0, seconds: 10 }
    }
}

impl AbortCondition {
    /// Validates the settings.
    ///
    /// # Errors
    /// A description of the invalid one.
    pub fn check(&self) -> Result<(), String> {
        if !(0.0..=100.0).contains(&self.lost) {
            return Err("abort.lost must be between 0 and 100 percent".to_owned());
        }
        if !(1..=SECONDS_MAX).contains(&self.seconds) {
            return Err(format!("abort.seconds must be between 1 and {SECONDS_MAX}"));
        }
        Ok(())
    }

    /// The reason to abort now, if any. `observed` is in completion order.
    pub fn triggered_by(&self, observed: &[ObservedOperation], now: Duration) -> Option<String> {
        let since = now.saturating_sub(Duration::from_secs(self.seconds.into()));
        let (mut all, mut lost) = (0u32, 0u32);
        for one in observed.iter().rev().take_while(|one| one.ended >= since) {
            all += 1;
            lost += u32::from(one.error.is_some());
        }
        let is_too_much = lost > 0 && f64::from(lost) * 100.0 > self.lost * f64::from(all);
        is_too_much.then(|| {
            let error = observed.iter().rev().find_map(|one| one.error.as_deref()).unwrap_or_default();
            format!("{lost} of {all} client requests failed in {} s; last error: {error}", self.seconds)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::ClientKind;

    /// An operation that ended at this second.
    fn observed(ended: u64, is_lost: bool) -> ObservedOperation {
        let error = is_lost.then(|| "busy".to_owned());
        let ended = Duration::from_secs(ended);
        ObservedOperation { id: 0, partition: 0, asker: ClientKind::Client, began: ended, ended, error }
    }

    #[test]
    fn recent_failures_trigger_the_abort_condition() {
        let abort_condition = AbortCondition { lost: 10.0, seconds: 10 };
        let triggered =
            |observed: &[ObservedOperation]| abort_condition.triggered_by(observed, Duration::from_secs(100));
        let mut all: Vec<ObservedOperation> = (80..100).map(|at| observed(at, at < 90)).collect();
        assert_eq!(triggered(&all), None, "that was before");
        all.push(observed(100, true));
        assert_eq!(triggered(&all), None, "1 of 11 is less than 10 %");
        all.push(observed(100, true));
        let reason = "2 of 12 client requests failed in 10 s; last error: busy";
        assert_eq!(triggered(&all).as_deref(), Some(reason));
        assert_eq!(triggered(&[]), None);
        let none = AbortCondition { lost: 0.0, seconds: 10 };
        assert!(none.triggered_by(&[observed(99, true)], Duration::from_secs(100)).is_some());
        assert!(none.triggered_by(&[observed(99, false)], Duration::from_secs(100)).is_none());
    }
}
