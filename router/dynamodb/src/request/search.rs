//! SearchVectors.

use super::{Capacity, Outcome};
use crate::attribute::JsonValue;
use crate::constraint::Constraints;
use crate::decode::{decode_items, whole};
use crate::error::ApiError;
use crate::expression::{Placeholders, Projection, SearchCondition, parse_projection};
use crate::key::no_such_index;
use crate::table_name::TableName;
use evenkeel_model::AttributeValue;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::limits::{VECTOR_DIMENSIONS_MAX, VECTOR_TOP_K_MAX};
use evenkeel_model::vector::{VectorIndex, to_f32};
use serde::Deserialize;
use std::collections::BTreeMap;

const INVALID_VECTOR: &str = "Search vector contains invalid values. All values in the search vector must be a 32-bit floating-point number attribute";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SearchJson {
    table_name: Option<String>,
    index_name: Option<String>,
    search_vector: Option<Vec<JsonValue>>,
    #[serde(default, deserialize_with = "whole")]
    top_k: Option<i64>,
    search_condition_expression: Option<String>,
    projection_expression: Option<String>,
    expression_attribute_names: Option<BTreeMap<String, String>>,
    expression_attribute_values: Option<BTreeMap<String, JsonValue>>,
    return_consumed_capacity: Option<String>,
}

/// Finds the items of a vector index that are nearest to a vector.
#[derive(Clone, Debug, PartialEq)]
pub struct SearchVectors {
    pub table: TableName,
    pub index: String,
    /// The search vector; its components are finite.
    pub vector: Vec<f32>,
    pub top_k: u32,
    pub condition: SearchCondition,
    /// The projection; `None` for all that the index holds, except the vector.
    pub projection: Option<Projection>,
    pub capacity: Capacity,
}

impl SearchVectors {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`SearchCondition::parse`].
    pub fn parse(body: &[u8]) -> Outcome<SearchVectors> {
        let json: SearchJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        let table = constraints.table_name("tableName", json.table_name);
        constraints.resource_name("indexName", json.index_name.as_deref());
        match constraints.required("searchVector", json.search_vector.as_ref().map(Vec::len)) {
            None | Some(1..=VECTOR_DIMENSIONS_MAX) => {}
            Some(0) => {
                constraints.violated("SearchVector", "Member must have length greater than or equal to 1")
            }
            Some(_) => {
                let rule = format!("Member must have length less than or equal to {VECTOR_DIMENSIONS_MAX}");
                constraints.violated("SearchVector", &rule);
            }
        }
        let top_k = constraints.required("topK", json.top_k).unwrap_or(1);
        if top_k < 1 {
            constraints.too_small("TopK", 1);
        }
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        constraints.check()?;
        if top_k > VECTOR_TOP_K_MAX as i64 {
            return Err(ApiError::validation(format!(
                "Provided TopK value '{top_k}' is out of valid range. The value must be between 1 and {VECTOR_TOP_K_MAX} inclusive"
            )));
        }
        let components = json.search_vector.iter().flatten().map(|value| match &value.0 {
            AttributeValue::N(number) => to_f32(number),
            _ => None,
        });
        let vector = components.collect::<Option<_>>().ok_or_else(|| ApiError::validation(INVALID_VECTOR))?;

        let condition = json.search_condition_expression;
        let projection = json.projection_expression;
        let names = json.expression_attribute_names;
        let values = json.expression_attribute_values;
        let values =
            values.map(|values| values.into_iter().map(|(key, value)| (key, value.0)).collect_by_insert());
        let placeholders = Placeholders::new(names, values, condition.is_some() || projection.is_some(), "")?;
        let condition = condition.map(|source| SearchCondition::parse(&source, &placeholders)).transpose()?;
        let projection = projection.map(|source| parse_projection(&source, &placeholders)).transpose()?;
        placeholders.check_used()?;
        let index = json.index_name.unwrap_or_default();
        let condition = condition.unwrap_or_default();
        Ok(SearchVectors { table, index, vector, top_k: top_k as u32, condition, projection, capacity })
    }

    /// The index to search, and its definition.
    ///
    /// # Errors
    /// It is missing or not ready, or has other dimensions.
    pub fn index_of<'a>(&self, table: &'a TableRow) -> Outcome<(&'a GlobalIndex, VectorIndex)> {
        let name = &self.index;
        let found = table.features.vectors().find(|(index, _)| index.name == *name);
        let (index, definition) = found.ok_or_else(|| no_such_index(name))?;
        let actual = self.vector.len();
        let expected = definition.dimensions;
        match index.status {
            IndexStatus::Creating | IndexStatus::Deleting => Err(no_such_index(name)),
            IndexStatus::Backfilling => {
                Err(ApiError::validation(format!("Cannot search backfilling vector index: {name}")))
            }
            IndexStatus::Active if actual != expected => Err(ApiError::validation(format!(
                "Input search vector dimension {actual} does not match vector index dimension {expected}"
            ))),
            IndexStatus::Active => Ok((index, definition)),
        }
    }
}
