//! A cluster's machines and remote commands, configured in `machines.toml`.
//!
//! The crate is independent of ssh and cloud providers, and knows services only by name. Everything site-specific is in
//! the file, with defaults for the Debian package and `ssh`.

mod action;
mod fleet;
mod list;
mod run;
#[cfg(test)]
mod tests;

pub use action::Action;
pub use fleet::{Fleet, FleetError, Machine, RunningFault};
pub use list::written;
pub use run::quoted;
