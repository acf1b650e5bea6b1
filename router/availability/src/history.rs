//! Aggregates the rows of many windows, holding one window in memory at a time.

use crate::row::{ReporterKind, WindowRow};
use crate::tally::{Tally, sum};
use crate::{WINDOW_S, is_own};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use std::mem::take;
use std::ops::Range;

/// How many of the worst windows are kept.
const WORST_MAX: usize = 20;

/// The subject of a report line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// All application tables.
    Service,
    /// One table, as observed by routers and native clients.
    Table(String),
    /// The canaries of one zone; the name is empty for those without a zone.
    Canaries(String),
    /// The canaries that fail over to other regions.
    Global,
}

/// A line of the report: reads, then writes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Line {
    /// Mean availability over the windows with requests, and their number.
    pub share: [(f64, u64); 2],
    /// All windows together.
    pub all: [Tally; 2],
}

/// A window in which something failed.
#[derive(Clone, Debug, PartialEq)]
pub struct FailedWindow {
    /// Start time, in Unix seconds.
    pub began_s: u64,
    /// Where the failures were observed.
    pub subject: Subject,
    /// [`READS`](crate::READS) or [`WRITES`](crate::WRITES).
    pub way: usize,
    /// The request outcomes.
    pub tally: Tally,
}

/// Availability over a period.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Summary {
    /// Availability by subject.
    pub lines: SortedMap<Subject, Line>,
    /// Up to 20 windows with failures, worst first.
    pub costly: Vec<FailedWindow>,
    /// Ranges of complete windows that no canary reported, in Unix seconds.
    pub unmeasured: Vec<Range<u64>>,
}

/// Aggregates window rows.
#[derive(Clone, Debug)]
pub struct History {
    period_s: Range<u64>,
    /// The current window, and its totals over all reporters so far.
    began_s: u64,
    window: SortedMap<Subject, [Tally; 2]>,
    /// The end of the last window reported by a canary.
    measured_s: u64,
    summary: Summary,
}

impl FailedWindow {
    fn share(&self) -> f64 {
        self.tally.share().unwrap_or(1.0)
    }
}

impl History {
    /// Covers the complete windows in this range of Unix seconds.
    pub fn new(from_s: u64, until_s: u64) -> History {
        let from_s = from_s.div_ceil(WINDOW_S) * WINDOW_S;
        let until_s = until_s - until_s % WINDOW_S;
        History {
            period_s: from_s..until_s,
            began_s: from_s,
            window: SortedMap::new(),
            measured_s: from_s,
            summary: Summary::default(),
        }
    }

    /// Adds a row. Rows must be in window order, as queries return them; those outside the range are ignored.
    pub fn take(&mut self, row: &WindowRow) {
        if !self.period_s.contains(&row.began_s) {
            return;
        }
        if row.began_s != self.began_s {
            self.close();
            self.began_s = row.began_s;
        }
        if row.teller.kind == ReporterKind::Canary {
            self.measured(row.began_s, row.began_s + WINDOW_S);
            // Without application tables, the total holds only the outcomes after failover.
            if row.tables.keys().all(|table| is_own(table)) && row.all.iter().any(|tally| !tally.is_empty()) {
                sum(self.window.entry(Subject::Global).or_default(), row.all);
            }
            let zone = row.teller.zone.clone().unwrap_or_default();
            let observed = self.window.entry(Subject::Canaries(zone)).or_default();
            return row.tables.values().for_each(|became| sum(observed, *became));
        }
        sum(self.window.entry(Subject::Service).or_default(), row.all);
        for (table, became) in row.tables.iter().filter(|(table, _)| !is_own(table)) {
            sum(self.window.entry(Subject::Table(table.clone())).or_default(), *became);
        }
    }

    pub fn end(mut self) -> Summary {
        self.close();
        self.measured(self.period_s.end, self.period_s.end);
        self.summary
    }

