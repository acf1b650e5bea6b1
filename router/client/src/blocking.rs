//! The client for programs without async code (feature `blocking`).
//!
//! ```no_run
//! use evenkeel_client::blocking::Client;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::from_file("evenkeel-data/client.toml")?;
//! let ships = client.items("ships");
//! client.wait(ships.update("Meteor").add("voyages", 1))?;
//! for ship in client.iterate(ships.scan().stream()) {
//!     println!("{:?}", ship?.attributes()?);
//! }
//! client.wait(client.finish());
//! # Ok(())
//! # }
//! ```
//!
//! No method exists twice: requests are made as in async programs, and [`Client::wait`] takes the place of `.await`.
//! Several threads may wait at once.
//!
//! A client survives `fork`. Its first use in the child opens new connections, which its clones and the handles derived
//! from it then use too. Closing or dropping it there does not affect the parent.

pub use evenkeel_client_core::blocking::{Client, FailoverClient};
