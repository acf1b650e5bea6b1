//! Reads of items by their keys.

use super::Items;
use super::key::ItemKey;
use super::select::Select;
use crate::api::named_table::with_table;
use crate::api::table_lookup::KeyHint;
use crate::api::transactions::conflict_error;
use evenkeel_caller::{Consistency, Error, StoredItem, TransactGetOutcome};
use evenkeel_tasks::TaskSet;
use tracing::Instrument;

/// Maximum in-flight requests per batch.
pub(super) const IN_FLIGHT_MAX: usize = 32;

/// Reads an item.
#[must_use = "nothing is read until this is awaited"]
pub struct GetItem {
    pub(super) items: Items,
    pub(super) key: ItemKey,
    pub(super) consistency: Consistency,
    pub(super) select: Select,
}

/// Reads many items by key, 32 at a time. Returns one entry per key, in order.
#[must_use = "nothing is read until this is awaited"]
pub struct GetItems {
    pub(super) items: Items,
    pub(super) keys: Vec<ItemKey>,
    pub(super) consistency: Consistency,
    pub(super) select: Select,
    pub(super) is_atomic: bool,
}

impl GetItem {
    pub(super) async fn execute(self) -> Result<Option<StoredItem>, Error> {
        let Items { client, table } = &self.items;
        with_table!(client, table, || self.key.hint(), |client, table| {
            let key = self.key.encode(&table.schema)?;
            let found = client.get_selected(&table, &key, self.consistency, self.select.hint()).await?;
            found.map(|item| self.select.apply(item)).transpose()
        })
    }
}

impl GetItems {
    /// Reads up to 100 items as a consistent snapshot, which shows all or none of any transaction. It is
    /// strongly consistent, even with `eventually`.
    pub fn together(mut self) -> GetItems {
        self.is_atomic = true;
        self
    }

    /// Stops at the first error and drops in-flight requests.
    pub(super) async fn execute(self) -> Result<Vec<Option<StoredItem>>, Error> {
        if self.is_atomic {
            return self.read_atomic().await;
        }
        let GetItems { items, keys, consistency, select, .. } = self;
        let mut found = vec![None; keys.len()];
        let mut keys = keys.into_iter().enumerate();
        let mut in_flight = TaskSet::default();
        loop {
            while in_flight.len() < IN_FLIGHT_MAX
                && let Some((place, key)) = keys.next()
            {
                let get = GetItem { items: items.clone(), key, consistency, select: select.clone() };
                in_flight.spawn(async move { (place, get.execute().await) }.in_current_span());
            }
            let Some(ended) = in_flight.join_next().await else { return Ok(found) };
            let (place, item) = ended.map_err(Error::internal)?;
            found[place] = item?;
        }
    }

    async fn read_atomic(&self) -> Result<Vec<Option<StoredItem>>, Error> {
        let Items { client, table } = &self.items;
        with_table!(client, table, || KeyHint::Nothing, |client, table| {
            let key = |key: &ItemKey| key.encode(&table.schema).map(|key| (table.clone(), key));
            let keys = self.keys.iter().map(key).collect::<Result<Vec<_>, Error>>()?;
            match client.get_together(&keys).await? {
                TransactGetOutcome::Items(found) => found
                    .into_iter()
                    .map(|item| item.map(|item| self.select.apply(item)).transpose())
                    .collect(),
                TransactGetOutcome::Conflict(_) => Err(conflict_error()),
            }
        })
    }
}
