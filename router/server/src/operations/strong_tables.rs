//! Tables with `MultiRegionConsistency=STRONG`. A stretched cluster stores every table in all its regions, so these
//! requests only change the regions' roles.

use super::tables::change_error;
use super::{Call, replicas};
use crate::response::api_error;
use evenkeel_client_core::TableChange;
use evenkeel_client_core::global_tables::Overrides;
use evenkeel_dynamodb::request::{ReplicaAction, UpdateTable};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::stretched::{RegionChange, RegionRole};

/// The region that a call is about: the one that it is signed for if the table has it, or else the router's.
pub(super) fn own_region<'a>(call: &'a Call<'_>, table: &TableRow) -> &'a str {
    let mut candidates = [call.region].into_iter().chain(call.client.zone());
    candidates.find(|region| table.region_role(region).is_some()).unwrap_or(call.region)
}

/// Rejects item requests at the routers of a witness.
#[inline]
pub(super) fn check_served(call: &Call<'_>, table: &TableRow) -> Result<(), ApiError> {
    match call.client.zone() {
        Some(zone) if table.region_role(zone) == Some(RegionRole::Witness) => Err(ApiError::new(
            ErrorKind::ResourceNotFound,
            format!(
                "Requested resource not found: region {zone} is the witness of table {}; use another region's endpoint",
                table.name
            ),
        )),
        _ => Ok(()),
    }
}

/// In DynamoDB, DeleteTable removes one replica. Here it would remove the items of all.
pub(super) async fn check_deletion(call: &Call<'_>, name: &str) -> Result<(), ApiError> {
    let is_stretched = !call.client.known_security().stretched_regions().is_empty();
    if is_stretched && super::tables::named_row(call.client, name).await?.region_roles().next().is_some() {
        return Err(ApiError::validation(format!(
            "Table {name} has MultiRegionConsistency STRONG, and a single replica cannot be deleted. First delete both other regions in one UpdateTable request"
        )));
    }
    Ok(())
}

/// The regions of a stretched cluster. Elsewhere, rejects what only such a cluster accepts.
pub(super) async fn regions_for(call: &Call<'_>, request: &UpdateTable) -> Result<Vec<String>, ApiError> {
    if !request.changes_regions() {
        return Ok(Vec::new());
    }
    let regions = call.client.stretched_regions().await.map_err(api_error)?;
    if regions.is_empty() {
        request.check_eventual()?;
    }
    Ok(regions)
}

/// Whether a request is about the `regions` of a stretched cluster, and not about paired clusters.
pub(super) fn is_addressed(request: &UpdateTable, regions: &[String]) -> bool {
    let names_one = request.replicas.iter().any(|one| regions.contains(&one.region));
    !regions.is_empty() && (request.is_strong || !request.witnesses.is_empty() || names_one)
}

/// Applies a request's replica and witness updates and returns the new row, unless they are for paired clusters.
pub(super) async fn update(
    call: &Call<'_>,
    request: &UpdateTable,
    table: &TableRow,
    regions: &[String],
) -> Result<Option<TableRow>, ApiError> {
    if regions.is_empty() {
        return Ok(None);
    }
    let change = if table.region_roles().next().is_some() {
        removal(request, table, own_region(call, table))?
    } else {
        let is_own = |region: &str| regions.iter().any(|own| own == region);
        if !is_addressed(request, regions) {
            return request.check_eventual().map(|()| None);
        }
        if replicas::of_table(call, &table.name).await?.is_some() {
            return Err(ApiError::validation(
                "The MultiRegionConsistency of a global table cannot be changed; delete its replicas first",
            ));
        }
        let home = [call.region].into_iter().chain(call.client.zone()).find(|region| is_own(region));
        let home = home.ok_or_else(|| {
            ApiError::validation(format!(
                "Sign the request for one of this cluster's regions: {}",
                regions.join(", ")
            ))
        })?;
        creation(request, regions, home)?
    };
    call.client
        .update_table(&table.name, change)
        .await
        .map(Some)
        .map_err(|error| change_error(&table.name, error))
}

/// The regions that a request names, by name, and whether each is named as a witness. `None` if it has another action.
fn named(request: &UpdateTable, action: ReplicaAction) -> Option<Vec<(&str, bool)>> {
    let updates = request
        .replicas
        .iter()
        .map(|one| (one, false))
        .chain(request.witnesses.iter().map(|one| (one, true)));
    let mut named: Vec<_> = updates
        .map(|(one, is_witness)| (one.action == action).then_some((&*one.region, is_witness)))
        .collect::<Option<_>>()?;
    named.sort_unstable();
    Some(named)
}

