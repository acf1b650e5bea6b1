//! Reads a table's indexes and settings, and reproduces them on the target.

use crate::api::{Api, elements, enabled_stream, text};
use crate::error::{Error, Result};
use evenkeel_model::cold::CollectByInsert;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub const GLOBAL: &str = "GlobalSecondaryIndexes";
pub const LOCAL: &str = "LocalSecondaryIndexes";
pub const VECTOR: &str = "VectorIndexes";
const PROVISIONED: &str = "ProvisionedThroughput";
const ON_DEMAND: &str = "OnDemandThroughput";
/// The warm throughput of a new on-demand table.
const WARM_READ_UNITS: u64 = 12_000;
const WARM_WRITE_UNITS: u64 = 4_000;

/// The source table's definition.
pub struct Settings {
    pub table: Value,
    pub ttl: Option<String>,
    tags: Vec<Value>,
    /// What is not copied.
    pub omissions: Vec<String>,
}

impl Settings {
    pub async fn read(api: &Api, name: &str) -> Result<Settings> {
        let (table, mut omissions) = (api.table(name).await?, Vec::new());
        let (by_name, by_arn) = (json!({"TableName": name}), json!({"ResourceArn": table["TableArn"]}));
        let mut optional = async |operation: &'static str, request: &Value| {
            api.call_optional(operation, request.clone()).await.unwrap_or_else(|error| {
                if error.code() != "UnknownOperationException" {
                    omissions
                        .push(format!("any setting behind {operation}, which failed with {}", error.code()));
                }
                Value::Null
            })
        };
        let kinesis = optional("DescribeKinesisStreamingDestination", &by_name).await;
        let mut tags = Vec::new();
        if !optional("ListTagsOfResource", &by_arn).await.is_null() {
            tags = api.list("ListTagsOfResource", by_arn, "Tags", ["NextToken"; 2]).await?;
            tags.retain(|tag| !text(&tag["Key"]).starts_with("aws:"));
        }
        let any = |list: &Value| !elements(list).is_empty();
        let features = [
            (any(&kinesis["KinesisDataStreamDestinations"]), "Kinesis destinations"),
            (any(&table["Replicas"]), "replicas in other regions"),
            (enabled_stream(&table).is_some(), "Lambda triggers, if any; see `evenkeel stream forward`"),
        ];
        omissions.extend(features.iter().filter(|(used, _)| *used).map(|(_, what)| (*what).to_owned()));
        Ok(Settings { ttl: ttl(api, name).await?, table, tags, omissions })
    }

    /// CreateTable without what would slow or reject the copy: global indexes and throughput limits.
    pub fn create_request(&self, blocks_deletion: bool) -> Value {
        let (table, local) = (&self.table, elements(&self.table[LOCAL]));
        let mut request = pick(table, &["TableName", "KeySchema"]);
        request["DeletionProtectionEnabled"] = blocks_deletion.into();
        request["AttributeDefinitions"] = definitions(table, local.iter().chain([table]));
        request["BillingMode"] = "PAY_PER_REQUEST".into();
        if !local.is_empty() {
            request[LOCAL] = local.iter().map(index_definition).collect();
        }
        if !self.tags.is_empty() {
            request["Tags"] = self.tags.clone().into();
        }
        if let Some(class) = table["TableClassSummary"].get("TableClass") {
            request["TableClass"] = class.clone();
        }
        copy_warm_throughput(table, &mut request);
        request
    }

    /// Applies the billing mode and throughput limits. Idempotent.
    pub async fn apply_throughput(&self, api: &Api) -> Result {
        let name = text(&self.table["TableName"]);
        let (target, mut request) = (api.wait_for(name, |_| true).await?, json!({"TableName": name}));
        match (provisioned(&self.table, &self.table), on_demand(&self.table)) {
            _ if provisioned(&target, &target).or(on_demand(&target)).is_some() => return Ok(()),
            (Some(units), _) => {
                let update = |index: &Value| {
                    let own =
                        find_index(&self.table[GLOBAL], index).and_then(|own| provisioned(&self.table, own));
                    json!({"Update": {"IndexName": index["IndexName"], PROVISIONED: own.as_ref().unwrap_or(&units)}})
                };
                if !elements(&target[GLOBAL]).is_empty() {
                    request["GlobalSecondaryIndexUpdates"] =
                        elements(&target[GLOBAL]).iter().map(update).collect();
                }
                request["BillingMode"] = "PROVISIONED".into();
                request[PROVISIONED] = units;
            }
            (None, Some(limits)) => request[ON_DEMAND] = limits,
            (None, None) => return Ok(()),
        }
        api.change_setting("UpdateTable", request).await
    }

    /// Creates the missing global and vector indexes one at a time, and waits until all are ACTIVE.
    pub async fn create_indexes(&self, api: &Api) -> Result {
        let name = text(&self.table["TableName"]);
        for index in online_indexes(&self.table).filter(|index| index["IndexStatus"] != "DELETING") {
            let (kind, updates) = match index["VectorAttribute"] {
                Value::Null => (GLOBAL, "GlobalSecondaryIndexUpdates"),
                _ => (VECTOR, "VectorIndexUpdates"),
            };
            let target = api.wait_for(name, |table| online_indexes(table).all(is_active)).await?;
            if find_index(&target[kind], index).is_some() {
                continue;
            }
            let mut create = index_definition(index);
            if let Some(units) = provisioned(&target, &target) {
                create[PROVISIONED] = provisioned(&self.table, index).unwrap_or(units);
            } else if let Some(limits) = on_demand(index) {
                create[ON_DEMAND] = limits;
            }
            copy_warm_throughput(index, &mut create);
            let existing = online_indexes(&target).chain(elements(&target[LOCAL]));
            let request = json!({
                "TableName": name, updates: [{"Create": create}],
                "AttributeDefinitions": definitions(&self.table, existing.chain([&target, index])),
            });
            api.call("UpdateTable", request).await?;
            api.wait_for(name, |table| find_index(&table[kind], index).is_some_and(is_active)).await?;
        }
        Ok(())
    }
}

