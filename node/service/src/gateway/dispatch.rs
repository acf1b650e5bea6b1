//! The requests that another region may send. No other handler is reachable from a gateway's port.

use super::Origin;
use crate::response::{Rejection, reply};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::Done;
use evenkeel_wire::{Frame, Kind, RefusalCode};
use std::rc::Rc;

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Runs a handler, which must be idempotent and touch only the origin's table.
    pub(super) async fn dispatch_from_region(
        self: &Rc<Self>,
        origin: &Origin,
        frame: &Frame,
    ) -> Result<Bytes, Rejection> {
        match Kind::from_number(frame.header.kind) {
            Some(Kind::PingRegion) => Ok(reply(&frame.header, &Done {})),
            Some(Kind::DeliverCall) => self.receive_call(origin, frame).await,
            Some(Kind::MergeRows) => self.route_rows(origin, frame).await,
            Some(Kind::DigestRange) => self.route_digest(origin, frame).await,
            Some(Kind::RewriteKey) => self.route_rewrite(origin, frame).await,
            Some(Kind::ReplicaCall) => self.replica_call_from(origin, frame).await,
            _ => {
                let (region, kind) = (&origin.region, frame.header.kind);
                let message = format!("request kind {kind:#06x} is not accepted from region {region}");
                Err(Rejection::new(RefusalCode::Unsupported, message))
            }
        }
    }
}
