//! PartiQL literals.
//!
//! ```text
//! value := 'text' | [ + | - ] number | TRUE | FALSE | NULL | ? | [ value {, value} ] | { 'name': value {, …} }
//!        | << value {, value} >>
//! ```

use super::lexer::Kind;
use super::parser::{Fault, Parser, malformed};
use crate::abbreviation::listed;
use crate::attribute::check_nested_names;
use crate::decode::TOO_DEEP;
use crate::expression::operators::operand_count;
use evenkeel_model::cold::SortedSet;
use evenkeel_model::limits::NESTING_LEVELS_READ_MAX;
use evenkeel_model::value::sorted_by_name;
use evenkeel_model::{Attribute, AttributeValue, Attributes, Number};
use std::fmt::{self, Display, Formatter};

const NOT_IN_SET: &str =
    "Unsupported data type in Bag. DynamoDB only supports either numbers or strings in bags";

enum ValuePath<'p> {
    /// An item, whose attributes are each top-level values.
    Item,
    Root,
    Entry(&'p ValuePath<'p>, &'p str),
    Element(&'p ValuePath<'p>, usize),
}

impl Display for ValuePath<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            ValuePath::Item | ValuePath::Root => out.write_str("root"),
            ValuePath::Entry(map, name) => write!(out, "{map}.{name}"),
            ValuePath::Element(list, index) => write!(out, "{list}[{index}]"),
        }
    }
}

/// Whether a value is next, as opposed to a path or function.
pub fn is_value(parser: &Parser<'_>) -> bool {
    parser.peek().is_some_and(|token| match token.kind {
        Kind::Text | Kind::Number => true,
        Kind::Symbol => ["?", "+", "-", "[", "{", "<<"].contains(&token.text),
        Kind::Word => ["TRUE", "FALSE", "NULL"].iter().any(|word| token.is_word(word)),
        Kind::Name => false,
    })
}

/// A value that an attribute may have, or be compared with.
pub fn value(parser: &mut Parser<'_>) -> Result<AttributeValue, Fault> {
    let value = within(parser, NESTING_LEVELS_READ_MAX, &ValuePath::Root)?;
    check_nesting(parser, [&value]);
    Ok(value)
}

pub fn item(parser: &mut Parser<'_>) -> Result<Attributes, Fault> {
    match within(parser, NESTING_LEVELS_READ_MAX, &ValuePath::Item)? {
        AttributeValue::M(entries) => {
            check_nesting(parser, entries.iter().map(|entry| &entry.value));
            if let Err(fault) = entries.iter().try_for_each(|entry| check_nested_names(&entry.value)) {
                parser.defer(fault);
            }
            Ok(Attributes::new(entries))
        }
        other => {
            let kind = other.type_name();
            parser.defer(format!("The value of an INSERT must be an item, not of the type {kind}"));
            Ok(Attributes::default())
        }
    }
}

/// Parameters can nest too, so depth is checked after binding.
fn check_nesting<'v>(parser: &mut Parser<'_>, values: impl IntoIterator<Item = &'v AttributeValue>) {
    if !values.into_iter().all(AttributeValue::nesting_is_allowed) {
        parser.defer(TOO_DEEP);
    }
}

