//! Requests that write one item: PutItem, DeleteItem, UpdateItem.

use super::RequestItem;
use super::{Capacity, Outcome};
use crate::attribute::{JsonAttributes, JsonItem, JsonValue};
use crate::constraint::Constraints;
use crate::decode::decode_items;
use crate::error::ApiError;
use crate::expression::{Placeholders, Projection, parse_condition, parse_update};
use crate::legacy::{self, ConditionsJson, UpdateJson, check_mixed};
use crate::table_name::TableName;
use evenkeel_expression::{Condition, Update};
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use evenkeel_model::{Attributes, KeySchema};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnValues {
    None,
    AllOld,
    AllNew,
    /// The parts of the old item that the update names.
    UpdatedOld,
    /// The parts of the new item that the update names.
    UpdatedNew,
}

impl ReturnValues {
    fn parse(constraints: &mut Constraints, text: Option<&str>) -> ReturnValues {
        match text {
            Some("ALL_OLD") => ReturnValues::AllOld,
            Some("ALL_NEW") => ReturnValues::AllNew,
            Some("UPDATED_OLD") => ReturnValues::UpdatedOld,
            Some("UPDATED_NEW") => ReturnValues::UpdatedNew,
            None | Some("NONE") => ReturnValues::None,
            Some(_) => {
                // The service's own spelling of UPDATED_NEW in this text.
                constraints.bare_violation(
                    "Member must satisfy enum value set: [ALL_OLD, UPDATED_OLD, ALL_NEW, UPDATE_NEW, NONE]",
                );
                ReturnValues::None
            }
        }
    }
}

/// The members of a request to write one item, or of one write of a transaction.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct WriteJson {
    table_name: Option<String>,
    item: Option<JsonItem>,
    key: Option<JsonAttributes>,
    return_values: Option<String>,
    return_consumed_capacity: Option<String>,
    return_item_collection_metrics: Option<String>,
    return_values_on_condition_check_failure: Option<String>,
    condition_expression: Option<String>,
    update_expression: Option<String>,
    expression_attribute_names: Option<BTreeMap<String, String>>,
    expression_attribute_values: Option<BTreeMap<String, JsonValue>>,
    expected: Option<ConditionsJson>,
    attribute_updates: Option<SortedMap<String, UpdateJson>>,
    conditional_operator: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct WriteRequest {
    pub table: TableName,
    pub condition: Option<Condition>,
    pub return_values: ReturnValues,
    pub return_old_on_failure: bool,
    pub capacity: Capacity,
    /// Whether to return item collection metrics.
    pub metrics: bool,
}

impl WriteJson {
    /// Takes the parts that all writes have, and the attributes in `wanted`, which is `item` or `key`. All
    /// missing parameters are reported together; of other faults the service reports only the first.
    fn check(
        &mut self,
        wanted: &str,
        attributes: Option<JsonAttributes>,
    ) -> Outcome<(WriteRequest, Attributes)> {
        let mut constraints = Constraints::default();
        let table = self.table_name.take().map(|name| constraints.table_name("tableName", Some(name)));
        constraints.check()?;
        let mut constraints = Constraints::default();
        let table = constraints.required("tableName", table).unwrap_or_default();
        let attributes = constraints.required(wanted, attributes).unwrap_or_default().0;
        constraints.check()?;
        let mut constraints = Constraints::default();
        let return_values = ReturnValues::parse(&mut constraints, self.return_values.as_deref());
        let capacity = Capacity::parse(&mut constraints, self.return_consumed_capacity.as_deref());
        let metrics = self.return_item_collection_metrics.as_deref();
        constraints.one_of("returnItemCollectionMetrics", metrics, &["SIZE", "NONE"]);
        let on_failure = self.return_values_on_condition_check_failure.as_deref();
        constraints.one_of("returnValuesOnConditionCheckFailure", on_failure, &["ALL_OLD", "NONE"]);
        constraints.check_first()?;
        let return_old_on_failure = on_failure == Some("ALL_OLD");
        let request = WriteRequest {
            table,
            condition: None,
            return_values,
            return_old_on_failure,
            capacity,
            metrics: metrics == Some("SIZE"),
        };
        Ok((request, attributes))
    }

    fn check_mixed(&self) -> Result<(), ApiError> {
        check_mixed(
            &[
                ("AttributeUpdates", self.attribute_updates.is_some()),
                ("Expected", self.expected.is_some()),
                ("ConditionalOperator", self.conditional_operator.is_some()),
            ],
            &[
                ("UpdateExpression", self.update_expression.is_some()),
                ("ConditionExpression", self.condition_expression.is_some()),
            ],
        )
    }

