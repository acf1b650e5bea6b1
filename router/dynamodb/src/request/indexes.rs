//! Index definitions in table requests.

pub(super) mod keys;
mod rates;
mod restored;
#[cfg(test)]
mod tests;
mod updates;
mod vectors;

use super::settings::{OnDemandThroughput, WarmThroughput};
use super::tables::{ThroughputJson, check_units, units};
use crate::abbreviation::listed;
use crate::constraint::Constraints;
use crate::decode::whole;
use crate::error::ApiError;
use evenkeel_model::KeySchema;
use evenkeel_model::catalogue::Throughput;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexKind, LocalIndex};
use evenkeel_model::index::Projection;
use evenkeel_model::limits::{
    GLOBAL_INDEXES_MAX, KEY_ATTRIBUTE_NAME_BYTES_MAX, LOCAL_INDEXES_MAX, PROJECTED_ATTRIBUTES_MAX,
    VECTOR_INDEXES_MAX,
};
use keys::{Definition, Element, GLOBAL_KEY_ELEMENTS_MAX, KEY_ELEMENTS_MAX, global_key, local_key};
use serde::Deserialize;
use std::collections::BTreeSet;
use vectors::AttributeJson;

pub use rates::{IndexRates, IndexSettings};
pub(super) use restored::{check_kept, kept_global, kept_local};
pub(super) use updates::{Changed, IndexUpdateJson, check_updates, read_updates};
pub use updates::{IndexChanges, IndexUpdate, index_in_flight};
pub(super) use vectors::{check_compatible, check_vectors, kept_vectors};

/// Attributes that the projection of one index names, at most.
const NON_KEY_ATTRIBUTES_MAX: usize = 20;
const PROJECTIONS: [&str; 3] = ["ALL", "INCLUDE", "KEYS_ONLY"];

/// An index of any kind, as a request describes it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RequestedIndex {
    index_name: Option<String>,
    key_schema: Option<Vec<Element>>,
    projection: Option<ProjectionJson>,
    provisioned_throughput: Option<ThroughputJson>,
    on_demand_throughput: Option<OnDemandThroughput>,
    warm_throughput: Option<WarmThroughput>,
    vector_attribute: Option<AttributeJson>,
    search_schema: Option<Vec<AttributeJson>>,
    #[serde(default, deserialize_with = "whole")]
    dimensions: Option<i64>,
    distance_function: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProjectionJson {
    projection_type: Option<String>,
    non_key_attributes: Option<Vec<String>>,
}

impl RequestedIndex {
    /// Its name, once that was checked.
    fn name(&self) -> &str {
        self.index_name.as_deref().unwrap_or_default()
    }

    fn elements(&self) -> &[Element] {
        self.key_schema.as_deref().unwrap_or_default()
    }

    /// Records violations in its name; `path` locates the index in the request.
    fn check_name(&self, constraints: &mut Constraints, path: &str) {
        constraints.resource_name(&format!("{path}.indexName"), self.index_name.as_deref());
    }

    /// Records violations in each member. The key schema may have up to `most` elements.
    fn check(&self, constraints: &mut Constraints, path: &str, most: usize) {
        self.check_name(constraints, path);
        keys::check_elements(constraints, &format!("{path}.keySchema"), most, self.key_schema.as_deref());
        check_units(constraints, &format!("{path}."), self.provisioned_throughput.as_ref());
        self.check_projection(constraints, path);
    }

    fn check_projection(&self, constraints: &mut Constraints, path: &str) {
        let path = format!("{path}.projection");
        let Some(projection) = constraints.required(&path, self.projection.as_ref()) else { return };
        let kind = projection.projection_type.as_deref();
        constraints.one_of(&format!("{path}.projectionType"), kind, &PROJECTIONS);
        let Some(names) = &projection.non_key_attributes else { return };
        let member = format!("{path}.nonKeyAttributes");
        let printed = || format!("'[{}]'", listed(names, ", "));
        if names.is_empty() {
            constraints.violation(printed(), &member, "Member must have length greater than or equal to 1");
        }
        if names.len() > NON_KEY_ATTRIBUTES_MAX {
            let text = format!("Member must have length less than or equal to {NON_KEY_ATTRIBUTES_MAX}");
            constraints.violation(printed(), &member, &text);
        }
        if names.iter().any(|name| !(1..=KEY_ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len())) {
            let text = format!(
                "Member must satisfy constraint: [Member must have length less than or equal to {KEY_ATTRIBUTE_NAME_BYTES_MAX}, Member must have length greater than or equal to 1]"
            );
            constraints.violation(printed(), &member, &text);
        }
    }

