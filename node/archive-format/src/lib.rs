//! The archive's format and its readers, without the storage engine.
//!
//! [`names`] and [`form`] define the objects. [`plan()`] finds those that hold a partition's content at a point in time,
//! or reports what is missing, and [`rebuild()`] reads them. [`tidy()`] deletes expired objects.

mod check;
mod cut;
pub mod form;
pub mod gaps;
mod heirs;
pub mod limits;
pub mod mistakes;
pub mod names;
pub mod patient;
pub mod plan;
pub mod rebuild;
mod runs;
pub mod tidy;
mod unresolved;
mod walk;
pub mod wanted;

pub use check::{check_chain, check_content};
pub use form::Item;
pub use heirs::heirs;
pub use patient::{CourierLimits, Patient};
pub use plan::{Plan, cover, plan};
pub use rebuild::rebuild;
pub use tidy::{Retention, Tidied, Window, tidy};
pub use unresolved::oldest_unresolved;
pub use walk::{Group, Walk};
pub use wanted::{Lacking, RebuildError, Rebuilt, Until, Wanted};
