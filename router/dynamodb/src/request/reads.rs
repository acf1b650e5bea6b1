//! Requests that read: one item by its key, and pages of many.

use super::{Capacity, Outcome};
use crate::attribute::{JsonAttributes, JsonValue};
use crate::constraint::Constraints;
use crate::decode::{decode_items, flag, whole};
use crate::error::ApiError;
use crate::expression::{
    KeyComparison, KeyCondition, Placeholders, Projection, parse_condition, parse_key_condition,
    parse_projection,
};
use crate::key::Source;
use crate::legacy::{self, ConditionsJson, check_mixed};
use crate::table_name::TableName;
use evenkeel_expression::Condition;
use evenkeel_model::Attributes;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::key::even_bound;
use evenkeel_model::limits::SCAN_SEGMENTS_MAX;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The members of a request to read, or of one read of a transaction.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ReadJson {
    table_name: Option<String>,
    key: Option<JsonAttributes>,
    #[serde(default, deserialize_with = "flag")]
    consistent_read: Option<bool>,
    return_consumed_capacity: Option<String>,
    projection_expression: Option<String>,
    expression_attribute_names: Option<BTreeMap<String, String>>,
    expression_attribute_values: Option<BTreeMap<String, JsonValue>>,
    attributes_to_get: Option<Vec<String>>,
    key_condition_expression: Option<String>,
    filter_expression: Option<String>,
    index_name: Option<String>,
    key_conditions: Option<ConditionsJson>,
    query_filter: Option<ConditionsJson>,
    scan_filter: Option<ConditionsJson>,
    conditional_operator: Option<String>,
    #[serde(default, deserialize_with = "whole")]
    segment: Option<i64>,
    #[serde(default, deserialize_with = "whole")]
    total_segments: Option<i64>,
    select: Option<String>,
    #[serde(default, deserialize_with = "whole")]
    limit: Option<i64>,
    #[serde(default, deserialize_with = "flag")]
    scan_index_forward: Option<bool>,
    exclusive_start_key: Option<JsonAttributes>,
}

impl ReadJson {
    /// In a transaction, DynamoDB ignores the names of a read without an expression, unless their map is empty.
    pub(super) fn in_transaction(mut self) -> ReadJson {
        self.expression_attribute_names
            .take_if(|names| self.projection_expression.is_none() && !names.is_empty());
        self
    }

    /// Drops everything that is not a parameter of GetItem, because the service ignores it.
    fn retain_get_fields(&mut self) {
        (self.filter_expression, self.key_condition_expression) = (None, None);
        (self.query_filter, self.scan_filter, self.key_conditions) = (None, None, None);
        (self.expression_attribute_values, self.conditional_operator, self.index_name) = (None, None, None);
    }

    /// Rejects a mix of legacy parameters and expressions. `KeyConditions` may be combined with any expression except a
    /// key condition.
    fn check_parameters(&self) -> Result<(), ApiError> {
        check_mixed(
            &[
                ("AttributesToGet", self.attributes_to_get.is_some()),
                ("QueryFilter", self.query_filter.is_some()),
                ("ScanFilter", self.scan_filter.is_some()),
                ("ConditionalOperator", self.conditional_operator.is_some()),
                ("KeyConditions", self.key_conditions.is_some() && self.key_condition_expression.is_some()),
            ],
            &[
                ("ProjectionExpression", self.projection_expression.is_some()),
                ("FilterExpression", self.filter_expression.is_some()),
                ("KeyConditionExpression", self.key_condition_expression.is_some()),
            ],
        )
    }

    /// The placeholders of the expressions. `absent` is the text for values without any expression that could
    /// use them.
    fn placeholders(&mut self, absent: &str) -> Result<Placeholders, ApiError> {
        let expressions = self.projection_expression.is_some()
            || self.filter_expression.is_some()
            || self.key_condition_expression.is_some();
        let values = self.expression_attribute_values.take();
        let values =
            values.map(|values| values.into_iter().map(|(key, value)| (key, value.0)).collect_by_insert());
        Placeholders::new(self.expression_attribute_names.take(), values, expressions, absent)
    }

    fn projection(&self, placeholders: &Placeholders) -> Result<Option<Projection>, ApiError> {
        match &self.projection_expression {
            Some(source) => parse_projection(source, placeholders).map(Some),
            None => legacy::projection(self.attributes_to_get.as_deref()),
        }
    }

