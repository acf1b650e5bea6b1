//! Statement parsing, independent of the table.

use super::condition::{self, Where};
use super::parser::{Fault, Parser, TRAILING, malformed, parse};
use super::{update, value};
use crate::error::ApiError;
use crate::expression::{KeyComparison, key_condition, overlap};
use crate::operation::Operation;
use crate::request::{ReturnValues, TableAccess};
use crate::table_name::{TableName, is_name};
use evenkeel_expression::{Path, Step, Update};
use evenkeel_model::limits::{TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN};
use evenkeel_model::{AttributeValue, Attributes};
use std::collections::BTreeSet;

const NAME_RULE: &str =
    "Table name should be within the length [3, 255] and only contain 'a-z', 'A-Z', '0-9', '-', '_', '.'.";
/// The keywords between RETURNING and `*`.
const RETURNING: [([&str; 2], ReturnValues); 4] = [
    (["ALL", "OLD"], ReturnValues::AllOld),
    (["ALL", "NEW"], ReturnValues::AllNew),
    (["MODIFIED", "OLD"], ReturnValues::UpdatedOld),
    (["MODIFIED", "NEW"], ReturnValues::UpdatedNew),
];

#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    pub table: TableName,
    pub(super) index: Option<String>,
    pub(super) condition: Option<Where>,
    pub(super) verb: Verb,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Verb {
    Select {
        columns: Option<Vec<Path>>,
        order: Vec<(String, bool)>,
    },
    Insert(Attributes),
    Update {
        update: Update,
        returns: ReturnValues,
    },
    Delete {
        returns: ReturnValues,
    },
    /// Checks an item of a transaction.
    Exists,
}

impl Statement {
    /// Parses a statement and binds `parameters` to its question marks.
    ///
    /// # Errors
    /// DynamoDB's messages.
    pub fn parse(source: &str, parameters: &[AttributeValue]) -> Result<Statement, ApiError> {
        parse(source, parameters, statement).map_err(ApiError::validation)
    }

    pub fn is_select(&self) -> bool {
        matches!(self.verb, Verb::Select { .. })
    }

    pub fn is_write(&self) -> bool {
        matches!(self.verb, Verb::Insert(_) | Verb::Update { .. } | Verb::Delete { .. })
    }

    /// The operation that requires the same permission.
    pub fn operation(&self) -> Operation {
        match self.verb {
            Verb::Select { .. } => Operation::Query,
            Verb::Insert(_) => Operation::PutItem,
            Verb::Update { .. } => Operation::UpdateItem,
            Verb::Delete { .. } => Operation::DeleteItem,
            Verb::Exists => Operation::TransactWriteItems,
        }
    }

    /// Attributes that include the key if the statement specifies it, for any key schema.
    pub fn known_key(&self) -> Attributes {
        match (&self.verb, &self.condition) {
            (Verb::Insert(item), _) => item.clone(),
            (_, Some(condition)) => condition.terms().into_iter().filter_map(equality).collect(),
            (_, None) => Attributes::default(),
        }
    }
}

impl TableAccess for Statement {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.table.as_given())
    }

    fn returns_item(&self) -> bool {
        match &self.verb {
            Verb::Update { returns, .. } | Verb::Delete { returns } => *returns != ReturnValues::None,
            Verb::Select { .. } | Verb::Insert(_) | Verb::Exists => false,
        }
    }
}

pub(super) fn equality(term: &Where) -> Option<(String, AttributeValue)> {
    let Where::Test(test) = term else { return None };
    let condition = key_condition(test.clone()).ok()?;
    match condition.comparison {
        KeyComparison::Equal(value) => Some((condition.name, value)),
        _ => None,
    }
}

/// A path's name in a response: its last attribute name and any following indexes.
pub(super) fn leaf(path: &Path) -> String {
    let mut leaf = String::new();
    for step in path.steps() {
        match step {
            Step::Name(name) => leaf.clone_from(name),
            Step::Index(index) => leaf += &format!("[{index}]"),
        }
    }
    leaf
}

fn statement(parser: &mut Parser<'_>) -> Result<Statement, Fault> {
    if parser.accept_word("SELECT") {
        return select(parser);
    }
    if parser.accept_words(&["INSERT", "INTO"]) {
        let (table, index) = path(parser, true)?;
        if !parser.accept_word("VALUE") {
            return Err(parser.name().map_or_else(|| parser.unexpected(), |_| malformed(TRAILING)));
        }
        let verb = Verb::Insert(value::item(parser)?);
        return Ok(Statement { table, index, condition: None, verb });
    }
    let is_from_first = parser.accept_word("FROM");
    if is_from_first || parser.accept_word("UPDATE") {
        let (table, index) = source(parser, true)?;
        let (condition, update) = if is_from_first {
            (where_clause(parser)?, update::changes(parser)?)
        } else {
            let update = update::changes(parser)?;
            (where_clause(parser)?, update)
        };
        let returns = returning(parser)?;
        return Ok(Statement { table, index, condition, verb: Verb::Update { update, returns } });
    }
    if parser.accept_words(&["DELETE", "FROM"]) {
        let (table, index) = source(parser, true)?;
        let condition = where_clause(parser)?;
        let returns = returning(parser)?;
        if let Some(([extent, age], _)) = RETURNING.iter().skip(1).find(|(_, values)| *values == returns) {
            parser.defer(format!(
                "Invalid returning clause: RETURNING {extent} {age} *. Only RETURNING ALL OLD * is allowed in DELETE statements."
            ));
        }
        return Ok(Statement { table, index, condition, verb: Verb::Delete { returns } });
    }
    if parser.accept_word("EXISTS") {
        parser.expect("(")?;
        if !parser.accept_word("SELECT") {
            return Err(parser.unexpected());
        }
        let statement = Statement { verb: Verb::Exists, ..select(parser)? };
        return parser.expect(")").map(|()| statement);
    }
    Err(malformed("Expected data manipulation"))
}

