//! Evaluates a condition on compact items, in steps of bounded work.
//!
//! One test can scan a whole item, and a condition can have hundreds. A caller that must not hold its thread therefore
//! grants a budget, and resumes when other work has had its turn.

use crate::condition::{ArchivedComparator, ArchivedCondition, ArchivedOperand, ArchivedTest};
use crate::path::ArchivedPath;
use crate::value;
use evenkeel_model::Number;
use evenkeel_model::compact::{Elements, Item, Kind, Value, Writer};
use smallvec::SmallVec;
use std::cmp::Ordering;

/// The work of finding an operand. The unit is that of skipping one value, a few nanoseconds.
const OPERAND_WORK: usize = 64;
/// How many bytes are compared or counted per unit of work.
const BYTES_PER_WORK: usize = 16;

/// A condition that is ready to run on any number of items, one after the other.
pub struct Evaluator<'a> {
    condition: &'a ArchivedCondition,
    /// The constants in the compact format, in the order in which the tests use them.
    constants: Vec<u8>,
    /// The results of the current item's completed tests.
    results: SmallVec<[bool; 16]>,
    /// Where the next test's constants begin.
    constants_offset: usize,
    /// How far that test has come, if it is an `IN`.
    search: Search,
}

/// A position among the candidates of an `IN`, whose number a native client does not limit.
#[derive(Default)]
struct Search {
    compared: usize,
    constant_bytes: usize,
    is_found: bool,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(condition: &'a ArchivedCondition) -> Evaluator<'a> {
        let mut writer = Writer::default();
        for operand in condition.tests.iter().flat_map(ArchivedTest::operands) {
            if let ArchivedOperand::Value(value) = operand {
                writer.archived(value);
            }
        }
        let constants = writer.into_values();
        let results = SmallVec::new();
        Evaluator { condition, constants, results, constants_offset: 0, search: Search::default() }
    }

    /// Whether the condition holds for an item, or for no item.
    pub fn matches(&mut self, item: Option<&Item<'_>>) -> bool {
        loop {
            let mut budget = usize::MAX;
            if let Some(holds) = self.step(item, &mut budget) {
                return holds;
            }
        }
    }

    /// The same, but subtracts its work from `budget`, and returns `None` if that runs out. The next call must then pass
    /// the same item. A unit takes a few nanoseconds, and a call exceeds its budget by at most one pass over one value.
    pub fn step(&mut self, item: Option<&Item<'_>>, budget: &mut usize) -> Option<bool> {
        for test in &self.condition.tests[self.results.len()..] {
            if *budget == 0 {
                return None;
            }
            let constants = Elements(&self.constants[self.constants_offset..]);
            let mut scope = Scope { item: item.map(Item::root), constants, budget };
            self.results.push(scope.test(test, &mut self.search)?);
            self.constants_offset = self.constants.len() - scope.constants.0.len();
        }
        let holds = self.condition.combine(&self.results);
        *budget = budget.saturating_sub(self.condition.logic.len());
        self.results.clear();
        self.constants_offset = 0;
        Some(holds)
    }
}

/// What the operands of one test refer to. A test resolves all of them in order, so that it consumes its own constants.
struct Scope<'a> {
    item: Option<Value<'a>>,
    constants: Elements<'a>,
    budget: &'a mut usize,
}

