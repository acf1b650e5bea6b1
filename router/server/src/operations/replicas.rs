//! The part of UpdateTable that changes a global table's replicas.

use super::Call;
use super::tables::change_error;
use crate::effect::after_commit;
use crate::response::api_error;
use evenkeel_client_core::global_tables::{GlobalTableRow, Overrides, ReplicaChange};
use evenkeel_client_core::{Cause, Error, control_tokens};
use evenkeel_dynamodb::request::{IndexUpdate, ReplicaAction, ReplicaUpdate, UpdateTable};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};

pub(super) const EMPTY_UPDATE: &str =
    "There are no actions specified in the Replica Update Action of the request.";

/// The replicas of a table, if it is global.
pub(super) async fn of_table(call: &Call<'_>, table: &str) -> Result<Option<GlobalTableRow>, ApiError> {
    call.client.global_table(table).await.map_err(api_error)
}

/// If a change found a global table busy, fails with the control plane's reason, which names the region that it waits for.
pub(super) async fn explain_busy<T>(
    call: &Call<'_>,
    table: &str,
    result: &Result<T, Error>,
) -> Result<(), ApiError> {
    match result {
        Err(error @ Error::TableInUse { .. })
            if call.is_embedded || of_table(call, table).await?.is_some() =>
        {
            Err(api_error(error.clone()))
        }
        _ => Ok(()),
    }
}

/// A new replica exports all items and imports writes, so creating one also needs read and write permission.
pub(super) async fn authorize(call: &Call<'_>, request: &UpdateTable) -> Result<(), ApiError> {
    if request.has(ReplicaAction::Create) {
        call.authorize(Operation::Scan, request).await?;
        call.authorize(Operation::PutItem, request).await?;
    }
    Ok(())
}

/// Checks the Update actions before any part of the request is applied. Terraform matches both messages.
pub(super) async fn check(call: &Call<'_>, request: &UpdateTable) -> Result<(), ApiError> {
    if !request.has(ReplicaAction::Update) {
        return Ok(());
    }
    let global = of_table(call, &request.table).await?;
    for ReplicaUpdate { region, overrides, .. } in &request.replicas {
        let Some(global) = global.as_ref().filter(|global| global.descriptor.member_in(region).is_some())
        else {
            return Err(ApiError::validation(format!(
                "Update global table operation failed because one or more replicas were not part of the global table. Please retry the request without these replicas: [{region}]"
            )));
        };
        if *overrides == Overrides::default() {
            return Err(ApiError::validation(EMPTY_UPDATE));
        }
        // The control plane checks each part as well, but only after it has applied the earlier ones.
        if request.changes_table() || request.replicas.len() > 1 {
            check_overrides(request, global, overrides)?;
        }
    }
    Ok(())
}

/// Checks overrides against the settings that the table will have after the request.
fn check_overrides(
    request: &UpdateTable,
    global: &GlobalTableRow,
    overrides: &Overrides,
) -> Result<(), ApiError> {
    let shared = &global.descriptor;
    let is_provisioned = request.provisioned.unwrap_or(shared.template.throughput.is_some());
    let has_sse = request.encryption.as_ref().map_or(shared.has_sse, |sse| sse.key.is_some());
    let has_index = |name: &String| {
        let changed = request.indexes.iter().find_map(|update| match update {
            IndexUpdate::Create(index, ..) if index.name == *name => Some(true),
            IndexUpdate::Delete(index) if index == name => Some(false),
            _ => None,
        });
        changed.unwrap_or_else(|| shared.indexes.iter().any(|(known, _)| known == name))
    };
    let table = global.name();
    let indexes = &overrides.index_read_units;
    let sets_units = overrides.read_units > Some(0) || indexes.iter().any(|(_, units)| *units > 0);
    let text = if sets_units && !is_provisioned {
        format!("ProvisionedThroughputOverride requires that table {table} is PROVISIONED")
    } else if overrides.on_demand_read_units_max > Some(0) && is_provisioned {
        format!("OnDemandThroughputOverride requires that table {table} is PAY_PER_REQUEST")
    } else if overrides.sse_key.is_some() && !has_sse {
        format!("KMSMasterKeyId requires that table {table} has an SSESpecification")
    } else if let Some((index, _)) = indexes.iter().find(|(index, _)| !has_index(index)) {
        format!("table {table} has no global index {index}")
    } else {
        return Ok(());
    };
    Err(ApiError::validation(text))
}

/// Applies the request's changes to replicas, in order.
pub(super) async fn apply(call: &Call<'_>, request: &UpdateTable) -> Result<(), ApiError> {
    let updates =
        request.replicas.iter().cloned().map(|ReplicaUpdate { action, region, overrides }| match action {
            ReplicaAction::Create => ReplicaChange::Create(region, overrides),
            ReplicaAction::Update => ReplicaChange::Update(region, overrides),
            ReplicaAction::Delete => ReplicaChange::Delete(region),
            ReplicaAction::Disassociate => ReplicaChange::Disassociate(region),
        });
    let protection = request.disassociation_protection.map(ReplicaChange::SetDisassociationProtection);
    for (index, change) in (0..=u16::MAX).zip(updates.chain(protection)) {
        let client = control_tokens::numbered(call.client, index);
        let changed = client.change_replicas(&request.table, change).await.map_err(|error| match error {
            Error::TableInUse { .. } => api_error(error),
            Error::Invalid { cause: Cause::ReplicaDenied, message } => {
                ApiError::new(ErrorKind::AccessDenied, message)
            }
            error => change_error(&request.table, error),
        });
        changed.map_err(
            |error| if index > 0 || request.changes_table() { after_commit(error) } else { error },
        )?;
    }
    Ok(())
}