    fn page(&self, constraints: &mut Constraints) -> ReadPage {
        let table = constraints.table_name("tableName", self.table_name.clone());
        if self.limit.is_some_and(|limit| limit < 1) {
            constraints.too_small("Limit", 1);
        }
        let select = self.select.as_deref();
        let words = ["SPECIFIC_ATTRIBUTES", "COUNT", "ALL_ATTRIBUTES", "ALL_PROJECTED_ATTRIBUTES"];
        constraints.one_of("select", select, &words);
        ReadPage {
            table,
            consistent: self.consistent_read.unwrap_or(false),
            capacity: Capacity::parse(constraints, self.return_consumed_capacity.as_deref()),
            count_only: select == Some("COUNT"),
            all_attributes: select == Some("ALL_ATTRIBUTES"),
            limit: self.limit.and_then(|limit| u32::try_from(limit).ok()),
            start: self.exclusive_start_key.clone().map(|key| key.0),
            filter: None,
            projection: None,
            index: self.index_name.clone(),
        }
    }

    fn check_select(&self) -> Result<(), ApiError> {
        let projected = match (&self.attributes_to_get, &self.projection_expression) {
            (Some(_), _) => Some("AttributesToGet"),
            (None, Some(_)) => Some("ProjectionExpression"),
            (None, None) => None,
        };
        let text = match (self.select.as_deref(), projected) {
            (Some("SPECIFIC_ATTRIBUTES"), None) => {
                "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES".to_owned()
            }
            (Some("COUNT"), Some(projected)) => {
                format!("Cannot specify the {projected} when choosing to get only the Count")
            }
            (Some(select), Some(projected)) if select != "SPECIFIC_ATTRIBUTES" => {
                format!("Cannot specify the {projected} when choosing to get {select}")
            }
            (Some("ALL_PROJECTED_ATTRIBUTES"), None) if self.index_name.is_none() => {
                "ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName".to_owned()
            }
            _ => return Ok(()),
        };
        Err(ApiError::validation(text).enveloped())
    }

    fn expressions(
        &mut self,
        page: &mut ReadPage,
        legacy_filter: Option<ConditionsJson>,
        placeholders: &Placeholders,
    ) -> Result<(), ApiError> {
        page.filter = match &self.filter_expression {
            Some(source) => Some(parse_condition("FilterExpression", source, placeholders)?),
            None => legacy::filter(legacy_filter, self.conditional_operator.as_deref())?,
        };
        page.projection = self.projection(placeholders)?;
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct GetItem {
    pub table: TableName,
    pub key: Attributes,
    pub consistent: bool,
    pub capacity: Capacity,
    /// The projection; `None` for the whole item.
    pub projection: Option<Projection>,
}

impl GetItem {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`parse_projection`].
    pub fn parse(body: &[u8]) -> Outcome<GetItem> {
        decode_items(body).and_then(GetItem::of)
    }

    pub(super) fn of(mut json: ReadJson) -> Outcome<GetItem> {
        let mut constraints = Constraints::default();
        let key = constraints.required("key", json.key.take()).unwrap_or_default().0;
        let table = constraints.table_name("tableName", json.table_name.take());
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        constraints.check()?;
        json.retain_get_fields();
        json.check_parameters()?;
        let placeholders = json.placeholders("")?;
        let projection = json.projection(&placeholders)?;
        placeholders.check_used()?;
        let consistent = json.consistent_read.unwrap_or(false);
        Ok(GetItem { table, key, consistent, capacity, projection })
    }
}

/// What Query and Scan have in common: one page of many items.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadPage {
    pub table: TableName,
    pub consistent: bool,
    pub capacity: Capacity,
    pub count_only: bool,
    /// Whether all attributes are explicitly requested, even if an index does not project them.
    pub all_attributes: bool,
    /// Maximum items evaluated, before filtering.
    pub limit: Option<u32>,
    /// The exclusive start key.
    pub start: Option<Attributes>,
    pub filter: Option<Condition>,
    /// The projection; `None` for whole items.
    pub projection: Option<Projection>,
    pub index: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    pub page: ReadPage,
    pub conditions: Vec<KeyCondition>,
    pub reverse: bool,
    /// Whether the filter is a QueryFilter.
    pub legacy_filter: bool,
}

