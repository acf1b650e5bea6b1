//! ExportTableToPointInTime.

use super::{RequestFields, check_bucket, params};
use crate::constraint::Constraints;
use crate::decode::{decode, time};
use crate::error::ApiError;
use crate::request::Outcome;
use crate::table_name::TableName;
use serde::Deserialize;
use serde::de::IgnoredAny;

const KEY_CHARACTERS_MAX: usize = 2048;
const PREFIX_CHARACTERS_MIN: usize = 3;
/// Maximum prefix bytes, leaving space for the rest of each object name.
const PREFIX_BYTES_MAX: usize = 948;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportFormat {
    Json,
    Ion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    /// When it begins, in milliseconds since the Unix epoch.
    pub from_ms: i64,
    /// The exclusive end; `None` for now.
    pub to_ms: Option<i64>,
    pub has_old: bool,
}

/// Exports a table as of a point in time, or its changes over a period.
#[derive(Clone, Debug, PartialEq)]
pub struct ExportTable {
    pub table: TableName,
    /// The time, in milliseconds since the Unix epoch; `None` for now.
    pub at_ms: Option<i64>,
    /// Set for an incremental export.
    pub period: Option<Period>,
    pub bucket: String,
    pub prefix: Option<String>,
    pub format: ExportFormat,
    pub params: RequestFields,
}

impl ExportFormat {
    pub fn name(self) -> &'static str {
        match self {
            ExportFormat::Json => "DYNAMODB_JSON",
            ExportFormat::Ion => "ION",
        }
    }
}

