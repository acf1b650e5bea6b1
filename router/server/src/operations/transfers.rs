//! Operations about exports and imports.

use super::control_retries::{claim_id, claimed_id};
use super::recovery::{backup_error, pitr_status, timestamp};
use super::restores::require_pitr;
use super::{Call, respond, tables};
use crate::archive::{Archive, new_id};
use crate::buckets::{ARCHIVE_DENIED, reaches_archive};
use crate::effect::after_commit;
use crate::response::{ApiResponse, api_error};
use crate::transfers::{ExportJob, ImportJob, Jobs, begin};
use evenkeel_archive_format::gaps::Gap;
use evenkeel_archive_format::names::JobKind;
use evenkeel_client_core::Error;
use evenkeel_dynamodb::reply::{
    self, ContinuousBackups, EpochMillis, ExportState, ImportState, JobStatus, table_arn, table_uuid,
    time_text,
};
use evenkeel_dynamodb::request::{
    DescribeJob, ExportTable, ImportTable, ListJobs, RequestFields, import_token, no_such_job,
};
use evenkeel_dynamodb::{ApiError, ArnKind, ErrorKind};
use evenkeel_model::catalogue::{ImportStage, Transfer};
use evenkeel_model::{JobId, Timestamp};
use evenkeel_objects::{Encryption, Protection};
use evenkeel_process::system::now_ms;
use evenkeel_transfer::export::{ExportInfo, ExportLocation};
use serde_json::Value;
use std::ops::RangeInclusive;

/// How long the period of an incremental export may be, in milliseconds.
const PERIOD_MS: RangeInclusive<u64> = 15 * 60 * 1000..=24 * 3600 * 1000;

pub async fn export(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(ExportTable::parse).await?;
    let archive = call.mounted_archive().await?;
    let name = &*request.table;
    let id = new_id();
    let location =
        ExportLocation { prefix: request.prefix.clone(), id, is_incremental: request.period.is_some() };
    authorize_bucket(call, archive, Transfer::Export, &request.bucket, &(location.exports() + "/")).await?;
    if let Some(known) = earlier_job(call, Jobs::new(archive, JobKind::Export), name, &request.params).await?
    {
        return Ok(described(JobKind::Export, known));
    }
    let protection = check_bucket(call, archive, &request.bucket, &request.params)?;
    let row = call.client.describe_table(name).await;
    let row = row.map_err(|error| backup_error(request.table.as_given(), error))?;
    let backups = pitr_status(call, name, None).await?;
    require_pitr(&backups, name)?;
    let times = Times::of(&request, &backups, row.created_ms, now_ms())?;
    let state = ExportState {
        export_arn: ArnKind::Export.arn(call.region, name, id),
        export_status: JobStatus::InProgress,
        start_time: EpochMillis(id.ms),
        end_time: None,
        export_manifest: None,
        table_arn: table_arn(call.region, name),
        table_id: table_uuid(&row),
        export_time: EpochMillis(times.at_ms),
        export_format: request.format.name(),
        billed_size_bytes: 0,
        item_count: 0,
        failure: None,
    };
    let order = ExportJob {
        client: call.client.untraced(),
        about: about(&request, &state, &times),
        table: row.name,
        id: row.id,
        time: times.last,
        since: times.since.map(|(from_ms, has_old)| (before(from_ms), has_old)),
        bucket: request.bucket,
        protection,
        location,
        format: request.format,
    };
    let location = archive.job_permit()?;
    claim_job(call, id).await?;
    let begun =
        begin((archive, location), id, request.params, state, async move |running| order.run(running).await);
    Ok(described(JobKind::Export, begun.await?))
}

/// Checks that a bucket can be opened with the protection that the request demands, and returns that.
fn check_bucket(
    call: &Call<'_>,
    archive: &Archive,
    bucket: &str,
    params: &RequestFields,
) -> Result<Protection, ApiError> {
    let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
    let owner = params.get("S3BucketOwner").or_else(|| params.get("S3BucketSource")?.get("S3BucketOwner"));
    let encryption = match (text(params.get("S3SseAlgorithm")).as_deref(), text(params.get("S3SseKmsKeyId")))
    {
        (None, None) => None,
        (Some("AES256"), None) => Some(Encryption::Aes256),
        (Some("AES256"), Some(_)) => {
            return Err(ApiError::validation("Invalid Request: S3SseKmsKeyId requires S3SseAlgorithm KMS"));
        }
        (_, key) => Some(Encryption::Kms(key)),
    };
    let protection = Protection { encryption, owner: text(owner) };
    let is_s3 = archive.shared.section.bucket(bucket).is_some_and(|store| store.url.starts_with("s3://"));
    let protection = if call.accept_without_effect && !is_s3 { Protection::default() } else { protection };
    archive.bucket(bucket, &protection).map(|_| protection)
}