impl Query {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`parse_key_condition`].
    pub fn parse(body: &[u8]) -> Outcome<Query> {
        let mut json: ReadJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        let mut page = json.page(&mut constraints);
        legacy::require_operators(&mut constraints, "queryFilter", json.query_filter.as_ref());
        constraints.check()?;
        json.scan_filter = None;
        json.check_parameters()?;
        json.check_select()?;
        let placeholders =
            json.placeholders(": FilterExpression is null and KeyConditionExpression is null")?;
        let conditions = match (&json.key_condition_expression, json.key_conditions.take()) {
            (Some(source), _) => parse_key_condition(source, &placeholders)?,
            (None, Some(conditions)) if !conditions.is_empty() => legacy::key_conditions(conditions)?,
            (None, _) => {
                let text = "Either the KeyConditions or KeyConditionExpression parameter must be specified in the request.";
                return Err(ApiError::validation(text));
            }
        };
        let filter = json.query_filter.take();
        let legacy_filter = filter.is_some();
        json.expressions(&mut page, filter, &placeholders)?;
        placeholders.check_used()?;
        Ok(Query { page, conditions, reverse: json.scan_index_forward == Some(false), legacy_filter })
    }

    /// The attributes of the page's start key that are known without the schema.
    pub fn known_key(&self) -> Attributes {
        let value = |condition: &KeyCondition| match &condition.comparison {
            KeyComparison::Equal(value) => Some((condition.name.clone(), value.clone())),
            _ => None,
        };
        match &self.page.start {
            Some(start) => start.clone(),
            None => self.conditions.iter().filter_map(value).collect(),
        }
    }

    /// Checks that the filter uses only allowed attributes.
    ///
    /// # Errors
    /// DynamoDB's messages for attributes of the key, and for those that an index does not hold.
    pub fn check_filter(&self, source: &Source<'_>) -> Result<(), ApiError> {
        let what = if self.legacy_filter { "QueryFilter" } else { "Filter Expression" };
        match &self.page.filter {
            Some(filter) => source.check_query_filter(filter, what),
            None => Ok(()),
        }
    }
}

/// One of the parts of a table in a parallel scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Which part, counted from zero.
    pub number: u32,
    pub total: u32,
}

impl Segment {
    /// Its inclusive lower and exclusive upper encoded key.
    pub fn bounds(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        let bound = |index: u32| even_bound(index.into(), self.total.into());
        let next = self.number + 1;
        (bound(self.number), (next < self.total).then(|| bound(next)))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Scan {
    pub page: ReadPage,
    /// The part of the table that is read, or all of it.
    pub segment: Option<Segment>,
}

impl Scan {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`parse_condition`].
    pub fn parse(body: &[u8]) -> Outcome<Scan> {
        let mut json: ReadJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        let mut page = json.page(&mut constraints);
        legacy::require_operators(&mut constraints, "scanFilter", json.scan_filter.as_ref());
        let most = i64::from(SCAN_SEGMENTS_MAX);
        constraints.within("segment", json.segment, 0, most - 1);
        constraints.within("totalSegments", json.total_segments, 1, most);
        constraints.check()?;
        (json.query_filter, json.key_conditions, json.key_condition_expression) = (None, None, None);
        json.check_parameters()?;
        json.check_select()?;
        let segment = segment(json.segment, json.total_segments)?;
        let placeholders = json.placeholders(": FilterExpression is null")?;
        let legacy_filter = json.scan_filter.take();
        json.expressions(&mut page, legacy_filter, &placeholders)?;
        placeholders.check_used()?;
        Ok(Scan { page, segment })
    }

    /// Checks that the filter does not look into key attributes.
    ///
    /// # Errors
    /// DynamoDB's message, with the attribute.
    pub fn check_filter(&self, source: &Source<'_>) -> Result<(), ApiError> {
        match &self.page.filter {
            Some(filter) => source.check_scan_filter(filter),
            None => Ok(()),
        }
    }
}

fn segment(number: Option<i64>, total: Option<i64>) -> Result<Option<Segment>, ApiError> {
    let missing = |text: &str| Err(ApiError::validation(text));
    match (number, total) {
        (None, None) => Ok(None),
        (Some(_), None) => missing(
            "The TotalSegments parameter is required but was not present in the request when Segment parameter is present",
        ),
        (None, Some(_)) => missing(
            "The Segment parameter is required but was not present in the request when parameter TotalSegments is present",
        ),
        (Some(number), Some(total)) if number >= total => Err(ApiError::validation(format!(
            "The Segment parameter is zero-based and must be less than parameter TotalSegments: Segment: {number} is not less than TotalSegments: {total}"
        ))),
        (Some(number), Some(total)) => {
            let small = |value: i64| u32::try_from(value).expect("within its constraint");
            Ok(Some(Segment { number: small(number), total: small(total) }))
        }
    }
}
