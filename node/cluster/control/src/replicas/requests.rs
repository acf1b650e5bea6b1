//! Users' and operators' changes to global tables. Each responds once it is durable; reconcilers complete it.

use super::inbound::name_taken;
use super::ordering::{Deadline, unavailable, unpaired};
use super::template::{self, SharedChange, not_a_member};
use super::{ReplicaController, membership};
use crate::background::Completion;
use crate::error::ControlError;
use crate::table_spec::has_index_in_flight;
use crate::table_spec::validation::table_name;
use evenkeel_model::catalogue::global::{Descriptor, GlobalTableRow, Member, MemberState, Overrides};
use evenkeel_model::catalogue::{TableRow, TableStatus, split_table_security_name};
use evenkeel_model::encode_item;
use evenkeel_wire::message::{ChangeReplicas, ReplicaChange, SSE_ROW};
use std::time::Duration;

/// How long a settings change waits for other regions.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(3);

impl ReplicaController<'_> {
    /// See [`crate::Control::change_replicas`].
    pub(crate) async fn change_replicas(
        self,
        request: &ChangeReplicas,
        max_wait: Duration,
    ) -> Result<GlobalTableRow, ControlError> {
        let row = self.start_change(request, self.deadline(max_wait)).await?;
        self.catalogue.record_outcome(row.encode()).await;
        Ok(row)
    }

    async fn start_change(
        self,
        request: &ChangeReplicas,
        deadline: Deadline,
    ) -> Result<GlobalTableRow, ControlError> {
        let table = self.control.tables().active_table(table_name(&request.table)?).await?;
        let name = &table.name;
        let row = self.row_of(&table).await?;
        if let (ReplicaChange::Disassociate(region), Some(row)) = (&request.change, &row)
            && row.detached.is_some()
            && *region == row.local().region
        {
            self.catalogue.commit_with_next_write();
            return self.update(row, |row| (row.fenced_ms, row.detached) = (None, None)).await;
        }
        match (&request.change, row.filter(GlobalTableRow::is_global)) {
            (ReplicaChange::Create(region, overrides), row) => {
                if self.regions()?.local_region().as_ref() == Some(region) {
                    return Err(ControlError::Invalid(format!(
                        "Cannot add the local region {region} through ReplicaUpdates: table {name} is already there"
                    )));
                }
                self.regions()?.check_pairing(region, name).await.map_err(unpaired)?;
                let edit = async |row: &GlobalTableRow, next: &mut Descriptor| {
                    check_none_lost(row)?;
                    add_member(next, region, overrides)?;
                    self.check_members(next, |_| true, deadline).await
                };
                match row {
                    Some(_) => self.change_descriptor(name, deadline, edit).await,
                    None if has_index_in_flight(&table) => Err(ControlError::IndexInProgress(table.name)),
                    None => self.make_global(&table, edit).await,
                }
            }
            (ReplicaChange::Update(region, overrides), Some(_)) => {
                self.update_member(name, region, overrides, deadline).await
            }
            (ReplicaChange::Delete(region), Some(row)) if *region == row.local().region => {
                Err(ControlError::Invalid(format!(
                    "Cannot delete the local region {region} through ReplicaUpdates; use DeleteTable, or send the \
                     request to another replica"
                )))
            }
            (ReplicaChange::Delete(region), Some(row)) => {
                self.leave(&row, region, MemberState::Deleting, deadline).await
            }
            (ReplicaChange::Disassociate(region), Some(row)) => {
                check_disassociation(&row, region)?;
                self.leave(&row, region, MemberState::Disassociating, deadline).await
            }
            (ReplicaChange::SetDisassociationProtection(is_on), Some(row)) => {
                self.catalogue.commit_with_next_write();
                self.update(&row, |row| row.disassociation_protection = *is_on).await
            }
            (ReplicaChange::SetDisassociationProtection(_), None) => Err(ControlError::Invalid(format!(
                "DisassociationProtectionEnabled applies to global tables, and table {name} has no replicas"
            ))),
            (
                ReplicaChange::Update(region, _)
                | ReplicaChange::Delete(region)
                | ReplicaChange::Disassociate(region),
                None,
            ) => Err(not_a_member(name, region)),
        }
    }

    async fn update_member(
        self,
        name: &str,
        region: &str,
        overrides: &Overrides,
        deadline: Deadline,
    ) -> Result<GlobalTableRow, ControlError> {
        let edit = async |row: &GlobalTableRow, next: &mut Descriptor| {
            template::override_settings(next, region, overrides)?;
            if *overrides == Overrides::default() {
                let text = "There are no actions specified in the Replica Update Action of the request";
                return Err(ControlError::Invalid(text.to_owned()));
            }
            if region != row.local().region && self.catalogue.sender().is_some() {
                let check = self.encode_check(&Descriptor { has_sse: false, ..row.descriptor.clone() }, true);
                self.check_region(region, name, check, deadline).await?;
            }
            Ok(())
        };
        let row = self.change_settings(name, deadline, edit).await?;
        // The change is durable. If this fails, the reconciler repeats it.
        let _ = self.apply_settings(&row).await;
        Ok(row)
    }

    /// Starts a replica's orderly departure. It could not drain with a region away, so all must be reachable.
    async fn leave(
        self,
        row: &GlobalTableRow,
        region: &str,
        state: MemberState,
        deadline: Deadline,
    ) -> Result<GlobalTableRow, ControlError> {
        let row = self.refresh(row, |_| true, deadline).await?;
        let name = row.name();
        let id = row.descriptor.member_in(region).ok_or_else(|| not_a_member(name, region))?.id;
        // A replica that no longer exists can neither drain nor receive.
        let lost =
            row.links.iter().filter(|link| membership::is_lost(link) && [link.peer, row.own].contains(&id));
        let lost: Vec<u64> = lost.map(|link| link.peer).collect();
        let row = self.expel(&row, &lost, deadline).await?;
        if lost.contains(&id) || !row.is_global() {
            return Ok(row);
        }
        let mut present = row.links.iter().filter(|link| !membership::is_lost(link));
        if let Some(error) =
            present.find_map(|link| Some(unavailable(name, &link.region, link.fault.as_ref()?)))
        {
            return Err(error);
        }
        let edit = async |_: &GlobalTableRow, next: &mut Descriptor| {
            let cancels = |member: &Member| {
                (member.id, member.state, state) == (id, MemberState::Joining, MemberState::Deleting)
            };
            check_stable(name, next.members.iter().filter(|member| !cancels(member)))?;
            let member = next.members.iter_mut().find(|member| member.id == id);
            member.ok_or_else(|| not_a_member(name, region))?.state = state;
            self.check_members(next, |member| member.id == id, deadline).await
        };
        self.change_descriptor(name, deadline, edit).await
    }

    /// DeleteTable of a replica. Responds like [`crate::Control::delete_table`].
    pub(crate) async fn delete_table(
        self,
        table: TableRow,
        call: u64,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let deadline = self.deadline(max_wait);
        let row = self.row(&table.name).await?;
        let row = self.leave(&row, &row.local().region, MemberState::Deleting, deadline).await?;
        if !row.is_global() {
            return self.control.delete_table_in_call(&table.name, Some(call), self.left(deadline)).await;
        }
        let table = TableRow { status: TableStatus::Deleting, ..table };
        let stored = encode_item(&table.to_attributes());
        self.catalogue.record_outcome(stored.clone()).await;
        while matches!(self.catalogue.table(&table.name).await, Ok(Some(now)) if now.id == table.id)
            && self.pause(deadline).await
        {}
        Ok(stored)
    }

    /// See [`crate::Control::expel_replica`].
    pub(crate) async fn expel_replica(
        self,
        table: &str,
        region: &str,
        max_wait: Duration,
    ) -> Result<GlobalTableRow, ControlError> {
        let row = self.row_of(&self.control.tables().active_table(table_name(table)?).await?).await?;
        let absent =
            || ControlError::Invalid(format!("region {region:.64} is not part of the global table {table}"));
        let row = row.ok_or_else(absent)?;
        let id = row.descriptor.member_in(region).ok_or_else(absent)?.id;
        if id == row.own {
            return Err(ControlError::Invalid(format!(
                "region {region} cannot remove itself; use a region that stays"
            )));
        }
        self.expel(&row, &[id], self.deadline(max_wait)).await
    }

    /// Expels peers, and waits until the descriptor drops them or the deadline.
    async fn expel(
        self,
        row: &GlobalTableRow,
        peers: &[u64],
        deadline: Deadline,
    ) -> Result<GlobalTableRow, ControlError> {
        let mut row = self.advance(row, &[], |row| membership::expel(row, peers)).await?;
        while peers.iter().any(|id| row.expelled.contains(id)) && self.pause(deadline).await {
            let Ok(latest) = self.row(row.name()).await else { break };
            row = latest;
        }
        Ok(row)
    }

    /// UpdateTable with shared settings. Returns the table's row, and a future for its delivery to the partitions.
    pub(crate) async fn update_table(
        self,
        name: &str,
        change: &SharedChange<'_>,
    ) -> Result<(TableRow, Option<Completion>), ControlError> {
        let tables = self.control.tables();
        let deadline = self.deadline(SETTINGS_TIMEOUT);
        let edit = async |row: &GlobalTableRow, next: &mut Descriptor| {
            let mut table = tables.active_table(name.to_owned()).await?;
            // An invalid request must change nothing.
            tables.change_regional(&mut table, change.table).await?;
            change.apply(row, table, next, self.control.now_ms())?;
            Ok(())
        };
        let row = self.change_settings(name, deadline, edit).await?;
        // The change is durable. If this fails, the reconciler repeats it.
        let delivered = self.apply_settings(&row).await.unwrap_or_default();
        let lock = self.catalogue.lock_table(name).await?;
        let old = tables.active_table(name.to_owned()).await?;
        let mut table = old.clone();
        tables.change_regional(&mut table, change.table).await?;
        if table != old {
            self.catalogue.commit_with_next_write();
            self.catalogue.put_table(lock.tenure, &table).await?;
        }
        self.catalogue.record_outcome(encode_item(&table.to_attributes())).await;
        Ok((table, delivered))
    }

    /// If a security setting is the SSESpecification of a global table, shares whether there is one.
    pub(crate) async fn share_sse(self, setting: &str, key: Option<&[u8]>) -> Result<(), ControlError> {
        let Some((id, SSE_ROW)) = split_table_security_name(setting) else { return Ok(()) };
        let Some(table) = self.catalogue.view().await?.table(id).cloned() else { return Ok(()) };
        if !self.is_global(&table).await? {
            return Ok(());
        }
        let deadline = self.deadline(SETTINGS_TIMEOUT);
        let edit = async |row: &GlobalTableRow, next: &mut Descriptor| {
            next.has_sse = key.is_some();
            for member in next.members.iter_mut().filter(|member| key.is_none() || member.id == row.own) {
                member.overrides.sse_key = key.and_then(template::sse_override);
            }
            self.check_members(next, |_| key.is_some() && !row.descriptor.has_sse, deadline).await
        };
        self.change_descriptor(&table.name, deadline, edit).await.map(drop)
    }
}

