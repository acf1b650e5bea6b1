//! The tables whose data events are recorded.

use evenkeel_model::catalogue::SecurityRows;
use evenkeel_model::cold::SortedMap;
use std::collections::BTreeSet;

/// A security row with this prefix and a table's name holds `read`, `write` or `all`.
pub const SELECTION_PREFIX: &str = "audit/";

/// Follows that value if events include item keys.
pub const KEYS_SUFFIX: &str = "+keys";

/// The tables that have opted in.
#[derive(Debug, Default)]
pub struct Selection {
    /// Whether reads and whether writes are recorded.
    tables: SortedMap<String, [bool; 2]>,
    with_keys: BTreeSet<String>,
}

impl Selection {
    /// Reads the settings. An unknown value records everything.
    pub fn new(rows: &SecurityRows) -> Selection {
        let mut selection = Selection::default();
        for row in rows.with_prefix(SELECTION_PREFIX) {
            let table = &row.name[SELECTION_PREFIX.len()..];
            let stripped = row.value.strip_suffix(KEYS_SUFFIX.as_bytes());
            let events = stripped.unwrap_or(&row.value);
            selection.tables.insert(table.to_owned(), [events != b"write", events != b"read"]);
            selection.with_keys.extend(stripped.map(|_| table.to_owned()));
        }
        selection
    }

    /// Whether a table's events include item keys.
    pub fn has_keys(&self, table: &str) -> bool {
        self.with_keys.contains(table)
    }

    /// Whether no table has opted in.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Whether such requests to a table are recorded.
    pub fn includes(&self, table: &str, is_write: bool) -> bool {
        self.tables.get(table).is_some_and(|recorded| recorded[usize::from(is_write)])
    }
}
