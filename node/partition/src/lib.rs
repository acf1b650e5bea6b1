//! One member of each partition's group: the only place where consensus meets storage.
//!
//! A [`Shard`] is the core's share: the members that live on one engine, the support between cores, and time. A
//! [`Partition`] is one member; on the leader it takes writes and strongly consistent reads of its own range of keys.
//! It guarantees:
//!
//! - A write is checked, given the next slot and a greater timestamp than any before, and proposed: it
//!   goes to the log and to the other members at the same moment. When it is chosen, it is applied to the
//!   table and answered. Slots have no holes.
//! - A condition is checked against the newest proposed image, under the latch of its key. An old image or a failed
//!   condition may reveal a write that is still under way; such an answer waits until that write is chosen.
//! - A write with a token that is repeated is applied once and gives the first outcome.
//! - A strongly consistent read is answered under the lease, which is checked again after the data is read. An
//!   eventually consistent read is answered from what is applied, on any member with items.
//! - A member that does not lead says who does, and who the members are.
//!
//! The only member of a group elects itself at once, and whatever is durable there is chosen. This crate does no IO of
//! its own and knows nothing of sockets or of how messages become bytes; time and randomness come from the `Runtime`,
//! messages leave by an [`Outbox`].

mod changelog;
mod cluster_clock;
mod error;
mod format;
mod health;
mod hub;
mod message;
pub mod mistakes;
mod partition;
mod replication;
mod scrub;
mod sessions;
mod settings;
mod shard;
mod snapshot;
mod split;
mod transactions;
mod ttl;

pub use changelog::backfill::Walked;
pub use changelog::cursors::{Batch, IndexWriter};
pub use changelog::features::Task;
pub use changelog::{ChangeLog, ChangePage, FeedReport};
pub use cluster_clock::{ClusterClock, FUTURE_AFTER_NS};
pub use error::{CreateError, OpenError, ReadError, RecoverError, Redirect, Stopped, WriteError};
pub use evenkeel_storage::attributed;
pub use evenkeel_storage::note::{decided_in, halves_of};
pub use format::membership::Membership;
pub use health::{FollowerProgress, Health, Job, JobFailure, ReplicaHealth, Retry};
pub use hub::CoreConfig;
pub use hub::roster::LedNews;
pub use hub::witness::LogWord;
pub use message::{Body, CoreMessage, GroupMessage, Marked, Outbox, Piece, SnapshotEnd};
pub use partition::{Change, Counts, Outcome, Page, Partition, RangeRequest, Sizes, State, Terms, Written};
pub use replication::membership::Reconfiguration;
pub use replication::progress::Progress;
pub use scrub::referee::{Agreed, Answer, Referee};
pub use scrub::{Comparison, Difference, Scrub};
pub use sessions::{OUTCOMES_BYTES_MAX, OUTCOMES_KEPT_NS, RequestToken};
pub use shard::Shard;
pub use shard::broken::BrokenCopy;
pub use shard::failures::Failing;
pub use shard::load::DiskUse;
pub use split::parent::Splitter;
pub use split::row_of;
pub use transactions::prepared_row::{Fate, PreparedItem};
pub use transactions::{Action, FaultKind, Finding, Preparation, PreparedAs, Together, Transactions};
pub use ttl::{Due, Swept, Ttl};
