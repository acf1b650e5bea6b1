//! Plans statements into requests, given the table's key schema.

use super::condition::Where;
use super::key_ranges::{ItemRange, check_type, disjoint, item_ranges, order};
use super::next_token::Position;
use super::statement::{Statement, Verb, equality, leaf};
use crate::error::ApiError;
use crate::expression::{KeyComparison, KeyCondition, Projection};
use crate::key::check_not_vector;
use crate::operation::Operation;
use crate::reply::ItemFormat;
use crate::request::{
    Capacity, ConditionCheck, DeleteItem, GetItem, PutItem, Query, ReadPage, ReturnValues, Scan,
    TransactWrite, UpdateItem, WriteRequest,
};
use evenkeel_expression::{Condition, ConditionView, Path, Test};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact::Item;
use evenkeel_model::{Attributes, ItemError, KeyAttribute, KeySchema};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatementOptions {
    pub consistent: bool,
    pub return_old_on_failure: bool,
    pub capacity: Capacity,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    /// The reads, in order. They may return non-matching items. [`Selection::read`] completes one.
    pub reads: Vec<Read>,
    /// The filter of all queries. It can have megabytes, so they do not each hold a copy.
    query_filter: Option<Condition>,
    /// See [`Position::by_range`].
    pub by_range: bool,
    /// The attributes that the columns and the filter need; `None` for all.
    pub needed: Option<Projection>,
    /// The encoded filter for the items read.
    condition: Option<Vec<u8>>,
    /// The references to non-key attributes in that filter.
    path_count: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Read {
    Get(GetItem),
    Query(Query),
    Scan(Scan),
}

impl Selection {
    /// One of the reads, with its filter.
    pub fn read(&self, number: usize) -> Read {
        let mut read = self.reads[number].clone();
        if let Read::Query(query) = &mut read {
            query.page.filter.clone_from(&self.query_filter);
        }
        read
    }

    /// How often an item may be traversed: once for each reference in the filter, and once for the response.
    pub fn passes(&self) -> usize {
        self.path_count + 1
    }

    /// Leaves out the items for which the condition does not hold.
    ///
    /// # Errors
    /// A stored item that is malformed.
    pub fn keep<I: AsRef<[u8]>>(&self, mut items: Vec<I>) -> Result<Vec<I>, ItemError> {
        let Some(program) = &self.condition else { return Ok(items) };
        let mut condition = ConditionView::check(program).expect("checked when it was made").evaluator();
        let mut fault = None;
        items.retain(|item| match Item::read(item.as_ref()) {
            Ok(item) => condition.matches(Some(&item)),
            Err(error) => {
                fault = Some(error);
                false
            }
        });
        fault.map_or(Ok(items), Err)
    }

    /// The last key before a page; `None` if the page follows an exhausted query or scan.
    pub fn last_key<'a>(&'a self, page: &'a Position) -> Option<&'a Attributes> {
        page.start.as_ref().or_else(|| match self.reads.get(page.read.checked_sub(1)?)? {
            Read::Get(get) => Some(&get.key),
            Read::Query(_) | Read::Scan(_) => None,
        })
    }
}

impl Statement {
    /// The projection of the returned items.
    pub fn shown(&self) -> ItemFormat {
        match &self.verb {
            Verb::Select { columns: Some(columns), .. } => {
                ItemFormat::Leaves(columns.iter().map(|path| (leaf(path), path.clone())).collect())
            }
            Verb::Update { update, returns: ReturnValues::UpdatedOld | ReturnValues::UpdatedNew } => {
                ItemFormat::Parts(Projection::new(update.targets()))
            }
            _ => ItemFormat::Whole,
        }
    }

    /// Plans a SELECT.
    ///
    /// # Errors
    /// DynamoDB's messages if it does not match the table's or index's key schema.
    pub fn selection(&self, table: &TableRow, options: StatementOptions) -> Result<Selection, ApiError> {
        self.selection_from(table, options, &Position::default())
    }

    /// Plans a SELECT in the same way as its previous page.
    ///
    /// # Errors
    /// Those of [`Statement::selection`].
    pub fn selection_from(
        &self,
        table: &TableRow,
        options: StatementOptions,
        from: &Position,
    ) -> Result<Selection, ApiError> {
        let keys = self.keys(table, options.consistent)?;
        let item_ranges = self.condition.as_ref().map_or(Ok(None), |condition| item_ranges(condition, &keys));
        let item_ranges = item_ranges.map_err(ApiError::validation)?;
        let from_end = self.directions(&keys, item_ranges.as_deref())?;
        let condition = self.condition.as_ref().map(Where::to_condition);
        let page = |filter| self.page(options, filter);
        let Some(ranges) = item_ranges else {
            let scan = Scan { page: page(condition), segment: None };
            return Ok(Selection {
                reads: vec![Read::Scan(scan)],
                query_filter: None,
                by_range: false,
                needed: None,
                condition: None,
                path_count: 0,
            });
        };
        // Keys are short.
        let path_count =
            condition.iter().flat_map(Condition::paths).filter(|path| !is_key(&keys, path.root())).count();
        let needed = self.needed(condition.as_ref());
        let condition = condition.map(|condition| condition.encode());
        if let Some(program) = &condition {
            ConditionView::check(program).map_err(|error| ApiError::validation(error.to_string()))?;
        }
        let mut item_ranges = disjoint(&ranges, from.by_range || *from == Position::default());
        let by_range = item_ranges != disjoint(&ranges, false);
        item_ranges.sort_by(|one, other| order(one, other, from_end));
        let page = page(None);
        let reads = item_ranges.into_iter().map(|range| read(range, &keys, &page, from_end[1])).collect();
        Ok(Selection { reads, query_filter: self.filter(&keys), by_range, needed, condition, path_count })
    }

    /// Plans a SELECT in a batch or transaction, where it must read a single item.
    ///
    /// # Errors
    /// DynamoDB's messages for any other read.
    pub fn get(
        &self,
        table: &TableRow,
        options: StatementOptions,
        within: Operation,
    ) -> Result<GetItem, ApiError> {
        let name = within.name();
        let other =
            format!("Select statements within {name} must specify the primary key in the where clause.");
        if self.index.is_some() {
            if within == Operation::ExecuteTransaction {
                return Err(ApiError::validation("Reads on indices are not supported within transactions."));
            }
            self.keys(table, false)?;
            return Err(ApiError::validation(other));
        }
        match self.keyed(&table.schema)? {
            Some((key, rest)) if rest.is_empty() => {
                let ReadPage { table, consistent, capacity, projection, .. } = self.page(options, None);
                Ok(GetItem { table, key, consistent, capacity, projection })
            }
            _ => Err(ApiError::validation(other)),
        }
    }

    /// Plans a write or condition check.
    ///
    /// # Errors
    /// DynamoDB's messages if it does not match the key schema.
    pub fn write(&self, table: &TableRow, options: StatementOptions) -> Result<TransactWrite, ApiError> {
        let partition = &table.schema.partition.name;
        if let Verb::Insert(item) = &self.verb {
            check_inserted(&table.schema, item)?;
            let write = self.request(options, Some(Condition::absent(partition)), ReturnValues::None);
            return Ok(TransactWrite::Put(PutItem { write, item: item.clone().into() }));
        }
        let text = "Where clause does not contain a mandatory equality on all key attributes";
        let (key, rest) = self.keyed(&table.schema)?.ok_or_else(|| ApiError::validation(text))?;
        let path = Path::attribute(partition);
        let is_plain = rest.is_empty();
        let there = |rest: Vec<Where>| {
            let exists = Where::Test(Test::Exists(path.clone()));
            Where::And(std::iter::once(exists).chain(rest).collect()).to_condition()
        };
        Ok(match &self.verb {
            Verb::Update { update, returns } => {
                let write = self.request(options, Some(there(rest)), *returns);
                TransactWrite::Update(UpdateItem { write, key, update: update.clone() })
            }
            Verb::Delete { returns } => {
                // The condition applies only to an existing item; otherwise this is a no-op.
                let absent = Where::Test(Test::NotExists(path.clone()));
                let condition = (!is_plain).then(|| Where::Or(vec![absent, Where::And(rest)]).to_condition());
                TransactWrite::Delete(DeleteItem { write: self.request(options, condition, *returns), key })
            }
            _ if is_plain => {
                let text = "EXISTS() must contain a single item read with additional condition";
                return Err(ApiError::validation(text));
            }
            _ => TransactWrite::Check(ConditionCheck {
                table: self.table.clone(),
                key,
                condition: there(rest),
                return_old_on_failure: options.return_old_on_failure,
            }),
        })
    }

    /// The key schema of the table or index being read.
    fn keys(&self, table: &TableRow, consistent: bool) -> Result<KeySchema, ApiError> {
        let Some(name) = &self.index else { return Ok(table.schema.clone()) };
        if let Some(index) = table.features.local.iter().find(|index| index.name == *name) {
            return Ok(KeySchema {
                partition: table.schema.partition.clone(),
                sort: Some(index.sort.clone()),
            });
        }
        check_not_vector(table, Some(name), Operation::Scan)?;
        let index = table.features.secondary().find(|(index, _)| index.name == *name);
        let refused = match index.map(|(_, key)| (key.partition.as_slice(), key.sort.as_slice())) {
            Some(([partition], sort @ ([] | [_]))) if !consistent => {
                return Ok(KeySchema { partition: partition.clone(), sort: sort.first().cloned() });
            }
            Some(([_], [] | [_])) => "Strongly consistent read is not supported on Global Secondary Indexes",
            Some(_) => {
                "PartiQL statements cannot be executed on tables with multi-attribute HASH keys or multi-attribute RANGE keys."
            }
            None => "The table does not have the specified index",
        };
        Err(ApiError::validation(refused))
    }

    /// Whether ORDER BY is descending for the partition key and for the sort key.
    fn directions(&self, keys: &KeySchema, item_ranges: Option<&[ItemRange]>) -> Result<[bool; 2], ApiError> {
        let Verb::Select { order, .. } = &self.verb else { return Ok([false; 2]) };
        let refused = |text: &str| Err(ApiError::validation(text));
        if order.is_empty() {
            return Ok([false; 2]);
        }
        if self.condition.is_none() {
            return refused("Must have WHERE clause in the statement when using ORDER BY clause.");
        }
        if let Some((name, _)) = order.iter().find(|(name, _)| !is_key(keys, name)) {
            return refused(&format!("Attribute {name} in ORDER BY clause must be part of the primary key"));
        }
        let Some(item_ranges) = item_ranges else {
            return refused(
                "Must have at least one non-optional hash key condition in WHERE clause when using ORDER BY clause.",
            );
        };
        let asked =
            |key: &KeyAttribute| order.iter().find(|(name, _)| *name == key.name).map(|(_, end)| *end);
        let partition = asked(&keys.partition);
        if partition.is_none() && item_ranges.windows(2).any(|pair| pair[0].partition != pair[1].partition) {
            return refused(
                "Must have hash key in ORDER BY clause when more than one hash key condition specified in WHERE clause.",
            );
        }
        Ok([partition, keys.sort.as_ref().and_then(asked)].map(|from_end| from_end.unwrap_or(false)))
    }

    /// The attributes of a SELECT's columns and condition; `None` if it selects all.
    fn needed(&self, condition: Option<&Condition>) -> Option<Projection> {
        let Verb::Select { columns: Some(columns), .. } = &self.verb else { return None };
        let paths = columns.iter().chain(condition.into_iter().flat_map(Condition::paths));
        let attributes: Vec<Path> = paths.map(|path| Path::attribute(path.root())).collect();
        Some(Projection::new(&attributes))
    }

    /// The part of the condition pushed down to nodes. Query filters cannot use key attributes.
    fn filter(&self, keys: &KeySchema) -> Option<Condition> {
        let names_key = |term: &Where| term.to_condition().paths().any(|path| is_key(keys, path.root()));
        let terms = self.condition.iter().flat_map(Where::terms);
        let terms: Vec<Where> = terms.filter(|term| !names_key(term)).cloned().collect();
        (!terms.is_empty()).then(|| Where::And(terms).to_condition())
    }

    fn page(&self, options: StatementOptions, filter: Option<Condition>) -> ReadPage {
        let projection = match &self.verb {
            Verb::Select { columns: Some(columns), .. } => Some(Projection::new(columns)),
            _ => None,
        };
        ReadPage {
            table: self.table.clone(),
            consistent: options.consistent,
            capacity: options.capacity,
            count_only: false,
            limit: None,
            start: None,
            filter,
            projection,
            index: self.index.clone(),
            all_attributes: false,
        }
    }

    /// Splits the condition into the key and the remaining terms; `None` if the key is incomplete.
    fn keyed(&self, schema: &KeySchema) -> Result<Option<(Attributes, Vec<Where>)>, ApiError> {
        let mut key = Vec::new();
        let mut rest = Vec::new();
        for term in self.condition.iter().flat_map(Where::terms) {
            match equality(term) {
                Some(found) if is_key(schema, &found.0) && !key.iter().any(|(name, _)| *name == found.0) => {
                    key.push(found);
                }
                _ => rest.push(term.clone()),
            }
        }
        let key = Attributes::from_iter(key);
        for attribute in attributes(schema) {
            let Some(value) = key.get(&attribute.name) else { return Ok(None) };
            check_type(attribute, [value; 2]).map_err(ApiError::validation)?;
        }
        Ok(Some((key, rest)))
    }

    fn request(
        &self,
        options: StatementOptions,
        condition: Option<Condition>,
        return_values: ReturnValues,
    ) -> WriteRequest {
        WriteRequest {
            table: self.table.clone(),
            condition,
            return_values,
            return_old_on_failure: options.return_old_on_failure,
            capacity: options.capacity,
            metrics: false,
        }
    }
}

fn attributes(schema: &KeySchema) -> impl Iterator<Item = &KeyAttribute> {
    std::iter::once(&schema.partition).chain(&schema.sort)
}

fn is_key(schema: &KeySchema, name: &str) -> bool {
    attributes(schema).any(|attribute| attribute.name == name)
}

fn check_inserted(schema: &KeySchema, item: &Attributes) -> Result<(), ApiError> {
    for attribute in attributes(schema) {
        let absent = || format!("Key attribute should be present in the item: Key {}", attribute.name);
        let value = item.get(&attribute.name).ok_or_else(absent);
        value.and_then(|value| check_type(attribute, [value; 2])).map_err(ApiError::validation)?;
    }
    Ok(())
}

/// Plans the read of one range. `page` holds the options shared by all of the statement's reads.
fn read(range: ItemRange, keys: &KeySchema, page: &ReadPage, reverse: bool) -> Read {
    let partition = range.partition.map(|value| (&keys.partition, KeyComparison::Equal(value)));
    let conditions = partition.into_iter().chain(keys.sort.as_ref().zip(range.sort));
    let conditions: Vec<KeyCondition> = conditions
        .map(|(attribute, comparison)| KeyCondition { name: attribute.name.clone(), comparison })
        .collect();
    let value = |condition: &KeyCondition| match &condition.comparison {
        KeyComparison::Equal(value) => Some((condition.name.clone(), value.clone())),
        _ => None,
    };
    let key: Attributes = conditions.iter().filter_map(value).collect();
    if page.index.is_some() || key.as_slice().len() < attributes(keys).count() {
        return Read::Query(Query { page: page.clone(), conditions, reverse, legacy_filter: false });
    }
    let ReadPage { table, consistent, capacity, .. } = page;
    let table = table.clone();
    let consistent = *consistent;
    let capacity = *capacity;
    Read::Get(GetItem { table, key, consistent, capacity, projection: None })
}
