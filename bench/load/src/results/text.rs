//! A step's table and notes as plain text. Text from the target is stripped of control characters.

use super::{Figures, Percentiles, Step};
use crate::{FaultKind, Faults, MachineStalls};
use std::fmt;

/// Longest text of a target that is printed, in characters.
const TEXT_MAX: usize = 300;
/// Columns per operation kind. Latencies are in microseconds.
pub const COLUMNS: [&str; 9] =
    ["successes", "per second", "min", "p50", "p90", "p99", "p99.9", "p99.99", "max"];

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, latencies in us", self.title())?;
        row(f, "", &COLUMNS)?;
        self.rows().iter().try_for_each(|(name, cells)| row(f, name, cells))?;
        self.notes().iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

impl Step {
    /// The offered load, after the step's own workload if it has one.
    pub fn label(&self) -> String {
        let pace = pace(self.asked_per_second);
        self.workload.as_ref().map_or(pace.clone(), |workload| format!("{}, {pace}", printable(workload)))
    }

    /// The offered load and its duration.
    pub fn title(&self) -> String {
        format!("{} for {} s", self.label(), short(self.seconds))
    }

    /// The figures, row by row, each with its name and a cell for each of [`COLUMNS`].
    pub fn rows(&self) -> Vec<(&'static str, [String; 9])> {
        let mut rows = Vec::new();
        for (kind, figures) in &self.operations {
            let Figures { successes, per_second, intended, service, .. } = figures;
            let counts = [successes.to_string(), format!("{per_second:.1}")];
            rows.push((kind.name(), cells(counts, intended, |time| figures.latency(time))));
            // In a closed loop, scheduled and actual start coincide, so the rows differ only by the failures.
            if self.asked_per_second.is_some() || (1..figures.scheduled()).contains(successes) {
                let cell = |time| if *successes == 0 { "-".to_owned() } else { us(time) };
                rows.push(("  service time", cells(Default::default(), service, cell)));
            }
        }
        rows
    }

    /// Why the latencies are not those of a target that keeps up, if they are not.
    pub fn problems(&self) -> Option<String> {
        let (errors, all) = self.errors();
        let problems = [
            self.is_overloaded.then(|| "OVERLOADED".to_owned()),
            self.was_gone.then(|| "NO ANSWERS".to_owned()),
            self.inherited.is_backlog().then(|| "INHERITED BACKLOG".to_owned()),
            (errors > 0).then(|| format!("{errors} of {all} did not succeed")),
        ];
        problems.into_iter().flatten().reduce(|all, next| format!("{all}, {next}"))
    }

    /// Notes on errors, and on the generator's lag and CPU usage.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (is_throttled, what) in [(true, "throttled"), (false, "failed")] {
            let faults = self.faults.iter();
            let faults = faults.filter(|(_, faults)| (faults.kind == FaultKind::Throttled) == is_throttled);
            notes.extend(faults.map(|(code, Faults { count, first, .. })| {
                format!("{count} {what}, {}, first: {}", printable(code), printable(first))
            }));
        }
        if self.left_out > 0 {
            let why = "too many others were in flight or the load generator fell behind";
            notes.push(format!("{} skipped, because {why}", self.left_out));
        }
        if self.operations.values().any(|figures| figures.at_least_from_us.is_some()) {
            notes.push(
                "> marks a lower bound: failures count as the timeout, skipped operations as their wait"
                    .to_owned(),
            );
        }
        notes.extend(machine_stalls(self.machine_stalls));
        if self.asked_per_second.is_some() {
            let Percentiles { p50_us, p99_us, max_us, .. } = self.lateness;
            let [p50, p99, max] = [p50_us, p99_us, max_us].map(us);
            let late = format!("late by {p50} us (p50), {p99} us (p99), at most {max} us");
            notes.push(format!("the load generator started operations {late}"));
        }
        let others = self.others_processor_us.map(us);
        let others =
            others.map_or(String::new(), |us| format!(", {us} us for everything else on this machine"));
        notes.push(format!(
            "CPU time per operation: {} us for the load generator{others}",
            us(self.processor_us)
        ));
        if self.is_overloaded {
            let what = "operations arrived faster than they completed";
            notes.push(format!("OVERLOADED: {what}. These latencies measure queueing; lower --rate."));
        }
        if self.was_gone {
            let what = "the target stopped responding for a while, and operations piled up";
            notes.push(format!("NO ANSWERS: {what}. These latencies do not reflect its capacity."));
        }
        if self.inherited.is_backlog() {
            let (count, seconds) = (self.inherited.operations, short(self.inherited.lasted.as_secs_f64()));
            let what = format!(
                "{count} operations of an earlier step or the warm-up ran up to {seconds} s into this step"
            );
            notes
                .push(format!("INHERITED BACKLOG: {what}. They do not count here, but may have delayed it."));
        }
        notes
    }
}

impl Figures {
    /// Formats a latency of `intended`, with `>` if it is a lower bound.
    pub fn latency(&self, time_us: f64) -> String {
        if self.is_lower_bound(time_us) {
            format!(">{}", us(time_us))
        } else if self.has_latencies() {
            us(time_us)
        } else {
            "-".to_owned()
        }
    }
}

/// The note on a machine's stalls, if it had any.
pub fn machine_stalls(stalls: MachineStalls) -> Option<String> {
    let [total, longest] = [stalls.total_us, stalls.longest_us].map(|us| us / 1_000);
    (stalls.count > 0).then(|| {
        format!("stalls of the load machine: {}, {total} ms in all, the longest {longest} ms", stalls.count)
    })
}

fn cells(
    [successes, per_second]: [String; 2],
    times: &Percentiles,
    cell: impl Fn(f64) -> String,
) -> [String; 9] {
    let Percentiles { min_us, p50_us, p90_us, p99_us, p999_us, p9999_us, max_us, .. } = *times;
    let [min, p50, p90, p99, p999, p9999, max] =
        [min_us, p50_us, p90_us, p99_us, p999_us, p9999_us, max_us].map(cell);
    [successes, per_second, min, p50, p90, p99, p999, p9999, max]
}

fn row(f: &mut fmt::Formatter<'_>, name: &str, cells: &[impl fmt::Display; 9]) -> fmt::Result {
    write!(f, "{name:<18}")?;
    for (place, cell) in cells.iter().enumerate() {
        let width = if place < 2 { 10 } else { 8 };
        write!(f, " {cell:>width$}")?;
    }
    writeln!(f)
}

/// An offered load in words.
pub fn pace(asked_per_second: Option<f64>) -> String {
    asked_per_second.map_or("maximum rate".to_owned(), |offered| format!("{} per second", short(offered)))
}

/// A time in microseconds, with a decimal if it is short.
pub fn us(us: f64) -> String {
    if us < 100.0 { format!("{us:.1}") } else { format!("{us:.0}") }
}

/// A number with at most one decimal.
pub fn short(number: f64) -> String {
    ((number * 10.0).round() / 10.0).to_string()
}

/// Sanitizes untrusted text to one line without control characters.
pub fn printable(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    let text = text.trim();
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_cut() {
        assert_eq!(printable(" a\tb\n"), "a b");
        assert_eq!(printable(&"ä".repeat(TEXT_MAX)).chars().count(), TEXT_MAX);
        assert!(printable(&"ä".repeat(TEXT_MAX + 1)).ends_with("ä…"));
    }
}
