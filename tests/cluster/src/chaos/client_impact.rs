//! The impact on clients, and whether the faults explain it.
//!
//! While two whole copies of a partition are there, operations on it take no longer than a failover, and none ends in an
//! error: the usual retries of a client are enough. For everything else [`FaultHistory`](super::quorum::FaultHistory) must know an
//! excuse.

use super::faults::FaultEvent;
use super::quorum::{Cause, ExpectedOutage};
use evenkeel_gameday::workload::{ClientKind, ObservedOperation};
use evenkeel_history::History;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// How long an operation may take when the leader of its partition fails. Usually it is 1 to 1.4 s, because the lease
/// has to end before another one is elected.
const FAILOVER_MAX: Duration = Duration::from_secs(3);
/// Faults that ended at most this long before an operation are reported with it.
const NEAR: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// It succeeded, with a healthy quorum throughout.
    Fine,
    /// A fault allowed it to fail or be slow.
    Excused(Cause),
    /// It failed or was slow without an excuse.
    Violation,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Summary<'a> {
    pub operations: usize,
    /// How many of them had no excuse.
    pub unexcused: usize,
    pub slowest: Option<&'a ObservedOperation>,
    /// Errors that are excused, and operations that are excused for taking long.
    pub excused: BTreeMap<Cause, (usize, usize)>,
    pub violations: Vec<&'a ObservedOperation>,
}

/// Checks an operation against its partition's excused periods, which are in time order.
pub fn classify(observed: &ObservedOperation, excuses: &[ExpectedOutage]) -> Verdict {
    let first = excuses.partition_point(|excuse| excuse.until <= observed.began);
    let during: Vec<&ExpectedOutage> =
        excuses[first..].iter().take_while(|excuse| excuse.from <= observed.ended).collect();
    let shared =
        |excuse: &&ExpectedOutage| excuse.until.min(observed.ended) - excuse.from.max(observed.began);
    let excused: Duration = during.iter().map(shared).sum();
    // A short trouble excuses no long wait.
    match during.first() {
        _ if observed.took().saturating_sub(excused) > FAILOVER_MAX => Verdict::Violation,
        Some(excuse) => Verdict::Excused(excuse.cause),
        None if observed.error.is_some() => Verdict::Violation,
        None => Verdict::Fine,
    }
}

/// Describes an operation and nearby faults, one per line.
pub fn describe(observed: &ObservedOperation, history: &History, marks: &[FaultEvent]) -> Vec<String> {
    let (took, began) = (observed.took().as_secs_f64(), observed.began.as_secs_f64());
    let request = match history.operations().iter().find(|operation| operation.id == observed.id) {
        Some(operation) => {
            format!("{} of key {:?} by client {}", operation.request, operation.key, operation.client)
        }
        None => "an operation".to_owned(),
    };
    let way = if observed.asker == ClientKind::Router { ", over HTTP" } else { "" };
    let end = observed.error.as_deref().unwrap_or("it was done in the end");
    let what = format!(
        "partition {}: {request}{way}, took {took:.2} s from {began:.2} s on: {end}",
        observed.partition
    );
    let is_near = |mark: &&FaultEvent| mark.began <= observed.ended && mark.ended + NEAR >= observed.began;
    let near = marks.iter().filter(is_near).map(|mark| {
        let (began, ended) = (mark.began.as_secs_f64(), mark.ended.as_secs_f64());
        format!("{}, from {began:.2} to {ended:.2} s", mark.text)
    });
    [what].into_iter().chain(near).collect()
}

