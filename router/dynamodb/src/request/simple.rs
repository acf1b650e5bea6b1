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
use evenkeel_model::item::ItemBuilder;
use evenkeel_model::limits::{
    ITEM_BYTES_MAX, NESTING_LEVELS_MAX, TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN,
};
use evenkeel_model::{Attributes, ItemView, KeySchema, Number};
use scanner::Scanner;

/// A reusable parser.
#[derive(Debug, Default)]
pub struct SimpleParser {
    item: ItemBuilder,
    unescaped: String,
    binary: Vec<u8>,
    numbers: Vec<Number>,
}

/// A GetItem or PutItem request with no other parameters than these.
#[derive(Debug)]
#[non_exhaustive]
pub struct SimpleRequest<'a> {
    /// The table's name.
    pub table: &'a str,
    /// The `Key` or `Item`, as [`encode_item`](evenkeel_model::encode_item) encodes it.
    pub item: &'a [u8],
    /// Whether a read is strongly consistent.
    pub consistent: bool,
    /// Whether to return consumed capacity.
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
        self.item.capacity_bytes()
            + self.unescaped.capacity()
            + self.binary.capacity()
            + self.numbers.capacity() * size_of::<Number>()
    }

    fn request<'a>(&'a mut self, body: &'a [u8], is_get: bool) -> Option<SimpleRequest<'a>> {
        // An item is smaller than its JSON, so this also enforces the item size limit.
        if body.len() > ITEM_BYTES_MAX {
            return None;
        }
        let mut json = Scanner::new(std::str::from_utf8(body).ok()?);
        let (mut table, mut item_span, mut consistent, mut capacity) = (None, None, None, None);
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
        let write = match has_more {
            true => {
                let without_item = PutItem::parse(&[&body[..start], b"{}", &body[end..]].concat());
                Some(without_item.ok().filter(|put| !put.write.metrics)?.write)
            }
            false => None,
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

    fn entries(&mut self, json: &mut Scanner<'_>, levels: usize) -> Option<()> {
        json.sequence(*b"{}", |json| {
            let name = json.string(&mut self.unescaped)?;
            check_name(name).ok()?;
            self.item.name(name);
            json.token(b':')?;
            self.value(json, levels)
        })
    }

    /// Reads a value in which lists and maps may nest `levels` deep.
    fn value(&mut self, json: &mut Scanner<'_>, levels: usize) -> Option<()> {
        json.token(b'{')?;
        match json.member()? {
            "S" => self.item.string(json.string(&mut self.unescaped)?),
            "N" => self.item.number(&number(json)?),
            "B" => self.item.binary(base64(json.string(&mut self.unescaped)?, &mut self.binary)?),
            kind @ ("SS" | "BS") => self.set(json, kind == "BS")?,
            "NS" => {
                self.numbers.clear();
                json.sequence(*b"[]", |json| number(json).map(|member| self.numbers.push(member)))?;
                self.item.number_set(&mut self.numbers)?;
            }
            "BOOL" => self.item.boolean(json.boolean()?),
            "NULL" => json.boolean()?.then(|| self.item.null())?,
            "M" => {
                let map = self.item.open();
                self.entries(json, levels.checked_sub(1)?)?;
                self.item.close_map(map)?;
            }
            "L" => {
                let (list, levels) = (self.item.open(), levels.checked_sub(1)?);
                json.sequence(*b"[]", |json| {
                    self.item.element();
                    self.value(json, levels)
                })?;
                self.item.close_list(list);
            }
            _ => return None,
        }
        json.token(b'}')
    }

    fn set(&mut self, json: &mut Scanner<'_>, is_binary: bool) -> Option<()> {
        let set = self.item.open();
        json.sequence(*b"[]", |json| {
            let member = json.string(&mut self.unescaped)?;
            match is_binary {
                true => self.item.binary_member(base64(member, &mut self.binary)?),
                false => self.item.name(member),
            }
            Some(())
        })?;
        self.item.close_set(set)
    }
}

fn number(json: &mut Scanner<'_>) -> Option<Number> {
    Number::parse(json.literal_string()?).ok()
}

fn base64<'b>(text: &str, buffer: &'b mut Vec<u8>) -> Option<&'b [u8]> {
    buffer.clear();
    STANDARD.decode_vec(text, buffer).ok().map(|()| &buffer[..])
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
        if has_extra || schema.write_key(&view, key).is_none() {
            let general = if self.is_get { exact_key } else { item_key };
            *key = general(schema, &view.to_attributes())?;
        }
        Ok(())
    }

    fn view(&self) -> ItemView<'_> {
        ItemView::parse(self.item).expect("the builder encodes valid items")
    }

    /// An owned copy of the `Key` or `Item`.
    pub fn to_attributes(&self) -> Attributes {
        self.view().to_attributes()
    }
}

impl TableAccess for SimpleRequest<'_> {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.table)
    }

    fn returns_item(&self) -> bool {
        self.write.as_ref().is_some_and(WriteRequest::shows)
    }
}
