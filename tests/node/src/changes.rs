//! Index propagation, streams and TTL.

mod cursors;
mod indexes;
mod ttl;
mod world;
