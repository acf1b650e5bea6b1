//! Vector index definitions in table requests.

use super::RequestedIndex;
use super::keys::{Definition, typed};
use crate::constraint::Constraints;
use crate::error::ApiError;
use evenkeel_model::KeyAttribute;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::limits::{KEY_ATTRIBUTE_NAME_BYTES_MAX, VECTOR_DIMENSIONS_MAX, VECTOR_FILTERS_MAX};
use evenkeel_model::vector::{Distance, VectorIndex};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// A `VectorAttribute`, or an element of a `SearchSchema`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AttributeJson {
    attribute_name: Option<String>,
    search_schema_element_type: Option<String>,
}

impl AttributeJson {
    fn name(&self) -> &str {
        self.attribute_name.as_deref().unwrap_or_default()
    }

    fn check(&self, constraints: &mut Constraints, path: &str) {
        let path = format!("{path}.attributeName");
        if let Some(name) = constraints.required(&path, self.attribute_name.as_deref()) {
            constraints.length(&path, name, 1..=KEY_ATTRIBUTE_NAME_BYTES_MAX);
        }
    }
}

impl RequestedIndex {
    /// Records violations in each member of a vector index.
    pub(super) fn check_vector(&self, constraints: &mut Constraints, path: &str) {
        let member = |name: &str| format!("{path}.{name}");
        self.check_name(constraints, path);
        if let Some(attribute) =
            constraints.required(&member("vectorAttribute"), self.vector_attribute.as_ref())
        {
            attribute.check(constraints, &member("vectorAttribute"));
        }
        if self.search_schema.as_ref().is_some_and(Vec::is_empty) {
            constraints.violation(
                "'[]'",
                &member("searchSchema"),
                "Member must have length greater than or equal to 1",
            );
        }
        for (element, number) in self.search_schema.iter().flatten().zip(1..) {
            let path = format!("{path}.searchSchema.{number}.member");
            element.check(constraints, &path);
            let path = format!("{path}.searchSchemaElementType");
            let kind = constraints.required(&path, element.search_schema_element_type.as_deref());
            constraints.one_of(&path, kind, &["HASH", "INLINE_FILTER"]);
        }
        self.check_projection(constraints, path);
        constraints.required(&member("dimensions"), self.dimensions);
        constraints.within(&member("dimensions"), self.dimensions, 1, i64::MAX);
        let distance = constraints.required(&member("distanceFunction"), self.distance_function.as_deref());
        constraints.one_of(&member("distanceFunction"), distance, &["DOT_PRODUCT", "COSINE", "EUCLIDEAN"]);
    }

    /// The new vector index, once its constraints were checked.
    pub(super) fn vector(&self, definitions: &[Definition]) -> Result<GlobalIndex, ApiError> {
        let index = self.vector_with(|name| {
            typed(name, definitions).ok_or_else(|| {
                ApiError::invalid_values(
                    "One element in SearchSchema is not defined in attribute definitions",
                )
            })
        })?;
        if typed(&index.attribute, definitions).is_some() {
            let rule =
                "An attribute cannot be defined in AttributeDefinitions when used as a VectorAttribute";
            return Err(conflict(&index.attribute, rule));
        }
        Ok(index.into())
    }

