//! Backfill: scans a partition's items page by page, for a new index, or for TTL and the purge of tombstones.
//!
//! Items reach a new index as feed changes, written under their latches, so they are ordered with other changes to the
//! same items. Scanning a page twice is harmless.

use super::ChangeLog;
use crate::error::{ReadError, WriteError};
use crate::hub::steps::Cost;
use crate::mutants;
use crate::partition::multi_write::ExtraRows;
use crate::ttl::{ExpiredRow, TTL_AGE_MS_MAX, expiry_ms, token_expiry_ms};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::changes::{Backfill, Cause, Change};
use evenkeel_model::compact::Item;
use evenkeel_model::global::{Version, bookkeeping_rows, deleted_key, schedule_key};
use evenkeel_model::item::system_row_image;
use evenkeel_model::system_rows::{SystemRow, behind_item, is_item};
use evenkeel_model::{Slot, StoredHeader, TableId};
use evenkeel_storage::{Page, RangeQuery};
use std::rc::Rc;

/// Maximum data per read, by DynamoDB's item sizes.
const PAGE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum bytes per entry, unless a single row is larger.
/// Packing makes a vector of zeros almost four times as large, and its index must still take this entry and a page of
/// earlier changes in one WAL frame.
const ENTRY_BYTES_MAX: usize = 1024 * 1024;

/// Selects rows by their key and applied image.
type RowFilter<'a> = &'a dyn Fn(&[u8], &[u8]) -> bool;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackfillProgress {
    /// The first key not yet scanned; `None` when finished.
    pub next: Option<Vec<u8>>,
    /// The number of rows scanned.
    pub rows: usize,
    /// Their size in memory.
    pub bytes: u64,
    /// The log slot of its output; 0 if there was none.
    pub slot: Slot,
}

/// The backfill action for a row.
enum BackfillAction {
    /// The image of a change that adds it to an index.
    Refill(Vec<u8>),
    /// It has an expiry time.
    Due(ExpiredRow),
    /// It is a tombstone, which needs this row in the purge schedule.
    Purge(Vec<u8>),
}

