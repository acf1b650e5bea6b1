//! Replicas that lost acknowledged data to WAL corruption. They are rebuilt from other replicas, if any. A sole replica,
//! or the last of three, resumes without the data once an operator accepts the loss.

use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::response::{Rejection, Response, reply};
use crate::session::{Session, only_from};
use evenkeel_control::commands::partition_row;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{MemberId, PartitionId, ReplicaDescriptor, ShardAddr, encode_item};
use evenkeel_partition::{Partition, RecoverError};
use evenkeel_wire::message::{
    AcceptLoss, Done, LossAccepted, PartitionState, Rejoin, Rejoining, ReplicaState,
};
use evenkeel_wire::{Cause, Frame, Refusal, decode};
use std::rc::Rc;

pub(super) async fn rejoin<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    session: &Session,
    frame: &Frame,
) -> Response {
    let request = decode::<Rejoin>(frame)?;
    let at = ShardAddr::from(&request.place);
    only_from(session, at.node)?;
    if host.get()?.rejoin(at, request.incarnation.into()).await? {
        return Ok(reply(&frame.header, &Done {}));
    }
    if let Some(first_new) = host.get()?.first_new_partition(at, request.incarnation.into()).await? {
        return Ok(reply(&frame.header, &Rejoining { first_new }));
    }
    Err(Rejection::new(Cause::InProgress, format!("the replicas on {at} are being replaced")))
}

/// Lets a partition's sole replica resume without its lost data.
pub(super) async fn accept_loss<D: Disk, R: Runtime>(host: &ControlHost<D, R>, frame: &Frame) -> Response {
    let request = decode::<AcceptLoss>(frame)?;
    let id = PartitionId::from(&request.partition);
    let is_replicated =
        |one: &Rc<Partition<D, R>>| one.row().id == id && one.redirect().members.addresses.len() > 1;
    if let Some(last) = host.context.shard.partitions().into_iter().find(is_replicated) {
        Box::pin(check_others_lost(&host.context, &last)).await?;
        let slot = Box::pin(host.context.shard.resume_alone(id, last.row().generation)).await?;
        host.context.archive.accept_loss(id);
        tracing::warn!("partition {id} resumes from its last replica, at slot {slot}");
        let lost = format!("any writes after slot {slot} that only its lost replicas had");
        return Ok(reply(&frame.header, &LossAccepted { lost }));
    }
    let replica = host.context.shard.broken_replica(id);
    if replica.is_none_or(|replica| replica.member.is_none()) {
        restore_row(&host.context, id, replica.is_some()).await?;
    }
    let lost = match replica {
        Some(replica) => {
            host.context.shard.accept_loss(id).await?;
            replica.missing.to_string()
        }
        None => "all its data".to_owned(),
    };
    host.context.archive.accept_loss(id);
    tracing::warn!("partition {id} resumes after losing {lost}");
    if id == PartitionId::CATALOGUE {
        host.start();
    }
    Ok(reply(&frame.header, &LossAccepted { lost }))
}

/// Fails unless the catalogue lists a replica here, and no other member that either knows of can ever return.
async fn check_others_lost<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    last: &Partition<D, R>,
) -> Result<(), Rejection> {
    let id = last.row().id;
    let own = context.identity.place;
    let members = last.redirect().members;
    for member in members.descriptors().filter(|member| member.place != own) {
        check_lost(context, last.row(), member).await?;
    }
    if id == PartitionId::CATALOGUE {
        let text = "the catalogue cannot resume from one replica; use `evenkeel recover` (docs/disaster-recovery.md)";
        return Err(Rejection::new(Cause::Invalid, text));
    }
    let row = row_of(context, id).await?;
    // The members of a child partition appear when their parents apply the split.
    if last.is_removed() || row.unmade.len() > 1 || row.replicas.iter().all(|member| member.place != own) {
        return Err(RecoverError::HasOthers(id).into());
    }
    for &member in row.replicas.iter().filter(|member| member.place != own) {
        check_lost(context, &row, member).await?;
    }
    Ok(())
}

async fn check_lost<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    row: &PartitionRow,
    member: ReplicaDescriptor,
) -> Result<(), Rejection> {
    let id = row.id;
    let node = member.place.node;
    if context.identity.nodes.is_gone(node) {
        return Ok(());
    }
    let request = PartitionState { partition: id, generation: row.generation };
    let Some(response) = context.call_shard(member.place, &request).await else {
        let text = format!(
            "node {node} is unreachable, and may still have partition {id}; start or replace it first"
        );
        return Err(Rejection::new(Cause::Invalid, text));
    };
    if is_lost(member.member, &response) { Ok(()) } else { Err(RecoverError::HasOthers(id).into()) }
}

/// Whether a shard's response to [`PartitionState`] shows that this member can never vote again.
fn is_lost(member: MemberId, response: &Frame) -> bool {
    if let Ok(refusal) = Refusal::read(response) {
        // A quarantined replica votes again once it is released.
        return matches!(refusal.cause(), Some(Cause::WrongPartition | Cause::ReplicaLostData));
    }
    // A replacement that was created, but has received nothing.
    decode::<ReplicaState>(response).is_ok_and(|state| state.member != member.0 && state.end.0 == 0)
}

/// Restores a sole replica's partition description if that was lost too. Recreates the replica if nothing is left.
async fn restore_row<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    id: PartitionId,
    is_left: bool,
) -> Result<(), Rejection> {
    let row = row_of(context, id).await?;
    let [only] = row.replicas[..] else { return Err(RecoverError::HasOthers(id).into()) };
    if only.place != context.identity.place || context.shard.serving(id, row.generation).is_some() {
        return Err(RecoverError::Intact(id).into());
    }
    let stored = encode_item(&row.to_attributes());
    if is_left {
        context.shard.restore_row(id, &stored, only);
        return Ok(());
    }
    Ok(context.shard.create_member(id, &stored, &[only], only.into()).await?)
}

/// A partition's catalogue row.
async fn row_of<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    id: PartitionId,
) -> Result<PartitionRow, Rejection> {
    if id == PartitionId::CATALOGUE {
        return Ok(PartitionRow::catalogue(context.identity.initial_members.clone()));
    }
    match context.members.partition_row(id).await {
        Ok(Some(stored)) => Ok(partition_row(id, &stored)?),
        Ok(None) => Err(RecoverError::Unknown(id).into()),
        Err(_) => {
            let text = format!("cannot look up partition {id}: the catalogue is unavailable; retry later");
            Err(Rejection::new(Cause::Overloaded, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_wire::{encode, frame};

    fn shows_loss(refusal: &Refusal) -> bool {
        is_lost(MemberId(1), &frame::open(encode(refusal, 1, 0)).unwrap())
    }

    #[test]
    fn a_quarantined_replica_is_spared_by_its_cause() {
        assert!(!shows_loss(&Refusal::new(Cause::ReplicaQuarantined, "any words")));
        assert!(!shows_loss(&Refusal::new(Cause::Overloaded, "any words")));
        assert!(shows_loss(&Refusal::new(Cause::ReplicaLostData, "it is not quarantined")));
        assert!(shows_loss(&Refusal::new(Cause::WrongPartition, "any words")));
    }
}
