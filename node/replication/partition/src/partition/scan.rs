//! Range scans, which skip system rows and the rows of other indexes.
//!
//! The system range is never read, whatever its size. At a row of another index, the scan seeks to the end of that
//! index. It also seeks past the receipts of an item, one for each of its transactions in the last ten minutes.

use super::{Image, Page, Partition, RangeRequest};
use crate::error::ReadError;
use crate::hub::conditions::Filter;
use crate::hub::steps::Cost;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::compact::{Format, Item};
use evenkeel_model::item::{is_system_row, stored_item_bytes};
use evenkeel_model::key::{INDEX_TABLE, successor};
use evenkeel_model::limits::LOCAL_INDEXES_MAX;
use evenkeel_model::system_rows::{SystemRow, collection_of, kind_of};
use evenkeel_storage as storage;
use evenkeel_storage::RangeEnd;
use evenkeel_storage::limits::PAGE_MEMORY_BYTES_MAX;
use std::cmp::Ordering;
use std::rc::Rc;

/// A page ends early once its skipped rows reach this size. The reader resumes from there.
const SKIPPED_BYTES_MAX: usize = 8 * 1024 * 1024;

type Row = (Rc<[u8]>, Image);

/// A part of a range.
struct Subrange {
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
}

/// The rows read for a page but skipped.
#[derive(Clone, Copy, Default)]
struct Skipped {
    rows: usize,
    item_bytes: u64,
    memory_bytes: usize,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// A page of the applied rows of an index, or of the items if that is [`INDEX_TABLE`].
    pub(crate) async fn page(&self, request: RangeRequest<'_>, index: u8) -> Result<Page, ReadError> {
        self.global().check_readable()?;
        if self.is_deleted() {
            return Err(ReadError::NotOwned(self.row.id));
        }
        let mut page = Page {
            applied: self.applied(),
            items: Vec::new(),
            more: false,
            scanned: 0,
            scanned_bytes: 0,
            last: None,
        };
        let mut left_out = Skipped::default();
        let mut filter = self.hub.filter(request.filter).await?;
        for mut stretch in self.subranges(&request).into_iter().flatten() {
            while !stretch.is_empty() {
                if page.scanned > 0 && page.is_full(&request) {
                    page.more = true;
                    return Ok(page);
                }
                let query = stretch.query(&request, &page, left_out);
                let storage::Page { mut items, more } =
                    self.read_rows_until(query, RangeEnd::AtReceipts).await?;
                let end = items.last().map(|(key, _)| key.clone());
                let others = skip_rows(&mut items, index);
                let is_cut = left_out.rows > 0 && page.truncate(&mut items, &request);
                page.count(&items);
                match &mut filter {
                    Some(filter) => self.add_matching(filter, items, &mut page).await?,
                    None if page.items.is_empty() => page.items = items,
                    None => page.items.extend(items),
                }
                if is_cut || more && others.rows == 0 {
                    page.more = true;
                    return Ok(page);
                }
                if !more {
                    break;
                }
                let Some(end) = end else { break };
                left_out.add(others);
                // A full page ends at its last item, whose key the client gets.
                if left_out.memory_bytes > SKIPPED_BYTES_MAX && !(page.scanned > 0 && page.is_full(&request))
                {
                    page.more = true;
                    page.last = Some(end);
                    return Ok(page);
                }
                stretch.advance(&end, index, request.reverse);
            }
        }
        Ok(page)
    }

    async fn add_matching(
        &self,
        filter: &mut Filter<'_, R>,
        rows: Vec<Row>,
        page: &mut Page,
    ) -> Result<(), ReadError> {
        let mut spent = Cost::default();
        for (key, image) in rows {
            self.hub.yield_in_loop(&mut spent, Cost::of_read(Some(&image))).await;
            let compact = self.hub.convert_in_turn(Format::Compact, &image).await;
            if filter.matches(Some(&Item::read(&compact)?)).await? {
                page.items.push((key, image));
            }
        }
        Ok(())
    }

    /// The subranges to read, in order: within this partition and outside the system range.
    fn subranges(&self, request: &RangeRequest<'_>) -> [Option<Subrange>; 2] {
        let lower = request.lower.max(&self.row.lower).to_vec();
        let upper = match (request.upper, self.row.upper.as_deref()) {
            (Some(requested), Some(own)) => Some(requested.min(own).to_vec()),
            (requested, own) => requested.or(own).map(<[u8]>::to_vec),
        };
        if !self.features.is_any() && self.group.borrow().meta.features.is_none() {
            return [Some(Subrange { lower, upper }), None];
        }
        let begin = self.system.begin();
        let end = self.system.end();
        let before = upper.as_deref().map_or(begin, |upper| upper.min(begin)).to_vec();
        let before = Subrange { lower: lower.clone(), upper: Some(before) };
        let behind = Subrange { lower: lower.max(end.to_vec()), upper };
        if request.reverse { [Some(behind), Some(before)] } else { [Some(before), Some(behind)] }
    }

    /// Like [`read_rows`](Self::read_rows), within the drive's background budget. The caller must hold no latch.
    pub(crate) async fn read_rows_in_background(
        &self,
        query: storage::RangeQuery,
    ) -> Result<storage::Page, ReadError> {
        self.engine.background().run_as(storage::IoClass::Backfill, self.read_rows(query)).await
    }