/// The job that another attempt of this request has started, or a request with the same ClientToken.
async fn earlier_job(
    call: &Call<'_>,
    jobs: Jobs<'_>,
    table: &str,
    params: &RequestFields,
) -> Result<Option<RequestFields>, ApiError> {
    match claimed_id(call)? {
        Some(id) => jobs.find(id, table).await?.ok_or_else(not_started).map(Some),
        None => jobs.duplicate(params).await,
    }
}

/// Fails unless this is the first attempt to start the request's job. Two routers must not run the same one.
async fn claim_job(call: &Call<'_>, id: JobId) -> Result<(), ApiError> {
    if claim_id(call, id).await? == id { Ok(()) } else { Err(not_started()) }
}

fn not_started() -> ApiError {
    let text = "Another attempt of this request is starting the job, or has failed to start it";
    ApiError::new(ErrorKind::ServiceUnavailable, text)
}

/// Checks that the caller may use the router's credentials for all objects under a prefix.
async fn authorize_bucket(
    call: &Call<'_>,
    archive: &Archive,
    transfer: Transfer,
    bucket: &str,
    prefix: &str,
) -> Result<(), ApiError> {
    let caller = &call.caller;
    let denied = |reason: &str| {
        let user = caller.signer.as_ref().map_or("anonymous", |signer| &signer.user);
        let action = if transfer == Transfer::Import { "GetObject" } else { "PutObject" };
        ApiError::bucket_denied(user, action, &format!("{bucket}/{prefix}*"), reason)
    };
    if reaches_archive(archive, bucket, vec![prefix.to_owned()]).await {
        // Unlike permissions, this holds in every authentication mode.
        caller.forbidden.set(caller.forbidden.get() + 1);
        return Err(denied(ARCHIVE_DENIED));
    }
    let Some(signer) = &caller.signer else { return Ok(()) };
    if signer.rights.allow_bucket(transfer, bucket, prefix) {
        return Ok(());
    }
    let name = transfer.name();
    if !signer.rights.names_buckets() && !call.client.known_security().is_enforced() {
        let user = &*signer.user;
        tracing::warn!(user, bucket, "after `evenkeel security enforce`, this user needs {name}:{bucket}");
        return Ok(());
    }
    let error = if signer.rights.allow_bucket(transfer, bucket, &format!("{prefix}/")) {
        denied("the prefix also matches objects outside the permitted folder; end it with /")
    } else {
        denied(&format!("the user lacks {name} permission on this bucket and prefix"))
    };
    caller.deny(error)
}

/// The export's summary manifest.
fn about(request: &ExportTable, state: &ExportState, times: &Times) -> ExportInfo {
    let params = |name: &str| request.params.get(name).and_then(Value::as_str).map(str::to_owned);
    ExportInfo {
        export_arn: state.export_arn.clone(),
        started_ms: state.start_time.0,
        ended_ms: 0,
        table_arn: state.table_arn.clone(),
        table_id: state.table_id.clone(),
        time_ms: times.at_ms,
        since: times.since,
        bucket: Some(request.bucket.clone()),
        encryption: ["S3SseAlgorithm", "S3SseKmsKeyId"].map(params),
    }
}

/// The last timestamp before this millisecond.
fn before(ms: u64) -> Timestamp {
    Timestamp(timestamp(ms).0.saturating_sub(1))
}

#[derive(Debug, PartialEq, Eq)]
struct Times {
    at_ms: u64,
    /// The last included timestamp; `None` for now.
    last: Option<Timestamp>,
    /// For an incremental export: its start, and whether to include old images.
    since: Option<(u64, bool)>,
}

impl Times {
    fn of(
        request: &ExportTable,
        backups: &ContinuousBackups,
        created_ms: u64,
        now_ms: u64,
    ) -> Result<Times, ApiError> {
        let refused = |text: &str| ApiError::new(ErrorKind::InvalidExportTime, text);
        let positive = |ms: i64| u64::try_from(ms).unwrap_or(0);
        let checked = |ms: u64| {
            let is_kept =
                |(earliest_ms, _): (u64, u64)| earliest_ms <= ms && Gap::at(&backups.gaps, ms).is_none();
            if ms > now_ms {
                return Err(refused("Export Time is invalid"));
            }
            if !backups.window.is_some_and(is_kept) {
                return Err(refused("Point in Time Recovery is not available for specified export time"));
            }
            Ok(ms)
        };
        let Some(period) = &request.period else {
            let at_ms = request.at_ms.map(positive).map(checked).transpose()?;
            return Ok(Times { at_ms: at_ms.unwrap_or(now_ms), last: at_ms.map(timestamp), since: None });
        };
        let from_ms = positive(period.from_ms);
        let to_ms = period.to_ms.map_or(now_ms, positive);
        if let Some(fault) = period_error((from_ms, to_ms), created_ms, now_ms) {
            return Err(refused(&fault));
        }
        checked(from_ms)?;
        checked(to_ms)?;
        Ok(Times { at_ms: to_ms, last: Some(before(to_ms)), since: Some((from_ms, period.has_old)) })
    }
}

