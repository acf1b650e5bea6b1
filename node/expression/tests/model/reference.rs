//! The meaning of updates and conditions, on decoded values and without regard for speed.

use evenkeel_expression::{
    Action, Comparator, Condition, Logic, Operand, Path, SetOperand, Step, Test, Update, UpdateError,
};
use evenkeel_model::AttributeValue::{self, *};
use evenkeel_model::{Attribute, Attributes};
use std::cmp::Ordering;
use std::collections::BTreeSet;

fn place<'a>(root: &'a mut AttributeValue, steps: &[Step]) -> Option<&'a mut AttributeValue> {
    steps.iter().try_fold(root, |value, step| match (value, step) {
        (M(entries), Step::Name(name)) => {
            Some(&mut entries.iter_mut().find(|entry| entry.name == *name)?.value)
        }
        (L(elements), Step::Index(index)) => elements.get_mut(*index as usize),
        _ => None,
    })
}

pub fn find(item: &Attributes, path: &Path) -> Option<AttributeValue> {
    place(&mut item.get(path.root())?.clone(), &path.steps()[1..]).cloned()
}

/// Sets or removes a value. An index past the end appends.
fn store(root: &mut AttributeValue, path: &Path, value: Option<AttributeValue>) -> Result<(), UpdateError> {
    let (last, parents) = path.steps().split_last().expect("a path has a root");
    match (place(root, parents), last) {
        (Some(M(entries)), Step::Name(name)) => {
            entries.retain(|entry| entry.name != *name);
            entries.extend(value.map(|value| Attribute { name: name.clone(), value }));
            entries.sort_by(|a, b| a.name.cmp(&b.name));
        }
        (Some(L(elements)), &Step::Index(index)) => {
            let [start, end] = [index, index + 1].map(|at| elements.len().min(at as usize));
            elements.splice(start..end, value);
        }
        _ => return Err(UpdateError::Path),
    }
    Ok(())
}

fn operand(update: &Update, number: u16, item: &Attributes) -> Result<AttributeValue, UpdateError> {
    match &update.operands[usize::from(number)] {
        SetOperand::Path(path) => find(item, path).ok_or(UpdateError::Missing),
        SetOperand::Value(value) => Ok(value.clone()),
        SetOperand::IfNotExists(path, other) => find(item, path).map_or(operand(update, *other, item), Ok),
        binary @ (SetOperand::ListAppend(a, b) | SetOperand::Plus(a, b) | SetOperand::Minus(a, b)) => {
            match (binary, operand(update, *a, item)?, operand(update, *b, item)?) {
                (SetOperand::ListAppend(..), L(a), L(b)) => Ok(L([a, b].concat())),
                (SetOperand::Plus(..), N(a), N(b)) => Ok(N(a.checked_add(&b)?)),
                (SetOperand::Minus(..), N(a), N(b)) => Ok(N(a.checked_sub(&b)?)),
                _ => Err(UpdateError::OperandType),
            }
        }
    }
}

/// The result of an `ADD` or `DELETE`.
fn merged(
    found: Option<AttributeValue>,
    value: &AttributeValue,
    adds: bool,
) -> Result<Option<AttributeValue>, UpdateError> {
    fn sets<T: Ord + Clone>(a: Vec<T>, b: Vec<T>, adds: bool) -> Option<Vec<T>> {
        let a = BTreeSet::from_iter(a);
        let b = BTreeSet::from_iter(b);
        Some(Vec::from_iter(if adds { &a | &b } else { &a - &b })).filter(|set| !set.is_empty())
    }
    Ok(match (found, value.clone()) {
        (Some(N(a)), N(b)) if adds => Some(N(a.checked_add(&b)?)),
        (None, N(b)) if adds => Some(N(b)),
        (Some(Ss(a)), Ss(b)) => sets(a, b, adds).map(Ss),
        (Some(Ns(a)), Ns(b)) => sets(a, b, adds).map(Ns),
        (Some(Bs(a)), Bs(b)) => sets(a, b, adds).map(Bs),
        (None, set @ (Ss(_) | Ns(_) | Bs(_))) => adds.then_some(set),
        _ => return Err(UpdateError::OperandType),
    })
}

