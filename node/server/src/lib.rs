//! The storage node: a process that owns shards, answers for their partitions over QUIC, and, where it
//! holds partition 0, runs the control plane beside it.
//!
//! - [`config`] is the node's configuration; it is checked as a whole before anything is started.
//! - A shard (`shard.rs`) is one core's thread: disk, engine, partitions, endpoint.
//! - `transport.rs` connects `evenkeel-node-service`, which handles all requests, to QUIC. `links` carries replication,
//!   and `peers.rs` calls to other shards.
//! - `archive.rs` is the thread that accesses the archive's object store.
//! - [`metadata`] runs a dedicated metadata server.
//!
//! A shard listens only when its log has been read and its partitions are open. If the log of one shard fails, the
//! whole node stops: better no answer than a wrong one.
//!
//! This crate knows nothing of HTTP, of DynamoDB's JSON, or of how a client finds a partition.

mod archive;
pub mod config;
mod health;
mod identity;
mod keys;
mod links;
mod map_metrics;
mod memory;
pub mod metadata;
mod metric_table;
mod names;
mod needs;
mod panics;
mod peers;
mod process;
mod quarantine;
mod report;
mod shard;
mod store;
mod transport;

pub use config::{ConfigError, NodeConfig};
pub use evenkeel_driver::{is_memory_backed, memory_bytes};
pub use keys::KEYS;
pub use metric_table::metrics;
pub use panics::{exit_on_core_panic, release_quarantine};
pub use process::{NodeError, NodeHandle, REMOVED_STATUS, check_identity, start};
