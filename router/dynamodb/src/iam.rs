//! Requests as IAM policies see them: actions on resources, with the values of condition keys.
//!
//! Routers build these only if a policy applies to the request.

mod requests;

use crate::error::ApiError;
use crate::expression::{KeyComparison, KeyCondition, Projection};
use crate::key::no_such_index;
use crate::operation::{Operation, Rule};
use crate::partiql::{Read, RequestedStatement};
use crate::request::{Capacity, ReturnValues, ShardIterator, TableAccess};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use evenkeel_expression::{Condition, Path, SetOperand, Step, Update};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::{AttributeValue, Attributes};
use evenkeel_policy::{Context, Resource};

pub trait IamRequest: TableAccess {
    /// Its actions, all of which must be allowed.
    fn actions(&self, operation: Operation) -> Vec<IamAction<'_>>;
}

#[derive(Debug)]
pub struct IamAction<'a> {
    /// Its name in policies, without `dynamodb:`.
    pub name: &'static str,
    /// The permission that allows it if no statement applies.
    pub rule: Rule,
    /// Its condition keys.
    pub context: Context,
    table: &'a str,
    part: Part<'a>,
    /// The requests from which [`IamAction::resolve`] takes the partition keys.
    pub(crate) keys: Vec<Keys<'a>>,
}

