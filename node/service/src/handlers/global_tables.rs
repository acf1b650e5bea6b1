//! Requests to the control plane about the replicas of global tables, from clients and from other regions.

use super::control::table_timeout;
use crate::gateway::Origin;
use crate::response::{Rejection, malformed, reply};
use crate::rpc::{ask_in_turn, leader};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{
    AskCatchUp, ChangeReplicas, ExpelReplica, GlobalTable, Redirect, ReplicaCall, ReplicaReply,
};
use evenkeel_wire::{Frame, Refusal, RefusalCode, decode};
use std::rc::Rc;

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn change_replicas(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = ChangeReplicas::from(decode::<ChangeReplicas>(frame).map_err(malformed)?);
        let row = self.control()?.change_replicas(&request, table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &GlobalTable { row: row.encode() }))
    }

    pub(super) async fn expel_replica(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = decode::<ExpelReplica>(frame).map_err(malformed)?;
        let row = self
            .control()?
            .expel_replica(&request.table, &request.region, table_timeout(&frame.header))
            .await?;
        Ok(reply(&frame.header, &GlobalTable { row: row.encode() }))
    }

    pub(super) async fn catch_up(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = AskCatchUp::from(decode::<AskCatchUp>(frame).map_err(malformed)?);
        Ok(reply(&frame.header, &self.control()?.catch_up(request).await?))
    }

    pub(super) async fn replica_call(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let call = ReplicaCall::from(decode::<ReplicaCall>(frame).map_err(malformed)?);
        Ok(reply(&frame.header, &self.control()?.replica_call(&call).await?))
    }

    /// On a gateway: passes another region's call to the catalogue's leader.
    pub(crate) async fn replica_call_from(
        self: &Rc<Self>,
        origin: &Origin,
        frame: &Frame,
    ) -> Result<Bytes, Rejection> {
        let ReplicaCall { request, .. } = decode::<ReplicaCall>(frame).map_err(malformed)?.into();
        let call = &ReplicaCall { region: origin.region.clone(), table: origin.table.clone(), request };
        let mut places = self.catalogue();
        places.sort_by_key(|&place| (place != self.identity.place, self.transport.failure(place).is_some()));
        let ask = |place| async move {
            let response = self.ask_shard(place, call).await.ok_or(None)?;
            match (decode::<ReplicaReply>(&response), decode::<Refusal>(&response)) {
                (Ok(result), _) => Ok(Ok(reply(&frame.header, &ReplicaReply::from(result)))),
                (_, Ok(refusal)) if refusal.code == RefusalCode::TableInUse as u16 => {
                    Ok(Err(Rejection::new(RefusalCode::TableInUse, refusal.message.as_str())))
                }
                _ => Err(decode::<Redirect>(&response).ok().and_then(leader)),
            }
        };
        match ask_in_turn(places, ask).await {
            Some((_, result)) => result,
            None => Err(Rejection::new(RefusalCode::Overloaded, "its control plane is unavailable")),
        }
    }
}
