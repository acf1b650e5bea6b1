//! The plain-text report. Text from the target is stripped of control characters.

use super::{Environment, Figures, Percentiles, Results, Step};
use crate::unoptimised::warning;
use evenkeel_load::{FaultKind, Faults};
use std::fmt;

/// Longest text of a target that is printed, in characters.
const TEXT_MAX: usize = 300;
/// Columns per operation kind. Latencies are in microseconds.
pub(crate) const COLUMNS: [&str; 9] =
    ["successes", "per second", "min", "p50", "p90", "p99", "p99.9", "p99.99", "max"];

impl Results {
    /// What the target and the load generator say about themselves.
    pub(crate) fn descriptions(&self) -> impl Iterator<Item = &String> {
        self.about.iter().chain([&self.environment.program])
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", printable(&self.target))?;
        self.about.iter().try_for_each(|fact| writeln!(f, "  {}", printable(fact)))?;
        let settings: Vec<String> =
            self.settings.iter().map(|(flag, value)| format!("{flag} {value}")).collect();
        writeln!(f, "settings: {}", settings.join(", "))?;
        writeln!(f, "measured from: {}", self.environment)?;
        warning(self.descriptions()).iter().try_for_each(|line| writeln!(f, "{line}"))?;
        for step in &self.steps {
            write!(f, "\n{step}")?;
        }
        match (self.steps.is_empty(), self.is_interrupted) {
            (true, _) => writeln!(f, "\nStopped before anything was measured."),
            (false, true) => writeln!(f, "\nStopped early."),
            (false, false) => Ok(()),
        }
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Environment { program, processors, processor, kernel, memory_mib, disk, others, .. } = self;
        write!(f, "{program}, {processors} CPUs")?;
        if !processor.is_empty() {
            write!(f, " ({processor})")?;
        }
        write!(f, ", {memory_mib} MiB, Linux {kernel}, {disk}")?;
        let others: Vec<String> =
            others.iter().map(|(name, percent)| format!("{name} {percent:.0} %")).collect();
        if !others.is_empty() {
            write!(f, "; busy meanwhile: {}", printable(&others.join(", ")))?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, latencies in us", self.title())?;
        row(f, "", &COLUMNS)?;
        self.rows().iter().try_for_each(|(name, cells)| row(f, name, cells))?;
        self.notes().iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

impl Step {
    /// The offered load and its duration.
    pub(crate) fn title(&self) -> String {
        format!("{} for {} s", pace(self.asked_per_second), short(self.seconds))
    }

    /// The figures, row by row, each with its name and a cell for each of [`COLUMNS`].
    pub(crate) fn rows(&self) -> Vec<(&'static str, [String; 9])> {
        let mut rows = Vec::new();
        for (kind, figures) in &self.operations {
            let Figures { successes, per_second, intended, service, .. } = figures;
            let counts = [successes.to_string(), format!("{per_second:.1}")];
            rows.push((kind.name(), cells(counts, *successes, intended)));
            // In a closed loop, scheduled and actual start coincide.
            if self.asked_per_second.is_some() {
                rows.push(("  service time", cells([String::new(), String::new()], *successes, service)));
            }
        }
        rows
    }

    /// Notes on errors, and on the generator's lag and CPU usage.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (is_throttled, what) in [(true, "throttled"), (false, "failed")] {
            let faults = self.faults.iter();
            let faults = faults.filter(|(_, faults)| (faults.kind == FaultKind::Throttled) == is_throttled);
            notes.extend(faults.map(|(code, Faults { count, first, .. })| {
                format!("{count} {what}, {}, first: {}", printable(code), printable(first))
            }));
        }
        if self.left_out > 0 {
            notes.push(format!("{} skipped, because too many others were in flight", self.left_out));
        }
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
        notes
    }
}

fn cells([successes, per_second]: [String; 2], count: u64, times: &Percentiles) -> [String; 9] {
    let Percentiles { min_us, p50_us, p90_us, p99_us, p999_us, p9999_us, max_us, .. } = *times;
    let [min, p50, p90, p99, p999, p9999, max] = [min_us, p50_us, p90_us, p99_us, p999_us, p9999_us, max_us]
        .map(|time| if count == 0 { "-".to_owned() } else { us(time) });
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

pub(crate) fn pace(asked_per_second: Option<f64>) -> String {
    asked_per_second.map_or("maximum rate".to_owned(), |offered| format!("{} per second", short(offered)))
}

/// A time in microseconds, with a decimal if it is short.
pub(crate) fn us(us: f64) -> String {
    if us < 100.0 { format!("{us:.1}") } else { format!("{us:.0}") }
}

/// A number with at most one decimal.
pub(crate) fn short(number: f64) -> String {
    ((number * 10.0).round() / 10.0).to_string()
}

/// Sanitizes untrusted text to one line without control characters.
pub(crate) fn printable(text: &str) -> String {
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
    use crate::results::{Setup, Summary};
    use evenkeel_load::{Fault, Interval, Kind, Pace, Stage};
    use std::time::Duration;

    /// A second with gets that succeed and puts that fail.
    fn example(pace: Pace, is_overloaded: bool) -> Results {
        let ms = Duration::from_millis;
        let stages = vec![Stage { lasts: ms(1_000), pace, is_measured: true }];
        let settings = [("rate".to_owned(), "200".to_owned())].into();
        let setup = Setup { target: "http://h:80".to_owned(), stages, settings, ..Setup::default() };
        let mut interval = Interval::new(0, ms(0));
        (interval.until, interval.is_overloaded, interval.left_out) = (ms(1_000), is_overloaded, 7);
        for _ in 0..100 {
            interval.begin(ms(0));
            interval.end(Kind::Get, ms(30), ms(20), Ok(()));
            let kind = FaultKind::Throttled;
            let fault = Fault { kind, code: "SlowDown".to_owned(), message: "\x1b[31mred\nmore".to_owned() };
            interval.end(Kind::Put, ms(1), ms(1), Err(fault));
        }
        let mut summary = Summary::new(setup);
        summary.take(&interval);
        summary.end(false)
    }

    /// The columns of the line that begins like this.
    fn columns<'text>(text: &'text str, begin: &str) -> Vec<&'text str> {
        let line = text.lines().find_map(|line| line.strip_prefix(begin));
        line.unwrap_or_else(|| panic!("no line of {text} begins with {begin:?}")).split_whitespace().collect()
    }

