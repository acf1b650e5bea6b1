//! The game day report: faults, their impact, and unplanned events.

pub mod alarms;
pub mod differences;
mod page;

use crate::gaps::Gaps;
use crate::intervals::{BUCKET, Counts, Intervals, Observer};
use crate::steps::shown;
use alarms::{AlarmResult, Fired, Verdict};
use differences::{OBSERVED_AFTER, differences, failed, first_observer};
use evenkeel_canary::Alarm;
use evenkeel_model::text::date::date;
use evenkeel_report::plot::{self, Scale, Series, Span, Timeline};
use page::Part;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

/// A game day's observations. Times are relative to its start.
#[derive(Clone, Default, Debug)]
pub struct Observations {
    /// When it began, in seconds since 1970.
    pub began_s: u64,
    /// Results per observer and time bucket.
    pub buckets: Intervals,
    /// The longest times without a write of its clients.
    pub gaps: Option<Gaps>,
    /// The faults, in the order in which they began.
    pub injected: Vec<InjectedFault>,
    pub fired: Vec<Fired>,
    /// Lost writes and other consistency violations.
    pub violations: Vec<String>,
    /// Other deviations: an abort, and skipped or unreverted faults.
    pub problems: Vec<String>,
    /// Keys that were read at the end.
    pub keys: usize,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct InjectedFault {
    /// What it was.
    pub text: String,
    pub from: Duration,
    /// When it was undone.
    pub until: Duration,
    /// When full replication was restored, if it was.
    pub whole: Option<Duration>,
    /// Alarms that must fire.
    pub alarms: Vec<String>,
    /// Alarms that may fire, too.
    pub may: Vec<String>,
}

#[cfg(test)]
impl InjectedFault {
    /// A fault of a test.
    pub fn fixture(text: &str, from: Duration, until: Duration) -> InjectedFault {
        InjectedFault { text: text.to_owned(), from, until, whole: Some(until), ..InjectedFault::default() }
    }
}

pub struct Report {
    title: String,
    /// Reasons for failing; empty if it passed.
    pub findings: Vec<String>,
    chart: String,
    parts: Vec<Part>,
}

impl Report {
    /// Evaluates a game day. `alarms` lists all known alarms.
    ///
    /// # Errors
    /// If the plot cannot be drawn.
    pub fn new(seen: &Observations, alarms: &[Alarm]) -> Result<Report, plot::PlotError> {
        let checked = alarms::check(&seen.injected, &seen.fired, alarms);
        let differences = differences(&seen.buckets, &seen.injected);
        let mut findings = [&seen.problems[..], &seen.violations].concat();
        let unexplained = differences.iter().filter(|one| one.because.is_none());
        findings.extend(unexplained.map(|one| {
            format!("at {} only some observers saw failures, and no fault explains it", shown(one.from))
        }));
        findings.extend(checked.iter().filter_map(|AlarmResult { name, verdict, .. }| match verdict {
            Verdict::Superfluous => Some(format!("{name} fired unexpectedly")),
            Verdict::Missing => Some(format!("{name} should have fired")),
            Verdict::Planned | Verdict::TooShort => None,
        }));
        let title = format!("Game day of {}", date(seen.began_s * 1000));
        let parts = vec![
            requests(seen),
            faults(seen),
            table_of_differences(seen, &differences),
            table_of_alarms(seen, &checked),
            violations(seen),
        ];
        Ok(Report { title, findings, chart: chart(seen)?, parts })
    }

    /// The report for a terminal or a document, in Markdown.
    pub fn text(&self) -> String {
        let parts: String = self.parts.iter().map(Part::markdown).collect();
        format!("# {}\n\n{}\n{parts}", self.title, self.verdict().join("\n") + "\n")
    }

    /// Writes `gameday.html` and `gameday.svg` into a directory.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        fs::write(directory.join("gameday.svg"), &self.chart)?;
        let page = page::whole(&self.title, &self.verdict(), &self.chart, &self.parts);
        fs::write(directory.join("gameday.html"), page)
    }

    /// Whether it has passed, and why not.
    fn verdict(&self) -> Vec<String> {
        let head = match self.findings.len() {
            0 => "Passed: no data was lost, and injected faults explain everything observed.".to_owned(),
            1 => "Failed, for one reason:".to_owned(),
            count => format!("Failed, for {count} reasons:"),
        };
        [head].into_iter().chain(self.findings.iter().map(|finding| format!("- {finding}"))).collect()
    }
}

