//! Object stores behind one trait ([`evenkeel_host::Objects`]): S3 and compatible stores, Azure, Google and
//! directories.
//!
//! They need tokio, which cores do not run, so [`apart()`] gives them a dedicated thread.
//!
//! This crate does not know what is stored.

mod apart;
mod directory;
mod failure;
mod marker;
mod remote;
mod section;
mod settings;
mod store;

pub use apart::{TokioRuntime, apart};
pub use marker::Marker;
pub use section::StoreSection;
pub use store::{Store, StoreError};
