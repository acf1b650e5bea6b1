//! The archive's format and its readers, without the storage engine.
//!
//! [`names`] and [`mod@format`] define the objects. [`plan()`] finds those that hold a partition's content at a point in time,
//! or reports what is missing, and [`rebuild()`] reads them. [`collect_garbage()`] deletes expired objects.

mod check;
mod descendants;
mod final_backup;
pub mod format;
pub mod gaps;
pub mod gc;
pub mod limits;
pub mod mutants;
pub mod names;
pub mod plan;
pub mod rebuild;
pub mod request;
mod restore_point;
pub mod retry;
mod runs;
pub mod timelines;
mod unresolved;
mod walk;

pub use check::{check_chain, check_content, check_snapshot};
pub use descendants::children;
pub use final_backup::store_final_backup;
pub use format::Item;
pub use gc::{GcCounts, Retention, Window, collect_garbage};
pub use plan::{Plan, cover, plan};
pub use rebuild::rebuild;
pub use request::{MissingData, RebuildError, RebuildLimit, RebuildRequest, RebuildSummary};
pub use retry::{RetryStore, StoreLimits};
pub use unresolved::{oldest_unresolved, visit_entries};
pub use walk::{Group, Walk};
