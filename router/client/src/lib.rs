//! The native client for Evenkeel, a replicated key-value store with DynamoDB's data model. It sends each request over
//! QUIC directly to the shard that owns the item.
//!
//! ```no_run
//! use evenkeel_client::{Client, KeyType, TableDefinition, attribute};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Ship {
//!     name: String,
//!     voyages: u32,
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // `evenkeel dev` starts a local cluster and writes this file.
//! let client = Client::from_file("evenkeel-data/client.toml").await?;
//! client.ensure_table(TableDefinition::new("ships", ("name", KeyType::S), None)).await?;
//!
//! let ships = client.items("ships");
//! ships.put(&Ship { name: "Meteor".into(), voyages: 0 }).when(attribute("name").is_missing()).await?;
//! ships.update("Meteor").add("voyages", 1).await?;
//! if let Some(item) = ships.get("Meteor").await? {
//!     println!("{} voyages", item.to::<Ship>()?.voyages);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! <div class="warning">
//!
//! **If your program uses rkyv 0.8, this crate changes the format of its archives.** Cargo applies our feature
//! `unaligned` to the whole build, so existing archives may return wrong values without an error. To keep your format,
//! depend on a copy of rkyv by path or git. The crate's README has the details.
//!
//! </div>
//!
//! # For applications
//!
//! | to | use |
//! |---|---|
//! | connect | [`Client::from_file`], [`ClientConfig`]; [`FailoverClient`] for several regions |
//! | create tables, indexes, streams and TTL | [`TableDefinition`] |
//! | get, put, update, delete, query and scan | [`Items`]; reads return a [`StoredItem`] |
//! | write conditions and filters | [`attribute`], [`SortCondition`] |
//! | find similar vectors | [`VectorIndex`], [`Index::search`] |
//! | write several items | [`Batch`], [`Transaction`] |
//! | page through results in a web API | [`PageKey`] |
//! | consume a table's stream | [`Items::changes`] |
//! | handle failures | [`Error`] |
//!
//! All of these can be imported from the crate root. The Cargo feature `blocking` adds a client for synchronous code,
//! and `testing` an in-memory cluster.
//!
//! ## Cancellation
//!
//! | future | effect of dropping it |
//! |---|---|
//! | a read | only the response is lost |
//! | [`ItemStream::next`], [`ChangeStream::next`] | the next call resumes at the same position |
//! | a write or table change | it may or may not be applied |
//! | [`Client::ensure_table`] | some parts may be missing; call it again |
//! | a [`Batch`] | started writes may or may not be applied; the rest are not |
//! | a [`Transaction`] | once started, it commits or aborts in the background; [`Client::finish`] waits for it |
//!
//! ## Runtime
//!
//! Connections run on the tokio runtime that called [`Client::connect`]. After it shuts down, requests fail with
//! [`Error::Closed`]. Other runtimes can use the client at the cost of a thread hop. One task does all I/O, so to exceed
//! one core's encryption throughput, connect one client per thread.
//!
//! # For routers and operators
//!
//! Evenkeel's own router and tools also use this crate. Routers encode keys, items and conditions themselves, with
//! [`encoded`], [`model`] and [`expression`]. Operators' tools use [`cluster`] and [`monitoring`].

#![warn(missing_docs)]

// Rustdoc lists the methods of `Client` in the order of their modules, so those for applications come first.
mod client;

mod api;

mod admin;
#[doc(hidden)]
pub mod audit;
#[cfg(feature = "blocking")]
pub mod blocking;
mod config;
#[doc(hidden)]
pub mod encryption;
mod erased;
mod failover;
mod file;
mod fork;
#[doc(hidden)]
pub mod forwarded_calls;
#[doc(hidden)]
pub mod global_tables;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod index_tables;
pub mod limits;
pub mod model;
mod routing;
#[doc(hidden)]
pub mod sessions;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
pub mod tls;
mod transport;

pub use admin::tables::CreateTable;
pub use api::definition::TableDefinition;
pub use api::items::{Batch, Condition, Items, Transaction, attribute};
pub use client::{Client, ConnectError};
pub use config::ClientConfig;
pub use evenkeel_caller::Error;
pub use evenkeel_expression as expression;
pub use failover::FailoverClient;

/// Request builders and conversions for a program's own types.
pub mod items {
    pub use crate::api::items::{
        AttributePath, AttributeSize, BatchFailure, Binary, Decimal, GetItem, GetItems, Index, ItemFault,
        ItemKey, ItemStream, QueryItems, ScanItems, SearchItems, Set, ToItem, ToKey, ToKeyValue, ToKeyValues,
        ToValue, TransactionFailure, UpdateItem, WriteItem,
    };
    pub use evenkeel_caller::VectorMatch;
}

/// The changes of a table, as read by [`Items::changes`].
pub mod streams {
    pub use crate::api::changes::{ChangeKind, ChangeRecord, ChangeStream, Checkpoint, StreamStart};
}

/// Dynamically typed items, keys and queries.
pub mod attributes {
    pub use crate::api::attributes::{PageKey, Query, ResultPage, SortCondition};
    pub use evenkeel_caller::Consistency;
    pub use evenkeel_model::{Attribute, AttributeValue, Attributes, KeyValue, Number, NumberError};
}

