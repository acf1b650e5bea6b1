//! The game day report: faults, their impact, and unplanned events.

pub mod alarms;
pub mod differences;
mod page;

use crate::gaps::Gaps;
use crate::intervals::{Intervals, Observer, Share, TURN};
use crate::steps::shown;
use alarms::{AlarmResult, Fired, Verdict};
use differences::{OBSERVED_AFTER, differences, failed, noticed_first};
use evenkeel_canary::Alarm;
use evenkeel_model::text::date::date;
use evenkeel_report::plot::{self, Scale, Series, Span, Timeline};
use page::Part;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A game day's observations. Times are relative to its start.
#[derive(Clone, Default, Debug)]
pub struct Observations {
    /// When it began, in seconds since 1970.
    pub began_s: u64,
    /// Results per observer and time bucket.
    pub turns: Intervals,
    /// The longest times without a write of its clients.
    pub gaps: Option<Gaps>,
    /// The faults, in the order in which they began.
    pub happened: Vec<InjectedFault>,
    /// The alarms.
    pub fired: Vec<Fired>,
    /// Lost writes and other consistency violations.
    pub violations: Vec<String>,
    /// Other deviations: an abort, and skipped or unreverted faults.
    pub problems: Vec<String>,
    /// Keys that were read at the end.
    pub keys: usize,
}

/// An injected fault.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct InjectedFault {
    /// What it was.
    pub text: String,
    /// When it began.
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
    pub fn planted(text: &str, from: Duration, until: Duration) -> InjectedFault {
        InjectedFault { text: text.to_owned(), from, until, whole: Some(until), ..InjectedFault::default() }
    }
}

/// A game day's report.
pub struct Report {
    title: String,
    /// Reasons for failing; empty if it passed.
    pub findings: Vec<String>,
    picture: String,
    parts: Vec<Part>,
}

impl Report {
    /// Evaluates a game day. `alarms` lists all known alarms.
    ///
    /// # Errors
    /// If the plot cannot be drawn.
    pub fn new(seen: &Observations, alarms: &[Alarm]) -> Result<Report, plot::PlotError> {
        let judged = alarms::judge(&seen.happened, &seen.fired, alarms);
        let differences = differences(&seen.turns, &seen.happened);
        let mut findings = [&seen.problems[..], &seen.violations].concat();
        let unexplained = differences.iter().filter(|one| one.because.is_none());
        findings.extend(unexplained.map(|one| {
            format!("at {} only some observers saw failures, and no fault explains it", shown(one.from))
        }));
        findings.extend(judged.iter().filter_map(|AlarmResult { name, verdict, .. }| match verdict {
            Verdict::Superfluous => Some(format!("{name} fired unexpectedly")),
            Verdict::Missing => Some(format!("{name} should have fired")),
            Verdict::Planned | Verdict::TooShort => None,
        }));
        let title = format!("Game day of {}", date(seen.began_s * 1000));
        let parts = vec![
            requests(seen),
            faults(seen),
            table_of_differences(seen, &differences),
            table_of_alarms(seen, &judged),
            violations(seen),
        ];
        Ok(Report { title, findings, picture: picture(seen)?, parts })
    }

    /// The report for a terminal or a document, in Markdown.
    pub fn text(&self) -> String {
        let parts: String = self.parts.iter().map(Part::markdown).collect();
        format!("# {}\n\n{}\n{parts}", self.title, self.verdict().join("\n") + "\n")
    }