    /// Applied rows of any kind, system rows included.
    pub(crate) async fn read_rows(&self, query: storage::RangeQuery) -> Result<storage::Page, ReadError> {
        self.read_rows_until(query, RangeEnd::AtLimit).await
    }

    async fn read_rows_until(
        &self,
        query: storage::RangeQuery,
        end: RangeEnd,
    ) -> Result<storage::Page, ReadError> {
        let page = self.read_pages(self.engine.reader().stored_range_until(self.row.id, query, end)).await;
        let mut page = page.map_err(|error| self.repair().read_error(error))?;
        self.hub.unpack_rows(&mut page.items).await;
        Ok(page)
    }
}

impl Subrange {
    fn is_empty(&self) -> bool {
        self.upper.as_ref().is_some_and(|upper| *upper <= self.lower)
    }

    /// Builds a query for the page's remaining capacity, plus as many rows as were skipped so far.
    fn query(&self, request: &RangeRequest<'_>, page: &Page, left_out: Skipped) -> storage::RangeQuery {
        let bytes_max = (request.bytes_max as u64).saturating_sub(page.scanned_bytes);
        storage::RangeQuery {
            lower: self.lower.clone(),
            upper: self.upper.clone(),
            reverse: request.reverse,
            items_max: request.items_max.saturating_sub(page.scanned).saturating_add(left_out.rows),
            bytes_max: bytes_max.saturating_add(left_out.item_bytes) as usize,
        }
    }

    /// Advances past a row, for a reader of this index.
    fn advance(&mut self, row: &[u8], index: u8, reverse: bool) {
        let next = seek_key(row, index, reverse).or_else(|| past_receipts(row, reverse));
        if reverse {
            self.upper = Some(next.unwrap_or_else(|| row.to_vec()));
        } else {
            self.lower = next.unwrap_or_else(|| [row, &[0]].concat());
        }
    }
}

impl Skipped {
    fn add(&mut self, more: Skipped) {
        self.rows += more.rows;
        self.item_bytes += more.item_bytes;
        self.memory_bytes += more.memory_bytes;
    }
}

impl Page {
    fn memory_bytes(&self) -> usize {
        self.items.iter().map(|(key, image)| key.len() + image.len()).sum()
    }

    fn is_full(&self, request: &RangeRequest<'_>) -> bool {
        self.scanned >= request.items_max
            || self.scanned_bytes >= request.bytes_max as u64
            || self.memory_bytes() >= PAGE_MEMORY_BYTES_MAX
    }

    /// Truncates the rows to the page's remaining capacity. Returns whether any were dropped.
    fn truncate(&self, rows: &mut Vec<Row>, request: &RangeRequest<'_>) -> bool {
        let mut count = self.scanned;
        let mut item_bytes = self.scanned_bytes;
        let mut bytes = self.memory_bytes();
        let has_space = |(key, image): &&Row| {
            let has_space = count < request.items_max
                && item_bytes < request.bytes_max as u64
                && bytes < PAGE_MEMORY_BYTES_MAX;
            count += 1;
            item_bytes += stored_item_bytes(image);
            bytes += key.len() + image.len();
            has_space
        };
        let taken = rows.iter().take_while(has_space).count();
        let is_cut = taken < rows.len();
        rows.truncate(taken);
        is_cut
    }

    /// Counts examined rows, whether or not they match the filter.
    fn count(&mut self, rows: &[Row]) {
        self.scanned += rows.len();
        self.scanned_bytes += rows.iter().map(|(_, image)| stored_item_bytes(image)).sum::<u64>();
        if let Some((key, _)) = rows.last() {
            self.last = Some(key.clone());
        }
    }
}

/// The index that a key belongs to.
fn index_of(key: &[u8]) -> Option<u8> {
    key.get(collection_of(key)?.len()).copied()
}

/// Removes the rows that a reader of this index does not want.
fn skip_rows(rows: &mut Vec<Row>, index: u8) -> Skipped {
    let mut left_out = Skipped::default();
    rows.retain(|(key, image)| {
        let is_wanted = match index {
            INDEX_TABLE => !is_system_row(image),
            index => is_system_row(image) && index_of(key) == Some(index),
        };
        if !is_wanted {
            let item_bytes = stored_item_bytes(image);
            let memory_bytes = key.len() + image.len();
            left_out.add(Skipped { rows: 1, item_bytes, memory_bytes });
        }
        is_wanted
    });
    left_out
}

/// The key to seek to after a row of another index in the same collection. `None` for any other row.
fn seek_key(row: &[u8], index: u8, reverse: bool) -> Option<Vec<u8>> {
    let collection = collection_of(row)?;
    let found = index_of(row)?;
    if usize::from(found) > LOCAL_INDEXES_MAX {
        return None;
    }
    match (found.cmp(&index), reverse) {
        (Ordering::Equal, _) => None,
        (Ordering::Less, false) => Some([collection, &[index]].concat()),
        (Ordering::Less, true) => Some(collection.to_vec()),
        (Ordering::Greater, false) => successor(collection),
        (Ordering::Greater, true) => Some([collection, &[index + 1]].concat()),
    }
}

/// The key to seek to after a receipt. `None` for any other row.
fn past_receipts(row: &[u8], reverse: bool) -> Option<Vec<u8>> {
    // The receipts of an item differ only in their token.
    let prefix = &row[..row.len().checked_sub(size_of::<u128>())?];
    if kind_of(prefix) != Some(SystemRow::Token) {
        return None;
    }
    if reverse { Some(prefix.to_vec()) } else { successor(prefix) }
}
