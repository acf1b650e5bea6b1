//! Replicas that lost acknowledged data to WAL corruption. They are rebuilt from other replicas, if any. A sole replica
//! resumes without the data once an operator accepts the loss.

use super::control::only_from;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use crate::session::Session;
use bytes::Bytes;
use evenkeel_control::commands::partition_row;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{PartitionId, ShardAddr, encode_item};
use evenkeel_partition::{BrokenReplica, RecoverError};
use evenkeel_wire::message::{AcceptLoss, Done, LossAccepted, Rejoin};
use evenkeel_wire::{Frame, RefusalCode, decode};
use std::rc::Rc;

/// Explains why a replica rejects requests, and how it is handled.
pub fn damage_message(copy: &BrokenReplica) -> String {
    let BrokenReplica { id, missing, .. } = copy;
    let goes_on =
        format!("run `evenkeel partition recover {id} --accept-loss` to continue without the lost data");
    match copy.is_only {
        true => format!("the only replica of partition {id} has lost {missing}; {goes_on}"),
        false => format!(
            "this replica of partition {id} has lost {missing} and will be rebuilt from the other replicas. \
             If there are none, {goes_on}"
        ),
    }
}

/// The error message for requests to a quarantined replica.
pub fn quarantine_message(id: PartitionId) -> String {
    format!(
        "the replica of partition {id} is quarantined because it crashed its node repeatedly; delete its table, or fix \
         the cause and run `evenkeel partition release {id}` on the node"
    )
}

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn rejoin(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<Rejoin>(frame).map_err(malformed)?;
        let at = ShardAddr::from(&asked.place);
        only_from(session, at.node)?;
        if self.control()?.rejoin(at, asked.incarnation.into()).await? {
            return Ok(reply(&frame.header, &Done {}));
        }
        Err(Rejection::new(RefusalCode::Overloaded, format!("the replicas on {at} are being replaced")))
    }

    /// Lets a partition's sole replica resume without its lost data.
    pub(super) async fn accept_loss(self: &Rc<Self>, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<AcceptLoss>(frame).map_err(malformed)?;
        let id = PartitionId::from(&asked.partition);
        let copy = self.shard.broken_copy(id);
        if copy.is_none_or(|copy| copy.member.is_none()) {
            self.describe_again(id, copy.is_some()).await?;
        }
        let lost = match copy {
            Some(copy) => {
                self.shard.accept_loss(id).await?;
                copy.missing.to_string()
            }
            None => "all its data".to_owned(),
        };
        tracing::warn!("partition {id} resumes after losing {lost}");
        if id == PartitionId::CATALOGUE {
            self.start_control();
        }
        Ok(reply(&frame.header, &LossAccepted { lost }))
    }

    /// Restores a sole replica's partition description if that was lost too. Recreates the replica if nothing is left.
    async fn describe_again(&self, id: PartitionId, is_left: bool) -> Result<(), Rejection> {
        let row = self.row_of(id).await?;
        let [only] = row.replicas[..] else { return Err(RecoverError::HasOthers(id).into()) };
        if only.place != self.identity.place || self.shard.serving(id, row.generation).is_some() {
            return Err(RecoverError::Whole(id).into());
        }
        let stored = encode_item(&row.to_attributes());
        if is_left {
            self.shard.remind(id, &stored, only);
            return Ok(());
        }
        Ok(self.shard.create_member(id, &stored, &[only], only.into()).await?)
    }

    /// A partition's catalogue row.
    async fn row_of(&self, id: PartitionId) -> Result<PartitionRow, Rejection> {
        if id == PartitionId::CATALOGUE {
            return Ok(PartitionRow::catalogue(self.identity.founders.clone()));
        }
        match self.members.partition_row(id).await {
            Ok(Some(stored)) => Ok(partition_row(id, &stored)?),
            Ok(None) => Err(RecoverError::Unknown(id).into()),
            Err(_) => {
                let text =
                    format!("cannot look up partition {id}: the catalogue is unavailable; retry later");
                Err(Rejection::new(RefusalCode::Overloaded, text))
            }
        }
    }
}