    #[test]
    fn service_times_stand_below_the_intended_ones_and_failures_have_none() {
        let text = example(Pace::fixed(200.0), true).to_string();
        assert!(text.contains("settings: rate 200\n") && text.contains("\n200 per second for 1 s"), "{text}");
        let gets = columns(&text, "get ");
        assert_eq!((gets[0], gets[1], gets.len()), ("100", "100.0", 9));
        assert!(gets[3].starts_with("300"), "the median is 30 ms: {text}");
        assert!(columns(&text, "  service time")[1].starts_with("200"), "{text}");
        assert_eq!(columns(&text, "put "), ["0", "0.0", "-", "-", "-", "-", "-", "-", "-"]);
        assert!(text.contains("\n100 throttled, SlowDown, first: [31mred more\n"), "{text}");
        assert!(text.contains("\n7 skipped") && text.contains("\nOVERLOADED: "), "{text}");
        assert!(text.contains("late by 0.0 us (p50)"), "{text}");
    }

    #[test]
    fn a_stalled_target_gets_no_advice_to_lower_the_rate() {
        let mut interval = Interval::new(0, Duration::ZERO);
        interval.was_gone = true;
        let text = Step::new(Some(200.0), &interval).to_string();
        assert!(text.contains("\nNO ANSWERS: ") && !text.contains("lower --rate"), "{text}");
    }

    #[test]
    fn a_closed_loop_has_one_latency() {
        let text = example(Pace::Closed, false).to_string();
        assert!(text.contains("\nmaximum rate for 1 s"), "{text}");
        for missing in ["service time", "late by", "OVERLOADED"] {
            assert!(!text.contains(missing), "{missing} is in {text}");
        }
    }

    #[test]
    fn a_run_that_measured_nothing_says_so() {
        let text = Summary::new(Setup::default()).end(true).to_string();
        assert!(text.ends_with("Stopped before anything was measured.\n"), "{text}");
    }

    #[test]
    fn long_texts_are_cut() {
        assert_eq!(printable(" a\tb\n"), "a b");
        assert_eq!(printable(&"ä".repeat(TEXT_MAX)).chars().count(), TEXT_MAX);
        assert!(printable(&"ä".repeat(TEXT_MAX + 1)).ends_with("ä…"));
    }
}
