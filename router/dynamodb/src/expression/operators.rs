//! Semantics of operators and functions. Expressions and PartiQL share them, so that both produce the same programs and
//! reject the same operands.

use super::parser::{Fault, InClause};
use evenkeel_expression::{Comparator, Operand, SetOperand, Step, Test, Update, size_of_constant};
use evenkeel_model::{AttributeValue, Number};
use std::cmp::Ordering;

/// The functions that are conditions by themselves.
pub const TESTS: [&str; 5] =
    ["attribute_exists", "attribute_not_exists", "attribute_type", "begins_with", "contains"];
const IN_OPERANDS_MAX: usize = 100;

/// Collects semantic errors, which are reported only if the syntax is valid.
pub trait Faults {
    fn defer_error(&mut self, kind: InClause, fault: Fault);

    fn type_error(&mut self, operator: &str, operand: &AttributeValue) {
        let fault = format!(
            "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {}",
            operand.type_name()
        );
        self.defer_error(InClause::Other, fault);
    }
}

pub fn arity(test: &str) -> usize {
    if test.ends_with("exists") { 1 } else { 2 }
}

pub fn operand_count(name: &str, count: usize) -> Fault {
    format!(
        "Incorrect number of operands for operator or function; operator or function: {name}, number of operands: {count}"
    )
}

fn requires_path(name: &str) -> Fault {
    format!("Operator or function requires a document path; operator or function: {name}")
}

pub fn comparator(symbol: &str) -> Option<Comparator> {
    Some(match symbol {
        "=" => Comparator::Equal,
        "<>" => Comparator::NotEqual,
        "<" => Comparator::Less,
        "<=" => Comparator::LessOrEqual,
        ">" => Comparator::Greater,
        ">=" => Comparator::GreaterOrEqual,
        _ => return None,
    })
}

/// A test whose outcome is known.
pub fn constant(holds: bool) -> Test {
    let value = |value| Operand::Value(AttributeValue::Bool(value));
    Test::Compare(Comparator::Equal, value(holds), value(true))
}

/// One of [`TESTS`]. Those that take one operand ignore the second.
pub fn function(faults: &mut impl Faults, name: &str, first: Operand, second: Operand) -> Test {
    match (name, first) {
        ("attribute_exists", Operand::Path(path)) => Test::Exists(path),
        ("attribute_not_exists", Operand::Path(path)) => Test::NotExists(path),
        ("attribute_type", value) => of_type(faults, value, second),
        ("begins_with", value) => begins_with(faults, value, second),
        ("contains", value) => contains(faults, value, second),
        _ => {
            faults.defer_error(InClause::Other, requires_path(name));
            constant(false)
        }
    }
}

fn begins_with(faults: &mut impl Faults, value: Operand, prefix: Operand) -> Test {
    for operand in [&value, &prefix] {
        match operand {
            Operand::Value(AttributeValue::S(_) | AttributeValue::B(_)) | Operand::Path(_) => {}
            Operand::Value(value) => faults.type_error("begins_with", value),
            Operand::Size(_) => faults.type_error("begins_with", &AttributeValue::N(Number::ZERO)),
        }
    }
    Test::BeginsWith(value, prefix)
}

fn contains(faults: &mut impl Faults, value: Operand, element: Operand) -> Test {
    if let (Operand::Path(one), Operand::Path(two)) = (&value, &element)
        && one == two
    {
        let steps: Vec<String> = one.steps().iter().map(print_step).collect();
        let one = steps.join(".");
        let fault = format!(
            "The first operand must be distinct from the remaining operands for this operator or function; operator: contains, first operand: [{one}]"
        );
        faults.defer_error(InClause::Distinct, fault);
    }
    Test::Contains(value, element)
}

fn print_step(step: &Step) -> String {
    match step {
        Step::Name(name) => name.clone(),
        Step::Index(index) => format!("[{index}]"),
    }
}

fn of_type(faults: &mut impl Faults, value: Operand, name: Operand) -> Test {
    const TYPES: [&str; 10] = ["B", "NULL", "SS", "BOOL", "L", "BS", "N", "NS", "S", "M"];
    let wanted = match &name {
        Operand::Value(AttributeValue::S(name)) => name.as_str(),
        Operand::Value(other) => {
            faults.type_error("attribute_type", other);
            return constant(false);
        }
        Operand::Path(_) | Operand::Size(_) => {
            let fault = "Second operand of the attribute_type function must be an expression attribute value";
            faults.defer_error(InClause::Other, fault.to_owned());
            return constant(false);
        }
    };
    if !TYPES.contains(&wanted) {
        let types = TYPES.join(",");
        let fault = format!("Invalid attribute type name found; type: {wanted}, valid types: {{{types}}}");
        faults.defer_error(InClause::Other, fault);
    }
    match value {
        Operand::Path(path) => Test::Type(path, name),
        Operand::Value(value) => constant(value.type_name() == wanted),
        // A size, if there is one, is a number and not negative.
        Operand::Size(_) if wanted == "N" => {
            Test::Compare(Comparator::GreaterOrEqual, value, Operand::Value(AttributeValue::N(Number::ZERO)))
        }
        Operand::Size(_) => constant(false),
    }
}

