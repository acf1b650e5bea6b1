//! Requests of the data plane of global tables, at a partition's leader.

use crate::admission::Admission;
use crate::context::ShardContext;
use crate::item_request::{KeyRequest, leader_timeout};
use crate::response::{Rejection, Response, reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::write_units;
use evenkeel_partition::Partition;
use evenkeel_regions::{Replicator, RequestError};
use evenkeel_wire::frame::open_exact;
use evenkeel_wire::message::{
    AskPartitionReport, DigestRange, Done, MergeRows, RewriteKey, ToPartition, VerifyReplicas,
};
use evenkeel_wire::{Cause, Frame, FrameHeader, Kind, decode};
use std::rc::Rc;

impl From<RequestError> for Rejection {
    fn from(error: RequestError) -> Rejection {
        let cause = match error {
            RequestError::Partition(error) => return error.into(),
            RequestError::NotGlobal | RequestError::NotMember(_) => Cause::Invalid,
            RequestError::Starting => Cause::Starting,
            RequestError::Merging => Cause::InProgress,
            RequestError::Epoch { .. } | RequestError::NoHorizon | RequestError::TooManyRuns => {
                Cause::TableInUse
            }
        };
        Rejection::new(cause, error.to_string())
    }
}

/// Serves other regions for the partitions that are led here.
pub(crate) struct RegionFeed<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    admission: Rc<Admission<D, R>>,
    replicator: Rc<Replicator<D, R>>,
}

impl<D: Disk, R: Runtime> RegionFeed<D, R> {
    pub(crate) fn new(
        context: Rc<ShardContext<D, R>>,
        admission: Rc<Admission<D, R>>,
        replicator: Rc<Replicator<D, R>>,
    ) -> Self {
        Self { replicator, context, admission }
    }

    pub(super) async fn partition_report(&self, frame: &Frame) -> Response {
        let AskPartitionReport { partition: id, generation, close_after_ms } =
            decode::<AskPartitionReport>(frame)?.into();
        let partition = self.context.partition(id, generation)?;
        let report = async |partition: &Partition<D, R>| {
            self.replicator.leader(partition)?.report(close_after_ms).await
        };
        let report = self.context.ask(&partition, || leader_timeout(&frame.header), report).await?;
        Ok(reply(&frame.header, &report.ok_or_else(|| self.context.missing(id, generation))?))
    }

    pub(super) async fn routed_request(&self, frame: &Frame) -> Response {
        let outer = decode::<ToPartition>(frame)?;
        let inner = open_exact(frame.body.slice_ref(&outer.request));
        let inner = inner.map_err(|error| Rejection::new(Cause::Invalid, error.to_string()))?;
        let target = KeyRequest::new(&frame.header, &outer.partition, &outer.generation, &outer.key);
        let serve = async |owner: &Partition<D, R>| {
            Box::pin(self.serve_routed(owner, &outer.region, &inner, &frame.header)).await
        };
        self.context.call_owner(&target, self.context.owner(&target)?, serve).await
    }

    async fn serve_routed(
        &self,
        owner: &Partition<D, R>,
        region: &str,
        frame: &Frame,
        header: &FrameHeader,
    ) -> Response {
        let leader = self.replicator.leader(owner)?;
        match Kind::from_number(frame.header.kind) {
            Some(Kind::MergeRows) => {
                let request = decode::<MergeRows>(frame)?;
                let merged = leader.merge(region, request).await?;
                // Never throttled, but this load may call for a split.
                for row in request.rows.iter() {
                    self.admission.meters.charge_write(
                        owner,
                        &row.key,
                        write_units(row.item.as_deref().map_or(0, stored_item_bytes)),
                    );
                }
                Ok(merged.reply(header))
            }
            Some(Kind::DigestRange) => {
                let request = DigestRange::from(decode::<DigestRange>(frame)?);
                Ok(reply(header, &leader.digest(region, &request).await?))
            }
            Some(Kind::RewriteKey) => {
                leader.rewrite(region, &decode::<RewriteKey>(frame)?.into()).await?;
                Ok(reply(header, &Done {}))
            }
            _ => {
                let request = VerifyReplicas::from(decode::<VerifyReplicas>(frame)?);
                let pairings = self.context.pairings();
                Ok(reply(header, &leader.verify(pairings.as_ref().and_then(|all| all.name()), &request)?))
            }
        }
    }
}
