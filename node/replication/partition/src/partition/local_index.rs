//! Local indexes. Their rows are stored in the item collection, sorted by another attribute.

use super::{Image, Page, Partition, RangeRequest};
use crate::changelog::derived_rows::row_key;
use crate::error::ReadError;
use crate::hub::steps::Cost;
use evenkeel_host::{Disk, Runtime, join};
use evenkeel_model::compact::Item;
use evenkeel_model::index::item_of_local;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::key::successor;
use evenkeel_model::system_rows::collection_of;
use evenkeel_storage::limits::PAGE_MEMORY_BYTES_MAX;
use std::collections::VecDeque;
use std::rc::Rc;

/// Items that are fetched together. The first fetch is small, because their size is not known yet.
const FIRST_FETCH_ITEMS: usize = 4;
const FETCH_ITEMS_MAX: usize = 32;

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Reads a page of a local index, with bounds given as index keys. With `whole`, returns each row's base item,
    /// which also counts towards the page size. With `strong`, the read is strongly consistent; otherwise it uses the
    /// applied state.
    ///
    /// # Errors
    /// See [`ReadError`]. [`ReadError::NotCaughtUp`]: this member does not know the index yet.
    pub async fn range_of_index(
        &self,
        index: u8,
        fetches_items: bool,
        request: RangeRequest<'_>,
        strong: bool,
    ) -> Result<Page, ReadError> {
        self.count_request();
        let tenure = if strong { Some(self.readable().await?) } else { self.has_content().map(|()| None)? };
        let page = if fetches_items {
            self.full_items(index, request).await?
        } else {
            self.page(request, index).await?
        };
        if let Some(tenure) = tenure {
            self.still_readable(tenure).await?;
        }
        Ok(page)
    }

    async fn full_items(&self, id: u8, request: RangeRequest<'_>) -> Result<Page, ReadError> {
        let table = self.group.borrow().meta.features.table.clone().ok_or(ReadError::NotCaughtUp)?;
        let index = table.row.features.local.iter().find(|index| index.id == id);
        let index = index.ok_or(ReadError::NotCaughtUp)?;
        // The filter is for the items.
        let mut page = self.page(RangeRequest { filter: None, ..request.clone() }, id).await?;
        let rows = std::mem::take(&mut page.items);
        let end = page.last.take();
        page.scanned = 0;
        page.scanned_bytes = 0;
        let mut memory_bytes = 0;
        let mut filter = self.hub.filter(request.filter).await?;
        let mut spent = Cost::default();
        let mut fetched = VecDeque::new();
        for (position, (key, row)) in rows.iter().enumerate() {
            if page.scanned_bytes >= request.bytes_max as u64 || memory_bytes >= PAGE_MEMORY_BYTES_MAX {
                page.more = true;
                return Ok(page);
            }
            if fetched.is_empty() {
                let count = fetch_count(&page, request.bytes_max as u64);
                let fetches = rows[position..].iter().take(count).map(|(key, _)| self.item_of_row(key));
                fetched = join::all(fetches).await.into();
            }
            page.scanned += 1;
            page.scanned_bytes += stored_item_bytes(row);
            page.last = Some(key.clone());
            let Some((item_key, image)) = fetched.pop_front().expect("this row was fetched")? else {
                continue;
            };
            let item = Item::read(&image)?;
            self.hub.yield_in_loop(&mut spent, Cost::of_read(Some(&image))).await;
            // It may have moved in the index since its row was read.
            if row_key(index, &item, &item_key).as_deref() != Some(&key[..]) {
                continue;
            }
            page.scanned_bytes += stored_item_bytes(&image);
            if let Some(filter) = &mut filter
                && !filter.matches(Some(&item)).await?
            {
                continue;
            }
            memory_bytes += key.len() + image.len();
            page.items.push((Rc::clone(key), image));
        }
        page.last = end;
        Ok(page)
    }

    /// The key and the item that a row of a local index stands for, if that still exists.
    async fn item_of_row(&self, row: &[u8]) -> Result<Option<(Vec<u8>, Image)>, ReadError> {
        let Some(key) = item_of_local(row) else { return Ok(None) };
        Ok(self.read(&key).await?.map(|image| (key, image)))
    }

    /// The size in bytes of this key's item collection, including local indexes. Excludes writes since the last flush.
    pub async fn measure(&self, key: &[u8]) -> Result<u64, ReadError> {
        if !self.serves_key(key) {
            return Err(ReadError::NotOwned(self.row.id));
        }
        self.has_content()?;
        let collection = collection_of(key).and_then(|lower| Some((lower, successor(lower)?)));
        let Some((lower, upper)) = collection else { return Ok(0) };
        let weighed = self.engine.reader().range_bytes(self.row.id, lower, &upper).await;
        weighed.map_err(|error| self.repair().read_error(error))
    }
}

/// How many items to fetch next: as many as probably still fit the page.
fn fetch_count(page: &Page, bytes_max: u64) -> usize {
    let Some(mean_bytes) = page.scanned_bytes.checked_div(page.scanned as u64) else {
        return FIRST_FETCH_ITEMS;
    };
    let count = bytes_max.saturating_sub(page.scanned_bytes) / mean_bytes.max(1);
    count.clamp(1, FETCH_ITEMS_MAX as u64) as usize
}
