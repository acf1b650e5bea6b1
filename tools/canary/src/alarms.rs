//! Alarm definitions, evaluation and notification.

mod alarm;
mod calls;
mod evaluate;
#[cfg(test)]
mod page;
mod rules;
mod table;
mod webhook;

pub use alarm::{Alarm, How, Over, Severity, Shown, Term, Value, When};
pub(crate) use calls::{Call, Calls};
pub(crate) use evaluate::{Evaluator, Lasting, is_looked_at};
pub use rules::prometheus_rules;
pub use table::ALARMS;
pub(crate) use webhook::{Alert, Outbox, PAUSE, Sender};
