//! A shard's handlers for local and remote control plane commands.

use crate::agent::reconfiguration::ReconfigureError;
use crate::members::MemberState;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit};
use evenkeel_model::changes::StreamShard;
use evenkeel_model::{Generation, ItemView, PartitionId, ReplicaDescriptor, Slot, encode_item};
use evenkeel_partition::{Activity, CreateError, Partition, ReadError, Shard, WriteError, attributed};
use evenkeel_paxos::Member;
use evenkeel_wire::message::{
    AskFeed, ConfigureReplication, FeedState, GrowGroup, IndexCursorState, PassLead, RenewDuties,
    RenewSettings, ReplaceMember, ReplicationConfigured, ShardState, SplitPartition, SplitResponse,
};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// A command to a group's leader.
#[derive(Clone, Debug)]
pub(crate) enum Command {
    Replace(ReplaceMember),
    Grow(GrowGroup),
    Lead(PassLead),
}

/// Creates a replica from a partition's stored row; durable on return. The intended first leader then runs for
/// election: it is created last, so the others exist.
pub async fn create_member<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    id: PartitionId,
    stored_row: &[u8],
    member: Member,
) -> Result<(), CreateError> {
    let row = partition_row(id, stored_row)?;
    shard.create_member(id, stored_row, &row.founders, member).await?;
    let is_first =
        row.founders.first().is_some_and(|first| first.member == member.id) && row.founders.len() > 1;
    let partition = shard.serving(row.id, row.generation).filter(|_| is_first);
    if let Some(partition) = partition.filter(|partition| partition.redirect().leader.is_none()) {
        partition.campaign();
    }
    Ok(())
}

/// Runs a command on the local replica, once it has a leader or `max_wait` has passed. The control plane repeats a command
/// until it succeeds, so a panic counts against the replica.
async fn run_on_replica<D: Disk, R: Runtime, T>(
    shard: &Shard<D, R>,
    (id, generation): (PartitionId, Generation),
    activity: Activity,
    max_wait: Duration,
    command: impl AsyncFnOnce(&Partition<D, R>) -> Result<T, WriteError>,
) -> Result<T, WriteError> {
    let partition = shard.serving(id, generation).ok_or(WriteError::NotOwned(id))?;
    if partition.is_held_back(activity) {
        return Err(WriteError::HeldBack(activity));
    }
    partition.until_led(max_wait).await;
    attributed(id, activity, command(&partition)).await
}

/// Proposes table settings if the local replica leads, and returns once they are chosen. Waits up to `max_wait` for a
/// leader.
pub async fn renew_settings<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    command: &RenewSettings,
    max_wait: Duration,
) -> Result<(), WriteError> {
    let renew = async |partition: &Partition<D, R>| partition.renew_settings(command.settings).await;
    run_on_replica(shard, (command.partition, command.generation), Activity::Settings, max_wait, renew).await
}

/// Like [`renew_settings`], for table features.
pub async fn renew_features<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    command: &RenewDuties<'_>,
    max_wait: Duration,
) -> Result<(), WriteError> {
    let renew = async |partition: &Partition<D, R>| partition.changelog().update_features(command.row).await;
    run_on_replica(shard, (command.partition, command.generation), Activity::Settings, max_wait, renew).await
}

/// Like [`renew_settings`], for the replication of a global table.
pub async fn configure_replication<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    command: &ConfigureReplication,
    max_wait: Duration,
) -> Result<ReplicationConfigured, WriteError> {
    let configure = async |partition: &Partition<D, R>| partition.global().configure(&command.config).await;
    let last_write = run_on_replica(
        shard,
        (command.partition, command.generation),
        Activity::Regions,
        max_wait,
        configure,
    )
    .await?;
    Ok(ReplicationConfigured { last_write })
}

/// The partition's feed state, if the local replica leads.
pub async fn feed_state<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    query: &AskFeed,
) -> Result<FeedState, ReadError> {
    let partition = shard.serving(query.partition, query.generation);
    let partition = partition.ok_or(ReadError::NotOwned(query.partition))?;
    partition.confirm_lease().await?;
    let lower = partition.row().lower.clone();
    let Some(report) = partition.changelog().feed_report()? else {
        return Ok(FeedState { lower, ..FeedState::default() });
    };
    let sent =
        report.sent.into_iter().map(|(index, upto, is_filled)| IndexCursorState { index, upto, is_filled });
    let shards = report.shards.into_iter().map(shard_state);
    let feed = report.feed;
    let end = report.end;
    Ok(FeedState { feed, lower, end, sent: sent.collect(), shards: shards.collect() })
}

