//! Partition replicas: the only place where consensus meets storage.
//!
//! A [`Shard`] holds a core's replicas, which share one engine, along with lease heartbeats and timers. A [`Partition`]
//! is one replica; as leader it serves writes and strongly consistent reads for its key range. It guarantees:
//!
//! - A write is validated, given the next slot and a higher timestamp than any before, and proposed: it goes to the WAL
//!   and the other members concurrently. Once chosen, it is applied to the memtable and acknowledged. Slots have no
//!   holes.
//! - A condition is evaluated on the newest proposed image, under the key's latch. A response with an old image or a
//!   failed condition may reveal an in-flight write, so it waits until that write is chosen.
//! - A write retried with the same token is applied once and returns the first outcome.
//! - A strongly consistent read is served under the lease, which is checked again after reading the data. On a machine
//!   that cannot detect pauses, a quorum confirms the lease first. An eventually consistent read is served from the
//!   applied state of any storage replica.
//! - A non-leader responds with the leader and the membership.
//!
//! A single-member group elects itself immediately, and whatever is durable there is chosen. This crate does no IO
//! itself and knows nothing of sockets or serialization. Time and randomness come from the `Runtime`, and messages
//! leave through an [`Outbox`].

mod changelog;
mod cluster_clock;
mod error;
mod format;
mod gate;
mod global;
mod health;
mod held_work;
mod hub;
mod message;
pub mod mutants;
mod partition;
mod pending_writes;
mod replication;
mod scrub;
mod sessions;
mod settings;
mod shard;
mod snapshot;
mod split;
#[cfg(feature = "testing")]
pub mod testing;
mod transactions;
mod ttl;
mod vectors;

pub use changelog::backfill::BackfillProgress;
pub use changelog::cursors::{Batch, IndexWriter};
pub use changelog::features::{FeaturePlan, FeedReport};
pub use changelog::{ChangeLog, ChangePage};
pub use cluster_clock::{ClusterClock, FUTURE_AFTER_NS};
pub use error::{CreateError, NotReady, OpenError, ReadError, RecoverError, Redirect, Stopped, WriteError};
pub use evenkeel_storage::entry_metadata::{children_of, decided_in};
pub use evenkeel_storage::{Activity, attributed};
pub use format::membership::Membership;
pub use gate::{Admission, WriteClass, WriteDemand};
pub use global::merge::{MergeError, Merged, RemoteBatch, RemoteRow};
pub use global::outgoing::OutgoingPage;
pub use global::purge::Purged;
pub use global::scan::VersionedPage;
pub use global::state::{GlobalState, Link, PeerProgress};
pub use global::{GlobalReplica, VersionedRow};
pub use health::{FollowerProgress, Health, Job, JobFailure, ReplicaHealth, Retry};
pub use held_work::needed_held_work;
pub use hub::CoreConfig;
pub use hub::leader_changes::{ElectionTally, LeaderChanges};
pub use hub::registry::LeadershipWatch;
pub use hub::waits::{Wait, Waits};
pub use hub::witness::WalReport;
pub use message::{
    Body, ConsistencyDigest, CoreMessage, GroupMessage, Outbox, PieceDelta, SnapshotEnd, SnapshotPiece,
};
pub use partition::inline_write::{ProposedWrite, ReadyWrite};
pub use partition::{
    Change, Counts, Outcome, Page, Partition, RangeRequest, Sizes, State, WriteOptions, Written,
};
pub use pending_writes::{CompletedWrite, PendingWrites};
pub use replication::freshness::STALE_AFTER_NS;
pub use replication::membership::Reconfiguration;
pub use replication::progress::Progress;
pub use scrub::verifier::{Agreement, Answer, Verifier};
pub use scrub::{Comparison, Difference, Scrub};
pub use sessions::{AttemptKind, OUTCOME_TTL_NS, OUTCOMES_BYTES_MAX, RequestToken};
pub use shard::Shard;
pub use shard::broken::BrokenReplica;
pub use shard::failures::FailingMember;
pub use shard::load::DiskUse;
pub use shard::recovery::{shrink_recent, table_of};
pub use snapshot::limits::TransferCounts;
pub use split::parent::Splitter;
pub use split::row_of;
pub use transactions::prepared_row::{CommitAction, PreparedItem};
pub use transactions::{
    Action, ActionResult, FaultKind, Preparation, PrepareOutcome, RESPONSE_BYTES_MAX, TransactionalRead,
    Transactions,
};
pub use ttl::{ExpiredRow, SweepResult, Ttl};
pub use vectors::{HitItems, ItemOverflow, Nearest, SearchCost, VectorLoad, VectorQuery, Vectors};
