//! How large the log entry of a write can get, and the checks that keep it within a WAL frame.
//!
//! An entry holds the item and every row derived from it. With compact items, any valid write fits. Rows of format
//! version 1 fit once they are packed; until all members can read packed rows, such a request is rejected before anything
//! is proposed. Work that cannot be rejected (a commit, a delete, an expiry, an index backfill) always fits; the assertions
//! below prove that from the limits of the data model and the WAL.

use super::Partition;
use crate::error::WriteError;
use crate::replication::Group;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::compact::COMPACT_ITEM_BYTES_MAX;
use evenkeel_model::item::packed::{PACKED_ITEM_BYTES_MAX, is_packed, pack};
use evenkeel_model::limits::{
    ENCODED_ITEM_BYTES_MAX, ENCODED_KEY_BYTES_MAX, ITEM_BYTES_MAX, ITEM_KEY_BYTES_MAX, LOCAL_INDEXES_MAX,
    SORT_KEY_BYTES_MAX, STORED_ITEM_BYTES_MAX,
};
use evenkeel_model::system_rows::SystemRow;
use evenkeel_model::{ItemError, PartitionId};
use evenkeel_storage::limits::ENTRY_BYTES_MAX;
use evenkeel_storage::{Entry, Operation, PACKED_ROWS_FROM, Refused};
use std::borrow::Cow;

/// Size at which a batch of writes ends its entry. A single write may be larger.
pub(crate) const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Upper bound for the headers and fixed fields of one row.
pub(crate) const ROW_OVERHEAD_BYTES: usize = 128;
/// Rows of a write outside local indexes: the item, its change record, its old and new TTL rows, its prepared row, and
/// a request token with its TTL row. A delete in a global table has no new TTL row, but a tombstone and two schedule rows.
const ROWS_PER_WRITE: usize = 9;

/// Upper bound for a packed item with the key and the fields of its row.
const PACKED_ROW_BYTES_MAX: usize = PACKED_ITEM_BYTES_MAX + ITEM_KEY_BYTES_MAX + ROW_OVERHEAD_BYTES;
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
        self.old + self.new + self.key + ROW_OVERHEAD_BYTES <= STORED_ITEM_BYTES_MAX
            && self.worst_entry_bytes() <= ENTRY_BYTES_MAX
    }

    const fn worst_entry_bytes(self) -> usize {
        self.entry_bytes(LOCAL_INDEXES_MAX, ENCODED_KEY_BYTES_MAX)
    }
}

const _: () =
    assert!(COMPACT_ITEM_BYTES_MAX <= PACKED_ITEM_BYTES_MAX, "compact items fit where packed ones do");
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
    WriteSize { key: ITEM_KEY_BYTES_MAX, old: 0, new: 0 }.worst_entry_bytes() + 4 * PACKED_ROW_BYTES_MAX
        <= ENTRY_BYTES_MAX,
    "an entry holds an item with its local index rows, both images of its change, and the returned old item"
);
/// The room for a write's change record, in an entry with `image_bytes` of the item and its local index rows.
pub(crate) fn change_bytes_max(key: &[u8], image_bytes: usize) -> usize {
    let used = WriteSize::of(key, None, None).worst_entry_bytes() + image_bytes;
    ENTRY_BYTES_MAX.saturating_sub(used).min(STORED_ITEM_BYTES_MAX)
}

#[inline]
fn check_row_bytes(bytes: usize, can_pack: impl FnOnce() -> bool) -> Result<(), WriteError> {
    if bytes > STORED_ITEM_BYTES_MAX && !can_pack() {
        return Err(Refused::TooLarge { bytes: bytes as u64, max: STORED_ITEM_BYTES_MAX as u64 }.into());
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
    /// Rejects an item whose row, with `extra_bytes`, would be larger than replicas accept.
    #[inline]
    pub(crate) fn check_item(&self, item: &[u8], extra_bytes: usize) -> Result<(), WriteError> {
        check_row_bytes(item.len() + extra_bytes, || self.can_pack(item, 1))
    }

    /// The same for the change record of a request.
    pub(crate) fn check_change_bytes(&self, bytes: usize) -> Result<(), WriteError> {
        check_row_bytes(bytes, || self.reads_packed_rows(&self.group.borrow()))
    }

    /// Whether a row of up to `items` items can be stored in packed form. An archive with padding cannot.
    #[cold]
    pub(crate) fn can_pack(&self, row: &[u8], items: usize) -> bool {
        row.len() <= items * ENCODED_ITEM_BYTES_MAX + ITEM_KEY_BYTES_MAX
            && self.reads_packed_rows(&self.group.borrow())
            && pack(row).is_some_and(|packed| packed.len() <= items * PACKED_ROW_BYTES_MAX)
    }

    /// An old item in the form in which entry metadata holds it.
    #[inline]
    pub(super) fn pack_returned<'a>(&self, item: &'a [u8]) -> Cow<'a, [u8]> {
        let packs = item.len() > PACKED_ITEM_BYTES_MAX && self.reads_packed_rows(&self.group.borrow());
        if packs && let Some(packed) = pack(item) { Cow::Owned(packed) } else { Cow::Borrowed(item) }
    }

    /// Packs the version 1 rows of a large entry.
    #[inline]
    pub(crate) fn pack_if_large(&self, group: &Group, entry: &mut Entry) {
        let image_bytes = |operation: &Operation| match operation {
            Operation::Put { image, .. } => image.len(),
            Operation::Delete { .. } => 0,
        };
        if entry.operations.iter().map(image_bytes).sum::<usize>() + entry.metadata.len()
            > STORED_ITEM_BYTES_MAX
        {
            self.pack_rows(group, &mut entry.operations);
        }
    }

    #[cold]
    fn pack_rows(&self, group: &Group, operations: &mut [Operation]) {
        let is_change = |operation: &&Operation| match operation {
            Operation::Put { key, .. } => matches!(self.system.parse(key), Some((SystemRow::Change, _))),
            Operation::Delete { .. } => false,
        };
        // The changes of one entry are read together, and must fit into a message when they are unpacked.
        if operations.iter().filter(is_change).count() > 1 || !self.reads_packed_rows(group) {
            return;
        }
        for operation in operations {
            if let Operation::Put { image, .. } = operation
                && !is_packed(image)
                && let Some(packed) = pack(image)
            {
                *image = packed.into();
            }
        }
    }

    /// Whether all members can read packed rows.
    pub(crate) fn reads_packed_rows(&self, group: &Group) -> bool {
        let members = group.addresses.membership(group.replica.configuration());
        self.row.id != PartitionId::CATALOGUE
            && self.engine.log_version() >= PACKED_ROWS_FROM
            && !members.addresses.iter().any(|&address| self.hub.config.outbox.lacks_packed_rows(address))
    }

    /// Upper bound for what a write adds to an entry of this partition. It holds even if the table gains a stream, a
    /// global index or TTL before the entry is proposed; local indexes never change.
    pub(crate) fn entry_bytes(&self, write: WriteSize) -> usize {
        let local_indexes = self.features.newest().map_or(0, |plan| plan.table.features.local.len());
        write.entry_bytes(local_indexes, self.system.begin().len())
    }
}
