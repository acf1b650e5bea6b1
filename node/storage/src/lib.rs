//! A shard's storage engine: one WAL shared by many partitions, each with a memtable and a B+tree. It is async over two
//! small traits.
//!
//! - [`evenkeel_host`] provides all IO, time and randomness.
//! - [`wal`] makes entries durable and recovers them; memtables hold recently applied items.
//! - [`space`] stores pages, from which [`tree`] builds trees for the remaining items.
//! - [`engine`] is the public interface.
//!
//! The crate is unaware of replication, user tables, sockets and the kernel.

mod activity;
mod attribution;
mod background;
mod encryption;
pub mod engine;
mod entry;
pub mod error;
mod history;
mod key_bounds;
mod key_prefixes;
pub mod limits;
mod memtable;
pub mod mutants;
mod pace;
mod partition;
mod partitions;
mod purpose;
pub mod space;
#[cfg(feature = "testing")]
pub mod testing;
mod throttle;
pub mod tree;
mod waiters;
pub mod wal;

use evenkeel_model::log::bytes;

pub use activity::Activity;
pub use attribution::{Attribution, Work, attributed, attributed_request};
pub use background::{BackgroundQueue, DEFAULT_RATE, DriveBudget, DriveLimits, IoClass, IoCounts, PacedWork};
pub use engine::congestion::RoomNeeded;
pub use engine::{
    CheckpointError, Child, Committer, ConsistencyPoint, ConsistencyTree, Counts, Damage, DamageTracker,
    DiskReport, Engine, EngineConfig, EngineStatistics, Entry, FlushCounts, Fullness, InstalledSnapshot,
    ItemReader, KeyAndImage, KeyRotation, LatestImage, LoadError, LogRead, MetadataBytes, NewPartition,
    Operation, Operations, Page, PageSettings, PendingTreeSplit, Pinned, Position, PreparedSnapshot,
    RangeEnd, RangeQuery, ReadBack, Reclaimer, RecoveredPartition, Recovery, Schedule, ScrubCounts,
    ScrubFault, Scrubber, Source, Spilled, TornTail, TreeWriter, WalReader,
};
pub use error::{
    AdoptError, OpenError, PartitionError, ReadError, Refused, SharedResource, TooManyFrozen, WalFailed,
};
pub use evenkeel_cipher::{DataKey, DataKeys, KeyError};
pub use evenkeel_model::log::{PayloadView, entry_metadata};
pub use history::LogEnd;
pub use partition::Missing;
pub use purpose::Purpose;
pub use tree::{Limits, RunLimits, TreeError, item_hash};
pub use wal::frame::{FRAME_VERSION as LOG_VERSION, FRAME_VERSION_MIN as LOG_VERSION_MIN};
pub use wal::{Durable, Gap, WalConfig, WriteLatency, reject_newer, split::read_split};
