//! Requests to export tables to buckets and import them.

mod export;
mod import;

use super::{Outcome, TableAccess};
use crate::constraint::Constraints;
use crate::decode::{decode, whole};
use crate::error::{ApiError, ErrorKind};
use crate::job_arn::{ArnKind, JobArn};
use crate::table_name::TableName;
use evenkeel_model::JobId;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::ops::RangeInclusive;

pub use export::{ExportFormat, ExportTable, Period};
pub use import::{ImportFormat, ImportTable};

const LISTED_MAX: i64 = 25;
const BUCKET_CHARACTERS: RangeInclusive<usize> = 0..=255;
const PREFIX_CHARACTERS: RangeInclusive<usize> = 0..=1024;
/// The digits per group in a ListImports token, and the number of groups.
const TOKEN_DIGITS: usize = 16;
const TOKEN_PARTS: usize = 7;
/// A job's record keeps parts of its request. Routers of 0.5.0 read it too, and a member with such a name can abort them.
const RESERVED_PREFIX: &str = "$serde_json::";

/// The request members that descriptions echo. They also define request equality.
pub type RequestFields = Map<String, Value>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeJob {
    pub job: JobArn,
}

/// Lists exports or imports, the oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListJobs {
    pub table: Option<TableName>,
    pub limit: usize,
    pub after: Option<JobId>,
}

/// The members of a request that are known.
fn params(body: &[u8], known: &[&str]) -> Outcome<RequestFields> {
    let mut params: RequestFields = decode(body)?;
    if params.values().any(has_reserved_name) {
        return Err(ApiError::validation(format!(
            "The request has a member whose name begins with {RESERVED_PREFIX}; remove it"
        )));
    }
    params.retain(|name, value| known.contains(&name.as_str()) && !value.is_null());
    Ok(params)
}

fn has_reserved_name(value: &Value) -> bool {
    match value {
        Value::Object(members) => {
            members.iter().any(|(name, value)| name.starts_with(RESERVED_PREFIX) || has_reserved_name(value))
        }
        Value::Array(elements) => elements.iter().any(has_reserved_name),
        _ => false,
    }
}

