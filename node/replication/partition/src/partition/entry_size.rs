//! How large the log entry of a write can get, and the checks that keep it within a WAL frame.
//!
//! An entry holds the item and every row derived from it. Any valid write fits, since its items are compact. So does work that
//! cannot be rejected (a commit, a delete, an expiry, an index backfill); the assertions below prove that from the limits of
//! the data model and the WAL.

use super::Partition;
use crate::error::WriteError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ItemError;
use evenkeel_model::compact::COMPACT_ITEM_BYTES_MAX;
use evenkeel_model::limits::{
    ENCODED_KEY_BYTES_MAX, ITEM_BYTES_MAX, ITEM_KEY_BYTES_MAX, LOCAL_INDEXES_MAX, SORT_KEY_BYTES_MAX,
    STORED_ITEM_BYTES_MAX,
};
use evenkeel_storage::Refused;
use evenkeel_storage::limits::ENTRY_BYTES_MAX;

/// Size at which a batch of writes ends its entry. A single write may be larger.
pub(crate) const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Upper bound for the headers and fixed fields of one row.
pub(crate) const ROW_OVERHEAD_BYTES: usize = 128;
/// Rows of a write outside local indexes: the item, its change record, its old and new TTL rows, its prepared row, and
/// a request token with its TTL row. A delete in a global table has no new TTL row, but a tombstone and two schedule rows.
const ROWS_PER_WRITE: usize = 9;

/// Upper bound for an item with the key and the fields of its row.
const ROW_BYTES_MAX: usize = COMPACT_ITEM_BYTES_MAX + ITEM_KEY_BYTES_MAX + ROW_OVERHEAD_BYTES;

/// The stored sizes of one write, in bytes. An absent item has size 0.
#[derive(Clone, Copy)]
pub(crate) struct WriteSize {
    pub key: usize,
    pub old: usize,
    pub new: usize,
}

impl WriteSize {
    pub fn of(key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> WriteSize {
        WriteSize { key: key.len(), old: old.map_or(0, <[u8]>::len), new: new.map_or(0, <[u8]>::len) }
    }

    /// Upper bound for what the write adds to an entry. System rows have keys that begin with `prefix_bytes`.
    const fn entry_bytes(self, local_indexes: usize, prefix_bytes: usize) -> usize {
        let keys = ROWS_PER_WRITE * (prefix_bytes + self.key + ROW_OVERHEAD_BYTES);
        let change_record = self.old + self.new;
        // An item that moves within an index deletes one row and puts another.
        let local_index = 2 * (self.key + 2 * SORT_KEY_BYTES_MAX + ROW_OVERHEAD_BYTES) + self.new;
        keys + self.new + change_record + local_indexes * local_index
    }

    /// Whether the write fits into an entry with any set of indexes, streams and TTL.
    pub const fn fits_any_table(self) -> bool {
        self.worst_entry_bytes() <= ENTRY_BYTES_MAX
    }

    const fn worst_entry_bytes(self) -> usize {
        self.entry_bytes(LOCAL_INDEXES_MAX, ENCODED_KEY_BYTES_MAX)
    }
}

const _: () =
    assert!(2 * ROW_BYTES_MAX <= STORED_ITEM_BYTES_MAX, "replicas accept a change with both images");
const _: () = assert!(BATCH_BYTES_MAX <= ENTRY_BYTES_MAX);
const _: () = assert!(
    WriteSize { key: ITEM_KEY_BYTES_MAX, old: STORED_ITEM_BYTES_MAX, new: 0 }.worst_entry_bytes()
        <= ENTRY_BYTES_MAX,
    "every stored item can be deleted, expired and backfilled, whatever its table has enabled since"
);
const _: () = assert!(
    WriteSize { key: ITEM_KEY_BYTES_MAX, old: ITEM_BYTES_MAX * 5 / 4, new: ITEM_BYTES_MAX * 5 / 4 }
        .fits_any_table(),
    "items at the API's limit fit unless they consist of tiny elements"
);

const _: () = assert!(
    WriteSize { key: ITEM_KEY_BYTES_MAX, old: 0, new: 0 }.worst_entry_bytes() + 4 * ROW_BYTES_MAX
        <= ENTRY_BYTES_MAX,
    "an entry holds an item with its local index rows, both images of its change, and the returned old item"
);

/// Rejects an item that is larger than replicas accept. Only version 1, which the catalogue stores, can be.
#[inline]
pub(super) fn check_item(item: &[u8]) -> Result<(), WriteError> {
    if item.len() > STORED_ITEM_BYTES_MAX {
        return Err(Refused::TooLarge { bytes: item.len() as u64, max: STORED_ITEM_BYTES_MAX as u64 }.into());
    }
    Ok(())
}

/// Rejects a key that is too long to derive the keys of index rows and system rows from. No valid item has one.
pub(crate) fn check_item_key(key: &[u8]) -> Result<(), WriteError> {
    if key.len() > ITEM_KEY_BYTES_MAX {
        let text = format!("an item's encoded key has at most {ITEM_KEY_BYTES_MAX} bytes, not {}", key.len());
        return Err(ItemError::Malformed(text).into());
    }
    Ok(())
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Upper bound for what a write adds to an entry of this partition. It holds even if the table gains a stream, a
    /// global index or TTL before the entry is proposed; local indexes never change.
    pub(crate) fn entry_bytes(&self, write: WriteSize) -> usize {
        let local_indexes = self.features.newest().map_or(0, |plan| plan.table.features.local.len());
        write.entry_bytes(local_indexes, self.system.begin().len())
    }
}
