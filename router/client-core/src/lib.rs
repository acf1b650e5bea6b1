//! The native client: QUIC connections, routing, and every operation.
//!
//! Applications use `evenkeel-client`, which re-exports a part of this crate. The rest serves Evenkeel's own router and
//! tools, and may change in any release. On a re-exported type, that rest is `#[doc(hidden)]`.

// Rustdoc lists the methods of `Client` in the order of their modules.
mod client;

mod api;

mod admin;
pub mod audit;
#[cfg(feature = "blocking")]
pub mod blocking;
mod config;
pub mod control_tokens;
mod detailed;
pub mod encryption;
mod erased;
mod failover;
mod file;
mod fork;
pub mod forwarded_calls;
pub mod global_tables;
pub mod health;
pub mod index_tables;
pub mod limits;
mod routing;
pub mod scope;
pub mod sessions;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
pub mod tls;
mod transport;

pub use admin::Admin;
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
pub use admin::streams::DiscardedRecords;
pub use admin::tables::{CreateTable, TableChange};
pub use admin::users::{KnownKey, KnownUser, NewAccessKey, UserAction, UserSettings};
pub use admin::verification::{KeyDifference, RegionComparison, VerifyOptions};
pub use admin::versions::{Adoption, NodeVersions};
pub use api::attributes::{PageKey, Query, ResultPage, SortCondition};
pub use api::changes::{ChangeKind, ChangeRecord, ChangeStream, Checkpoint, StreamStart};
pub use api::definition::TableDefinition;
pub use api::encoded::{Attempt, AttemptHint, EncodedWrite, WriteOptions};
pub use api::indexes::{FeaturesChange, IndexCapacity};
pub use api::items::{
    AttributePath, AttributeSize, Batch, BatchFailure, Binary, Condition, Decimal, GetItem, GetItems, Index,
    ItemFault, ItemKey, ItemStream, Items, QueryItems, ScanItems, SearchItems, Set, ToItem, ToKey,
    ToKeyValue, ToKeyValues, ToValue, Transaction, TransactionFailure, UpdateItem, WriteItem, attribute,
};
pub use api::lanes::{Ended, LaneTimeouts, Lanes};
pub use api::page::ItemPage;
pub use api::range::RangeRequest;
pub use api::streams::{FeedPage, FeedShard};
pub use api::table_lookup::KeyHint;
pub use client::{Client, ConnectError};
pub use config::ClientConfig;
pub use detailed::DetailedError;
pub use evenkeel_availability::{
    EventKind, EventRow, Reporter, ReporterKind, Tally, Window, WindowRow, Windows,
};
pub use evenkeel_caller::join_all;
pub use evenkeel_caller::{
    Blame, BudgetPolicy, Cause, Change, ClientStatistics, Consistency, Credit, CreditPermit, Error,
    HedgePolicy, Quota, RetryPolicy, SeedFailure, Stage, StageTimes, StoredItem, Transact, TransactCall,
    TransactGetOutcome, TransactKind, TransactName, TransactOutcome, TransactReason, VectorMatch,
    VectorMatches, VectorSearch, Written,
};
pub use evenkeel_expression as expression;
pub use evenkeel_model::catalogue::features::StreamView;
pub use evenkeel_model::catalogue::{TableRow, TableStatus, Throughput};
pub use evenkeel_model::index::Projection;
pub use evenkeel_model::item::ReturnContent;
pub use evenkeel_model::key::encode_key;
pub use evenkeel_model::vector::{Distance, VectorIndex};
pub use evenkeel_model::{
    ArchivedAttribute, ArchivedAttributeValue, Attribute, AttributeValue, Attributes, ClusterId, ItemError,
    ItemView, KeyAttribute, KeySchema, KeyType, KeyValue, NodeId, NodeStatus, Number, NumberError,
    PartitionId, ShardAddr, ShardId, encode_item,
};
pub use evenkeel_wire::frame::VersionSupport;
pub use evenkeel_wire::message::{
    ClusterState, EndangeredPartition, ExpiryChange, HealingState, IndexChange, MetadataServer,
    MetadataState, NodeAddress, NodeChange, NodeState, PartitionLocation, ReasonCode, ShardLoad, Shares,
    SlowRequest, StreamChange, TakeShares, TracePart, TraceStep, Versions, WriteToken,
};
pub use evenkeel_wire::phrase;
pub use failover::{FailoverClient, FailoverError};
pub use file::{ClientFile, ClientFileError, TlsFiles};
pub use routing::router_seed::check_plain_seed;
pub use telemetry::latency::{OperationLatencies, disable_metrics};
pub use telemetry::slow::{RequestTimes, SLOW_REQUEST_DEFAULT, in_router_queue};
pub use telemetry::slow_record::SlowRecord;
pub use telemetry::trace::{FoundTrace, Trace};
pub use transport::identity::ClientTls;
