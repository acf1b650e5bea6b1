//! Client-observed availability: request outcomes in five-minute windows, and concurrent events.
//!
//! Routers, native clients and canaries count the same way, and report by writing rows to a table in the cluster. This
//! crate uses no sockets, clock or client.

mod event;
mod fault;
mod history;
mod row;
mod tally;
mod window;

pub use event::{EventKind, EventRow};
pub use fault::{Fault, FaultKind};
pub use history::{FailedWindow, History, Line, Subject, Summary};
pub use row::{Reporter, ReporterKind, WindowRow};
pub use tally::{BUCKETS, BUCKETS_US, READS, Tally, WRITES, bucket};
pub use window::{Window, Windows};

/// Length of a window, in seconds. Windows begin at multiples of it since 1970.
pub const WINDOW_S: u64 = 300;
/// The table that stores availability data.
pub const TABLE: &str = "evenkeel-availability";
pub const CANARY_TABLE: &str = "evenkeel-canary";
/// The table used by game days. Their clients count as an application, since they observe what one would.
pub const GAMEDAY_TABLE: &str = "evenkeel-gameday";
pub const RETENTION_DAYS: u64 = 36;
pub const DAY_S: u64 = 86_400;

/// Names and text in a sort key, which is limited to 1024 bytes, are truncated to this length.
pub const CHARACTERS_MAX: usize = 200;

/// Whether a table is internal, so that its requests are not application traffic.
pub fn is_own(table: &str) -> bool {
    [TABLE, CANARY_TABLE].contains(&table)
}

/// Truncates text for use in a sort key.
fn shortened(text: &str) -> String {
    text.chars().take(CHARACTERS_MAX).collect()
}
