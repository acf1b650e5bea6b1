//! A shard's storage engine: one WAL shared by many partitions, each with a memtable and a B+tree. It is async over two
//! small traits.
//!
//! - [`evenkeel_host`] provides all IO, time and randomness.
//! - [`wal`] makes entries durable and recovers them; memtables hold recently applied items.
//! - [`space`] stores pages, from which [`tree`] builds trees for the remaining items.
//! - [`engine`] is the public interface.
//!
//! The crate is unaware of replication, user tables, sockets and the kernel.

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
