//! Requests that only tables with local indexes need.

use super::items::Items;
use crate::budget::Permit;
use crate::context::ShardContext;
use crate::item_request::KeyRequest;
use crate::response::{Response, reply};
use crate::session::Session;
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Partition, RangeRequest};
use evenkeel_wire::message::{CollectionWeight, RangeOfIndex, WeighCollection};
use evenkeel_wire::{Frame, decode};

impl<D: Disk, R: Runtime> Items<D, R> {
    pub(super) async fn range_of_index(&self, session: &Session, frame: &Frame, permit: &Permit) -> Response {
        let query = decode::<RangeOfIndex>(frame)?;
        let index = query.index;
        let whole = query.whole;
        let strong = query.range.consistent;
        let read = async |owner: &Partition<D, R>, request: RangeRequest<'_>| {
            owner.range_of_index(index, whole, request, strong).await
        };
        self.span(session, frame, &query.range, permit, read).await
    }
}

pub(super) async fn weigh_collection<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<WeighCollection>(frame)?;
    let target = KeyRequest::new(&frame.header, &request.partition, &request.generation, &request.key);
    let bytes = context.owner(&target)?.measure(&request.key).await?;
    Ok(reply(&frame.header, &CollectionWeight { bytes }))
}
