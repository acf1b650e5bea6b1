//! What is wrong with an item or a value, and where in it.

use crate::error::Error;
use serde::{de, ser};
use std::fmt;

/// Why a value cannot be stored, or an item not be read into a type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemFault {
    /// The way to the value, as in `cargo.tons[2]`; empty if it is about the item as a whole.
    pub attribute: String,
    /// What is wrong.
    pub reason: String,
}

impl ItemFault {
    #[doc(hidden)]
    pub fn new(reason: impl fmt::Display) -> ItemFault {
        ItemFault { attribute: String::new(), reason: reason.to_string() }
    }

    /// The fault, seen from outside of the attribute or entry of this name.
    #[doc(hidden)]
    pub fn under(self, name: &str) -> ItemFault {
        let inner = self.attribute;
        let dot = if inner.is_empty() || inner.starts_with('[') { "" } else { "." };
        ItemFault { attribute: format!("{name}{dot}{inner}"), ..self }
    }

    /// The fault, seen from outside of the list that has it at this place.
    #[doc(hidden)]
    pub fn at(self, place: usize) -> ItemFault {
        self.under(&format!("[{place}]"))
    }
}

impl fmt::Display for ItemFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.attribute.as_str() {
            "" => f.write_str(&self.reason),
            name => write!(f, "attribute {name}: {}", self.reason),
        }
    }
}

impl std::error::Error for ItemFault {}

impl From<ItemFault> for Error {
    fn from(fault: ItemFault) -> Error {
        Error::invalid(fault.to_string())
    }
}

impl ser::Error for ItemFault {
    fn custom<T: fmt::Display>(reason: T) -> ItemFault {
        ItemFault::new(reason)
    }
}

impl de::Error for ItemFault {
    fn custom<T: fmt::Display>(reason: T) -> ItemFault {
        ItemFault::new(reason)
    }

    fn missing_field(field: &'static str) -> ItemFault {
        ItemFault::new("missing").under(field)
    }
}
