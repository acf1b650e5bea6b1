//! What the catalogue leader keeps in memory. [`Control`](crate::Control) owns it, and the controllers act on it.
//!
//! None of it is durable: a new leader rebuilds it from catalogue rows and heartbeats.

pub(crate) mod background_task;
pub(crate) mod census;
pub(crate) mod changes;
pub(crate) mod health_reports;
pub(crate) mod recoveries;
pub(crate) mod rejoins;
pub(crate) mod replicas;
pub(crate) mod reports;
pub(crate) mod restores;
pub(crate) mod row_updates;
pub(crate) mod splits;
pub(crate) mod survey;
pub(crate) mod tally;
