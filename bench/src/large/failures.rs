//! Failed attempts by cause.

use super::report::{Count, count};
use evenkeel_client_core::Error;
use evenkeel_model::cold::SortedMap;

const OVERLOADED: &str = "failed attempts: overloaded";
const THROTTLED: &str = "failed attempts: throttled";
const EXPIRED: &str = "failed attempts: timed out";
const UNAVAILABLE: &str = "failed attempts: unavailable";
const UNKNOWN: &str = "failed attempts: outcome unknown";
const OTHER: &str = "failed attempts: other";

/// The count and first message, by cause and by message without its numbers.
#[derive(Default)]
pub struct Failures(SortedMap<(&'static str, String), (u32, String)>);

impl Failures {
    pub fn add(&mut self, operation: &str, error: &Error) {
        let cause = match error {
            Error::Overloaded { .. } => OVERLOADED,
            Error::Throttled { .. } => THROTTLED,
            Error::Expired { .. } => EXPIRED,
            Error::Unavailable { .. } => UNAVAILABLE,
            Error::OutcomeUnknown { .. } => UNKNOWN,
            _ => OTHER,
        };
        let message = format!("{operation}: {error}");
        self.0.entry((cause, message.replace(char::is_numeric, ""))).or_insert((0, message)).0 += 1;
    }

    pub fn total(&self) -> u32 {
        self.0.values().map(|(attempts, _)| attempts).sum()
    }

    /// One count per cause, zeros included.
    pub fn counts(&self) -> [Count; 6] {
        [OVERLOADED, THROTTLED, EXPIRED, UNAVAILABLE, UNKNOWN, OTHER]
            .map(|cause| count(cause, self.of(cause)))
    }

    /// One line per kind of message. It tells, for example, which limit was reached.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.values().map(|(attempts, message)| format!("{attempts} failed like this {message}"))
    }

    fn of(&self, cause: &str) -> u32 {
        self.0.iter().filter(|((its, _), _)| *its == cause).map(|(_, (attempts, _))| attempts).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::Cause;

    #[test]
    fn attempts_are_counted_by_cause_and_by_kind_of_message() {
        let mut failures = Failures::default();
        for message in ["node 1 is busy", "node 23 is busy", "the WAL is full"] {
            failures.add("put", &Error::Overloaded { cause: Cause::Overloaded, message: message.to_owned() });
        }
        failures.add("get", &Error::Closed);
        assert_eq!([OVERLOADED, EXPIRED, OTHER].map(|cause| failures.of(cause)), [3, 0, 1]);
        assert_eq!((failures.total(), failures.lines().count()), (4, 3));
    }
}