/// The section on request outcomes.
fn requests(seen: &Observations) -> Part {
    let row = |observer: &Observer| {
        let mut all = Counts::default();
        seen.buckets.of(*observer).for_each(|(_, share)| all.add(share));
        let success_rate =
            all.success_rate().map_or("not measured".to_owned(), |share| format!("{share:.4} %"));
        let slowest = match all.slowest {
            Duration::ZERO => String::new(),
            slowest => format!("{:.2} s", slowest.as_secs_f64()),
        };
        vec![
            observer.to_string(),
            (all.done + all.failed).to_string(),
            success_rate,
            all.failed.to_string(),
            slowest,
        ]
    };
    let gaps = seen.gaps.as_ref().map_or(String::new(), |Gaps { of_all, of_one, .. }| {
        format!(" The longest time without a write was {of_all}; that of a single partition was {of_one}.")
    });
    Part {
        title: "Requests",
        text: format!(
            "Routers count single attempts, which SDKs retry. All others count operations including retries.{gaps}"
        ),
        head: vec!["who", "requests", "answered", "failed", "slowest"],
        rows: Observer::ALL.iter().map(row).collect(),
    }
}

/// Failed requests of each observer.
fn costs(buckets: &Intervals, from: Duration, until: Duration) -> impl Iterator<Item = String> {
    Observer::ALL.into_iter().map(move |observer| failed(buckets, observer, from, until).to_string())
}

fn faults(seen: &Observations) -> Part {
    let row = |fault: &InjectedFault| {
        let noticed = match first_observer(&seen.buckets, fault) {
            Some((who, after)) => {
                let who: Vec<String> = who.iter().map(Observer::to_string).collect();
                format!("{}, within {} s", who.join(" and "), after.as_secs())
            }
            None => "not detected".to_owned(),
        };
        let whole = match fault.whole {
            Some(whole) => format!("{} s after its end", (whole - fault.until).as_secs()),
            None => "not seen".to_owned(),
        };
        let begin = [shown(fault.from), shown(fault.until), fault.text.clone()].into_iter();
        let costs = costs(&seen.buckets, fault.from, fault.until + OBSERVED_AFTER);
        begin.chain(costs).chain([noticed, whole]).collect()
    };
    Part {
        title: "Faults",
        text: "Failed requests are counted until one minute after each fault ends.".to_owned(),
        head: [&["from", "to", "what"][..], &OBSERVERS, &["first detected by", "fully replicated"]].concat(),
        rows: seen.injected.iter().map(row).collect(),
    }
}

/// Column headers for [`costs`].
const OBSERVERS: [&str; 4] = ["native", "HTTP", "canary", "routers"];

fn table_of_differences(seen: &Observations, differences: &[differences::Difference]) -> Part {
    let row = |one: &differences::Difference| {
        let because = one.because.map_or("unexplained", |number| &seen.injected[number].text);
        let costs = costs(&seen.buckets, one.from, one.until);
        [shown(one.from), shown(one.until)].into_iter().chain(costs).chain([because.to_owned()]).collect()
    };
    Part {
        title: "Differences",
        text: "Periods in which only some observers saw failures.".to_owned(),
        head: [&["from", "to"][..], &OBSERVERS, &["cause"]].concat(),
        rows: differences.iter().map(row).collect(),
    }
}

fn table_of_alarms(seen: &Observations, checked: &[AlarmResult]) -> Part {
    let row = |AlarmResult { name, at, fault, verdict }: &AlarmResult| {
        let verdict = match verdict {
            Verdict::Planned => "as planned",
            Verdict::Superfluous => "unexpected",
            Verdict::Missing => "it should have fired",
            Verdict::TooShort => "the fault was too short for it",
        };
        let fault = fault.map_or(String::new(), |number| seen.injected[number].text.clone());
        vec![name.clone(), at.map_or(String::new(), shown), fault, verdict.to_owned()]
    };
    Part {
        title: "Alarms",
        text: "Alarms that fired, with the time their condition began, and alarms that were expected."
            .to_owned(),
        head: vec!["alarm", "since", "fault", "judged"],
        rows: checked.iter().map(row).collect(),
    }
}

fn violations(seen: &Observations) -> Part {
    let text = if seen.violations.is_empty() {
        format!(
            "None. The client history is linearizable, and {} keys hold their last written value.",
            seen.keys
        )
    } else {
        "These responses violate consistency. The full history is in history.jsonl.".to_owned()
    };
    let rows = seen.violations.iter().map(|violation| vec![violation.clone()]).collect();
    Part { title: "Lost writes and violations", text, head: vec!["what"], rows }
}

