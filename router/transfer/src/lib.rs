//! Import and export files: DynamoDB's formats and other common ones.
//!
//! A [`Feed`] reads [sources](input) in order, splits them into [records], and converts each to a table change. An
//! [`export::Export`] writes items to files.
//!
//! This crate knows nothing of object stores or clusters.

mod completion;
pub mod convert;
pub mod export;
mod feed;
pub mod input;
pub mod records;

pub use completion::{WorkerDied, check_complete};
pub use feed::{Feed, LookAhead, Origin, READER_STACK_BYTES, ReadFault, Sink};
