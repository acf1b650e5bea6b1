//! Conditions on items, built into the programs that nodes run.
//!
//! ```text
//! attribute("ship").equals("Meteor").and(attribute("cargo").entry("tons").at_most(40))
//! ```

use super::value::{ToValue, is_empty_set, null_if_empty_set};
use evenkeel_caller::{Error, ItemFault};
use evenkeel_expression::{
    Comparator, Condition as Program, Logic, OPERATORS_MAX, Operand, Path, Step, Test,
};
use evenkeel_model::limits::ENCODED_ITEM_BYTES_MAX;
use evenkeel_wire::BODY_BYTES_MAX;
use std::ops::Not;

/// Maximum values for [`AttributePath::one_of`], as in DynamoDB.
const ONE_OF_MAX: usize = 100;
/// Largest program that is sent.
const PROGRAM_BYTES_MAX: usize = 7 * 1024 * 1024;

const _: () = assert!(PROGRAM_BYTES_MAX > ENCODED_ITEM_BYTES_MAX, "a program can set any item's attributes");
const _: () =
    assert!(2 * PROGRAM_BYTES_MAX + 64 * 1024 < BODY_BYTES_MAX, "an update on a condition fits in a frame");

/// The path to an attribute or nested value. A string is one attribute name, even if it contains dots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributePath(Path);

/// The size of a value: the characters of a string, the bytes of a binary, or how many elements there are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeSize(Path);

/// A predicate on an item, used as a write condition or as a query or scan filter.
#[derive(Clone, Debug)]
pub struct Condition(Result<Program, ItemFault>);

/// The attribute of this name.
pub fn attribute(name: impl Into<String>) -> AttributePath {
    AttributePath(Path::attribute(name))
}

impl From<&str> for AttributePath {
    fn from(name: &str) -> AttributePath {
        attribute(name)
    }
}

impl From<String> for AttributePath {
    fn from(name: String) -> AttributePath {
        attribute(name)
    }
}

/// Formats a path for errors: `cargo.tons[2]`.
pub(super) fn shown(path: &Path) -> String {
    let steps = path.steps().iter().map(|step| match step {
        Step::Name(name) => format!(".{name}"),
        Step::Index(index) => format!("[{index}]"),
    });
    steps.collect::<String>().split_off(1)
}

