//! Export and import descriptions: request parameters and job state.

use crate::request::RequestFields;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum JobStatus {
    InProgress,
    Completed,
    Failed,
}

/// A time in Unix milliseconds, serialized as seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EpochMillis(pub u64);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Failure {
    pub failure_code: &'static str,
    pub failure_message: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExportState {
    pub export_arn: String,
    pub export_status: JobStatus,
    pub start_time: EpochMillis,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<EpochMillis>,
    /// The manifest's name, once it is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export_manifest: Option<String>,
    pub table_arn: String,
    pub table_id: String,
    pub export_time: EpochMillis,
    pub export_format: &'static str,
    pub billed_size_bytes: u64,
    pub item_count: u64,
    #[serde(flatten)]
    pub failure: Option<Failure>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImportState {
    pub import_arn: String,
    pub import_status: JobStatus,
    pub start_time: EpochMillis,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<EpochMillis>,
    pub table_arn: String,
    pub table_id: String,
    pub processed_size_bytes: u64,
    pub processed_item_count: u64,
    pub imported_item_count: u64,
    pub error_count: u64,
    #[serde(flatten)]
    pub failure: Option<Failure>,
}

impl Serialize for EpochMillis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.0 as f64 / 1000.0)
    }
}

/// A description: the members of the request, and those of the state.
pub fn described(params: &RequestFields, state: &impl Serialize) -> Map<String, Value> {
    let mut description = params.clone();
    if let Ok(Value::Object(state)) = serde_json::to_value(state) {
        description.extend(state);
    }
    description
}

/// Writes a response with an export or import description as its member `name`.
pub fn write_job(out: &mut Vec<u8>, name: &str, description: Map<String, Value>) {
    write_value(out, &json!({ name: description }));
}

pub fn write_exports(out: &mut Vec<u8>, descriptions: &[Map<String, Value>], next: Option<String>) {
    let mut summaries = summaries(descriptions, &["ExportArn", "ExportStatus", "ExportType"]);
    for summary in &mut summaries {
        summary.entry("ExportType").or_insert_with(|| "FULL_EXPORT".into());
    }
    write_listed(out, "ExportSummaries", summaries, next);
}

pub fn write_imports(out: &mut Vec<u8>, descriptions: &[Map<String, Value>], next: Option<String>) {
    let members =
        ["ImportArn", "ImportStatus", "TableArn", "S3BucketSource", "InputFormat", "StartTime", "EndTime"];
    write_listed(out, "ImportSummaryList", summaries(descriptions, &members), next);
}

fn summaries(descriptions: &[Map<String, Value>], members: &[&str]) -> Vec<Map<String, Value>> {
    let summary = |description: &Map<String, Value>| {
        let member = |name: &&str| Some(((*name).to_owned(), description.get(*name)?.clone()));
        members.iter().filter_map(member).collect()
    };
    descriptions.iter().map(summary).collect()
}

fn write_listed(out: &mut Vec<u8>, name: &str, summaries: Vec<Map<String, Value>>, next: Option<String>) {
    let mut answer = Map::new();
    answer.insert(name.to_owned(), summaries.into_iter().map(Value::Object).collect());
    answer.extend(next.map(|next| ("NextToken".to_owned(), next.into())));
    write_value(out, &Value::Object(answer));
}

fn write_value(out: &mut Vec<u8>, value: &Value) {
    serde_json::to_writer(out, value).expect("writing to memory does not fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_echoes_the_request_and_adds_state() {
        let params: RequestFields =
            serde_json::from_str(r#"{"S3Bucket":"b","ExportTime":1,"TableArn":"t"}"#).unwrap();
        let mut state = ExportState {
            export_arn: "t/export/1".to_owned(),
            export_status: JobStatus::InProgress,
            start_time: EpochMillis(1500),
            end_time: None,
            export_manifest: None,
            table_arn: "whole".to_owned(),
            table_id: "id".to_owned(),
            export_time: EpochMillis(1000),
            export_format: "ION",
            billed_size_bytes: 0,
            item_count: 0,
            failure: None,
        };
        let begun = Value::Object(described(&params, &state));
        let expected = json!({
            "S3Bucket": "b", "ExportArn": "t/export/1", "ExportStatus": "IN_PROGRESS", "StartTime": 1.5,
            "TableArn": "whole", "TableId": "id", "ExportTime": 1.0, "ExportFormat": "ION", "BilledSizeBytes": 0,
            "ItemCount": 0
        });
        assert_eq!(begun, expected);
        state.export_status = JobStatus::Failed;
        state.failure = Some(Failure { failure_code: "Lost", failure_message: "gone".to_owned() });
        let failed = described(&params, &state);
        assert_eq!((&failed["ExportStatus"], &failed["FailureCode"]), (&json!("FAILED"), &json!("Lost")));
        let mut out = Vec::new();
        write_exports(&mut out, &[failed], Some("next".to_owned()));
        let summary =
            json!({ "ExportArn": "t/export/1", "ExportStatus": "FAILED", "ExportType": "FULL_EXPORT" });
        assert_eq!(
            serde_json::from_slice::<Value>(&out).unwrap(),
            json!({ "ExportSummaries": [summary], "NextToken": "next" })
        );
    }
}
