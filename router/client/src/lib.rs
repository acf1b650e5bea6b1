//! The native client, which sends requests over QUIC directly to the shard that owns the key.
//!
//! [`Client`] discovers the cluster from any node's address. It sends a route look-up with every request, caches the
//! results, and keeps one connection per shard.
//!
//! ```no_run
//! use evenkeel_client::{Client, attribute};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::from_file("evenkeel-data/client.toml").await?;
//! let berths = client.items("berths");
//! berths.update(("Hull", 1)).set("ship", "Aurora").when(attribute("ship").equals("Meteor")).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The API has three levels. All their types are exported here, so no other crate is needed.
//!
//! | level | entry points | for |
//! |---|---|---|
//! | items | [`Client::items`], [`Client::batch`], [`Client::transaction`] | programs with their own types |
//! | attributes | [`Client::get`], [`Client::put`], [`Client::query`], … | dynamically typed items |
//! | encoded | [`Client::get_encoded`], [`Client::write_encoded`], … | programs that encode keys, items and conditions themselves |
//!
//! The encodings are in [`model`] and [`expression`].
//!
//! **Dropping a future** only discards the response: a request that was sent still runs.
//!
//! | future | effect of dropping it |
//! |---|---|
//! | a read | only the response is lost |
//! | [`ItemStream::next`] | the next call resumes at the same position |
//! | a write or table change | it may or may not be applied |
//! | a [`Batch`] | started writes may or may not be applied; the rest are not |
//! | a [`Transaction`] | it commits entirely or not at all; its items may stay locked for a few seconds |
//!
//! **Runtime.** Connections run on the tokio runtime that called [`Client::connect`]. Other runtimes can use the client
//! at the cost of a thread hop. One task does all I/O, so to exceed one core's encryption throughput, connect one
//! client per thread, as routers do.
//!
//! This crate knows nothing of HTTP, WALs or replication.

mod admin;
mod api;
#[doc(hidden)]
pub mod audit;
#[cfg(feature = "blocking")]
pub mod blocking;
mod client;
mod config;
#[doc(hidden)]
pub mod encryption;
mod erased;
mod failover;
mod file;
#[doc(hidden)]
pub mod forwarded_calls;
#[doc(hidden)]
pub mod global_tables;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod index_tables;
pub mod limits;
mod routing;
#[doc(hidden)]
pub mod sessions;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
pub mod tls;
mod transport;

pub use admin::archive::{
    ArchiveState, CoreArchive, KeyRange, Recovery, RecoveryChange, ReferenceCompared, RestoreTable,
    Restoring, TableRestorePoint,
};
pub use admin::availability::{AvailabilityRecord, now_s};
pub use admin::data_loss::accept_loss;
pub use admin::heat::{Heat, HotKey, PartitionHeat, Remedy};
pub use admin::metadata::MetadataReport;
pub use admin::partitions::{
    PartitionDescription, ReplicaComparison, ReplicaDescription, ReplicaDifference, ReplicaReport,
};
pub use admin::tables::{CreateTable, TableChange};
pub use admin::users::{KnownKey, KnownUser, NewAccessKey, UserAction, UserSettings};
pub use admin::verification::{KeyDifference, RegionComparison, VerifyOptions};
pub use admin::versions::{Adoption, NodeVersions};
pub use api::attributes::{PageKey, Query, ResultPage, SortCondition};
pub use api::encoded::{Attempt, RangeRequest, WriteOptions};
pub use api::indexes::{FeaturesChange, IndexCapacity};
pub use api::items::{
    AttributePath, AttributeSize, Batch, BatchFailure, Binary, Condition, Decimal, GetItem, GetItems, Index,
    ItemFault, ItemKey, ItemStream, Items, QueryItems, ScanItems, Set, ToItem, ToKey, ToKeyValue, ToValue,
    Transaction, TransactionFailure, UpdateItem, WriteItem, attribute,
};
pub use api::lanes::{Ended, Lanes};
pub use api::page::ItemPage;
pub use api::streams::{FeedPage, FeedShard};
pub use api::table_lookup::KeyHint;
pub use client::{Client, ConnectError};
pub use config::ClientConfig;
pub use evenkeel_availability::{
    EventKind, EventRow, Reporter, ReporterKind, Tally, Window, WindowRow, Windows,
};
pub use evenkeel_caller::{
    Blame, BudgetPolicy, Change, ClientStatistics, Consistency, Error, HedgePolicy, Quota, RetryPolicy,
    SeedFailure, StoredItem, Transact, TransactGetOutcome, TransactKind, TransactName, TransactOutcome,
    TransactReason, Written,
};
#[doc(hidden)]
pub use evenkeel_caller::{Credit, CreditPermit};
pub use evenkeel_expression as expression;
pub use evenkeel_model as model;
pub use evenkeel_model::catalogue::{TableRow, TableStatus, Throughput};
pub use evenkeel_model::item::ReturnContent;
pub use evenkeel_model::key::encode_key;
pub use evenkeel_model::{
    ArchivedAttribute, ArchivedAttributeValue, Attribute, AttributeValue, Attributes, ClusterId, ItemError,
    ItemView, KeyAttribute, KeySchema, KeyType, KeyValue, NodeId, Number, NumberError, PartitionId,
    encode_item,
};
pub use evenkeel_wire::frame::VersionSupport;
pub use evenkeel_wire::message::{
    ClusterState, EndangeredPartition, ExpiryChange, HealingState, IndexChange, MetadataServer,
    MetadataState, NodeAddress, NodeChange, NodeState, PartitionLocation, ReasonCode, ShardLoad, Shares,
    SlowRequest, StreamChange, TakeShares, TracePart, TraceStep, Versions, WriteToken,
};
pub use failover::{FailoverClient, FailoverError};
pub use file::{ClientFile, ClientFileError, TlsFiles};
pub use telemetry::latency::OperationLatencies;
pub use telemetry::trace::{FoundTrace, Trace};
pub use transport::identity::ClientTls;

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    AvailabilityRecord as Told, FeaturesChange as DutiesChange, PartitionLocation as Whereabouts,
    Reporter as Teller, ReporterKind as TellerKind, ReturnContent as Wanted, TableRestorePoint as TableCut,
    TransactGetOutcome as GotTogether, TransactOutcome as Transacted, VersionSupport as Spoken,
    WriteOptions as Terms,
};
