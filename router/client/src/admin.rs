//! For operators: the cluster's nodes, partitions, recovery and regions, through [`Client::admin`](crate::Client::admin).
//!
//! ```no_run
//! use evenkeel_client::Client;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::from_file("operator").await?;
//! for node in client.admin().cluster_state().await?.nodes {
//!     println!("node {} in {} is {}", node.address.id, node.address.zone, node.life.name());
//! }
//! # Ok(())
//! # }
//! ```

pub use evenkeel_client_core::{
    Admin, Adoption, ClusterState, EndangeredPartition, HealingState, KeyDifference, NodeAddress, NodeChange,
    NodeId, NodeState, NodeStatus, NodeVersions, PartitionDescription, PartitionId, Recovery, RecoveryChange,
    RegionComparison, ReplicaDescription, ReplicaReport, ShardAddr, ShardId, ShardLoad, VerifyOptions,
    Versions,
};
