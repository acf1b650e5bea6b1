//! Requests to the control plane, about tables, users and nodes.

use crate::limits::TABLE_TIMEOUT_MAX;
use crate::old_routers::OldRouters;
use crate::response::{Rejection, Response, reply};
use crate::session::{Session, only_from};
use evenkeel_control::Control;
use evenkeel_wire::message::{self as wire, Done, GlobalTable, Table};
use evenkeel_wire::refusal::phrase;
use evenkeel_wire::table_command::TableCommand;
use evenkeel_wire::{Frame, FrameHeader, Kind, RefusalCode, decode};
use std::rc::Rc;
use std::time::Duration;

/// The control plane, or the rejection of a shard that has none.
type Plane = Result<Rc<Control>, Rejection>;

/// Serves the kinds that only need the control plane, and rejects all others.
pub(super) async fn serve(
    control: Plane,
    old_routers: &OldRouters,
    session: &Session,
    kind: Kind,
    frame: &Frame,
) -> Response {
    let (header, timeout) = (&frame.header, table_timeout(&frame.header));
    let done = |()| reply(header, &Done {});
    Ok(match kind {
        Kind::ChangeUser => control?.change_user(decode::<wire::ChangeUser>(frame)?).await.map(done)?,
        Kind::SetUser => control?.set_user(decode::<wire::SetUser>(frame)?).await.map(done)?,
        Kind::ResealSecret => control?.reseal_secret(decode::<wire::ResealSecret>(frame)?).await.map(done)?,
        Kind::ChangeSecurity => {
            let request = decode::<wire::ChangeSecurity>(frame)?;
            old_routers.check_policy(request.value.as_deref().unwrap_or_default())?;
            reply(header, &control?.change_security(request).await?)
        }
        Kind::ShardReport => {
            let report = wire::ShardReport::from(decode::<wire::ShardReport>(frame)?);
            only_from(session, report.place.node)?;
            reply(header, &control?.on_report(&report).await?)
        }
        Kind::ShardWishes => {
            let requests = wire::ShardWishes::from(decode::<wire::ShardWishes>(frame)?);
            only_from(session, requests.place.node)?;
            control?.handle_split_requests(&requests).map(done)?
        }
        Kind::ChangeNode => {
            let request = decode::<wire::ChangeNode>(frame)?;
            control?.change_node((&request.node).into(), (&request.change).into()).await.map(done)?
        }
        Kind::DrainNodes => {
            let nodes = Vec::from_iter(decode::<wire::DrainNodes>(frame)?.nodes.iter().map(Into::into));
            control?.drain_nodes(&nodes).await.map(done)?
        }
        Kind::AskRebuild => {
            let request = wire::AskRebuild::from(decode::<wire::AskRebuild>(frame)?);
            only_from(session, request.node)?;
            reply(header, &control?.rebuild_state(&request).await?)
        }
        Kind::DescribeHealth => reply(header, &control?.describe_health().await?),
        Kind::DescribeWaits => reply(header, &control?.describe_waits().await?),
        Kind::DescribeCluster => reply(header, &control?.describe_cluster().await?),
        Kind::ChangeRecovery => {
            let request = decode::<wire::ChangeRecovery>(frame)?;
            let change = request.change.as_ref().map(Into::into);
            reply(header, &control?.change_recovery(&request.table, change, timeout).await?)
        }
        Kind::AskRestore => {
            reply(header, &control?.poll_restore(&decode::<wire::AskRestore>(frame)?.table).await?)
        }
        Kind::ChangeReplicas => {
            let row =
                control?.change_replicas(&decode::<wire::ChangeReplicas>(frame)?.into(), timeout).await?;
            reply(header, &GlobalTable { row: row.encode() })
        }
        Kind::ExpelReplica => {
            let request = decode::<wire::ExpelReplica>(frame)?;
            let row = control?.expel_replica(&request.table, &request.region, timeout).await?;
            reply(header, &GlobalTable { row: row.encode() })
        }
        Kind::AskCatchUp => {
            reply(header, &control?.catch_up(decode::<wire::AskCatchUp>(frame)?.into()).await?)
        }
        Kind::ReplicaCall => {
            reply(header, &control?.replica_call(&decode::<wire::ReplicaCall>(frame)?.into()).await?)
        }
        _ => change_table(control, old_routers, kind, frame).await?,
    })
}

/// Serves the requests whose response is a table's row.
async fn change_table(control: Plane, old_routers: &OldRouters, kind: Kind, frame: &Frame) -> Response {
    let timeout = table_timeout(&frame.header);
    let row = match kind {
        Kind::DeleteTable => {
            control?.delete_table(&decode::<wire::DeleteTable>(frame)?.name, timeout).await?
        }
        Kind::MakeLedger => control?.make_ledger(timeout).await?,
        _ => {
            let command = TableCommand::decode(frame)?.ok_or_else(|| unknown_kind(frame))?;
            old_routers.check_policy(command.policy)?;
            control?.run_table_command(&command, timeout).await?
        }
    };
    Ok(reply(&frame.header, &Table { row: &row }))
}

pub(super) fn unknown_kind(frame: &Frame) -> Rejection {
    Rejection::new(RefusalCode::Unsupported, phrase::unknown_kind(frame.header.kind))
}

/// How long this request may wait for a table, leaving time for the response to arrive.
pub(super) fn table_timeout(header: &FrameHeader) -> Duration {
    let timeout = Duration::from_micros(header.timeout_us);
    if timeout.is_zero() { TABLE_TIMEOUT_MAX } else { (timeout * 2 / 3).min(TABLE_TIMEOUT_MAX) }
}
