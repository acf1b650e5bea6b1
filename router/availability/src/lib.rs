//! How available a cluster was to those who use it: what became of their requests, in windows of five minutes, and what
//! happened meanwhile.
//!
//! Routers, native clients and canaries count alike and tell it as rows of a table of the cluster. This crate knows no
//! socket, no clock and no client.

mod event;
mod fault;
mod history;
mod row;
mod tally;
mod window;

pub use event::{EventKind, EventRow};
pub use fault::{Fault, FaultKind};
pub use history::{Costly, History, Line, Subject, Summary};
pub use row::{Teller, TellerKind, WindowRow};
pub use tally::{BUCKETS, BUCKETS_US, READS, Tally, WRITES, bucket};
pub use window::{Window, Windows};

/// Length of a window, in seconds. Windows begin at multiples of it since 1970.
pub const WINDOW_S: u64 = 300;
/// The table in which a cluster keeps all this.
pub const TABLE: &str = "evenkeel-availability";
/// The table of canaries.
pub const CANARY_TABLE: &str = "evenkeel-canary";
/// The table of game days. Their clients count as an application: they feel what applications would.
pub const GAMEDAY_TABLE: &str = "evenkeel-gameday";
/// Days for which it is kept.
pub const DAYS_KEPT: u64 = 36;
/// Seconds of a day.
pub const DAY_S: u64 = 86_400;

/// Characters of a name or a text in a sort key, which has room for 1024 bytes. Of longer ones the rest is left out.
pub const CHARACTERS_MAX: usize = 200;

/// Whether what is asked of a table says nothing about applications.
pub fn is_own(table: &str) -> bool {
    [TABLE, CANARY_TABLE, "evenkeel-bench"].contains(&table)
}

/// A text as it may stand in a sort key.
fn shortened(text: &str) -> String {
    text.chars().take(CHARACTERS_MAX).collect()
}