fn invalid(text: &str) -> ApiError {
    ApiError::validation(format!("Invalid Request: {text}"))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExportJson {
    table_arn: Option<String>,
    #[serde(default, deserialize_with = "time")]
    export_time: Option<i64>,
    s3_bucket: Option<String>,
    s3_bucket_owner: Option<String>,
    s3_prefix: Option<String>,
    s3_sse_algorithm: Option<String>,
    s3_sse_kms_key_id: Option<String>,
    // Decoded to check its type; the job's record keeps the value.
    #[serde(rename = "ClientToken")]
    _token: Option<String>,
    export_format: Option<String>,
    export_type: Option<String>,
    incremental_export_specification: Option<PeriodJson>,
    filter_specification: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PeriodJson {
    #[serde(default, deserialize_with = "time")]
    export_from_time: Option<i64>,
    #[serde(default, deserialize_with = "time")]
    export_to_time: Option<i64>,
    export_view_type: Option<String>,
}

impl ExportTable {
    const KNOWN: [&str; 11] = [
        "TableArn",
        "ExportTime",
        "ClientToken",
        "S3Bucket",
        "S3BucketOwner",
        "S3Prefix",
        "S3SseAlgorithm",
        "S3SseKmsKeyId",
        "ExportFormat",
        "ExportType",
        "IncrementalExportSpecification",
    ];

    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<ExportTable> {
        let json: ExportJson = decode(body)?;
        let mut constraints = Constraints::default();
        let table = match constraints.required("tableArn", json.table_arn.clone()) {
            Some(arn) => constraints.name_of_table_at("tableArn", Some(arn))?,
            None => TableName::default(),
        };
        constraints.one_of("s3SseAlgorithm", json.s3_sse_algorithm.as_deref(), &["AES256", "KMS"]);
        constraints.length_unquoted(
            "s3SseKmsKeyId",
            json.s3_sse_kms_key_id.as_deref(),
            1..=KEY_CHARACTERS_MAX,
        );
        let bucket = json.s3_bucket.as_deref();
        let owner = json.s3_bucket_owner.as_deref();
        check_bucket(&mut constraints, "", [bucket, owner], ("s3Prefix", json.s3_prefix.as_deref()));
        let kinds = ["FULL_EXPORT", "INCREMENTAL_EXPORT"];
        constraints.one_of("exportType", json.export_type.as_deref(), &kinds);
        let period = json.incremental_export_specification.as_ref();
        let view = period.and_then(|period| period.export_view_type.as_deref());
        let views = ["NEW_AND_OLD_IMAGES", "NEW_IMAGE"];
        constraints.one_of("incrementalExportSpecification.exportViewType", view, &views);
        constraints.one_of("exportFormat", json.export_format.as_deref(), &["ION", "DYNAMODB_JSON"]);
        constraints.check()?;
        ApiError::reject(&[("FilterSpecification", json.filter_specification.is_some())])?;
        // It becomes a header.
        if json.s3_sse_kms_key_id.as_ref().is_some_and(|key| !key.bytes().all(|byte| byte.is_ascii_graphic()))
        {
            return Err(invalid("S3SseKmsKeyId must be the ID, alias or ARN of a KMS key"));
        }
        let period = json.period()?;
        if let Some(prefix) = &json.s3_prefix {
            check_prefix(prefix)?;
        }
        Ok(ExportTable {
            table,
            at_ms: json.export_time,
            period,
            bucket: json.s3_bucket.unwrap_or_default(),
            prefix: json.s3_prefix,
            format: match json.export_format.as_deref() {
                Some("ION") => ExportFormat::Ion,
                _ => ExportFormat::Json,
            },
            params: params(body, &ExportTable::KNOWN)?,
        })
    }
}

fn check_prefix(prefix: &str) -> Outcome<()> {
    if prefix.chars().count() < PREFIX_CHARACTERS_MIN {
        return Err(invalid(&format!(
            "1 validation error detected: Value '{prefix}' at 's3Prefix' failed to satisfy constraint: Member must have length \
             greater than or equal to {PREFIX_CHARACTERS_MIN}"
        )));
    }
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(invalid("S3 Prefix is too long"));
    }
    Ok(())
}

impl ExportJson {
    fn period(&self) -> Outcome<Option<Period>> {
        let Some(period) = &self.incremental_export_specification else {
            return match self.export_type.as_deref() {
                Some("INCREMENTAL_EXPORT") => Err(invalid(
                    "Incremental Export Specification expected when export type is set as Incremental Export",
                )),
                _ => Ok(None),
            };
        };
        match self.export_type.as_deref() {
            Some("INCREMENTAL_EXPORT") => {}
            Some(_) => {
                return Err(invalid(
                    "When Export Type is Full Export , Incremental Export Specification should not be provided",
                ));
            }
            None => {
                return Err(invalid(
                    "Export Type expected to be Incremental Export when incremental export specification is provided",
                ));
            }
        }
        let from_ms = period
            .export_from_time
            .ok_or_else(|| invalid("ExportFromTime must be provided in IncrementalExportSpecification"))?;
        let has_old = period.export_view_type.as_deref() != Some("NEW_IMAGE");
        Ok(Some(Period { from_ms, to_ms: period.export_to_time, has_old }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(members: &str) -> Result<ExportTable, String> {
        let body = format!(
            r#"{{"TableArn":"arn:aws:dynamodb:eu-west-1:000000000000:table/orders","S3Bucket":"exports"{members}}}"#
        );
        ExportTable::parse(body.as_bytes()).map_err(|error| error.message)
    }

    #[test]
    fn requests_are_distinguished_by_their_content() {
        let params =
            parse(r#","ClientToken":"t","S3Prefix":"2026/","ExportFormat":"ION","Colour":1"#).unwrap();
        assert_eq!((&*params.table, params.format, params.period), ("orders", ExportFormat::Ion, None));
        assert_eq!(params.prefix.as_deref(), Some("2026/"));
        let mut names: Vec<&String> = params.params.keys().collect();
        names.sort();
        assert_eq!(names, ["ClientToken", "ExportFormat", "S3Bucket", "S3Prefix", "TableArn"]);
    }

    #[test]
    fn period_requires_the_incremental_export_type() {
        let incremental = r#","ExportType":"INCREMENTAL_EXPORT""#;
        let period = |members: &str| format!(r#","IncrementalExportSpecification":{{{members}}}"#);
        let from = period(r#""ExportFromTime":1.5,"ExportViewType":"NEW_IMAGE""#);
        let params = parse(&format!("{incremental}{from}")).unwrap();
        assert_eq!(params.period, Some(Period { from_ms: 1500, to_ms: None, has_old: false }));
        for (members, text) in [
            (incremental.to_owned(), "Incremental Export Specification expected when export type is set as"),
            (from.clone(), "Export Type expected to be Incremental Export when incremental export"),
            (
                format!(r#"{from},"ExportType":"FULL_EXPORT""#),
                "When Export Type is Full Export , Incremental",
            ),
            (format!("{incremental}{}", period("")), "ExportFromTime must be provided in"),
        ] {
            let found = parse(&members).unwrap_err();
            assert!(found.starts_with(&format!("Invalid Request: {text}")), "{members}: {found}");
        }
    }

    #[test]
    fn each_wrong_member_is_named() {
        let all = r#","S3SseAlgorithm":"BAD","S3BucketOwner":"me","ExportType":"BAD","ExportFormat":"ion""#;
        let found = parse(all).unwrap_err();
        assert!(
            found.starts_with("4 validation errors detected: Value 'BAD' at 's3SseAlgorithm' failed"),
            "{found}"
        );
        assert!(found.ends_with("enum value set: [ION, DYNAMODB_JSON]"), "{found}");
        for (members, text) in [
            (
                r#","S3Prefix":"""#,
                "Invalid Request: 1 validation error detected: Value '' at 's3Prefix' failed",
            ),
            (r#","FilterSpecification":{}"#, "The parameter FilterSpecification is not supported yet"),
        ] {
            let found = parse(members).unwrap_err();
            assert!(found.starts_with(text), "{members}: {found}");
        }
        let error = ExportTable::parse(br#"{"S3Bucket":"../up"}"#).unwrap_err().message;
        assert!(error.contains("null at 'tableArn'") && error.contains("'../up' at 's3Bucket'"), "{error}");
    }
}
