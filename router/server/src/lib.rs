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
mod account;
pub mod admin_access;
mod admission;
mod archive;
mod audit;
mod availability;
mod body;
mod buckets;
pub mod config;
mod connection;
mod consumption;
mod cost;
mod counts;
mod date;
mod effect;
pub mod embedded;
mod encoding;
mod exchange;
mod fast_path;
mod forwarded_calls;
mod frontend;
mod head;
mod http2;
mod https;
pub mod injection;
mod invocation;
mod keys;
mod lag;
mod latency;
mod memory;
mod metric_table;
mod offload;
mod operations;
mod permissions;
mod process;
mod proxies;
mod readiness;
mod reports;
mod request_id;
mod response;
mod sampler;
mod scope;
mod scratch;
mod sdk;
mod settings;
mod slow_requests;
mod starting;
mod stream;
mod sts;
mod throughput;
mod ticket;
mod trace_sampler;
mod transfers;
mod worker;

pub use config::{ConfigError, RouterConfig};
pub use keys::KEYS;
pub use metric_table::metrics;
pub use process::{RouterHandle, StartError, check_files, start, start_waiting};
pub use reports::RunningRouters;