/// For routers: requests and results with keys, items and conditions that are already encoded.
pub mod encoded {
    pub use crate::api::encoded::{Attempt, RangeRequest, WriteOptions};
    pub use crate::api::lanes::{Ended, Lanes};
    pub use crate::api::page::ItemPage;
    pub use crate::api::streams::{FeedPage, FeedShard};
    pub use crate::api::table_lookup::KeyHint;
    pub use evenkeel_caller::{
        Change, StoredItem, Transact, TransactCall, TransactGetOutcome, TransactKind, TransactName,
        TransactOutcome, TransactReason, VectorMatches, VectorSearch, Written,
    };
    pub use evenkeel_model::item::ReturnContent;
    pub use evenkeel_model::key::encode_key;
    pub use evenkeel_model::{ArchivedAttribute, ArchivedAttributeValue, ItemError, ItemView, encode_item};
    pub use evenkeel_wire::message::{ReasonCode, WriteToken};
}

/// Table schemas, settings and restores.
pub mod tables {
    pub use crate::admin::archive::{Recovery, RecoveryChange, RestoreTable, Restoring, TableRestorePoint};
    pub use crate::admin::tables::TableChange;
    pub use crate::api::indexes::{FeaturesChange, IndexCapacity};
    pub use evenkeel_model::catalogue::features::StreamView;
    pub use evenkeel_model::catalogue::{TableRow, TableStatus, Throughput};
    pub use evenkeel_model::index::Projection;
    pub use evenkeel_model::vector::{Distance, VectorIndex};
    pub use evenkeel_model::{KeyAttribute, KeySchema, KeyType};
    pub use evenkeel_wire::message::{ExpiryChange, IndexChange, StreamChange};
}

/// Configuration files, TLS, retries and the details of errors.
pub mod connection {
    pub use crate::failover::FailoverError;
    pub use crate::file::{ClientFile, ClientFileError, TlsFiles};
    pub use crate::transport::identity::ClientTls;
    pub use evenkeel_caller::{Blame, BudgetPolicy, HedgePolicy, Quota, RetryPolicy, SeedFailure};
}

/// For operators: administration of nodes, partitions, users and the archive.
pub mod cluster {
    pub use crate::admin::archive::{ArchiveState, CoreArchive, KeyRange, ReferenceCompared};
    pub use crate::admin::data_loss::accept_loss;
    pub use crate::admin::metadata::MetadataReport;
    pub use crate::admin::partitions::{
        PartitionDescription, ReplicaComparison, ReplicaDescription, ReplicaDifference, ReplicaReport,
    };
    pub use crate::admin::users::{KnownKey, KnownUser, NewAccessKey, UserAction, UserSettings};
    pub use crate::admin::verification::{KeyDifference, RegionComparison, VerifyOptions};
    pub use crate::admin::versions::{Adoption, NodeVersions};
    pub use evenkeel_model::{ClusterId, NodeId, PartitionId};
    pub use evenkeel_wire::frame::VersionSupport;
    pub use evenkeel_wire::message::{
        ClusterState, EndangeredPartition, HealingState, MetadataServer, MetadataState, NodeAddress,
        NodeChange, NodeState, PartitionLocation, ShardLoad, Shares, TakeShares, Versions,
    };
}

/// For operators: statistics, traces, hot keys and availability.
pub mod monitoring {
    pub use crate::admin::availability::{AvailabilityRecord, now_s};
    pub use crate::admin::heat::{Heat, HotKey, PartitionHeat, Remedy};
    pub use crate::telemetry::latency::OperationLatencies;
    #[doc(hidden)]
    pub use crate::telemetry::latency::disable_metrics;
    #[doc(hidden)]
    pub use crate::telemetry::slow::{RequestTimes, SLOW_REQUEST_DEFAULT};
    pub use crate::telemetry::slow_record::SlowRecord;
    pub use crate::telemetry::trace::{FoundTrace, Trace};
    pub use evenkeel_availability::{
        EventKind, EventRow, Reporter, ReporterKind, Tally, Window, WindowRow, Windows,
    };
    pub use evenkeel_caller::{ClientStatistics, Stage, StageTimes};
    pub use evenkeel_wire::message::{SlowRequest, TracePart, TraceStep};
}

#[doc(hidden)]
pub use self::{
    attributes::*, cluster::*, connection::*, encoded::*, items::*, monitoring::*, streams::*, tables::*,
};
#[doc(hidden)]
pub use evenkeel_caller::{Credit, CreditPermit};
#[doc(hidden)]
pub use evenkeel_wire::refusal::phrase;

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    AvailabilityRecord as Told, FeaturesChange as DutiesChange, PartitionLocation as Whereabouts,
    Reporter as Teller, ReporterKind as TellerKind, ReturnContent as Wanted, TableRestorePoint as TableCut,
    TransactGetOutcome as GotTogether, TransactOutcome as Transacted, VersionSupport as Spoken,
    WriteOptions as Terms,
};
