//! Index propagation, streams and TTL.

mod cursors;
mod due;
mod indexes;
mod world;
