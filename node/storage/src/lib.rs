//! The storage engine of one shard: a durable, ordered log with the entries of many partitions, and their
//! items in tables and trees. It is async over two small traits.
//!
//! - [`evenkeel_host`] is the only way out: this crate does no IO, reads no clock and draws no random
//!   number of its own.
//! - [`wal`] makes entries durable and finds them again; tables keep recently applied items in memory.
//! - [`space`] stores pages, and [`tree`] builds trees of them for the rest of the items.
//! - [`engine`] is the interface to all of these.
//!
//! The crate knows nothing of replication, of tables as users see them, of sockets or of the kernel.

mod attribution;
mod clip;
pub mod engine;
pub mod error;
mod heads;
mod history;
pub mod limits;
pub mod mistakes;
mod pace;
mod partition;
mod partitions;
pub mod space;
mod table;
pub mod tree;
pub mod wal;

use evenkeel_record::bytes;

pub use attribution::{Attribution, attributed};
pub use engine::{
    CheckpointError, Child, Counts, Cut, Damage, Engine, EngineConfig, EngineStatistics, Entry, Installed,
    KeyAndImage, LoadError, LogRead, Mark, MarkedTree, MergeCounts, NewPartition, Newest, NoteBytes,
    Operation, Operations, Page, PageSettings, Pinned, Position, Prepared, RangeQuery, ReadBack,
    RecoveredPartition, Recovery, ScrubCounts, ScrubFault, Spilled, Uncut,
};
pub use error::{
    AdoptError, OpenError, PartitionError, ReadError, Refused, Shared, TooManyFrozen, WalFailed,
};
pub use evenkeel_record::{PayloadView, note};
pub use history::LogEnd;
pub use partition::Missing;
pub use tree::{Limits, TreeError, item_hash};
pub use wal::frame::{
    DUTIES_FROM, FRAME_VERSION as LOG_VERSION, FRAME_VERSION_MIN as LOG_VERSION_MIN, SPLITS_FROM,
};
pub use wal::{Durable, Gap, WalConfig, refuse_later, split::read_split};
