//! Describe and List operations of features that Evenkeel lacks. They report "none" or "disabled".

use super::Call;
use super::tables::named_row;
use crate::response::ApiResponse;
use evenkeel_dynamodb::request::{DescribeFeature, InsightsScope};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use serde_json::{Value, json};

fn respond(body: &Value) -> ApiResponse {
    ApiResponse::done(body.to_string().into_bytes())
}

pub fn empty_list(member: &str) -> ApiResponse {
    respond(&json!({ member: [] }))
}

pub async fn describe_insights(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let InsightsScope { table, index } = call.read(InsightsScope::parse_describe).await?;
    let table = named_row(call.client, &table.expect("the parser requires it")).await?;
    let mut body = json!({ "TableName": table.name, "ContributorInsightsStatus": "DISABLED" });
    if let Some(name) = index {
        if !table.features.secondary().any(|(index, _)| index.name == name) {
            let text =
                format!("Requested resource not found: Index: {name} not found for table: {}", table.name);
            return Err(ApiError::new(ErrorKind::ResourceNotFound, text));
        }
        body["IndexName"] = name.into();
    }
    Ok(respond(&body))
}

pub async fn list_insights(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    if let Some(table) = call.read(InsightsScope::parse_list).await?.table {
        named_row(call.client, &table).await?;
    }
    Ok(empty_list("ContributorInsightsSummaries"))
}

pub async fn describe_kinesis(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let table = named_row(call.client, &call.read(DescribeFeature::parse).await?.table).await?;
    Ok(respond(&json!({ "TableName": table.name, "KinesisDataStreamDestinations": [] })))
}

/// DescribeTableReplicaAutoScaling: no replica has auto scaling settings.
pub async fn describe_auto_scaling(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let table = named_row(call.client, &call.read(DescribeFeature::parse).await?.table).await?;
    let disabled = json!({ "AutoScalingDisabled": true });
    let mut replicas = Vec::new();
    if let Some(row) = super::replicas::of_table(call, &table.name).await? {
        replicas.extend(row.descriptor.members.iter().map(|member| {
            json!({
                "RegionName": member.region,
                "ReplicaStatus": row.status(member),
                "ReplicaProvisionedReadCapacityAutoScalingSettings": disabled,
                "ReplicaProvisionedWriteCapacityAutoScalingSettings": disabled,
            })
        }));
    }
    let description =
        json!({ "TableName": table.name, "TableStatus": table.status.name(), "Replicas": replicas });
    Ok(respond(&json!({ "TableAutoScalingDescription": description })))
}

pub fn no_bulk_operation() -> ApiError {
    ApiError::new(
        ErrorKind::ResourceNotFound,
        "Requested resource not found: bulk operations are not supported",
    )
}

/// The result of DescribeGlobalTable and DescribeGlobalTableSettings, which do not cover version 2019.11.21.
pub fn no_legacy_global_table(operation: Operation) -> ApiError {
    let text = format!(
        "Global table not found: {} is for global tables version 2017.11.29, which is not supported; use DescribeTable",
        operation.name()
    );
    ApiError::new(ErrorKind::GlobalTableNotFound, text)
}
