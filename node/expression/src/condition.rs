//! Conditions: tests of values, and how their results combine.
//!
//! The logic is a list in postfix order (each `And`, `Or` and `Not` follows what it combines), so neither checking nor
//! running it needs recursion. Every test is made, whatever the results of the others, so the work depends on the
//! condition and not on the item.

use crate::path::Path;
use evenkeel_model::AttributeValue;
use rkyv::{Archive, Serialize};

/// Maximum operators and functions per expression, as DynamoDB counts them.
pub const OPERATORS_MAX: usize = 300;
/// Maximum depth of the evaluation stack.
const STACK_MAX: usize = 2 * OPERATORS_MAX;

/// An operand of a test.
#[derive(Archive, Serialize, Clone, Debug, PartialEq)]
pub enum Operand {
    /// The value at a path.
    Path(Path),
    /// A constant.
    Value(AttributeValue),
    /// The size of the value at a path.
    Size(Path),
}

/// How two values are compared.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparator {
    /// `=`
    Equal,
    /// `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
}

/// A predicate.
#[derive(Archive, Serialize, Clone, Debug, PartialEq)]
pub enum Test {
    /// A comparison of two values.
    Compare(Comparator, Operand, Operand),
    /// The first is not below the second and not above the third.
    Between(Operand, Operand, Operand),
    /// The first equals one of the others.
    In(Operand, Vec<Operand>),
    /// The path exists.
    Exists(Path),
    /// The path does not exist.
    NotExists(Path),
    /// The value at the path has the type that the operand, a string, names.
    Type(Path, Operand),
    /// The first begins with the second.
    BeginsWith(Operand, Operand),
    /// The first contains the second.
    Contains(Operand, Operand),
}

/// One step of combining the tests' results.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logic {
    /// The result of the test at this index.
    Test(u16),
    /// Whether both of the last two are true.
    And,
    /// Whether one of the last two is true.
    Or,
    /// Whether the last one is false.
    Not,
}

/// A condition on an item.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq)]
pub struct Condition {
    /// The tests.
    pub tests: Vec<Test>,
    /// How they combine, in postfix order.
    pub logic: Vec<Logic>,
}

impl Condition {
    /// Requires an attribute to have this value.
    pub fn equals(attribute: &str, value: AttributeValue) -> Condition {
        let path = Operand::Path(Path::attribute(attribute));
        let value = Operand::Value(value);
        Condition::of(Test::Compare(Comparator::Equal, path, value))
    }

    /// Requires an attribute to be absent.
    pub fn absent(attribute: &str) -> Condition {
        Condition::of(Test::NotExists(Path::attribute(attribute)))
    }

    fn of(test: Test) -> Condition {
        let mut condition = Condition::default();
        condition.test(test);
        condition
    }

    /// Appends a test and its result.
    pub fn test(&mut self, test: Test) {
        let number = u16::try_from(self.tests.len()).expect("an expression has at most 300 operators");
        self.tests.push(test);
        self.logic.push(Logic::Test(number));
    }

    /// Appends a step that combines the results so far.
    pub fn combine(&mut self, logic: Logic) {
        self.logic.push(logic);
    }

    /// Every path that the condition reads.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        fn of(operand: &Operand) -> Option<&Path> {
            match operand {
                Operand::Path(path) | Operand::Size(path) => Some(path),
                Operand::Value(_) => None,
            }
        }
        self.tests.iter().flat_map(|test| -> Vec<&Path> {
            match test {
                Test::Compare(_, a, b) | Test::BeginsWith(a, b) | Test::Contains(a, b) => {
                    of(a).into_iter().chain(of(b)).collect()
                }
                Test::Between(a, b, c) => [a, b, c].into_iter().filter_map(of).collect(),
                Test::In(a, list) => of(a).into_iter().chain(list.iter().filter_map(of)).collect(),
                Test::Exists(path) | Test::NotExists(path) => vec![path],
                Test::Type(path, operand) => std::iter::once(path).chain(of(operand)).collect(),
            }
        })
    }
}

