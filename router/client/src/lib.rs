//! The client library: an application's way to a cluster, by QUIC straight to the core that owns the key.
//!
//! [`Client`] finds the cluster by any node's address. It asks a metadata server with each request where the partition is,
//! remembers the answers, and speaks to each shard over one connection.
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
//! It has three levels. All types that they take are here, so a program needs no other crate.
//!
//! | level | begins with | for |
//! |---|---|---|
//! | items | [`Client::items`], [`Client::batch`], [`Client::transaction`] | programs with types of their own |
//! | attributes | [`Client::get`], [`Client::put`], [`Client::query`], … | programs that learn what items hold when they read them |
//! | encoded | [`Client::get_encoded`], [`Client::write_encoded`], … | programs that encode keys, items and conditions themselves |
//!
//! What the last level encodes is in [`model`] and [`expression`].
//!
//! **Dropping a future** abandons the answer, nothing else: what was sent is carried out.
//!
//! | future | when it is dropped |
//! |---|---|
//! | of reads | nothing is lost but the answer |
//! | of [`ItemStream::next`] | the next call goes on where this one was |
//! | of writes, also of tables | the write may be made or not |
//! | of a [`Batch`] | each write that has begun may be made or not; the others are not made |
//! | of a [`Transaction`] | all of it may be made or nothing; its items may be locked for some seconds |
//!
//! **Runtime.** A client's connections run on the tokio runtime on which [`Client::connect`] was called.
//! It may be used from others, at the price of a hop between threads. One task sends and receives for all of them, so who
//! needs more than one processor can encrypt connects a client for each thread, as routers do.
//!
//! This crate knows nothing of HTTP, of logs and of replication.

mod admin;
mod api;
#[cfg(feature = "blocking")]
pub mod blocking;
mod client;
mod config;
mod file;
#[doc(hidden)]
pub mod health;
pub mod limits;
mod routing;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
pub mod tls;
mod transport;

pub use admin::archive::{
    ArchiveState, CoreArchive, KeyRange, Recovery, RecoveryChange, ReferenceCompared, RestoreTable,
    Restoring, TableCut,
};
pub use admin::availability::{Told, now_s};
pub use admin::data_loss::accept_loss;
pub use admin::heat::{Heat, HotKey, PartitionHeat, Remedy};
pub use admin::metadata::MetadataReport;
pub use admin::partitions::{
    PartitionDescription, ReplicaComparison, ReplicaDescription, ReplicaDifference, ReplicaReport,
};
pub use admin::tables::{CreateTable, TableChange};
pub use admin::users::{KnownKey, KnownUser, NewAccessKey, UserAction, UserSettings};
pub use admin::versions::{Adoption, NodeVersions};
pub use api::attributes::{PageKey, Query, ResultPage, SortCondition};
pub use api::encoded::{Attempt, RangeRequest, Terms};
pub use api::indexes::DutiesChange;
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
pub use evenkeel_availability::{EventKind, EventRow, Tally, Teller, TellerKind, Window, WindowRow, Windows};
pub use evenkeel_caller::{
    Blame, BudgetPolicy, Change, ClientStatistics, Consistency, Error, GotTogether, HedgePolicy, Quota,
    RetryPolicy, SeedFailure, StoredItem, Transact, TransactKind, TransactName, TransactReason, Transacted,
    Written,
};
pub use evenkeel_expression as expression;
pub use evenkeel_model as model;
pub use evenkeel_model::catalogue::{TableRow, TableStatus, Throughput};
pub use evenkeel_model::item::Wanted;
pub use evenkeel_model::key::encode_key;
pub use evenkeel_model::{
    ArchivedAttribute, ArchivedAttributeValue, Attribute, AttributeValue, Attributes, ClusterId, ItemError,
    ItemView, KeyAttribute, KeySchema, KeyType, KeyValue, NodeId, Number, NumberError, PartitionId,
    encode_item,
};
pub use evenkeel_wire::frame::Spoken;
pub use evenkeel_wire::message::{
    ClusterState, EndangeredPartition, ExpiryChange, HealingState, IndexChange, MetadataServer,
    MetadataState, NodeAddress, NodeChange, NodeState, ReasonCode, ShardLoad, Shares, SlowRequest,
    StreamChange, TakeShares, TracePart, TraceStep, Versions, Whereabouts, WriteToken,
};
pub use file::{ClientFile, ClientFileError, TlsFiles};
pub use telemetry::latency::OperationLatencies;
pub use telemetry::trace::{FoundTrace, Trace};
pub use transport::identity::ClientTls;
