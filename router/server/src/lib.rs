//! The router: a stateless front end that serves DynamoDB's HTTP API and forwards to the shards that own the data.
//!
//! Each worker is a thread with its own runtime, listening socket and native client; workers share nothing. A request
//! is read once, decoded once, answered with one buffered write, and never logged. `access` verifies its signature
//! against the catalogue's access keys, and `rights` checks permissions.
//!
//! `archive` provides access to backups. `transfers` runs exports and imports, each on its own thread.
//!
//! The router knows nothing of how items are stored, replicated or ordered.

mod access;
mod admission;
mod answer;
mod archive;
mod beside;
pub mod config;
mod connection;
mod consumption;
mod counts;
mod date;
mod encoding;
mod felt;
mod follow;
mod front;
mod https;
mod identity;
mod invocation;
mod keys;
mod live;
mod metric_table;
mod operations;
mod plain;
mod process;
mod readiness;
mod rights;
mod stream;
mod throughput;
mod transfers;
pub mod visitors;
mod worker;

pub use config::{ConfigError, RouterConfig};
pub use keys::KEYS;
pub use metric_table::metrics;
pub use process::{RouterHandle, StartError, check_files, start};
