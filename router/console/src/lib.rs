//! The read-only web console: its pages and their data.
//!
//! This crate knows nothing of how a cluster is started.

mod availability;
mod console;
mod heat;
mod kept;
pub mod outage;
mod pages;
pub mod problems;
pub mod shown;
mod slow;
mod verdict;

pub use console::Console;
