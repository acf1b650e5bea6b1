//! Progress and summary output of an import.

use super::lanes::{Event, Stop};
use crate::error::{CommandError, failure};
use crate::output;
use evenkeel_transfer::input::Source;
use evenkeel_transfer::{Origin, check_complete};
use indicatif::{ProgressBar, ProgressStyle};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::Instant;

const BAD_SHOWN_MAX: u64 = 10;

/// A file that lists lines of the input.
pub struct List {
    what: &'static str,
    file: BufWriter<File>,
}

impl List {
    pub fn create(what: &'static str, path: &Path) -> Result<List, CommandError> {
        let failed = |source| failure!("cannot create {}: {source}", path.display());
        Ok(List { what, file: BufWriter::new(File::create(path).map_err(failed)?) })
    }

    fn write(&mut self, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> Result<(), Stop> {
        write(&mut self.file).map_err(|source| Stop::List { what: self.what, source })
    }
}

/// Counts and reports import events.
pub struct Report {
    names: Vec<String>,
    /// Drawn only on a terminal.
    pub bar: ProgressBar,
    acknowledged: Option<List>,
    bad_lines: Option<List>,
    started: Instant,
    items: u64,
    bytes: u64,
    deleted: u64,
    /// Invalid records and faults.
    bad: u64,
    faults: u64,
    /// The number of records, once the reader has reached the end of input.
    read: Option<u64>,
    /// Why not everything was imported.
    pub stop: Option<Stop>,
}

impl Report {
    pub fn new(sources: &[Source], acknowledged: Option<List>, bad_lines: Option<List>) -> Report {
        Report {
            names: sources.iter().map(Source::name).collect(),
            bar: progress_bar(sources),
            acknowledged,
            bad_lines,
            started: Instant::now(),
            items: 0,
            bytes: 0,
            deleted: 0,
            bad: 0,
            faults: 0,
            read: None,
            stop: None,
        }
    }

    /// Records an event. Returns the cause if the import must abort immediately.
    pub fn take(&mut self, event: Event) -> Option<Stop> {
        match event {
            Event::Acknowledged { origin, item_bytes } => {
                self.items += u64::from(item_bytes.is_some());
                self.deleted += u64::from(item_bytes.is_none());
                self.bytes += item_bytes.unwrap_or(0);
                if self.items.is_multiple_of(64) {
                    self.bar.set_message(format!("{} items", self.items));
                }
                let location = self.location(origin);
                self.acknowledged.as_mut()?.write(|file| writeln!(file, "{location}")).err()
            }
            Event::Bad { origin, reason } => self.take_bad(&self.location(origin), &reason).err(),
            Event::Fault { origin, reason } => {
                self.faults += 1;
                self.take_bad(&self.location(origin), &reason).err()
            }
            Event::Warning(text) => {
                self.bar.suspend(|| output::eprint(format_args!("warning: {text}")));
                None
            }
            Event::EndOfInput(records) => {
                self.read = Some(records);
                None
            }
            // Lines read before are still written; the lanes end when they are.
            Event::Stopped(stop @ Stop::Read(_)) => {
                self.stop = Some(stop);
                None
            }
            Event::Stopped(stop) => Some(stop),
        }
    }

    fn take_bad(&mut self, location: &str, reason: &str) -> Result<(), Stop> {
        self.bad += 1;
        if self.bad <= BAD_SHOWN_MAX {
            self.bar.suspend(|| output::eprint(format_args!("{location}: {reason}")));
        } else if self.bad == BAD_SHOWN_MAX + 1 && self.bad_lines.is_none() {
            let all = "more bad lines are counted and not shown; --bad-lines FILE lists all of them";
            self.bar.suspend(|| output::eprint(all));
        }
        match &mut self.bad_lines {
            Some(list) => list.write(|file| writeln!(file, "{location}: {reason}")),
            None => Ok(()),
        }
    }

    fn location(&self, origin: Origin) -> String {
        format!("{}:{}", self.names[origin.source], origin.line)
    }

