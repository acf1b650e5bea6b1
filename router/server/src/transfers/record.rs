//! Export and import records in the archive.

use crate::archive::{Archive, JobFilter, store_error};
use evenkeel_archive_format::names::{JobKind, jobs};
use evenkeel_dynamodb::request::{ListJobs, RequestFields};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::{AttributeValue, ItemView, JobId, Number, encode_item};
use evenkeel_process::system::now_ms;
use serde_json::{Value, json};
use std::time::Duration;

/// A job without a heartbeat for this long has failed.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);
const IDEMPOTENCY_WINDOW: Duration = Duration::from_secs(8 * 3600);
const RETENTION: Duration = Duration::from_secs(90 * 24 * 3600);

#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub params: RequestFields,
    pub description: RequestFields,
    /// When this was written, in milliseconds since the Unix epoch.
    pub updated_ms: u64,
}

impl Record {
    /// Encodes the record as an item. Readers ignore unknown attributes.
    pub fn encode(&self) -> Vec<u8> {
        let text = |members: &RequestFields| AttributeValue::S(Value::Object(members.clone()).to_string());
        let updated = AttributeValue::N(Number::from(self.updated_ms));
        let attributes =
            [("asked", text(&self.params)), ("description", text(&self.description)), ("told_ms", updated)];
        encode_item(&attributes.into_iter().collect())
    }

    fn decode(item: &[u8]) -> Option<Record> {
        let attributes = ItemView::parse(item).ok()?.to_attributes();
        let members = |name: &str| match attributes.get(name)? {
            AttributeValue::S(text) => evenkeel_json::from_str(text).ok(),
            _ => None,
        };
        let updated_ms = match attributes.get("told_ms")? {
            AttributeValue::N(number) => number.to_string().parse().ok()?,
            _ => return None,
        };
        Some(Record { params: members("asked")?, description: members("description")?, updated_ms })
    }

    /// The description as of this time.
    fn described(self, kind: JobKind, now_ms: u64) -> RequestFields {
        let Record { mut description, updated_ms, .. } = self;
        let is_lost = updated_ms + (HEARTBEAT_TIMEOUT.as_millis() as u64) < now_ms;
        let status = status_of(kind);
        if is_lost && description.get(status).is_some_and(|status| status == "IN_PROGRESS") {
            let text = "The router running the job was lost; start the job again";
            let ended = [
                (status, json!("FAILED")),
                ("EndTime", json!(updated_ms as f64 / 1000.0)),
                ("FailureCode", json!("RouterGone")),
                ("FailureMessage", json!(text)),
            ];
            description.extend(ended.map(|(name, value)| (name.to_owned(), value)));
        }
        description
    }

    fn token(&self) -> Option<&Value> {
        self.params.get("ClientToken")
    }
}

fn status_of(kind: JobKind) -> &'static str {
    match kind {
        JobKind::Export => "ExportStatus",
        JobKind::Import => "ImportStatus",
    }
}

fn table_of(description: &RequestFields) -> &str {
    let arn = description.get("TableArn").and_then(Value::as_str).unwrap_or_default();
    arn.rsplit('/').next().unwrap_or_default()
}

pub struct Jobs<'a> {
    archive: &'a Archive,
    kind: JobKind,
    folder: String,
}

