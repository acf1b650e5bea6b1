//! Request outcome counters.

use serde::{Deserialize, Serialize};

/// The index of reads in this crate's pairs; see also [`WRITES`].
pub const READS: usize = 0;
/// The index of writes.
pub const WRITES: usize = 1;
/// Upper bounds of latency buckets, in microseconds; the last bucket has none.
pub const BUCKETS_US: [u64; 14] =
    [50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 51_200, 102_400, 409_600, 1_638_400];
pub const BUCKETS: usize = BUCKETS_US.len() + 1;

/// The bucket of a latency.
pub fn bucket(took_us: u64) -> usize {
    BUCKETS_US.iter().position(|bound| took_us <= *bound).unwrap_or(BUCKETS_US.len())
}

/// Request counts by outcome. Stored as a list without trailing zeros, so a healthy window takes one number and later
/// versions can add fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<u64>", into = "Vec<u64>")]
pub struct Tally {
    /// Completed, including failed conditions.
    pub done: u64,
    /// Failed with a server-side error.
    pub failed: u64,
    /// Failures of a final attempt.
    pub lost: u64,
    /// Throttled.
    pub throttled: u64,
    /// Retries, regardless of outcome.
    pub repeated: u64,
}

impl Tally {
    fn numbers(self) -> [u64; 5] {
        [self.done, self.failed, self.lost, self.throttled, self.repeated]
    }

    /// Adds another tally.
    pub fn add(&mut self, other: Tally) {
        // Rows come from a table that other clients can write to.
        self.done = self.done.saturating_add(other.done);
        self.failed = self.failed.saturating_add(other.failed);
        self.lost = self.lost.saturating_add(other.lost);
        self.throttled = self.throttled.saturating_add(other.throttled);
        self.repeated = self.repeated.saturating_add(other.repeated);
    }

    /// The success ratio; `None` if no request completed or failed.
    pub fn share(self) -> Option<f64> {
        let total = self.done as f64 + self.failed as f64;
        (total > 0.0).then(|| self.done as f64 / total)
    }

    /// Whether there is nothing to report.
    pub fn is_empty(self) -> bool {
        self == Tally::default()
    }
}

impl From<Tally> for Vec<u64> {
    fn from(tally: Tally) -> Vec<u64> {
        trimmed(&tally.numbers())
    }
}

impl From<Vec<u64>> for Tally {
    fn from(numbers: Vec<u64>) -> Tally {
        let at = |index: usize| numbers.get(index).copied().unwrap_or(0);
        Tally { done: at(0), failed: at(1), lost: at(2), throttled: at(3), repeated: at(4) }
    }
}

/// Strips trailing zeros.
pub(crate) fn trimmed(numbers: &[u64]) -> Vec<u64> {
    let used = numbers.iter().rposition(|number| *number > 0).map_or(0, |last| last + 1);
    numbers[..used].to_vec()
}

/// Adds reads to reads, and writes to writes.
pub(crate) fn sum(into: &mut [Tally; 2], more: [Tally; 2]) {
    for (into, more) in into.iter_mut().zip(more) {
        into.add(more);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_good_window_takes_one_number() {
        let good = Tally { done: 7, ..Tally::default() };
        assert_eq!(serde_json::to_string(&good).unwrap(), "[7]");
        assert_eq!(serde_json::to_string(&Tally::default()).unwrap(), "[]");
        let later: Tally = serde_json::from_str("[7,0,1,0,0,9]").unwrap();
        assert_eq!(later, Tally { lost: 1, ..good }, "a later version has reported one more number");
    }

    #[test]
    fn a_latency_belongs_to_the_first_bucket_that_holds_it() {
        let found = [0, 50, 51, 1_638_400, 1_638_401].map(bucket);
        assert_eq!(found, [0, 0, 1, BUCKETS - 2, BUCKETS - 1]);
    }
}
