//! Progress output, final report and result files of `evenkeel bench run`.

mod hdr;
pub(crate) mod html;
mod lines;
mod live;

use crate::error::BenchError;
use crate::results::{self, Results, Setup, Summary};
use clap::Args;
use evenkeel_load::{Interval, Stage};
use evenkeel_model::cold::SortedSet;
use hdr::HdrLog;
use lines::Lines;
use live::Live;
use std::path::PathBuf;

/// Arguments that say what becomes of the results.
#[derive(Args, Clone, Debug, Default)]
pub struct OutputArguments {
    /// Also write the results as JSON, for `evenkeel bench compare`.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Also write an HTML report with tables and charts.
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Also plot latency by percentile as SVG.
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
    /// Also write an HdrHistogram log, with one line per second and operation.
    #[arg(long, value_name = "FILE")]
    pub hdr: Option<PathBuf>,
    /// Print plain progress lines, even on a terminal: one per second, later one per minute.
    #[arg(long)]
    pub plain: bool,
}

impl OutputArguments {
    /// Checks that all output files are writable.
    ///
    /// # Errors
    /// If one is not, or two paths are the same.
    pub fn check(&self) -> Result<(), BenchError> {
        let OutputArguments { json, html, plot, hdr, .. } = self;
        let files: Vec<&PathBuf> = [json, html, plot, hdr].into_iter().flatten().collect();
        if files.iter().collect::<SortedSet<_>>().len() < files.len() {
            let reason = "each needs a file of its own".to_owned();
            return Err(BenchError::Argument { flag: "--json, --html, --plot, --hdr", reason });
        }
        files.into_iter().try_for_each(|file| results::check(file))
    }

    /// Writes the files, apart from the histogram log, and prints the report.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn report(&self, results: &Results) -> Result<(), BenchError> {
        let draw = if results.is_sweep() { html::figure } else { html::latency_plot };
        let json = self.json.iter().try_for_each(|file| results.write(file));
        let html = self.html.iter().try_for_each(|file| results::write(file, &html::page(results)?));
        let plot = self.plot.iter().try_for_each(|file| results::write(file, &draw(results)?));
        // After the files, because printing panics if stdout goes to a full disk.
        print!("{results}");
        if let Some(file) = self.plot.as_ref().filter(|_| results.is_sweep() && plot.is_ok()) {
            println!("figure: {}", file.display());
        }
        json.and(html).and(plot)
    }
}

/// Writes a load's results to the terminal and to files.
pub struct Output {
    arguments: OutputArguments,
    setup: Setup,
    summary: Summary,
    log: Option<HdrLog>,
    /// Progress display for a terminal.
    live: Option<Live>,
    /// Progress lines otherwise.
    lines: Lines,
}

impl Output {
    /// Prepares the outputs.
    ///
    /// # Errors
    /// If a file is not writable; checked now rather than after the run.
    pub fn begin(arguments: &OutputArguments, setup: Setup) -> Result<Output, BenchError> {
        arguments.check()?;
        Ok(Output {
            arguments: arguments.clone(),
            log: arguments.hdr.as_deref().map(HdrLog::create).transpose()?,
            summary: Summary::new(setup.clone()),
            setup,
            live: if arguments.plain { None } else { Live::new() },
            lines: Lines::default(),
        })
    }

    /// Appends stages whose rate follows from the results so far.
    pub fn add_stages(&mut self, stages: &[Stage]) {
        self.setup.stages.extend_from_slice(stages);
        self.summary.add_stages(stages);
    }

    /// Whether any result has been recorded.
    pub fn has_started(&self) -> bool {
        self.summary.has_started()
    }

    /// Records an interval. Must be called as soon as it ends.
    ///
    /// # Errors
    /// A file cannot be written any more.
    pub fn take(&mut self, interval: Interval) -> Result<(), BenchError> {
        self.summary.take(&interval);
        if let Some(log) = &mut self.log {
            for (stage, results) in interval.late_by_stage().chain([(interval.stage, &interval)]) {
                if self.setup.is_measured(stage) {
                    let latencies = results.latencies.clone();
                    let second =
                        Interval { until: interval.until, latencies, ..Interval::new(stage, interval.from) };
                    log.add(self.summary.began(), &second)?;
                }
            }
        }
        match (&mut self.live, self.summary.so_far(interval.stage)) {
            (Some(live), Some(so_far)) => {
                let title = self.setup.title(interval.stage);
                live.draw(&live::lines(&title, &interval, so_far, self.summary.in_flight()));
            }
            _ => self.lines.next(&self.setup, &interval).iter().for_each(|line| eprintln!("{line}")),
        }
        Ok(())
    }

    /// Writes the files and prints the report.
    ///
    /// # Errors
    /// A file cannot be written any more.
    pub fn end(mut self, is_interrupted: bool) -> Result<Results, BenchError> {
        if let Some(live) = &mut self.live {
            live.draw(&[]);
        }
        let results = self.summary.end(is_interrupted);
        self.arguments.report(&results)?;
        Ok(results)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_load::{Kind, Pace};
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    fn setup() -> Setup {
        let stage = |is_measured| Stage { lasts: SECOND, pace: Pace::Closed, is_measured };
        Setup { stages: vec![stage(false), stage(true)], ..Setup::default() }
    }

    #[test]
    fn a_run_writes_all_files_and_the_log_omits_the_warm_up() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| Some(directory.path().join(name));
        let arguments = OutputArguments {
            json: file("a.json"),
            html: file("a.html"),
            plot: file("a.svg"),
            hdr: file("a.hdr"),
            plain: true,
        };
        let mut output = Output::begin(&arguments, setup()).unwrap();
        for stage in 0..2 {
            let mut interval = Interval::new(stage, SECOND * stage as u32);
            interval.until = interval.from + SECOND;
            interval.end(Kind::Get, SECOND, SECOND, Ok(()));
            if stage == 1 {
                // A get of the warm-up ends in the measurement.
                interval.late.insert(
                    1,
                    Interval { latencies: interval.latencies.clone(), ..Interval::new(0, Duration::ZERO) },
                );
            }
            output.take(interval).unwrap();
        }
        let results = output.end(true).unwrap();
        assert!(results.is_interrupted && results.steps.len() == 1);
        let read = |file: Option<PathBuf>| std::fs::read_to_string(file.unwrap()).unwrap();
        let written = Results::read(&arguments.json.unwrap()).unwrap();
        assert_eq!(written.steps[0].operations, results.steps[0].operations);
        assert!(read(arguments.html).contains("ended early"));
        assert!(read(arguments.plot).starts_with("<svg"));
        assert_eq!(read(arguments.hdr).matches("Tag=get,").count(), 1);
    }

    #[test]
    fn files_that_cannot_be_written_are_found_before_the_run() {
        let directory = tempfile::tempdir().unwrap();
        let (good, bad) = (directory.path().join("run"), directory.path().join("none/run"));
        let refused = |json: &PathBuf, html: &PathBuf| {
            let (json, html) = (Some(json.clone()), Some(html.clone()));
            let arguments = OutputArguments { json, html, ..OutputArguments::default() };
            Output::begin(&arguments, setup()).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert!(refused(&good, &bad).contains("none/run: "));
        assert!(refused(&good, &good).contains("a file of its own"));
    }
}
