//! The problems of a cluster, for Evenkeel's own tools.

mod probe;
mod samples;

pub use evenkeel_wire::drain::{archive_gap_setting, awaited, is_unreplicated};
pub use evenkeel_wire::message::{
    ClusterHealth, FailingJob, PreparedTransaction, Problems, ReadSamples, ReplicaCondition, ReplicaProblem,
    Restorable, RestorableTable, StoredSample, WaitCause,
};
pub use probe::{ProbedNode, probe};
pub use samples::{SampleReader, SampleWriter, recent_details};

use crate::admin::control::{Control, control_requests};
use crate::api::range::RangeRequest;
use crate::client::Client;
use crate::routing::catalogue::catalogue_table;
use evenkeel_caller::Error;
use evenkeel_model::catalogue::recoveries_prefix;
use evenkeel_model::key::successor;
use evenkeel_wire::decode;
use evenkeel_wire::message::{DescribeHealth, DescribeRestorable, DescribeWaits, Waits};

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
    match client.inner().call(&Control(&DescribeRestorable { is_thorough }), client.deadline()).await {
        Err(error) if error.is_node_too_old() => Ok(Restorable::default()),
        result => result,
    }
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
    DescribeRestorable => Restorable, |frame| decode::<Restorable>(frame).map(Restorable::from);
    DescribeWaits => Vec<(Option<WaitCause>, String)>, |frame| decode::<Waits>(frame).map(|waits| {
        waits.lines.iter().map(|line| (WaitCause::from_number(line.0.into()), line.1.to_string())).collect()
    });
);
