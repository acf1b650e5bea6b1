//! A cluster's machines and remote commands, configured in `machines.toml`.
//!
//! The crate is independent of ssh and cloud providers, and knows services only by name. Everything site-specific is in
//! the file, with defaults for the Debian package and `ssh`.

mod deed;
mod fleet;
mod list;
mod run;
#[cfg(test)]
mod tests;

pub use deed::Deed;
pub use fleet::{Begun, Fleet, FleetError, Machine};
pub use list::written;
pub use run::quoted;
