//! Updates: actions on paths, and the operands that compute new values.
//!
//! Operand trees are stored as a flat list: each operand refers only to earlier ones and is referenced at most once. So
//! an untrusted program can neither loop nor expand when it runs.

use crate::path::{ArchivedPath, Path};
use evenkeel_model::AttributeValue;
use rkyv::{Archive, Serialize};

/// A value to be set.
#[derive(Archive, Serialize, Clone, Debug, PartialEq)]
pub enum SetOperand {
    /// The value at a path; an error if it is missing.
    Path(Path),
    /// A constant.
    Value(AttributeValue),
    /// The value at a path, or else the operand at this index.
    IfNotExists(Path, u16),
    /// The concatenation of two lists.
    ListAppend(u16, u16),
    /// The sum of two numbers.
    Plus(u16, u16),
    /// The difference of two numbers.
    Minus(u16, u16),
}

/// One change of an item.
#[derive(Archive, Serialize, Clone, Debug, PartialEq)]
pub enum Action {
    /// Sets the path to the operand at this index.
    Set(Path, u16),
    /// The value at the path is removed.
    Remove(Path),
    /// A number is added to the one at the path, or members to the set.
    Add(Path, AttributeValue),
    /// Members are taken out of the set at the path.
    Delete(Path, AttributeValue),
}

/// A change of an item.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq)]
pub struct Update {
    /// The operands that values are made from; each refers to earlier ones only.
    pub operands: Vec<SetOperand>,
    /// The actions. No path is a prefix of another.
    pub actions: Vec<Action>,
}

impl Action {
    /// The path that is written.
    pub fn path(&self) -> &Path {
        match self {
            Action::Set(path, _) | Action::Remove(path) | Action::Add(path, _) | Action::Delete(path, _) => {
                path
            }
        }
    }
}

impl Update {
    /// Sets an attribute to this value.
    pub fn set(attribute: &str, value: AttributeValue) -> Update {
        let mut update = Update::default();
        let operand = update.operand(SetOperand::Value(value));
        update.actions.push(Action::Set(Path::attribute(attribute), operand));
        update
    }

    /// Appends an operand and returns its index.
    pub fn operand(&mut self, operand: SetOperand) -> u16 {
        self.operands.push(operand);
        u16::try_from(self.operands.len() - 1).expect("an expression of 4 KB has fewer operands")
    }

    /// The paths that are written.
    pub fn targets(&self) -> impl Iterator<Item = &Path> {
        self.actions.iter().map(Action::path)
    }
}

impl ArchivedAction {
    pub(crate) fn path(&self) -> &ArchivedPath {
        match self {
            ArchivedAction::Set(path, _)
            | ArchivedAction::Remove(path)
            | ArchivedAction::Add(path, _)
            | ArchivedAction::Delete(path, _) => path,
        }
    }
}

impl ArchivedUpdate {
    pub(crate) fn is_valid(&self) -> bool {
        let mut taken = vec![false; self.operands.len()];
        // Claims an unused operand before `end`.
        let mut take = |number: u16, end: usize| {
            let number = usize::from(number);
            number < end && !std::mem::replace(&mut taken[number], true)
        };
        let operands = self.operands.iter().enumerate().all(|(at, operand)| match operand {
            ArchivedSetOperand::Path(path) => path.is_valid(),
            ArchivedSetOperand::Value(value) => value.checked_size_bytes().is_some(),
            ArchivedSetOperand::IfNotExists(path, other) => path.is_valid() && take((*other).into(), at),
            ArchivedSetOperand::ListAppend(a, b)
            | ArchivedSetOperand::Plus(a, b)
            | ArchivedSetOperand::Minus(a, b) => take((*a).into(), at) && take((*b).into(), at),
        });
        let end = self.operands.len();
        operands
            && self.actions.iter().all(|action| {
                action.path().is_valid()
                    && match action {
                        ArchivedAction::Set(_, operand) => take((*operand).into(), end),
                        ArchivedAction::Remove(_) => true,
                        ArchivedAction::Add(_, value) | ArchivedAction::Delete(_, value) => {
                            value.checked_size_bytes().is_some()
                        }
                    }
            })
    }
}
