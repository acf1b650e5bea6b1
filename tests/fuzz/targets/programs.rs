//! Untrusted programs fail validation or run safely.
//!
//! The input is used both raw and as mutations of a valid archive, since most bugs involve an inner reference or
//! length.

#![no_main]

mod mutation;

use evenkeel_expression::{
    Action, Comparator, Condition, ConditionView, Logic, Operand, Path, SetOperand, Step, Test, Update,
    UpdateView,
};
use evenkeel_model::compact::{self, Item};
use evenkeel_model::{AttributeValue, Attributes, Number};
use libfuzzer_sys::fuzz_target;
use mutation::changed;

fn item() -> Vec<u8> {
    compact::encode(&Attributes::from_iter([
        ("a", AttributeValue::S("text".to_owned())),
        ("b", AttributeValue::L(vec![AttributeValue::N(Number::from(1u64)), AttributeValue::Null])),
        ("c", AttributeValue::Ss(vec!["x".to_owned(), "y".to_owned()])),
    ]))
}

fn condition() -> Vec<u8> {
    let path = || Path::attribute("b").then(Step::Index(0));
    let number = || Operand::Value(AttributeValue::N(Number::from(7u64)));
    let mut condition = Condition::default();
    condition.test(Test::Compare(Comparator::Less, Operand::Path(path()), number()));
    condition.test(Test::In(Operand::Size(Path::attribute("a")), vec![number(), number()]));
    condition.combine(Logic::Or);
    condition.test(Test::Exists(Path::attribute("c")));
    condition.combine(Logic::And);
    condition.encode()
}

fn update() -> Vec<u8> {
    let mut update = Update::default();
    let one = update.operand(SetOperand::Value(AttributeValue::N(Number::from(1u64))));
    let before = update.operand(SetOperand::IfNotExists(Path::attribute("n"), one));
    let sum = update.operand(SetOperand::Plus(before, one));
    update.actions.push(Action::Set(Path::attribute("n"), sum));
    update.actions.push(Action::Remove(Path::attribute("b").then(Step::Index(1))));
    update.actions.push(Action::Delete(Path::attribute("c"), AttributeValue::Ss(vec!["x".to_owned()])));
    update.encode()
}

fuzz_target!(|data: &[u8]| {
    let Some((which, rest)) = data.split_first() else { return };
    let stored = item();
    let view = Item::check(&stored).expect("encoded above");
    let bytes = match which % 4 {
        0..2 => rest.to_vec(),
        2 => changed(condition(), rest),
        _ => changed(update(), rest),
    };
    if which % 2 == 0 {
        if let Ok(condition) = ConditionView::check(&bytes) {
            condition.matches(Some(&view));
            condition.matches(None);
        }
    } else if let Ok(update) = UpdateView::check(&bytes) {
        for before in [Some(&view), None] {
            if let Ok(Some(after)) = update.updated(before, &view) {
                Item::check(&after).expect("the result of an update can be stored");
            }
        }
    }
});
