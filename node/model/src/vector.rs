//! Vector indexes: which items they accept, and the rows of their hidden tables.
//!
//! | index | row key |
//! |---|---|
//! | with a HASH attribute | as in a global index with that partition key and no sort key |
//! | without | the item's key |
//!
//! A row is an item with the table's key, the search schema and the projection. Its vector is a binary of little-endian
//! `f32`. Small integers grow when they are packed, so a row that would exceed the item limit keeps the list instead.

#[cfg(test)]
mod tests;

use crate::compact::{Decoded, Item, Kind, Value, Writer};
use crate::index::{IndexFault, IndexKey, Projection, projected};
use crate::item::stored_item_bytes;
use crate::key::{KeyAttribute, KeySchema, KeyType, KeyValue};
use crate::limits::{
    ITEM_BYTES_MAX, PARTITION_KEY_BYTES_MAX, VECTOR_FILTER_BYTES_MAX, VECTOR_REQUEST_BYTES_MIN,
};
use crate::number::Number;
use std::collections::BTreeSet;

/// The components of a packed vector, as in rows and search requests. A trailing partial component is ignored.
#[inline]
pub fn unpack(packed: &[u8]) -> impl Iterator<Item = f32> {
    packed.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes))
}

/// How a vector index scores a vector against the search vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Distance {
    /// One minus the cosine of their angle, from 0 to 2. Lower is closer.
    Cosine,
    /// The length of their difference. Lower is closer.
    Euclidean,
    /// Their dot product. Higher is closer.
    DotProduct,
}

/// The definition of a vector index. It cannot change once the index exists.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VectorIndex {
    /// Unique among all indexes of the table.
    pub name: String,
    /// The top-level attribute that holds a list of numbers. Items without it are not indexed.
    pub attribute: String,
    /// The length of that list.
    pub dimensions: usize,
    /// The distance function.
    pub distance: Distance,
    /// The attribute whose value every search must give. Items without it are not indexed.
    pub hash: Option<KeyAttribute>,
    /// The attributes that a search may filter by. Items may lack them.
    pub filters: Vec<KeyAttribute>,
    /// What a search can return besides these attributes and the table's key.
    pub projection: Projection,
}

/// Why an index of any kind rejects an item. The messages are DynamoDB's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteFault {
    /// An index key is invalid, or a HASH value is empty or too long.
    #[error(transparent)]
    Key(#[from] IndexFault),
    /// A vector or an attribute of a search schema is invalid.
    #[error("One or more parameter values were invalid. {reason} IndexName: {index}")]
    Vector {
        /// The index.
        index: String,
        /// A sentence that names the attribute.
        reason: String,
    },
}

impl Distance {
    /// All of them.
    pub const ALL: &[Distance] = &[Distance::Cosine, Distance::Euclidean, Distance::DotProduct];

    /// Its name in DynamoDB's API.
    pub fn name(self) -> &'static str {
        match self {
            Distance::Cosine => "COSINE",
            Distance::Euclidean => "EUCLIDEAN",
            Distance::DotProduct => "DOT_PRODUCT",
        }
    }

    /// Parses that name.
    pub fn from_name(name: &str) -> Option<Distance> {
        Distance::ALL.iter().copied().find(|distance| distance.name() == name)
    }
}

impl VectorIndex {
    /// An index without a search schema that projects all attributes.
    pub fn new(
        name: impl Into<String>,
        attribute: impl Into<String>,
        dimensions: usize,
        distance: Distance,
    ) -> VectorIndex {
        let name = name.into();
        let attribute = attribute.into();
        let projection = Projection::All;
        VectorIndex { name, attribute, dimensions, distance, hash: None, filters: Vec::new(), projection }
    }

    /// Sets the [HASH attribute](Self::hash).
    #[must_use]
    pub fn with_hash(self, name: impl Into<String>, key_type: KeyType) -> VectorIndex {
        VectorIndex { hash: Some(KeyAttribute { name: name.into(), key_type }), ..self }
    }

    /// Adds a [filter attribute](Self::filters).
    #[must_use]
    pub fn with_filter(mut self, name: impl Into<String>, key_type: KeyType) -> VectorIndex {
        self.filters.push(KeyAttribute { name: name.into(), key_type });
        self
    }

    /// Sets the [projection](Self::projection).
    #[must_use]
    pub fn with_projection(self, projection: Projection) -> VectorIndex {
        VectorIndex { projection, ..self }
    }

    /// The HASH attribute, if any, and then the filters.
    #[doc(hidden)]
    pub fn search_schema(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.hash.iter().chain(&self.filters)
    }
}

#[doc(hidden)]
impl VectorIndex {
    /// The attributes of a row, including the vector; `None` for all. `schema` is the base table's.
    pub fn held<'a>(&'a self, schema: &'a KeySchema) -> Option<BTreeSet<&'a str>> {
        let keys = self.search_schema().chain([&schema.partition]).chain(&schema.sort);
        projected(&self.projection, keys.map(|key| key.name.as_str()).chain([self.attribute.as_str()]))
    }