fn select(parser: &mut Parser<'_>) -> Result<Statement, Fault> {
    let columns = columns(parser)?;
    if !parser.accept_word("FROM") {
        return Err(malformed("Expected FROM after SELECT list"));
    }
    let (table, index) = source(parser, false)?;
    let condition = where_clause(parser)?;
    let order = order(parser)?;
    if parser.accept_word("LIMIT") {
        let token = parser.peek().ok_or_else(|| parser.unexpected())?;
        return Err(format!("Unsupported clause: LIMIT at {}", parser.position(&token)));
    }
    Ok(Statement { table, index, condition, verb: Verb::Select { columns, order } })
}

fn columns(parser: &mut Parser<'_>) -> Result<Option<Vec<Path>>, Fault> {
    if parser.accept("*") {
        return Ok(None);
    }
    let mut columns = Vec::new();
    loop {
        if let Some(function) = parser.peek_call() {
            return Err(format!("Unexpected path component at {}", parser.position(&function)));
        }
        columns.push(parser.path()?);
        reject_alias(parser);
        if !parser.accept(",") {
            break;
        }
    }
    let mut leaves = BTreeSet::new();
    if let Some(twice) = columns.iter().map(leaf).find(|leaf| !leaves.insert(leaf.clone())) {
        parser.defer(format!("Duplicate identifiers in select clause: {twice}"));
    }
    // The service names the later path first.
    if let Some(fault) = overlap(&columns.iter().rev().collect::<Vec<_>>()) {
        parser.defer(fault);
    }
    Ok(Some(columns))
}

fn reject_alias(parser: &mut Parser<'_>) {
    let is_marked = parser.accept_word("AS");
    if parser.name().is_some() || is_marked {
        parser.defer("Aliasing is not supported");
    }
}

/// Parses the target table and index. Aliases are not allowed.
fn source(parser: &mut Parser<'_>, is_written: bool) -> Result<(TableName, Option<String>), Fault> {
    let found = path(parser, is_written)?;
    reject_alias(parser);
    Ok(found)
}

/// `table [ . index ]`
fn path(parser: &mut Parser<'_>, is_written: bool) -> Result<(TableName, Option<String>), Fault> {
    let first = parser.name().ok_or_else(|| {
        if is_written { malformed("Expected identifier for simple path") } else { parser.unexpected() }
    })?;
    let mut names = vec![first];
    while parser.accept(".") {
        names.push(parser.name().ok_or_else(|| malformed("Invalid path dot component"))?);
    }
    if names.len() > 2 {
        parser.defer("A path may contain at most 2 components in the FROM clause");
    }
    let lengths = TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX;
    if !names.iter().all(|name| lengths.contains(&name.len()) && is_name(name)) {
        parser.defer(NAME_RULE);
    }
    if is_written && names.len() > 1 {
        parser.defer("This operation is not supported on an index");
    }
    let mut names = names.into_iter();
    let table = TableName::plain(names.next().unwrap_or_default());
    Ok((table, names.next()))
}

fn where_clause(parser: &mut Parser<'_>) -> Result<Option<Where>, Fault> {
    parser.accept_word("WHERE").then(|| condition::condition(parser)).transpose()
}

fn order(parser: &mut Parser<'_>) -> Result<Vec<(String, bool)>, Fault> {
    let mut order = Vec::new();
    if !parser.accept_words(&["ORDER", "BY"]) {
        return Ok(order);
    }
    loop {
        let name = parser.name().ok_or_else(|| parser.unexpected())?;
        let is_reverse = parser.accept_word("DESC");
        if !is_reverse {
            parser.accept_word("ASC");
        }
        order.push((name, is_reverse));
        if !parser.accept(",") {
            return Ok(order);
        }
    }
}

fn returning(parser: &mut Parser<'_>) -> Result<ReturnValues, Fault> {
    if !parser.accept_word("RETURNING") {
        return Ok(ReturnValues::None);
    }
    let found = RETURNING.into_iter().find(|(words, _)| parser.accept_words(words));
    match found {
        Some((_, values)) if parser.accept("*") => Ok(values),
        _ => Err(malformed("Expected ( MODIFIED | ALL ) ( NEW | OLD ) in each returning element.")),
    }
}