/// Why an existing table cannot take the source's place, if so.
pub fn incompatibility(source: &Value, target: &Value) -> Option<String> {
    let shape = |table: &Value, part: &Value| {
        let projection = &part["Projection"];
        let included: BTreeSet<&str> =
            elements(&projection["NonKeyAttributes"]).iter().map(text).collect_by_insert();
        json!([
            pick(part, &["KeySchema", "VectorAttribute", "Dimensions", "DistanceFunction"]),
            elements(&part["SearchSchema"]).iter().find(|key| key["SearchSchemaElementType"] == "HASH"),
            definitions(table, [part].into_iter()),
            projection["ProjectionType"],
            included
        ])
    };
    if shape(source, source) != shape(target, target) {
        return Some("the target has a different key schema".to_owned());
    }
    if !elements(&source[VECTOR]).is_empty() && provisioned(target, target).is_some() {
        return Some("vector indexes require an on-demand target".to_owned());
    }
    [LOCAL, GLOBAL, VECTOR].into_iter().find_map(|kind| {
        let index = elements(&source[kind]).iter().find(|index| {
            find_index(&target[kind], index)
                .map_or(kind == LOCAL, |other| shape(source, index) != shape(target, other))
        })?;
        Some(format!("index {} is different or missing on the target", text(&index["IndexName"])))
    })
}

/// The TTL attribute, if TTL is on.
pub async fn ttl(api: &Api, name: &str) -> Result<Option<String>> {
    let ttl = &api.call("DescribeTimeToLive", json!({"TableName": name})).await?["TimeToLiveDescription"];
    Ok(matches!(text(&ttl["TimeToLiveStatus"]), "ENABLED" | "ENABLING")
        .then(|| text(&ttl["AttributeName"]).to_owned()))
}