    /// Whether the index has a row for an item.
    ///
    /// # Errors
    /// An invalid value, even if other attributes are absent.
    pub fn check(&self, item: &Item<'_>) -> Result<bool, WriteFault> {
        self.check_changes(None, item)?;
        Ok(self.indexed_value(item).is_some())
    }

    /// Validates the attributes that a write changes. An item may be older than the index, and must remain updatable.
    ///
    /// # Errors
    /// The first invalid value.
    pub fn check_changes(&self, old: Option<&Item<'_>>, new: &Item<'_>) -> Result<(), WriteFault> {
        let changed =
            |name: &str| new.get(name).filter(|value| old.and_then(|old| old.get(name)) != Some(*value));
        if let Some(vector) = changed(&self.attribute) {
            self.components(vector, |_| {})?;
        }
        self.search_schema()
            .filter(|key| changed(&key.name).is_some())
            .try_for_each(|key| self.check_scalar(key, new))
    }

    /// Whether [`Self::row_key`] finds a key, without building it.
    pub fn has_key_for(&self, item: &Item<'_>) -> bool {
        has_row_key(&self.name, &self.attribute, self.hash.as_ref(), item)
    }

    /// The key that an item's row has if it exists. The vector need only be present; see [`Self::with_placeholder`].
    pub fn row_key(&self, table_key: &[u8], item: &Item<'_>) -> Option<Vec<u8>> {
        item.get(&self.attribute)?;
        let Some(hash) = &self.hash else { return Some(table_key.to_vec()) };
        let key = IndexKey { partition: vec![hash.clone()], sort: Vec::new() };
        Some(key.global(&key.indexed_values(&self.name, item).ok()??, table_key))
    }

    /// An item with a null as its vector. That suffices to delete its row, so the feed need not carry old vectors.
    pub fn with_placeholder(&self, item: &Item<'_>) -> Vec<u8> {
        self.replace_vector(item, |writer| {
            writer.string(&self.attribute);
            writer.null();
        })
    }

    /// An item's row, compact and not stamped; `None` if the item is not indexed. `schema` is the base table's.
    pub fn row(&self, schema: &KeySchema, item: &Item<'_>) -> Option<Vec<u8>> {
        let vector = self.indexed_value(item)?;
        self.search_schema().try_for_each(|key| self.check_scalar(key, item)).ok()?;
        let mut packed = Vec::with_capacity(self.dimensions * size_of::<f32>());
        self.components(vector, |component| packed.extend(component.to_le_bytes())).ok()?;
        let unpacked = item.project(self.held(schema).as_ref());
        let row = self.replace_vector(&Item::read(&unpacked).ok()?, |writer| {
            writer.string(&self.attribute);
            writer.binary(&packed);
        });
        Some(if stored_item_bytes(&row) > ITEM_BYTES_MAX as u64 { unpacked } else { row })
    }

    /// Replaces the content of `vector` with a row's vector. Returns false if the row has none.
    pub fn read_vector(&self, row: &Item<'_>, vector: &mut Vec<f32>) -> bool {
        vector.clear();
        let Some(value) = row.get(&self.attribute) else { return false };
        let Decoded::B(packed) = value.decode() else {
            return self.components(value, |component| vector.push(component)).is_ok();
        };
        vector.extend(unpack(packed));
        vector.len() == self.dimensions
    }

    /// A row as users see it: a compact item whose vector is a list of numbers, or absent. Rounding can lengthen numbers,
    /// so the result may exceed the item limit.
    pub fn item_of_row(&self, row: &Item<'_>, with_vector: bool) -> Vec<u8> {
        let mut vector = Vec::new();
        self.replace_vector(row, |writer| {
            if with_vector && self.read_vector(row, &mut vector) {
                writer.string(&self.attribute);
                let numbers = vector.iter().filter_map(|component| to_number(*component));
                writer.container(Kind::List, numbers, |writer, number| writer.number(&number));
            }
        })
    }

    /// DynamoDB's `VectorWriteRequestBytes` for replacing one complete item with another; 0 if the row is unchanged.
    pub fn write_bytes(&self, schema: &KeySchema, old: Option<&Item<'_>>, new: Option<&Item<'_>>) -> u64 {
        let [before, after] = [old, new].map(|item| self.row(schema, item?));
        if before == after {
            return 0;
        }
        after.or(before).map_or(0, |row| stored_item_bytes(&row).max(VECTOR_REQUEST_BYTES_MIN))
    }

    fn indexed_value<'a>(&self, item: &'a Item<'_>) -> Option<Value<'a>> {
        item.get(&self.attribute).filter(|_| self.hash.iter().all(|hash| item.get(&hash.name).is_some()))
    }

