//! Transactional write and read requests.

use super::item::{Extracted, PathStep};
use super::reads::ReadJson;
use super::writes::WriteJson;
use super::{
    Capacity, DeleteItem, GetItem, Outcome, PutItem, ReturnValues, TableAccess, UpdateItem, WriteRequest,
};
use crate::bounded::BoundedList;
use crate::constraint::Constraints;
use crate::decode::decode_items;
use crate::error::{ApiError, ValidationKind};
use crate::expression::ProjectionTotal;
use crate::table_name::TableName;
use evenkeel_expression::Condition;
use evenkeel_model::Attributes;
use evenkeel_model::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_ITEMS_MAX};
use serde::Deserialize;

#[derive(Clone, Debug, PartialEq)]
pub struct TransactWriteItems {
    /// The actions, on distinct items.
    pub actions: Vec<TransactWrite>,
    pub token: Option<String>,
    pub capacity: Capacity,
    /// Whether to return item collection metrics.
    pub metrics: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum TransactWrite {
    Check(ConditionCheck),
    Put(PutItem),
    Update(UpdateItem),
    Delete(DeleteItem),
}

#[derive(Clone, Debug, PartialEq)]
pub struct ConditionCheck {
    pub table: TableName,
    pub key: Attributes,
    pub condition: Condition,
    pub return_old_on_failure: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct TransactGetItems {
    pub gets: Vec<GetItem>,
    pub capacity: Capacity,
}

const TOKEN_CHARACTERS_MAX: usize = 36;
/// Maximum total size of a transaction's compiled expressions: enough for the largest payload in its worst encoding.
/// Repeated placeholders could otherwise expand a small request to gigabytes.
pub const EXPRESSIONS_BYTES_MAX: usize = 16 * TRANSACTION_BYTES_MAX;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WritesJson {
    transact_items: Option<BoundedList<WriteActionJson, TRANSACTION_ITEMS_MAX>>,
    client_request_token: Option<String>,
    return_consumed_capacity: Option<String>,
    return_item_collection_metrics: Option<String>,
}

/// One action; it has only one of these members.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WriteActionJson {
    condition_check: Option<WriteJson>,
    put: Option<WriteJson>,
    delete: Option<WriteJson>,
    update: Option<WriteJson>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ReadsJson {
    transact_items: Option<BoundedList<ReadActionJson, TRANSACTION_ITEMS_MAX>>,
    return_consumed_capacity: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ReadActionJson {
    get: Option<ReadJson>,
}

impl Constraints {
    pub(crate) fn token(&mut self, token: Option<&str>) {
        if let Some(token) = token {
            self.length("clientRequestToken", token, 1..=TOKEN_CHARACTERS_MAX);
        }
    }

    /// Checks the action list. If it is too long, DynamoDB prints all actions; this prints only their count.
    fn actions<T>(&mut self, actions: Option<BoundedList<T, TRANSACTION_ITEMS_MAX>>) -> Vec<T> {
        let actions = self.required("transactItems", actions);
        match actions.as_ref().map(|actions| actions.length) {
            Some(0) => {
                self.violation("'[]'", "transactItems", "Member must have length greater than or equal to 1");
            }
            Some(count) if count > TRANSACTION_ITEMS_MAX => {
                let constraint =
                    format!("Member must have length less than or equal to {TRANSACTION_ITEMS_MAX}");
                self.violation(format_args!("'[{count} actions]'"), "transactItems", &constraint);
            }
            _ => {}
        }
        actions.map(|actions| actions.members).unwrap_or_default()
    }
}

/// Names the action in errors that name one of its members.
fn in_action(mut error: ApiError, index: usize, kind: &str) -> ApiError {
    if error.validation == ValidationKind::Constraint {
        let member = format!(" at 'transactItems.{}.member.{kind}.", index + 1);
        error.message = error.message.replace(" at '", &member);
    }
    error
}

fn missing(member: &str) -> ApiError {
    let mut constraints = Constraints::default();
    constraints.required::<()>(member, None);
    constraints.check().expect_err("it was noted on the line above")
}

impl TransactWriteItems {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items`; constraint violations; and the first invalid action, as for the single operation.
    pub fn parse(body: &[u8]) -> Outcome<TransactWriteItems> {
        TransactWriteItems::parse_fast(body).map_or_else(|| TransactWriteItems::parse_general(body), Ok)
    }

    pub(super) fn parse_fast(body: &[u8]) -> Option<TransactWriteItems> {
        use PathStep::{EachElement, Member};
        let path = [Member("TransactItems"), EachElement, Member("Put"), Member("Item")];
        let Extracted { rest, items, .. } = Extracted::of(body, &path)?;
        let mut request = TransactWriteItems::parse_general(&rest).ok()?;
        let mut items = items.into_iter();
        for action in &mut request.actions {
            if let TransactWrite::Put(put) = action {
                put.item = items.next()?.1;
            }
        }
        check_size(&request.actions).is_ok().then_some(request)
    }

    pub(super) fn parse_general(body: &[u8]) -> Outcome<TransactWriteItems> {
        let json: WritesJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        constraints.token(json.client_request_token.as_deref());
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        let metrics = json.return_item_collection_metrics.as_deref();
        constraints.one_of("returnItemCollectionMetrics", metrics, &["SIZE", "NONE"]);
        let actions = constraints.actions(json.transact_items);
        constraints.check()?;
        let mut expression_bytes = 0;
        let actions = actions.into_iter().enumerate().map(|(index, action)| {
            let action = action.read(index)?;
            expression_bytes += action.expression_bytes();
            if expression_bytes > EXPRESSIONS_BYTES_MAX { Err(size_exceeded()) } else { Ok(action) }
        });
        let actions = actions.collect::<Outcome<Vec<TransactWrite>>>()?;
        check_size(&actions)?;
        Ok(TransactWriteItems {
            actions,
            token: json.client_request_token,
            capacity,
            metrics: metrics == Some("SIZE"),
        })
    }
}

fn check_size(actions: &[TransactWrite]) -> Outcome<()> {
    let bytes: usize = actions.iter().map(TransactWrite::new_bytes).sum();
    if bytes > TRANSACTION_BYTES_MAX { Err(size_exceeded()) } else { Ok(()) }
}

impl WriteActionJson {
    fn read(self, index: usize) -> Outcome<TransactWrite> {
        let (kind, read) = match (self.condition_check, self.put, self.delete, self.update) {
            (Some(json), None, None, None) => ("conditionCheck", TransactWrite::check(json)),
            (None, Some(json), None, None) => {
                ("put", PutItem::of(json.in_transaction()).map(TransactWrite::Put))
            }
            (None, None, Some(json), None) => {
                ("delete", DeleteItem::of(json.in_transaction()).map(TransactWrite::Delete))
            }
            (None, None, None, Some(json)) => ("update", TransactWrite::update(json)),
            _ => {
                return Err(ApiError::validation(
                    "TransactItems can only contain one of Check, Put, Update or Delete",
                ));
            }
        };
        let mut action = read.map_err(|error| in_action(error, index, kind))?;
        action.return_nothing();
        Ok(action)
    }
}

impl TransactGetItems {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items`; constraint violations; and the first invalid read, as for [`GetItem`].
    pub fn parse(body: &[u8]) -> Outcome<TransactGetItems> {
        let json: ReadsJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        let actions = constraints.actions(json.transact_items);
        constraints.check()?;
        let mut projections = ProjectionTotal::default();
        let read = |(index, action): (usize, ReadActionJson)| {
            let member = || format!("transactItems.{}.member.get", index + 1);
            let json = action.get.ok_or_else(|| missing(&member()))?;
            let get = GetItem::of(json.in_transaction()).map_err(|error| in_action(error, index, "get"))?;
            projections.add(get.projection.as_ref())?;
            Ok(get)
        };
        let gets = actions.into_iter().enumerate().map(read).collect::<Outcome<Vec<GetItem>>>()?;
        Ok(TransactGetItems { gets, capacity })
    }
}

pub fn size_exceeded() -> ApiError {
    ApiError::validation("The aggregate size of the items in the transaction cannot exceed 4 MB")
}

impl TransactWrite {
    fn expression_bytes(&self) -> usize {
        let update = match self {
            TransactWrite::Update(update) => update.update.encode().len(),
            _ => 0,
        };
        update + self.condition().0.map_or(0, |condition| condition.encode().len())
    }

    fn check(json: WriteJson) -> Outcome<TransactWrite> {
        let DeleteItem { write, key } = DeleteItem::of(json)?;
        let WriteRequest { table, condition, return_old_on_failure, .. } = write;
        let condition = condition.ok_or_else(|| missing("conditionExpression"))?;
        Ok(TransactWrite::Check(ConditionCheck { table, key, condition, return_old_on_failure }))
    }

    fn update(json: WriteJson) -> Outcome<TransactWrite> {
        let update = UpdateItem::of(json)?;
        if update.update.actions.is_empty() {
            Err(missing("updateExpression"))
        } else {
            Ok(TransactWrite::Update(update))
        }
    }

    pub fn table(&self) -> &TableName {
        match self {
            TransactWrite::Check(check) => &check.table,
            TransactWrite::Put(put) => &put.write.table,
            TransactWrite::Update(update) => &update.write.table,
            TransactWrite::Delete(delete) => &delete.write.table,
        }
    }

    /// Attributes that include its item's key.
    pub fn attributes(&self) -> &Attributes {
        match self {
            TransactWrite::Check(check) => &check.key,
            TransactWrite::Put(put) => &put.item,
            TransactWrite::Update(update) => &update.key,
            TransactWrite::Delete(delete) => &delete.key,
        }
    }

    /// Its condition, and whether a failure returns the current item.
    pub fn condition(&self) -> (Option<&Condition>, bool) {
        let write = match self {
            TransactWrite::Check(check) => return (Some(&check.condition), check.return_old_on_failure),
            TransactWrite::Put(put) => &put.write,
            TransactWrite::Update(update) => &update.write,
            TransactWrite::Delete(delete) => &delete.write,
        };
        (write.condition.as_ref(), write.return_old_on_failure)
    }

    /// The size of its new item, if the request has that.
    fn new_bytes(&self) -> usize {
        match self {
            TransactWrite::Put(put) => put.item.size_bytes(),
            TransactWrite::Check(_) | TransactWrite::Update(_) | TransactWrite::Delete(_) => 0,
        }
    }

    /// Drops what only single writes can ask for, as the service does.
    fn return_nothing(&mut self) {
        let write = match self {
            TransactWrite::Check(_) => return,
            TransactWrite::Put(put) => &mut put.write,
            TransactWrite::Update(update) => &mut update.write,
            TransactWrite::Delete(delete) => &mut delete.write,
        };
        (write.return_values, write.capacity, write.metrics) = (ReturnValues::None, Capacity::None, false);
    }

    fn returns_item(&self) -> bool {
        match self {
            TransactWrite::Check(check) => check.return_old_on_failure,
            TransactWrite::Put(put) => put.returns_item(),
            TransactWrite::Update(update) => update.returns_item(),
            TransactWrite::Delete(delete) => delete.returns_item(),
        }
    }
}

impl TableAccess for TransactWriteItems {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.actions.iter().map(|action| &**action.table())
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.actions.iter().map(|action| action.table().as_given())
    }

    fn returns_item(&self) -> bool {
        self.actions.iter().any(TransactWrite::returns_item)
    }
}

impl TableAccess for TransactGetItems {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.gets.iter().map(|get| &*get.table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.gets.iter().map(|get| get.table.as_given())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error for a request with these actions and extra members.
    fn rejected(actions: &str, more: &str) -> String {
        let body = format!(r#"{{"TransactItems":[{actions}]{more}}}"#);
        TransactWriteItems::parse(body.as_bytes()).unwrap_err().message
    }

    const PUT: &str = r#"{"Put":{"TableName":"orders","Item":{"pk":{"S":"a"}}}}"#;

    #[test]
    fn actions_are_read_like_single_writes_and_return_nothing() {
        let actions = [
            r#"{"Put":{"TableName":"orders","Item":{"pk":{"S":"a"}},"ReturnValues":"ALL_OLD"}}"#,
            r#"{"Update":{"TableName":"orders","Key":{"pk":{"S":"b"}},"UpdateExpression":"REMOVE v"}}"#,
            r#"{"Delete":{"TableName":"stock","Key":{"pk":{"S":"c"}}}}"#,
            r#"{"ConditionCheck":{"TableName":"stock","Key":{"pk":{"S":"d"}},"ConditionExpression":"attribute_exists(v)"}}"#,
        ];
        let body = format!(
            r#"{{"TransactItems":[{}],"ClientRequestToken":"t","ReturnItemCollectionMetrics":"SIZE"}}"#,
            actions.join(",")
        );
        let request = TransactWriteItems::parse(body.as_bytes()).unwrap();
        assert!(request.tables().eq(["orders", "orders", "stock", "stock"]) && !request.returns_item());
        assert_eq!((request.token.as_deref(), request.metrics), (Some("t"), true));
        assert!(
            matches!(&request.actions[3], TransactWrite::Check(check) if check.table.as_given() == "stock")
        );
    }

    #[test]
    fn constraints_of_members_are_reported_together() {
        let more =
            r#","ReturnConsumedCapacity":"A","ReturnItemCollectionMetrics":"B","ClientRequestToken":"""#;
        let text = "4 validation errors detected: Value '' at 'clientRequestToken' failed to satisfy constraint: Member must have length greater than or equal to 1; Value 'A' at 'returnConsumedCapacity' failed to satisfy constraint: Member must satisfy enum value set: [INDEXES, TOTAL, NONE]; Value 'B' at 'returnItemCollectionMetrics' failed to satisfy constraint: Member must satisfy enum value set: [SIZE, NONE]; Value '[]' at 'transactItems' failed to satisfy constraint: Member must have length greater than or equal to 1";
        assert_eq!(rejected("", more), text);
        let many = rejected(&[PUT; 101].join(","), "");
        assert!(many.ends_with("at 'transactItems' failed to satisfy constraint: Member must have length less than or equal to 100"), "{many}");
        let long = rejected(PUT, &format!(r#","ClientRequestToken":"{}""#, "x".repeat(37)));
        assert!(long.ends_with("Member must have length less than or equal to 36"), "{long}");
    }

    #[test]
    fn first_invalid_action_is_reported() {
        let null = |member: &str| {
            format!(
                "1 validation error detected: Value null at 'transactItems.2.member.{member}' failed to satisfy constraint: Member must not be null"
            )
        };
        let cases = [
            (r#"{}"#, "TransactItems can only contain one of Check, Put, Update or Delete".to_owned()),
            (r#"{"Put":{"TableName":"orders"}}"#, null("put.item")),
            (r#"{"Update":{"TableName":"orders","Key":{"pk":{"S":"b"}}}}"#, null("update.updateExpression")),
            (
                r#"{"ConditionCheck":{"TableName":"orders","Key":{"pk":{"S":"b"}}}}"#,
                null("conditionCheck.conditionExpression"),
            ),
            (
                r#"{"Delete":{"TableName":"orders","Key":{"pk":{"S":"b"}},"ConditionExpression":"attribute_not_exists("}}"#,
                r#"Invalid ConditionExpression: Syntax error; token: "<EOF>", near: "(""#.to_owned(),
            ),
        ];
        for (action, text) in cases {
            assert_eq!(rejected(&format!("{PUT},{action}"), ""), text);
        }
        let large = format!(
            r#"{{"Put":{{"TableName":"orders","Item":{{"pk":{{"S":"{}"}}}}}}}}"#,
            "x".repeat(400_000)
        );
        assert_eq!(rejected(&[large.as_str(); 11].join(","), ""), size_exceeded().message);
    }

    #[test]
    fn reads_of_a_transaction_are_read_like_single_ones() {
        let parse = |get: &str| TransactGetItems::parse(format!(r#"{{"TransactItems":[{get}]}}"#).as_bytes());
        let get = r#"{"Get":{"TableName":"orders","Key":{"pk":{"S":"a"}},"ProjectionExpression":"v"}}"#;
        let request = parse(get).unwrap();
        assert!(request.tables().eq(["orders"]) && request.gets[0].projection.is_some());
        let cases = [
            ("", "Value '[]' at 'transactItems'"),
            ("{}", "Value null at 'transactItems.1.member.get' failed"),
            (r#"{"Get":{"TableName":"orders"}}"#, "Value null at 'transactItems.1.member.get.key' failed"),
        ];
        for (get, text) in cases {
            let rejected = parse(get).unwrap_err().message;
            assert!(rejected.contains(text), "{rejected}");
        }
    }
}
