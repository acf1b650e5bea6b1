//! Item output: a table of plain values, or lossless DynamoDB JSON.

use crate::error::{CommandError, Context};
use crate::output::{Output, columns, lines, print_part};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_client_core::VectorMatch;
use evenkeel_dynamodb::reply::write_attributes;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::compact;
use evenkeel_model::{Attribute, AttributeValue, Attributes, KeySchema};
use serde_json::Value;
use std::collections::BTreeSet;

const CELL_CHARACTERS_MAX: usize = 48;

pub fn decode(stored: &[u8]) -> Result<compact::Item<'_>, CommandError> {
    compact::Item::read(stored).context("cannot decode a stored item")
}

/// Writes a stored item in DynamoDB's JSON.
///
/// # Errors
/// It is malformed.
pub fn write_json(out: &mut Vec<u8>, stored: &[u8]) -> Result<(), CommandError> {
    write_attributes(out, decode(stored)?.attributes());
    Ok(())
}

/// An item in DynamoDB's JSON.
///
/// # Errors
/// It is malformed.
pub fn json(stored: &[u8]) -> Result<String, CommandError> {
    let mut out = Vec::with_capacity(2 * stored.len());
    write_json(&mut out, stored)?;
    Ok(String::from_utf8(out).expect("JSON is UTF-8"))
}

/// Formats an item with one line per attribute.
pub fn describe(item: &Attributes, schema: &KeySchema) -> String {
    let names = names(std::slice::from_ref(item), schema);
    let row = |name: &&str| {
        let value = item.get(name)?;
        Some([(*name).to_owned(), value.type_name().to_owned(), on_one_line(&text(value))])
    };
    columns(["ATTRIBUTE", "TYPE", "VALUE"], &names.iter().filter_map(row).collect::<Vec<_>>())
}

/// Formats search results in columns, with their scores first.
pub fn scored(found: &[VectorMatch], schema: &KeySchema) -> Result<String, CommandError> {
    let read = |one: &VectorMatch| Ok(decode(one.item.received())?.to_attributes());
    let items = found.iter().map(read).collect::<Result<Vec<_>, CommandError>>()?;
    let mut names = names(&items, schema);
    // A selection may omit the keys.
    names.retain(|name| items.iter().any(|item| item.get(name).is_some()));
    let row = |(one, item): (&VectorMatch, &Attributes)| {
        [format!("{:.6}", one.score)]
            .into_iter()
            .chain(names.iter().map(|name| cell(item.get(name))))
            .collect()
    };
    let rows: Vec<Vec<String>> = found.iter().zip(&items).map(row).collect();
    Ok(lines(&[&["SCORE"], &names[..]].concat(), &rows.iter().map(Vec::as_slice).collect::<Vec<_>>()))
}

/// The names of all attributes that items have, those of their keys first.
fn names<'a>(items: &'a [Attributes], schema: &'a KeySchema) -> Vec<&'a str> {
    let keys: Vec<&str> =
        std::iter::once(&schema.partition).chain(&schema.sort).map(|key| key.name.as_str()).collect();
    let all = items.iter().flat_map(Attributes::iter).map(|attribute| attribute.name.as_str());
    let others: BTreeSet<&str> = all.filter(|name| !keys.contains(name)).collect_by_insert();
    keys.into_iter().chain(others).collect()
}

/// Formats a value: strings verbatim, everything else as untyped JSON.
fn text(value: &AttributeValue) -> String {
    match value {
        AttributeValue::S(text) => text.clone(),
        AttributeValue::B(bytes) => BASE64.encode(bytes),
        other => plain(other),
    }
}

fn plain(value: &AttributeValue) -> String {
    let quoted = |text: &str| Value::from(text).to_string();
    let list = |values: Vec<String>| format!("[{}]", values.join(","));
    match value {
        AttributeValue::S(text) => quoted(text),
        // As text: it may have more digits than JSON libraries keep.
        AttributeValue::N(number) => number.to_string(),
        AttributeValue::B(bytes) => quoted(&BASE64.encode(bytes)),
        AttributeValue::Bool(flag) => flag.to_string(),
        AttributeValue::Null => "null".to_owned(),
        AttributeValue::M(entries) => {
            let entry = |entry: &Attribute| format!("{}:{}", quoted(&entry.name), plain(&entry.value));
            format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(","))
        }
        AttributeValue::L(values) => list(values.iter().map(plain).collect()),
        AttributeValue::Ss(texts) => list(texts.iter().map(|text| quoted(text)).collect()),
        AttributeValue::Ns(numbers) => list(numbers.iter().map(ToString::to_string).collect()),
        AttributeValue::Bs(blobs) => list(blobs.iter().map(|bytes| quoted(&BASE64.encode(bytes))).collect()),
    }
}

fn on_one_line(text: &str) -> String {
    text.replace('\n', "\\n").replace('\t', "\\t")
}

/// Formats a value on one line, truncated if long.
pub fn cell(value: Option<&AttributeValue>) -> String {
    let text = value.map(text).unwrap_or_default();
    match text.char_indices().nth(CELL_CHARACTERS_MAX) {
        Some((end, _)) => on_one_line(&text[..end]) + "…",
        None => on_one_line(&text),
    }
}