/// Records violations in a bucket's name, owner and prefix.
fn check_bucket(
    constraints: &mut Constraints,
    path: &str,
    [bucket, owner]: [Option<&str>; 2],
    (prefix_member, prefix): (&str, Option<&str>),
) {
    let member = |name: &str| format!("{path}{name}");
    if let Some(bucket) = constraints.required(&member("s3Bucket"), bucket) {
        let is_end = |end: Option<char>| end.is_some_and(|end| end.is_ascii_alphanumeric());
        let is_inner = |inner: char| inner.is_ascii_alphanumeric() || "._-".contains(inner);
        let mut characters = bucket.chars();
        if !(is_end(characters.next()) && is_end(characters.next_back()) && characters.all(is_inner)) {
            let pattern =
                r"Member must satisfy regular expression pattern: ^[a-z0-9A-Z]+[\.\-\w]*[a-z0-9A-Z]+$";
            constraints.violation(format_args!("'{bucket}'"), &member("s3Bucket"), pattern);
        }
        constraints.length(&member("s3Bucket"), bucket, BUCKET_CHARACTERS);
    }
    let is_account = |owner: &str| owner.len() == 12 && owner.bytes().all(|byte| byte.is_ascii_digit());
    if let Some(owner) = owner.filter(|owner| !is_account(owner)) {
        let pattern = "Member must satisfy regular expression pattern: [0-9]{12}";
        constraints.violation(format_args!("'{owner}'"), &member("s3BucketOwner"), pattern);
    }
    if let Some(prefix) = prefix {
        constraints.length(&member(prefix_member), prefix, PREFIX_CHARACTERS);
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct OneJson {
    export_arn: Option<String>,
    import_arn: Option<String>,
}

impl DescribeJob {
    /// Decodes and checks a body that names an export.
    ///
    /// # Errors
    /// See [`decode`]; an ExportNotFoundException for an impossible ID.
    pub fn parse_export(body: &[u8]) -> Outcome<DescribeJob> {
        let json: OneJson = decode(body)?;
        DescribeJob::find(ArnKind::Export, "exportArn", json.export_arn)
    }

    /// Decodes and checks a body that names an import.
    ///
    /// # Errors
    /// See [`decode`]; an ImportNotFoundException for an impossible ID.
    pub fn parse_import(body: &[u8]) -> Outcome<DescribeJob> {
        let json: OneJson = decode(body)?;
        DescribeJob::find(ArnKind::Import, "importArn", json.import_arn)
    }

    fn find(kind: ArnKind, member: &str, arn: Option<String>) -> Outcome<DescribeJob> {
        let mut constraints = Constraints::default();
        let arn = constraints.required(member, arn).unwrap_or_default();
        constraints.check()?;
        JobArn::find(kind, &arn)?.map(|job| DescribeJob { job }).ok_or_else(|| no_such_job(kind, &arn))
    }
}

pub fn no_such_job(kind: ArnKind, arn: &str) -> ApiError {
    match kind {
        ArnKind::Backup => ApiError::new(ErrorKind::BackupNotFound, format!("Backup not found: {arn}")),
        ArnKind::Export => ApiError::new(ErrorKind::ExportNotFound, format!("Export not found: {arn}")),
        ArnKind::Import => ApiError::new(ErrorKind::ImportNotFound, format!("Import not found: {arn}")),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListJson {
    table_arn: Option<String>,
    #[serde(default, deserialize_with = "whole")]
    max_results: Option<i64>,
    #[serde(default, deserialize_with = "whole")]
    page_size: Option<i64>,
    next_token: Option<String>,
}

impl ListJobs {
    /// Decodes and checks a body that asks for exports.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse_exports(body: &[u8]) -> Outcome<ListJobs> {
        let json: ListJson = decode(body)?;
        let limit = ("maxResults", json.max_results);
        ListJobs::read(json.table_arn, limit, json.next_token, |token| token.parse().ok())
    }

    /// Decodes and checks a body that asks for imports.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse_imports(body: &[u8]) -> Outcome<ListJobs> {
        let json: ListJson = decode(body)?;
        ListJobs::read(json.table_arn, ("pageSize", json.page_size), json.next_token, parse_token)
    }

    fn read(
        table: Option<String>,
        (member, limit): (&str, Option<i64>),
        token: Option<String>,
        read: fn(&str) -> Option<JobId>,
    ) -> Outcome<ListJobs> {
        let mut constraints = Constraints::default();
        let table = table.map(|arn| constraints.name_of_table_at("tableArn", Some(arn))).transpose()?;
        constraints.within(member, limit, 1, LISTED_MAX);
        constraints.check()?;
        let unknown = || ApiError::validation("Invalid NextToken: it was not returned by a previous request");
        let after = token.map(|token| read(&token).ok_or_else(unknown)).transpose()?;
        let limit = usize::try_from(limit.unwrap_or(LISTED_MAX)).unwrap_or(1);
        Ok(ListJobs { table, limit, after })
    }
}

/// The ListImports token after this import, in DynamoDB's format: groups of 16 digits.
pub fn import_token(id: JobId) -> String {
    let rest = "0".repeat(TOKEN_DIGITS * (TOKEN_PARTS - 2));
    format!("{:016x}{:016x}{rest}", id.ms, id.random)
}

fn parse_token(token: &str) -> Option<JobId> {
    let part = |at: usize| u64::from_str_radix(token.get(at..at + TOKEN_DIGITS)?, 16).ok();
    let id = JobId { ms: part(0)?, random: u32::try_from(part(TOKEN_DIGITS)?).ok()? };
    (import_token(id) == token).then_some(id)
}

impl TableAccess for ListJobs {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.table.iter().map(|table| &**table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.table.iter().map(|table| table.as_given())
    }
}

const _: () = assert!(TOKEN_DIGITS * TOKEN_PARTS >= 112, "as short as DynamoDB allows");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_page_tokens_are_accepted() {
        let id = JobId { ms: 1_489_602_797_149, random: 0x73d8_d5bc };
        let token = import_token(id);
        let imports =
            |token: &str| ListJobs::parse_imports(format!(r#"{{"NextToken":"{token}"}}"#).as_bytes());
        assert_eq!((token.len(), imports(&token).unwrap().after), (112, Some(id)));
        let exports = format!(r#"{{"NextToken":"{id}","MaxResults":3}}"#);
        let exports = ListJobs::parse_exports(exports.as_bytes()).unwrap();
        assert_eq!((exports.after, exports.limit, exports.table), (Some(id), 3, None));
        for token in ["", "x", &token[1..], &token.replacen('0', "1", 2)[..111]] {
            assert!(imports(token).unwrap_err().message.starts_with("Invalid NextToken"), "{token}");
        }
    }

    #[test]
    fn non_export_arn_is_not_found() {
        let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/orders/export/doesnotexist";
        let error = DescribeJob::parse_export(format!(r#"{{"ExportArn":"{arn}"}}"#).as_bytes()).unwrap_err();
        assert_eq!(
            (error.kind, error.message),
            (ErrorKind::ExportNotFound, format!("Export not found: {arn}"))
        );
        let error = DescribeJob::parse_import(b"{}").unwrap_err();
        assert!(error.message.contains("Value null at 'importArn'"), "{error}");
    }
}
