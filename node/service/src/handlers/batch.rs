//! The combined heartbeats or quota requests of another node's shards.

use crate::access::require_member;
use crate::control_host::ControlHost;
use crate::response::{Rejection, Response, reply};
use crate::service::Service;
use crate::session::{Session, only_from};
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{HealthReport, RequestBatch, ResponseBatch};
use evenkeel_wire::{BODY_BYTES_MAX, Cause, Frame, Kind, decode, frame};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn request_batch(&self, session: &Session, batch: &Frame) -> Response {
        let invalid = |reason: &str| Rejection::new(Cause::Invalid, format!("request batch: {reason}"));
        let mut frames = Vec::new();
        let mut bytes = 0;
        let mut map_sent = None;
        for request in decode::<RequestBatch>(batch)?.frames.iter() {
            let request = frame::open_exact(Bytes::copy_from_slice(request))
                .map_err(|error| invalid(&error.to_string()))?;
            let result = match Kind::from_number(request.header.kind) {
                Some(Kind::HealthReport) => {
                    health_report(&self.control, session, &request, &mut map_sent).await
                }
                kind @ Some(Kind::TakeShares) => require_member(&self.context, session, kind)
                    .and_then(|()| self.quotas.take_shares(&request)),
                _ => Err(Rejection::new(Cause::Unsupported, "this request cannot be batched")),
            };
            let response = result.unwrap_or_else(|rejection| rejection.reply(&request.header));
            bytes += response.len();
            if bytes > BODY_BYTES_MAX / 2 {
                return Err(invalid("the responses do not fit in one frame; send fewer requests"));
            }
            frames.push(response.into());
            self.context.runtime.yield_if_due().await;
        }
        Ok(reply(&batch.header, &ResponseBatch { frames }))
    }
}

/// Handles a heartbeat. `map_sent` is the version of the cluster map that its batch's response already contains.
pub(super) async fn health_report<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    session: &Session,
    frame: &Frame,
    map_sent: &mut Option<u64>,
) -> Response {
    let mut message = HealthReport::from(decode::<HealthReport>(frame)?);
    only_from(session, message.report.place.node)?;
    message.report.map_version = map_sent.unwrap_or(message.report.map_version);
    let ack = host.get()?.handle_health_report(&message).await?;
    *map_sent = ack.heard.map.as_ref().map(|map| map.version).or(*map_sent);
    Ok(reply(&frame.header, &ack))
}
