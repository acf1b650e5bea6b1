//! The tables whose data events are recorded.

use evenkeel_model::catalogue::SecurityRows;
use std::collections::BTreeMap;

/// A security row with this prefix and a table's name holds `read`, `write` or `all`.
pub const SELECTION_PREFIX: &str = "audit/";

/// For each table that has opted in, whether reads and whether writes are recorded.
#[derive(Debug, Default)]
pub struct Selection(BTreeMap<String, [bool; 2]>);

impl Selection {
    /// Reads the settings. An unknown value records everything.
    pub fn new(rows: &SecurityRows) -> Selection {
        let tables = rows.with_prefix(SELECTION_PREFIX).map(|row| {
            (row.name[SELECTION_PREFIX.len()..].to_owned(), [row.value != b"write", row.value != b"read"])
        });
        Selection(tables.collect())
    }

    /// Whether no table has opted in.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether such requests to a table are recorded.
    pub fn includes(&self, table: &str, is_write: bool) -> bool {
        self.0.get(table).is_some_and(|recorded| recorded[usize::from(is_write)])
    }
}
