//! WHERE conditions.
//!
//! ```text
//! condition := and { OR and }          and := not { AND not }          not := { NOT } comparison
//! comparison := operand [ ( = | <> | != | < | <= | > | >= ) operand | [ NOT ] BETWEEN operand AND operand
//!                         | [ NOT ] IN ( [ operand {, operand} ] ) | IS [ NOT ] ( MISSING | type ) ]
//! operand := value | path | function ( operand {, operand} ) | ( condition )
//! ```

use super::lexer::Token;
use super::parser::{Fault, Parser, malformed};
use super::value::{is_value, value};
use crate::expression::operators::{self, TESTS, arity, comparator, constant, operand_count};
use evenkeel_expression::{Condition, Logic, Operand, Test};
use evenkeel_model::AttributeValue;

/// The type names after IS, and their DynamoDB equivalents.
const TYPES: [(&str, &str); 9] = [
    ("NULL", "NULL"),
    ("BOOLEAN", "BOOL"),
    ("BOOL", "BOOL"),
    ("STRING", "S"),
    ("NUMERIC", "N"),
    ("BLOB", "B"),
    ("STRUCT", "M"),
    ("TUPLE", "M"),
    ("LIST", "L"),
];

#[derive(Clone, Debug, PartialEq)]
pub enum Where {
    Test(Test),
    Not(Box<Where>),
    /// A non-empty conjunction.
    And(Vec<Where>),
    /// A non-empty disjunction.
    Or(Vec<Where>),
}

impl Where {
    /// The conjuncts.
    pub fn terms(&self) -> Vec<&Where> {
        match self {
            Where::And(parts) => parts.iter().flat_map(Where::terms).collect(),
            one => vec![one],
        }
    }

    pub fn to_condition(&self) -> Condition {
        let mut condition = Condition::default();
        self.append_to(&mut condition);
        condition
    }

    fn append_to(&self, condition: &mut Condition) {
        let (parts, logic) = match self {
            Where::Test(test) => return condition.test(test.clone()),
            Where::Not(part) => {
                part.append_to(condition);
                return condition.combine(Logic::Not);
            }
            Where::And(parts) => (parts, Logic::And),
            Where::Or(parts) => (parts, Logic::Or),
        };
        for (number, part) in parts.iter().enumerate() {
            part.append_to(condition);
            if number > 0 {
                condition.combine(logic);
            }
        }
    }
}

enum ParsedTerm {
    Operand(Operand),
    Condition(Where),
}

pub fn condition(parser: &mut Parser<'_>) -> Result<Where, Fault> {
    let found = or(parser)?;
    Ok(truth(parser, found, "WHERE clause must contain an expression that resolves to a boolean"))
}

/// Returns a boolean subexpression; otherwise records `fault`.
fn truth(parser: &mut Parser<'_>, found: ParsedTerm, fault: &str) -> Where {
    match found {
        ParsedTerm::Condition(condition) => condition,
        ParsedTerm::Operand(_) => {
            parser.defer(fault);
            Where::Test(constant(false))
        }
    }
}

fn or(parser: &mut Parser<'_>) -> Result<ParsedTerm, Fault> {
    combined(parser, "OR", and, Where::Or)
}

fn and(parser: &mut Parser<'_>) -> Result<ParsedTerm, Fault> {
    combined(parser, "AND", not, Where::And)
}