impl<'a> Jobs<'a> {
    pub fn new(archive: &'a Archive, kind: JobKind) -> Jobs<'a> {
        Jobs { archive, kind, folder: jobs(archive.cluster, kind) }
    }

    pub(super) fn object(&self, id: JobId) -> String {
        format!("{}{id}", self.folder)
    }

    async fn read(&self, id: JobId) -> Result<Option<Record>, ApiError> {
        let name = self.object(id);
        match self.archive.store.get(&name).await {
            Ok(object) => {
                let record = Record::decode(&object);
                if record.is_none() {
                    // One undecodable record must not hide the others.
                    tracing::warn!(name, "cannot decode an export or import record");
                }
                Ok(record)
            }
            Err(ObjectError::Absent(_)) => Ok(None),
            Err(error) => Err(store_error(error)),
        }
    }

    /// The description of the one with this id, if it is about this table.
    pub async fn find(&self, id: JobId, table: &str) -> Result<Option<RequestFields>, ApiError> {
        let found = self.read(id).await?.map(|record| record.described(self.kind, now_ms()));
        Ok(found.filter(|description| table_of(description) == table))
    }

    /// Lists descriptions, oldest first, for tables visible to the caller. If there may be more, also returns the last
    /// one scanned.
    pub async fn list(
        &self,
        request: &ListJobs,
        can_see: impl Fn(&str) -> bool,
    ) -> Result<(Vec<RequestFields>, Option<JobId>), ApiError> {
        let is_wanted = |description: &RequestFields| {
            let table = table_of(description);
            request.table.as_ref().is_none_or(|wanted| **wanted == *table) && can_see(table)
        };
        let &ListJobs { after, limit, .. } = request;
        let sought = JobFilter { folder: &self.folder, after, from_ms: None, to_ms: None, limit };
        let read = async |id| {
            let found = self.read(id).await;
            found.map(|found| found.map(|found| found.described(self.kind, now_ms())).filter(is_wanted))
        };
        sought.find(&self.archive.store, read).await
    }

    /// The description of the job that this request already started, if it is a retry.
    ///
    /// # Errors
    /// If a different request used the same ClientToken, or the object store fails.
    pub async fn duplicate(&self, params: &RequestFields) -> Result<Option<RequestFields>, ApiError> {
        let Some(token) = params.get("ClientToken") else { return Ok(None) };
        let from_ms = Some(now_ms().saturating_sub(IDEMPOTENCY_WINDOW.as_millis() as u64));
        let sought = JobFilter { folder: &self.folder, after: None, from_ms, to_ms: None, limit: 1 };
        let read = async |id| {
            self.read(id).await.map(|found| found.filter(|record: &Record| record.token() == Some(token)))
        };
        let (found, _) = sought.find(&self.archive.store, read).await?;
        let Some(record) = found.into_iter().next() else { return Ok(None) };
        if record.params != *params {
            let (kind, text) = match self.kind {
                JobKind::Export => (ErrorKind::ExportConflict, "A different export was requested"),
                JobKind::Import => (ErrorKind::ImportConflict, "A different import was requested"),
            };
            return Err(ApiError::new(kind, format!("{text} with this ClientToken")));
        }
        Ok(Some(record.described(self.kind, now_ms())))
    }

    /// Deletes expired records.
    ///
    /// # Errors
    /// If the object store fails. The next run continues.
    pub(super) async fn prune(&self) -> Result<(), ApiError> {
        let to_ms = Some(now_ms().saturating_sub(RETENTION.as_millis() as u64));
        let sought = JobFilter { folder: &self.folder, after: None, from_ms: None, to_ms, limit: usize::MAX };
        let delete = async |id| {
            let deleted = self.archive.store.delete(&self.object(id)).await;
            deleted.map(|()| None::<()>).map_err(store_error)
        };
        sought.find(&self.archive.store, delete).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(text: &str) -> RequestFields {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn export_record_round_trips() {
        let record = Record {
            params: members(r#"{"ClientToken":"a","ExportTime":1.5}"#),
            description: members(r#"{"ExportStatus":"COMPLETED"}"#),
            updated_ms: 1_700_000_000_123,
        };
        assert_eq!(Record::decode(&record.encode()), Some(record));
        assert_eq!(Record::decode(b"something else"), None);
    }

    #[test]
    fn export_fails_after_a_minute_without_a_heartbeat() {
        let described = |status: &str, now_ms| {
            let description = members(&format!(r#"{{"ExportStatus":"{status}"}}"#));
            let record = Record { params: RequestFields::new(), description, updated_ms: 1000 };
            record.described(JobKind::Export, now_ms)
        };
        assert_eq!(described("IN_PROGRESS", 61_000)["ExportStatus"], "IN_PROGRESS");
        let lost = described("IN_PROGRESS", 61_001);
        assert_eq!((&lost["ExportStatus"], &lost["FailureCode"]), (&json!("FAILED"), &json!("RouterGone")));
        assert_eq!(lost["EndTime"], 1.0);
        assert_eq!(described("COMPLETED", 99_000)["ExportStatus"], "COMPLETED");
    }
}