    fn check_scalar(&self, key: &KeyAttribute, item: &Item<'_>) -> Result<(), WriteFault> {
        let Some(value) = item.get(&key.name) else { return Ok(()) };
        let name = &key.name;
        let expected = key.key_type.name();
        let actual = value.kind().name();
        if actual != expected {
            return self.reject(format!(
                "Attribute '{name}' type mismatch. Expected: {expected}, Actual: {actual}."
            ));
        }
        // Unlike a filter, the HASH value is part of a key.
        if self.hash.as_ref() == Some(key) {
            key.indexed_value(&self.name, item)?;
            if value.size_bytes() > PARTITION_KEY_BYTES_MAX {
                return Err(IndexFault::Long { index: self.name.clone(), is_sort: false }.into());
            }
        }
        if value.size_bytes() > VECTOR_FILTER_BYTES_MAX {
            return self.reject(format!(
                "Attribute '{name}' exceeds the size limit of {VECTOR_FILTER_BYTES_MAX} bytes."
            ));
        }
        Ok(())
    }

    fn components(&self, value: Value<'_>, mut visit: impl FnMut(f32)) -> Result<(), WriteFault> {
        const FLOAT: &str = "32-bit floating point number";
        let VectorIndex { attribute, dimensions, .. } = self;
        let Decoded::L(list) = value.decode() else {
            return self.reject(format!("Invalid type for parameter {attribute}, Expected: {FLOAT} list"));
        };
        // The length comes first, because it bounds the work.
        let length = list.len();
        if length != *dimensions {
            return self.reject(format!(
                "Invalid size for parameter {attribute}, Expected: {dimensions}, Actual: {length}"
            ));
        }
        for (at, element) in list.iter().enumerate() {
            let Some(number) = element.number() else {
                let actual = element.kind().name();
                return self.reject(format!(
                    "Invalid type for parameter {attribute}[{at}], Expected: {FLOAT}, Actual: {actual}."
                ));
            };
            let Some(component) = to_f32(&number) else {
                let value =
                    format!("{:E}", number.to_string().parse().unwrap_or(f64::INFINITY)).replace('E', "E+");
                return self.reject(format!(
                    "Invalid value for parameter {attribute}[{at}], Value: {value} is outside valid range \
                     [-3.4028235E38, 3.4028235E38]."
                ));
            };
            visit(component);
        }
        Ok(())
    }

    fn reject(&self, reason: String) -> Result<(), WriteFault> {
        Err(WriteFault::Vector { index: self.name.clone(), reason })
    }

    fn replace_vector(&self, item: &Item<'_>, write_entry: impl FnOnce(&mut Writer)) -> Vec<u8> {
        let entries = item.attributes().encoded();
        let (vector, _) = item.attributes().locate(&self.attribute);
        let mut writer = Writer::item(entries.len());
        writer.copy(&entries[..vector.start]);
        write_entry(&mut writer);
        writer.copy(&entries[vector.end..]);
        writer.into_item()
    }
}

impl WriteFault {
    /// The equivalent error for the result of an update.
    pub fn of_update(self) -> WriteFault {
        match self {
            WriteFault::Key(fault) => fault.of_update().into(),
            other => other,
        }
    }

    /// Whether DynamoDB reports it for a put even if the condition fails.
    pub fn precedes_condition(&self) -> bool {
        matches!(self, WriteFault::Key(IndexFault::Type { .. }) | WriteFault::Vector { .. })
    }
}

/// The common prefix of the keys of the rows with this HASH value.
pub fn scope_prefix(hash: &KeyValue) -> Vec<u8> {
    crate::key::collection_prefix(hash)
}

/// Rounds a number to `f32`; `None` if it is too large. One that is too small becomes zero.
#[inline]
pub fn to_f32(number: &Number) -> Option<f32> {
    // The result of `powi` depends on the platform, but every leader must derive the same row.
    static POWERS_OF_TEN: [f64; 256] = {
        let mut powers = [1.0; 256];
        let mut exponent = 1;
        while exponent < powers.len() {
            powers[exponent] = 10.0 * powers[exponent - 1];
            exponent += 1;
        }
        powers
    };
    let (is_negative, coefficient, exponent) = number.parts();
    let coefficient = coefficient as f64;
    let scale = POWERS_OF_TEN.get(usize::from(exponent.unsigned_abs()))?;
    let magnitude = (if exponent < 0 { coefficient / scale } else { coefficient * scale }) as f32;
    magnitude.is_finite().then_some(if is_negative { -magnitude } else { magnitude })
}

/// The shortest number that rounds to this value; `None` unless it is finite.
pub fn to_number(component: f32) -> Option<Number> {
    Number::parse(&format!("{component:e}")).ok()
}

pub(crate) fn has_row_key(
    index: &str,
    attribute: &str,
    hash: Option<&KeyAttribute>,
    item: &Item<'_>,
) -> bool {
    item.get(attribute).is_some()
        && hash.map(|hash| hash.indexed_value(index, item)).is_none_or(
            |value| matches!(value, Ok(Some(value)) if value.size_bytes() <= PARTITION_KEY_BYTES_MAX),
        )
}