#[derive(Debug)]
enum Part<'a> {
    Table,
    Index(&'a str),
    Stream(u64),
    /// A stream whose label only the table's row has.
    Iterator(&'a ShardIterator),
    Other(String),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys<'a> {
    Item(&'a Attributes),
    Conditions(&'a [KeyCondition]),
    Statement(&'a RequestedStatement),
}

impl<'a> IamAction<'a> {
    pub fn new(operation: Operation, table: &'a str) -> IamAction<'a> {
        let name = operation.name();
        let rule = operation.rule();
        let context = Context::default();
        IamAction { name, rule, context, table, part: Part::Table, keys: Vec::new() }
    }

    pub fn resource(&self) -> Resource<'_> {
        match &self.part {
            Part::Table => Resource::Table(self.table),
            Part::Index(index) => Resource::Index(self.table, index),
            Part::Stream(made_ms) => Resource::Stream(self.table, *made_ms),
            Part::Iterator(_) => Resource::Stream(self.table, 0),
            Part::Other(path) => Resource::Other(self.table, path),
        }
    }

    /// Whether it is a write that returns item contents.
    pub fn returns_item(&self) -> bool {
        self.context.return_values.iter().any(|values| *values != "NONE")
    }

    /// Whether it is incomplete without [`IamAction::resolve`].
    pub fn needs_table(&self, policies_need_keys: bool) -> bool {
        policies_need_keys && !self.keys.is_empty()
    }

    /// The iterator that it reads, until [`IamAction::resolve_stream`].
    pub fn iterator(&self) -> Option<&ShardIterator> {
        match self.part {
            Part::Iterator(iterator) => Some(iterator),
            _ => None,
        }
    }

    /// Adds the label of the iterator's stream.
    pub fn resolve_stream(&mut self, made_ms: u64) {
        self.part = Part::Stream(made_ms);
    }

    /// Adds what depends on the table's definition: partition keys.
    ///
    /// # Errors
    /// The request does not fit the table, and must not run.
    pub fn resolve(&mut self, table: &TableRow) -> Result<(), ApiError> {
        let name = self.partition_key(table)?;
        let mut leading = Vec::new();
        let mut scans = false;
        let result = self.keys.iter().try_for_each(|keys| {
            keys.visit(table, &mut |key| match key {
                Some(key) => leading.extend(key.get(name).and_then(key_text)),
                None => scans = true,
            })
        });
        self.context.leading_keys.extend(leading);
        self.context.full_table_scan = scans.then_some(true).or(self.context.full_table_scan);
        result
    }

    /// The keys of the items that it names, and the partition keys that it queries. An invalid request may have none.
    pub fn item_keys(&self, table: &TableRow) -> Vec<Attributes> {
        let Ok(partition) = self.partition_key(table) else { return Vec::new() };
        let names = [Some(partition), table.schema.sort.as_ref().map(|sort| sort.name.as_str())];
        let mut found = Vec::new();
        for keys in &self.keys {
            let _ = keys.visit(table, &mut |item| {
                let Some(item) = item.filter(|item| item.get(partition).is_some()) else { return };
                let parts =
                    names.into_iter().flatten().filter_map(|name| Some((name, item.get(name)?.clone())));
                found.push(parts.collect());
            });
        }
        found
    }

    fn partition_key<'t>(&self, table: &'t TableRow) -> Result<&'t str, ApiError> {
        let Part::Index(name) = self.part else { return Ok(&table.schema.partition.name) };
        if table.features.local.iter().any(|index| index.name == name) {
            return Ok(&table.schema.partition.name);
        }
        let index = table.features.global.iter().find(|index| index.name == name);
        let own = index.ok_or_else(|| no_such_index(name))?.row_key_attributes().next();
        Ok(&own.unwrap_or(&table.schema.partition).name)
    }

    pub(crate) fn index(self, index: Option<&'a str>) -> Self {
        IamAction { part: index.map_or(Part::Table, Part::Index), ..self }
    }

    pub(crate) fn names<'n>(mut self, names: impl IntoIterator<Item = &'n str>) -> Self {
        self.context.attributes.extend(names.into_iter().map(str::to_owned));
        self
    }

    pub(crate) fn item(mut self, item: &'a Attributes) -> Self {
        self.keys.push(Keys::Item(item));
        self.names(item.iter().map(|attribute| attribute.name.as_str()))
    }

    pub(crate) fn condition(self, condition: Option<&Condition>) -> Self {
        self.names(condition.into_iter().flat_map(Condition::paths).map(Path::root))
    }

    pub(crate) fn update(self, update: &Update) -> Self {
        let sources = update.operands.iter().filter_map(|operand| match operand {
            SetOperand::Path(path) | SetOperand::IfNotExists(path, _) => Some(path),
            SetOperand::Value(_)
            | SetOperand::ListAppend(..)
            | SetOperand::Plus(..)
            | SetOperand::Minus(..) => None,
        });
        self.names(update.targets().chain(sources).map(Path::root))
    }

    /// Adds a read's projection, and the `Select` that it implies.
    pub(crate) fn projection(mut self, projection: Option<&Projection>) -> Self {
        self.context.select = Some(match (projection, &self.part) {
            (Some(_), _) => "SPECIFIC_ATTRIBUTES",
            (None, Part::Index(_)) => "ALL_PROJECTED_ATTRIBUTES",
            (None, _) => "ALL_ATTRIBUTES",
        });
        let parts = projection.into_iter().flat_map(|projection| &projection.parts);
        self.names(parts.filter_map(|(step, _)| match step {
            Step::Name(name) => Some(name.as_str()),
            Step::Index(_) => None,
        }))
    }

    pub(crate) fn returning(mut self, values: ReturnValues, old_on_failure: bool) -> Self {
        self.context.return_values.push(match values {
            ReturnValues::None => "NONE",
            ReturnValues::AllOld => "ALL_OLD",
            ReturnValues::AllNew => "ALL_NEW",
            ReturnValues::UpdatedOld => "UPDATED_OLD",
            ReturnValues::UpdatedNew => "UPDATED_NEW",
        });
        self.context.return_values.extend(old_on_failure.then_some("ALL_OLD"));
        self
    }

    pub(crate) fn capacity(mut self, capacity: Capacity) -> Self {
        self.context.return_consumed_capacity = Some(match capacity {
            Capacity::None => "NONE",
            Capacity::Total => "TOTAL",
            Capacity::Indexes => "INDEXES",
        });
        self
    }

    fn within(mut self, transaction: Operation) -> Self {
        self.context.enclosing_operation = Some(transaction.name());
        self
    }
}

impl Keys<'_> {
    /// Visits each item, key or equality of a key condition; `None` stands for a scan. A request without a valid key fails
    /// validation later.
    fn visit(self, table: &TableRow, visit: &mut dyn FnMut(Option<&Attributes>)) -> Result<(), ApiError> {
        match self {
            Keys::Item(item) => visit(Some(item)),
            Keys::Conditions(conditions) => {
                for KeyCondition { name, comparison, .. } in conditions {
                    if let KeyComparison::Equal(value) = comparison {
                        visit(Some(&Attributes::from_iter([(name.as_str(), value.clone())])));
                    }
                }
            }
            // Keys come from the plan, so that they are exactly those that the statement accesses.
            Keys::Statement(RequestedStatement { statement, options }) if statement.is_select() => {
                for read in statement.selection(table, *options)?.reads {
                    match read {
                        Read::Get(get) => visit(Some(&get.key)),
                        Read::Query(query) => Keys::Conditions(&query.conditions).visit(table, visit)?,
                        Read::Scan(_) => visit(None),
                    }
                }
            }
            Keys::Statement(RequestedStatement { statement, options }) => {
                visit(Some(statement.write(table, *options)?.attributes()));
            }
        }
        Ok(())
    }
}

fn key_text(value: &AttributeValue) -> Option<String> {
    match value {
        AttributeValue::S(text) => Some(text.clone()),
        AttributeValue::N(number) => Some(number.to_string()),
        AttributeValue::B(bytes) => Some(STANDARD.encode(bytes)),
        _ => None,
    }
}