impl<'a> Scope<'a> {
    /// `None` if the budget has run out.
    fn test(&mut self, test: &ArchivedTest, search: &mut Search) -> Option<bool> {
        Some(match test {
            ArchivedTest::Compare(comparator, a, b) => match (self.resolve(a), self.resolve(b)) {
                (Some(a), Some(b)) => comparator.holds(a, b),
                // A missing value equals nothing, and is neither less nor greater.
                _ => matches!(comparator, ArchivedComparator::NotEqual),
            },
            ArchivedTest::Between(a, low, high) => {
                match (self.resolve(a), self.resolve(low), self.resolve(high)) {
                    (Some(a), Some(low), Some(high)) => {
                        a.order(low).is_some_and(Ordering::is_ge)
                            && a.order(high).is_some_and(Ordering::is_le)
                    }
                    _ => false,
                }
            }
            ArchivedTest::In(wanted, candidates) => self.search(wanted, candidates, search)?,
            ArchivedTest::Exists(path) => self.find(path).is_some(),
            ArchivedTest::NotExists(path) => self.find(path).is_none(),
            ArchivedTest::Type(path, name) => {
                self.find(path).zip(self.value(name)).is_some_and(|(value, name)| {
                    name.kind() == Kind::String && name.payload() == value.kind().name().as_bytes()
                })
            }
            ArchivedTest::BeginsWith(a, b) => {
                self.value(a).zip(self.value(b)).is_some_and(|(a, b)| value::begins_with(a, b))
            }
            ArchivedTest::Contains(a, b) => self.value(a).zip(self.value(b)).is_some_and(|(a, b)| {
                // Only sets are searched in logarithmic time.
                self.spend(if a.members().is_some() { 0 } else { a.payload().len() });
                value::contains(a, b)
            }),
        })
    }

    fn search(
        &mut self,
        wanted: &ArchivedOperand,
        candidates: &[ArchivedOperand],
        at: &mut Search,
    ) -> Option<bool> {
        let wanted = self.resolve(wanted);
        let constants = self.constants.0;
        self.constants = Elements(&constants[at.constant_bytes..]);
        for candidate in &candidates[at.compared..] {
            at.is_found |= wanted.zip(self.resolve(candidate)).is_some_and(|(a, b)| a.equals(b));
            at.compared += 1;
            if *self.budget == 0 {
                at.constant_bytes = constants.len() - self.constants.0.len();
                return None;
            }
        }
        Some(std::mem::take(at).is_found)
    }

    fn resolve(&mut self, operand: &ArchivedOperand) -> Option<Resolved<'a>> {
        let value = match operand {
            ArchivedOperand::Path(path) | ArchivedOperand::Size(path) => self.find(path)?,
            ArchivedOperand::Value(_) => self.constants.next()?,
        };
        self.spend(OPERAND_WORK + value.payload().len() / BYTES_PER_WORK);
        match operand {
            ArchivedOperand::Size(_) => value::size(value).map(Resolved::Size),
            _ => Some(Resolved::Value(value)),
        }
    }

    fn value(&mut self, operand: &ArchivedOperand) -> Option<Value<'a>> {
        match self.resolve(operand)? {
            Resolved::Value(value) => Some(value),
            Resolved::Size(_) => None,
        }
    }

    fn find(&mut self, path: &ArchivedPath) -> Option<Value<'a>> {
        self.spend(OPERAND_WORK * path.steps().len());
        path.find(self.item?)
    }

    fn spend(&mut self, work: usize) {
        *self.budget = self.budget.saturating_sub(work);
    }
}

/// An operand resolved against an item.
#[derive(Clone, Copy)]
enum Resolved<'a> {
    Value(Value<'a>),
    Size(Number),
}

impl Resolved<'_> {
    fn equals(self, other: Self) -> bool {
        match (self, other) {
            (Resolved::Value(a), Resolved::Value(b)) => a == b,
            _ => self.order(other) == Some(Ordering::Equal),
        }
    }

    fn order(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Resolved::Value(a), Resolved::Value(b)) => a.order(b),
            _ => Some(self.number()?.cmp(&other.number()?)),
        }
    }

    fn number(self) -> Option<Number> {
        match self {
            Resolved::Size(size) => Some(size),
            Resolved::Value(value) => value.number(),
        }
    }
}

impl ArchivedComparator {
    fn holds<'a>(&self, a: Resolved<'a>, b: Resolved<'a>) -> bool {
        let order = |test: fn(Ordering) -> bool| a.order(b).is_some_and(test);
        match self {
            ArchivedComparator::Equal => a.equals(b),
            ArchivedComparator::NotEqual => !a.equals(b),
            ArchivedComparator::Less => order(Ordering::is_lt),
            ArchivedComparator::LessOrEqual => order(Ordering::is_le),
            ArchivedComparator::Greater => order(Ordering::is_gt),
            ArchivedComparator::GreaterOrEqual => order(Ordering::is_ge),
        }
    }
}