    /// In a transaction, DynamoDB ignores the placeholders of an action without expressions, unless a map is empty.
    pub(super) fn in_transaction(mut self) -> WriteJson {
        if self.condition_expression.is_none() {
            self.expression_attribute_names.take_if(|names| !names.is_empty());
            self.expression_attribute_values.take_if(|values| !values.is_empty());
        }
        self
    }

    fn placeholders(&mut self) -> Result<Placeholders, ApiError> {
        let expressions = self.condition_expression.is_some() || self.update_expression.is_some();
        let values = self.expression_attribute_values.take();
        let values =
            values.map(|values| values.into_iter().map(|(key, value)| (key, value.0)).collect_by_insert());
        Placeholders::new(self.expression_attribute_names.take(), values, expressions, "")
    }

    fn condition(&mut self, placeholders: &Placeholders) -> Result<Option<Condition>, ApiError> {
        match &self.condition_expression {
            Some(source) => parse_condition("ConditionExpression", source, placeholders).map(Some),
            None => legacy::condition(self.expected.take(), self.conditional_operator.as_deref()),
        }
    }

    /// A write of which only the old item can be returned.
    fn plain(mut self, mut request: WriteRequest) -> Result<WriteRequest, ApiError> {
        if !matches!(request.return_values, ReturnValues::None | ReturnValues::AllOld) {
            return Err(ApiError::validation("ReturnValues can only be ALL_OLD or NONE"));
        }
        self.update_expression = None;
        self.attribute_updates = None;
        self.check_mixed()?;
        let placeholders = self.placeholders()?;
        request.condition = self.condition(&placeholders)?;
        placeholders.check_used()?;
        Ok(request)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PutItem {
    pub write: WriteRequest,
    pub item: RequestItem,
}

impl PutItem {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`parse_condition`].
    pub fn parse(body: &[u8]) -> Outcome<PutItem> {
        decode_items(body).and_then(PutItem::of).map_err(ApiError::enveloped)
    }

    pub(super) fn of(mut json: WriteJson) -> Outcome<PutItem> {
        let item = json.item.take().map(|item| JsonAttributes(item.0));
        let (request, item) = json.check("item", item)?;
        Ok(PutItem { write: json.plain(request)?, item: item.into() })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DeleteItem {
    pub write: WriteRequest,
    pub key: Attributes,
}

impl DeleteItem {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`parse_condition`].
    pub fn parse(body: &[u8]) -> Outcome<DeleteItem> {
        decode_items(body).and_then(DeleteItem::of).map_err(ApiError::enveloped)
    }

    pub(super) fn of(mut json: WriteJson) -> Outcome<DeleteItem> {
        let key = json.key.take();
        let (request, key) = json.check("key", key)?;
        Ok(DeleteItem { write: json.plain(request)?, key })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct UpdateItem {
    pub write: WriteRequest,
    pub key: Attributes,
    pub update: Update,
}

impl UpdateItem {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items`, [`parse_update`] and [`parse_condition`].
    pub fn parse(body: &[u8]) -> Outcome<UpdateItem> {
        decode_items(body).and_then(UpdateItem::of).map_err(ApiError::enveloped)
    }

    pub(super) fn of(mut json: WriteJson) -> Outcome<UpdateItem> {
        let key = json.key.take();
        let (mut write, key) = json.check("key", key)?;
        json.check_mixed()?;
        let placeholders = json.placeholders()?;
        let update = match &json.update_expression {
            Some(source) => parse_update(source, &placeholders)?,
            None => legacy::update(json.attribute_updates.take().unwrap_or_default())?,
        };
        write.condition = json.condition(&placeholders)?;
        placeholders.check_used()?;
        Ok(UpdateItem { write, key, update })
    }

    /// The paths that the update names.
    pub fn named(&self) -> Projection {
        Projection::new(self.update.targets())
    }

    /// Checks that the update does not change the key.
    ///
    /// # Errors
    /// DynamoDB's message, with the attribute.
    pub fn check_key(&self, schema: &KeySchema) -> Result<(), ApiError> {
        let key = |name: &str| {
            schema.partition.name == name || schema.sort.as_ref().is_some_and(|sort| sort.name == name)
        };
        match self.update.targets().map(|path| path.root()).find(|name| key(name)) {
            None => Ok(()),
            Some(name) => Err(ApiError::invalid_values(format_args!(
                "Cannot update attribute {name}. This attribute is part of the key"
            ))),
        }
    }
}
