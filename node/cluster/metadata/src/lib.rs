//! The in-memory routing map of a cluster's tables and partitions.
//!
//! A [`Map`] applies catalogue rows and leaders' route updates, and serves lookups. A [`Comparison`] syncs it with
//! another map, sending only the differences.
//!
//! | source | data | authoritative |
//! |---|---|---|
//! | the catalogue | which tables and partitions exist | always |
//! | a partition's leader | its members and leader | if its [`RouteVersion`](evenkeel_wire::message::RouteVersion) is the highest |
//!
//! Nothing here does IO or reads a clock, so metadata servers, nodes and the simulator run the same map.

mod comparison;
mod map;
mod page;
mod route;
mod tree;
mod varint;

pub use comparison::Comparison;
pub use map::{InvalidRow, LookupBuffers, Map};

#[cfg(test)]
mod tests;
