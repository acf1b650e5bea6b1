//! Snapshot transfer: rebuilds a replica that is too far behind or corrupt from another replica.

mod delta;
pub(crate) mod limits;
pub(crate) mod receiver;
pub(crate) mod sender;
pub(crate) mod space;
