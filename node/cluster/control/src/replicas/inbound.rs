//! Calls from the control planes of other regions. The gateway has authenticated their region and table.

use super::ordering::unpaired;
use super::reconciler::CALL_INTERVALS;
use super::template::{self, not_a_member};
use super::{ReplicaController, membership};
use crate::error::ControlError;
use crate::table_spec::validation::table_name;
use evenkeel_model::catalogue::TableStatus;
use evenkeel_model::catalogue::global::{Descriptor, GlobalTableRow, Member, MemberState};
use evenkeel_wire::message::{ReplicaCall, ReplicaReply, ReplicaRequest};

/// A region on 0.4.0 sends this in place of a descriptor, to ask whether this one supports vector indexes.
const VECTOR_PROBE: &[u8] = b"vector indexes";

impl ReplicaController<'_> {
    /// See [`crate::Control::replica_call`].
    pub(crate) async fn replica_call(self, call: &ReplicaCall) -> Result<ReplicaReply, ControlError> {
        match self.serve(call).await {
            Ok(row) => {
                let clock_ms = Some(self.control.now_ms());
                Ok(ReplicaReply::Row(row.map(|row| GlobalTableRow { clock_ms, ..row }.encode())))
            }
            Err(
                ControlError::Invalid(message)
                | ControlError::UpgradeUnfinished(message)
                | ControlError::ReplicaDenied(message),
            ) => Ok(ReplicaReply::Rejected(message)),
            Err(error) => Err(error),
        }
    }

    async fn serve(self, call: &ReplicaCall) -> Result<Option<GlobalTableRow>, ControlError> {
        let region = call.region.as_str();
        let name = &table_name(&call.table)?;
        let decode = |item: &[u8]| {
            let malformed = || ControlError::Invalid(format!("the descriptor of table {name} is malformed"));
            let descriptor = Descriptor::decode(item).ok_or_else(malformed)?;
            template::validate(&descriptor, name).map(|()| descriptor)
        };
        match (&call.request, self.catalogue.global_table(name).await?) {
            (ReplicaRequest::Check(item), _) if item == VECTOR_PROBE => Ok(None),
            (ReplicaRequest::Check(item), _) => {
                let next = decode(item)?;
                self.check_descriptor(&next).await?;
                Box::pin(self.authorize(region, name, self.local_member(&next)?, item)).await.map(|()| None)
            }
            (ReplicaRequest::Invite, _) => {
                self.join(region, name).await?;
                self.catalogue.global_table(name).await
            }
            // Other regions list a replica until its name is free again.
            (_, None) => match self.catalogue.table(name).await?.map(|table| table.status) {
                Some(status @ TableStatus::Deleting) => {
                    Err(ControlError::InUse { name: name.clone(), status })
                }
                _ => Ok(None),
            },
            (ReplicaRequest::Read, row) => Ok(row),
            (ReplicaRequest::Notify, row) => {
                self.wake(self.catalogue.tenure()?, name);
                Ok(row)
            }
            (ReplicaRequest::Propose(item), Some(row)) => {
                let next = decode(item)?;
                // The caller may know a revision that has not arrived here yet.
                self.wake(self.catalogue.tenure()?, name);
                let accept = |row: &mut GlobalTableRow| {
                    if row.links.iter().any(|link| link.region == region && !membership::is_lost(link)) {
                        membership::accept(row, next, self.control.now_ms());
                    }
                };
                self.update(&row, accept).await.map(Some)
            }
        }
    }

    /// Creates the local replica that a region is waiting for. The invitation may be old, so its row is read afresh.
    async fn join(self, region: &str, name: &str) -> Result<(), ControlError> {
        let timeout = self.regions()?.interval() * CALL_INTERVALS;
        let response = self.call(region, name, ReplicaRequest::Read, timeout).await;
        let Some(theirs) = response.map_err(|fault| ControlError::Busy(fault.message))? else {
            return Ok(());
        };
        let own = self.local_member(&theirs.descriptor)?.id;
        if !membership::is_invited(&theirs, own) {
            return Ok(());
        }
        self.check_descriptor(&Descriptor { has_sse: false, ..theirs.descriptor.clone() }).await?;
        let now_ms = self.control.now_ms();
        let mut row =
            GlobalTableRow { version: now_ms.max(1), ..GlobalTableRow::new(theirs.descriptor.clone(), own) };
        membership::adopt(&mut row, theirs.descriptor, now_ms);
        membership::expel(&mut row, &theirs.expelled);
        self.create_local(&row).await
    }

    /// Fails if this region cannot play its part in a descriptor.
    pub(super) async fn check_descriptor(self, next: &Descriptor) -> Result<(), ControlError> {
        let name = &next.template.name;
        let local = self.local_member(next)?;
        let region = &local.region;
        let table = self.catalogue.table(name).await?;
        if local.state.is_leaving() {
            let Some(table) = table.filter(|_| local.state == MemberState::Deleting) else { return Ok(()) };
            if table.deletion_protection {
                return Err(ControlError::Invalid(format!(
                    "the replica of table {name} in {region} is protected against deletion; disable deletion protection \
                     there first"
                )));
            }
            let checked = self.control.backups().check_deletion(&table).await;
            return checked.map_err(|error| match error {
                ControlError::Invalid(text) => ControlError::Invalid(format!("in region {region}, {text}")),
                other => other,
            });
        }
        self.catalogue.tenure()?;
        for peer in next.members.iter().filter(|member| member.id != local.id) {
            self.regions()?.check_pairing(&peer.region, name).await.map_err(unpaired)?;
        }
        if next.has_sse && !self.is_encrypted().await? {
            return Err(ControlError::Invalid(format!(
                "table {name} is encrypted at rest, which requires that region {region} is encrypted too; see `evenkeel \
                 encryption status` there. For a table without an SSESpecification, you can accept a plaintext replica \
                 by running `evenkeel encryption allow-plaintext {region}` in the encrypted region"
            )));
        }
        let Some(table) = table.filter(|_| local.state == MemberState::Joining) else { return Ok(()) };
        match self.row_of(&table).await? {
            Some(row) if (row.descriptor.id, row.own) == (next.id, local.id) => Ok(()),
            _ if table.status == TableStatus::Deleting => {
                Err(ControlError::InUse { name: table.name, status: table.status })
            }
            _ => Err(name_taken(name, region)),
        }
    }

    pub(super) async fn is_encrypted(self) -> Result<bool, ControlError> {
        Ok(self.control.registry().node_encryption().await?.iter().all(|(_, is_encrypted)| *is_encrypted))
    }

    fn local_member(self, descriptor: &Descriptor) -> Result<&Member, ControlError> {
        let region = self.regions()?.local_region();
        let region =
            region.ok_or_else(|| ControlError::InProgress("pairings are not loaded yet".to_owned()))?;
        descriptor.member_in(&region).ok_or_else(|| not_a_member(&descriptor.template.name, &region))
    }
}

/// Terraform matches DynamoDB's wording.
pub(super) fn name_taken(table: &str, region: &str) -> ControlError {
    ControlError::Invalid(format!(
        "Failed to create the new replica of table with name: '{table}' because one or more replicas already existed \
         as tables: {region}"
    ))
}
