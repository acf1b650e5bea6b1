//! The part of a table's description that lists its replicas.

use super::{push, table_arn};
use evenkeel_model::catalogue::global::{GlobalTableRow, Member};
use serde_json::{Value, json};

/// The `TableStatus` of a global table whose local table is active.
pub(super) fn global_status(global: &GlobalTableRow) -> &'static str {
    let is_changing = |peer: &Member| matches!(global.status(peer), "CREATING" | "UPDATING" | "DELETING");
    match global.status(global.local()) {
        "ACTIVE" if global.peers().any(is_changing) => "UPDATING",
        status => status,
    }
}

/// Writes the members that only global tables have.
pub(super) fn write_replicas(out: &mut Vec<u8>, global: &GlobalTableRow) {
    let replicas: Value = global.peers().map(|peer| describe(global, peer)).collect();
    out.extend_from_slice(br#","GlobalTableVersion":"2019.11.21","MultiRegionConsistency":"EVENTUAL""#);
    let is_protected = global.disassociation_protection;
    push(out, format_args!(r#","Replicas":{replicas},"DisassociationProtectionEnabled":{is_protected}"#));
}

fn describe(global: &GlobalTableRow, peer: &Member) -> Value {
    let (template, overrides) = (&global.descriptor.template, &peer.overrides);
    let provisioned = |units: u64| json!({ "ReadCapacityUnits": units });
    let index = |name: &String| {
        let units = overrides.index_read_units.iter().find(|(index, _)| index == name);
        let units = units.map(|(_, units)| provisioned(*units));
        without_nulls(json!({ "IndexName": name, "ProvisionedThroughputOverride": units }))
    };
    let indexes: Vec<Value> = template.duties.global.iter().map(|one| index(&one.name)).collect();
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
