//! Tests of a node over QUIC, in one program: the node is linked once.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admission;
mod common;
mod metadata;
mod migration;