/// Validates an incremental export's period, independently of the archive, with DynamoDB's messages.
fn period_error((from_ms, to_ms): (u64, u64), created_ms: u64, now_ms: u64) -> Option<String> {
    let at = |ms| time_text(ms).replace(".000Z", "Z");
    let length = "Difference between export period from time and export period to time is";
    let fault = match to_ms.saturating_sub(from_ms) {
        _ if from_ms < created_ms => format!(
            "Incremental export period from time cannot be less than the table creation time : {}",
            at(from_ms)
        ),
        _ if to_ms > now_ms => format!(
            "Incremental export period to time cannot be greater than the current time : {}",
            at(to_ms)
        ),
        0 => "Incremental export period from time should not be greater or equal to incremental export period to time"
            .to_owned(),
        ms if ms < *PERIOD_MS.start() => format!("{length} less than 15 minutes"),
        ms if ms > *PERIOD_MS.end() => format!("{length} more than 24 hours"),
        _ => return None,
    };
    Some(fault)
}

pub async fn import(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let ImportTable { table, bucket, prefix, format, params } = call.read(ImportTable::parse).await?;
    let archive = call.mounted_archive().await?;
    authorize_bucket(call, archive, Transfer::Import, &bucket, &prefix).await?;
    if let Some(known) = earlier_job(call, Jobs::new(archive, JobKind::Import), &table.table, &params).await?
    {
        return Ok(described(JobKind::Import, reconciled(call, known).await?));
    }
    let protection = check_bucket(call, archive, &bucket, &params)?;
    let permit = archive.job_permit()?;
    let row = tables::create_row(call, table, true).await?;
    let id = new_id();
    claim_job(call, id).await.map_err(after_commit)?;
    let state = ImportState {
        import_arn: ArnKind::Import.arn(call.region, &row.name, id),
        import_status: JobStatus::InProgress,
        start_time: EpochMillis(id.ms),
        end_time: None,
        table_arn: table_arn(call.region, &row.name),
        table_id: table_uuid(&row),
        processed_size_bytes: 0,
        processed_item_count: 0,
        imported_item_count: 0,
        error_count: 0,
        failure: None,
    };
    let order =
        ImportJob { client: call.client.untraced(), table: row.clone(), bucket, protection, prefix, format };
    let begun = begin((archive, permit), id, params, state, async move |running| order.run(running).await);
    match begun.await {
        Ok(begun) => Ok(described(JobKind::Import, begun)),
        Err(error) => {
            // Delete the table, so that a new request can create it.
            let is_deleted = call.client.delete_table(&row.name).await.is_ok();
            Err(if is_deleted { error } else { after_commit(error) })
        }
    }
}

pub async fn describe_export(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    describe(call, ArnKind::Export, JobKind::Export, DescribeJob::parse_export).await
}

pub async fn describe_import(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    describe(call, ArnKind::Import, JobKind::Import, DescribeJob::parse_import).await
}

async fn describe(
    call: &Call<'_>,
    arn: ArnKind,
    kind: JobKind,
    parse: fn(&[u8]) -> Result<DescribeJob, ApiError>,
) -> Result<ApiResponse, ApiError> {
    let DescribeJob { job } = call.read(parse).await?;
    let found = Jobs::new(call.mounted_archive().await?, kind).find(job.id, &job.table).await?;
    Ok(described(kind, reconciled(call, found.ok_or_else(|| no_such_job(arn, &job.full))?).await?))
}