/// A value in which lists and maps are written `levels` deep.
fn within(parser: &mut Parser<'_>, levels: usize, path: &ValuePath<'_>) -> Result<AttributeValue, Fault> {
    let token = parser.peek().ok_or_else(|| parser.unexpected())?;
    let inner = || levels.checked_sub(1).ok_or_else(|| TOO_DEEP.to_owned());
    match (token.kind, token.text) {
        (Kind::Number, _) | (Kind::Symbol, "+" | "-") => number(parser, path).map(AttributeValue::N),
        (Kind::Symbol, "?") => Ok(parser.parameter()),
        (Kind::Text, _) => {
            parser.advance();
            Ok(AttributeValue::S(token.unquoted()))
        }
        (Kind::Symbol, "[") => {
            let levels = inner()?;
            parser.advance();
            let mut count = 0;
            let list = parser.list("]", |parser| {
                count += 1;
                within(parser, levels, &ValuePath::Element(path, count - 1))
            });
            list.map(AttributeValue::L)
        }
        (Kind::Symbol, "{") => {
            let levels = inner()?;
            parser.advance();
            let entries = parser.list("}", |parser| entry(parser, levels, path))?;
            Ok(AttributeValue::M(sorted_by_name(entries)))
        }
        (Kind::Symbol, "<<") => {
            let levels = inner()?;
            parser.advance();
            set(parser.list(">>", |parser| within(parser, levels, path))?)
        }
        _ => constant(parser, path),
    }
}

fn constant(parser: &mut Parser<'_>, path: &ValuePath<'_>) -> Result<AttributeValue, Fault> {
    if let Some(function) = parser.peek_call() {
        let name = function.text.to_ascii_lowercase();
        let position = parser.position(&function);
        return Err(format!("Unsupported data type: {name} under key {path} at {position}"));
    }
    let constants = [
        ("TRUE", AttributeValue::Bool(true)),
        ("FALSE", AttributeValue::Bool(false)),
        ("NULL", AttributeValue::Null),
    ];
    let found = constants.into_iter().find(|(word, _)| parser.accept_word(word));
    found.map(|(_, value)| value).ok_or_else(|| parser.unexpected())
}

/// A number with any signs before it.
fn number(parser: &mut Parser<'_>, path: &ValuePath<'_>) -> Result<Number, Fault> {
    let mut is_negative = false;
    let mut last = "";
    while let Some(sign) = ["+", "-"].into_iter().find(|sign| parser.accept(sign)) {
        is_negative ^= sign == "-";
        last = sign;
    }
    let token = parser.peek().filter(|token| token.kind == Kind::Number);
    let token = token.ok_or_else(|| operand_count(last, 1))?;
    parser.advance();
    let sign = if is_negative { "-" } else { "" };
    Number::parse(&format!("{sign}{}", token.text)).map_err(|error| format!("{error} under {path}"))
}

/// `'name': value`
fn entry(parser: &mut Parser<'_>, levels: usize, path: &ValuePath<'_>) -> Result<Attribute, Fault> {
    let token = parser.peek().filter(|token| token.kind == Kind::Text);
    let token = token.ok_or_else(|| parser.unexpected())?;
    parser.advance();
    if !parser.accept(":") {
        return Err(malformed("Expected COLON"));
    }
    let name = token.unquoted();
    let value = match path {
        ValuePath::Item => within(parser, levels, &ValuePath::Root),
        map => within(parser, levels, &ValuePath::Entry(map, &name)),
    }?;
    Ok(Attribute { name, value })
}

fn set(members: Vec<AttributeValue>) -> Result<AttributeValue, Fault> {
    let mut texts = Vec::new();
    let mut numbers = Vec::new();
    for member in members {
        match member {
            AttributeValue::S(text) => texts.push(text),
            AttributeValue::N(number) => numbers.push(number),
            _ => return Err(NOT_IN_SET.to_owned()),
        }
    }
    match (texts.is_empty(), numbers.is_empty()) {
        (true, true) => Err("Empty bags are not supported".to_owned()),
        (false, true) => sorted(texts).map(AttributeValue::Ss),
        (true, false) => sorted(numbers).map(AttributeValue::Ns),
        (false, false) => Err(NOT_IN_SET.to_owned()),
    }
}

fn sorted<T: Ord + Display>(mut members: Vec<T>) -> Result<Vec<T>, Fault> {
    if members.iter().collect::<SortedSet<_>>().len() < members.len() {
        let members = listed(&members, ", ");
        return Err(format!(
            "One or more parameter values were invalid: Input collection [{members}] contains duplicates."
        ));
    }
    members.sort_unstable();
    Ok(members)
}