    /// Records that a canary reported this range. Any gap before it is unmeasured.
    fn measured(&mut self, from_s: u64, until_s: u64) {
        if self.measured_s < from_s {
            self.summary.unmeasured.push(self.measured_s..from_s);
        }
        self.measured_s = self.measured_s.max(until_s);
    }

    /// Computes a window's availability once all its rows are in.
    fn close(&mut self) {
        let Summary { lines, costly, .. } = &mut self.summary;
        for (subject, became) in take(&mut self.window) {
            let line = lines.entry(subject.clone()).or_default();
            sum(&mut line.all, became);
            for (way, tally) in became.into_iter().enumerate() {
                let Some(share) = tally.share() else { continue };
                let (mean, windows) = &mut line.share[way];
                *windows += 1;
                *mean += (share - *mean) / *windows as f64;
                if tally.failed > 0 {
                    costly.push(FailedWindow { began_s: self.began_s, subject: subject.clone(), way, tally });
                }
            }
        }
        let lost = |window: &FailedWindow| window.tally.lost;
        costly.sort_indirect_by(|one, other| {
            one.share().total_cmp(&other.share()).then_with(|| lost(other).cmp(&lost(one)))
        });
        costly.truncate(WORST_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CANARY_TABLE, READS, Reporter, Window};

    fn row(kind: ReporterKind, began_s: u64, table: &str, done: u64, failed: u64) -> WindowRow {
        let mut window = Window::default();
        window.add(Some(table), [Tally { done, failed, ..Tally::default() }, Tally::default()]);
        let teller = Reporter { kind, name: format!("{done}"), zone: Some("a".to_owned()), started_s: 1 };
        WindowRow::new(began_s, &window, &teller)
    }

    #[test]
    fn shares_are_means_over_windows_that_had_requests() {
        let mut history = History::new(1, 1200);
        for (began_s, done, failed) in [(0, 0, 9), (300, 1, 0), (300, 0, 1), (900, 2, 0), (1200, 0, 9)] {
            history.take(&row(ReporterKind::Router, began_s, "orders", done, failed));
        }
        let Summary { lines, costly, unmeasured } = history.end();
        let orders = Subject::Table("orders".to_owned());
        assert_eq!(lines[&orders].share, [(0.75, 2), (0.0, 0)]);
        assert_eq!(lines[&Subject::Service], lines[&orders]);
        let tally = Tally { done: 1, failed: 1, ..Tally::default() };
        assert_eq!(costly[1], FailedWindow { began_s: 300, subject: orders, way: READS, tally });
        assert_eq!((costly.len(), unmeasured.len(), &unmeasured[0]), (2, 1, &(300..1200)));
    }

    #[test]
    fn canaries_are_reported_separately_with_their_gaps() {
        let mut history = History::new(0, 1500);
        for began_s in [300, 300, 1200] {
            history.take(&row(ReporterKind::Canary, began_s, CANARY_TABLE, 300, 0));
        }
        history.take(&row(ReporterKind::Router, 1200, CANARY_TABLE, 300, 0));
        let Summary { lines, unmeasured, .. } = history.end();
        let canaries = &lines[&Subject::Canaries("a".to_owned())];
        assert_eq!((canaries.share[READS], canaries.all[READS].done), ((1.0, 2), 900));
        assert_eq!(lines[&Subject::Service].share[READS], (0.0, 0), "this table has no other requests");
        assert_eq!((lines.len(), unmeasured), (2, vec![0..300, 600..1200]));
    }

    #[test]
    fn worst_windows_are_sorted_and_bounded() {
        let mut history = History::new(0, 300 * 100);
        for number in 0..100 {
            history.take(&row(ReporterKind::Router, 300 * number, "orders", 200 - number, 1));
        }
        let costly = history.end().costly;
        assert_eq!((costly.len(), costly[0].began_s), (WORST_MAX, 300 * 99));
    }
}
