//! Counts the failed attempts that their SDK has not retried.
//!
//! An attempt's headers say that retries are left, but an SDK stops early once it has spent its retry quota. So failures
//! wait for retries to arrive. They are matched by number only, because behind a load balancer a router gets some of the
//! others' retries in place of its own.

use evenkeel_availability::Tally;
use std::collections::VecDeque;

/// Samples for which a failure waits: 20 s, the longest backoff of the SDKs.
const SAMPLES_AWAITED: usize = 10;

#[derive(Default)]
pub(super) struct MissingRetries {
    /// What is unmatched in each sample, the oldest first. A client that has timed out retries before its attempt fails.
    failures: VecDeque<u64>,
    retries: VecDeque<u64>,
}

impl MissingRetries {
    /// Adds a sample's requests. Returns how many failures have now waited in vain.
    pub(super) fn update(&mut self, tally: Tally) -> u64 {
        // The failures of last attempts count at once.
        self.failures.push_back(tally.failed - tally.lost);
        self.retries.push_back(tally.repeated);
        for failures in &mut self.failures {
            for retries in &mut self.retries {
                let matched = (*failures).min(*retries);
                *failures -= matched;
                *retries -= matched;
            }
        }
        if self.failures.len() <= SAMPLES_AWAITED {
            return 0;
        }
        self.retries.pop_front();
        self.failures.pop_front().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_without_a_retry_count() {
        let lost = |samples: &[(u64, u64, u64)]| -> u64 {
            let mut missing = MissingRetries::default();
            let idle = [(0, 0, 0); SAMPLES_AWAITED];
            let tally = |&(failed, lost, repeated): &(u64, u64, u64)| Tally {
                failed,
                lost,
                repeated,
                ..Tally::default()
            };
            samples.iter().chain(&idle).map(|sample| missing.update(tally(sample))).sum()
        };
        assert_eq!(lost(&[(300, 0, 100), (0, 0, 38)]), 162);
        assert_eq!(
            [lost(&[(5, 0, 0), (0, 0, 5)]), lost(&[(0, 0, 5), (5, 0, 0)]), lost(&[(3, 1, 2)])],
            [0; 3]
        );
        assert_eq!(lost(&[[(0, 0, 9)].as_slice(), &[(0, 0, 0); 11], &[(4, 0, 0)]].concat()), 4);
    }
}
