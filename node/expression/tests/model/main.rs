//! Updates and conditions on compact items give the results of a reference that works on decoded values.

mod reference;

use evenkeel_expression::{
    Action, Comparator, Condition, ConditionView, Logic, Operand, Path, SetOperand, Step, Test, Update,
    UpdateView,
};
use evenkeel_model::AttributeValue::{self, *};
use evenkeel_model::compact::{Item, encode};
use evenkeel_model::{Attributes, ItemView, Number, encode_item};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// Draws from few values and follows the item's own paths, so that most operands exist and many are equal.
struct Generator(u64);

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % end
    }

    fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())].clone()
    }

    /// The long text gives containers an offset table.
    fn text(&mut self) -> String {
        self.pick(&["", "a", "ab", "b", "é😀", "S", "L", &"ab".repeat(150)]).to_owned()
    }

    fn number(&mut self) -> Number {
        self.pick(&["0", "1", "2", "3", "10", "-1", "-0.25", "1e20", "255"]).parse().expect("a number")
    }

    fn set<T: Ord>(&mut self, member: fn(&mut Self) -> T) -> Vec<T> {
        Vec::from_iter(BTreeSet::from_iter((0..=self.below(3)).map(|_| member(self))))
    }

    fn count(&mut self, levels: usize) -> usize {
        if levels == 1 && self.below(4) == 0 { 60 + self.below(10) } else { self.below(4) }
    }

    fn attributes(&mut self, count: usize, levels: usize) -> Attributes {
        (0..count).map(|at| (format!("{}{}", self.text(), at / 4), self.value(levels))).collect()
    }

    fn value(&mut self, levels: usize) -> AttributeValue {
        let count = self.count(levels);
        match self.below(if levels == 0 { 7 } else { 13 }) {
            0 => S(self.text()),
            1 => B(self.text().into()),
            2 => N(self.number()),
            3 => self.pick(&[Null, Bool(false), Bool(true)]),
            4 => Ss(self.set(Self::text)),
            5 => Ns(self.set(Self::number)),
            6 => Bs(self.set(|from| from.text().into())),
            7..10 => L((0..count).map(|_| self.value(levels - 1)).collect()),
            _ => M(self.attributes(count, levels - 1).into_vec()),
        }
    }

    /// A value that usually has the type of the one at a path.
    fn value_like(&mut self, item: &Attributes, path: &Path) -> AttributeValue {
        let wanted = reference::find(item, path).map_or("N", |found| found.type_name());
        (0..20)
            .map(|_| self.value(0))
            .find(|value| value.type_name() == wanted)
            .unwrap_or_else(|| self.value(1))
    }

    fn path(&mut self, item: &Attributes) -> Path {
        let name = |from: &mut Self, entries: &[evenkeel_model::Attribute]| {
            entries.get(from.below(entries.len() * 5 / 4 + 1)).map_or(from.text(), |entry| entry.name.clone())
        };
        let mut path = Path::attribute(name(self, item.as_slice()));
        loop {
            let step = match (reference::find(item, &path), self.below(40)) {
                (_, 0) => self.pick(&[Step::Index(0), Step::Name("a".into())]),
                (Some(M(entries)), 10..) => Step::Name(name(self, &entries)),
                (Some(L(elements)), 10..) => Step::Index(self.below(elements.len() + 3) as u32),
                _ => return path,
            };
            path = path.then(step);
        }
    }

    fn set_operand(&mut self, item: &Attributes, update: &mut Update) -> u16 {
        let path = self.path(item);
        let operand = match self.below(6) {
            0 | 1 => SetOperand::Value(self.value(1)),
            2 => SetOperand::Path(path),
            3 => SetOperand::IfNotExists(path, self.set_operand(item, update)),
            _ => {
                let is_list = matches!(reference::find(item, &path), Some(L(_)));
                let constant = update.operand(SetOperand::Value(self.value_like(item, &path)));
                let found = update.operand(SetOperand::Path(path));
                let (a, b) = self.pick(&[(constant, found), (found, constant)]);
                let arithmetic = self.pick(&[SetOperand::Plus(a, b), SetOperand::Minus(a, b)]);
                if is_list { SetOperand::ListAppend(a, b) } else { arithmetic }
            }
        };
        update.operand(operand)
    }

    fn update(&mut self, item: &Attributes) -> Update {
        let mut update = Update::default();
        for _ in 0..self.below(8) {
            let path = self.path(item);
            let mut longer = update.clone();
            if update.targets().any(|other| other.steps().iter().zip(path.steps()).all(|(a, b)| a == b)) {
                continue;
            }
            let value = self.value_like(item, &path);
            let action = match self.below(5) {
                0 => Action::Remove(path),
                1 => Action::Add(path, value),
                2 => Action::Delete(path, value),
                _ => Action::Set(path, self.set_operand(item, &mut longer)),
            };
            longer.actions.push(action);
            // One failing action hides the results of all others.
            if reference::updated(&longer, item).is_ok() || self.below(5) == 0 {
                update = longer;
            }
        }
        update
    }

    fn test(&mut self, item: &Attributes) -> Test {
        use Comparator::*;
        let path = self.path(item);
        let [a, b, c] = [0, 3, 3].map(|bias| match bias + self.below(7) {
            0..4 => Operand::Path(path.clone()),
            4 => Operand::Size(path.clone()),
            5 => Operand::Path(self.path(item)),
            6 | 7 => Operand::Value(self.value(0)),
            _ => Operand::Value(self.value_like(item, &path)),
        });
        match self.below(10) {
            0 => self.pick(&[Test::Exists(path.clone()), Test::NotExists(path)]),
            1 => Test::Type(path, b),
            2 => Test::Between(a, b, c),
            3 => Test::In(a, vec![b, c]),
            4 => Test::BeginsWith(a, b),
            5 | 6 => Test::Contains(a, b),
            _ => {
                Test::Compare(self.pick(&[Equal, NotEqual, Less, LessOrEqual, Greater, GreaterOrEqual]), a, b)
            }
        }
    }

    fn condition(&mut self, item: &Attributes) -> Condition {
        let mut condition = Condition::default();
        condition.test(self.test(item));
        for _ in 0..self.below(4) {
            let logic = self.pick(&[Logic::And, Logic::Or, Logic::Not]);
            if logic != Logic::Not {
                condition.test(self.test(item));
            }
            condition.combine(logic);
        }
        condition
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn updates_agree_with_the_reference(seed in any::<u64>()) {
        let mut generator = Generator(seed);
        let before = generator.attributes(3, 2);
        let update = generator.update(&before);
        let program = update.encode();
        let archive = encode_item(&before);
        let program = UpdateView::check(&program).unwrap();
        let expected = reference::updated(&update, &before);
        let view = ItemView::check(&archive).unwrap();
        prop_assert_eq!(program.apply(Some(&view), &view), expected.clone().map(Some), "{:?}", update);
        let item = Item::from(&view);
        prop_assert_eq!(program.updated(Some(&item), &item), expected.map(|after| Some(encode(&after))));
    }

    #[test]
    fn conditions_agree_with_the_reference_at_once_and_in_steps(seed in any::<u64>()) {
        let mut generator = Generator(seed);
        let attributes = generator.attributes(3, 2);
        let condition = generator.condition(&attributes);
        let program = condition.encode();
        let archive = encode_item(&attributes);
        let program = ConditionView::check(&program).unwrap();
        let expected = reference::holds(&condition, &attributes);
        let view = ItemView::check(&archive).unwrap();
        prop_assert_eq!(program.holds(Some(&view)), expected, "{:?}", condition);
        let item = Item::from(&view);
        let mut evaluator = program.evaluator();
        prop_assert_eq!((0..20).find_map(|_| evaluator.step(Some(&item), &mut 1)), Some(expected));
        prop_assert_eq!(evaluator.matches(None), reference::holds(&condition, &Attributes::default()));
    }
}

#[test]
fn a_step_ends_after_one_pass_over_a_value_that_exceeds_its_budget() {
    let item = encode(&Attributes::from_iter([("list", L(vec![Null; 2000]))]));
    let item = Item::read(&item).unwrap();
    let mut condition = Condition::absent("list");
    for _ in 0..150 {
        condition.test(Test::Contains(Operand::Path(Path::attribute("list")), Operand::Value(Bool(true))));
        condition.combine(Logic::Or);
    }
    let program = condition.encode();
    let mut evaluator = ConditionView::check(&program).unwrap().evaluator();
    assert_eq!((1..1000).find(|_| evaluator.step(Some(&item), &mut 2000).is_some()), Some(150));
}