impl<D: Disk, R: Runtime> ChangeLog<'_, D, R> {
    /// Backfills up to `items_max` more items and returns the progress. Chosen on return.
    pub async fn walk(
        self,
        tenure: u64,
        walk: &Backfill,
        items_max: usize,
    ) -> Result<BackfillProgress, WriteError> {
        self.backfill_where(tenure, walk, items_max, &|key, image| is_covered(walk.index, key, image)).await
    }

    /// The same for the rows that `filter` accepts.
    pub(crate) async fn backfill_where(
        self,
        tenure: u64,
        walk: &Backfill,
        items_max: usize,
        filter: RowFilter<'_>,
    ) -> Result<BackfillProgress, WriteError> {
        self.check_backfill_space(walk.index)?;
        self.partition.pass_gate().await?;
        let (page, next) = self.rows_from(&walk.from, items_max).await.map_err(WriteError::from_read)?;
        let bytes = page.items.iter().map(|(key, image)| key.len() + image.len()).sum::<usize>() as u64;
        let mut walked = BackfillProgress { next, rows: page.items.len(), bytes, slot: Slot(0) };
        let mut rows = Vec::new();
        let mut spent = Cost::default();
        for (key, image) in page.items {
            self.hub().yield_in_loop(&mut spent, Cost::of_read(Some(&image))).await;
            if filter(&key, &image) {
                rows.push((key, image));
            }
        }
        let skips_latches = self.mutant_enabled(mutants::REFILL_WITHOUT_LATCH);
        let keys: Vec<Rc<[u8]>> =
            if skips_latches { Vec::new() } else { rows.iter().map(|(key, _)| key.clone()).collect() };
        let latches = self.partition.latches.hold_all(&keys).await;
        let mut extra = ExtraRows::default();
        let mut entry_bytes = 0;
        for (key, read) in rows {
            self.partition.hub.runtime.yield_if_due().await;
            let image = if skips_latches {
                Some(read)
            } else {
                self.partition.newest(&key).await.map_err(WriteError::from_read)?.image
            };
            let Some(image) = image else { continue };
            let plan = self.features.newest();
            let table = plan.as_deref().map(|plan| &plan.table);
            let Some(found) = self.found(table, walk.index, &key, &image)? else { continue };
            let found_bytes = found.bytes();
            if entry_bytes > 0 && entry_bytes + found_bytes > ENTRY_BYTES_MAX {
                walked.next = Some(key.to_vec());
                break;
            }
            entry_bytes += found_bytes;
            match found {
                BackfillAction::Refill(change) => extra.changes.push(change),
                BackfillAction::Purge(row) => extra.put.push((row, system_row_image(&[]))),
                BackfillAction::Due(due) => {
                    extra.put.push((due.row(&self.partition.system), system_row_image(&[])))
                }
            }
        }
        if entry_bytes > 0 {
            let proposal = self.partition.propose_many(&[], extra, tenure)?;
            drop(latches);
            self.partition.lifecycle.chosen(proposal).await?;
            walked.slot = proposal.slot;
        }
        Ok(walked)
    }

    /// Applied rows from a key, and the resume key. Skips the partition's system range.
    pub(super) async fn rows_from(
        self,
        from: &[u8],
        most: usize,
    ) -> Result<(Page, Option<Vec<u8>>), ReadError> {
        let system = &self.partition.system;
        let from = from.max(&self.partition.row.lower);
        let (begin, end) = match self.partition.global().proposed() {
            Some(_) => bookkeeping_rows(system),
            None => (system.begin().to_vec(), system.end().to_vec()),
        };
        let is_before = from < &begin[..];
        let (lower, upper) = if is_before {
            (from, Some(&begin[..]))
        } else {
            (from.max(&end), self.partition.row.upper.as_deref())
        };
        if upper.is_some_and(|upper| lower >= upper) {
            // The partition was split, and the right child continues.
            return Ok((Page { items: Vec::new(), more: false }, None));
        }
        let lower = lower.to_vec();
        let upper = upper.map(<[u8]>::to_vec);
        let rows = RangeQuery { lower, upper, reverse: false, items_max: most, bytes_max: PAGE_BYTES_MAX };
        let page = self.partition.read_rows_in_background(rows).await?;
        let next = match page.items.last() {
            Some((last, _)) if page.more => Some([&last[..], &[0]].concat()),
            _ => is_before.then_some(end),
        };
        Ok((page, next))
    }

    /// The backfill action for a row under the newest features. A table without features may still have transaction
    /// tokens.
    fn found(
        self,
        table: Option<&TableRow>,
        index: TableId,
        key: &[u8],
        image: &[u8],
    ) -> Result<Option<BackfillAction>, WriteError> {
        if index == TableId(0) {
            return self.expiry_action(table, key, image);
        }
        let Some(table) = table else { return Ok(None) };
        let Some(index) = table.features.global.iter().find(|one| one.table == index) else {
            return Ok(None);
        };
        let item = Item::read(image)?;
        // An item with an invalid index key predates the index.
        if !index.has_key_for(&item) {
            return Ok(None);
        }
        let held = index.held(&table.schema);
        let new = item.project(held.as_ref());
        let change = Change {
            cause: Cause::Refill,
            stream: 0,
            index: index.table,
            key,
            old: None,
            old_is_whole: false,
            new: Some(&new),
            new_is_whole: held.is_none(),
        };
        Ok(Some(BackfillAction::Refill(change.encode())))
    }

    /// A row's expiry time, if any.
    fn expiry_action(
        self,
        table: Option<&TableRow>,
        key: &[u8],
        image: &[u8],
    ) -> Result<Option<BackfillAction>, WriteError> {
        if let Some(deleted) = deleted_key(key, image) {
            let row = schedule_key(&self.partition.system, Version::of(image)?.time, deleted);
            return Ok(Some(BackfillAction::Purge(row)));
        }
        let at_ms = if is_item(key) {
            let expiry = table.and_then(|table| table.features.expiry.as_ref());
            let Some(expiry) = expiry else { return Ok(None) };
            let now_ms = self.hub().runtime.wall_ns() / 1_000_000;
            expiry_ms(&Item::read(image)?, &expiry.attribute)
                .filter(|at_ms| at_ms.saturating_add(TTL_AGE_MS_MAX) >= now_ms)
        } else {
            Some(token_expiry_ms(StoredHeader::read(image)?))
        };
        Ok(at_ms.map(|at_ms| BackfillAction::Due(ExpiredRow { at_ms, key: key.to_vec() })))
    }
}

impl BackfillAction {
    fn bytes(&self) -> usize {
        match self {
            BackfillAction::Refill(bytes) | BackfillAction::Purge(bytes) => bytes.len(),
            BackfillAction::Due(due) => size_of::<u64>() + due.key.len(),
        }
    }
}

/// Whether a backfill covers this key: items for an index, plus their transaction tokens and tombstones for TTL.
fn is_covered(index: TableId, key: &[u8], image: &[u8]) -> bool {
    let token = behind_item(&[], SystemRow::Token, &[]);
    let is_token =
        || key.len().checked_sub(size_of::<u128>()).is_some_and(|end| key[..end].ends_with(&token));
    is_item(key) || index == TableId(0) && (is_token() || deleted_key(key, image).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::index::local_key;
    use evenkeel_model::key::encode_key;
    use evenkeel_model::{KeyValue, Number};

    #[test]
    fn only_a_ttl_backfill_covers_transaction_tokens() {
        let text = |text: &str| KeyValue::S(text.to_owned());
        let item = encode_key(&text("p"), Some(&KeyValue::N(Number::from(300))));
        let token = behind_item(&item, SystemRow::Token, &[0; 16]);
        let local = local_key(2, &text("a long enough sort key"), &item).unwrap();
        let wanted = |index| [&item, &token, &local].map(|key| is_covered(TableId(index), key, &[]));
        assert_eq!((wanted(0), wanted(9)), ([true, true, false], [true, false, false]));
    }
}