impl ArchivedOperand {
    fn is_valid(&self) -> bool {
        match self {
            ArchivedOperand::Path(path) | ArchivedOperand::Size(path) => path.is_valid(),
            ArchivedOperand::Value(value) => value.checked_size_bytes().is_some(),
        }
    }
}

impl ArchivedTest {
    /// The operands from left to right.
    pub(crate) fn operands(&self) -> impl Iterator<Item = &ArchivedOperand> {
        let (first, more): ([Option<&ArchivedOperand>; 3], &[ArchivedOperand]) = match self {
            ArchivedTest::Compare(_, a, b)
            | ArchivedTest::BeginsWith(a, b)
            | ArchivedTest::Contains(a, b) => ([Some(a), Some(b), None], &[]),
            ArchivedTest::Between(a, b, c) => ([Some(a), Some(b), Some(c)], &[]),
            ArchivedTest::In(a, list) => ([Some(a), None, None], list),
            ArchivedTest::Type(_, name) => ([Some(name), None, None], &[]),
            ArchivedTest::Exists(_) | ArchivedTest::NotExists(_) => ([None; 3], &[]),
        };
        first.into_iter().flatten().chain(more)
    }

    fn is_valid(&self) -> bool {
        let is_path_valid = match self {
            ArchivedTest::Exists(path) | ArchivedTest::NotExists(path) | ArchivedTest::Type(path, _) => {
                path.is_valid()
            }
            _ => true,
        };
        is_path_valid && self.operands().all(ArchivedOperand::is_valid)
    }
}

impl ArchivedCondition {
    /// Whether it can be run: every test is valid, and the logic leaves exactly one result.
    pub(crate) fn is_valid(&self) -> bool {
        let mut waiting = 0usize;
        for logic in self.logic.iter() {
            let (takes, exists) = match logic {
                ArchivedLogic::Test(number) => (0, usize::from(u16::from(*number)) < self.tests.len()),
                ArchivedLogic::And | ArchivedLogic::Or => (2, true),
                ArchivedLogic::Not => (1, true),
            };
            let Some(left) = waiting.checked_sub(takes) else { return false };
            waiting = left + 1;
            if !exists || waiting > STACK_MAX {
                return false;
            }
        }
        waiting == 1 && self.tests.iter().all(ArchivedTest::is_valid)
    }

    /// Whether the condition holds, given the result of each test.
    pub(crate) fn combine(&self, tests: &[bool]) -> bool {
        let mut results = [false; STACK_MAX + 1];
        let mut waiting = 0;
        for logic in self.logic.iter() {
            match logic {
                ArchivedLogic::Test(number) => {
                    results[waiting] = tests[usize::from(u16::from(*number))];
                    waiting += 1;
                }
                ArchivedLogic::And => {
                    waiting -= 1;
                    results[waiting - 1] &= results[waiting];
                }
                ArchivedLogic::Or => {
                    waiting -= 1;
                    results[waiting - 1] |= results[waiting];
                }
                ArchivedLogic::Not => results[waiting - 1] = !results[waiting - 1],
            }
        }
        results[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConditionView, Update, UpdateView};
    use evenkeel_model::{Attributes, ItemView, encode_item};

    #[test]
    fn one_attribute_is_tested_and_set() {
        let text = |text: &str| AttributeValue::S(text.to_owned());
        let item = |state: &str| encode_item(&Attributes::from_iter([("state", text(state))]));
        let holds = |condition: Condition, item: &[u8]| {
            let program = condition.encode();
            let item = ItemView::check(item).unwrap();
            ConditionView::check(&program).unwrap().holds(Some(&item))
        };
        let pending = || Condition::equals("state", text("pending"));
        assert!(holds(pending(), &item("pending")) && !holds(pending(), &item("committed")));
        assert!(holds(Condition::absent("id"), &item("x")) && !holds(Condition::absent("state"), &item("x")));

        let program = Update::set("state", text("committed")).encode();
        let before = item("pending");
        let view = ItemView::check(&before).unwrap();
        let after = UpdateView::check(&program).unwrap().apply(Some(&view), &view).unwrap();
        assert_eq!(after.map(|after| encode_item(&after)), Some(item("committed")));
    }
}