/// An import commits in the catalogue. If its router was lost before it recorded that, the table decides.
async fn reconciled(call: &Call<'_>, mut job: RequestFields) -> Result<RequestFields, ApiError> {
    let text = |name: &str| job.get(name).and_then(Value::as_str).unwrap_or_default();
    if text("ImportStatus") != "FAILED" || text("FailureCode") != "RouterGone" {
        return Ok(job);
    }
    let row = match call.client.describe_table(text("TableArn")).await {
        Err(Error::TableNotFound { .. }) => return Ok(job),
        row => row.map_err(api_error)?,
    };
    if row.settings.import == Some(ImportStage::Complete) && table_uuid(&row) == text("TableId") {
        job.retain(|name, _| !name.starts_with("Failure"));
        job.insert("ImportStatus".to_owned(), "COMPLETED".into());
    }
    Ok(job)
}

/// ListExports, filtered by the caller's permissions.
pub async fn list_exports(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(ListJobs::parse_exports).await?;
    let jobs = Jobs::new(call.mounted_archive().await?, JobKind::Export);
    let (found, last) = jobs.list(&request, |table| call.can_see(table)).await?;
    Ok(respond(|out| reply::write_exports(out, &found, last.map(|id| id.to_string()))))
}

/// ListImports, filtered by the caller's permissions.
pub async fn list_imports(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(ListJobs::parse_imports).await?;
    let jobs = Jobs::new(call.mounted_archive().await?, JobKind::Import);
    let (mut found, last) = jobs.list(&request, |table| call.can_see(table)).await?;
    for job in &mut found {
        *job = reconciled(call, std::mem::take(job)).await?;
    }
    Ok(respond(|out| reply::write_imports(out, &found, last.map(import_token))))
}

fn described(kind: JobKind, description: RequestFields) -> ApiResponse {
    let name = match kind {
        JobKind::Export => "ExportDescription",
        JobKind::Import => "ImportTableDescription",
    };
    respond(|out| reply::write_job(out, name, description))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3600 * 1000;

    fn times(members: &str) -> Result<Times, String> {
        let arn = table_arn("eu-west-1", "ships");
        let body = format!(r#"{{"TableArn":"{arn}","S3Bucket":"files"{members}}}"#);
        let request = ExportTable::parse(body.as_bytes()).unwrap();
        let backups = ContinuousBackups {
            is_available: true,
            days: Some(35),
            window: Some((HOUR_MS, 99 * HOUR_MS)),
            is_latest_unknown: false,
            gaps: vec![(50 * HOUR_MS, 51 * HOUR_MS)],
        };
        Times::of(&request, &backups, HOUR_MS, 100 * HOUR_MS).map_err(|error| error.message)
    }

    #[test]
    fn a_table_is_exported_as_of_a_time_that_the_archive_has() {
        let now = Times { at_ms: 100 * HOUR_MS, last: None, since: None };
        assert_eq!(times(""), Ok(now));
        let hour = |hour: u64| times(&format!(r#","ExportTime":{}"#, hour * 3600));
        let last = Some(Timestamp(2 * HOUR_MS * 1_000_000));
        assert_eq!(hour(2), Ok(Times { at_ms: 2 * HOUR_MS, last, since: None }));
        assert!(hour(50).is_ok() && hour(100).is_ok());
        assert_eq!(hour(101), Err("Export Time is invalid".to_owned()));
        let unavailable = "Point in Time Recovery is not available for specified export time";
        assert_eq!(hour(0), Err(unavailable.to_owned()));
        assert_eq!(times(r#","ExportTime":182000"#), Err(unavailable.to_owned()), "it is in a gap");
    }

    #[test]
    fn an_incremental_export_has_what_was_written_in_its_period() {
        let period = |from_s: u64, to_s: u64| {
            let period = format!(r#"{{"ExportFromTime":{from_s},"ExportToTime":{to_s}}}"#);
            times(&format!(r#","ExportType":"INCREMENTAL_EXPORT","IncrementalExportSpecification":{period}"#))
        };
        let hours = period(7200, 10_800).unwrap();
        assert_eq!((hours.at_ms, hours.since), (3 * HOUR_MS, Some((2 * HOUR_MS, true))));
        assert_eq!(hours.last, Some(Timestamp(3 * HOUR_MS * 1_000_000 - 1)), "the end is behind it");
        for (from_s, to_s, text) in [
            (7200, 8099, "is less than 15 minutes"),
            (7200, 7200 + 86_401, "is more than 24 hours"),
            (7200, 3600, "should not be greater or equal to incremental export period to time"),
            (3599, 7200, "cannot be less than the table creation time : 1970-01-01T00:59:59Z"),
            (7200, 360_001, "cannot be greater than the current time : 1970-01-05T04:00:01Z"),
            (182_000, 190_000, "Point in Time Recovery is not available for specified export time"),
        ] {
            let found = period(from_s, to_s).unwrap_err();
            assert!(found.ends_with(text), "{from_s} to {to_s}: {found}");
        }
    }
}