    fn projection(&self) -> Result<Projection, ApiError> {
        let projection = self.projection.as_ref();
        let kind = projection.and_then(|projection| projection.projection_type.as_deref());
        let names = projection.and_then(|projection| projection.non_key_attributes.as_ref());
        match (kind, names) {
            (None, _) => Err(ApiError::invalid_values("Unknown ProjectionType: null")),
            (Some("INCLUDE"), None) => Err(ApiError::invalid_values(
                "ProjectionType is INCLUDE, but NonKeyAttributes is not specified",
            )),
            (Some("INCLUDE"), Some(names)) => {
                let mut seen = BTreeSet::new();
                if let Some(name) = names.iter().find(|name| !seen.insert(name.as_str())) {
                    return Err(ApiError::invalid_values(format_args!(
                        "Duplicate element in NonKeyAttributes: {name}"
                    )));
                }
                Ok(Projection::Include(seen.into_iter().map(str::to_owned).collect()))
            }
            (Some(kind), Some(_)) => Err(ApiError::invalid_values(format_args!(
                "ProjectionType is {kind}, but NonKeyAttributes is specified"
            ))),
            (Some("ALL"), None) => Ok(Projection::All),
            (Some(_), None) => Ok(Projection::KeysOnly),
        }
    }

    fn local(&self, id: u8, definitions: &[Definition], table: &KeySchema) -> Result<LocalIndex, ApiError> {
        let name = self.name().to_owned();
        let sort = local_key(&name, self.elements(), definitions, table)?;
        Ok(LocalIndex { id, name, sort, projection: self.projection()? })
    }

    /// The global index. The control plane fills in its table and its time.
    fn global(&self, definitions: &[Definition]) -> Result<GlobalIndex, ApiError> {
        let key = global_key(self.elements(), definitions)?;
        Ok(GlobalIndex::new(self.name(), IndexKind::Secondary(key), self.projection()?))
    }

    fn rates(&self) -> IndexRates {
        IndexRates {
            on_demand: self.on_demand_throughput.unwrap_or_default(),
            warm: self.warm_throughput.unwrap_or_default(),
        }
    }

    fn throughput(&self) -> Result<Option<Throughput>, ApiError> {
        self.provisioned_throughput.as_ref().map(units).transpose()
    }
}

/// The lists of indexes in a request for a new table.
pub(super) struct RequestedIndexes<'a> {
    pub local: Option<&'a [RequestedIndex]>,
    pub global: Option<&'a [RequestedIndex]>,
    pub vector: &'a [RequestedIndex],
}

#[derive(Debug, Default)]
pub(crate) struct NewIndexes {
    pub local: Vec<LocalIndex>,
    /// Vector indexes included.
    pub global: Vec<GlobalIndex>,
    /// Provisioned throughput of global indexes, by their names.
    pub throughputs: Vec<(String, Option<Throughput>)>,
    pub settings: IndexSettings,
}

