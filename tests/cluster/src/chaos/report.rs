//! The final report and verdict of a run.

use super::ChaosError;
use super::client_impact::{self, Summary};
use super::faults::FaultEvent;
use super::members::Listing;
use super::quorum::FaultHistory;
use super::run::Options;
use super::schedule::Kind;
use evenkeel_gameday::checker::{self, Violation};
use evenkeel_gameday::gaps::{self, Gaps};
use evenkeel_gameday::workload::{Record, Success};
use evenkeel_history::History;
use evenkeel_report::pace;
use evenkeel_report::plot::{self, Scale, Series, Span, Timeline};
use std::time::Duration;

/// In a run as long as this, every kind of fault must happen. Lost and damaged disks come one after the other, and that
/// takes long.
const ALL_KINDS_WITHIN: Duration = Duration::from_secs(300);
const SHOWN_MAX: usize = 20;

pub struct Report<'a> {
    pub options: &'a Options,
    pub record: &'a Record,
    /// The injected faults.
    pub marks: &'a [FaultEvent],
    /// Processes that exited unexpectedly.
    pub ended: &'a [String],
    pub listing: &'a Listing,
    /// The machine of each node, from node 1 on.
    pub hosts: &'a [usize],
}

impl Report<'_> {
    /// Draws the writes of the run, with the faults behind them.
    fn draw(&self, successes: &[Success], gaps: &Gaps, run: Duration) -> Result<(), ChaosError> {
        let successes: Vec<pace::Success> =
            successes.iter().map(|success| pace::Success { at: success.at, took: success.took }).collect();
        let steps = pace::steps(&successes, Duration::from_secs(1), run);
        let series = |name: &str, points| [Series { name: name.to_owned(), points }];
        let (rates, slowest) = (series("writes", steps.rates), series("slowest", steps.slowest));
        let gap = gaps.of_one.lasted.as_secs_f64();
        let title =
            format!("seed {}: successful writes; longest gap of one partition {gap:.2} s", self.options.seed);
        let span = |mark: &FaultEvent| Span {
            from_seconds: mark.began.as_secs_f64(),
            until_seconds: mark.ended.as_secs_f64(),
            label: mark.kind.name().to_owned(),
        };
        let spans: Vec<Span> = self.marks.iter().map(span).collect();
        let panels = [
            Timeline {
                title: &title,
                unit: "writes per second",
                scale: Scale::Linear,
                series: &rates,
                marks: &[],
            },
            Timeline {
                title: "slowest write of each second",
                unit: "ms",
                scale: Scale::Linear,
                series: &slowest,
                marks: &[],
            },
        ];
        let file = self.options.out.join(format!("timeline-{}.svg", self.options.seed));
        let drawn = plot::timelines(&file, &panels, &spans);
        drawn.map_err(|error| ChaosError::NotRun(error.to_string()))?;
        println!("the timeline: {}", file.display());
        Ok(())
    }

    /// Prints it; `run` is how long the faults went on.
    ///
    /// # Errors
    /// [`ChaosError::Violations`] if there are any.
    pub fn print(&self, run: Duration) -> Result<(), ChaosError> {
        let mut successes = self.record.successes.borrow().clone();
        successes.sort_by_key(|success| success.at);
        let faults: Vec<gaps::Span> = self.marks.iter().map(FaultEvent::span).collect();
        let gaps = Gaps::of(&successes, &faults, self.record.ranges.count(), run);
        print!("{gaps}");
        for kind in Kind::ALL {
            println!("{:>6}  {}", self.count(kind), kind.name());
        }
        self.draw(&successes, &gaps, run)?;
        let history = self.record.history.borrow();
        let mut count = self.print_observed(&history) + self.print_violations(&history);
        let missing: Vec<&str> =
            Kind::ALL.into_iter().filter(|kind| self.count(*kind) == 0).map(Kind::name).collect();
        if !missing.is_empty() {
            let is_due = self.options.lasts >= ALL_KINDS_WITHIN;
            println!(
                "{}faults that never happened, so that nothing is known of them: {}",
                if is_due { "VIOLATION: " } else { "" },
                missing.join(", ")
            );
            count += usize::from(is_due);
        }
        if count > 0 {
            return Err(ChaosError::Violations { count });
        }
        println!("violations: none");
        Ok(())
    }

    fn count(&self, kind: Kind) -> usize {
        self.marks.iter().filter(|mark| mark.kind == kind).count()
    }

    /// Prints client-observed availability. Returns the number of violations.
    fn print_observed(&self, history: &History) -> usize {
        let (observed, ranges) = (self.record.observed.borrow(), &self.record.ranges);
        let past = FaultHistory::new(self.marks, self.listing, self.hosts);
        let summary = Summary::of(&observed, |partition, asker| {
            past.excuses(&|row| ranges.is_listed(partition, row), asker.into())
        });
        print!("{summary}");
        if summary.unexcused == 0 {
            println!(
                "VIOLATION: two whole copies were never there, so nothing is known of what users feel then"
            );
            return 1;
        }
        for one in summary.violations.iter().take(SHOWN_MAX) {
            let lines = client_impact::describe(one, history, self.marks);
            println!("VIOLATION: seed {}: more than retried requests: {}", self.options.seed, lines[0]);
            lines[1..].iter().for_each(|line| println!("    {line}"));
        }
        let hidden = summary.violations.len().saturating_sub(SHOWN_MAX);
        if hidden > 0 {
            println!("VIOLATION: and {hidden} more of this kind");
        }
        summary.violations.len()
    }

    /// Prints correctness violations and returns their number.
    fn print_violations(&self, history: &History) -> usize {
        let mut count = 0;
        println!(
            "{} keys; the zones of all groups were checked {} times",
            history.keys().len(),
            self.listing.number
        );
        if self.listing.number == 0 {
            println!("VIOLATION: the members of groups could never be listed");
            count += 1;
        }
        for text in self.record.wrong.borrow().iter() {
            println!("VIOLATION: an answer that no fault explains: {text}");
            count += 1;
        }
        for text in self.ended {
            println!("VIOLATION: ended by itself: {text}");
            count += 1;
        }
        let violations = checker::check(history);
        for Violation { what, key } in &violations {
            println!("VIOLATION: seed {}: {what}", self.options.seed);
            checker::operations_of(history, key).iter().for_each(|line| println!("    {line}"));
        }
        if !violations.is_empty() {
            let file = self.options.out.join(format!("history-{}.jsonl", self.options.seed));
            match checker::save(history, &file) {
                Ok(()) => println!("the whole history: {}", file.display()),
                Err(error) => println!("the history cannot be kept in {}: {error}", file.display()),
            }
        }
        count + violations.len()
    }
}
