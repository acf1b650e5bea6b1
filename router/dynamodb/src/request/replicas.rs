//! The `ReplicaUpdates` of UpdateTable.

use super::tables::UNITS_MAX;
use crate::constraint::Constraints;
use crate::error::ApiError;
use evenkeel_model::catalogue::TableClass;
use evenkeel_model::catalogue::global::Overrides;
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ReplicaUpdateJson {
    create: Option<ActionJson>,
    update: Option<ActionJson>,
    delete: Option<ActionJson>,
    disassociate: Option<ActionJson>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ActionJson {
    region_name: Option<String>,
    #[serde(rename = "KMSMasterKeyId")]
    key: Option<String>,
    provisioned_throughput_override: Option<ReadsJson>,
    on_demand_throughput_override: Option<ReadsJson>,
    global_secondary_indexes: Option<Vec<IndexJson>>,
    table_class_override: Option<String>,
    disassociation_mode: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct IndexJson {
    index_name: Option<String>,
    provisioned_throughput_override: Option<ReadsJson>,
    on_demand_throughput_override: Option<ReadsJson>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ReadsJson {
    read_capacity_units: Option<i64>,
    max_read_request_units: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaAction {
    Create,
    Update,
    Delete,
    /// It becomes an ordinary table.
    Disassociate,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaUpdate {
    pub action: ReplicaAction,
    pub region: String,
    pub overrides: Overrides,
}

/// The limit of KMS.
const KEY_CHARACTERS_MAX: usize = 2048;
const REGION_CHARACTERS_MAX: usize = 255;

pub(super) fn read_replica_updates(
    list: Vec<ReplicaUpdateJson>,
    member: &str,
) -> Result<Vec<ReplicaUpdate>, ApiError> {
    let mut updates = Vec::new();
    for (number, ReplicaUpdateJson { create, update, delete, disassociate }) in (1..).zip(list) {
        let before = updates.len();
        for (action, name, json) in [
            (ReplicaAction::Create, "create", create),
            (ReplicaAction::Update, "update", update),
            (ReplicaAction::Delete, "delete", delete),
            (ReplicaAction::Disassociate, "disassociate", disassociate),
        ] {
            let Some(json) = json else { continue };
            json.check(action, &format!("{member}.{number}.member.{name}"))?;
            updates.push(json.into_update(action)?);
        }
        if updates.len() == before {
            return Err(ApiError::validation(format!(
                "There are no actions specified in element {number} of ReplicaUpdates: it needs Create, Update, Delete or Disassociate"
            )));
        }
    }
    Ok(updates)
}

/// Checks the updates of a table that is replicated between paired clusters.
pub(super) fn check_eventual(updates: &[ReplicaUpdate]) -> Result<(), ApiError> {
    if updates.len() > 1 && updates.iter().any(|update| update.action != ReplicaAction::Update) {
        return Err(ApiError::validation(
            "Update table operation with more than one create or delete replica actions not allowed: send each Create, Delete or Disassociate in its own request",
        ));
    }
    match duplicate(updates.iter().map(|update| &update.region)) {
        Some(region) => {
            Err(ApiError::invalid_values(format_args!("ReplicaUpdates has two actions for region {region}")))
        }
        None => Ok(()),
    }
}

fn duplicate<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<&'a String> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name))
}

impl ActionJson {
    fn check(&self, action: ReplicaAction, path: &str) -> Result<(), ApiError> {
        let check_units = |constraints: &mut Constraints, path: &str, reads: Option<ReadsJson>| {
            let member = format!("{path}.provisionedThroughputOverride.readCapacityUnits");
            constraints.within(&member, reads.and_then(|reads| reads.read_capacity_units), 1, UNITS_MAX);
        };
        let mut constraints = Constraints::default();
        let member = |name: &str| format!("{path}.{name}");
        let region = constraints.required(&member("regionName"), self.region_name.as_deref());
        constraints.length_unquoted(&member("regionName"), region, 1..=REGION_CHARACTERS_MAX);
        constraints.length_unquoted(&member("kMSMasterKeyId"), self.key.as_deref(), 0..=KEY_CHARACTERS_MAX);
        let classes = TableClass::ALL.map(TableClass::name);
        constraints.one_of(&member("tableClassOverride"), self.table_class_override.as_deref(), &classes);
        check_units(&mut constraints, path, self.provisioned_throughput_override);
        for (number, index) in (1..).zip(self.global_secondary_indexes.iter().flatten()) {
            let path = format!("{path}.globalSecondaryIndexes.{number}.member");
            constraints.resource_name(&format!("{path}.indexName"), index.index_name.as_deref());
            check_units(&mut constraints, &path, index.provisioned_throughput_override);
        }
        if action == ReplicaAction::Disassociate {
            let mode =
                constraints.required(&member("disassociationMode"), self.disassociation_mode.as_deref());
            constraints.one_of(&member("disassociationMode"), mode, &["WAIT_FOR_REPLICATION"]);
        }
        constraints.check()
    }

    fn into_update(self, action: ReplicaAction) -> Result<ReplicaUpdate, ApiError> {
        // An override without a value, or with -1, is removed.
        let units = |units: Option<i64>| units.and_then(|units| u64::try_from(units).ok()).unwrap_or(0);
        let provisioned = |reads: ReadsJson| units(reads.read_capacity_units);
        let on_demand = self.on_demand_throughput_override.map(|reads| reads.max_read_request_units);
        if on_demand.flatten().is_some_and(|units| units < 1 && units != -1) {
            return Err(ApiError::invalid_values(
                "Requested MaxReadRequestUnits for OnDemandThroughputOverride is outside of valid range",
            ));
        }
        let indexes = self.global_secondary_indexes.unwrap_or_default();
        if let Some(name) = duplicate(indexes.iter().filter_map(|index| index.index_name.as_ref())) {
            return Err(ApiError::invalid_values(format_args!("Duplicate index name: {name}")));
        }
        let limits_index = indexes.iter().any(|index| index.on_demand_throughput_override.is_some());
        ApiError::reject(&[("GlobalSecondaryIndexes.OnDemandThroughputOverride", limits_index)])?;
        let overrides = Overrides {
            read_units: self.provisioned_throughput_override.map(provisioned),
            on_demand_read_units_max: on_demand.map(units),
            class: self.table_class_override.as_deref().and_then(TableClass::from_name),
            sse_key: self.key.filter(|key| !key.is_empty()),
            index_read_units: indexes
                .into_iter()
                .filter_map(|index| {
                    // A new replica has no override to remove, so 0 only makes the control plane check the name.
                    let default = (action == ReplicaAction::Create).then_some(0);
                    index.index_name.zip(index.provisioned_throughput_override.map(provisioned).or(default))
                })
                .collect(),
        };
        Ok(ReplicaUpdate { action, region: self.region_name.unwrap_or_default(), overrides })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::UpdateTable;
    use serde_json::{Value, json};

    fn parse(updates: &Value, mut others: Value) -> Result<UpdateTable, ApiError> {
        (others["TableName"], others["ReplicaUpdates"]) = (json!("orders"), updates.clone());
        UpdateTable::parse(others.to_string().as_bytes())
            .and_then(|request| request.check_eventual().map(|()| request))
    }

    #[test]
    fn overrides_are_set_and_removed() {
        let index =
            json!({ "IndexName": "by-day", "ProvisionedThroughputOverride": { "ReadCapacityUnits": 7 } });
        let updates = json!([
            { "Update": { "RegionName": "a", "ProvisionedThroughputOverride": {}, "GlobalSecondaryIndexes": [index] } },
            { "Update": { "RegionName": "b", "OnDemandThroughputOverride": { "MaxReadRequestUnits": -1 } } },
        ]);
        let parsed = parse(&updates, json!({ "TableClass": "STANDARD" })).unwrap().replicas;
        let a = &parsed[0].overrides;
        let b = &parsed[1].overrides;
        assert_eq!((a.read_units, &a.index_read_units), (Some(0), &vec![("by-day".to_owned(), 7)]));
        assert_eq!((b.read_units, b.on_demand_read_units_max), (None, Some(0)));
        let create = json!([{ "Create": { "RegionName": "a", "GlobalSecondaryIndexes": [{ "IndexName": "by-day" }] } }]);
        let parsed = parse(&create, json!({})).unwrap().replicas;
        assert_eq!(parsed[0].overrides.index_read_units, [("by-day".to_owned(), 0)]);
    }

    #[test]
    fn invalid_requests_name_their_fault() {
        let one = |action: &str| json!({ action: { "RegionName": "a" } });
        let with = |name: &str, value: Value| json!([{ "Create": { "RegionName": "a", name: value } }]);
        let create = || json!([one("Create")]);
        let none = || json!({});
        for (updates, others, text) in [
            (json!([{}]), none(), "no actions specified"),
            (json!([{ "Delete": {} }]), none(), "'replicaUpdates.1.member.delete.regionName'"),
            (json!([one("Disassociate")]), none(), "disassociationMode"),
            (json!([one("Create"), one("Delete")]), none(), "more than one create or delete"),
            (json!([one("Update"), one("Update")]), none(), "two actions for region a"),
            (with("TableClassOverride", json!("COLD")), none(), "tableClassOverride"),
            (
                with("ProvisionedThroughputOverride", json!({ "ReadCapacityUnits": 0 })),
                none(),
                "readCapacityUnits",
            ),
            (
                with("ProvisionedThroughputOverride", json!({ "ReadCapacityUnits": i64::MAX })),
                none(),
                "readCapacityUnits",
            ),
            (with("OnDemandThroughputOverride", json!({ "MaxReadRequestUnits": 0 })), none(), "valid range"),
            (create(), json!({ "DeletionProtectionEnabled": true }), "must be the only operation"),
            (create(), json!({ "DisassociationProtectionEnabled": true }), "must be the only operation"),
            (json!([one("Create"), one("Create")]), json!({ "MultiRegionConsistency": "STRONG" }), "STRONG"),
            (json!([one("Delete")]), json!({ "MultiRegionConsistency": "EVENTUAL" }), "requires a Create"),
        ] {
            let message = parse(&updates, others).unwrap_err().message;
            assert!(message.contains(text), "{updates}: {message}");
        }
        assert!(parse(&create(), json!({ "MultiRegionConsistency": "EVENTUAL" })).is_ok());
    }
}
