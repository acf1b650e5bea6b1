//! The bodies of ExecuteStatement, BatchExecuteStatement and ExecuteTransaction.

use super::next_token::{Position, hash};
use super::plan::StatementOptions;
use super::statement::Statement;
use crate::attribute::JsonValue;
use crate::bounded::BoundedList;
use crate::constraint::Constraints;
use crate::decode::{decode_items, flag, whole};
use crate::error::ApiError;
use crate::request::{Capacity, TableAccess};
use evenkeel_model::AttributeValue;
use evenkeel_model::limits::{BATCH_WRITE_ITEMS_MAX, EXPRESSION_VALUES_BYTES_MAX, TRANSACTION_ITEMS_MAX};
use serde::Deserialize;

const STATEMENT_CHARACTERS_MAX: usize = 8192;

/// The members of a request for one statement, or of one statement in a list.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StatementJson {
    statement: Option<String>,
    parameters: Option<Vec<JsonValue>>,
    #[serde(default, deserialize_with = "flag")]
    consistent_read: Option<bool>,
    return_values_on_condition_check_failure: Option<String>,
    return_consumed_capacity: Option<String>,
    #[serde(default, deserialize_with = "whole")]
    limit: Option<i64>,
    next_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListJson {
    statements: Option<BoundedList<StatementJson, BATCH_WRITE_ITEMS_MAX>>,
    transact_statements: Option<BoundedList<StatementJson, TRANSACTION_ITEMS_MAX>>,
    return_consumed_capacity: Option<String>,
    client_request_token: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct RequestedStatement {
    pub statement: Statement,
    pub options: StatementOptions,
}

impl TableAccess for RequestedStatement {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.statement.tables()
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.statement.as_given()
    }

    fn returns_item(&self) -> bool {
        self.statement.returns_item() || (!self.statement.is_select() && self.options.return_old_on_failure)
    }
}

impl StatementJson {
    /// Records constraint violations; `path` locates the statement in the request.
    fn check(&self, constraints: &mut Constraints, path: &str) {
        let member = |name: &str| format!("{path}{name}");
        if let Some(text) = constraints.required(&member("statement"), self.statement.as_deref()) {
            let characters = text.chars().count();
            check_length(constraints, &member("statement"), text, characters, STATEMENT_CHARACTERS_MAX);
        }
        let on_failure = self.return_values_on_condition_check_failure.as_deref();
        constraints.one_of(&member("returnValuesOnConditionCheckFailure"), on_failure, &["ALL_OLD", "NONE"]);
    }

    fn read(self, capacity: Capacity) -> Result<(RequestedStatement, Vec<AttributeValue>), ApiError> {
        let parameters = self.parameters.unwrap_or_default();
        let parameters: Vec<AttributeValue> = parameters.into_iter().map(|parameter| parameter.0).collect();
        if parameters.iter().map(AttributeValue::size_bytes).sum::<usize>() > EXPRESSION_VALUES_BYTES_MAX {
            return Err(ApiError::validation("Parameters exceeds max size"));
        }
        let options = StatementOptions {
            consistent: self.consistent_read.unwrap_or(false),
            return_old_on_failure: self.return_values_on_condition_check_failure.as_deref()
                == Some("ALL_OLD"),
            capacity,
        };
        let statement = Statement::parse(self.statement.as_deref().unwrap_or_default(), &parameters)?;
        Ok((RequestedStatement { statement, options }, parameters))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct ExecuteStatement {
    pub subject: RequestedStatement,
    /// Maximum items evaluated per page.
    pub limit: Option<u32>,
    pub from: Position,
    /// The hash that is in the tokens of a SELECT.
    hash: u64,
}

impl ExecuteStatement {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`Statement::parse`].
    pub fn parse(body: &[u8]) -> Result<ExecuteStatement, ApiError> {
        let json: StatementJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        json.check(&mut constraints, "");
        constraints.within("limit", json.limit, 1, i64::MAX);
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        constraints.check()?;
        let limit = json.limit.and_then(|limit| u32::try_from(limit).ok());
        let text = json.statement.clone().unwrap_or_default();
        let token = json.next_token.clone();
        let (subject, parameters) = json.read(capacity)?;
        let hash = if subject.statement.is_select() { hash(&text, &parameters) } else { 0 };
        let from = token.map_or(Ok(Position::default()), |token| Position::decode(&token, hash))?;
        Ok(ExecuteStatement { subject, limit, from, hash })
    }

    pub fn next_token(&self, position: &Position) -> String {
        position.encode(self.hash)
    }
}

impl TableAccess for ExecuteStatement {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.subject.tables()
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.subject.as_given()
    }

