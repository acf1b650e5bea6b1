//! Write availability: successes per second, and the longest gaps.

use crate::workload::Success;
use evenkeel_report::pace;
use std::fmt;
use std::time::Duration;

/// The period of a fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    /// Start time, relative to the run.
    pub from: Duration,
    pub until: Duration,
    /// What it was.
    pub text: String,
}

/// A time without a successful write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    pub from: Duration,
    pub lasted: Duration,
    /// The partition, if the gap is that of a single one.
    pub partition: Option<usize>,
    /// Of the faults before or in the gap, the one that began last.
    pub after: Option<String>,
}

/// The writes of a run over time, from its successes and faults.
#[derive(Clone, PartialEq, Debug)]
pub struct Gaps {
    /// Successful writes of each second.
    pub per_second: Vec<u64>,
    /// The longest gap across all partitions combined.
    pub of_all: Gap,
    /// The longest gap of the writes of one partition.
    pub of_one: Gap,
}

impl Gaps {
    /// For a run of this length with this many partitions; `successes` are in order of time.
    pub fn of(successes: &[Success], faults: &[Span], partitions: usize, run: Duration) -> Gaps {
        let mut per_second = vec![0; usize::try_from(run.as_secs()).expect("runs are short").max(1)];
        for success in successes {
            if let Some(second) = per_second.get_mut(success.at.as_secs() as usize) {
                *second += 1;
            }
        }
        let gap = |partition: Option<usize>| {
            let of = successes.iter().filter(|success| partition.is_none_or(|one| success.partition == one));
            let pace::Gap { from, lasted } = pace::longest_gap(of.map(|success| success.at), run);
            Gap { from, lasted, partition, after: culprit(faults, from, from + lasted) }
        };
        let ones = (0..partitions).map(|partition| gap(Some(partition)));
        let of_all = gap(None);
        let of_one = ones.max_by_key(|gap| gap.lasted).unwrap_or_else(|| of_all.clone());
        Gaps { per_second, of_all, of_one }
    }
}

/// Of the faults that were under way when a gap began, or began in it, the last one to begin. If there is none, the
/// last one before the gap.
fn culprit(faults: &[Span], from: Duration, until: Duration) -> Option<String> {
    let touching = faults.iter().filter(|fault| fault.from < until && fault.until >= from);
    let before = faults.iter().filter(|fault| fault.from < until);
    let last = touching.max_by_key(|fault| fault.from).or_else(|| before.max_by_key(|fault| fault.from));
    last.map(|fault| format!("{} at {:.2} s", fault.text, fault.from.as_secs_f64()))
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} s from {:.2} s on", self.lasted.as_secs_f64(), self.from.as_secs_f64())?;
        if let Some(partition) = self.partition {
            write!(f, ", partition {partition}")?;
        }
        match &self.after {
            Some(after) => write!(f, ", after: {after}"),
            None => f.write_str(", before any fault"),
        }
    }
}

impl fmt::Display for Gaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = &self.per_second;
        let (min, sum) = (seconds.iter().min().copied().unwrap_or(0), seconds.iter().sum::<u64>());
        let zero = seconds.iter().filter(|count| **count == 0).count();
        let mean = sum as f64 / seconds.len() as f64;
        writeln!(
            f,
            "writes per second over {} s: min {min}, mean {mean:.1}; {zero} seconds without any ({:.2} %)",
            seconds.len(),
            100.0 * zero as f64 / seconds.len() as f64
        )?;
        writeln!(f, "longest gap of all writes: {}", self.of_all)?;
        writeln!(f, "longest gap of one partition: {}", self.of_one)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn success(at: u64, partition: usize) -> Success {
        Success { at: ms(at), partition, took: ms(1) }
    }

    #[test]
    fn seconds_gaps_and_culprits_are_those_of_the_run() {
        let successes =
            [success(100, 0), success(200, 1), success(1_500, 0), success(3_100, 1), success(3_900, 0)];
        let faults = [("SIGKILL", 150, 1_000), ("SIGSTOP", 1_600, 3_000), ("orderly stop", 3_950, 3_960)];
        let faults = faults.map(|(text, from, until)| Span {
            from: ms(from),
            until: ms(until),
            text: text.to_owned(),
        });
        let found = Gaps::of(&successes, &faults, 2, ms(4_000));
        assert_eq!(found.per_second, [2, 1, 0, 2]);
        assert_eq!((found.of_all.from, found.of_all.lasted), (ms(1_500), ms(1_600)));
        assert_eq!(found.of_all.after.as_deref(), Some("SIGSTOP at 1.60 s"));
        assert_eq!((found.of_one.partition, found.of_one.lasted), (Some(1), ms(2_900)));
        let text = found.to_string();
        assert!(text.contains("min 0, mean 1.2; 1 seconds without any (25.00 %)"), "{text}");
    }

    #[test]
    fn a_run_without_a_success_is_one_gap() {
        let found = Gaps::of(&[], &[], 1, ms(2_000));
        assert_eq!((found.of_all.lasted, found.of_all.after), (ms(2_000), None));
    }
}