/// Turns TTL on or off. Idempotent.
pub async fn set_ttl(api: &Api, name: &str, attribute: &str, enabled: bool) -> Result {
    let present = ttl(api, name).await?;
    if let Some(other) = present.as_ref().filter(|present| enabled && *present != attribute) {
        return Err(Error::Precondition(format!("the target expires items by {other}, not by {attribute}")));
    }
    if present.is_some() != enabled {
        let ttl = json!({"AttributeName": attribute, "Enabled": enabled});
        api.change_setting("UpdateTimeToLive", json!({"TableName": name, "TimeToLiveSpecification": ttl}))
            .await?;
    }
    Ok(())
}

/// Enables a stream unless there is one, and returns its ARN.
pub async fn enable_stream(api: &Api, name: &str, view: &str) -> Result<String> {
    let mut table = api.table(name).await?;
    if enabled_stream(&table).is_none() {
        let stream = json!({"StreamEnabled": true, "StreamViewType": view});
        api.wait_for(name, |_| true).await?;
        api.change_setting("UpdateTable", json!({"TableName": name, "StreamSpecification": stream})).await?;
        table = api.wait_for(name, |table| enabled_stream(table).is_some()).await?;
    }
    Ok(text(&table["LatestStreamArn"]).to_owned())
}

fn pick(object: &Value, members: &[&str]) -> Value {
    members
        .iter()
        .filter(|name| !object[**name].is_null())
        .map(|&name| (name, object[name].clone()))
        .collect()
}

fn index_definition(index: &Value) -> Value {
    pick(
        index,
        &[
            "IndexName",
            "KeySchema",
            "Projection",
            "VectorAttribute",
            "Dimensions",
            "DistanceFunction",
            "SearchSchema",
        ],
    )
}

/// The indexes that UpdateTable can add.
fn online_indexes(table: &Value) -> impl Iterator<Item = &Value> {
    elements(&table[GLOBAL]).iter().chain(elements(&table[VECTOR]))
}

fn is_active(index: &Value) -> bool {
    index["IndexStatus"] == "ACTIVE"
}

fn find_index<'a>(indexes: &'a Value, index: &Value) -> Option<&'a Value> {
    elements(indexes).iter().find(|other| other["IndexName"] == index["IndexName"])
}

/// The definitions of the key attributes of `parts`, which are tables or indexes, sorted by name.
fn definitions<'a>(table: &Value, parts: impl Iterator<Item = &'a Value>) -> Value {
    let names: BTreeSet<&str> = parts
        .flat_map(|part| elements(&part["KeySchema"]).iter().chain(elements(&part["SearchSchema"])))
        .map(|key| text(&key["AttributeName"]))
        .collect_by_insert();
    let all = elements(&table["AttributeDefinitions"]);
    names
        .into_iter()
        .filter_map(|name| all.iter().find(|one| one["AttributeName"] == name))
        .cloned()
        .collect()
}

/// The provisioned throughput of `part`, which is the table or one of its indexes.
fn provisioned(table: &Value, part: &Value) -> Option<Value> {
    let units = pick(&part[PROVISIONED], &["ReadCapacityUnits", "WriteCapacityUnits"]);
    (table["BillingModeSummary"]["BillingMode"] != "PAY_PER_REQUEST"
        && units["ReadCapacityUnits"].as_u64() > Some(0))
    .then_some(units)
}

fn on_demand(part: &Value) -> Option<Value> {
    let mut limits = part[ON_DEMAND].as_object()?.clone();
    limits.retain(|_, units| units.as_u64() > Some(0));
    (!limits.is_empty()).then_some(Value::Object(limits))
}

/// Provisioned capacity counts too, since the target is on demand until the cut-over.
fn copy_warm_throughput(part: &Value, request: &mut Value) {
    for (member, capacity, default) in [
        ("ReadUnitsPerSecond", "ReadCapacityUnits", WARM_READ_UNITS),
        ("WriteUnitsPerSecond", "WriteCapacityUnits", WARM_WRITE_UNITS),
    ] {
        let units = part["WarmThroughput"][member].as_u64().max(part[PROVISIONED][capacity].as_u64());
        if let Some(units) = units.filter(|units| *units > default) {
            request["WarmThroughput"][member] = units.into();
        }
    }
}