impl<'a> Summary<'a> {
    /// Checks all operations. `excuses` returns the excused periods of a partition and caller.
    pub fn of(
        observed: &'a [ObservedOperation],
        excuses: impl Fn(usize, ClientKind) -> Vec<ExpectedOutage>,
    ) -> Summary<'a> {
        let mut known: BTreeMap<(usize, ClientKind), Vec<ExpectedOutage>> = BTreeMap::new();
        let mut summary = Summary { operations: observed.len(), ..Summary::default() };
        for one in observed {
            let place = (one.partition, one.asker);
            let verdict = classify(one, known.entry(place).or_insert_with(|| excuses(place.0, place.1)));
            if let Verdict::Excused(cause) = verdict {
                let (errors, waits) = summary.excused.entry(cause).or_default();
                *errors += usize::from(one.error.is_some());
                *waits += usize::from(one.error.is_none() && one.took() > FAILOVER_MAX);
                continue;
            }
            summary.unexcused += 1;
            summary.slowest = summary.slowest.into_iter().chain([one]).max_by_key(|observed| observed.took());
            if verdict == Verdict::Violation {
                summary.violations.push(one);
            }
        }
        summary
    }
}

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { operations, unexcused, violations, .. } = self;
        write!(f, "{operations} operations, {unexcused} of them while two whole copies were there")?;
        match self.slowest {
            Some(slowest) => writeln!(f, ": the slowest took {:.2} s", slowest.took().as_secs_f64())?,
            None => writeln!(f)?,
        }
        for (cause, (errors, waits)) in &self.excused {
            writeln!(f, "{errors:>6}  errors and {waits} long waits: {cause}")?;
        }
        writeln!(f, "{:>6}  errors and long waits without an excuse", violations.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observed(began_ms: u64, ended_ms: u64, error: Option<&str>) -> ObservedOperation {
        let [began, ended] = [began_ms, ended_ms].map(Duration::from_millis);
        ObservedOperation {
            id: 0,
            partition: 0,
            asker: ClientKind::Client,
            began,
            ended,
            error: error.map(str::to_owned),
        }
    }

    /// No quorum from 10 s to 20 s, then no router until 22 s.
    fn excuses() -> Vec<ExpectedOutage> {
        let excuse = |from, until, cause| ExpectedOutage {
            from: Duration::from_secs(from),
            until: Duration::from_secs(until),
            cause,
        };
        vec![excuse(10, 20, Cause::Copies), excuse(20, 22, Cause::Router)]
    }

    #[test]
    fn errors_and_long_waits_need_an_excuse() {
        let (copies, router) = (Verdict::Excused(Cause::Copies), Verdict::Excused(Cause::Router));
        let cases = [
            ("a failover", observed(1_000, 4_000, None), Verdict::Fine),
            ("too long for a failover", observed(1_000, 4_001, None), Verdict::Violation),
            ("an error at once", observed(1_000, 1_001, Some("busy")), Verdict::Violation),
            ("an error just before the trouble", observed(5_000, 9_999, Some("late")), Verdict::Violation),
            ("an error just after it", observed(22_000, 22_010, Some("late")), Verdict::Violation),
            ("an error when it begins", observed(9_000, 10_100, Some("lost")), copies),
            ("an error when it ends", observed(21_900, 22_100, Some("lost")), router),
            ("a wait through all of it", observed(9_000, 23_500, None), copies),
            ("a wait that outlasts it", observed(19_000, 25_100, None), Verdict::Violation),
            ("an error long after it", observed(19_900, 25_200, Some("late")), Verdict::Violation),
            ("good luck", observed(15_000, 15_001, None), copies),
        ];
        for (name, observed, expected) in cases {
            assert_eq!(classify(&observed, &excuses()), expected, "{name}");
        }
    }

    #[test]
    fn a_summary_counts_by_cause_and_keeps_what_has_no_excuse() {
        let all = [
            observed(1_000, 1_500, None),
            observed(2_000, 2_100, None),
            observed(3_000, 3_100, Some("busy")),
            observed(11_000, 16_000, Some("late")),
            observed(11_000, 12_000, None),
            observed(12_000, 19_000, None),
            observed(21_000, 21_100, Some("refused")),
        ];
        let summary = Summary::of(&all, |_, _| excuses());
        assert_eq!((summary.operations, summary.unexcused), (7, 3));
        assert_eq!(summary.slowest, Some(&all[0]));
        assert_eq!(
            Vec::from_iter(summary.excused.clone()),
            [(Cause::Copies, (1, 1)), (Cause::Router, (1, 0))]
        );
        assert_eq!(summary.violations, [&all[2]]);
        let text = summary.to_string();
        assert!(text.starts_with("7 operations, 3 of them while two whole copies were there"), "{text}");
        assert!(
            text.contains("the slowest took 0.50 s") && text.contains("1  errors and 1 long waits"),
            "{text}"
        );
    }
}