    /// Writes `gameday.html` and `gameday.svg` into a directory.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        fs::write(directory.join("gameday.svg"), &self.picture)?;
        let page = page::whole(&self.title, &self.verdict(), &self.picture, &self.parts);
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
        let mut all = Share::default();
        seen.turns.of(*observer).for_each(|(_, share)| all.add(share));
        let answered = all.answered().map_or("not measured".to_owned(), |share| format!("{share:.4} %"));
        let slowest = match all.slowest {
            Duration::ZERO => String::new(),
            slowest => format!("{:.2} s", slowest.as_secs_f64()),
        };
        vec![
            observer.to_string(),
            (all.done + all.failed).to_string(),
            answered,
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
fn costs(turns: &Intervals, from: Duration, until: Duration) -> impl Iterator<Item = String> {
    Observer::ALL.into_iter().map(move |observer| failed(turns, observer, from, until).to_string())
}

fn faults(seen: &Observations) -> Part {
    let row = |fault: &InjectedFault| {
        let noticed = match noticed_first(&seen.turns, fault) {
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
        let costs = costs(&seen.turns, fault.from, fault.until + OBSERVED_AFTER);
        begin.chain(costs).chain([noticed, whole]).collect()
    };
    Part {
        title: "Faults",
        text: "Failed requests are counted until one minute after each fault ends.".to_owned(),
        head: [&["from", "to", "what"][..], &WHO, &["first detected by", "fully replicated"]].concat(),
        rows: seen.happened.iter().map(row).collect(),
    }
}

/// Column headers for [`costs`].
const WHO: [&str; 4] = ["native", "HTTP", "canary", "routers"];

fn table_of_differences(seen: &Observations, differences: &[differences::Difference]) -> Part {
    let row = |one: &differences::Difference| {
        let because = one.because.map_or("unexplained", |number| &seen.happened[number].text);
        let costs = costs(&seen.turns, one.from, one.until);
        [shown(one.from), shown(one.until)].into_iter().chain(costs).chain([because.to_owned()]).collect()
    };
    Part {
        title: "Differences",
        text: "Periods in which only some observers saw failures.".to_owned(),
        head: [&["from", "to"][..], &WHO, &["cause"]].concat(),
        rows: differences.iter().map(row).collect(),
    }
}

fn table_of_alarms(seen: &Observations, judged: &[AlarmResult]) -> Part {
    let row = |AlarmResult { name, at, fault, verdict }: &AlarmResult| {
        let verdict = match verdict {
            Verdict::Planned => "as planned",
            Verdict::Superfluous => "unexpected",
            Verdict::Missing => "it should have fired",
            Verdict::TooShort => "the fault was too short for it",
        };
        let fault = fault.map_or(String::new(), |number| seen.happened[number].text.clone());
        vec![name.clone(), at.map_or(String::new(), shown), fault, verdict.to_owned()]
    };
    Part {
        title: "Alarms",
        text: "Alarms that fired, with the time their condition began, and alarms that were expected."
            .to_owned(),
        head: vec!["alarm", "since", "fault", "judged"],
        rows: judged.iter().map(row).collect(),
    }
}

fn violations(seen: &Observations) -> Part {
    let text = match seen.violations.is_empty() {
        true => format!(
            "None. The client history is linearizable, and {} keys hold their last written value.",
            seen.keys
        ),
        false => "These responses violate consistency. The full history is in history.jsonl.".to_owned(),
    };
    let rows = seen.violations.iter().map(|violation| vec![violation.clone()]).collect();
    Part { title: "Lost writes and violations", text, head: vec!["what"], rows }
}

/// Plots success rate and latency, with the faults shaded.
fn picture(seen: &Observations) -> Result<String, plot::PlotError> {
    let series = |value: fn(Share) -> Option<f64>| -> Vec<Series> {
        let line = |observer: &Observer| {
            let measured = seen.turns.of(*observer).filter_map(|(at, share)| Some((at, value(share)?)));
            // A value spans its entire bucket.
            let points = measured.flat_map(|(at, value)| [at, at + TURN].map(|at| (at.as_secs_f64(), value)));
            Series { name: observer.to_string(), points: points.collect() }
        };
        Observer::ALL.iter().map(line).collect()
    };
    let (answered, slowest) = (series(Share::answered), series(slowest_ms));
    let panel = |title, unit, scale, series| Timeline { title, unit, scale, series, marks: &[] };
    let panels = [
        panel("successful requests", "%", Scale::Linear, &answered[..]),
        panel("maximum latency per 10 s", "ms", Scale::Logarithmic, &slowest[..]),
    ];
    let span = |fault: &InjectedFault| Span {
        from_seconds: fault.from.as_secs_f64(),
        until_seconds: fault.until.as_secs_f64(),
        label: fault.text.clone(),
    };
    let spans: Vec<Span> = seen.happened.iter().map(span).collect();
    plot::timelines_svg(&panels, &spans)
}

fn slowest_ms(share: Share) -> Option<f64> {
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
        let fault = InjectedFault::planted("cut off zone <b>", seconds(120), seconds(240));
        let mut seen = Observations { happened: vec![fault], keys: 7, ..Observations::default() };
        for at in (0..600).step_by(10) {
            for observer in Observer::ALL {
                let is_hit = observer == Observer::Routers && (120..240).contains(&at);
                let share =
                    Share { done: 99, failed: u64::from(is_hit), slowest: seconds(u64::from(is_hit)) };
                seen.turns.add(observer, seconds(at), share);
            }
        }
        seen
    }

    #[test]
    fn a_day_on_which_everything_has_its_fault_has_passed() {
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
    fn what_nobody_had_planned_is_a_finding() {
        let mut seen = seen();
        seen.turns.add(Observer::Canary, seconds(400), Share { failed: 1, ..Share::default() });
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
    fn the_page_needs_nothing_else_and_shows_names_as_they_are() {
        let directory = tempfile::tempdir().unwrap();
        Report::new(&seen(), &[]).unwrap().write(directory.path()).unwrap();
        let page = fs::read_to_string(directory.path().join("gameday.html")).unwrap();
        assert!(page.contains("<td>cut off zone &lt;b&gt;</td>") && !page.contains("<b>"), "{page}");
        assert!(page.contains("<svg") && !page.contains("<script"), "{page}");
        let picture = fs::read_to_string(directory.path().join("gameday.svg")).unwrap();
        assert!(picture.starts_with("<svg") && picture.contains("clients over HTTP"), "{picture}");
    }
}
