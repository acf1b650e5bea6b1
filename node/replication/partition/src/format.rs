//! Stored formats of a partition's metadata: in log entries, in snapshots and in the record that creates a replica.

pub(crate) mod bytes;
pub(crate) mod entry_metadata;
pub(crate) mod features;
mod global;
pub(crate) mod membership;
pub(crate) mod metadata;
