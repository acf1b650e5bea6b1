//! Document paths.

use evenkeel_model::compact::{Decoded, Value};
use rkyv::{Archive, Serialize};
use std::fmt;

/// One step into a document.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[rkyv(derive(PartialEq, Eq, PartialOrd, Ord))]
pub enum Step {
    /// The attribute of an item, or the entry of a map, of this name.
    Name(String),
    /// The element of a list, counted from zero.
    Index(u32),
}

/// The location of a value in an item. It starts with an attribute name.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path(Vec<Step>);

impl Path {
    /// The path to an attribute of the item itself.
    pub fn attribute(name: impl Into<String>) -> Path {
        Path(vec![Step::Name(name.into())])
    }

    /// The path one step further.
    pub fn then(mut self, step: Step) -> Path {
        self.0.push(step);
        self
    }

    /// The name of the attribute that the path begins with.
    pub fn root(&self) -> &str {
        match &self.0[0] {
            Step::Name(name) => name,
            Step::Index(_) => unreachable!("every constructor begins with a name"),
        }
    }

    /// The steps, of which the first is a name.
    pub fn steps(&self) -> &[Step] {
        &self.0
    }
}

/// As DynamoDB prints paths in its messages: `[a, b, [1]]`.
impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (at, step) in self.0.iter().enumerate() {
            f.write_str(if at > 0 { ", " } else { "" })?;
            match step {
                Step::Name(name) => f.write_str(name)?,
                Step::Index(index) => write!(f, "[{index}]")?,
            }
        }
        f.write_str("]")
    }
}

impl ArchivedPath {
    pub(crate) fn steps(&self) -> &[ArchivedStep] {
        &self.0
    }

    /// Whether it begins with a name; everything here relies on that.
    pub(crate) fn is_valid(&self) -> bool {
        matches!(self.0.first(), Some(ArchivedStep::Name(_)))
    }

    /// The name of the attribute that it begins with.
    pub(crate) fn root(&self) -> &str {
        match self.0.first() {
            Some(ArchivedStep::Name(name)) => name.as_str(),
            _ => unreachable!("checked: begins with a name"),
        }
    }

    /// The value at the path from an item's root, if there is one.
    pub(crate) fn find<'a>(&self, root: Value<'a>) -> Option<Value<'a>> {
        self.0.iter().try_fold(root, |value, step| match (step, value.decode()) {
            (ArchivedStep::Name(name), Decoded::M(entries)) => entries.get(name),
            (ArchivedStep::Index(index), Decoded::L(elements)) => elements.get(u32::from(*index) as usize),
            _ => None,
        })
    }
}
