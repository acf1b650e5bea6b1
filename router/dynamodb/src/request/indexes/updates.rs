//! Changes of a table's global and vector indexes, of which UpdateTable takes one list each.

use super::keys::{Definition, GLOBAL_KEY_ELEMENTS_MAX, check_distinct};
use super::{IndexRates, IndexSettings, RequestedIndex, check_compatible, check_projected};
use crate::constraint::Constraints;
use crate::error::{ApiError, ErrorKind};
use crate::key::key_attributes;
use crate::request::tables::check_units;
use crate::request::update_table::unchanged;
use evenkeel_model::KeyAttribute;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use evenkeel_model::catalogue::{TableRow, Throughput};
use evenkeel_model::limits::{GLOBAL_INDEXES_MAX, VECTOR_INDEXES_MAX};
use serde::Deserialize;
use std::slice;

/// An element of either list.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct IndexUpdateJson {
    create: Option<RequestedIndex>,
    update: Option<RequestedIndex>,
    delete: Option<RequestedIndex>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexUpdate {
    Create(Box<GlobalIndex>, Option<Throughput>, IndexRates),
    Update(String, Option<Throughput>, IndexRates),
    Delete(String),
    DeleteVector(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexChanges {
    pub create: Option<GlobalIndex>,
    pub delete: Option<String>,
    /// Provisioned throughput by the names of indexes, or `None` for on demand.
    pub throughputs: Vec<(String, Option<Throughput>)>,
    pub settings: IndexSettings,
}

/// The error when another index is already being created or deleted.
pub fn index_in_flight() -> ApiError {
    let text =
        "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table";
    ApiError::new(ErrorKind::LimitExceeded, text)
}

pub fn check_updates(constraints: &mut Constraints, list: &[IndexUpdateJson], vectors: &[IndexUpdateJson]) {
    for (IndexUpdateJson { create, delete, .. }, number) in vectors.iter().zip(1..) {
        let path = |member: &str| format!("vectorIndexUpdates.{number}.member.{member}");
        if let Some(create) = &create {
            create.check_vector(constraints, &path("create"));
        }
        if let Some(delete) = &delete {
            delete.check_name(constraints, &path("delete"));
        }
    }
    for (at, IndexUpdateJson { create, update, delete }) in list.iter().enumerate() {
        let path = |member: &str| format!("globalSecondaryIndexUpdates.{}.member.{member}", at + 1);
        if let Some(create) = create {
            create.check(constraints, &path("create"), GLOBAL_KEY_ELEMENTS_MAX);
        }
        if let Some(update) = update {
            update.check_name(constraints, &path("update"));
            let units = update.provisioned_throughput.as_ref();
            check_units(constraints, &format!("{}.", path("update")), units);
        }
        if let Some(delete) = delete {
            delete.check_name(constraints, &path("delete"));
        }
    }
}

/// The updates of both lists. `definitions` are those of attributes in the keys of new indexes.
///
/// # Errors
/// DynamoDB's messages for elements that do not do exactly one thing, for indexes that no table can have, and for more
/// than may be done at once.
pub fn read_updates(
    list: Vec<IndexUpdateJson>,
    vectors: Vec<IndexUpdateJson>,
    definitions: Option<&[Definition]>,
) -> Result<Vec<IndexUpdate>, ApiError> {
    let create = |spec: &RequestedIndex| -> Result<IndexUpdate, ApiError> {
        let undefined = || {
            let name = spec.name();
            ApiError::invalid_values(format_args!("AttributeDefinitions is not specified for index: {name}"))
        };
        check_distinct(definitions.unwrap_or_default())?;
        let index = spec.global(definitions.ok_or_else(undefined)?)?;
        Ok(IndexUpdate::Create(Box::new(index), spec.throughput()?, spec.rates()))
    };
    let update = |json: IndexUpdateJson| -> Result<IndexUpdate, ApiError> {
        match (json.create, json.update, json.delete) {
            (Some(spec), None, None) => create(&spec),
            (None, Some(update), None) => {
                Ok(IndexUpdate::Update(update.name().to_owned(), update.throughput()?, update.rates()))
            }
            (None, None, Some(delete)) => Ok(IndexUpdate::Delete(delete.name().to_owned())),
            (None, None, None) => Err(ApiError::invalid_values(
                "One of GlobalSecondaryIndexUpdate.Update, GlobalSecondaryIndexUpdate.Create, GlobalSecondaryIndexUpdate.Delete must not be null",
            )),
            _ => Err(ApiError::invalid_values(
                "Only one global secondary index action is allowed per GlobalSecondaryIndexUpdate object",
            )),
        }
    };
    let mut updates: Vec<IndexUpdate> = list.into_iter().map(update).collect::<Result<_, ApiError>>()?;
    let twice = |at: usize| updates[..at].iter().any(|before| before.name() == updates[at].name());
    if let Some(at) = (1..updates.len()).find(|at| twice(*at)) {
        return Err(ApiError::invalid_values(format_args!(
            "Only one global secondary index update per index is allowed simultaneously. Index: {}",
            updates[at].name()
        )));
    }
    for json in vectors {
        updates.push(json.of_vector(definitions.unwrap_or_default())?);
    }
    let is_online = |update: &&IndexUpdate| !matches!(update, IndexUpdate::Update(..));
    match updates.iter().filter(is_online).count() {
        0 | 1 => Ok(updates),
        _ => Err(index_in_flight()),
    }
}

impl IndexUpdateJson {
    fn of_vector(self, definitions: &[Definition]) -> Result<IndexUpdate, ApiError> {
        match (self.create, self.delete) {
            (Some(spec), None) => {
                check_distinct(definitions)?;
                Ok(IndexUpdate::Create(Box::new(spec.vector(definitions)?), None, IndexRates::default()))
            }
            (None, Some(spec)) => Ok(IndexUpdate::DeleteVector(spec.name().to_owned())),
            _ => Err(ApiError::invalid_values(
                "Exactly one of VectorIndexUpdate.Create, VectorIndexUpdate.Delete must not be null",
            )),
        }
    }
}

pub struct Changed<'a> {
    /// Its row before the request.
    pub row: &'a TableRow,
    /// The hidden tables of its global indexes before the request, in their order.
    pub hidden: &'a [Option<TableRow>],
    pub will_be_provisioned: bool,
}

impl IndexUpdate {
    fn name(&self) -> &str {
        match self {
            IndexUpdate::Create(index, ..) => &index.name,
            IndexUpdate::Update(name, ..) | IndexUpdate::Delete(name) | IndexUpdate::DeleteVector(name) => {
                name
            }
        }
    }
}

impl Changed<'_> {
    /// What the updates change.
    ///
    /// # Errors
    /// DynamoDB's messages for updates that do not match the table.
    pub fn changes(&self, updates: &[IndexUpdate]) -> Result<IndexChanges, ApiError> {
        check_compatible(&self.row.features.global, self.will_be_provisioned)?;
        let mut changes = IndexChanges::default();
        for update in updates {
            match update {
                IndexUpdate::Create(index, throughput, rates) => {
                    self.check_new(index)?;
                    changes.create = Some(GlobalIndex::clone(index));
                    let throughput = self.throughput(&index.name, *throughput)?;
                    changes.settings.extend(rates.change(&index.name, throughput, None)?);
                    if !index.is_vector() {
                        changes.throughputs.push((index.name.clone(), throughput));
                    }
                }
                IndexUpdate::Update(name, requested, rates) => {
                    let hidden = self.hidden.get(self.find(name, "update", false)?).and_then(Option::as_ref);
                    let current = hidden.and_then(|row| row.throughput).filter(|_| self.will_be_provisioned);
                    let has_rates = *rates != IndexRates::default();
                    let throughput = self.throughput(name, requested.or(current.filter(|_| has_rates)))?;
                    if let Some(wanted) = throughput.filter(|_| throughput == current && !has_rates) {
                        return Err(unchanged(&format!("index {name}"), "index", wanted));
                    }
                    changes.settings.extend(rates.change(name, throughput, hidden)?);
                    changes.throughputs.push((name.clone(), throughput));
                }
                IndexUpdate::Delete(name) | IndexUpdate::DeleteVector(name) => {
                    let is_vector = matches!(update, IndexUpdate::DeleteVector(_));
                    self.check_deletion(self.find(name, "delete", is_vector)?)?;
                    changes.delete = Some(name.clone());
                }
            }
        }
        self.follow(&mut changes)?;
        Ok(changes)
    }

    /// The position of a global secondary or vector index.
    fn find(&self, name: &str, what: &str, is_vector: bool) -> Result<usize, ApiError> {
        let kind = if is_vector { "VectorIndex" } else { "GlobalSecondaryIndex" };
        let position = self
            .row
            .features
            .global
            .iter()
            .position(|index| index.name == name && index.is_vector() == is_vector);
        position.ok_or_else(|| {
            if self.row.features.has_index(name) {
                return ApiError::validation(format!("Cannot {what} an index that is not a {kind}: {name}"));
            }
            let text = format!("Requested resource not found: Index {name} for table {}", self.row.name);
            ApiError::new(ErrorKind::ResourceNotFound, text)
        })
    }

    /// Checks that no index is being created or deleted.
    fn check_idle(&self) -> Result<(), ApiError> {
        let is_busy = |index: &GlobalIndex| index.status != IndexStatus::Active;
        if self.row.features.global.iter().any(is_busy) { Err(index_in_flight()) } else { Ok(()) }
    }

    /// Checks that the index at this position can be deleted. The control plane decides whether the backfill of another
    /// index prevents that, because it does not on a full disk.
    fn check_deletion(&self, position: usize) -> Result<(), ApiError> {
        let is_busy = |(at, index): (usize, &GlobalIndex)| {
            index.status == IndexStatus::Deleting || (index.status == IndexStatus::Creating && at != position)
        };
        if self.row.features.global.iter().enumerate().any(is_busy) { Err(index_in_flight()) } else { Ok(()) }
    }

    /// Checks that the table can have one more index, and that it can be this one.
    fn check_new(&self, index: &GlobalIndex) -> Result<(), ApiError> {
        let features = &self.row.features;
        if features.has_index(&index.name) {
            return Err(ApiError::validation("Attempting to create an index which already exists"));
        }
        self.check_idle()?;
        let (kind, most) =
            if index.is_vector() { ("vector", VECTOR_INDEXES_MAX) } else { ("global", GLOBAL_INDEXES_MAX) };
        if features.global.iter().filter(|other| other.is_vector() == index.is_vector()).count() >= most {
            let text = format!(
                "Subscriber limit exceeded: Number of {kind} secondary indexes exceeds per-table limit of {most}"
            );
            return Err(ApiError::new(ErrorKind::LimitExceeded, text));
        }
        let known = key_attributes(self.row);
        let is_redefined =
            |new: &KeyAttribute| known.iter().any(|key| key.name == new.name && key.key_type != new.key_type);
        let all = [&features.global[..], slice::from_ref(index)].concat();
        let is_scalar =
            |name: &str| known.iter().copied().chain(index.typed_attributes()).any(|key| key.name == name);
        if index.typed_attributes().any(is_redefined)
            || all.iter().filter_map(GlobalIndex::vector).any(|vector| is_scalar(&vector.attribute))
        {
            return Err(ApiError::invalid_values(
                "Attributes cannot be redefined. Please check that your attribute has the same type as previously defined.",
            ));
        }
        check_compatible(&all, self.will_be_provisioned)?;
        check_projected(&features.local, &all)
    }

    /// An index's throughput, if it matches the table's new billing mode.
    fn throughput(&self, name: &str, spec: Option<Throughput>) -> Result<Option<Throughput>, ApiError> {
        match (self.will_be_provisioned, spec) {
            (true, None) => Err(ApiError::invalid_values(format_args!(
                "ProvisionedThroughput must be specified for index: {name}"
            ))),
            (false, Some(_)) => Err(ApiError::invalid_values(format_args!(
                "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified for index: {name} when BillingMode is PAY_PER_REQUEST"
            ))),
            (_, throughput) => Ok(throughput),
        }
    }

    /// Applies a change of billing mode to all indexes.
    fn follow(&self, changes: &mut IndexChanges) -> Result<(), ApiError> {
        if self.will_be_provisioned == self.row.throughput.is_some() {
            return Ok(());
        }
        for (index, _) in self.row.features.secondary() {
            let is_named = changes.throughputs.iter().any(|(name, _)| *name == index.name);
            if !is_named && changes.delete.as_ref() != Some(&index.name) {
                changes.throughputs.push((index.name.clone(), self.throughput(&index.name, None)?));
            }
        }
        Ok(())
    }
}
