//! Alarm definitions, evaluation and notification.

mod alarm;
mod evaluate;
mod notifications;
#[cfg(test)]
mod page;
mod rules;
pub(crate) mod store;
mod table;
mod webhook;

pub use alarm::{Aggregation, Alarm, DisplayUnit, Severity, Term, Threshold, TimeRange, Value};
pub(crate) use evaluate::{Evaluator, FiringAlarm, is_used};
pub(crate) use notifications::{Notification, Notifications};
pub use rules::prometheus_rules;
pub use table::ALARMS;
pub(crate) use webhook::{Alert, Outbox, PAUSE, Sender};
