//! The parts of a bundle that come from the cluster.

use super::{Missing, redact};
use crate::status::Report;
use crate::{data, partition};
use evenkeel_client_core::health::probe;
use evenkeel_client_core::{Client, ClientConfig, Error, NodeVersions, PartitionDescription, now_s};
use evenkeel_console::outage::Outage;
use serde_json::{Value, json};
use std::path::Path;

/// Queries the cluster of a client configuration. Without a leader, reports which nodes respond.
pub async fn collect(file: &Path, missing: &Missing) -> Value {
    let Ok(config) = ClientConfig::from_file(file).map(ClientConfig::for_operator) else {
        missing.add("cluster", redact::config_error(file));
        return Value::Null;
    };
    let mut parts = json!({});
    if let Some(client) = missing.collect("cluster", Client::connect(config.clone())).await {
        let (status, versions, tables, partitions, events) = tokio::join!(
            missing.collect("status", status(&client)),
            missing.collect("versions", versions(&client)),
            missing.collect("tables", tables(&client)),
            missing.collect("partitions", partitions(&client)),
            missing.collect("events", events(&client)),
        );
        client.close().await;
        parts = json!({
            "status": status, "versions": versions, "tables": tables, "partitions": partitions, "events": events,
        });
        redact::messages(&mut parts);
    }
    if parts["status"].is_null()
        && let Some(nodes) = missing.collect("outage", probe(&config)).await
    {
        parts["outage"] = Outage::new(nodes).as_json();
        redact::messages(&mut parts["outage"]["nodes"]);
    }
    parts
}

async fn status(client: &Client) -> Result<Value, Error> {
    let mut report = Report::read(client).await?;
    // The cause of a quarantine is a panic message, which can contain anything.
    report.facts.problems.replicas.iter_mut().for_each(|replica| replica.reason.clear());
    Ok(report.as_json())
}

async fn versions(client: &Client) -> Result<Value, Error> {
    let row = |NodeVersions { node, versions }| match versions {
        Ok(versions) => json!({ "node": node.0, "program": versions.program, "wal_format": versions.log }),
        Err(error) => json!({ "node": node.0, "error": error }),
    };
    Ok(client.admin().node_versions().await?.into_iter().map(row).collect())
}

async fn tables(client: &Client) -> Result<Value, Error> {
    let tables = client.tables().await?;
    Ok(tables
        .iter()
        .map(|table| without(data::table::as_json(table, None), &["tags", "items", "bytes"]))
        .collect())
}

async fn partitions(client: &Client) -> Result<Value, Error> {
    let row = |mut row: PartitionDescription| {
        // Boundaries are item keys, and a checksum would confirm a guess at a small partition's content.
        row.replicas.iter_mut().flat_map(|replica| &mut replica.state).for_each(|report| report.mark = None);
        without(partition::as_json(&row), &["lower", "upper"])
    };
    Ok(client.admin().partitions().await?.into_iter().map(row).collect())
}

/// Alarms, outages and rollouts since yesterday.
async fn events(client: &Client) -> Result<Value, Error> {
    let today = now_s() / evenkeel_availability::DAY_S;
    match client.events_of(today.saturating_sub(1)..=today).await {
        Err(Error::TableNotFound { .. }) => Ok(json!([])),
        events => Ok(json!(events?)),
    }
}

fn without(mut value: Value, fields: &[&str]) -> Value {
    if let Some(object) = value.as_object_mut() {
        object.retain(|name, _| !fields.contains(&name.as_str()));
    }
    value
}
