//! Conditions and updates, as programs that run on the node that owns the item.
//!
//! A router resolves the placeholders of DynamoDB expressions and parses them into [`Condition`] and [`Update`]. Both
//! are serialized with rkyv, validated on arrival ([`ConditionView::check`], [`UpdateView::check`]) and run under the
//! key's latch.
//!
//! - A condition runs on the stored item in place, without decoding it.
//! - A validated program cannot panic, loop or overflow the stack, and runs in time proportional to the program and the
//!   item.
//! - An update reads all its operands from the old item before it writes.
//!
//! The messages of [`UpdateError`] are DynamoDB's. This crate knows neither the expression language nor where items are
//! stored.

mod apply;
mod codec;
mod condition;
mod path;
mod selection;
mod update;
mod value;

pub use apply::UpdateError;
pub use codec::{ConditionView, ProgramError, UpdateView};
pub use condition::{Comparator, Condition, Logic, OPERATORS_MAX, Operand, Test};
pub use path::{Path, Step};
#[doc(hidden)]
pub use selection::{Selection, SelectionView};
pub use update::{Action, SetOperand, Update};
pub use value::size_of_constant;
