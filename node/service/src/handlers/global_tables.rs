//! Requests to the control plane about the replicas of global tables, from clients and from other regions.

use crate::context::ShardContext;
use crate::gateway::Origin;
use crate::response::{Rejection, Response, reply};
use crate::transport::try_in_turn;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::message::{Redirect, ReplicaCall, ReplicaReply, named_leader};
use evenkeel_wire::{Cause, Frame, Refusal, RefusalCode, decode};

/// On a gateway: passes another region's call to the catalogue's leader.
pub(crate) async fn replica_call_from<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    origin: &Origin,
    frame: &Frame,
) -> Response {
    let ReplicaCall { request, .. } = decode::<ReplicaCall>(frame)?.into();
    let call = &ReplicaCall { region: origin.region.clone(), table: origin.table.clone(), request };
    let mut places = context.catalogue();
    places.sort_indirect_by_key(|&place| {
        (place != context.identity.place, context.transport.failure(place).is_some())
    });
    let send = |place| async move {
        let response = context.call_shard(place, call).await.ok_or(None)?;
        match (decode::<ReplicaReply>(&response), Refusal::read(&response)) {
            (Ok(result), _) => Ok(Ok(reply(&frame.header, &ReplicaReply::from(result)))),
            (_, Ok(refusal)) if refusal.code == RefusalCode::TableInUse as u16 => Ok(Err(refusal.into())),
            _ => Err(decode::<Redirect>(&response).ok().and_then(named_leader)),
        }
    };
    match try_in_turn(places, send).await {
        Some((_, result)) => result,
        None => Err(Rejection::new(Cause::Overloaded, "its control plane is unavailable")),
    }
}
