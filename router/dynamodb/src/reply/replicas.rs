//! The part of a table's description that lists its replicas.

use super::{push, table_arn};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::global::{GlobalTableRow, Member};
use evenkeel_model::catalogue::stretched::RegionRole;
use serde_json::{Value, json};

/// The `TableStatus` of a global table whose local table is active.
pub(super) fn global_status(global: &GlobalTableRow) -> &'static str {
    let is_changing = |peer: &Member| matches!(global.status(peer), "CREATING" | "UPDATING" | "DELETING");
    match global.status(global.local()) {
        "ACTIVE" if global.peers().any(is_changing) => "UPDATING",
        status => status,
    }
}

pub(super) fn write_replicas(out: &mut Vec<u8>, global: &GlobalTableRow) {
    let replicas: Value = global.peers().map(|peer| describe(global, peer)).collect();
    out.extend_from_slice(br#","GlobalTableVersion":"2019.11.21","MultiRegionConsistency":"EVENTUAL""#);
    let is_protected = global.disassociation_protection;
    push(out, format_args!(r#","Replicas":{replicas},"DisassociationProtectionEnabled":{is_protected}"#));
}

/// Writes the replicas of a strongly consistent table, as seen from the region `own`; nothing for other tables.
pub(super) fn write_strong_replicas(out: &mut Vec<u8>, own: &str, table: &TableRow) {
    let indexes: Vec<Value> =
        table.features.secondary().map(|(index, _)| json!({ "IndexName": index.name })).collect();
    let mut replicas = Vec::new();
    for (role, region) in table.region_roles() {
        if role == RegionRole::Witness {
            let witness = json!({ "RegionName": region, "WitnessStatus": "ACTIVE" });
            push(out, format_args!(r#","GlobalTableWitnesses":[{witness}]"#));
        } else if region != own {
            replicas.push(without_nulls(json!({
                "RegionName": region,
                "ReplicaStatus": "ACTIVE",
                "ReplicaArn": table_arn(region, &table.name),
                "GlobalSecondaryIndexes": (!indexes.is_empty()).then_some(&indexes),
            })));
        }
    }
    if !replicas.is_empty() {
        out.extend_from_slice(br#","GlobalTableVersion":"2019.11.21","MultiRegionConsistency":"STRONG""#);
        push(out, format_args!(r#","Replicas":{}"#, Value::from(replicas)));
    }
}

fn describe(global: &GlobalTableRow, peer: &Member) -> Value {
    let template = &global.descriptor.template;
    let overrides = &peer.overrides;
    let provisioned = |units: u64| json!({ "ReadCapacityUnits": units });
    let index = |name: &String| {
        let units = overrides.index_read_units.iter().find(|(index, _)| index == name);
        let units = units.map(|(_, units)| provisioned(*units));
        without_nulls(json!({ "IndexName": name, "ProvisionedThroughputOverride": units }))
    };
    let indexes: Vec<Value> = template.features.secondary().map(|(one, _)| index(&one.name)).collect();
    // The fault's own message may name hosts.
    let fault = global.link(peer.id).and_then(|link| link.fault.as_ref());
    without_nulls(json!({
        "RegionName": peer.region,
        "ReplicaStatus": global.status(peer),
        "ReplicaStatusDescription": fault.map(|_| "Replication is interrupted; see `evenkeel region status`"),
        "ReplicaArn": table_arn(&peer.region, global.name()),
        "KMSMasterKeyId": overrides.sse_key,
        "ProvisionedThroughputOverride": overrides.read_units.map(provisioned),
        "OnDemandThroughputOverride":
            overrides.on_demand_read_units_max.map(|units| json!({ "MaxReadRequestUnits": units })),
        "GlobalSecondaryIndexes": (!indexes.is_empty()).then_some(indexes),
        "ReplicaTableClassSummary":
            overrides.class.or(template.settings.class).map(|class| json!({ "TableClass": class.name() })),
    }))
}

fn without_nulls(mut value: Value) -> Value {
    if let Some(members) = value.as_object_mut() {
        members.retain(|_, member| !member.is_null());
    }
    value
}
