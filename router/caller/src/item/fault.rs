//! Item conversion errors, with attribute paths.

use crate::error::Error;
use serde::{de, ser};
use std::fmt;

/// An error serializing or deserializing an item.
#[derive(Clone, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
#[non_exhaustive]
pub struct ItemFault {
    /// The attribute path, such as `cargo.tons[2]`; empty for the whole item.
    pub attribute: String,
    /// What is wrong.
    pub reason: String,
}

#[warn(missing_docs)]
impl ItemFault {
    /// A fault with this reason, for an implementation of `ToItem` or `ToValue`.
    pub fn new(reason: impl fmt::Display) -> ItemFault {
        ItemFault { attribute: String::new(), reason: reason.to_string() }
    }

    /// Prepends an attribute or entry name to the path.
    #[doc(hidden)]
    pub fn under(self, name: &str) -> ItemFault {
        let inner = self.attribute;
        let dot = if inner.is_empty() || inner.starts_with('[') { "" } else { "." };
        ItemFault { attribute: format!("{name}{dot}{inner}"), ..self }
    }

    /// Prepends a list index to the path.
    #[doc(hidden)]
    pub fn at(self, index: usize) -> ItemFault {
        self.under(&format!("[{index}]"))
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
