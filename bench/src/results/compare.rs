//! `evenkeel bench compare`: tests whether one run is significantly slower than another.
//!
//! The samples are the runs' time buckets, one second each except in long runs.

use super::report::{printable, us};
use super::{Environment, Results, Step};
use crate::error::BenchError;
use crate::report::median;
use clap::Args;
use evenkeel_load::results::compare::{self, Row, Samples, Verdict};
use evenkeel_model::cold::{SortedMap, SortedSet};
use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;

/// Percentiles are not comparable if bucket widths differ by more than this factor.
const WIDTH_RATIO_MAX: f64 = 1.5;

/// Arguments of `evenkeel bench compare`.
#[derive(Args, Clone, Debug)]
pub struct CompareArguments {
    /// Baseline result from `evenkeel bench run --json`.
    #[arg(value_name = "BEFORE")]
    pub(crate) before: PathBuf,
    /// Result to compare with the baseline.
    #[arg(value_name = "AFTER")]
    pub(crate) after: PathBuf,
    /// Tolerated regression, in percent.
    #[arg(long, value_name = "PERCENT", default_value_t = 5.0, value_parser = percent)]
    pub(crate) threshold: f64,
}

fn percent(text: &str) -> Result<f64, String> {
    let percent: f64 = text.parse().map_err(|_| "expected a number".to_owned())?;
    if (0.0..100.0).contains(&percent) { Ok(percent) } else { Err("must be from 0 to 100".to_owned()) }
}

/// Compares two files of results, and prints what has changed.
///
/// # Errors
/// [`BenchError::Check`] if something is worse; others if the files cannot be read or have nothing in common.
pub fn run(arguments: &CompareArguments) -> Result<(), BenchError> {
    let (before, after) = (Results::read(&arguments.before)?, Results::read(&arguments.after)?);
    let comparison = Comparison::new(&before, &after, arguments.threshold / 100.0);
    if comparison.rows.is_empty() && comparison.whole_run.is_empty() {
        let reason = "the two runs measured nothing that could be compared".to_owned();
        return Err(BenchError::Phase { phase: "compare", reason });
    }
    crate::unoptimised::warn(before.descriptions().chain(after.descriptions()));
    print!("{comparison}");
    check(comparison.rows.iter().chain(&comparison.whole_run))
}

/// Fails with the rows that are worse, if any.
pub(crate) fn check<'a>(rows: impl Iterator<Item = &'a Row>) -> Result<(), BenchError> {
    let worse = rows.filter(|row| row.verdict == Verdict::Worse);
    BenchError::check(worse.map(|row| format!("{} {}", row.name, row.change)).collect())
}

/// Formats rows under the names of the two sides. `words` are for the verdicts worse, better, same and unclear.
pub(crate) fn table(rows: &[&Row], [before, after]: [&str; 2], words: [&str; 4]) -> String {
    let width = rows.iter().map(|row| row.name.len()).max().unwrap_or(0);
    let mut table = format!("{:width$} {before:>10} {after:>10}  change (95 % confidence)\n", "");
    for Row { name, values, is_lower_bound, change, verdict, .. } in rows {
        let [before, after] =
            [0, 1].map(|side| format!("{}{}", if is_lower_bound[side] { ">" } else { "" }, us(values[side])));
        let verdict = match verdict {
            Verdict::Worse => words[0],
            Verdict::Better => words[1],
            Verdict::Same => words[2],
            Verdict::Unknown => "unknown, > is a lower bound",
            _ => words[3],
        };
        table += &format!("{name:<width$} {before:>10} {after:>10}  {change:<32} {verdict}\n");
    }
    table
}

/// A comparison of two runs.
#[derive(Debug)]
struct Comparison {
    /// The target of the baseline, and that of the other run.
    targets: [String; 2],
    /// The medians of the buckets.
    rows: Vec<Row>,
    whole_run: Vec<Row>,
    /// Differences in setup.
    differences: Vec<String>,
    /// Steps that are not compared, or whose figures are in doubt.
    notes: Vec<String>,
}

