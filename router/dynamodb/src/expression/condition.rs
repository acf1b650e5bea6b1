//! Conditions and filters.
//!
//! ```text
//! or        := and ( OR and )*
//! and       := not ( AND not )*
//! not       := NOT* primary
//! primary   := '(' or ')' | function | operand comparator operand
//!            | operand BETWEEN operand AND operand | operand IN '(' operand ( ',' operand )* ')'
//! operand   := path | value | size '(' operand ')' | '(' operand ')'
//! function  := name '(' operand ( ',' operand )* ')'
//! ```

use super::lexer::{Kind, Token};
use super::operators::{self, TESTS, comparator, constant};
use super::parser::{Fault, InClause, Parser, Rank, parse};
use super::placeholders::Placeholders;
use crate::error::ApiError;
use evenkeel_expression::{Condition, Logic, Operand, Test};
use evenkeel_model::AttributeValue;

/// Parses the condition in a parameter, `ConditionExpression` or `FilterExpression`.
///
/// # Errors
/// DynamoDB's messages.
pub fn parse_condition(
    parameter: &str,
    source: &str,
    placeholders: &Placeholders,
) -> Result<Condition, ApiError> {
    parse(parameter, source, placeholders, parse_all)
}

pub(super) fn parse_all(parser: &mut Parser<'_>) -> Result<Condition, Fault> {
    let mut condition = Condition::default();
    or(parser, &mut condition)?;
    Ok(condition)
}

fn or(parser: &mut Parser<'_>, out: &mut Condition) -> Result<(), Fault> {
    and(parser, out)?;
    while parser.accept_keyword("OR") {
        parser.operator()?;
        and(parser, out)?;
        out.combine(Logic::Or);
    }
    Ok(())
}

fn and(parser: &mut Parser<'_>, out: &mut Condition) -> Result<(), Fault> {
    not(parser, out)?;
    while parser.accept_keyword("AND") {
        parser.operator()?;
        not(parser, out)?;
        out.combine(Logic::And);
    }
    Ok(())
}

fn not(parser: &mut Parser<'_>, out: &mut Condition) -> Result<(), Fault> {
    let mut count = 0;
    while parser.accept_keyword("NOT") {
        parser.operator()?;
        count += 1;
    }
    primary(parser, out)?;
    for _ in 0..count {
        out.combine(Logic::Not);
    }
    Ok(())
}

fn primary(parser: &mut Parser<'_>, out: &mut Condition) -> Result<(), Fault> {
    let compared = parser.after_brackets().is_some_and(|token| compares(&token));
    if parser.is_symbol("(") && !compared {
        let count = parser.open()?;
        or(parser, out)?;
        return parser.close(count);
    }
    let test = match parser.peek_call() {
        Some(name) if name != "size" && !compared => function(parser, name)?,
        _ => comparison(parser)?,
    };
    out.test(test);
    parser.end_clause();
    Ok(())
}

/// Whether this token implies that an operand precedes it.
fn compares(token: &Token<'_>) -> bool {
    match token.kind {
        Kind::Symbol => comparator(token.text).is_some(),
        _ => token.is_keyword("BETWEEN") || token.is_keyword("IN"),
    }
}

/// The operands of a function; no function takes more than two.
struct Arguments {
    first: Operand,
    second: Operand,
}

/// Parses the operands of a function; `wanted` is how many it takes.
fn arguments(parser: &mut Parser<'_>, name: &str, wanted: usize) -> Result<Arguments, Fault> {
    parser.operator()?;
    parser.advance();
    parser.advance();
    let first = operand(parser)?;
    let mut second = None;
    let mut count = 1;
    while parser.accept(",") {
        let next = operand(parser)?;
        second.get_or_insert(next);
        count += 1;
    }
    parser.expect(")")?;
    if count != wanted {
        parser.defer_in_clause(InClause::Operands, operators::operand_count(name, count));
    }
    Ok(Arguments { first, second: second.unwrap_or(Operand::Value(AttributeValue::Null)) })
}

fn function(parser: &mut Parser<'_>, name: &str) -> Result<Test, Fault> {
    if !TESTS.contains(&name) {
        return misplaced(parser, name).map(|()| constant(false));
    }
    let Arguments { first, second } = arguments(parser, name, operators::arity(name))?;
    Ok(operators::function(parser, name, first, second))
}

/// Records a misplaced function and consumes the call.
fn misplaced(parser: &mut Parser<'_>, name: &str) -> Result<(), Fault> {
    let (rank, what) = match name {
        "if_not_exists" | "list_append" => {
            (Rank::MisusedFunction, "The function is not allowed in a condition expression")
        }
        _ if TESTS.contains(&name) => {
            (Rank::MisusedFunction, "The function is not allowed to be used this way in an expression")
        }
        _ => (Rank::UnknownFunction, "Invalid function name"),
    };
    parser.defer(rank, format!("{what}; function: {name}"));
    arguments(parser, name, 0).map(drop)
}

fn operand(parser: &mut Parser<'_>) -> Result<Operand, Fault> {
    if parser.is_value() {
        return parser.value().map(Operand::Value);
    }
    if parser.is_symbol("(") {
        let count = parser.open()?;
        let inner = operand(parser)?;
        parser.close(count)?;
        return Ok(inner);
    }
    match parser.peek_call() {
        Some("size") => size(parser),
        Some(name) => misplaced(parser, name).map(|()| Operand::Value(AttributeValue::Null)),
        None => parser.path().map(Operand::Path),
    }
}

fn size(parser: &mut Parser<'_>) -> Result<Operand, Fault> {
    let of = arguments(parser, "size", 1)?.first;
    let size = operators::size(parser, of);
    parser.size_of_constant |= !matches!(size, Operand::Size(_));
    Ok(size)
}

fn comparison(parser: &mut Parser<'_>) -> Result<Test, Fault> {
    let first = operand(parser)?;
    if parser.accept_keyword("BETWEEN") {
        parser.operator()?;
        let low = operand(parser)?;
        if !parser.accept_keyword("AND") {
            return Err(parser.unexpected());
        }
        let high = operand(parser)?;
        return Ok(operators::between(parser, first, low, high));
    }
    if parser.accept_keyword("IN") {
        parser.operator()?;
        return one_of(parser, first);
    }
    let token = parser.peek().filter(|token| token.kind == Kind::Symbol);
    let symbol = token.map_or("", |token| token.text);
    let Some(comparator) = comparator(symbol) else { return Err(parser.unexpected()) };
    parser.operator()?;
    parser.advance();
    let second = operand(parser)?;
    Ok(operators::compare(parser, (symbol, comparator), first, second))
}

fn one_of(parser: &mut Parser<'_>, first: Operand) -> Result<Test, Fault> {
    parser.expect("(")?;
    let mut list = vec![operand(parser)?];
    while parser.accept(",") {
        list.push(operand(parser)?);
    }
    parser.expect(")")?;
    Ok(operators::one_of(parser, first, list))
}