impl RequestedIndexes<'_> {
    pub fn check(&self, constraints: &mut Constraints) {
        for (path, most, list) in [
            ("localSecondaryIndexes", KEY_ELEMENTS_MAX, self.local),
            ("globalSecondaryIndexes", GLOBAL_KEY_ELEMENTS_MAX, self.global),
        ] {
            for (at, index) in list.unwrap_or_default().iter().enumerate() {
                index.check(constraints, &format!("{path}.{}.member", at + 1), most);
            }
        }
        check_vectors(constraints, "vectorIndexes", self.vector);
    }

    /// Rejects a list that is present but empty.
    pub fn check_lists(&self) -> Result<(), ApiError> {
        let lists = [("LocalSecondaryIndexes", self.local), ("GlobalSecondaryIndexes", self.global)];
        match lists.into_iter().find(|(_, list)| list.is_some_and(<[RequestedIndex]>::is_empty)) {
            None => Ok(()),
            Some((name, _)) => Err(ApiError::invalid_values(format_args!("List of {name} is empty"))),
        }
    }

    /// Builds the indexes for a table with this key schema and billing mode.
    pub fn read(
        &self,
        table: &KeySchema,
        definitions: &[Definition],
        is_provisioned: bool,
    ) -> Result<NewIndexes, ApiError> {
        let mut new = NewIndexes::default();
        let local = self.local.unwrap_or_default();
        let global = self.global.unwrap_or_default();
        if !local.is_empty() && table.sort.is_none() {
            return Err(ApiError::invalid_values(
                "Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex",
            ));
        }
        for (id, spec) in (1..=u8::MAX).zip(local) {
            new.local.push(spec.local(id, definitions, table)?);
        }
        if local.len() > LOCAL_INDEXES_MAX {
            return Err(ApiError::invalid_values(format_args!(
                "Number of LocalSecondaryIndexes exceeds per-table limit of {LOCAL_INDEXES_MAX}"
            )));
        }
        for spec in global {
            let index = spec.global(definitions)?;
            let name = spec.name();
            match (is_provisioned, spec.throughput()?) {
                (true, None) => {
                    return Err(ApiError::invalid_values(format_args!(
                        "ProvisionedThroughput is not specified for index: {name}"
                    )));
                }
                (false, Some(_)) => {
                    return Err(ApiError::invalid_values(format_args!(
                        "ProvisionedThroughput should not be specified for index: {name} when BillingMode is PAY_PER_REQUEST"
                    )));
                }
                (true, throughput) => new.throughputs.push((name.to_owned(), throughput)),
                (false, None) => {}
            }
            new.settings.extend(spec.rates().change(name, spec.throughput()?, None)?);
            new.global.push(index);
        }
        if global.len() > GLOBAL_INDEXES_MAX {
            return Err(ApiError::invalid_values(format_args!(
                "GlobalSecondaryIndex count exceeds the per-table limit of {GLOBAL_INDEXES_MAX}"
            )));
        }
        if self.vector.len() > VECTOR_INDEXES_MAX {
            return Err(ApiError::invalid_values(format_args!(
                "VectorIndex count exceeds the per-table limit of {VECTOR_INDEXES_MAX}"
            )));
        }
        for spec in self.vector {
            new.global.push(spec.vector(definitions)?);
        }
        check_compatible(&new.global, is_provisioned)?;
        new.check()?;
        Ok(new)
    }
}

impl NewIndexes {
    /// The names of all attributes in their keys and search schemas.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        let global = self.global.iter().flat_map(GlobalIndex::typed_attributes);
        self.local.iter().map(|index| &index.sort).chain(global).map(|key| key.name.as_str())
    }

    fn check(&self) -> Result<(), ApiError> {
        let mut names = BTreeSet::new();
        let global = self.global.iter().map(|index| &index.name);
        let mut all = self.local.iter().map(|index| &index.name).chain(global);
        if let Some(name) = all.find(|name| !names.insert(name.as_str())) {
            return Err(ApiError::invalid_values(format_args!("Duplicate index name: {name}")));
        }
        check_projected(&self.local, &self.global)
    }
}

/// Checks how many attributes the projections of a table's indexes name together.
fn check_projected(local: &[LocalIndex], global: &[GlobalIndex]) -> Result<(), ApiError> {
    let local = local.iter().map(|index| &index.projection);
    let all = local.chain(global.iter().map(|index| &index.projection));
    let named = |projection: &Projection| match projection {
        Projection::Include(names) => names.len(),
        Projection::All | Projection::KeysOnly => 0,
    };
    // A vector and its filters count as projected; its HASH attribute does not.
    let implied = global.iter().filter_map(GlobalIndex::vector).map(|index| 1 + index.filters.len());
    match all.map(named).chain(implied).sum::<usize>() {
        0..=PROJECTED_ATTRIBUTES_MAX => Ok(()),
        _ => Err(ApiError::invalid_values(format_args!(
            "Number of NonKeyAttributes of all indexes exceeds the per-table limit of {PROJECTED_ATTRIBUTES_MAX}"
        ))),
    }
}
