//! What an entry does to disk space, which decides how much of a shard's reserves it may use.

use crate::entry::Entry;
use evenkeel_model::changes::Change;
use evenkeel_model::item::{is_system_row, packed::is_packed};
use evenkeel_model::log::Operation;
use evenkeel_model::system_rows::{SystemRow, kind_of};

/// What an entry does to disk space. A full disk rejects the earlier variants first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// It writes items, or rows that only add data, as a backfill does.
    Put,
    /// It deletes items and copies them into stream records, so it frees nothing.
    StreamCopy,
    /// It deletes items and keeps their keys in stream records.
    StreamKeys,
    /// It deletes items or prepares to, and writes rows that are removed soon: changes for indexes, tombstones for
    /// other regions, or the rows of a transaction.
    Delete,
    /// It deletes and adds nothing, as a trim does.
    Free,
    /// It at most overwrites feed heads and cursors, of which a partition has few.
    Metadata,
}

impl Purpose {
    /// Classifies an entry by its rows, so that all replicas agree.
    #[inline]
    pub fn of(entry: &Entry) -> Purpose {
        let is_delete = |operation: &Operation| matches!(operation, Operation::Delete { .. });
        let has_delete = entry.operations.iter().any(is_delete);
        let of_operation = |operation: &Operation| match operation {
            Operation::Delete { .. } => Purpose::Free,
            Operation::Put { key, image } if is_system_row(image) => of_system_row(key, image, has_delete),
            Operation::Put { .. } => Purpose::Put,
        };
        entry.operations.iter().map(of_operation).min().unwrap_or(Purpose::Metadata)
    }

    /// Whether the entry leaves more data than it found, so that a full disk rejects it.
    pub fn adds_data(self) -> bool {
        matches!(self, Purpose::Put | Purpose::StreamCopy)
    }

    /// Whether it is a delete that writes a stream record.
    pub fn is_streamed_delete(self) -> bool {
        matches!(self, Purpose::StreamCopy | Purpose::StreamKeys)
    }
}

fn of_system_row(key: &[u8], image: &[u8], has_delete: bool) -> Purpose {
    match kind_of(key) {
        Some(SystemRow::Head | SystemRow::Cursor) => Purpose::Metadata,
        Some(SystemRow::Change) if has_delete => of_change(image),
        None if has_delete => Purpose::Delete,
        Some(SystemRow::Change) | None => Purpose::Put,
        // A transaction's puts are admitted when it reserves their space.
        Some(
            SystemRow::Prepared | SystemRow::Token | SystemRow::Due | SystemRow::Purge | SystemRow::Tombstone,
        ) => Purpose::Delete,
    }
}

/// The purpose of a change that accompanies a delete.
fn of_change(image: &[u8]) -> Purpose {
    // Only a change with a whole item is large enough to be packed.
    if is_packed(image) {
        return Purpose::StreamCopy;
    }
    match Change::parse(image) {
        Some((_, change)) if change.stream != 0 && change.old_is_whole => Purpose::StreamCopy,
        Some((_, change)) if change.stream != 0 => Purpose::StreamKeys,
        _ => Purpose::Delete,
    }
}
