//! The storage node: a process that owns shards, serves their partitions over QUIC, and runs the control plane if it
//! holds partition 0.
//!
//! - [`config`] is the node's configuration, fully validated before anything starts.
//! - A shard (`shard.rs`) is one core's thread: disk, engine, partitions, endpoint.
//! - `transport.rs` connects `evenkeel-node-service`, which handles all requests, to QUIC. `links` carries replication,
//!   and `peers.rs` RPCs to other shards. `gateway.rs` connects regions.
//! - `migration.rs` keeps old data from being migrated while a node of an earlier release runs.
//! - `archive.rs` is the thread that accesses the archive's object store.
//! - [`metadata`] runs a dedicated metadata server.
//!
//! A shard listens only after its WAL is replayed and its partitions are open. If one shard's WAL fails, the whole node
//! stops rather than risk a wrong response.
//!
//! This crate knows nothing of HTTP, DynamoDB's JSON or client routing.

mod archive;
mod background_io;
mod channels;
pub mod config;
mod core_types;
mod dns;
mod drive_queues;
mod drive_watch;
mod election_log;
mod encryption;
mod enrollment;
mod gateway;
mod global_metrics;
mod hazards;
mod health;
mod identity;
mod keys;
mod latency;
mod links;
mod map_metrics;
pub mod metadata;
mod metric_table;
mod migration;
mod panics;
mod peers;
mod process;
mod quarantine;
mod report;
mod requirements;
mod revocations;
mod sampler;
mod shard;
pub mod shard_engine;
mod stalls;
mod store;
mod table_metrics;
mod transport;

pub use config::{ConfigError, NodeConfig};
pub use enrollment::{bootstrap, check_forming, enroll};
pub use evenkeel_driver::{is_memory_backed, memory_bytes};
pub use keys::KEYS;
pub use metric_table::metrics;
pub use migration::{MIGRATION_STEPS, check_migration};
pub use panics::exit_on_core_panic;
pub use panics::records::release_quarantine;
pub use process::{NodeError, NodeHandle, REMOVED_STATUS, STARTUP_LOG_TARGET, check_identity, start};
pub use store::{StoreError, check_drives, is_in_use, omitted_drives, read_keys};