/// The size of an operand; folded if it is constant.
pub fn size(faults: &mut impl Faults, of: Operand) -> Operand {
    let sized = match of {
        Operand::Path(path) => return Operand::Size(path),
        Operand::Value(value) => value,
        Operand::Size(_) => AttributeValue::N(Number::ZERO),
    };
    let size = size_of_constant(&sized);
    if size.is_none() {
        faults.type_error("size", &sized);
    }
    Operand::Value(AttributeValue::N(size.unwrap_or(Number::ZERO)))
}

pub fn compare(
    faults: &mut impl Faults,
    (symbol, comparator): (&str, Comparator),
    first: Operand,
    second: Operand,
) -> Test {
    if !matches!(comparator, Comparator::Equal | Comparator::NotEqual) {
        for operand in [&first, &second] {
            if let Operand::Value(value) = operand
                && !has_order(value)
            {
                faults.type_error(symbol, value);
            }
        }
    }
    Test::Compare(comparator, first, second)
}

fn has_order(value: &AttributeValue) -> bool {
    matches!(value, AttributeValue::S(_) | AttributeValue::N(_) | AttributeValue::B(_))
}

/// `value IN (list)`
pub fn one_of(faults: &mut impl Faults, value: Operand, list: Vec<Operand>) -> Test {
    if list.len() > IN_OPERANDS_MAX {
        let count = list.len();
        let fault =
            format!("The IN operator is provided with too many operands; number of operands: {count}");
        faults.defer_error(InClause::Operands, fault);
    }
    Test::In(value, list)
}

/// `value BETWEEN low AND high`. Bounds that are both constants must be of one type, and in order.
pub fn between(faults: &mut impl Faults, value: Operand, low: Operand, high: Operand) -> Test {
    if let (Operand::Value(low), Operand::Value(high)) = (&low, &high) {
        check_bounds(faults, low, high);
    }
    Test::Between(value, low, high)
}

fn check_bounds(faults: &mut impl Faults, low: &AttributeValue, high: &AttributeValue) {
    for bound in [low, high] {
        if !has_order(bound) {
            return faults.type_error("BETWEEN", bound);
        }
    }
    match low.order(high) {
        Some(Ordering::Less | Ordering::Equal) => {}
        Some(Ordering::Greater) => faults.defer_error(InClause::Other, bounds_out_of_order(low, high)),
        None => {
            let fault = format!(
                "The BETWEEN operator requires same data type for lower and upper bounds; {}",
                print_bounds(low, high)
            );
            faults.defer_error(InClause::Other, fault);
        }
    }
}

pub fn bounds_out_of_order(low: &AttributeValue, high: &AttributeValue) -> String {
    format!(
        "The BETWEEN operator requires upper bound to be greater than or equal to lower bound; {}",
        print_bounds(low, high)
    )
}

fn print_bounds(low: &AttributeValue, high: &AttributeValue) -> String {
    format!(
        "lower bound operand: AttributeValue: {{{}}}, upper bound operand: AttributeValue: {{{}}}",
        print(low),
        print(high)
    )
}

/// A value as DynamoDB prints it in messages.
fn print(value: &AttributeValue) -> String {
    use base64::Engine as _;
    match value {
        AttributeValue::S(text) => format!("S:{text}"),
        AttributeValue::N(number) => format!("N:{number}"),
        AttributeValue::B(bytes) => {
            format!("B:{}", base64::engine::general_purpose::STANDARD.encode(bytes))
        }
        other => other.type_name().to_owned(),
    }
}

/// `first + second` or `first - second` of an update.
pub fn sum(faults: &mut impl Faults, update: &mut Update, symbol: &str, first: u16, second: u16) -> u16 {
    for operand in [first, second] {
        check_operand(faults, update, operand, symbol, |value| matches!(value, AttributeValue::N(_)));
    }
    let sum = if symbol == "+" { SetOperand::Plus(first, second) } else { SetOperand::Minus(first, second) };
    update.operand(sum)
}

pub fn list_append(faults: &mut impl Faults, update: &mut Update, first: u16, second: u16) -> u16 {
    for operand in [first, second] {
        check_operand(faults, update, operand, "list_append", |value| matches!(value, AttributeValue::L(_)));
    }
    update.operand(SetOperand::ListAppend(first, second))
}

pub fn if_not_exists(faults: &mut impl Faults, update: &mut Update, first: u16, second: u16) -> u16 {
    match update.operands[usize::from(first)].clone() {
        SetOperand::Path(path) => update.operand(SetOperand::IfNotExists(path, second)),
        _ => {
            faults.defer_error(InClause::Other, requires_path("if_not_exists"));
            second
        }
    }
}

/// Records an error for a constant operand of a disallowed type.
fn check_operand(
    faults: &mut impl Faults,
    update: &Update,
    operand: u16,
    operator: &str,
    allowed: impl Fn(&AttributeValue) -> bool,
) {
    if let SetOperand::Value(value) = &update.operands[usize::from(operand)]
        && !allowed(value)
    {
        faults.type_error(operator, value);
    }
}