impl Comparison {
    fn new(before: &Results, after: &Results, threshold: f64) -> Comparison {
        let pairs = pair_steps(before, after);
        let (mut rows, mut whole_run) = (Vec::new(), Vec::new());
        for pair in &pairs {
            let sides = [(before, pair[0]), (after, pair[1])];
            let samples: Samples<'_> = sides.map(|(run, step)| {
                run.turns.iter().filter(|turn| turn.step == Some(step)).map(|turn| &turn.operations).collect()
            });
            let totals = sides.map(|(run, step)| &run.steps[step]);
            let labels = totals.map(Step::label);
            let named = |mut row: Row| {
                if labels[0] != labels[1] {
                    row.name += &format!(", {} against {}", labels[0], labels[1]);
                } else if before.steps.len().max(after.steps.len()) > 1 {
                    row.name += &format!(", {}", labels[0]);
                }
                row
            };
            rows.extend(compare::typical(&samples, false, threshold).into_iter().map(named));
            whole_run.extend(compare::whole_run(totals, &samples, threshold).into_iter().map(named));
        }
        Comparison {
            targets: [before, after].map(|run| printable(&run.target)),
            rows,
            whole_run,
            differences: differences(before, after),
            notes: step_notes([before, after], &pairs),
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "before: {}\nafter: {}", self.targets[0], self.targets[1])?;
        self.differences.iter().try_for_each(|difference| writeln!(f, "not the same: {difference}"))?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        let rows: Vec<&Row> = self.rows.iter().chain(&self.whole_run).collect();
        f.write_str(&table(
            &rows,
            ["before", "after"],
            ["WORSE", "better", "same", "unclear, measure for longer"],
        ))
    }
}

/// Pairs the indexes of steps with the same workload and rate. If there are none, it pairs the steps in order.
fn pair_steps(before: &Results, after: &Results) -> Vec<[usize; 2]> {
    let mut unpaired: SortedMap<String, VecDeque<usize>> = SortedMap::new();
    for (index, step) in after.steps.iter().enumerate() {
        unpaired.entry(step.label()).or_default().push_back(index);
    }
    let pair = |(index, step): (usize, &Step)| Some([index, unpaired.get_mut(&step.label())?.pop_front()?]);
    let pairs: Vec<_> = before.steps.iter().enumerate().filter_map(pair).collect();
    if pairs.is_empty() {
        return (0..before.steps.len().min(after.steps.len())).map(|index| [index; 2]).collect();
    }
    pairs
}

/// Names the steps that only one run has, and those that began with a backlog.
fn step_notes(runs: [&Results; 2], pairs: &[[usize; 2]]) -> Vec<String> {
    let mut notes = Vec::new();
    for (side, run_name) in ["first", "second"].into_iter().enumerate() {
        for (index, step) in runs[side].steps.iter().enumerate() {
            let name = format!("step {} ({})", index + 1, step.label());
            if !pairs.iter().any(|pair| pair[side] == index) {
                notes.push(format!("not compared: only the {run_name} run has {name}"));
            } else if step.inherited.is_backlog() {
                notes.push(format!("INHERITED BACKLOG: {name} of the {run_name} run began with a backlog"));
            }
        }
    }
    notes
}

/// Differences in the setup of two runs.
fn differences(before: &Results, after: &Results) -> Vec<String> {
    let flags = before.settings.keys().chain(after.settings.keys());
    // These differ between any two runs.
    let flags: SortedSet<&String> =
        flags.filter(|flag| !["seed", "start-at"].contains(&flag.as_str())).collect();
    let setting = |run: &Results, flag: &String| run.settings.get(flag).cloned().unwrap_or_default();
    let settings = flags.into_iter().map(|flag| (flag.as_str(), setting(before, flag), setting(after, flag)));
    let environments = facts(&before.environment).into_iter().zip(facts(&after.environment));
    let environments = environments.map(|((name, before), (_, after))| (name, before, after));
    let overloaded = |run: &Results| run.steps.iter().filter(|step| step.is_overloaded).count().to_string();
    let shown = |fact: String| if fact.is_empty() { "nothing".to_owned() } else { fact };
    let mut differences: Vec<String> = settings
        .chain(environments)
        .chain([("overloaded steps", overloaded(before), overloaded(after))])
        .filter(|(_, before, after)| before != after)
        .map(|(name, before, after)| format!("{name}: {} before, {} after", shown(before), shown(after)))
        .collect();
    let turns = [before, after].map(|run| median(run.turns.iter().map(|turn| turn.seconds).collect()));
    if let [Some(before), Some(after)] = turns
        && before.max(after) > before.min(after) * WIDTH_RATIO_MAX
    {
        let turns = format!("intervals of {before:.0} s before, of {after:.0} s after");
        differences.push(format!("{turns}; longer intervals have higher tail latencies"));
    }
    differences
}

