//! Membership commands: any shard creates and drops replicas; the group's leader changes the membership.

use super::control::only_from;
use super::items::leader_timeout;
use crate::response::{Rejection, malformed, reply};
use crate::service::{Identity, Service};
use crate::session::Session;
use bytes::Bytes;
use evenkeel_control::ReconfigureError;
use evenkeel_control::commands::{make_member, split_partition};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, ShardAddr};
use evenkeel_paxos::Member;
use evenkeel_wire::message::{
    CreatePartition, Done, DropPartition, GrowGroup, PassLead, ReplaceMember, SplitPartition, TakeBack,
};
use evenkeel_wire::{Frame, RefusalCode, decode};
use std::rc::Rc;

impl From<ReconfigureError> for Rejection {
    fn from(unfinished: ReconfigureError) -> Rejection {
        let code = match unfinished {
            ReconfigureError::NotLeader(redirect) => return Rejection::Elsewhere(redirect),
            ReconfigureError::NotHere => RefusalCode::WrongPartition,
            ReconfigureError::Forbidden(_) | ReconfigureError::Failed(_) => RefusalCode::Invalid,
            ReconfigureError::InProgress(_) => RefusalCode::Overloaded,
        };
        Rejection::new(code, unfinished.to_string())
    }
}

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn create_partition(self: &Rc<Self>, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<CreatePartition>(frame).map_err(malformed)?;
        for_this_disk(&self.identity, asked.store.into())?;
        let id = PartitionId::from(&asked.partition);
        let member = Member { id: (&asked.member).into(), kind: (&asked.kind).into() };
        make_member(&self.shard, id, &asked.row, member).await?;
        if id == PartitionId::CATALOGUE {
            self.start_control();
        }
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn drop_partition(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<DropPartition>(frame).map_err(malformed)?;
        let member = asked.member.as_ref().map(|member| member.into());
        let dropped =
            self.shard.drop_partition((&asked.partition).into(), (&asked.generation).into(), member);
        dropped.await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) fn replace_member(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<ReplaceMember>(frame).map_err(malformed)?;
        self.reconfigurator.replace(&ReplaceMember {
            partition: (&asked.partition).into(),
            generation: (&asked.generation).into(),
            lost: (&asked.lost).into(),
            to: (&asked.to).into(),
            kind: (&asked.kind).into(),
        })?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) fn grow_group(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<GrowGroup>(frame).map_err(malformed)?;
        self.reconfigurator.grow(&GrowGroup {
            partition: (&asked.partition).into(),
            generation: (&asked.generation).into(),
            to: [(&asked.to[0]).into(), (&asked.to[1]).into()],
        })?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) fn pass_lead(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<PassLead>(frame).map_err(malformed)?;
        self.reconfigurator.pass_lead(&PassLead {
            partition: (&asked.partition).into(),
            generation: (&asked.generation).into(),
            to: (&asked.to).into(),
        })?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn split_partition(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let order = SplitPartition::from(decode::<SplitPartition>(frame).map_err(malformed)?);
        let parted = split_partition(&self.shard, &order, leader_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &parted))
    }

    pub(super) fn take_back(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<TakeBack>(frame).map_err(malformed)?;
        let at = ShardAddr::from(&asked.at);
        only_from(session, at.node)?;
        self.reconfigurator.take_back(&TakeBack {
            partition: (&asked.partition).into(),
            generation: (&asked.generation).into(),
            member: (&asked.member).into(),
            kind: (&asked.kind).into(),
            at,
        })?;
        Ok(reply(&frame.header, &Done {}))
    }
}

/// Rejects commands addressed to another disk of this node.
pub(super) fn for_this_disk(identity: &Identity, store: u128) -> Result<(), Rejection> {
    if store == identity.store {
        return Ok(());
    }
    Err(Rejection::new(RefusalCode::Forbidden, "this node is registered with a different disk"))
}
