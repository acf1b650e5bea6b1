//! The web console: a read-only view of the cluster, and an optional table browser.
//!
//! It also has the [findings] that `evenkeel status` and canaries show. This crate knows nothing of how a cluster is started.

pub mod archive;
mod availability;
mod cache;
mod console;
pub mod encryption;
pub mod facts;
pub mod findings;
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
pub mod traffic;
mod verdict;

pub use console::Console;