/// Shows items as they come, a page at a time.
pub struct ItemPrinter<'a> {
    output: Output,
    schema: &'a KeySchema,
    /// Whether there was an item.
    any: bool,
}

impl<'a> ItemPrinter<'a> {
    pub fn new(output: Output, schema: &'a KeySchema) -> ItemPrinter<'a> {
        ItemPrinter { output, schema, any: false }
    }

    /// Prints more items. Returns false if stdout is closed.
    ///
    /// # Errors
    /// They cannot be printed.
    pub fn show(&mut self, items: &[Attributes]) -> Result<bool, CommandError> {
        if items.is_empty() {
            return Ok(true);
        }
        let text = match self.output {
            Output::Json => self.as_json(items)?,
            // Columns are sized per page, so that output can stream.
            Output::Table => format!("{}{}", if self.any { "\n" } else { "" }, self.table(items)),
        };
        self.any = true;
        Ok(print_part(&text)?)
    }

    /// Finishes the output.
    ///
    /// # Errors
    /// It cannot be printed.
    pub fn end(self) -> Result<(), CommandError> {
        let rest = match (self.output, self.any) {
            (Output::Json, true) => "]\n".to_owned(),
            (Output::Json, false) => "[]\n".to_owned(),
            (Output::Table, true) => return Ok(()),
            (Output::Table, false) => self.table(&[]),
        };
        print_part(&rest)?;
        Ok(())
    }

    /// A part of one array, with an item on each line.
    fn as_json(&self, items: &[Attributes]) -> Result<String, CommandError> {
        let mut text = String::new();
        for (at, item) in items.iter().enumerate() {
            text.push_str(if at == 0 && !self.any { "[" } else { "," });
            text.push_str(&json(&compact::encode(item))?);
            text.push('\n');
        }
        Ok(text)
    }

    fn table(&self, items: &[Attributes]) -> String {
        let names = names(items, self.schema);
        let row = |item: &Attributes| names.iter().map(|name| cell(item.get(name))).collect::<Vec<_>>();
        let rows: Vec<Vec<String>> = items.iter().map(row).collect();
        lines(&names, &rows.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::tests::table;
    use super::*;
    use evenkeel_model::Number;

    fn item(sort: u64, more: Vec<(&str, AttributeValue)>) -> Attributes {
        let keys =
            [("ship", AttributeValue::S("Evenkeel".into())), ("leg", AttributeValue::N(Number::from(sort)))];
        keys.into_iter().chain(more).collect()
    }

    #[test]
    fn items_print_in_columns_with_keys_first() {
        let table = table("ship:S", Some("leg:N"));
        let items = [
            item(1, vec![("cargo", AttributeValue::S("tea\nand more".into()))]),
            item(2, vec![("a", AttributeValue::Ss(vec!["x".into(), "y".into()]))]),
        ];
        let printer = ItemPrinter::new(Output::Table, &table.schema);
        assert_eq!(
            printer.table(&items),
            "ship      leg  a          cargo\n\
             Evenkeel  1               tea\\nand more\n\
             Evenkeel  2    [\"x\",\"y\"]\n"
        );
        assert_eq!(printer.table(&[]), "ship  leg\n");
        let long = AttributeValue::S("é".repeat(CELL_CHARACTERS_MAX + 1));
        assert_eq!(cell(Some(&long)), "é".repeat(CELL_CHARACTERS_MAX) + "…");
        assert!(
            describe(&item(1, vec![("long", long)]), &table.schema).ends_with("é\n"),
            "one item is shown whole"
        );
    }

    #[test]
    fn pages_make_one_array_of_json() {
        let table = table("ship:S", Some("leg:N"));
        let mut printer = ItemPrinter::new(Output::Json, &table.schema);
        let first = printer.as_json(&[item(1, vec![]), item(2, vec![])]).unwrap();
        printer.any = true;
        let text = first + &printer.as_json(&[item(3, vec![])]).unwrap() + "]";
        let array: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(array.as_array().map(Vec::len), Some(3));
        assert_eq!(array[2], serde_json::json!({ "ship": { "S": "Evenkeel" }, "leg": { "N": "3" } }));
    }

    #[test]
    fn values_are_human_readable() {
        let entry = |name: &str, value| Attribute { name: name.to_owned(), value };
        let cases = [
            (AttributeValue::S("a \"b\"".into()), "a \"b\""),
            (AttributeValue::B(vec![0, 1]), "AAE="),
            (AttributeValue::Null, "null"),
            (
                AttributeValue::M(vec![
                    entry(
                        "a",
                        AttributeValue::L(vec![AttributeValue::Bool(true), AttributeValue::B(vec![0, 1])]),
                    ),
                    entry("b", AttributeValue::S("a \"b\"".into())),
                ]),
                r#"{"a":[true,"AAE="],"b":"a \"b\""}"#,
            ),
        ];
        for (value, expected) in cases {
            assert_eq!(text(&value), expected);
        }
    }
}
