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
//! | handle failures | [`Error`]; [`DetailedError`] for the [`Cause`] |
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
//! A proxy or a bulk loader can encode keys, items and conditions itself, with [`encoded`], [`model`] and
//! [`expression`]. Operators' tools use [`cluster`] and [`monitoring`].

#![warn(missing_docs)]

// This crate is the released API and nothing else: it names every export, and converts between the released forms and
// those of `evenkeel-client-core`. See docs/internals/versions.md.
//
// Rustdoc lists the methods of `Client` in the order of their modules, so those for applications come first.
mod client;

mod requests;

pub mod tables;

pub mod attributes;
#[cfg(feature = "blocking")]
pub mod blocking;
pub mod cluster;
mod config;
pub mod connection;
mod detailed;
pub mod encoded;
mod error;
mod failover;
#[allow(missing_docs, reason = "not part of the documented API")]
mod hidden;
pub mod items;
pub mod limits;
pub mod model;
pub mod monitoring;
mod rkyv_format;
pub mod streams;
#[cfg(feature = "testing")]
pub mod testing;
mod text_form;

pub use client::Client;
pub use config::ClientConfig;
pub use detailed::Detailed;
pub use error::{ConnectError, DetailedError, Error};
pub use evenkeel_client_core::{Condition, attribute};
pub use evenkeel_wire::Cause;
pub use failover::FailoverClient;
pub use requests::{Batch, Items, Transaction};
pub use tables::requests::{CreateTable, TableDefinition};

/// For routers: compiled conditions and updates.
pub mod expression {
    pub use evenkeel_expression::{
        Action, Comparator, Condition, ConditionView, Logic, OPERATORS_MAX, Operand, Path, ProgramError,
        SetOperand, Step, Test, Update, UpdateError, UpdateView, size_of_constant,
    };
    #[doc(hidden)]
    pub use evenkeel_expression::{Evaluator, Selection, SelectionView};
}

/// TLS configurations from PEM certificates.
pub mod tls {
    pub use evenkeel_client_core::tls::{ALPN, METADATA_SERVER_NAME, SERVER_NAME, TlsError, client_config};
}

#[doc(hidden)]
pub use self::{
    attributes::*, cluster::*, connection::*, encoded::*, items::*, monitoring::*, streams::*, tables::*,
};
#[doc(hidden)]
pub use evenkeel_caller::{Credit, CreditPermit};
#[doc(hidden)]
pub use evenkeel_wire::refusal::phrase;
#[doc(hidden)]
pub use hidden::{audit, encryption, forwarded_calls, global_tables, health, index_tables, sessions};

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    AvailabilityRecord as Told, FeaturesChange as DutiesChange, PartitionLocation as Whereabouts,
    Reporter as Teller, ReporterKind as TellerKind, ReturnContent as Wanted, TableRestorePoint as TableCut,
    TransactGetOutcome as GotTogether, TransactOutcome as Transacted, VersionSupport as Spoken,
    WriteOptions as Terms,
};
