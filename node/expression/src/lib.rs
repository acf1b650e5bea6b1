//! Conditions and updates, as programs that run on the node that owns the item.
//!
//! A router resolves the placeholders of DynamoDB expressions and parses them into [`Condition`] and [`Update`]. Both
//! are serialized with rkyv, validated on arrival ([`ConditionView::check`], [`UpdateView::check`]) and run under the
//! key's latch.
//!
//! - A condition runs on the compact item in place, and an update copies what it does not change.
//! - A validated program cannot panic, loop or overflow the stack, and each of its tests and actions runs in linear
//!   time.
//! - An update reads all its operands from the old item before it writes.
//!
//! The messages of [`UpdateError`] are DynamoDB's. This crate knows neither the expression language nor where items are
//! stored.

#![warn(missing_docs)]

mod apply;
mod codec;
mod condition;
mod draft;
mod evaluate;
mod path;
mod selection;
mod update;
mod value;

pub use apply::UpdateError;
pub use codec::{ConditionView, ProgramError, UpdateView};
pub use condition::{Comparator, Condition, Logic, OPERATORS_MAX, Operand, Test};
#[doc(hidden)]
pub use evaluate::Evaluator;
pub use path::{Path, Step};
#[doc(hidden)]
pub use selection::{Selection, SelectionView};
pub use update::{Action, SetOperand, Update};
pub use value::size_of_constant;
