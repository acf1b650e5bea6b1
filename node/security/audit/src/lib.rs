//! The audit log: events, the queues that carry them to the catalogue's leader, and the hash chain.
//!
//! The leader appends each event to one of three [trails](Trail) in the catalogue, and copies the trails to the archive.
//! This crate does no I/O. `docs/security.md#audit-log` describes the formats.

mod chain;
mod event;
mod queue;
mod quota;
mod rows;
mod selection;

pub use chain::{Head, Link, ObjectName, Verifier};
pub use event::{Category, Event, Identity, Outcome, Resource, Source, Trail, escape, key_parameter};
pub use queue::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX, Budget, Queue};
pub use quota::Quotas;
pub use selection::{KEYS_SUFFIX, SELECTION_PREFIX, Selection};
