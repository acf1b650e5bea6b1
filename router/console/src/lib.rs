//! The web console: a read-only view of the cluster, and an optional table browser.
//!
//! This crate knows nothing of how a cluster is started.

mod availability;
mod cache;
mod console;
mod heat;
pub mod json_view;
mod live;
pub mod names;
pub mod outage;
mod pages;
pub mod problems;
pub mod regions;
pub mod restorable;
mod slow_requests;
mod table_browser;
mod verdict;

pub use console::Console;
