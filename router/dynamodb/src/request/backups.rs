//! Requests for point-in-time recovery and on-demand backups.

use super::Outcome;
use crate::constraint::Constraints;
use crate::decode::{decode, flag, time, whole};
use crate::error::ApiError;
use crate::job_arn::JobArn;
use crate::table_name::TableName;
use evenkeel_model::{BackupKind, JobId};
use serde::Deserialize;
use std::ops::RangeInclusive;

const DAYS: RangeInclusive<i64> = 1..=35;
const LISTED_MAX: i64 = 100;
const ARN_CHARACTERS: RangeInclusive<usize> = 37..=1024;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RecoveryJson {
    table_name: Option<String>,
    point_in_time_recovery_specification: Option<SpecificationJson>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SpecificationJson {
    #[serde(default, deserialize_with = "flag")]
    point_in_time_recovery_enabled: Option<bool>,
    #[serde(default, deserialize_with = "whole")]
    recovery_period_in_days: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateContinuousBackups {
    pub table: TableName,
    /// Whether to enable it.
    pub is_on: bool,
    pub days: Option<u16>,
}

impl UpdateContinuousBackups {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<UpdateContinuousBackups> {
        let json: RecoveryJson = decode(body)?;
        let mut constraints = Constraints::default();
        let table = constraints.name_of_table(json.table_name)?;
        let path = "pointInTimeRecoverySpecification";
        let mut is_on = false;
        let mut days = None;
        if let Some(spec) = constraints.required(path, json.point_in_time_recovery_specification) {
            let (least, most) = DAYS.into_inner();
            let member = format!("{path}.recoveryPeriodInDays");
            constraints.within(&member, spec.recovery_period_in_days, least, most);
            let enabled = spec.point_in_time_recovery_enabled;
            let member = format!("{path}.pointInTimeRecoveryEnabled");
            is_on = constraints.required(&member, enabled).unwrap_or_default();
            days = spec.recovery_period_in_days.and_then(|days| u16::try_from(days).ok());
        }
        constraints.check()?;
        if !is_on && days.is_some() {
            let text =
                "Invalid Request: Cannot specify RecoveryPeriodInDays when disabling point-in-time recovery.";
            return Err(ApiError::validation(text));
        }
        Ok(UpdateContinuousBackups { table, is_on, days })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CreateJson {
    table_name: Option<String>,
    backup_name: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateBackup {
    pub table: TableName,
    pub name: String,
}

impl CreateBackup {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<CreateBackup> {
        let json: CreateJson = decode(body)?;
        let mut constraints = Constraints::default();
        let table = constraints.name_of_table(json.table_name)?;
        constraints.resource_name("backupName", json.backup_name.as_deref());
        constraints.check()?;
        Ok(CreateBackup { table, name: json.backup_name.unwrap_or_default() })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BackupJson {
    backup_arn: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRequest {
    pub backup: JobArn,
}

impl BackupRequest {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<BackupRequest> {
        let json: BackupJson = decode(body)?;
        Ok(BackupRequest { backup: JobArn::of_backup(json.backup_arn.as_deref())? })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListJson {
    table_name: Option<String>,
    #[serde(default, deserialize_with = "whole")]
    limit: Option<i64>,
    #[serde(default, deserialize_with = "time")]
    time_range_lower_bound: Option<i64>,
    #[serde(default, deserialize_with = "time")]
    time_range_upper_bound: Option<i64>,
    exclusive_start_backup_arn: Option<String>,
    backup_type: Option<String>,
}

/// Lists backups, the oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListBackups {
    pub table: Option<TableName>,
    pub limit: usize,
    /// The inclusive start time, in Unix milliseconds.
    pub from_ms: Option<u64>,
    /// The exclusive end time.
    pub to_ms: Option<u64>,
    pub after: Option<JobId>,
    /// Filters by kind; `None` for all.
    pub kind: Option<BackupKind>,
    /// Whether only another service's backups are requested. There are none.
    pub is_foreign: bool,
}

impl ListBackups {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<ListBackups> {
        let json: ListJson = decode(body)?;
        let mut constraints = Constraints::default();
        let table = json.table_name.map(|name| constraints.name_of_table(Some(name))).transpose()?;
        constraints.within("limit", json.limit, 1, LISTED_MAX);
        let after = json.exclusive_start_backup_arn.as_deref();
        if let Some(arn) = after {
            constraints.length("exclusiveStartBackupArn", arn, ARN_CHARACTERS);
        }
        let kinds = ["ALL", "AWS_BACKUP", "USER", "SYSTEM"];
        constraints.one_of("backupType", json.backup_type.as_deref(), &kinds);
        constraints.check()?;
        let after = after.map(|arn| JobArn::of_backup(Some(arn))).transpose()?;
        let bounds = (json.time_range_lower_bound, json.time_range_upper_bound);
        if let (Some(from), Some(to)) = bounds
            && from > to
        {
            let text = "Time range lower bound must be less than or equal to upper bound";
            return Err(ApiError::invalid_values(text));
        }
        if let (Some(table), Some(after)) = (&table, &after)
            && **table != *after.table
        {
            let text = "Invalid Request: The supplied ExclusiveStartBackupArn does not match the table name predicate";
            return Err(ApiError::validation(text));
        }
        let positive = |ms: i64| u64::try_from(ms).unwrap_or(0);
        Ok(ListBackups {
            table,
            limit: usize::try_from(json.limit.unwrap_or(LISTED_MAX)).unwrap_or(1),
            from_ms: bounds.0.map(positive),
            to_ms: bounds.1.map(positive),
            after: after.map(|after| after.id),
            kind: match json.backup_type.as_deref() {
                Some("ALL" | "AWS_BACKUP") => None,
                Some("SYSTEM") => Some(BackupKind::System),
                _ => Some(BackupKind::User),
            },
            is_foreign: json.backup_type.as_deref() == Some("AWS_BACKUP"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOT_NULL: &str = "failed to satisfy constraint: Member must not be null";

    fn check<T: std::fmt::Debug>(parse: fn(&[u8]) -> Outcome<T>, cases: &[(&str, &str)]) {
        for (body, text) in cases {
            let error = parse(body.as_bytes()).unwrap_err();
            assert_eq!(error.message, *text, "{body}");
        }
    }

    #[test]
    fn recovery_specification_is_validated() {
        let path = "pointInTimeRecoverySpecification";
        let missing = format!("1 validation error detected: Value null at '{path}' {NOT_NULL}");
        let both = format!(
            "2 validation errors detected: Value '0' at '{path}.recoveryPeriodInDays' failed to satisfy constraint: Member \
             must have value greater than or equal to 1; Value null at '{path}.pointInTimeRecoveryEnabled' {NOT_NULL}"
        );
        let spec = |specification: &str| {
            format!(r#"{{"TableName":"orders","PointInTimeRecoverySpecification":{specification}}}"#)
        };
        let zero = spec(r#"{"RecoveryPeriodInDays":0}"#);
        let off = spec(r#"{"PointInTimeRecoveryEnabled":false,"RecoveryPeriodInDays":7}"#);
        check(
            UpdateContinuousBackups::parse,
            &[
                ("{}", "The parameter 'TableName' is required but was not present in the request"),
                (r#"{"TableName":"orders"}"#, &missing),
                (&zero, &both),
                (
                    &off,
                    "Invalid Request: Cannot specify RecoveryPeriodInDays when disabling point-in-time recovery.",
                ),
            ],
        );
        let on = spec(r#"{"PointInTimeRecoveryEnabled":true,"RecoveryPeriodInDays":7}"#);
        let on = UpdateContinuousBackups::parse(on.as_bytes()).unwrap();
        assert_eq!((&*on.table, on.is_on, on.days), ("orders", true, Some(7)));
    }

    #[test]
    fn backup_name_is_validated() {
        let value = |value: &str| format!("1 validation error detected: Value {value} at 'backupName' ");
        let none = format!("{}{NOT_NULL}", value("null"));
        let short = format!(
            "{}failed to satisfy constraint: Member must have length greater than or equal to 3",
            value("'ab'")
        );
        let odd = format!(
            "{}failed to satisfy constraint: Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+",
            value("'a b'")
        );
        check(
            CreateBackup::parse,
            &[
                (r#"{"TableName":"orders"}"#, &none),
                (r#"{"TableName":"orders","BackupName":"ab"}"#, &short),
                (r#"{"TableName":"orders","BackupName":"a b"}"#, &odd),
            ],
        );
    }

    #[test]
    fn list_backups_filters_are_validated() {
        let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/others/backup/01489602797149-73d8d5bc";
        let start = format!(r#"{{"TableName":"orders","ExclusiveStartBackupArn":"{arn}"}}"#);
        check(
            ListBackups::parse,
            &[
                (
                    r#"{"Limit":0,"BackupType":"BAD"}"#,
                    "2 validation errors detected: Value '0' at 'limit' failed to satisfy constraint: Member must have \
                     value greater than or equal to 1; Value 'BAD' at 'backupType' failed to satisfy constraint: Member \
                     must satisfy enum value set: [ALL, AWS_BACKUP, USER, SYSTEM]",
                ),
                (
                    r#"{"TimeRangeLowerBound":2,"TimeRangeUpperBound":1}"#,
                    "One or more parameter values were invalid: Time range lower bound must be less than or equal to upper \
                     bound",
                ),
                (
                    &start,
                    "Invalid Request: The supplied ExclusiveStartBackupArn does not match the table name predicate",
                ),
            ],
        );
        let body = format!(r#"{{"TimeRangeLowerBound":1.0009,"ExclusiveStartBackupArn":"{arn}"}}"#);
        let spec = ListBackups::parse(body.as_bytes()).unwrap();
        assert_eq!((spec.from_ms, spec.limit, spec.kind), (Some(1001), 100, Some(BackupKind::User)));
        assert_eq!(spec.after.unwrap().ms, 1_489_602_797_149);
    }
}
