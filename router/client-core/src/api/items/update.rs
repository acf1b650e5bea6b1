//! Updates of items, built into the programs that nodes run.

use super::Items;
use super::change::WriteRequirements;
use super::condition::{AttributePath, check_program, shown};
use super::key::ItemKey;
use super::value::{ToValue, is_empty_set, null_if_empty_set};
use crate::api::attributes::check_name;
use evenkeel_caller::{Error, ItemFault};
use evenkeel_expression::{Action, Path, SetOperand, Update};
use evenkeel_model::{AttributeValue, KeySchema};

/// Maximum changes per update: as many as fit in DynamoDB's longest expression.
const CHANGES_MAX: usize = 2048;
/// Maximum changes listed in an error.
const CHANGES_LISTED_MAX: usize = 5;

const _: () =
    assert!(4 * CHANGES_MAX < u16::MAX as usize, "a change has at most 4 operands, with numbers of 16 bits");

/// Updates or creates an item. All operands are read from the old item, then all changes apply at once.
#[must_use = "nothing is written until this is awaited"]
pub struct UpdateItem {
    pub(super) items: Items,
    pub(super) key: ItemKey,
    pub(super) changes: Changes,
    pub(super) requires: WriteRequirements,
}

impl UpdateItem {
    /// Sets a value, replacing any existing one. An empty [`Set`](crate::Set) removes the attribute.
    pub fn set(mut self, path: impl Into<AttributePath>, value: impl ToValue) -> UpdateItem {
        self.changes.set(path.into(), value);
        self
    }

    /// Sets a value unless one exists.
    pub fn set_if_missing(mut self, path: impl Into<AttributePath>, value: impl ToValue) -> UpdateItem {
        self.changes.set_if_missing(path.into(), value);
        self
    }

    /// Adds a number to the one that is there, or members to the set. What is missing counts as 0, or as an empty set.
    /// Negative numbers subtract.
    pub fn add(mut self, path: impl Into<AttributePath>, value: impl ToValue) -> UpdateItem {
        self.changes.add(path.into(), value);
        self
    }

    /// Removes an attribute, an entry of a map or an element of a list.
    pub fn remove(mut self, path: impl Into<AttributePath>) -> UpdateItem {
        self.changes.push(Action::Remove(path.into().into_path()));
        self
    }

    /// Appends the elements of a list to the list that is there. What is missing counts as an empty list.
    pub fn append(mut self, path: impl Into<AttributePath>, list: impl ToValue) -> UpdateItem {
        self.changes.append(path.into(), list);
        self
    }

    /// Removes the members of a [`Set`](crate::Set) from the stored set. An emptied set is removed.
    pub fn take_from(mut self, path: impl Into<AttributePath>, set: impl ToValue) -> UpdateItem {
        self.changes.take_from(path.into(), set);
        self
    }

    /// Returns the new item in [`Written::new`](crate::Written::new).
    pub fn returning_new(mut self) -> UpdateItem {
        self.requires.return_new = true;
        self
    }
}

/// An update program being built, or its error.
#[derive(Default)]
pub(super) struct Changes {
    program: Update,
    fault: Option<ItemFault>,
}

impl Changes {
    fn set(&mut self, path: AttributePath, value: impl ToValue) {
        let value = value.into_value();
        if is_empty_set(&value) && !path.is_element() {
            return self.push(Action::Remove(path.into_path()));
        }
        self.change(path, null_if_empty_set(value), |program, path, value| {
            Action::Set(path, program.operand(SetOperand::Value(value)))
        });
    }

    fn set_if_missing(&mut self, path: AttributePath, value: impl ToValue) {
        self.change(path, value.into_value(), |program, path, value| {
            let value = program.operand(SetOperand::Value(value));
            Action::Set(path.clone(), program.operand(SetOperand::IfNotExists(path, value)))
        });
    }

    fn add(&mut self, path: AttributePath, value: impl ToValue) {
        let value = only(value, &["N", "SS", "NS", "BS"], "only numbers and sets can be added");
        self.change(path, value, |_, path, value| Action::Add(path, value));
    }

    fn take_from(&mut self, path: AttributePath, set: impl ToValue) {
        let set = only(set, &["SS", "NS", "BS"], "only a set can be deleted from a set");
        self.change(path, set, |_, path, set| Action::Delete(path, set));
    }

