//! A window as stored in the table.

use crate::tally::{Tally, sum, trimmed};
use crate::window::{OTHERS, Window};
use crate::{DAY_S, RETENTION_DAYS, shortened};
use evenkeel_model::cold::IndirectSort;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum tables listed in a row; the rest are summed. Keeps the row well below the item size limit.
const TABLES_LISTED_MAX: usize = 200;

/// The kind of reporter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReporterKind {
    /// A router, which counts SDK attempts.
    Router,
    /// An application's native client, which counts whole operations.
    Client,
    /// A canary: whole operations, its retries included.
    Canary,
}

/// A process that reports availability.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reporter {
    /// Its kind.
    pub kind: ReporterKind,
    /// Its name, such as `db1:8000`.
    pub name: String,
    /// Its zone, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Start time, in Unix seconds, so that a restarted process writes separate rows.
    pub started_s: u64,
}

/// One process's report for one window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowRow {
    /// The partition key: the window's start day, in days since 1970.
    pub day: u64,
    /// The sort key: `w`, start time and reporter, so that rows sort by window.
    pub at: String,
    /// When the window began, in seconds since 1970.
    pub began_s: u64,
    /// The reporter.
    pub teller: Reporter,
    /// As in [`Window`].
    pub all: [Tally; 2],
    /// As in [`Window`], without trailing zeros.
    pub latency: [Vec<u64>; 2],
    /// As in [`Window`]. If there are too many tables, those with failures take priority, then the busiest.
    pub tables: BTreeMap<String, [Tally; 2]>,
    /// TTL, in Unix seconds.
    pub ends_s: u64,
}

impl ReporterKind {
    fn word(self) -> &'static str {
        match self {
            ReporterKind::Router => "router",
            ReporterKind::Client => "client",
            ReporterKind::Canary => "canary",
        }
    }
}

impl WindowRow {
    /// The row of a window.
    pub fn new(began_s: u64, window: &Window, teller: &Reporter) -> WindowRow {
        let kind = teller.kind.word();
        let name = shortened(&teller.name);
        let started_s = teller.started_s;
        WindowRow {
            day: began_s / DAY_S,
            at: format!("w{began_s:012} {kind} {name} {started_s}"),
            began_s,
            teller: teller.clone(),
            all: window.all,
            latency: [trimmed(&window.latency[0]), trimmed(&window.latency[1])],
            tables: top_tables(&window.tables),
            ends_s: began_s + RETENTION_DAYS * DAY_S,
        }
    }
}

/// Keeps as many tables as fit in a row, and sums the rest.
fn top_tables(tables: &BTreeMap<String, [Tally; 2]>) -> BTreeMap<String, [Tally; 2]> {
    if tables.len() <= TABLES_LISTED_MAX {
        return tables.clone();
    }
    let mut by_rank: Vec<(&String, &[Tally; 2])> = tables.iter().collect();
    by_rank.sort_indirect_by_key(|(_, [reads, writes])| {
        (Reverse(reads.failed + writes.failed), Reverse(reads.done + writes.done))
    });
    let mut top_tables = BTreeMap::new();
    for (rank, (name, became)) in by_rank.into_iter().enumerate() {
        let name = if rank < TABLES_LISTED_MAX { name.as_str() } else { OTHERS };
        sum(top_tables.entry(name.to_owned()).or_default(), *became);
    }
    top_tables
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::bucket;

    fn teller(zone: Option<&str>) -> Reporter {
        let kind = ReporterKind::Router;
        let name = "db1:8000".to_owned();
        Reporter { kind, name, zone: zone.map(str::to_owned), started_s: 1_800_000_123 }
    }

    #[test]
    fn row_format_is_stable() {
        let mut window = Window::default();
        let reads = Tally { done: 40, failed: 2, lost: 1, ..Tally::default() };
        window.add(Some("orders"), [reads, Tally { done: 3, ..Tally::default() }]);
        window.latency[0][bucket(120)] = 40;
        let row = WindowRow::new(1_800_000_300, &window, &teller(Some("a")));
        let text = "{\"day\":20833,\"at\":\"w001800000300 router db1:8000 1800000123\",\"began_s\":1800000300,\
                    \"teller\":{\"kind\":\"router\",\"name\":\"db1:8000\",\"zone\":\"a\",\"started_s\":1800000123},\
                    \"all\":[[40,2,1],[3]],\"latency\":[[0,0,40],[]],\"tables\":{\"orders\":[[40,2,1],[3]]},\
                    \"ends_s\":1803110700}";
        assert_eq!(serde_json::to_string(&row).unwrap(), text);
        assert_eq!(serde_json::from_str::<WindowRow>(text).unwrap(), row);
    }

    #[test]
    fn a_row_names_the_tables_that_failed_first() {
        let mut window = Window::default();
        let done = |done: u64| [Tally { done, ..Tally::default() }, Tally::default()];
        for number in 0..TABLES_LISTED_MAX as u64 + 10 {
            window.add(Some(&format!("table-{number}")), done(100 + number));
        }
        window.add(Some("sick"), [Tally { failed: 1, ..Tally::default() }; 2]);
        let tables = WindowRow::new(0, &window, &teller(None)).tables;
        assert_eq!(tables.len(), TABLES_LISTED_MAX + 1);
        assert!(tables.contains_key("sick") && tables.contains_key("table-209"));
        assert_eq!(tables[OTHERS], done((100..=110).sum()), "the eleven that were asked least");
    }
}
