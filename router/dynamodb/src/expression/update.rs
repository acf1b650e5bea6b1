//! Update expressions.
//!
//! ```text
//! update  := section+
//! section := SET path '=' value ( ',' path '=' value )* | REMOVE path ( ',' path )*
//!          | ADD path :value ( ',' path :value )* | DELETE path :value ( ',' path :value )*
//! value   := operand ( ( '+' | '-' ) operand )?
//! operand := path | :value | '(' value ')' | if_not_exists '(' path ',' operand ')'
//!          | list_append '(' operand ',' operand ')'
//! ```

use super::operators;
use super::parser::{Fault, InClause, Parser, Rank, overlap, parse};
use super::placeholders::Placeholders;
use crate::error::ApiError;
use evenkeel_expression::{Action, Path, SetOperand, Update};
use evenkeel_model::AttributeValue;

const SECTIONS: [&str; 4] = ["SET", "REMOVE", "ADD", "DELETE"];

/// Parses an update expression.
///
/// # Errors
/// DynamoDB's messages.
pub fn parse_update(source: &str, placeholders: &Placeholders) -> Result<Update, ApiError> {
    parse("UpdateExpression", source, placeholders, |parser| {
        let mut update = Update::default();
        let mut seen = Vec::new();
        loop {
            let section = SECTIONS.into_iter().find(|section| parser.is_keyword(section));
            let section = section.ok_or_else(|| parser.unexpected())?;
            if seen.contains(&section) {
                return Err(format!(
                    "The \"{section}\" section can only be used once in an update expression;"
                ));
            }
            seen.push(section);
            parser.advance();
            loop {
                let action = action(parser, section, &mut update)?;
                update.actions.push(action);
                if !parser.accept(",") {
                    break;
                }
            }
            if parser.peek().is_none() {
                break;
            }
        }
        let mut actions: Vec<&Action> = update.actions.iter().collect();
        actions.sort_by_key(|action| rank(action));
        for action in &actions {
            check_section_operand(parser, action);
        }
        let targets: Vec<&Path> = actions.into_iter().map(Action::path).collect();
        if let Some(fault) = overlap(&targets) {
            parser.defer_in_clause(InClause::Other, fault);
        }
        Ok(update)
    })
}

/// The order in which sections report path errors.
fn rank(action: &Action) -> u8 {
    match action {
        Action::Set(..) => 0,
        Action::Remove(_) => 1,
        Action::Add(..) => 2,
        Action::Delete(..) => 3,
    }
}

fn action(parser: &mut Parser<'_>, section: &str, update: &mut Update) -> Result<Action, Fault> {
    let path = parser.path()?;
    match section {
        "SET" => {
            parser.expect("=")?;
            let value = value(parser, update)?;
            Ok(Action::Set(path, value))
        }
        "REMOVE" => Ok(Action::Remove(path)),
        "ADD" => {
            let value = parser.value()?;
            Ok(Action::Add(path, value))
        }
        _ => {
            let value = parser.value()?;
            Ok(Action::Delete(path, value))
        }
    }
}

fn is_set(value: &AttributeValue) -> bool {
    matches!(value, AttributeValue::Ss(_) | AttributeValue::Ns(_) | AttributeValue::Bs(_))
}

/// Records an invalid operand of ADD or DELETE. These errors spell out type names, and precede those of SET operands.
fn check_section_operand(parser: &mut Parser<'_>, action: &Action) {
    let (section, value) = match action {
        Action::Add(_, value) if !matches!(value, AttributeValue::N(_)) && !is_set(value) => ("ADD", value),
        Action::Delete(_, value) if !is_set(value) => ("DELETE", value),
        _ => return,
    };
    let spelled = match value {
        AttributeValue::S(_) => "STRING",
        AttributeValue::N(_) => "NUMBER",
        AttributeValue::B(_) => "Binary",
        AttributeValue::L(_) => "LIST",
        AttributeValue::M(_) => "MAP",
        other => other.type_name(),
    };
    let fault = format!(
        "Incorrect operand type for operator or function; operator: {section}, operand type: {spelled}, typeSet: ALLOWED_FOR_ADD_OPERAND"
    );
    parser.defer_in_clause(InClause::Operands, fault);
}

fn value(parser: &mut Parser<'_>, update: &mut Update) -> Result<u16, Fault> {
    let first = operand(parser, update)?;
    for symbol in ["+", "-"] {
        if parser.accept(symbol) {
            parser.operator()?;
            let second = operand(parser, update)?;
            return Ok(operators::sum(parser, update, symbol, first, second));
        }
    }
    Ok(first)
}

fn operand(parser: &mut Parser<'_>, update: &mut Update) -> Result<u16, Fault> {
    if parser.is_value() {
        let value = parser.value()?;
        return Ok(update.operand(SetOperand::Value(value)));
    }
    if parser.is_symbol("(") {
        let count = parser.open()?;
        let inner = value(parser, update)?;
        parser.close(count)?;
        return Ok(inner);
    }
    match parser.peek_call() {
        Some(name) => function(parser, update, name),
        None => {
            let path = parser.path()?;
            Ok(update.operand(SetOperand::Path(path)))
        }
    }
}

fn function(parser: &mut Parser<'_>, update: &mut Update, name: &str) -> Result<u16, Fault> {
    if name != "if_not_exists" && name != "list_append" {
        let (rank, what) = if is_condition_function(name) {
            (Rank::MisusedFunction, "The function is not allowed in an update expression")
        } else {
            (Rank::UnknownFunction, "Invalid function name")
        };
        parser.defer(rank, format!("{what}; function: {name}"));
    }
    parser.operator()?;
    parser.advance();
    parser.advance();
    let first = operand(parser, update)?;
    let mut second = None;
    let mut count = 1;
    while parser.accept(",") {
        let next = operand(parser, update)?;
        second.get_or_insert(next);
        count += 1;
    }
    parser.expect(")")?;
    let (Some(second), 2) = (second, count) else {
        parser.defer_in_clause(InClause::Other, operators::operand_count(name, count));
        return Ok(first);
    };
    if name != "list_append" {
        return Ok(operators::if_not_exists(parser, update, first, second));
    }
    for operand in [first, second] {
        if let SetOperand::ListAppend(..) = update.operands[usize::from(operand)] {
            let fault =
                "The function is not allowed to be used this way in an expression; function: list_append";
            parser.defer(Rank::MisusedFunction, fault);
        }
    }
    Ok(operators::list_append(parser, update, first, second))
}

fn is_condition_function(name: &str) -> bool {
    ["attribute_exists", "attribute_not_exists", "attribute_type", "begins_with", "contains", "size"]
        .contains(&name)
}
