//! Progress on standard error: a bar on a terminal, and otherwise a line every few seconds.

use super::job::{Job, Phase};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::convert::Infallible;
use std::io::Write;
use std::time::{Duration, Instant};

const BAR_INTERVAL: Duration = Duration::from_secs(1);
const LINE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Progress {
    bar: ProgressBar,
    print: fn(&str),
}

impl Progress {
    pub fn new(print: fn(&str)) -> Progress {
        let style = ProgressStyle::with_template("{bar:16} {wide_msg}").expect("the template is valid");
        Progress { bar: ProgressBar::new(1).with_style(style).with_finish(ProgressFinish::AndClear), print }
    }

    /// Prints a result on standard output.
    pub fn print(&self, line: &str) {
        self.bar.suspend(|| (self.print)(line));
    }

    /// Shows the earliest phase and the largest lag of all tables.
    pub async fn show(&self, jobs: &[Job<'_>]) -> Infallible {
        let interval = if self.bar.is_hidden() { LINE_INTERVAL } else { BAR_INTERVAL };
        let mut previous = None;
        loop {
            let phase = jobs.iter().map(|job| job.phase.get()).min().unwrap_or(Phase::Following);
            let sum = |count: fn(&Job<'_>) -> u64| jobs.iter().map(count).sum::<u64>();
            let total = sum(|job| job.item_count(&job.state.borrow()));
            let (label, done) = match phase {
                Phase::Copying => ("copying", Some(sum(|job| job.state.borrow().copied_items))),
                Phase::Replaying => ("replaying", None),
                Phase::Verifying => ("verifying", Some(sum(|job| job.scanned.get()))),
                Phase::Indexing => ("building indexes", None),
                Phase::Following => ("following", None),
            };
            let count = done.unwrap_or_else(|| sum(|job| job.writes.get()));
            let earlier =
                previous.replace((phase, count, Instant::now())).filter(|earlier| earlier.0 == phase);
            let rate = earlier.map(|(_, before, time)| {
                format!(
                    ", {}/s",
                    u128::from(count.saturating_sub(before)) * 1000 / time.elapsed().as_millis().max(1)
                )
            });
            let unit = if done.is_some() {
                format!("of about {} items", total.max(count))
            } else {
                "changes read".to_owned()
            };
            let line = format!("{label}: {count} {unit}{}, lag {}", rate.unwrap_or_default(), lag(jobs));
            if self.bar.is_hidden() {
                let _ = writeln!(std::io::stderr(), "{line}");
            }
            self.bar.set_length(total);
            self.bar.set_position(done.unwrap_or(total));
            self.bar.set_message(line);
            tokio::time::sleep(interval).await;
        }
    }
}

fn lag(jobs: &[Job<'_>]) -> String {
    match jobs.iter().min_by_key(|job| job.applied_ms.get()).filter(|job| job.applied_ms.get() > 0) {
        Some(job) => evenkeel_model::text::duration::span(
            job.context.source.api.now_ms().saturating_sub(job.applied_ms.get()),
        ),
        None => "unknown".to_owned(),
    }
}
