//! Requests that only tables with local indexes need.

use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use crate::session::Session;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Partition, RangeRequest};
use evenkeel_wire::message::{CollectionWeight, RangeOfIndex, WeighCollection};
use evenkeel_wire::{Frame, decode};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn range_of_index(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<RangeOfIndex>(frame).map_err(malformed)?;
        let (index, whole, strong) = (asked.index, asked.whole, asked.range.consistent);
        let read = async |owner: &Partition<D, R>, request: RangeRequest<'_>| {
            owner.range_of_index(index, whole, request, strong).await
        };
        self.span(session, frame, &asked.range, read).await
    }

    pub(super) async fn weigh_collection(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<WeighCollection>(frame).map_err(malformed)?;
        let (id, generation) = ((&asked.partition).into(), (&asked.generation).into());
        let owner =
            self.shard.owner(id, generation, &asked.key).ok_or_else(|| self.missing(id, generation))?;
        let bytes = owner.weigh(&asked.key).await?;
        Ok(reply(&frame.header, &CollectionWeight { bytes }))
    }
}
