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
//! **The Cargo feature `rkyv-unaligned` is required.** With it, an application accepts that rkyv's feature `unaligned`
//! applies to its whole build. If it stores rkyv archives of its own, read the crate's README first.
//!
//! # Overview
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
//! | handle failures | [`Error`]; [`DetailedError`] for the [`Cause`] |
//! | operate the cluster | [`Client::admin`] |
//!
//! The Cargo feature `blocking` adds a client for synchronous code, and `testing` an in-memory cluster.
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

#![warn(missing_docs)]

// This crate only names the public API. See docs/internals/versions.md before adding to it.

pub mod admin;
#[cfg(feature = "blocking")]
pub mod blocking;
mod rkyv_format;
#[cfg(feature = "testing")]
pub mod testing;

/// TLS configurations from certificates in memory.
pub mod tls {
    pub use evenkeel_client_core::tls::{TlsError, client_config};
}

#[doc(no_inline)]
pub use admin::Admin;

// Connections.
pub use evenkeel_client_core::{
    BudgetPolicy, Client, ClientConfig, ClientStatistics, ClientTls, ClusterId, FailoverClient, HedgePolicy,
    OperationLatencies, RetryPolicy, TlsFiles,
};

// Tables.
pub use evenkeel_client_core::{
    CreateTable, Distance, KeyAttribute, KeySchema, KeyType, Projection, StreamView, TableChange,
    TableDefinition, TableRow, TableStatus, Throughput, VectorIndex,
};

// Requests and their results.
pub use evenkeel_client_core::{
    AttributePath, AttributeSize, Batch, Condition, GetItem, GetItems, Index, ItemStream, Items, PageKey,
    QueryItems, ScanItems, SearchItems, SortCondition, StoredItem, Transaction, UpdateItem, VectorMatch,
    WriteItem, Written, attribute,
};

// Values.
pub use evenkeel_client_core::{
    Attribute, AttributeValue, Attributes, Binary, Decimal, ItemKey, KeyValue, Number, Set, ToItem, ToKey,
    ToKeyValue, ToKeyValues, ToValue,
};

// Streams.
pub use evenkeel_client_core::{ChangeKind, ChangeRecord, ChangeStream, Checkpoint, StreamStart};

// Errors.
pub use evenkeel_client_core::{
    BatchFailure, Blame, Cause, ClientFileError, ConnectError, DetailedError, Error, FailoverError,
    ItemFault, NumberError, Quota, SeedFailure, TransactionFailure,
};
