//! PartiQL responses.

use super::{
    CapacityParts, begin_error, consumed, consumed_by_table, member, projection, write_attributes,
    write_item, write_list, write_model, write_string, write_value,
};
use crate::error::{ApiError, ErrorKind};
use crate::expression::Projection;
use crate::request::Capacity;
use evenkeel_expression::{Path, Step};
use evenkeel_model::compact::{Decoded, Item, Value};
use evenkeel_model::{Attributes, ItemError};

/// The message for an INSERT of an existing item.
pub(super) const DUPLICATE_ITEM: &str = "Duplicate primary key exists in table";

#[derive(Clone, Debug, PartialEq)]
pub enum ItemFormat {
    /// Complete items.
    Whole,
    /// The values at these paths, each by a name of its own.
    Leaves(Vec<(String, Path)>),
    /// These parts, and no item if it has none of them.
    Parts(Projection),
}

pub struct StatementCapacity<'a> {
    pub capacity: Capacity,
    /// By table.
    pub tables: &'a [(String, CapacityParts)],
}

pub struct StatementResult<I> {
    /// Its table, if the statement reached execution.
    pub table: Option<String>,
    /// The item that it returns, if there is one, or why it has failed.
    pub outcome: Result<Option<I>, ApiError>,
    pub shown: ItemFormat,
}

impl ItemFormat {
    /// Whether the item appears in the response under this projection.
    pub(super) fn has_any(&self, item: &Item<'_>) -> bool {
        match self {
            ItemFormat::Parts(parts) => projection::any(item.attributes(), parts),
            ItemFormat::Whole | ItemFormat::Leaves(_) => true,
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>, item: &Item<'_>) {
        match self {
            ItemFormat::Whole => write_attributes(out, item.attributes()),
            ItemFormat::Parts(parts) => write_item(out, item, Some(parts)),
            ItemFormat::Leaves(leaves) => {
                let found = leaves.iter().filter_map(|(name, path)| Some((name, value_at(item, path)?)));
                write_list(out, *b"{}", found, |out, (name, value)| {
                    write_string(out, name);
                    out.push(b':');
                    write_value(out, value);
                });
            }
        }
    }
}

fn value_at<'a>(item: &'a Item<'_>, path: &Path) -> Option<Value<'a>> {
    let mut value = item.get(path.root())?;
    for step in &path.steps()[1..] {
        value = match (step, value.decode()) {
            (Step::Name(name), Decoded::M(entries)) => entries.get(name)?,
            (Step::Index(index), Decoded::L(elements)) => elements.get(*index as usize)?,
            _ => return None,
        };
    }
    Some(value)
}

/// Writes the response to ExecuteStatement. `next` is the next page's token and exclusive start key.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_statement<I: AsRef<[u8]>>(
    out: &mut Vec<u8>,
    items: &[I],
    shown: &ItemFormat,
    next: Option<(&str, Option<&Attributes>)>,
    used: &StatementCapacity<'_>,
) -> Result<(), ItemError> {
    let items = items.iter().map(|item| Item::read(item.as_ref())).collect::<Result<Vec<_>, _>>()?;
    out.extend_from_slice(b"{\"Items\":");
    let items = items.iter().filter(|item| shown.has_any(item));
    write_list(out, *b"[]", items, |out, item| shown.write(out, item));
    if let Some((token, last)) = next {
        if let Some(last) = last {
            member(out, "LastEvaluatedKey");
            write_model(out, last);
        }
        member(out, "NextToken");
        write_string(out, token);
    }
    if let Some((table, parts)) = used.tables.first() {
        consumed(out, table, used.capacity, parts);
    }
    out.push(b'}');
    Ok(())
}

/// Writes the response to BatchExecuteStatement.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_statements<I: AsRef<[u8]>>(
    out: &mut Vec<u8>,
    statements: &[StatementResult<I>],
    used: &StatementCapacity<'_>,
) -> Result<(), ItemError> {
    out.extend_from_slice(b"{\"Responses\":[");
    for (number, done) in statements.iter().enumerate() {
        out.extend_from_slice(if number > 0 { b",{" } else { b"{" });
        match &done.outcome {
            Ok(item) => {
                let item = item.as_ref().map(|item| Item::read(item.as_ref())).transpose()?;
                if let Some(item) = item.filter(|item| done.shown.has_any(item)) {
                    member(out, "Item");
                    done.shown.write(out, &item);
                }
            }
            Err(error) => {
                member(out, "Error");
                write_error(out, error);
            }
        }
        if let Some(table) = &done.table {
            member(out, "TableName");
            write_string(out, table);
        }
        out.push(b'}');
    }
    out.push(b']');
    consumed_by_table(out, used.capacity, used.tables);
    out.push(b'}');
    Ok(())
}

/// Writes one batch statement's error, with any item that failed its condition.
fn write_error(out: &mut Vec<u8>, error: &ApiError) {
    begin_error(out, Some((error.kind, error.message.as_str())));
    if let Some(item) = &error.item {
        member(out, "Item");
        out.extend_from_slice(item.as_bytes());
    }
    out.push(b'}');
}

/// The error for an INSERT of an existing item.
pub fn duplicate_item() -> ApiError {
    ApiError::new(ErrorKind::DuplicateItem, DUPLICATE_ITEM)
}
