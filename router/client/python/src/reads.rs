//! Item reads. Pages end as in DynamoDB: filtered-out items count towards the limit.

use crate::connection::Connection;
use crate::failure::{api_failure, failure, refused};
use crate::keywords::Keywords;
use crate::projection::project;
use crate::values;
use evenkeel_client::{
    Attribute, Client, Consistency, Error, FailoverError, ItemPage, KeyHint, KeySchema, RangeRequest,
    TableRow,
};
use evenkeel_dynamodb::ApiError;
use evenkeel_dynamodb::expression::{
    Placeholders, Projection, parse_condition, parse_key_condition, parse_projection,
};
use evenkeel_dynamodb::key::{KeyRange, Source, query_range, scan_range};
use evenkeel_dynamodb::request::{Capacity, Query, ReadPage, Scan, Segment};
use evenkeel_model::compact::Item;
use evenkeel_model::key::decode_key;
use evenkeel_model::limits::PAGE_BYTES_MAX;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList};
use std::slice::from_ref;
use std::sync::Arc;

pub fn get<'py>(
    py: Python<'py>,
    client: &Connection,
    table: String,
    keywords: &Keywords<'py>,
) -> PyResult<Bound<'py, PyDict>> {
    let (key, is_consistent) = (keywords.required("Key")?, keywords.flag("ConsistentRead", false)?);
    let wanted = keywords.text("ProjectionExpression")?;
    let placeholders = keywords.placeholders(wanted.is_some())?;
    let wanted = projection(wanted.as_deref(), &placeholders)?;
    placeholders.check_used().map_err(api_failure)?;
    let found = client.run(py, |region| {
        let get = region.items(table.as_str()).get(key.clone());
        if is_consistent { get } else { get.eventually() }
    });
    let found = found.map_err(|error| failure(py, error))?;
    let answer = PyDict::new(py);
    if let Some(item) = found {
        let item = values::read(&item)?.into_vec();
        answer.set_item("Item", values::dictionary(py, &projected(item, wanted.as_ref()))?)?;
    }
    Ok(answer)
}

fn projection(text: Option<&str>, placeholders: &Placeholders) -> PyResult<Option<Projection>> {
    text.map(|text| parse_projection(text, placeholders).map_err(api_failure)).transpose()
}

fn projected(item: Vec<Attribute>, wanted: Option<&Projection>) -> Vec<Attribute> {
    match wanted {
        Some(wanted) => project(&item, wanted),
        None => item,
    }
}

/// The texts of the expressions of a query or scan.
struct Texts {
    filter: Option<String>,
    projection: Option<String>,
}

impl Texts {
    fn take(keywords: &Keywords<'_>) -> PyResult<Texts> {
        let projection = keywords.text("ProjectionExpression")?;
        Ok(Texts { filter: keywords.text("FilterExpression")?, projection })
    }

    fn are_given(&self) -> bool {
        self.filter.is_some() || self.projection.is_some()
    }

    fn parse(&self, page: &mut ReadPage, placeholders: &Placeholders) -> PyResult<()> {
        let parse = |text| parse_condition("FilterExpression", text, placeholders).map_err(api_failure);
        page.filter = self.filter.as_deref().map(parse).transpose()?;
        page.projection = projection(self.projection.as_deref(), placeholders)?;
        placeholders.check_used().map_err(api_failure)
    }
}

/// Parses the parameters shared by queries and scans, except expressions.
fn page(keywords: &Keywords<'_>) -> PyResult<ReadPage> {
    let limit = keywords.number("Limit")?;
    if limit == Some(0) {
        return Err(refused("Limit must be at least 1"));
    }
    let count_only = match keywords.text("Select")?.as_deref() {
        None | Some("ALL_ATTRIBUTES" | "SPECIFIC_ATTRIBUTES") => false,
        Some("COUNT") => true,
        Some(other) => return Err(refused(format!("Select cannot be {other} here"))),
    };
    Ok(ReadPage {
        table: Default::default(),
        consistent: keywords.flag("ConsistentRead", false)?,
        capacity: Capacity::None,
        count_only,
        all_attributes: false,
        limit,
        start: keywords.attributes("ExclusiveStartKey")?,
        filter: None,
        projection: None,
        index: None,
    })
}

pub fn query<'py>(
    py: Python<'py>,
    client: &Connection,
    table: &str,
    keywords: &Keywords<'py>,
) -> PyResult<Bound<'py, PyDict>> {
    let (mut page, texts) = (page(keywords)?, Texts::take(keywords)?);
    let reverse = !keywords.flag("ScanIndexForward", true)?;
    let conditions = keywords.text("KeyConditionExpression")?;
    let placeholders = keywords.placeholders(conditions.is_some() || texts.are_given())?;
    let conditions = conditions.ok_or_else(|| refused("KeyConditionExpression is missing"))?;
    let conditions = parse_key_condition(&conditions, &placeholders).map_err(api_failure)?;
    texts.parse(&mut page, &placeholders)?;
    let query = Query { page, conditions, reverse, legacy_filter: false };
    let range = |row: &TableRow| {
        let source = Source::of(row, &query.page)?;
        query.check_filter(&source)?;
        query_range(&source, &query)
    };
    read(py, client, table, &query.page, || KeyHint::among(&query.known_key()), range)
}

