//! Tests of the node's crates on in-memory disks and virtual time.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod archive;
mod changes;
mod control;
mod harness;
mod partition;

// Reuses the generic code that the simulator has instantiated and optimised for the same disk and runtime.
use evenkeel_sim as _;

#[global_allocator]
static ALLOCATOR: evenkeel_host::memory::CountingAllocator = evenkeel_host::memory::CountingAllocator;