/// Operands see the old item. Writes follow in path order, and removals in reverse.
pub fn updated(update: &Update, item: &Attributes) -> Result<Attributes, UpdateError> {
    let mut writes = Vec::new();
    let mut removed = Vec::new();
    let mut root = M(item.as_slice().to_vec());
    for action in &update.actions {
        match action {
            Action::Set(_, number) => writes.push((action, operand(update, *number, item)?)),
            Action::Remove(path) => removed.push(path),
            Action::Add(path, value) | Action::Delete(path, value) => {
                merged(find(item, path), value, matches!(action, Action::Add(..)))?;
                writes.push((action, value.clone()));
            }
        }
    }
    writes.sort_by_key(|(action, _)| action.path());
    for (action, value) in writes {
        let found = place(&mut root, action.path().steps()).cloned();
        let result = match action {
            Action::Set(..) => Some(value),
            _ => merged(found.clone(), &value, matches!(action, Action::Add(..)))?,
        };
        match (found, result) {
            (Some(_), None) => removed.push(action.path()),
            (_, result) => store(&mut root, action.path(), result)?,
        }
    }
    removed.sort();
    removed.into_iter().rev().try_for_each(|path| store(&mut root, path, None))?;
    let M(attributes) = root else { unreachable!() };
    Ok(Attributes::new(attributes))
}

fn passes(test: &Test, item: &Attributes) -> bool {
    let value = |operand: &Operand| match operand {
        Operand::Path(path) => find(item, path),
        Operand::Value(value) => Some(value.clone()),
        Operand::Size(path) => match find(item, path)? {
            S(text) => Some(N((text.encode_utf16().count() as u64).into())),
            other => evenkeel_expression::size_of_constant(&other).map(N),
        },
    };
    let equal = |a: &Operand, b: &Operand| value(a).is_some() && value(a) == value(b);
    let is = |a: &Operand, wanted: fn(Ordering) -> bool, b: &Operand| {
        value(a).zip(value(b)).and_then(|(a, b)| a.order(&b)).is_some_and(wanted)
    };
    match test {
        Test::Compare(Comparator::Equal, a, b) => equal(a, b),
        Test::Compare(Comparator::NotEqual, a, b) => !equal(a, b),
        Test::Compare(Comparator::Less, a, b) => is(a, Ordering::is_lt, b),
        Test::Compare(Comparator::LessOrEqual, a, b) => is(a, Ordering::is_le, b),
        Test::Compare(Comparator::Greater, a, b) => is(a, Ordering::is_gt, b),
        Test::Compare(Comparator::GreaterOrEqual, a, b) => is(a, Ordering::is_ge, b),
        Test::Between(a, low, high) => is(a, Ordering::is_ge, low) && is(a, Ordering::is_le, high),
        Test::In(a, list) => list.iter().any(|b| equal(a, b)),
        Test::Exists(path) => find(item, path).is_some(),
        Test::NotExists(path) => find(item, path).is_none(),
        Test::Type(path, name) => {
            find(item, path).is_some_and(|found| value(name) == Some(S(found.type_name().into())))
        }
        Test::BeginsWith(a, b) => match value(a).zip(value(b)) {
            Some((S(a), S(b))) => a.starts_with(&b),
            Some((B(a), B(b))) => a.starts_with(&b),
            _ => false,
        },
        Test::Contains(_, Operand::Size(_)) => false,
        Test::Contains(a, b) => match value(a).zip(value(b)) {
            Some((S(a), S(b))) => a.contains(&b),
            Some((B(a), B(b))) => (0..=a.len()).any(|start| a[start..].starts_with(&b)),
            Some((Ss(a), S(b))) => a.contains(&b),
            Some((Ns(a), N(b))) => a.contains(&b),
            Some((Bs(a), B(b))) => a.contains(&b),
            Some((L(a), b)) => a.contains(&b),
            _ => false,
        },
    }
}

pub fn holds(condition: &Condition, item: &Attributes) -> bool {
    let mut stack = Vec::new();
    for logic in &condition.logic {
        let mut pop = || -> bool { stack.pop().expect("the logic is valid") };
        let result = match logic {
            Logic::Test(number) => passes(&condition.tests[usize::from(*number)], item),
            Logic::And => pop() & pop(),
            Logic::Or => pop() | pop(),
            Logic::Not => !pop(),
        };
        stack.push(result);
    }
    stack == [true]
}
