//! The fast path for GetItem and PutItem: one pass from JSON to the encoded item, without allocations.
//!
//! It accepts only valid requests, and never produces an error. Every other body goes to the general parser, against
//! which the tests and the fuzz target `requests` compare it. That parser also reads a PutItem's further parameters,
//! such as a condition, from a copy of the body without the item.

mod scanner;
#[cfg(test)]
mod tests;

use super::{Capacity, PutItem, TableAccess, WriteRequest};
use crate::attribute::check_name;
use crate::error::ApiError;
use crate::key::{exact_key, item_key};
use crate::table_name::is_name;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use evenkeel_model::compact::{Item, Kind, Writer};
use evenkeel_model::limits::{
    ITEM_BYTES_MAX, NESTING_LEVELS_MAX, TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN,
};
use evenkeel_model::{Attributes, KeySchema, Number};
pub(super) use scanner::Scanner;

#[derive(Debug, Default)]
pub struct SimpleParser {
    item: Writer,
    unescaped: String,
    binary: Vec<u8>,
}

/// A GetItem or PutItem request with no other parameters than these.
#[derive(Debug)]
#[non_exhaustive]
pub struct SimpleRequest<'a> {
    pub table: &'a str,
    /// The `Key` or `Item`, as [`compact::encode`](evenkeel_model::compact::encode) encodes it.
    pub item: &'a [u8],
    pub consistent: bool,
    pub capacity: Capacity,
    /// All parameters of a PutItem that has more than the above. It never requests item collection metrics.
    pub write: Option<WriteRequest>,
    is_get: bool,
}

impl SimpleParser {
    /// Parses a GetItem body; `None` if it needs [`GetItem::parse`](super::GetItem::parse).
    pub fn get_item<'a>(&'a mut self, body: &'a [u8]) -> Option<SimpleRequest<'a>> {
        self.request(body, true)
    }

    /// Parses a PutItem body; `None` if it needs [`PutItem::parse`].
    pub fn put_item<'a>(&'a mut self, body: &'a [u8]) -> Option<SimpleRequest<'a>> {
        self.request(body, false)
    }

    /// The heap memory that the parser retains.
    pub fn capacity_bytes(&self) -> usize {
        self.item.capacity_bytes() + self.unescaped.capacity() + self.binary.capacity()
    }

    fn request<'a>(&'a mut self, body: &'a [u8], is_get: bool) -> Option<SimpleRequest<'a>> {
        // An item is smaller than its JSON, so this also enforces the item size limit.
        if body.len() > ITEM_BYTES_MAX {
            return None;
        }
        let mut json = Scanner::new(std::str::from_utf8(body).ok()?);
        let mut table = None;
        let mut item_span = None;
        let mut consistent = None;
        let mut capacity = None;
        let mut has_more = false;
        self.item.begin(body.len());
        json.sequence(*b"{}", |json| match (json.member()?, is_get) {
            ("TableName", _) => set_once(&mut table, json.literal_string()?),
            ("Key", true) | ("Item", false) => {
                let start = body.len() - json.remaining_bytes();
                self.entries(json, NESTING_LEVELS_MAX)?;
                set_once(&mut item_span, (start, body.len() - json.remaining_bytes()))
            }
            ("ConsistentRead", true) => set_once(&mut consistent, json.boolean()?),
            ("ReturnConsumedCapacity", _) => set_once(&mut capacity, json.literal_string()?),
            (_, false) => json.skip_value().map(|()| has_more = true),
            (_, true) => None,
        })?;
        let (start, end) = json.end().and(item_span)?;
        let write = if has_more {
            let without_item = PutItem::parse(&[&body[..start], b"{}", &body[end..]].concat());
            Some(without_item.ok().filter(|put| !put.write.metrics)?.write)
        } else {
            None
        };
        let lengths = TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX;
        Some(SimpleRequest {
            table: table.filter(|name| lengths.contains(&name.len()) && is_name(name))?,
            item: self.item.finish()?,
            consistent: consistent.unwrap_or(false),
            capacity: capacity.map_or(Some(Capacity::None), Capacity::from_name)?,
            write,
            is_get,
        })
    }