    fn vector_with(
        &self,
        typed: impl Fn(&str) -> Result<KeyAttribute, ApiError>,
    ) -> Result<VectorIndex, ApiError> {
        let dimensions = self.dimensions.and_then(|dimensions| usize::try_from(dimensions).ok());
        let Some(dimensions @ ..=VECTOR_DIMENSIONS_MAX) = dimensions else {
            return Err(ApiError::invalid_values(format_args!(
                "Number of dimensions must be between 1 and {VECTOR_DIMENSIONS_MAX} inclusive."
            )));
        };
        let elements = self.search_schema.as_deref().unwrap_or_default();
        let of_kind = |kind: &str, most: usize| -> Result<Vec<KeyAttribute>, ApiError> {
            let found = elements.iter().filter(|one| one.search_schema_element_type.as_deref() == Some(kind));
            let count = found.clone().count();
            if count > most {
                return Err(ApiError::invalid_values(format_args!(
                    "Value '{count}' at 'SearchSchema' failed to satisfy constraint: Member must have {kind} count less than or equal to {most}"
                )));
            }
            found.map(|element| typed(element.name())).collect()
        };
        let attribute = self.vector_attribute.as_ref().map_or("", AttributeJson::name);
        let distance = self.distance_function.as_deref().and_then(Distance::from_name);
        let mut index =
            VectorIndex::new(self.name(), attribute, dimensions, distance.expect("within its constraint"));
        index.hash = of_kind("HASH", 1)?.pop();
        index.filters = of_kind("INLINE_FILTER", VECTOR_FILTERS_MAX)?;
        index.projection = self.projection()?;
        let mut seen = BTreeSet::new();
        if let Some(name) = elements.iter().map(AttributeJson::name).find(|name| !seen.insert(*name)) {
            return Err(ApiError::invalid_values(format_args!("Duplicate element in SearchSchema: {name}")));
        }
        Ok(index)
    }
}

/// Records violations in the list of vector indexes at `path`.
pub fn check_vectors(constraints: &mut Constraints, path: &str, list: &[RequestedIndex]) {
    for (index, number) in list.iter().zip(1..) {
        index.check_vector(constraints, &format!("{path}.{number}.member"));
    }
}

/// Checks that the vector indexes among `global` agree with each other and with the billing mode.
///
/// # Errors
/// DynamoDB's messages.
pub fn check_compatible(global: &[GlobalIndex], is_provisioned: bool) -> Result<(), ApiError> {
    let mut dimensions = BTreeMap::new();
    for index in
        global.iter().filter(|index| index.status != IndexStatus::Deleting).filter_map(GlobalIndex::vector)
    {
        if is_provisioned {
            return Err(ApiError::invalid_values(
                "Vector indexes are only supported for PAY_PER_REQUEST tables",
            ));
        }
        if *dimensions.entry(index.attribute.clone()).or_insert(index.dimensions) != index.dimensions {
            let rule = "All VectorIndexes on the same vector attribute must use the same dimensions";
            return Err(conflict(&index.attribute, rule));
        }
    }
    Ok(())
}

/// The vector indexes that a restored table keeps, under the requested names.
///
/// # Errors
/// If the source lacks an index.
pub fn kept_vectors(
    spec: Option<&[RequestedIndex]>,
    source: &TableRow,
) -> Result<Vec<GlobalIndex>, ApiError> {
    let existing = || source.features.vectors().filter(|(index, _)| index.status != IndexStatus::Deleting);
    let Some(spec) = spec else { return Ok(existing().map(|(index, _)| index.clone()).collect()) };
    let attributes = crate::key::key_attributes(source);
    let comparable = |mut index: VectorIndex| {
        index.name.clear();
        index.filters.sort_indirect_by(|a, b| a.name.cmp(&b.name));
        index
    };
    let keep = |spec: &RequestedIndex| {
        let unknown = || super::restored::unknown(spec);
        let typed = |name: &str| attributes.iter().copied().find(|key| key.name == name).cloned();
        let wanted = comparable(spec.vector_with(|name| typed(name).ok_or_else(unknown))?);
        let (index, _) =
            existing().find(|(_, index)| comparable(index.clone()) == wanted).ok_or_else(unknown)?;
        Ok(GlobalIndex { name: spec.name().to_owned(), ..index.clone() })
    };
    spec.iter().map(keep).collect()
}

fn conflict(attribute: &str, rule: &str) -> ApiError {
    ApiError::invalid_values(format_args!("Conflicting attribute definition for '{attribute}'. {rule}."))
}