    fn append(&mut self, path: AttributePath, list: impl ToValue) {
        let list = only(list, &["L"], "only a list can be appended to a list");
        self.change(path, list, |program, path, list| {
            let none = program.operand(SetOperand::Value(AttributeValue::L(Vec::new())));
            let found = program.operand(SetOperand::IfNotExists(path.clone(), none));
            let more = program.operand(SetOperand::Value(list));
            Action::Set(path, program.operand(SetOperand::ListAppend(found, more)))
        });
    }

    /// Builds and appends an action from a path and a value.
    fn change(
        &mut self,
        path: AttributePath,
        value: Result<AttributeValue, ItemFault>,
        action: impl FnOnce(&mut Update, Path, AttributeValue) -> Action,
    ) {
        match value {
            Ok(value) if self.program.actions.len() < CHANGES_MAX => {
                let action = action(&mut self.program, path.into_path(), value);
                self.program.actions.push(action);
            }
            Ok(_) => self.fail(too_many()),
            // There are no members to add or remove.
            value if is_empty_set(&value) => {}
            Err(fault) => self.fail(path.fault(fault)),
        }
    }

    fn push(&mut self, action: Action) {
        match self.program.actions.len() {
            ..CHANGES_MAX => self.program.actions.push(action),
            _ => self.fail(too_many()),
        }
    }

    /// Records the first error.
    fn fail(&mut self, fault: ItemFault) {
        self.fault.get_or_insert(fault);
    }

    /// Lists the changes, for an error message.
    pub(super) fn describe(&self) -> String {
        let mut targets = self.program.targets().map(shown);
        let describe: Vec<String> = targets.by_ref().take(CHANGES_LISTED_MAX).collect();
        match (describe.is_empty(), targets.count()) {
            (true, _) => String::new(),
            (false, 0) => format!("; the update changes {}", describe.join(", ")),
            (false, others) => format!("; the update changes {} and {others} others", describe.join(", ")),
        }
    }

    /// Validates the changes against the schema and encodes them.
    pub(super) fn encode(&self, schema: &KeySchema) -> Result<Vec<u8>, Error> {
        if let Some(fault) = &self.fault {
            return Err(fault.clone().into());
        }
        let mut targets: Vec<&Path> = self.program.targets().collect();
        for name in targets.iter().map(|path| path.root()) {
            check_name(name)?;
            if name == schema.partition.name || schema.sort.as_ref().is_some_and(|sort| sort.name == name) {
                let message = format!("attribute {name} is part of the key, which an update cannot change");
                return Err(Error::invalid(message));
            }
        }
        // Sorting puts a path directly before those it is a prefix of.
        targets.sort_unstable();
        if let Some(pair) = targets.windows(2).find(|pair| pair[1].steps().starts_with(pair[0].steps())) {
            let [one, two] = [pair[0], pair[1]].map(shown);
            return Err(Error::invalid(format!("update paths {one} and {two} overlap")));
        }
        check_program(self.program.encode())
    }
}

fn too_many() -> ItemFault {
    ItemFault::new(format!("an update can have at most {CHANGES_MAX} actions"))
}

