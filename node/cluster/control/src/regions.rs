//! The interface to other regions, which the node and the simulator implement.

use crate::members::Reply;
use evenkeel_model::{ShardAddr, Timestamp};
use evenkeel_wire::message::{
    AskPartitionReport, ConfigureReplication, PartitionReport, RegionError, ReplicaReply, ReplicaRequest,
};
use std::pin::Pin;
use std::time::Duration;

/// The future of an operation that involves another region.
pub type RegionReply<'a, T> = Pin<Box<dyn Future<Output = Result<T, RegionError>> + 'a>>;

/// What the control plane needs for global tables: other regions, and the replication state of local partitions.
pub trait Regions {
    /// The unit of all periods and timeouts.
    fn interval(&self) -> Duration;

    /// The name of this region, if it has one.
    fn local_region(&self) -> Option<String>;

    /// Fails unless the local pairing lets a table be replicated with a region.
    fn check_pairing<'a>(&'a self, region: &'a str, table: &'a str) -> RegionReply<'a, ()>;

    /// Calls the control plane of another region.
    fn call<'a>(
        &'a self,
        region: &'a str,
        table: &'a str,
        request: ReplicaRequest,
        timeout: Duration,
    ) -> RegionReply<'a, ReplicaReply>;

    /// Sends a configuration to a partition's leader. Returns an upper bound of the times of its writes so far.
    fn configure<'a>(&'a self, at: ShardAddr, request: &'a ConfigureReplication) -> Reply<'a, Timestamp>;

    /// Queries a partition's leader for its progress.
    fn report<'a>(&'a self, at: ShardAddr, request: &'a AskPartitionReport) -> Reply<'a, PartitionReport>;
}
