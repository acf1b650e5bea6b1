//! Requests that only tables with local indexes need.

use super::answers::{Unanswered, malformed, reply};
use super::{Caller, CorePartition, Service};
use bytes::Bytes;
use evenkeel_partition::RangeRequest;
use evenkeel_wire::message::{CollectionWeight, RangeOfIndex, WeighCollection};
use evenkeel_wire::{Frame, decode};

impl Service {
    pub(super) async fn range_of_index(&self, caller: &Caller, frame: &Frame) -> Result<Bytes, Unanswered> {
        let asked = decode::<RangeOfIndex>(frame).map_err(malformed)?;
        let (index, whole, strong) = (asked.index, asked.whole, asked.range.consistent);
        let read = async |owner: &CorePartition, request: RangeRequest<'_>| {
            owner.range_of_index(index, whole, request, strong).await
        };
        self.span(caller, &frame.header, &asked.range, read).await
    }

    pub(super) async fn weigh_collection(&self, frame: &Frame) -> Result<Bytes, Unanswered> {
        let asked = decode::<WeighCollection>(frame).map_err(malformed)?;
        let (id, generation) = ((&asked.partition).into(), (&asked.generation).into());
        let owner =
            self.shard.owner(id, generation, &asked.key).ok_or_else(|| self.missing(id, generation))?;
        let bytes = owner.weigh(&asked.key).await?;
        Ok(reply(&frame.header, &CollectionWeight { bytes }))
    }
}