fn combined(
    parser: &mut Parser<'_>,
    word: &str,
    part: fn(&mut Parser<'_>) -> Result<ParsedTerm, Fault>,
    all: fn(Vec<Where>) -> Where,
) -> Result<ParsedTerm, Fault> {
    const FAULT: &str = "The arguments to AND/OR must be Expressions";
    let first = part(parser)?;
    if !parser.is_words(&[word]) {
        return Ok(first);
    }
    let mut parts = vec![truth(parser, first, FAULT)];
    while parser.accept_word(word) {
        parser.infix()?;
        let next = part(parser)?;
        parts.push(truth(parser, next, FAULT));
    }
    Ok(ParsedTerm::Condition(all(parts)))
}

fn not(parser: &mut Parser<'_>) -> Result<ParsedTerm, Fault> {
    let mut count = 0;
    while parser.accept_word("NOT") {
        parser.operator()?;
        count += 1;
    }
    let found = comparison(parser)?;
    if count == 0 {
        return Ok(found);
    }
    let condition = truth(parser, found, "The argument to NOT must be a Type or Expression");
    Ok(ParsedTerm::Condition(negated(condition, count % 2 == 1)))
}

fn negated(condition: Where, is_negated: bool) -> Where {
    if is_negated { Where::Not(Box::new(condition)) } else { condition }
}

fn comparison(parser: &mut Parser<'_>) -> Result<ParsedTerm, Fault> {
    let first = match primary(parser)? {
        ParsedTerm::Operand(operand) => operand,
        ParsedTerm::Condition(condition) => return compared(parser, condition).map(ParsedTerm::Condition),
    };
    let is_negated = ["IN", "BETWEEN"].into_iter().any(|word| parser.is_words(&["NOT", word]));
    if is_negated {
        parser.advance();
        parser.operator()?;
    }
    let test = if parser.accept_word("BETWEEN") {
        between(parser, first)?
    } else if parser.accept_word("IN") {
        parser.infix()?;
        one_of(parser, first)?
    } else if parser.accept_word("IS") {
        return is(parser, first).map(ParsedTerm::Condition);
    } else {
        // The expression language has only one spelling of this operator.
        let symbol = parser.peek().map_or("", |token| if token.text == "!=" { "<>" } else { token.text });
        let Some(comparator) = comparator(symbol) else {
            return check_operator(parser).map(|()| ParsedTerm::Operand(first));
        };
        parser.advance();
        parser.infix()?;
        let second = operand(parser)?;
        operators::compare(parser, (symbol, comparator), first, second)
    };
    Ok(ParsedTerm::Condition(negated(Where::Test(test), is_negated)))
}

/// A condition that may be compared with TRUE or FALSE.
fn compared(parser: &mut Parser<'_>, condition: Where) -> Result<Where, Fault> {
    let symbols = [("=", true), ("<>", false), ("!=", false)];
    let Some((_, is_equal)) = symbols.into_iter().find(|(symbol, _)| parser.accept(symbol)) else {
        return Ok(condition);
    };
    parser.infix()?;
    let is_true = parser.accept_word("TRUE");
    if !is_true && !parser.accept_word("FALSE") {
        return Err(parser.unexpected());
    }
    Ok(negated(condition, is_true != is_equal))
}

/// Rejects infix operators that conditions do not support.
fn check_operator(parser: &Parser<'_>) -> Result<(), Fault> {
    let is_one =
        |token: &Token<'_>| ["+", "-", "*", "/", "%", "||"].contains(&token.text) || token.is_word("LIKE");
    let Some(token) = parser.peek().filter(is_one) else { return Ok(()) };
    let operator = token.text.to_ascii_lowercase();
    Err(format!("Unsupported operator in Condition Expression. Operator: {operator}"))
}

fn between(parser: &mut Parser<'_>, value: Operand) -> Result<Test, Fault> {
    parser.infix()?;
    let low = operand(parser)?;
    if !parser.accept_word("AND") {
        return Err(malformed("Expected AND keyword"));
    }
    if parser.peek().is_none() {
        return Err(malformed("Expected expression after AND"));
    }
    let high = operand(parser)?;
    Ok(operators::between(parser, value, low, high))
}

fn one_of(parser: &mut Parser<'_>, value: Operand) -> Result<Test, Fault> {
    let list = if parser.accept("[") {
        parser.list("]", operand)?
    } else if parser.is("(") {
        parser.in_brackets(|parser| parser.list(")", operand))?
    } else {
        return Err(parser.unexpected());
    };
    Ok(operators::one_of(parser, value, list))
}

fn is(parser: &mut Parser<'_>, operand: Operand) -> Result<Where, Fault> {
    parser.operator()?;
    let is_negated = parser.accept_word("NOT");
    let text = |name: &str| Operand::Value(AttributeValue::S(name.to_owned()));
    let (function, argument) = if parser.accept_word("MISSING") {
        ("attribute_not_exists", text(""))
    } else {
        let found = TYPES.into_iter().find(|(word, _)| parser.accept_word(word));
        let (_, name) = found.ok_or_else(|| malformed("Expected type name"))?;
        ("attribute_type", text(name))
    };
    let test = operators::function(parser, function, operand, argument);
    Ok(negated(Where::Test(test), is_negated))
}

fn operand(parser: &mut Parser<'_>) -> Result<Operand, Fault> {
    let found = primary(parser)?;
    check_operator(parser)?;
    Ok(match found {
        ParsedTerm::Operand(operand) => operand,
        ParsedTerm::Condition(_) => {
            parser.defer("A condition is not allowed as an operand");
            Operand::Value(AttributeValue::Null)
        }
    })
}

fn primary(parser: &mut Parser<'_>) -> Result<ParsedTerm, Fault> {
    if parser.is("(") {
        return parser.in_brackets(|parser| {
            let found = or(parser)?;
            parser.expect(")").map(|()| found)
        });
    }
    if is_value(parser) {
        return value(parser).map(|value| ParsedTerm::Operand(Operand::Value(value)));
    }
    match parser.peek_call() {
        Some(function) => call(parser, &function),
        None => parser.path().map(|path| ParsedTerm::Operand(Operand::Path(path))),
    }
}

fn call(parser: &mut Parser<'_>, function: &Token<'_>) -> Result<ParsedTerm, Fault> {
    let name = function.text.to_ascii_lowercase();
    parser.operator()?;
    parser.advance();
    let operands = parser.in_brackets(|parser| parser.list(")", operand))?;
    let is_test = TESTS.contains(&name.as_str());
    if !is_test && name != "size" {
        let position = parser.position(function);
        parser.defer(format!("Unrecognized function: {name} at {position}"));
    }
    let wanted = if is_test { arity(&name) } else { 1 };
    if operands.len() != wanted {
        parser.defer(operand_count(&name, operands.len()));
    }
    let mut operands = operands.into_iter();
    let mut next = || operands.next().unwrap_or(Operand::Value(AttributeValue::Null));
    let first = next();
    let second = next();
    Ok(if is_test {
        ParsedTerm::Condition(Where::Test(operators::function(parser, &name, first, second)))
    } else {
        ParsedTerm::Operand(operators::size(parser, first))
    })
}
