//! Object stores behind one trait ([`evenkeel_host::Objects`]): S3 and compatible stores, Azure, Google and
//! directories.
//!
//! They need tokio, which cores do not run, so [`apart()`] gives them a dedicated thread.
//!
//! This crate does not know what is stored.

mod directory;
mod failure;
mod marker;
mod paced;
mod protection;
mod remote;
mod runtime;
mod section;
mod settings;
mod store;

pub use marker::Marker;
pub use paced::{DrivePace, PacedStore};
pub use protection::{Encryption, Protection};
pub use runtime::{TokioRuntime, apart};
pub use section::StoreSection;
pub use settings::is_store_option;
pub use store::{Store, StoreError};