    /// Encodes the item that comes next. Its size is not checked.
    pub(super) fn item(&mut self, json: &mut Scanner<'_>, expected_bytes: usize) -> Option<&[u8]> {
        self.item.begin(expected_bytes);
        self.entries(json, NESTING_LEVELS_MAX)?;
        self.item.finish()
    }

    fn entries(&mut self, json: &mut Scanner<'_>, levels: usize) -> Option<()> {
        json.sequence(*b"{}", |json| {
            let name = json.string(&mut self.unescaped)?;
            check_name(name).ok()?;
            self.item.string(name);
            json.token(b':')?;
            self.value(json, levels)
        })
    }

    /// Reads a value in which lists and maps may nest `levels` deep.
    fn value(&mut self, json: &mut Scanner<'_>, levels: usize) -> Option<()> {
        json.token(b'{')?;
        match json.member()? {
            "S" => self.string(json)?,
            "N" => self.number(json)?,
            "B" => self.binary(json)?,
            "SS" => self.set(json, Kind::StringSet, Self::string)?,
            "NS" => self.set(json, Kind::NumberSet, Self::number)?,
            "BS" => self.set(json, Kind::BinarySet, Self::binary)?,
            "BOOL" => self.item.boolean(json.boolean()?),
            "NULL" => json.boolean()?.then(|| self.item.null())?,
            "M" => {
                let map = self.item.open();
                self.entries(json, levels.checked_sub(1)?)?;
                self.item.close_sorted(map, Kind::Map)?;
            }
            "L" => {
                let list = self.item.open();
                let levels = levels.checked_sub(1)?;
                json.sequence(*b"[]", |json| self.value(json, levels))?;
                self.item.close(list, Kind::List);
            }
            _ => return None,
        }
        json.token(b'}')
    }

    fn set(
        &mut self,
        json: &mut Scanner<'_>,
        kind: Kind,
        member: fn(&mut Self, &mut Scanner<'_>) -> Option<()>,
    ) -> Option<()> {
        let set = self.item.open();
        json.sequence(*b"[]", |json| member(self, json))?;
        self.item.close_sorted(set, kind)
    }

    fn string(&mut self, json: &mut Scanner<'_>) -> Option<()> {
        json.string(&mut self.unescaped).map(|text| self.item.string(text))
    }

    fn number(&mut self, json: &mut Scanner<'_>) -> Option<()> {
        Number::parse(json.literal_string()?).ok().map(|number| self.item.number(&number))
    }

    fn binary(&mut self, json: &mut Scanner<'_>) -> Option<()> {
        self.binary.clear();
        STANDARD.decode_vec(json.string(&mut self.unescaped)?, &mut self.binary).ok()?;
        self.item.binary(&self.binary);
        Some(())
    }
}

fn set_once<T>(member: &mut Option<T>, value: T) -> Option<()> {
    member.replace(value).is_none().then_some(())
}

impl SimpleRequest<'_> {
    /// Replaces `key` with the request's encoded key.
    ///
    /// # Errors
    /// Those of [`exact_key`] for GetItem, and of [`item_key`] for PutItem.
    pub fn encode_key(&self, schema: &KeySchema, key: &mut Vec<u8>) -> Result<(), ApiError> {
        let view = self.view();
        let has_extra = self.is_get && view.attributes().len() > 1 + usize::from(schema.sort.is_some());
        if has_extra || schema.write_item_key(&view, key).is_none() {
            let general = if self.is_get { exact_key } else { item_key };
            *key = general(schema, &view.to_attributes())?;
        }
        Ok(())
    }

    fn view(&self) -> Item<'_> {
        Item::read(self.item).expect("the writer encodes valid items")
    }

    pub fn to_attributes(&self) -> Attributes {
        self.view().to_attributes()
    }
}

impl TableAccess for SimpleRequest<'_> {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        // A request with an ARN is not simple.
        self.tables()
    }

    fn returns_item(&self) -> bool {
        self.write.as_ref().is_some_and(WriteRequest::shows)
    }
}
