//! Operations on tables, users, nodes, partitions and archives.

pub(crate) mod archive;
pub(crate) mod availability;
pub(crate) mod control;
pub(crate) mod data_loss;
mod deletion;
pub(crate) mod heat;
mod imports;
pub(crate) mod listing;
pub(crate) mod local_index_counts;
pub(crate) mod metadata;
pub(crate) mod nodes;
mod pairing;
pub(crate) mod partitions;
pub(crate) mod secrets;
pub(crate) mod security;
pub(crate) mod shares;
pub(crate) mod streams;
pub(crate) mod tables;
pub(crate) mod user_cache;
pub(crate) mod users;
pub(crate) mod verification;
pub(crate) mod versions;