/// The value, if it is of one of these types.
fn only(value: impl ToValue, types: &[&str], rule: &str) -> Result<AttributeValue, ItemFault> {
    let value = value.into_value()?;
    let found = value.type_name();
    if types.contains(&found) { Ok(value) } else { Err(ItemFault::new(format!("{rule}, not type {found}"))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::items::condition::attribute;
    use crate::api::items::value::Set;
    use evenkeel_dynamodb::expression::{Placeholders, parse_update};
    use evenkeel_expression::UpdateView;
    use evenkeel_model::{Attributes, ItemView, KeyAttribute, KeyType, encode_item};

    fn schema() -> KeySchema {
        KeySchema { partition: KeyAttribute { name: "port".to_owned(), key_type: KeyType::S }, sort: None }
    }

    fn stored(value: impl ToValue) -> AttributeValue {
        value.into_value().unwrap()
    }

    fn build(change: impl FnOnce(&mut Changes)) -> Changes {
        let mut changes = Changes::default();
        change(&mut changes);
        changes
    }

    fn reason(changes: &Changes) -> String {
        changes.encode(&schema()).expect_err("it cannot be made").to_string()
    }

    /// A program's results on a fully populated item and on a missing one.
    fn outcomes(program: &[u8]) -> [Result<Option<Attributes>, String>; 2] {
        let key = Attributes::from_iter([("port", stored("Hull"))]);
        let item = Attributes::from_iter([
            ("port", stored("Hull")),
            ("ship", stored("Meteor")),
            ("visits", stored(4)),
            ("crew", stored(&["Ada"])),
            ("flags", stored(Set(["red", "blue"]))),
        ]);
        let key = encode_item(&key);
        let item = encode_item(&item);
        let key = ItemView::check(&key).unwrap();
        let item = ItemView::check(&item).unwrap();
        let program = UpdateView::check(program).unwrap();
        [Some(&item), None].map(|item| program.apply(item, &key).map_err(|error| error.to_string()))
    }

    #[test]
    fn updates_change_items_as_their_texts_do() {
        let crew = || attribute("crew");
        let cases = [
            (build(|all| all.set("ship".into(), "Aurora")), "SET ship = :aurora"),
            (build(|all| all.set(crew().element(0), "Aurora")), "SET crew[0] = :aurora"),
            (
                build(|all| all.set_if_missing("ship".into(), "Aurora")),
                "SET ship = if_not_exists(ship, :aurora)",
            ),
            (build(|all| all.add("visits".into(), 1)), "ADD visits :one"),
            (build(|all| all.add("flags".into(), Set(["green"]))), "ADD flags :green"),
            (build(|all| all.push(Action::Remove(Path::attribute("ship")))), "REMOVE ship"),
            (build(|all| all.take_from("flags".into(), Set(["red"]))), "DELETE flags :red"),
            (build(|all| all.take_from("flags".into(), Set(["red", "blue"]))), "DELETE flags :both"),
            (
                build(|all| all.append(crew(), &["Ben", "Cy"])),
                "SET crew = list_append(if_not_exists(crew, :nobody), :two)",
            ),
            (
                build(|all| {
                    all.set_if_missing("captain".into(), "Aurora");
                    all.add("visits".into(), 1);
                    all.append(crew(), &["Ben", "Cy"]);
                }),
                "SET captain = if_not_exists(captain, :aurora), crew = list_append(if_not_exists(crew, :nobody), :two) ADD visits :one",
            ),
        ];
        let values = [
            (":aurora", stored("Aurora")),
            (":one", stored(1)),
            (":green", stored(Set(["green"]))),
            (":red", stored(Set(["red"]))),
            (":both", stored(Set(["red", "blue"]))),
            (":nobody", AttributeValue::L(Vec::new())),
            (":two", stored(&["Ben", "Cy"])),
        ];
        let values = values.map(|(key, value)| (key.to_owned(), value)).into();
        let placeholders = Placeholders::new(None, Some(values), true, "").unwrap();
        for (built, text) in cases {
            let parsed = parse_update(text, &placeholders).unwrap();
            let expected = outcomes(&parsed.encode());
            assert_eq!(outcomes(&built.encode(&schema()).unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn invalid_updates_name_the_attribute() {
        let cargo = || attribute("cargo");
        let cases = [
            (build(|all| all.set("port".into(), "Oslo")), "attribute port is part of the key"),
            (build(|all| all.set("".into(), 1)), "an attribute name must have 1 to 65535 bytes"),
            (build(|all| all.set(cargo().entry("tons"), f64::NAN)), "attribute cargo.tons: The parameter"),
            (
                build(|all| all.add("ship".into(), "x")),
                "attribute ship: only numbers and sets can be added, not type S",
            ),
            (
                build(|all| all.take_from("ship".into(), 1)),
                "attribute ship: only a set can be deleted from a set",
            ),
            (build(|all| all.append("ship".into(), "x")), "attribute ship: only a list can be appended"),
            (
                build(|all| {
                    all.set(cargo().entry("tons"), 1);
                    all.set("ship".into(), 1);
                    all.set(cargo(), 1);
                }),
                "update paths cargo and cargo.tons overlap",
            ),
            (
                build(|all| (0..=CHANGES_MAX).for_each(|n| all.set(cargo().element(n as u32), 1))),
                "at most 2048 actions",
            ),
        ];
        for (changes, expected) in cases {
            let refused = reason(&changes);
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
