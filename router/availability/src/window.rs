//! Counts that a process has not reported yet.

use crate::tally::{BUCKETS, Tally, sum};
use crate::{WINDOW_S, is_own};
use evenkeel_model::cold::SortedMap;
use std::collections::BTreeMap;

/// Maximum unreported windows: one day's worth.
const WINDOWS_MAX: usize = 288;
/// Maximum tables counted individually.
const TABLES_MAX: usize = 1000;
/// Where all others are counted. No table can have this name.
pub(crate) const OTHERS: &str = "(others)";
/// Seconds between a window's end and its report: threads add to it once per second.
const GRACE_S: u64 = 2;

/// What was counted in one window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// All application tables, and requests whose table is unknown. For a canary with several regions, its operations
    /// after failover.
    pub all: [Tally; 2],
    /// Latency histogram of these responses.
    pub latency: [[u64; BUCKETS]; 2],
    /// By table, Evenkeel's own included.
    pub tables: BTreeMap<String, [Tally; 2]>,
}

impl Window {
    /// Adds request outcomes for a table, or for an unknown table. A batch counts for each of its tables.
    pub fn add(&mut self, table: Option<&str>, became: [Tally; 2]) {
        if !table.is_some_and(is_own) {
            sum(&mut self.all, became);
        }
        let Some(table) = table else { return };
        let is_counted = self.tables.len() < TABLES_MAX || self.tables.contains_key(table);
        let name = if is_counted { table } else { OTHERS };
        sum(self.tables.entry(name.to_owned()).or_default(), became);
    }
}

/// A process's unreported windows, by start time.
#[derive(Clone, Debug, Default)]
pub struct Windows(SortedMap<u64, Window>);

impl Windows {
    /// The window containing this Unix time. Drops the oldest window if too many are pending.
    pub fn at(&mut self, now_s: u64) -> &mut Window {
        let began_s = now_s - now_s % WINDOW_S;
        while self.0.len() >= WINDOWS_MAX && !self.0.contains_key(&began_s) {
            self.0.pop_first();
        }
        self.0.entry(began_s).or_default()
    }

    /// The oldest window that has ended by this time, and its start. With `u64::MAX` all have ended.
    pub fn ended(&self, now_s: u64) -> Option<(u64, &Window)> {
        let (&began_s, window) = self.0.first_key_value()?;
        (now_s.saturating_sub(began_s) >= WINDOW_S + GRACE_S).then_some((began_s, window))
    }

    /// Removes a window that has been reported.
    pub fn forget(&mut self, began_s: u64) {
        self.0.remove(&began_s);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CANARY_TABLE;

    fn done(count: u64) -> [Tally; 2] {
        [Tally { done: count, ..Tally::default() }, Tally::default()]
    }

    #[test]
    fn internal_tables_are_excluded_from_totals() {
        let mut window = Window::default();
        for (table, count) in [(Some("orders"), 1), (Some(CANARY_TABLE), 10), (None, 100)] {
            window.add(table, done(count));
        }
        assert_eq!(window.all, done(101));
        assert_eq!((window.tables["orders"], window.tables[CANARY_TABLE]), (done(1), done(10)));
    }

    #[test]
    fn excess_tables_are_aggregated() {
        let mut window = Window::default();
        for number in 0..TABLES_MAX + 5 {
            window.add(Some(&format!("table-{number}")), done(1));
        }
        window.add(Some("table-0"), done(1));
        assert_eq!((window.tables.len(), window.tables[OTHERS]), (TABLES_MAX + 1, done(5)));
        assert_eq!(window.tables["table-0"], done(2));
    }

    #[test]
    fn oldest_window_is_evicted_when_full() {
        let mut windows = Windows::default();
        for number in 0..=WINDOWS_MAX as u64 {
            windows.at(number * WINDOW_S + 7).add(None, done(number));
        }
        let (began_s, window) = windows.ended(u64::MAX).unwrap();
        assert_eq!((windows.0.len(), began_s, window.all), (WINDOWS_MAX, WINDOW_S, done(1)));
    }

    #[test]
    fn a_window_is_reported_when_it_is_over() {
        let mut windows = Windows::default();
        windows.at(WINDOW_S + 1).add(None, done(1));
        windows.at(2 * WINDOW_S).add(None, done(2));
        assert!(windows.ended(2 * WINDOW_S + GRACE_S - 1).is_none(), "threads may still add to it");
        assert_eq!(windows.ended(2 * WINDOW_S + GRACE_S).unwrap().0, WINDOW_S);
        windows.forget(WINDOW_S);
        assert!(windows.ended(2 * WINDOW_S + GRACE_S).is_none());
        assert_eq!(windows.ended(u64::MAX).unwrap().1.all, done(2));
    }
}
