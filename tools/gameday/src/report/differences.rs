//! Periods in which only some observers saw failures.

use super::InjectedFault;
use crate::intervals::{BUCKET, Intervals, Observer};
use std::time::Duration;

/// Failures this long after a fault's end are still attributed to it.
pub const OBSERVED_AFTER: Duration = Duration::from_secs(60);

/// A period in which observers disagree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Difference {
    pub from: Duration,
    pub until: Duration,
    /// The number of the fault that explains it, if there is one.
    pub because: Option<usize>,
}

/// Finds all such periods, merging those with the same cause that are at most one bucket apart.
pub fn differences(buckets: &Intervals, injected: &[InjectedFault]) -> Vec<Difference> {
    let mut found: Vec<Difference> = Vec::new();
    for at in buckets.starts() {
        let measured = Observer::ALL.iter().filter_map(|observer| buckets.at(*observer, at));
        let (clean, failing): (Vec<_>, Vec<_>) = measured.partition(|share| share.failed == 0);
        if clean.is_empty() || failing.is_empty() {
            continue;
        }
        let (until, because) = (at + BUCKET, cause(injected, at));
        match found.last_mut() {
            Some(last) if last.because == because && last.until + BUCKET >= at => last.until = until,
            _ => found.push(Difference { from: at, until, because }),
        }
    }
    found
}

/// The most recently started fault that explains the bucket starting at `at`.
fn cause(injected: &[InjectedFault], at: Duration) -> Option<usize> {
    let explains = |one: &InjectedFault| one.from < at + BUCKET && one.until + OBSERVED_AFTER > at;
    let found = injected.iter().enumerate().filter(|(_, one)| explains(one));
    found.max_by_key(|(_, one)| one.from).map(|(number, _)| number)
}

/// An observer's failed requests in a period, including partly covered buckets.
pub fn failed(buckets: &Intervals, observer: Observer, from: Duration, until: Duration) -> u64 {
    let touched = buckets.of(observer).filter(|(at, _)| *at + BUCKET > from && *at < until);
    touched.map(|(_, share)| share.failed).sum()
}

/// The first observers to detect a fault, and their delay.
pub fn first_observer(buckets: &Intervals, fault: &InjectedFault) -> Option<(Vec<Observer>, Duration)> {
    let first = |observer: &Observer| {
        let mut observed = buckets.of(*observer).filter(|(_, share)| share.failed > 0).map(|(at, _)| at);
        let at = observed.find(|at| *at + BUCKET > fault.from && *at < fault.until + OBSERVED_AFTER)?;
        Some((at, *observer))
    };
    let all: Vec<(Duration, Observer)> = Observer::ALL.iter().filter_map(first).collect();
    let earliest = all.iter().map(|(at, _)| *at).min()?;
    let who = all.into_iter().filter(|(at, _)| *at == earliest).map(|(_, observer)| observer);
    Some((who.collect(), earliest + BUCKET - fault.from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::intervals::Counts;

    fn seconds(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    /// Four minutes with failures for these observers and buckets.
    fn buckets(lost: &[(Observer, u64)]) -> Intervals {
        let mut buckets = Intervals::default();
        for observer in Observer::ALL {
            for at in (0..240).step_by(10) {
                let failed = u64::from(lost.contains(&(observer, at)));
                let share = Counts { done: 100, failed, slowest: seconds(0) };
                buckets.add(observer, seconds(at), share);
            }
        }
        buckets
    }

    fn cut() -> InjectedFault {
        InjectedFault::fixture("cut off zone b", seconds(35), seconds(65))
    }

    #[test]
    fn differences_are_attributed_to_faults_or_flagged() {
        use Observer::{Canary, Http, Native, Routers};
        let all = Observer::ALL.map(|observer| (observer, 10));
        let some = [(Routers, 30), (Routers, 50), (Http, 120), (Canary, 130), (Native, 200)];
        let found = differences(&buckets(&[&all[..], &some].concat()), &[cut()]);
        let difference =
            |from, until, because| Difference { from: seconds(from), until: seconds(until), because };
        let expected = [
            difference(30, 60, Some(0)),
            difference(120, 130, Some(0)),
            difference(130, 140, None),
            difference(200, 210, None),
        ];
        assert_eq!(found, expected, "when all feel the same there is no difference");
    }

    #[test]
    fn first_observer_and_cost_are_per_fault() {
        let buckets = buckets(&[
            (Observer::Http, 10),
            (Observer::Routers, 40),
            (Observer::Canary, 40),
            (Observer::Native, 60),
        ]);
        let fault = cut();
        let first = first_observer(&buckets, &fault);
        assert_eq!(first, Some((vec![Observer::Canary, Observer::Routers], seconds(15))));
        let cost = |observer| failed(&buckets, observer, fault.from, fault.until);
        assert_eq!(Observer::ALL.map(cost), [1, 0, 1, 1]);
        assert_eq!(first_observer(&Intervals::default(), &fault), None);
    }
}