/// A machine's properties, excluding background load.
fn facts(environment: &Environment) -> [(&'static str, String); 8] {
    let Environment {
        program, processors, processor, kernel, governor, scheduling, memory_mib, disk, ..
    } = environment;
    [
        ("program", program.clone()),
        ("processors", processors.to_string()),
        ("processor", processor.clone()),
        ("kernel", kernel.clone()),
        ("governor", governor.clone().unwrap_or_default()),
        ("scheduling", scheduling.clone()),
        ("MiB of memory", memory_mib.to_string()),
        ("disk", disk.clone()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;
    use crate::results::{Percentiles, Setup, Summary, TimeSlice};
    use evenkeel_load::{Interval, Kind};
    use serde_json::json;
    use std::time::Duration;

    /// A synthetic one-minute run with noisy latencies, scaled by `slower`.
    fn run(seed: u64, slower: f64) -> Results {
        let mut random = Random(seed);
        let mut about = |middle: f64, percent: f64| {
            middle * (1.0 + percent / 100.0 * (random.uniform(2_001) as f64 / 1_000.0 - 1.0))
        };
        let turn = |second: u32| {
            let intended = Percentiles {
                p50_us: about(100.0, 5.0) * slower,
                p99_us: about(300.0, 10.0) * slower,
                p999_us: about(1_000.0, 20.0) * slower,
                ..Percentiles::default()
            };
            let figures = json!({
                "successes": 500, "throttled": 0, "failed": 0, "per_second": about(500.0, 1.0),
                "intended": intended, "service": Percentiles::default(),
            });
            // As the first release wrote it.
            let turn =
                json!({ "at_seconds": second, "seconds": 1.0, "step": 0, "operations": { "get": figures } });
            serde_json::from_value::<TimeSlice>(turn).unwrap()
        };
        let turns = (0..60).map(turn).collect();
        let mut total = Interval::new(0, Duration::ZERO);
        total.end(Kind::Get, Duration::ZERO, Duration::ZERO, Ok(()));
        Results {
            steps: vec![Step::new(Some(500.0), &total)],
            turns,
            ..Summary::new(Setup::default()).end(false)
        }
    }

    fn verdicts(before: &Results, after: &Results) -> Vec<Verdict> {
        Comparison::new(before, after, 0.05).rows.iter().map(|row| row.verdict).collect()
    }

    #[test]
    fn slower_runs_are_distinguished_from_equal_ones() {
        for seed in 0..10 {
            let before = run(seed, 1.0);
            let found = verdicts(&before, &run(seed + 100, 1.0));
            assert_eq!(found[..2], [Verdict::Same; 2], "seed={seed}");
            assert!(!found.contains(&Verdict::Worse), "seed={seed}: {found:?}");
            let found = verdicts(&before, &run(seed + 100, 1.3));
            assert_eq!((found[0], &found[1..]), (Verdict::Same, &[Verdict::Worse; 3][..]), "seed={seed}");
            let found = verdicts(&run(seed + 100, 1.3), &before);
            assert_eq!(found[1..], [Verdict::Better; 3], "seed={seed}");
        }
    }

    #[test]
    fn a_run_without_successes_is_worse() {
        let (before, mut after) = (run(1, 1.0), run(2, 1.0));
        after.turns.iter_mut().for_each(|turn| turn.operations.clear());
        assert_eq!(verdicts(&before, &after), [Verdict::Worse]);
        assert!(verdicts(&after, &before).is_empty(), "there is nothing to compare with");
        after.turns = before.turns[..3].to_vec();
        assert_eq!(verdicts(&before, &after), [Verdict::Unclear; 4]);
    }

    #[test]
    fn files_are_compared_and_a_regression_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, run: &Results| {
            let file = directory.path().join(name);
            run.write(&file).unwrap();
            file
        };
        let before = file("before", &run(1, 1.0));
        let compare = |after| super::run(&CompareArguments { before: before.clone(), after, threshold: 5.0 });
        compare(file("same", &run(2, 1.0))).unwrap();
        let shown = compare(file("slower", &run(2, 1.5))).unwrap_err().to_string();
        assert!(
            shown.starts_with("check failed: get p50 us +") && shown.contains("; get p99.9 us +"),
            "{shown}"
        );
        let [mut sound, mut failing] = [run(1, 1.0), run(1, 1.0)];
        for (run, failed) in [(&mut sound, 0), (&mut failing, 30)] {
            let gets = run.steps[0].operations.get_mut(&Kind::Get).unwrap();
            (gets.successes, gets.failed) = (1_000 - failed, failed);
        }
        let (sound, after) = (file("sound", &sound), file("failing", &failing));
        let shown = super::run(&CompareArguments { before: sound, after, threshold: 5.0 }).unwrap_err();
        assert_eq!(shown.to_string(), "check failed: errors % 30 of 1000, from 0 of 1000");
        let mut empty = run(2, 1.0);
        empty.steps.clear();
        assert!(compare(file("empty", &empty)).unwrap_err().to_string().contains("measured nothing"));
    }

    #[test]
    fn other_differences_are_reported() {
        let (before, mut after) = (run(1, 1.0), run(1, 1.0));
        assert_eq!(differences(&before, &after), Vec::<String>::new());
        after.settings.insert("rate".to_owned(), "500".to_owned());
        after.environment.processors += 1;
        after.steps[0].is_overloaded = true;
        after.turns.iter_mut().for_each(|turn| turn.seconds = 4.0);
        let shown = Comparison::new(&before, &after, 0.05).to_string();
        for text in [
            "not the same: rate: nothing before, 500 after\n",
            "not the same: processors: ",
            "not the same: overloaded steps: 0 before, 1 after\n",
            "not the same: intervals of 1 s before, of 4 s after; ",
            "get per second ",
        ] {
            assert!(shown.contains(text), "{text:?} is not in {shown}");
        }
    }

    #[test]
    fn steps_are_paired_by_their_rates() {
        let with_rates = |rates: &[f64]| {
            let step = |&rate| Step::new(Some(rate), &Interval::new(0, Duration::ZERO));
            Results { steps: rates.iter().map(step).collect(), ..run(1, 1.0) }
        };
        let pairs = |before: &[f64], after: &[f64]| pair_steps(&with_rates(before), &with_rates(after));
        assert_eq!(pairs(&[5.0, 10.0], &[10.0, 5.0]), [[0, 1], [1, 0]]);
        assert_eq!(pairs(&[5.0, 10.0, 5.0], &[5.0, 20.0, 5.0, 10.0]), [[0, 0], [1, 3], [2, 2]]);
        assert_eq!(pairs(&[5.0, 10.0], &[7.0]), [[0, 0]]);
    }

    #[test]
    fn targets_unmatched_steps_backlogs_and_lower_bounds_are_named() {
        let [mut before, mut after] = ["quic://a", "http://b"].map(|target| {
            let mut results = Results { target: target.to_owned(), ..run(1, 1.0) };
            let gets = results.steps[0].operations.get_mut(&Kind::Get).unwrap();
            (gets.intended.p99_us, gets.at_least_from_us) = (5e6, Some(5e6));
            results
        });
        before.steps.push(Step::new(Some(900.0), &Interval::new(1, Duration::ZERO)));
        after.steps[0].inherited.lasted = Duration::from_secs(1);
        let shown = Comparison::new(&before, &after, 0.05).to_string();
        for text in [
            "before: quic://a\nafter: http://b\n",
            "not compared: only the first run has step 2 (900 per second)\n",
            "INHERITED BACKLOG: step 1 (500 per second) of the second run began with a backlog\n",
            ">5000000   >5000000 ",
            " unknown, > is a lower bound\n",
        ] {
            assert!(shown.contains(text), "{text:?} is not in {shown}");
        }
        let shown = Comparison::new(&after, &before, 0.05).to_string();
        assert!(shown.contains("only the second run has step 2 (900 per second)\n"), "{shown}");
    }

    #[test]
    fn thresholds_are_percentages() {
        assert_eq!((percent("5"), percent("0.5")), (Ok(5.0), Ok(0.5)));
        for text in ["", "five", "-1", "100", "NaN"] {
            assert!(percent(text).is_err(), "{text}");
        }
    }
}
