//! `evenkeel stream` and `evenkeel migrate`: consumers of DynamoDB streams, with one shared reader.
//!
//! They use only the public API, so they work with any implementation of it. Everything runs on one thread.

mod api;
mod checkpoints;
mod error;
mod lease;
mod metric_table;
pub mod migration;
#[cfg(test)]
mod mock;
mod pacing;
mod reader;
pub mod stream;

pub use error::Error;
pub use metric_table::metrics;
