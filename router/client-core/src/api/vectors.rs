//! Vector indexes: their creation and deletion, and the validation of searches.

use crate::admin::tables::TableChange;
use crate::api::attributes::check_key_value;
use crate::api::indexes::{FeaturesChange, check_active};
use crate::client::Client;
use crate::erased::BoxFuture;
use crate::telemetry::latency::Operation;
use evenkeel_availability::READS;
use evenkeel_caller::{Error, VectorMatches, VectorSearch};
use evenkeel_model::catalogue::features::{GlobalIndex, index_table};
use evenkeel_model::catalogue::{SettingsChange, TableRow};
use evenkeel_model::limits::{PARTITION_KEY_BYTES_MAX, VECTOR_TOP_K_MAX};
use evenkeel_model::vector::VectorIndex;
use evenkeel_wire::message::IndexChange;
use std::pin::pin;

impl Client {
    /// Adds a vector index, which is backfilled in the background. [`Client::ensure_table`] also waits for that.
    ///
    /// # Errors
    /// Those of [`Client::update_table`].
    pub async fn create_vector_index(&self, table: &str, index: VectorIndex) -> Result<TableRow, Error> {
        self.change_index(table, IndexChange::Create(GlobalIndex::from(index).encode())).await
    }

    /// Deletes a vector index. The table's items keep their vectors.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the table has no such vector index; those of [`Client::update_table`].
    pub async fn delete_vector_index(&self, table: &str, index: &str) -> Result<TableRow, Error> {
        find_vector_index(&self.describe_table(table).await?, index)?;
        self.change_index(table, IndexChange::Delete(index.to_owned())).await
    }

    async fn change_index(&self, table: &str, change: IndexChange) -> Result<TableRow, Error> {
        let change = FeaturesChange { index: Some(change), ..FeaturesChange::default() };
        self.update_full_table(table, TableChange::default(), SettingsChange::default(), change).await
    }

    /// Searches a vector index of this table. Applications use [`Index::search`](crate::Index::search).
    #[doc(hidden)]
    pub async fn search_vectors(
        &self,
        table: &TableRow,
        search: &VectorSearch,
    ) -> Result<VectorMatches, Error> {
        self.search_boxed(table, search).await
    }

    fn search_boxed<'a>(
        &'a self,
        table: &'a TableRow,
        search: &'a VectorSearch,
    ) -> BoxFuture<'a, Result<VectorMatches, Error>> {
        Box::pin(async move {
            let (state, index) = find_vector_index(table, &search.index)?;
            check_search(&index, search)?;
            check_active(table, state)?;
            // Routing needs only the id and name. A look-up by name might find a recreated index with another definition.
            let hidden =
                TableRow::new(state.table, index_table(&table.name, &index.name), table.schema.clone());
            let _begun = self.inner().in_flight.begin()?;
            let timed = self.inner().timing.begin(Operation::Search, table);
            let found = timed
                .scope(pin!(self.caller().search_vectors(&hidden, &index, search, self.options())))
                .await;
            timed.end(&found);
            self.inner().count(table, READS, &found);
            found
        })
    }
}

pub(crate) fn find_vector_index<'a>(
    table: &'a TableRow,
    name: &str,
) -> Result<(&'a GlobalIndex, VectorIndex), Error> {
    let found = table.features.vectors().find(|(index, _)| index.name == name);
    found.ok_or_else(|| Error::invalid(format!("table {} has no vector index {name}", table.name)))
}

fn check_search(index: &VectorIndex, search: &VectorSearch) -> Result<(), Error> {
    let VectorIndex { name, dimensions, .. } = index;
    let VectorSearch { vector, top_k, .. } = search;
    let invalid = |message: String| Err(Error::invalid(message));
    if !(1..=VECTOR_TOP_K_MAX).contains(&(*top_k as usize)) {
        return invalid(format!("a search returns 1 to {VECTOR_TOP_K_MAX} items, not {top_k}"));
    }
    if vector.len() != *dimensions {
        return invalid(format!(
            "index {name} has {dimensions} dimensions, but the vector has {}",
            vector.len()
        ));
    }
    if let Some(at) = vector.iter().position(|component| !component.is_finite()) {
        return invalid(format!("element {at} of the vector is not a finite 32-bit number"));
    }
    match (&index.hash, &search.hash) {
        (None, None) => Ok(()),
        (Some(hash), Some(value)) => check_key_value(hash, value, PARTITION_KEY_BYTES_MAX),
        (Some(hash), None) => {
            invalid(format!("index {name} requires a value of its HASH attribute {}", hash.name))
        }
        (None, Some(_)) => invalid(format!("index {name} has no HASH attribute")),
    }
}
