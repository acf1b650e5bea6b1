//! Searches of vector indexes.

use super::select::Select;
use super::{Condition, Index, Items, ToKeyValue};
use crate::api::named_table::with_table;
use crate::api::table_lookup::KeyHint;
use crate::api::vectors::find_vector_index;
use evenkeel_caller::{Consistency, Error, VectorMatch, VectorSearch};
use evenkeel_model::catalogue::TableRow;

/// Finds the items that are nearest to a vector, nearest first. They include their vectors only if those are selected.
#[must_use = "nothing is read until this is awaited"]
pub struct SearchItems {
    pub(super) items: Items,
    pub(super) consistency: Consistency,
    pub(super) select: Select,
    filter: Option<Condition>,
    search: VectorSearch,
}

impl Index {
    /// Searches a vector index for the `top_k` nearest items, at most 100. The result is approximate.
    pub fn search(&self, vector: impl AsRef<[f32]>, top_k: u32) -> SearchItems {
        SearchItems {
            items: self.items.clone(),
            consistency: Consistency::Strong,
            select: Select::default(),
            filter: None,
            search: VectorSearch::new(&*self.name, vector.as_ref().to_vec(), top_k),
        }
    }
}

impl SearchItems {
    /// Searches the items with this value of the index's HASH attribute. It is required if the index has one.
    pub fn hash(mut self, value: impl ToKeyValue) -> SearchItems {
        self.search.hash = Some(value.into_key_value());
        self
    }

    /// Ranks only the items that meet this condition on the index's filter attributes. Multiple filters must all hold.
    pub fn filter(mut self, condition: Condition) -> SearchItems {
        self.filter = Condition::join_all(self.filter, condition);
        self
    }

    pub(super) async fn execute(self) -> Result<Vec<VectorMatch>, Error> {
        let Items { client, table } = &self.items;
        let mut found = with_table!(client, table, || KeyHint::Nothing, |client, table| {
            client.search_vectors(&table, &self.encode(&table)?).await
        })?;
        for one in &mut found.matches {
            one.item = self.select.apply(one.item.clone())?;
        }
        Ok(found.matches)
    }

    fn encode(&self, table: &TableRow) -> Result<VectorSearch, Error> {
        let (_, index) = find_vector_index(table, &self.search.index)?;
        // Nodes would treat any other attribute as missing, and silently return the wrong items.
        let mut filtered = self.filter.iter().flat_map(Condition::roots);
        if let Some(name) = filtered.find(|name| index.filters.iter().all(|filter| filter.name != *name)) {
            return Err(Error::invalid(format!("index {} has no filter attribute {name}", index.name)));
        }
        let held = index.held(&table.schema);
        if let Some(name) =
            self.select.roots().find(|name| held.as_ref().is_some_and(|held| !held.contains(name)))
        {
            return Err(Error::invalid(format!("index {} does not project attribute {name}", index.name)));
        }
        let mut search = self.search.clone();
        search.filter = self.filter.as_ref().map(Condition::encode).transpose()?;
        search.with_vector = self.select.roots().any(|name| name == index.attribute);
        search.selection = self.select.hint().to_vec();
        search.consistency = self.consistency;
        Ok(search)
    }
}