fn add_member(next: &mut Descriptor, region: &str, overrides: &Overrides) -> Result<(), ControlError> {
    if next.member_in(region).is_some_and(|member| member.state == MemberState::Active) {
        return Err(name_taken(&next.template.name, region));
    }
    check_stable(&next.template.name, next.members.iter())?;
    let id = next.next_id;
    let state = MemberState::Joining;
    next.members.push(Member { id, region: region.to_owned(), state, overrides: Overrides::default() });
    next.next_id += 1;
    template::override_settings(next, region, overrides)
}

/// A new replica needs the items of every other, so it would wait forever for one that is lost.
fn check_none_lost(row: &GlobalTableRow) -> Result<(), ControlError> {
    let staying = row.peers().filter(|peer| !peer.state.is_leaving());
    let lost = staying.filter_map(|peer| row.link(peer.id)).find(|link| membership::is_lost(link));
    let Some(link) = lost else { return Ok(()) };
    Err(ControlError::Invalid(format!(
        "the replica of table {} in {} has failed; delete it with ReplicaUpdates before creating one",
        row.name(),
        link.region
    )))
}

/// Only one replica is added or removed at a time.
fn check_stable<'a>(table: &str, mut members: impl Iterator<Item = &'a Member>) -> Result<(), ControlError> {
    let Some(member) = members.find(|member| member.state != MemberState::Active) else { return Ok(()) };
    let region = &member.region;
    let verb = if member.state.is_leaving() { "removed" } else { "created" };
    Err(ControlError::Busy(format!(
        "the replica of table {table} in {region} is being {verb}; wait for that to finish"
    )))
}

fn check_disassociation(row: &GlobalTableRow, region: &str) -> Result<(), ControlError> {
    let name = row.name();
    let text = match row.descriptor.member_in(region) {
        None => return Err(not_a_member(name, region)),
        Some(member) if member.id != row.own => {
            format!("only the local replica can be disassociated; send the request to region {region}")
        }
        Some(_) if row.disassociation_protection => format!(
            "the replica of table {name} in {region} is protected against disassociation; set \
             DisassociationProtectionEnabled to false first"
        ),
        Some(_) => return Ok(()),
    };
    Err(ControlError::Invalid(text))
}