    fn returns_item(&self) -> bool {
        self.subject.returns_item()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct BatchExecuteStatement {
    pub statements: Vec<Result<RequestedStatement, ApiError>>,
    pub capacity: Capacity,
}

impl BatchExecuteStatement {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items`.
    pub fn parse(body: &[u8]) -> Result<BatchExecuteStatement, ApiError> {
        let json: ListJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        let statements = listed(&mut constraints, "statements", json.statements);
        constraints.check()?;
        let read = |json: StatementJson| json.read(capacity).map(|(subject, _)| subject);
        Ok(BatchExecuteStatement { statements: statements.into_iter().map(read).collect(), capacity })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct ExecuteTransaction {
    pub statements: Vec<RequestedStatement>,
    pub token: Option<String>,
    pub capacity: Capacity,
}

impl ExecuteTransaction {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items` and [`Statement::parse`].
    pub fn parse(body: &[u8]) -> Result<ExecuteTransaction, ApiError> {
        let json: ListJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        let path = "transactStatements";
        let statements = listed(&mut constraints, path, json.transact_statements);
        constraints.token(json.client_request_token.as_deref());
        constraints.check()?;
        let mut read = Vec::with_capacity(statements.len());
        for (number, json) in statements.into_iter().enumerate() {
            let (subject, _) = json.read(capacity).map_err(|error| in_transaction(number, error))?;
            if subject.statement.returns_item() {
                let error = ApiError::validation("RETURNING clause is not supported in ExecuteTransaction.");
                return Err(in_transaction(number, error));
            }
            read.push(subject);
        }
        if read.iter().any(|subject| subject.statement.is_select() != read[0].statement.is_select()) {
            let text =
                "ExecuteTransaction API does not support both read and write operations in the same request.";
            return Err(ApiError::validation(text));
        }
        Ok(ExecuteTransaction { statements: read, token: json.client_request_token, capacity })
    }

    pub fn is_read(&self) -> bool {
        self.statements.iter().all(|subject| subject.statement.is_select())
    }
}

/// Wraps a statement error that prevents the transaction from starting.
pub fn in_transaction(number: usize, mut error: ApiError) -> ApiError {
    error.message.insert_str(0, &format!("Validation failed in TransactStatements[{number}]: "));
    error
}

/// A list of statements that may not be empty, nor longer than `MAX`.
fn listed<const MAX: usize>(
    constraints: &mut Constraints,
    path: &str,
    list: Option<BoundedList<StatementJson, MAX>>,
) -> Vec<StatementJson> {
    let list = constraints.required(path, list);
    if let Some(list) = &list {
        // DynamoDB prints all statements; this prints only their count.
        let printed =
            if list.length == 0 { "[]".to_owned() } else { format!("[{} statements]", list.length) };
        check_length(constraints, path, &printed, list.length, MAX);
    }
    let list = list.map(|list| list.members).unwrap_or_default();
    for (number, json) in list.iter().enumerate() {
        json.check(constraints, &format!("{path}.{}.member.", number + 1));
    }
    list
}

/// Records a member that is empty or longer than `most`.
fn check_length(constraints: &mut Constraints, path: &str, value: &str, length: usize, most: usize) {
    let bound = match length {
        0 => "greater than or equal to 1".to_owned(),
        _ if length > most => format!("less than or equal to {most}"),
        _ => return,
    };
    constraints.violation(format_args!("'{value}'"), path, &format!("Member must have length {bound}"));
}
