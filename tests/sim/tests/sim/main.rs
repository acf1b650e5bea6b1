//! All tests of the simulator. They reach the real cluster only through non-generic functions of the library.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod archive;
mod bandwidth;
mod common_causes;
mod cut_links;
mod full_disks;
mod isolation;
mod models;
mod mutations;
mod progress;
mod regions;
mod seeds;
mod stages;
mod staleness;
mod streams;
mod unattended;
mod unit;
mod writes;

/// With the system's allocator a seed takes a tenth longer.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
