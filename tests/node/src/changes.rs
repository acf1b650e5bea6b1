//! Index propagation, streams and TTL.

mod cursors;
mod full_disk;
mod indexes;
mod streams;
mod ttl;
mod world;
