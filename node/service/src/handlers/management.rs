//! Management requests, about tables, users and nodes. The control plane serves most of them.

use super::control::{table_timeout, unknown_kind};
use super::{archive, changes, comparison, data_loss, encryption, secrets, versions};
use crate::response::{Rejection, Response, reply};
use crate::service::Service;
use evenkeel_control::Once;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::control_token::{StepToken, security_revision};
use evenkeel_wire::kinds::{AdminKind, TableKind};
use evenkeel_wire::message::{self as wire, Done, GlobalTable, SecurityChanged, Table};
use evenkeel_wire::table_command::TableCommand;
use evenkeel_wire::{Cause, Frame, decode};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn run_table_command(&self, frame: &Frame) -> Response {
        let command = TableCommand::decode(frame)?.ok_or_else(|| unknown_kind(frame))?;
        let control = self.control.get()?;
        let request = control.run_table_command(&command, table_timeout(&frame.header));
        let row = control.once(StepToken::read(frame), request).await?.into_row();
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn dispatch_table(&self, kind: TableKind, frame: &Frame) -> Response {
        let header = &frame.header;
        let timeout = table_timeout(header);
        let token = StepToken::read(frame);
        let control = || self.control.get();
        Ok(match kind {
            TableKind::DeleteTable => {
                let control = control()?;
                let (name, call) = wire::DeleteTable::read(frame)?;
                let deletion = control.delete_table_in_call(name, call, timeout);
                let row = control.once(token, deletion).await?.into_row();
                reply(header, &Table { row: &row })
            }
            TableKind::MakeLedger => {
                let row = control()?.make_ledger(timeout).await?;
                reply(header, &Table { row: &row })
            }
            TableKind::CutTable => archive::cut_table(&self.control, frame).await?,
            TableKind::ListSystemBackups => archive::list_system_backups(&self.context, frame).await?,
            TableKind::ChangeRecovery => {
                let request = decode::<wire::ChangeRecovery>(frame)?;
                let change = request.change.as_ref().map(Into::into);
                let control = control()?;
                let changed = control.change_recovery(&request.table, change, timeout);
                let recovery = match control.once(token, changed).await? {
                    Once::Executed(recovery) => recovery,
                    Once::Repeated(_) => control.change_recovery(&request.table, None, timeout).await?,
                };
                reply(header, &recovery)
            }
            TableKind::AskRestore => {
                reply(header, &control()?.poll_restore(&decode::<wire::AskRestore>(frame)?.table).await?)
            }
            TableKind::ChangeReplicas => {
                let control = control()?;
                let request: wire::ChangeReplicas = decode::<wire::ChangeReplicas>(frame)?.into();
                let changed =
                    async { control.change_replicas(&request, timeout).await.map(|row| row.encode()) };
                let row = control.once(token, changed).await?.into_row();
                reply(header, &GlobalTable { row })
            }
        })
    }

    pub(super) async fn dispatch_admin(&self, kind: AdminKind, frame: &Frame) -> Response {
        let context = &*self.context;
        let header = &frame.header;
        let control = || self.control.get();
        let done = |()| reply(header, &Done {});
        Ok(match kind {
            AdminKind::ChangeUser => {
                control()?.change_user(decode::<wire::ChangeUser>(frame)?).await.map(done)?
            }
            AdminKind::SetUser => control()?.set_user(decode::<wire::SetUser>(frame)?).await.map(done)?,
            AdminKind::ResealSecret => {
                control()?.reseal_secret(decode::<wire::ResealSecret>(frame)?).await.map(done)?
            }
            AdminKind::ChangeSecurity => {
                let request = decode::<wire::ChangeSecurity>(frame)?;
                let control = control()?;
                let changed =
                    match control.once(StepToken::read(frame), control.change_security(request)).await? {
                        Once::Executed(changed) => changed,
                        Once::Repeated(row) => {
                            let revision = if request.value.is_some() { security_revision(&row) } else { 0 };
                            SecurityChanged { is_applied: true, revision }
                        }
                    };
                reply(header, &changed)
            }
            AdminKind::ChangeNode => {
                let request = decode::<wire::ChangeNode>(frame)?;
                control()?.change_node((&request.node).into(), (&request.change).into()).await.map(done)?
            }
            AdminKind::DrainNodes => {
                let nodes = Vec::from_iter(decode::<wire::DrainNodes>(frame)?.nodes.iter().map(Into::into));
                control()?.drain_nodes(&nodes).await.map(done)?
            }
            AdminKind::ExpelReplica => {
                let request = decode::<wire::ExpelReplica>(frame)?;
                let row =
                    control()?.expel_replica(&request.table, &request.region, table_timeout(header)).await?;
                reply(header, &GlobalTable { row: row.encode() })
            }
            AdminKind::FormCluster => {
                return Err(Rejection::new(Cause::Invalid, "the cluster already exists"));
            }
            AdminKind::ComparePartition => comparison::compare_partition(context, frame)?,
            AdminKind::DiscardStream => changes::discard_stream(context, frame).await?,
            AdminKind::AcceptLoss => data_loss::accept_loss(&self.control, frame).await?,
            AdminKind::CompareReference => archive::compare_reference(context, frame)?,
            AdminKind::VerifyReplicas => self.region_router.route_verification(frame).await?,
            AdminKind::AdoptFormats => versions::adopt_formats(context, frame).await?,
            AdminKind::ChangeKeys => encryption::change_keys(context, frame).await?,
            AdminKind::ReadAudit => self.auditor.read_audit(frame).await?,
            AdminKind::ListCredentials => secrets::list_credentials(context, frame)?,
        })
    }
}