/// Comparisons, which attributes and sizes have in common.
macro_rules! comparisons {
    ($($(#[$doc:meta])* $name:ident => $comparator:ident;)*) => {
        impl AttributePath {
            $($(#[$doc])*
            pub fn $name(self, value: impl ToValue) -> Condition {
                self.compared(Comparator::$comparator, value)
            })*
        }

        impl AttributeSize {
            $($(#[$doc])*
            pub fn $name(self, value: impl ToValue) -> Condition {
                AttributePath(self.0).tested(value, |path, value| {
                    Test::Compare(Comparator::$comparator, Operand::Size(path), value)
                })
            })*
        }
    };
}

comparisons! {
    /// Exists and equals the value. An empty [`Set`](crate::Set) equals a missing attribute.
    equals => Equal;
    /// Differs from the value, or is missing.
    differs_from => NotEqual;
    /// Has the same type and is less than the value.
    less_than => Less;
    /// Has the same type and is at most the value.
    at_most => LessOrEqual;
    /// Has the same type and is greater than the value.
    greater_than => Greater;
    /// Has the same type and is at least the value.
    at_least => GreaterOrEqual;
}

impl AttributePath {
    /// The entry of this name, in a map.
    pub fn entry(self, name: impl Into<String>) -> AttributePath {
        AttributePath(self.0.then(Step::Name(name.into())))
    }

    /// The list element at this zero-based index.
    pub fn element(self, index: u32) -> AttributePath {
        AttributePath(self.0.then(Step::Index(index)))
    }

    /// Its size, to be compared with a number.
    pub fn size(self) -> AttributeSize {
        AttributeSize(self.0)
    }

    /// Is between `low` and `high`, inclusive.
    pub fn between(self, low: impl ToValue, high: impl ToValue) -> Condition {
        match low.into_value() {
            Ok(low) => {
                self.tested(high, |path, high| Test::Between(Operand::Path(path), Operand::Value(low), high))
            }
            Err(fault) => self.invalid(fault),
        }
    }

    /// Equals one of up to 100 values.
    pub fn one_of(self, values: impl IntoIterator<Item = impl ToValue>) -> Condition {
        let values: Result<Vec<_>, _> =
            values.into_iter().map(|value| value.into_value().map(Operand::Value)).collect();
        match values {
            Ok(values) if values.len() <= ONE_OF_MAX => {
                Condition::of(Test::In(Operand::Path(self.0), values))
            }
            Ok(values) => {
                let given = values.len();
                self.invalid(ItemFault::new(format!("{given} values exceed the limit of {ONE_OF_MAX}")))
            }
            Err(fault) => self.invalid(fault),
        }
    }

    /// The attribute exists.
    pub fn exists(self) -> Condition {
        Condition::of(Test::Exists(self.0))
    }

    /// The attribute does not exist.
    pub fn is_missing(self) -> Condition {
        Condition::of(Test::NotExists(self.0))
    }

    /// It has the type of this name: `S`, `N`, `B`, `BOOL`, `NULL`, `M`, `L`, `SS`, `NS` or `BS`.
    pub fn has_type(self, name: &str) -> Condition {
        const TYPES: [&str; 10] = ["S", "N", "B", "BOOL", "NULL", "M", "L", "SS", "NS", "BS"];
        if TYPES.contains(&name) {
            self.tested(name, Test::Type)
        } else {
            self.invalid(ItemFault::new(format!("{name:?} is not one of the types {}", TYPES.join(", "))))
        }
    }

    /// It begins with this string or binary.
    pub fn begins_with(self, start: impl ToValue) -> Condition {
        self.tested(start, |path, start| Test::BeginsWith(Operand::Path(path), start))
    }

    /// It is a string or binary with this part, or a list or set with this element.
    pub fn contains(self, part: impl ToValue) -> Condition {
        self.tested(part, |path, part| Test::Contains(Operand::Path(path), part))
    }

    fn compared(self, comparator: Comparator, value: impl ToValue) -> Condition {
        let value = value.into_value();
        let is_omitted = is_empty_set(&value) && !self.is_element();
        match (comparator, null_if_empty_set(value)) {
            (Comparator::Equal, _) if is_omitted => self.is_missing(),
            (Comparator::NotEqual, _) if is_omitted => self.exists(),
            (_, Ok(value)) => {
                Condition::of(Test::Compare(comparator, Operand::Path(self.0), Operand::Value(value)))
            }
            (_, Err(fault)) => self.invalid(fault),
        }
    }

    /// Whether it ends at an element of a list.
    pub(super) fn is_element(&self) -> bool {
        matches!(self.0.steps().last(), Some(Step::Index(_)))
    }

    /// A test of what is at the path against a value.
    fn tested(self, value: impl ToValue, test: impl FnOnce(Path, Operand) -> Test) -> Condition {
        match value.into_value() {
            Ok(value) => Condition::of(test(self.0, Operand::Value(value))),
            Err(fault) => self.invalid(fault),
        }
    }

    fn invalid(self, fault: ItemFault) -> Condition {
        Condition(Err(self.fault(fault)))
    }

    /// Adds this path to a value's error.
    pub(super) fn fault(&self, fault: ItemFault) -> ItemFault {
        fault.under(&shown(&self.0))
    }

    pub(super) fn into_path(self) -> Path {
        self.0
    }
}

impl Condition {
    fn of(test: Test) -> Condition {
        let mut program = Program::default();
        program.test(test);
        Condition(Ok(program))
    }

    /// Both are true.
    pub fn and(self, other: Condition) -> Condition {
        self.combined(other, Logic::And)
    }

    /// At least one of them is true.
    pub fn or(self, other: Condition) -> Condition {
        self.combined(other, Logic::Or)
    }

    /// Combines an optional condition and another one with AND.
    pub(super) fn join_all(before: Option<Condition>, more: Condition) -> Option<Condition> {
        Some(match before {
            Some(before) => before.and(more),
            None => more,
        })
    }

    fn combined(self, other: Condition, logic: Logic) -> Condition {
        let both = self.0.and_then(|program| Ok((program, other.0?)));
        Condition(both.and_then(|(mut program, other)| {
            let before = u16::try_from(program.tests.len()).expect("at most OPERATORS_MAX");
            program.tests.extend(other.tests);
            program.logic.extend(other.logic.into_iter().map(|step| match step {
                Logic::Test(number) => Logic::Test(before + number),
                step => step,
            }));
            program.combine(logic);
            bounded(program)
        }))
    }

    /// The top-level attributes that it reads.
    pub(super) fn roots(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(Program::paths).map(Path::root)
    }

    /// Encodes the program for the node.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, Error> {
        let program = self.0.as_ref().map_err(|fault| Error::from(fault.clone()))?;
        check_program(program.encode())
    }
}

impl Not for Condition {
    type Output = Condition;

    fn not(self) -> Condition {
        Condition(self.0.and_then(|mut program| {
            program.combine(Logic::Not);
            bounded(program)
        }))
    }
}

fn bounded(program: Program) -> Result<Program, ItemFault> {
    match program.logic.len().max(program.tests.len()) {
        ..=OPERATORS_MAX => Ok(program),
        _ => Err(ItemFault::new(format!("a condition can have at most {OPERATORS_MAX} operators"))),
    }
}

/// Whether a condition or an update is small enough to be sent.
pub(super) fn check_program(program: Vec<u8>) -> Result<Vec<u8>, Error> {
    match program.len() {
        ..=PROGRAM_BYTES_MAX => Ok(program),
        bytes => Err(Error::invalid(format!(
            "the values of a condition or update take {bytes} bytes; the limit is {PROGRAM_BYTES_MAX}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::items::value::Set;
    use evenkeel_dynamodb::expression::{Placeholders, parse_condition};
    use evenkeel_expression::ConditionView;
    use evenkeel_model::{AttributeValue, Attributes, ItemView, encode_item};
    use std::collections::HashMap;

    fn stored(value: impl ToValue) -> AttributeValue {
        value.into_value().unwrap()
    }

    fn items() -> Vec<Option<Vec<u8>>> {
        let cargo = || ("cargo", stored(&HashMap::from([("tons", [1, 3])])));
        let items = [
            Attributes::from_iter([
                ("port", stored("Hull")),
                ("number", stored(1)),
                cargo(),
                ("tags", stored(Set(["tea", "tin"]))),
            ]),
            Attributes::from_iter([
                ("port", stored("Hu")),
                ("number", stored(3)),
                cargo(),
                ("a.b", AttributeValue::Null),
            ]),
            Attributes::from_iter([("port", stored("Oslo")), ("number", stored("1"))]),
        ];
        items.iter().map(|item| Some(encode_item(item))).chain([None]).collect()
    }

    /// For which items a program holds.
    fn matching(program: &[u8]) -> Vec<bool> {
        let program = ConditionView::check(program).unwrap();
        let holds = |item: &Option<Vec<u8>>| {
            program.holds(item.as_ref().map(|item| ItemView::check(item).unwrap()).as_ref())
        };
        items().iter().map(holds).collect()
    }

    #[test]
    fn conditions_hold_for_the_same_items_as_their_texts() {
        let port = || attribute("port");
        let number = || attribute("number");
        let tons = || attribute("cargo").entry("tons");
        let cases = [
            (port().equals("Hull"), "port = :hull"),
            (port().differs_from("Hull"), "port <> :hull"),
            (number().less_than(3), "#number < :three"),
            (number().at_most(1), "#number <= :one"),
            (number().greater_than(1u64), "#number > :one"),
            (number().at_least(1i64), "#number >= :one"),
            (number().between(1, 3), "#number BETWEEN :one AND :three"),
            (port().one_of(["Hull", "Hu"]), "port IN (:hull, :hu)"),
            (attribute("tags").exists(), "attribute_exists(tags)"),
            (attribute("a.b").is_missing(), "attribute_not_exists(#dotted)"),
            (number().has_type("N"), "attribute_type(#number, :n)"),
            (port().begins_with("Hu"), "begins_with(port, :hu)"),
            (attribute("tags").contains("tea"), "contains(tags, :tea)"),
            (tons().element(1).equals(3), "cargo.tons[1] = :three"),
            (port().size().less_than(3), "size(port) < :three"),
            (!port().equals("Hull"), "NOT port = :hull"),
            (
                port().equals("Hull").and(number().equals(1)).or(!tons().exists().and(port().exists())),
                "port = :hull AND #number = :one OR NOT (attribute_exists(cargo.tons) AND attribute_exists(port))",
            ),
            (
                port().equals("Hull").or(port().equals("Hu")).and(number().equals(3).or(number().equals(1))),
                "(port = :hull OR port = :hu) AND (#number = :three OR #number = :one)",
            ),
        ];
        let names = [("#number", "number"), ("#dotted", "a.b")];
        let names = names.map(|(key, name)| (key.to_owned(), name.to_owned())).into();
        let values = [
            (":hull", stored("Hull")),
            (":hu", stored("Hu")),
            (":one", stored(1)),
            (":three", stored(3)),
            (":tea", stored("tea")),
            (":n", stored("N")),
        ];
        let values = values.map(|(key, value)| (key.to_owned(), value)).into();
        let placeholders = Placeholders::new(Some(names), Some(values), true, "").unwrap();
        for (built, text) in cases {
            let parsed = parse_condition("ConditionExpression", text, &placeholders).unwrap();
            let expected = matching(&parsed.encode());
            assert!(expected.contains(&true) && expected.contains(&false), "{text} tells items apart");
            assert_eq!(matching(&built.encode().unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn invalid_conditions_name_the_attribute() {
        let many = (0..=ONE_OF_MAX as u64).collect::<Vec<_>>();
        let tons = attribute("cargo").entry("tons").element(2);
        let cases = [
            (tons.clone().equals(f64::NAN), "attribute cargo.tons[2]: The parameter cannot be converted"),
            (tons.clone().between(1, f64::INFINITY), "attribute cargo.tons[2]: The parameter"),
            (tons.clone().one_of(many), "attribute cargo.tons[2]: 101 values exceed the limit of 100"),
            (tons.has_type("TEXT"), "attribute cargo.tons[2]: \"TEXT\" is not one of the types S, N"),
        ];
        for (condition, expected) in cases {
            let invalid = attribute("port").exists().and(!condition).encode().unwrap_err().to_string();
            assert!(invalid.contains(expected), "{invalid}");
        }
    }

    #[test]
    fn a_condition_has_as_many_operators_as_an_expression() {
        let joined = |tests: usize| {
            (1..tests).fold(attribute("a").exists(), |all, _| all.and(attribute("a").exists()))
        };
        assert!(joined(OPERATORS_MAX / 2).encode().is_ok());
        let invalid = joined(OPERATORS_MAX / 2 + 1).encode().unwrap_err().to_string();
        assert_eq!(invalid, "invalid request: a condition can have at most 300 operators");
        assert!(joined(70_000).or(attribute("a").exists()).encode().is_err());
    }
}
