//! An in-memory cluster for testing applications (feature `testing`).
//!
//! [`Cluster`] runs in the test's process, and clients connect to it over local QUIC. Tables, including indexes and
//! streams, are created through the client. Conditions, updates and filters run the production code, and rejections
//! have the same errors. There is no TTL expiry, disk or replication, and admin requests are rejected as unsupported.
//!
//! ```
//! use evenkeel_client::testing::Cluster;
//! use evenkeel_client::{Client, CreateTable, Error, KeyType};
//!
//! /// What is to be tested.
//! async fn sail(client: &Client, ship: &str) -> Result<(), Error> {
//!     client.items("ships").update(ship).add("voyages", 1).await.map(drop)
//! }
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), Error> {
//!     let cluster = Cluster::start().await;
//!     let client = cluster.client().await;
//!     client.create_table_if_missing(CreateTable::with_keys("ships", ("name", KeyType::S), None)).await?;
//!     sail(&client, "Meteor").await?;
//!     assert!(client.items("ships").get("Meteor").await?.is_some());
//!     Ok(())
//! }
//! ```
//!
//! [`Cluster::fail_next`] injects faults: overload, lost responses and delays.

pub use evenkeel_client_core::testing::{Cluster, Failure, RefusalCode, Request};