/// A stream shard as it is sent.
pub fn shard_state(StreamShard { partition, parent, begins, ends, began_ms }: StreamShard) -> ShardState {
    ShardState { partition, parent, begins, ends, began_ms }
}

/// Splits a partition if the local replica leads. Waits up to `max_wait` for both children to exist locally and returns
/// their rows. Idempotent, and may be sent to any member.
pub async fn split_partition<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    command: &SplitPartition,
    max_wait: Duration,
) -> Result<SplitResponse, ReconfigureError> {
    if let Some(split_result) = split_result(shard, command) {
        return Ok(split_result);
    }
    let parent = shard.serving(command.partition, command.generation).ok_or(ReconfigureError::NotHere)?;
    let planned = PlannedSplit { key: command.key.clone(), left: command.left, right: command.right };
    if parent.is_held_back(Activity::Splits) {
        return Err(ReconfigureError::InProgress(WriteError::HeldBack(Activity::Splits).to_string()));
    }
    let ended = {
        let mut split =
            pin!(attributed(command.partition, Activity::Splits, parent.splitter().split(&planned)));
        // No slot is higher, so this is just a sleep.
        let mut late = pin!(parent.changed(Slot(u64::MAX), max_wait));
        poll_fn(|context| match split.as_mut().poll(context) {
            Poll::Ready(ended) => Poll::Ready(ended),
            Poll::Pending => late.as_mut().poll(context).map(|_| Ok(())),
        })
        .await
    };
    match (split_result(shard, command), ended) {
        (Some(split_result), _) => Ok(split_result),
        (None, Ok(())) => Err(ReconfigureError::InProgress("it is being split".to_owned())),
        (None, Err(WriteError::NotLeader(redirect))) => Err(ReconfigureError::NotLeader(redirect)),
        (None, Err(error)) => Err(ReconfigureError::InProgress(error.to_string())),
    }
}

/// A partition's children, if both are on this shard.
fn split_result<D: Disk, R: Runtime>(shard: &Shard<D, R>, command: &SplitPartition) -> Option<SplitResponse> {
    let children = shard.children(command.partition);
    let [left, right] = children.as_slice() else { return None };
    let are_meant = (left.row().id, right.row().id) == (command.left, command.right);
    are_meant.then(|| SplitResponse { rows: [left, right].map(|child| current_row(child)) })
}

/// A child's row with its current members. Its initial members are listed as uncreated until their cores have been
/// queried.
fn current_row<D: Disk, R: Runtime>(child: &Partition<D, R>) -> Vec<u8> {
    let row = child.row();
    let replicas: Vec<ReplicaDescriptor> = child.redirect().members.descriptors().collect();
    let initial_members = replicas.iter().filter(|descriptor| row.founders.contains(descriptor));
    let unmade = initial_members.map(|descriptor| descriptor.member).collect();
    encode_item(&PartitionRow { replicas, unmade, ..row.clone() }.to_attributes())
}

/// The state of a partition's local replica, if an intact one exists.
pub async fn member_state<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    id: PartitionId,
    generation: Generation,
) -> Option<MemberState> {
    let partition = shard.serving(id, generation)?;
    let state = partition.confirmed_report().await;
    let members = partition.redirect().members;
    let items = partition.items_unless_empty();
    Some(MemberState {
        member: state.member,
        leased: state.leased,
        items,
        timestamp: state.timestamp,
        members,
    })
}

/// The row of a partition that has a member here, or will have one.
///
/// # Errors
/// [`CreateError::Row`].
pub fn partition_row(id: PartitionId, stored: &[u8]) -> Result<PartitionRow, CreateError> {
    let fault = |reason: String| CreateError::Row { partition: id, reason };
    let view = ItemView::check(stored).map_err(|error| fault(error.to_string()))?;
    let row =
        PartitionRow::from_attributes(&view.to_attributes()).map_err(|error| fault(error.to_string()))?;
    if ![1, 3].contains(&row.founders.len()) {
        return Err(fault("a group must start with one or three members".to_owned()));
    }
    Ok(row)
}
