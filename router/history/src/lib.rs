//! Records client-observed histories and checks them for consistency.
//!
//! - [`event`] defines single-key requests and outcomes. [`History`] holds a run; [`lines`] stores it as JSON Lines, so
//!   that real and simulated runs are checked alike.
//! - [`check`] decides linearizability per key: whether some order consistent with real time gives the same responses
//!   on a plain map. The result is yes, no with an [`Explanation`], or undecided if the step budget runs out. It is
//!   never wrong.
//! - [`serial`] checks multi-key operations for serializability.
//! - [`final_state`] and [`reads`] cover the final state and reads that may be stale.
//!
//! This crate knows nothing of store internals, sockets or clocks. The recorder chooses the timestamps, and only their
//! order matters.

mod checker;
pub mod event;
mod explain;
pub mod final_state;
mod history;
pub mod lines;
mod model;
pub mod reads;
mod search;
pub mod serial;

pub use checker::{Limits, Verdict, check};
pub use event::{Consistency, Event, Image, Outcome, Request};
pub use explain::{Explanation, OrderedOperation};
pub use history::{EventFault, History, Operation};
