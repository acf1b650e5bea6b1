//! Vector indexes in the catalogue.
//!
//! In memory, a vector index is an entry of [`TableFeatures::global`], so it shares the lifecycle of global indexes.
//! [`GlobalIndex`] is released and cannot gain a field, so its `key` carries the definition. Only this module knows how:
//!
//! | field | content |
//! |---|---|
//! | `key.partition` | an attribute without a name, which no valid key has; one named `DISTANCE DIMENSIONS ATTRIBUTE`; the HASH attribute, if any |
//! | `key.sort` | the filters |
//!
//! That form is never stored or sent. Rows have a separate list with named attributes. Release 0.2.0 ignores the list, so
//! it cannot mistake a vector index for a secondary index.

use super::{GlobalIndex, IndexStatus, Role, TableFeatures, key_attribute, key_list};
use crate::catalogue::{Reader, RowError, TableRow, integer, text};
use crate::compact::Item;
use crate::ids::TableId;
use crate::index::IndexKey;
use crate::key::{KeyAttribute, KeyType};
use crate::value::AttributeValue;
use crate::vector::{Distance, VectorIndex, has_row_key};

impl From<VectorIndex> for GlobalIndex {
    fn from(index: VectorIndex) -> GlobalIndex {
        let VectorIndex { name, attribute, dimensions, distance, hash, filters, projection } = index;
        let marker = [String::new(), format!("{} {dimensions} {attribute}", distance.name())];
        let marker = marker.map(|name| KeyAttribute { name, key_type: KeyType::B });
        let key = IndexKey { partition: marker.into_iter().chain(hash).collect(), sort: filters };
        GlobalIndex {
            name,
            table: TableId::default(),
            status: IndexStatus::Creating,
            made_ms: 0,
            key,
            projection,
        }
    }
}

impl GlobalIndex {
    /// Whether this is a vector index. Its `key` is then opaque.
    pub fn is_vector(&self) -> bool {
        self.vector_parts().is_some()
    }

    /// The definition, if this is a vector index.
    pub fn vector(&self) -> Option<VectorIndex> {
        let (attribute, dimensions, distance) = self.vector_parts()?;
        Some(VectorIndex {
            hash: self.partition_attributes().first().cloned(),
            filters: self.key.sort.clone(),
            projection: self.projection.clone(),
            ..VectorIndex::new(&self.name, attribute, dimensions, distance)
        })
    }

    /// The attributes whose types the index fixes: its key, or the search schema of a vector index.
    pub fn typed_attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.partition_attributes().iter().chain(&self.key.sort)
    }

    /// The attributes that form a row's key together with the table's key.
    #[doc(hidden)]
    pub fn row_key_attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.partition_attributes().iter().chain(if self.is_vector() { &[] } else { &self.key.sort[..] })
    }

    /// Whether an item has a valid row key. Only a vector index may omit it nevertheless, for an invalid vector or filter.
    #[doc(hidden)]
    pub fn has_key_for(&self, item: &Item<'_>) -> bool {
        let Some((attribute, ..)) = self.vector_parts() else {
            return matches!(self.key.indexed_values(&self.name, item), Ok(Some(_)));
        };
        has_row_key(&self.name, attribute, self.partition_attributes().first(), item)
    }

    fn partition_attributes(&self) -> &[KeyAttribute] {
        &self.key.partition[if self.is_vector() { 2 } else { 0 }..]
    }

    pub(super) fn vector_parts(&self) -> Option<(&str, usize, Distance)> {
        let [_, parts] = self.key.partition.first_chunk().filter(|[marker, _]| marker.name.is_empty())?;
        let (distance, rest) = parts.name.split_once(' ')?;
        let (dimensions, attribute) = rest.split_once(' ')?;
        Some((attribute, dimensions.parse().ok()?, Distance::from_name(distance)?))
    }

    /// A vector index has no `partition`, so that release 0.2.0 rejects a request to add one.
    pub(super) fn key_pairs(&self) -> Vec<(&'static str, AttributeValue)> {
        let (partition, sort) = (key_list(self.partition_attributes()), key_list(&self.key.sort));
        let Some((attribute, dimensions, distance)) = self.vector_parts() else {
            return vec![("partition", partition), ("sort", sort)];
        };
        vec![
            ("vector", text(attribute)),
            ("dimensions", integer(dimensions as u64)),
            ("distance", text(distance.name())),
            ("hash", partition),
            ("filters", sort),
        ]
    }
}

/// The inverse of [`GlobalIndex::key_pairs`].
pub(super) fn read_key(row: &Reader<'_>) -> Result<IndexKey, RowError> {
    let keys = |name| row.maps(name, key_attribute);
    if !row.has("vector") {
        return Ok(IndexKey { partition: keys("partition")?, sort: keys("sort")? });
    }
    let distance = Distance::from_name(&row.text("distance")?).ok_or(RowError { attribute: "distance" })?;
    let index = VectorIndex::new("", row.text("vector")?, row.integer("dimensions")?, distance);
    Ok(GlobalIndex::from(VectorIndex { hash: keys("hash")?.pop(), filters: keys("filters")?, ..index }).key)
}

impl TableFeatures {
    /// The global secondary indexes: `global` without the vector indexes.
    pub fn secondary(&self) -> impl Iterator<Item = &GlobalIndex> {
        self.global.iter().filter(|index| !index.is_vector())
    }

    /// The vector indexes in any status, with their definitions.
    pub fn vectors(&self) -> impl Iterator<Item = (&GlobalIndex, VectorIndex)> {
        self.global.iter().filter_map(|index| Some((index, index.vector()?)))
    }
}

impl TableRow {
    /// The definition of the vector index whose hidden table this is.
    #[doc(hidden)]
    pub fn stored_vector_index(&self) -> Option<VectorIndex> {
        self.duties.global.first().filter(|_| self.duties.role == Role::Index)?.vector()
    }
}
