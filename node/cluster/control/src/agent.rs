//! The control plane's tasks on every shard: membership changes, log replicas, and missing or orphaned replicas.

pub(crate) mod log_replicas;
pub(crate) mod missing;
mod no_space;
pub(crate) mod orphans;
pub(crate) mod reconfiguration;