pub fn scan<'py>(
    py: Python<'py>,
    client: &Connection,
    table: &str,
    keywords: &Keywords<'py>,
) -> PyResult<Bound<'py, PyDict>> {
    let (mut page, texts) = (page(keywords)?, Texts::take(keywords)?);
    let segment = match (keywords.number("Segment")?, keywords.number("TotalSegments")?) {
        (None, None) => None,
        (Some(number), Some(total)) if number < total => Some(Segment { number, total }),
        _ => {
            return Err(refused("Segment and TotalSegments must be given together, and segments start at 0"));
        }
    };
    let placeholders = keywords.placeholders(texts.are_given())?;
    texts.parse(&mut page, &placeholders)?;
    let scan = Scan { page, segment };
    let range = |row: &TableRow| {
        let source = Source::of(row, &scan.page)?;
        scan.check_filter(&source)?;
        scan_range(&source, &scan)
    };
    let hint = || match &scan.page.start {
        Some(start) => KeyHint::among(start),
        None => KeyHint::at(scan.segment.map_or_else(Vec::new, |segment| segment.bounds().0)),
    };
    read(py, client, table, &scan.page, hint, range)
}

/// Why a page was not read.
enum Fault {
    Request(ApiError),
    Cluster(Error),
}

impl FailoverError for Fault {
    fn is_regional(&self) -> bool {
        matches!(self, Fault::Cluster(error) if error.is_regional())
    }

    fn is_table_missing(&self) -> bool {
        matches!(self, Fault::Cluster(error) if error.is_table_missing())
    }

    fn may_have_applied(&self) -> bool {
        false
    }
}

/// Reads a page of a range derived from the key schema. `hint` gives its start before the schema is known.
fn read<'py>(
    py: Python<'py>,
    client: &Connection,
    table: &str,
    page: &ReadPage,
    hint: impl Fn() -> KeyHint + Sync,
    range: impl Fn(&TableRow) -> Result<KeyRange, ApiError> + Sync,
) -> PyResult<Bound<'py, PyDict>> {
    let found = client.run(py, |region| find(region, table, page, &hint, &range));
    let (row, found) = found.map_err(|fault| match fault {
        Fault::Request(error) => api_failure(error),
        Fault::Cluster(error) => failure(py, error),
    })?;
    let answer = PyDict::new(py);
    if !page.count_only {
        let items = PyList::empty(py);
        for (_, item) in found.received_rows() {
            let view = Item::read(item).map_err(|error| refused(error.to_string()))?;
            let item = projected(view.to_attributes().into_vec(), page.projection.as_ref());
            items.append(values::dictionary(py, &item)?)?;
        }
        answer.set_item("Items", items)?;
    }
    answer.set_item("Count", found.len())?;
    answer.set_item("ScannedCount", found.scanned())?;
    let is_full = page.limit.is_some_and(|limit| found.scanned() >= limit.into());
    if let Some(last) = found.last_key().filter(|_| found.more || is_full) {
        answer.set_item("LastEvaluatedKey", values::dictionary(py, &key(&row.schema, last))?)?;
    }
    Ok(answer)
}

async fn find(
    mut client: Client,
    table: &str,
    page: &ReadPage,
    hint: impl Fn() -> KeyHint,
    range: impl Fn(&TableRow) -> Result<KeyRange, ApiError>,
) -> Result<(Arc<TableRow>, ItemPage), Fault> {
    loop {
        let (opened, row) = client.open_table(table, &hint).await.map_err(Fault::Cluster)?;
        let found = match range(&row) {
            Ok(range) => {
                let request = RangeRequest {
                    lower: range.lower,
                    upper: range.upper,
                    consistency: if page.consistent { Consistency::Strong } else { Consistency::Eventual },
                    reverse: range.reverse,
                    items_max: page.limit.unwrap_or(u32::MAX),
                    bytes_max: PAGE_BYTES_MAX as u32,
                    filter: page.filter.as_ref().map(evenkeel_dynamodb::Condition::encode),
                };
                opened.range_encoded(&row, &request).await.map_err(Fault::Cluster)
            }
            Err(error) => Err(Fault::Request(error)),
        };
        let is_by_table =
            matches!(found, Err(Fault::Request(_) | Fault::Cluster(Error::TableNotFound { .. })));
        // The table may have been recreated since it was cached.
        if !is_by_table || opened.are_current(from_ref(&row)).await {
            return found.map(|found| (row, found));
        }
        client = opened.surely();
    }
}

/// The key attributes in an encoded key.
fn key(schema: &KeySchema, encoded: &[u8]) -> Vec<Attribute> {
    let Some((partition, sort)) = decode_key(encoded) else { return Vec::new() };
    let sort = schema.sort.as_ref().zip(sort);
    let values = [(&schema.partition, partition)].into_iter().chain(sort);
    values.map(|(key, value)| Attribute { name: key.name.clone(), value: value.to_attribute() }).collect()
}
