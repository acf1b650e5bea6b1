//! Tests of the node's crates on in-memory disks and virtual time. They share one binary, so that the generic engine is
//! compiled once for all of them.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod archive;
mod changes;
mod control;
mod harness;
mod partition;

#[global_allocator]
static ALLOCATOR: evenkeel_host::memory::CountingAllocator = evenkeel_host::memory::CountingAllocator;