/// Plots success rate and latency, with the faults shaded.
fn chart(seen: &Observations) -> Result<String, plot::PlotError> {
    let series = |value: fn(Counts) -> Option<f64>| -> Vec<Series> {
        let line = |observer: &Observer| {
            let measured = seen.buckets.of(*observer).filter_map(|(at, share)| Some((at, value(share)?)));
            // A value spans its entire bucket.
            let points =
                measured.flat_map(|(at, value)| [at, at + BUCKET].map(|at| (at.as_secs_f64(), value)));
            Series { name: observer.to_string(), points: points.collect() }
        };
        Observer::ALL.iter().map(line).collect()
    };
    let (success_rate, slowest) = (series(Counts::success_rate), series(slowest_ms));
    let panel = |title, unit, scale, series| Timeline { title, unit, scale, series, marks: &[] };
    let panels = [
        panel("successful requests", "%", Scale::Linear, &success_rate[..]),
        panel("maximum latency per 10 s", "ms", Scale::Logarithmic, &slowest[..]),
    ];
    let span = |fault: &InjectedFault| Span {
        from_seconds: fault.from.as_secs_f64(),
        until_seconds: fault.until.as_secs_f64(),
        label: fault.text.clone(),
    };
    let spans: Vec<Span> = seen.injected.iter().map(span).collect();
    plot::timelines_svg(&panels, &spans)
}

fn slowest_ms(share: Counts) -> Option<f64> {
    (share.slowest > Duration::ZERO).then_some(share.slowest.as_secs_f64() * 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    /// Ten healthy minutes, except for router errors during a zone partition.
    fn seen() -> Observations {
        let fault = InjectedFault::fixture("cut off zone <b>", seconds(120), seconds(240));
        let mut seen = Observations { injected: vec![fault], keys: 7, ..Observations::default() };
        for at in (0..600).step_by(10) {
            for observer in Observer::ALL {
                let is_hit = observer == Observer::Routers && (120..240).contains(&at);
                let share =
                    Counts { done: 99, failed: u64::from(is_hit), slowest: seconds(u64::from(is_hit)) };
                seen.buckets.add(observer, seconds(at), share);
            }
        }
        seen
    }

    #[test]
    fn a_day_passes_if_faults_explain_all_failures() {
        let report = Report::new(&seen(), &[]).unwrap();
        assert_eq!(report.findings, [""; 0]);
        let text = report.text();
        for line in [
            "# Game day of 1970-01-01 00:00 UTC\n\nPassed: ",
            "| native clients | 5940 | 100.0000 % | 0 |  |\n",
            "| the routers | 5952 | 99.7984 % | 12 | 1.00 s |\n",
            "| 02:00 | 04:00 | cut off zone <b> | 0 | 0 | 0 | 12 | the routers, within 10 s | 0 s after its end |\n",
            "| 02:00 | 04:00 | 0 | 0 | 0 | 12 | cut off zone <b> |\n",
            "and 7 keys hold their last written value.",
        ] {
            assert!(text.contains(line), "{line:?} is not in {text}");
        }
    }

    #[test]
    fn unplanned_effects_are_findings() {
        let mut seen = seen();
        seen.buckets.add(Observer::Canary, seconds(400), Counts { failed: 1, ..Counts::default() });
        seen.fired.push(Fired { at: seconds(410), text: "Down: node 3 is down".to_owned() });
        seen.violations.push("key \"a\": lost".to_owned());
        seen.problems.push("the brake was pulled".to_owned());
        let report = Report::new(&seen, &[]).unwrap();
        let expected = [
            "the brake was pulled",
            "key \"a\": lost",
            "at 06:40 only some observers saw failures, and no fault explains it",
            "Down fired unexpectedly",
        ];
        assert_eq!(report.findings, expected);
        assert!(
            report.text().contains("| 06:40 | 06:50 | 0 | 0 | 1 | 0 | unexplained |"),
            "{}",
            report.text()
        );
    }

    #[test]
    fn the_page_is_self_contained_and_escapes_names() {
        let directory = tempfile::tempdir().unwrap();
        Report::new(&seen(), &[]).unwrap().write(directory.path()).unwrap();
        let page = fs::read_to_string(directory.path().join("gameday.html")).unwrap();
        assert!(page.contains("<td>cut off zone &lt;b&gt;</td>") && !page.contains("<b>"), "{page}");
        assert!(page.contains("<svg") && !page.contains("<script"), "{page}");
        let chart = fs::read_to_string(directory.path().join("gameday.svg")).unwrap();
        assert!(chart.starts_with("<svg") && chart.contains("clients over HTTP"), "{chart}");
    }
}