    /// Prints the summary.
    ///
    /// # Errors
    /// What stopped the import, or the number of bad lines.
    pub fn finish(mut self) -> Result<(), CommandError> {
        self.bar.finish_and_clear();
        for list in [&mut self.acknowledged, &mut self.bad_lines].into_iter().flatten() {
            if let Err(stop) = list.write(BufWriter::flush) {
                self.stop.get_or_insert(stop);
            }
        }
        let acknowledged = self.items + self.deleted;
        let died = check_complete(self.read, acknowledged + self.bad - self.faults).err();
        if let Some(stop) = self.stop.or(died.map(Stop::from)) {
            return Err(failure!(
                "stopped, {acknowledged} items were acknowledged: {stop}; running the import again is safe"
            ));
        }
        if self.read == Some(0) {
            output::eprint("warning: the input is empty: it holds no items, so nothing was imported");
        }
        let seconds = self.started.elapsed().as_secs_f64();
        let rate = acknowledged as f64 / seconds.max(1e-9);
        let deleted = if self.deleted > 0 { format!(", {} deleted", self.deleted) } else { String::new() };
        let summary = format!(
            "imported {} items, {} bytes, {seconds:.1} s, {rate:.0} items/s{deleted}\n",
            self.items, self.bytes
        );
        output::print(&summary)?;
        match self.bad {
            0 => Ok(()),
            bad if self.faults > 0 => Err(failure!(
                "the table may lack data: the input has {bad} {}, and {acknowledged} items were imported; correct it \
                 and import it again, which is safe",
                if bad == 1 { "error" } else { "errors" }
            )),
            bad => Err(failure!(
                "{bad} bad {} not imported, {acknowledged} items were; correct {} and import the file \
                 again, which is safe",
                if bad == 1 { "line was" } else { "lines were" },
                if bad == 1 { "it" } else { "them" }
            )),
        }
    }
}

/// A byte progress bar if the total is known, else a spinner. Drawn only on a terminal.
fn progress_bar(sources: &[Source]) -> ProgressBar {
    let total: Option<u64> = sources.iter().map(Source::bytes).sum();
    let (bar, template) = match total {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:40} {bytes}/{total_bytes} {msg} eta {eta}"),
        None => (ProgressBar::new_spinner(), "{spinner} {bytes} {msg} {elapsed}"),
    };
    bar.set_style(ProgressStyle::with_template(template).expect("the templates above are well formed"));
    bar
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_transfer::ReadFault;
    use evenkeel_transfer::WorkerDied;

    #[test]
    fn a_dead_reader_or_lane_is_not_the_end_of_input() {
        for end in [None, Some(Event::EndOfInput(2))] {
            let mut report = Report::new(&[Source::StandardInput], None, None);
            report.take(Event::Acknowledged { origin: Origin { source: 0, line: 1 }, item_bytes: Some(5) });
            assert!(end.and_then(|end| report.take(end)).is_none());
            let message = report.finish().unwrap_err().to_string();
            assert!(
                message.starts_with(&format!("stopped, 1 items were acknowledged: {WorkerDied};")),
                "{message}"
            );
        }
    }

    #[test]
    fn events_are_counted_and_only_a_lost_cluster_stops_at_once() {
        let mut report = Report::new(&[Source::StandardInput], None, None);
        let origin = Origin { source: 0, line: 7 };
        let read = ReadFault { name: "-".into(), line: Some(9), source: io::Error::other("cut") };
        assert!(report.take(Event::Acknowledged { origin, item_bytes: Some(5) }).is_none());
        assert!(report.take(Event::Acknowledged { origin, item_bytes: None }).is_none());
        assert!(report.take(Event::Bad { origin, reason: "no item".into() }).is_none());
        assert!(report.take(Event::Stopped(read.into())).is_none());
        let full = Stop::List { what: "bad", source: io::Error::other("full") };
        assert!(report.take(Event::Stopped(full)).is_some());
        assert_eq!((report.items, report.deleted, report.bytes, report.bad), (1, 1, 5, 1));
        let error = report.finish().unwrap_err().to_string();
        assert!(error.contains("2 items were acknowledged") && error.contains("-:9"), "{error}");
    }
}
