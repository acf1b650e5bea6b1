//! Index propagation, streams and TTL.

mod cursors;
mod indexes;
mod streams;
mod ttl;
mod world;
