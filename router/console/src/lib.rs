//! The console: what a cluster is like, as pages for a browser, and the data behind them. Nothing can be changed there.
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
