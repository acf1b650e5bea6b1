//! Scans items and tombstones with their versions, for resyncs and verification.
//!
//! Bounds apply to item keys, so they select the same rows in every region, however it is partitioned.

use super::{GlobalReplica, VersionedRow};
use crate::error::{ReadError, WriteError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::global::{Version, bookkeeping_rows, deleted_key, tombstone_key};
use evenkeel_model::item::is_system_row;
use evenkeel_model::limits::{ENCODED_ITEM_BYTES_MAX, ITEM_KEY_BYTES_MAX};
use evenkeel_model::system_rows::{SystemRow, behind_item, is_item};
use evenkeel_storage::{Page, RangeQuery};
use std::rc::Rc;

/// Consecutive items and tombstones.
#[derive(Clone, Debug, Default)]
pub struct VersionedPage {
    /// In key order, one per key.
    pub rows: Vec<VersionedRow>,
    /// Where the scan continues; `None` at the end of the range or the partition.
    pub next: Option<Vec<u8>>,
    /// The size of all rows that were read.
    pub bytes: u64,
    /// No newer tombstone is missing because it was purged.
    pub purged: Timestamp,
}

/// The key of the item that a request token's row follows.
fn item_of_token(key: &[u8]) -> Option<&[u8]> {
    let (rest, _) = key.split_last_chunk::<{ size_of::<u128>() }>()?;
    rest.strip_suffix(&behind_item(&[], SystemRow::Token, &[])[..])
        .filter(|item_key| item_key.len() > size_of::<u64>())
}

impl<D: Disk, R: Runtime> GlobalReplica<'_, D, R> {
    /// A page of this partition's part of a half-open range, strongly consistent. It may be empty although more follows.
    pub async fn scan(
        self,
        from: &[u8],
        upper: Option<&[u8]>,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<VersionedPage, WriteError> {
        let tenure = self.partition.readable().await.map_err(WriteError::from_read)?;
        let from = from.max(&self.partition.row.lower);
        let upper = upper.into_iter().chain(self.partition.row.upper.as_deref()).min();
        let is_inside = |key: &[u8]| from <= key && upper.is_none_or(|upper| key < upper);
        let mut read =
            self.stored_rows(from, upper, rows_max, bytes_max).await.map_err(WriteError::from_read)?;
        let next = self.complete_last_key(&mut read).await.map_err(WriteError::from_read)?;
        let mut page =
            VersionedPage { next: next.filter(|next| is_inside(next)), ..VersionedPage::default() };
        for (key, image) in read.items {
            page.bytes += (key.len() + image.len()) as u64;
            let (key, item) = match deleted_key(&key, &image) {
                Some(key) => (Rc::from(key), None),
                None if is_system_row(&image) => continue,
                None => (key, Some(image.clone())),
            };
            // A table without features accepts raw keys that no item can have. Other regions would reject them.
            let is_valid = is_item(&key) && key.len() <= ITEM_KEY_BYTES_MAX;
            if is_valid && is_inside(&key) && page.rows.last().is_none_or(|last| last.key != key) {
                page.rows.push(VersionedRow { key, version: Version::of(&image)?, item });
            }
        }
        self.partition.still_readable(tenure).await.map_err(WriteError::from_read)?;
        if self.partition.is_deleted() {
            return Err(WriteError::NotOwned(self.id()));
        }
        page.purged = self.active.with(|leader| leader.purged).unwrap_or_default();
        Ok(page)
    }

    /// Reads rows on both sides of the partition's bookkeeping.
    async fn stored_rows(
        self,
        from: &[u8],
        upper: Option<&[u8]>,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Page, ReadError> {
        // The bound may lie between the last key and its tombstone.
        let upper = upper
            .map(|upper| [upper, &[1]].concat())
            .into_iter()
            .chain(self.partition.row.upper.clone())
            .min();
        let (begin, end) = bookkeeping_rows(&self.partition.system);
        let before = (from.to_vec(), upper.clone().into_iter().chain([begin]).min());
        let mut page = Page { items: Vec::new(), more: false };
        for (lower, upper) in [before, (from.max(&end).to_vec(), upper)] {
            if !page.more && upper.as_ref().is_none_or(|upper| lower < *upper) {
                let query = RangeQuery {
                    lower,
                    upper,
                    reverse: false,
                    items_max: rows_max.max(1),
                    bytes_max: bytes_max.max(1),
                };
                let read = self.partition.read_rows_in_background(query).await?;
                page.items.extend(read.items);
                page.more = read.more;
            }
        }
        // `bytes_max` counts by DynamoDB's rules, but the encoded rows must fit into a message between regions.
        let mut bytes = 0;
        let is_beyond = |(key, image): &(Rc<[u8]>, Rc<[u8]>)| {
            bytes += key.len() + image.len();
            bytes > ENCODED_ITEM_BYTES_MAX
        };
        if let Some(count) = page.items.iter().position(is_beyond) {
            page.items.truncate(count.max(1));
            page.more = true;
        }
        Ok(page)
    }

    /// Keeps a page from ending between an item key and its tombstone. Returns where the next page starts.
    async fn complete_last_key(self, page: &mut Page) -> Result<Option<Vec<u8>>, ReadError> {
        if !page.more {
            return Ok(None);
        }
        let Some((key, image)) = page.items.last().cloned() else { return Ok(None) };
        let mut last = key.to_vec();
        if !is_system_row(&image) {
            last = tombstone_key(&key);
        } else if let Some(item_key) = item_of_token(&key)
            && deleted_key(&key, &image).is_none()
        {
            last = tombstone_key(item_key);
            let stored = self.engine().reader().get(self.id(), &last).await;
            let stored = stored.map_err(|error| self.partition.repair().read_error(error))?;
            page.items.extend(stored.map(|image| (Rc::from(&last[..]), image)));
        }
        last.push(0);
        Ok(Some(last))
    }
}
