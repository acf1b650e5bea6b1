//! The control plane. It creates, updates and deletes tables, and runs with the leader of partition 0.
//!
//! The catalogue holds the desired state, and shards are reconciled with it. Creating a table writes its partition
//! rows, then its own row as CREATING, which is the commit point. A task then creates the replicas and sets the row to
//! ACTIVE once each partition has a majority. Missing replicas are recorded in the partition row and created when their
//! nodes return. Deletion sets the row to DELETING, drops the replicas, and removes the rows once a majority of each
//! partition is dropped. Every step is idempotent, and each new leader resumes unfinished work. Partition rows without
//! a table, left by unreachable replicas or by a crash before the commit point, are garbage-collected.
//!
//! CreateTable and DeleteTable respond on completion or after a timeout, in which case the work continues. An
//! unreachable node blocks neither.
//!
//! Partitions are split at their leaders' request (`splits/requests.rs`, `splits.rs`).
//!
//! A table can be restored from an archive (`restores.rs`). Restores and backups need all its partitions archived as of
//! one time (`backups/restore_points.rs`, `backups.rs`).
//!
//! Table features are stored in the table row too (`table_spec/features.rs`). A global index is a hidden table
//! that is created, backfilled and deleted in steps (`tables/indexes.rs`).
//!
//! A global table has a reconciler that keeps it in step with the other regions (`replicas.rs`).
//!
//! Changes are made under locks (`catalogue/locks.rs`), each within one tenure. No lock is held during calls to
//! shards. Reads and writes continue while the control plane is down.
//!
//! This crate uses no sockets. It reaches remote replicas through the [`Members`] trait and local ones through
//! [`commands`], and gets time and randomness from the `Runtime`.
//!
//! # Modules
//!
//! Inside the crate, import an item from its module, not through the re-exports below.
//!
//! | role | modules |
//! |---|---|
//! | entry points | `api`, `resume`, `simulation` |
//! | controllers of tables | `tables`, `replicas`, `restores`, `backups`, `splits` |
//! | controllers of the cluster | `repair`, `health`, `registry`, `groups`, `users`, `security`, `tokens` |
//! | their shared context | `background`, `control` |
//! | in-memory state | `state`, `metadata` |
//! | stored state | `catalogue` |
//! | rules, and work on any shard | `table_spec`, `placement`, `agent`, `commands`, `heartbeat`, `registration`, `host`, `slices` |
//! | interfaces and basics | `error`, `members`, `regions`, `nodes`, `limits`, `mutants` |
//!
//! Controllers are not layered. They call each other through [`Control`], as in `control.groups()`, and most are part of
//! one cycle: for example, a restore creates a table, and finishing that table loads the restored data.

mod agent;
mod api;
mod background;
mod backups;
mod catalogue;
pub mod commands;
mod control;
mod error;
mod groups;
mod health;
pub mod heartbeat;
mod host;
mod limits;
mod members;
pub mod metadata;
pub mod mutants;
mod nodes;
pub mod placement;
mod regions;
pub mod registration;
mod registry;
mod repair;
mod replicas;
mod restores;
mod resume;
mod security;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod slices;
mod splits;
mod state;
mod table_spec;
mod tables;
mod tokens;
mod users;

pub use agent::log_replicas::replace_failed_members;
pub use agent::orphans::clean_up_orphans;
pub use agent::reconfiguration::{Reconfigurator, ReconfigureError};
pub use backups::earliest_ms;
pub use catalogue::audit::TRAIL_BYTES_MAX;
pub use catalogue::tokens::Once;
pub use control::{Control, ControlParts};
pub use error::ControlError;
pub use health::census::Overview;
pub use health::{Monitor, Sample};
pub use limits::{HEARTBEAT_INTERVAL, NODE_DOWN_AFTER, REGISTER_PAUSE, REGISTER_REMINDER, REGISTER_TIMEOUT};
pub use members::{CallError, MemberState, Members, Reply};
pub use nodes::Nodes;
pub use regions::{RegionReply, Regions};
pub use state::reports::{KnownNode, Reports};
