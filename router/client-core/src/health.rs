//! The problems of a cluster, for Evenkeel's own tools.

mod probe;
mod samples;

pub use evenkeel_wire::drain::{archive_gap_setting, awaited, is_unreplicated};
pub use evenkeel_wire::message::{
    ClusterHealth, FailingJob, NewestBackup, PanicReport, PreparedTransaction, Problems, ReadSamples,
    ReplicaCondition, ReplicaProblem, Restorable, RestorableTable, StoredSample, WaitCause,
};
pub use probe::{ProbedNode, probe};
pub use samples::{SampleReader, SampleWriter, recent_details};

use crate::admin::control::{Control, control_requests};
use crate::api::range::RangeRequest;
use crate::client::Client;
use crate::routing::catalogue::catalogue_table;
use evenkeel_caller::{Error, Target, join_all};
use evenkeel_model::catalogue::{SecurityRows, quotas, recoveries_prefix};
use evenkeel_model::key::successor;
use evenkeel_model::{NodeId, NodeStatus, ShardId};
use evenkeel_wire::message::{
    AskPanic, ClusterState, DescribeHealth, DescribeRestorable, DescribeWaits, LastPanic, MeasureTables,
    NodeState, TableSizes, Waits,
};
use evenkeel_wire::{Frame, Kind, decode};

/// The state of the cluster and its problems.
pub async fn describe(client: &Client) -> Result<ClusterHealth, Error> {
    client.inner().call(&Control(&DescribeHealth {}), client.deadline()).await
}

/// The current lines of [`ClusterState::waiting`](crate::ClusterState::waiting) with their causes; `None` for a cause of a later release.
pub async fn waits(client: &Client) -> Result<Vec<(Option<WaitCause>, String)>, Error> {
    client.inner().call(&Control(&DescribeWaits {}), client.deadline()).await
}

/// Each table's newest restorable time. With `is_thorough`, the times are current to the moment and come with the gaps.
pub async fn restorable(client: &Client, is_thorough: bool) -> Result<Restorable, Error> {
    client.inner().call(&Control(&DescribeRestorable { is_thorough }), client.deadline()).await
}

/// A table's storage quota, and how much of it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    pub table: String,
    pub bytes_max: u64,
    /// `None` if the table does not exist.
    pub bytes: Option<u64>,
}

/// The quotas among these settings.
pub async fn quota_usage(client: &Client, rows: &SecurityRows) -> Result<Vec<QuotaUsage>, Error> {
    let unmeasured =
        |(table, bytes_max): (&str, u64)| QuotaUsage { table: table.to_owned(), bytes_max, bytes: None };
    let mut usage: Vec<QuotaUsage> = quotas::quotas(rows).map(unmeasured).collect();
    if usage.is_empty() {
        return Ok(usage);
    }
    let request = MeasureTables { names: usage.iter().map(|quota| quota.table.clone()).collect() };
    let sizes = client.inner().call(&Control(&request), client.deadline()).await?.sizes;
    usage.iter_mut().zip(sizes).for_each(|(quota, size)| quota.bytes = size.map(|size| size.bytes));
    Ok(usage)
}

/// The last panic of each node that has had one, and responds.
pub async fn last_panics(client: &Client, state: &ClusterState) -> Vec<(NodeId, PanicReport)> {
    let ask = async |node: &NodeState| {
        let target = Target::of(&node.address, ShardId(0))?;
        let response = client.inner().call_replica(&target, &AskPanic {}, Kind::LastPanic).await.ok()?;
        Some((node.address.id, read_panic(&response)?))
    };
    let present = state.nodes.iter().filter(|node| node.life != NodeStatus::Gone);
    join_all(present.map(ask).collect()).await.into_iter().flatten().collect()
}

fn read_panic(response: &Frame) -> Option<PanicReport> {
    LastPanic::from(decode::<LastPanic>(response).ok()?).panic
}

/// Whether any table has point-in-time recovery.
///
/// # Errors
/// Those of a read of the catalogue, which a user may not send.
pub async fn has_recovery(client: &Client) -> Result<bool, Error> {
    let lower = recoveries_prefix();
    let first = RangeRequest {
        upper: successor(&lower),
        lower,
        consistency: client.catalogue_consistency,
        reverse: false,
        items_max: 1,
        bytes_max: u32::MAX,
        filter: None,
    };
    Ok(client.range_encoded(catalogue_table(), &first).await?.last_key().is_some())
}

control_requests!(as Read:
    DescribeHealth => ClusterHealth, |frame| decode::<ClusterHealth>(frame).map(ClusterHealth::from);
    MeasureTables => TableSizes, |frame| decode::<TableSizes>(frame).map(TableSizes::from);
    DescribeRestorable => Restorable, Restorable::read;
    DescribeWaits => Vec<(Option<WaitCause>, String)>, |frame| decode::<Waits>(frame).map(|waits| {
        waits.lines.iter().map(|line| (WaitCause::from_number(line.0.into()), line.1.to_string())).collect()
    });
);
