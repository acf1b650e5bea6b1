//! Admission control for tables and partitions.
//!
//! Pure state machines that take the time as an argument and run in routers and nodes. This crate does no IO, reads no
//! clock and knows nothing of items. Amounts are [capacity units](evenkeel_model::units).

mod allotment;
mod bucket;
mod heat;
mod purse;
mod room;
mod treasury;

pub use allotment::{Allotment, Verdict};
pub use bucket::Bucket;
pub use heat::{Found, Heat};
pub use purse::{Purse, Way};
pub use room::{Lateness, Room};
pub use treasury::Treasury;