fn creation(request: &UpdateTable, regions: &[String], home: &str) -> Result<TableChange, ApiError> {
    if request.has(ReplicaAction::Delete) || request.has(ReplicaAction::Update) {
        return Err(ApiError::validation(
            "Update global table operation failed because one or more replicas were not part of the global table",
        ));
    }
    let others: Vec<&str> = regions.iter().map(String::as_str).filter(|region| *region != home).collect();
    let named = named(request, ReplicaAction::Create).unwrap_or_default();
    if !request.is_strong
        || request.replicas.is_empty()
        || !named.iter().map(|(region, _)| region).eq(&others)
    {
        let fault = if request.is_strong {
            "Unsupported table replica count or regions for global tables with MultiRegionConsistency set to STRONG"
        } else {
            "The regions of a stretched cluster require MultiRegionConsistency STRONG"
        };
        return Err(ApiError::validation(format!(
            "{fault}: create {} in one request, as two replicas or as a replica and a witness",
            others.join(" and ")
        )));
    }
    check_no_overrides(request)?;
    let mut regions = vec![
        RegionChange::SetRole { region: home.to_owned(), role: RegionRole::Home },
        RegionChange::WantRecovery { region: home.to_owned() },
    ];
    for (region, is_witness) in named {
        let role = if is_witness { RegionRole::Witness } else { RegionRole::Replica };
        regions.push(RegionChange::SetRole { region: region.to_owned(), role });
        regions.push(RegionChange::DeclineRecovery { region: region.to_owned() });
    }
    Ok(TableChange { regions, ..TableChange::default() })
}

fn removal(request: &UpdateTable, table: &TableRow, own: &str) -> Result<TableChange, ApiError> {
    check_no_overrides(request)?;
    if table.region_role(own) == Some(RegionRole::Witness) {
        return Err(ApiError::validation(format!(
            "Region {own} is the table's witness; sign the request for a replica's region"
        )));
    }
    let others = table.region_roles().filter(|(_, region)| *region != own);
    let others: Vec<_> = others.map(|(role, region)| (region, role == RegionRole::Witness)).collect();
    if named(request, ReplicaAction::Delete).as_ref() == Some(&others) {
        let regions =
            table.regions.roles.keys().map(|region| RegionChange::Remove { region: region.clone() });
        return Ok(TableChange { regions: regions.collect(), ..TableChange::default() });
    }
    if request.has(ReplicaAction::Update) {
        return Err(ApiError::validation(replicas::EMPTY_UPDATE));
    }
    let others = others
        .iter()
        .map(|(region, is_witness)| format!("{} {region}", if *is_witness { "witness" } else { "replica" }));
    Err(ApiError::validation(format!(
        "Table {} has MultiRegionConsistency STRONG. Its regions can only be removed together: delete {} in one request",
        table.name,
        Vec::from_iter(others).join(" and ")
    )))
}

fn check_no_overrides(request: &UpdateTable) -> Result<(), ApiError> {
    for update in &request.replicas {
        let mut overrides = update.overrides.clone();
        overrides.index_read_units.retain(|(_, units)| *units > 0);
        if overrides != Overrides::default() {
            return Err(ApiError::validation(format!(
                "Replicas with MultiRegionConsistency STRONG share their capacity, table class and key; omit the overrides for {}",
                update.region
            )));
        }
    }
    Ok(())
}

/// Whether the call's region has not asked for point-in-time recovery.
pub(super) fn declines_recovery(call: &Call<'_>, table: &TableRow) -> bool {
    table.regions.without_recovery.contains(own_region(call, table))
}

/// Records whether the call's region wants point-in-time recovery, and returns whether another region has it. Terraform
/// disables it on each new replica, which must not end it for the table.
pub(super) async fn choose_recovery(
    call: &Call<'_>,
    table: &TableRow,
    is_on: bool,
    was_on: bool,
) -> Result<bool, ApiError> {
    let own = own_region(call, table);
    let mut change = TableChange::default();
    for (_, region) in table.region_roles() {
        if region == own && is_on {
            change.regions.push(RegionChange::WantRecovery { region: region.to_owned() });
        } else if region == own || is_on && !was_on {
            change.regions.push(RegionChange::DeclineRecovery { region: region.to_owned() });
        }
    }
    let table = call
        .client
        .update_table(&table.name, change)
        .await
        .map_err(|error| change_error(&table.name, error))?;
    Ok(table
        .region_roles()
        .any(|(_, region)| region != own && !table.regions.without_recovery.contains(region)))
}
