//! Reports to the control plane, and queries of its state.

use crate::limits::TABLE_TIMEOUT_MAX;
use crate::response::{Rejection, Response, reply};
use crate::session::{Session, only_from};
use evenkeel_control::Control;
use evenkeel_wire::kinds::ControlKind;
use evenkeel_wire::message::{self as wire, Done};
use evenkeel_wire::{Cause, Frame, FrameHeader, decode};
use std::rc::Rc;
use std::time::Duration;

/// The control plane, or the rejection of a shard that has none.
type Plane = Result<Rc<Control>, Rejection>;

pub(super) async fn serve(control: Plane, session: &Session, kind: ControlKind, frame: &Frame) -> Response {
    let header = &frame.header;
    Ok(match kind {
        ControlKind::ShardWishes => {
            let requests = wire::ShardWishes::from(decode::<wire::ShardWishes>(frame)?);
            only_from(session, requests.place.node)?;
            control?.handle_split_requests(&requests)?;
            reply(header, &Done {})
        }
        ControlKind::AskRebuild => {
            let request = wire::AskRebuild::from(decode::<wire::AskRebuild>(frame)?);
            only_from(session, request.node)?;
            reply(header, &control?.rebuild_state(&request).await?)
        }
        ControlKind::MeasureTables => {
            reply(header, &control?.measure_tables(&decode::<wire::MeasureTables>(frame)?.into()).await?)
        }
        ControlKind::ReportHole => {
            control?.report_hole(&decode::<wire::ReportHole>(frame)?.into()).await?;
            reply(header, &Done {})
        }
        ControlKind::DescribeHealth => reply(header, &control?.describe_health().await?),
        ControlKind::DescribeWaits => reply(header, &control?.describe_waits().await?),
        ControlKind::DescribeCluster => reply(header, &control?.describe_cluster().await?),
        ControlKind::AskCatchUp => {
            reply(header, &control?.catch_up(decode::<wire::AskCatchUp>(frame)?.into()).await?)
        }
        ControlKind::ReadSteps => {
            reply(header, &control?.read_steps(decode::<wire::ReadSteps>(frame)?.token.into()).await?)
        }
        ControlKind::RecordStep => {
            reply(header, &control?.record_step(&decode::<wire::RecordStep>(frame)?.into()).await?)
        }
        ControlKind::ReplicaCall => {
            reply(header, &control?.replica_call(&decode::<wire::ReplicaCall>(frame)?.into()).await?)
        }
    })
}

pub(super) fn unknown_kind(frame: &Frame) -> Rejection {
    Rejection::new(Cause::UnknownRequest, format!("unknown request kind {:#06x}", frame.header.kind))
}

/// How long this request may wait for a table, leaving time for the response to arrive.
pub(super) fn table_timeout(header: &FrameHeader) -> Duration {
    let timeout = Duration::from_micros(header.timeout_us);
    if timeout.is_zero() { TABLE_TIMEOUT_MAX } else { (timeout * 2 / 3).min(TABLE_TIMEOUT_MAX) }
}
