//! Membership commands: any shard creates and drops replicas; the group's leader changes the membership.

use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::identity::Identity;
use crate::item_request::leader_timeout;
use crate::response::{Rejection, Response, reply};
use crate::session::{Session, only_from};
use evenkeel_control::{ReconfigureError, commands};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, ShardAddr};
use evenkeel_paxos::Member;
use evenkeel_wire::message::{
    CreatePartition, Done, DropPartition, GrowGroup, PassLead, RegisterNode, ReplaceMember, SplitPartition,
    TakeBack,
};
use evenkeel_wire::{Cause, Frame, decode};

impl From<ReconfigureError> for Rejection {
    fn from(unfinished: ReconfigureError) -> Rejection {
        let cause = match unfinished {
            ReconfigureError::NotLeader(redirect) => return Rejection::Elsewhere(redirect),
            ReconfigureError::NotHere => Cause::WrongPartition,
            ReconfigureError::Forbidden(_) | ReconfigureError::Failed(_) => Cause::Invalid,
            ReconfigureError::InProgress(_) => Cause::InProgress,
        };
        Rejection::new(cause, unfinished.to_string())
    }
}

pub(crate) async fn register_node<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    session: &Session,
    frame: &Frame,
) -> Response {
    let request = decode::<RegisterNode>(frame)?;
    only_from(session, (&request.node.id).into())?;
    host.register(&host.get()?, request).await?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) async fn create_partition<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<CreatePartition>(frame)?;
    for_this_disk(&host.context.identity, request.store.into())?;
    let id = PartitionId::from(&request.partition);
    let member = Member { id: (&request.member).into(), kind: (&request.kind).into() };
    commands::create_member(&host.context.shard, id, &request.row, member).await?;
    if id == PartitionId::CATALOGUE {
        host.start();
    }
    Ok(reply(&frame.header, &Done {}))
}

pub(super) fn replace_member<D: Disk, R: Runtime>(host: &ControlHost<D, R>, frame: &Frame) -> Response {
    let request = decode::<ReplaceMember>(frame)?;
    host.reconfigurator.replace(&ReplaceMember {
        partition: (&request.partition).into(),
        generation: (&request.generation).into(),
        lost: (&request.lost).into(),
        to: (&request.to).into(),
        kind: (&request.kind).into(),
    })?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) fn grow_group<D: Disk, R: Runtime>(host: &ControlHost<D, R>, frame: &Frame) -> Response {
    let request = decode::<GrowGroup>(frame)?;
    host.reconfigurator.grow(&GrowGroup {
        partition: (&request.partition).into(),
        generation: (&request.generation).into(),
        to: [(&request.to[0]).into(), (&request.to[1]).into()],
    })?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) fn pass_lead<D: Disk, R: Runtime>(host: &ControlHost<D, R>, frame: &Frame) -> Response {
    let request = decode::<PassLead>(frame)?;
    host.reconfigurator.pass_lead(&PassLead {
        partition: (&request.partition).into(),
        generation: (&request.generation).into(),
        to: (&request.to).into(),
    })?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) async fn take_back<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    session: &Session,
    frame: &Frame,
) -> Response {
    let request = decode::<TakeBack>(frame)?;
    let at = ShardAddr::from(&request.at);
    only_from(session, at.node)?;
    let partition = (&request.partition).into();
    let generation = (&request.generation).into();
    // The sender drops its replica if this succeeds, so the membership must be current.
    if let Ok(leader) = host.context.leader(partition, generation) {
        leader.confirm_lease().await?;
    }
    host.reconfigurator.take_back(&TakeBack {
        partition,
        generation,
        member: (&request.member).into(),
        kind: (&request.kind).into(),
        at,
    })?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) async fn drop_partition<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let query = decode::<DropPartition>(frame)?;
    let member = query.member.as_ref().map(|member| member.into());
    let dropped = context.shard.drop_partition((&query.partition).into(), (&query.generation).into(), member);
    dropped.await?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) async fn split_partition<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let command = SplitPartition::from(decode::<SplitPartition>(frame)?);
    let parted = commands::split_partition(&context.shard, &command, leader_timeout(&frame.header)).await?;
    Ok(reply(&frame.header, &parted))
}

/// Rejects commands addressed to another disk of this node.
pub(super) fn for_this_disk(identity: &Identity, store: u128) -> Result<(), Rejection> {
    if store == identity.store {
        return Ok(());
    }
    Err(Rejection::new(Cause::OtherDisk, "this node is registered with a different disk"))
}
