//! Backup responses.

use super::indexes::{begin_index, write_key_schema, write_projection, write_time_to_live_of};
use super::tables::{table_arn, table_uuid, write_on_demand, write_time};
use super::vectors::begin_vector_index;
use super::{member, push, write_list, write_string};
use crate::job_arn::ArnKind;
use evenkeel_model::Backup;
use evenkeel_model::catalogue::{TableRow, Throughput};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContinuousBackups {
    pub is_available: bool,
    /// The recovery period in days; `None` if point-in-time recovery is off.
    pub days: Option<u16>,
    /// The earliest and latest restorable time, in Unix milliseconds, once there is one.
    pub window: Option<(u64, u64)>,
    /// Whether the cluster does not know the latest time at the moment. The window then ends at the present.
    pub is_latest_unknown: bool,
    /// Gaps in that window, each bounded by the restorable times before and after it.
    pub gaps: Vec<(u64, u64)>,
}

/// A backup, with the table's row that it holds.
pub struct BackupDescription<'a> {
    pub region: &'a str,
    pub backup: &'a Backup,
    pub table: &'a TableRow,
}

pub fn write_continuous_backups(out: &mut Vec<u8>, backups: &ContinuousBackups) {
    let status = |is_on| if is_on { "ENABLED" } else { "DISABLED" };
    push(
        out,
        format_args!(
            "{{\"ContinuousBackupsDescription\":{{\"ContinuousBackupsStatus\":\"{}\",\
             \"PointInTimeRecoveryDescription\":{{\"PointInTimeRecoveryStatus\":\"{}\"",
            status(backups.is_available),
            status(backups.days.is_some())
        ),
    );
    if let Some(days) = backups.days {
        push(out, format_args!(",\"RecoveryPeriodInDays\":{days}"));
    }
    // SDKs truncate times to seconds, so the earliest time must be a whole second.
    let window =
        backups.window.map(|(earliest_ms, latest_ms)| (earliest_ms.next_multiple_of(1000), latest_ms));
    if let Some((earliest_ms, latest_ms)) = window.filter(|(earliest_ms, latest_ms)| earliest_ms <= latest_ms)
    {
        write_times(out, [("EarliestRestorableDateTime", earliest_ms)]);
        if !backups.is_latest_unknown {
            write_times(out, [("LatestRestorableDateTime", latest_ms)]);
        }
    }
    if !backups.gaps.is_empty() {
        member(out, "Gaps");
        write_list(out, *b"[]", &backups.gaps, |out, &(from_ms, to_ms)| {
            out.push(b'{');
            write_times(out, [("From", from_ms), ("To", to_ms)]);
            out.push(b'}');
        });
    }
    out.extend_from_slice(b"}}}");
}

fn write_times<const N: usize>(out: &mut Vec<u8>, times: [(&str, u64); N]) {
    for (name, ms) in times {
        member(out, name);
        write_time(out, ms);
    }
}

pub fn write_backup_details(out: &mut Vec<u8>, described: &BackupDescription<'_>) {
    out.extend_from_slice(b"{\"BackupDetails\":{");
    write_details(out, described, "AVAILABLE");
    out.extend_from_slice(b"}}");
}

pub fn write_backup(out: &mut Vec<u8>, described: &BackupDescription<'_>, is_deleted: bool) {
    let BackupDescription { region, backup, table } = *described;
    out.extend_from_slice(b"{\"BackupDescription\":{\"BackupDetails\":{");
    write_details(out, described, if is_deleted { "DELETED" } else { "AVAILABLE" });
    out.extend_from_slice(b"},\"SourceTableDetails\":{");
    write_source(out, region, table);
    push(out, format_args!(",\"TableSizeBytes\":{},\"ItemCount\":{}", backup.bytes, backup.items));
    write_key_schema(out, [&table.schema.partition], &table.schema.sort);
    write_times(out, [("TableCreationDateTime", table.created_ms)]);
    let (mode, units) = match table.throughput {
        Some(units) => ("PROVISIONED", units),
        None => ("PAY_PER_REQUEST", Throughput { read_units: 0, write_units: 0 }),
    };
    let Throughput { read_units, write_units } = units;
    push(
        out,
        format_args!(
            ",\"BillingMode\":\"{mode}\",\"ProvisionedThroughput\":{{\"ReadCapacityUnits\":{read_units},\
             \"WriteCapacityUnits\":{write_units}}}"
        ),
    );
    write_on_demand(out, table.settings.on_demand_max);
    out.extend_from_slice(b"},\"SourceTableFeatureDetails\":{");
    write_features(out, table);
    out.extend_from_slice(b"}}}");
}

/// Writes the response to ListBackups. `last` is the ARN of the last one if there may be more.
pub fn write_backups(out: &mut Vec<u8>, backups: &[BackupDescription<'_>], last: Option<&str>) {
    out.extend_from_slice(b"{\"BackupSummaries\":");
    write_list(out, *b"[]", backups, |out, described| {
        out.push(b'{');
        write_source(out, described.region, described.table);
        write_details(out, described, "AVAILABLE");
        out.push(b'}');
    });
    if let Some(last) = last {
        member(out, "LastEvaluatedBackupArn");
        write_string(out, last);
    }
    out.push(b'}');
}

fn write_source(out: &mut Vec<u8>, region: &str, table: &TableRow) {
    let arn = table_arn(region, &table.name);
    let id = table_uuid(table);
    for (name, text) in
        [("TableName", table.name.as_str()), ("TableId", id.as_str()), ("TableArn", arn.as_str())]
    {
        member(out, name);
        write_string(out, text);
    }
}

fn write_details(out: &mut Vec<u8>, described: &BackupDescription<'_>, status: &str) {
    let BackupDescription { region, backup, table } = *described;
    let arn = ArnKind::Backup.arn(region, &table.name, backup.id);
    let texts = [
        ("BackupArn", arn.as_str()),
        ("BackupName", backup.name.as_str()),
        ("BackupStatus", status),
        ("BackupType", backup.kind.name()),
    ];
    for (name, text) in texts {
        member(out, name);
        write_string(out, text);
    }
    push(out, format_args!(",\"BackupSizeBytes\":{}", backup.bytes));
    write_times(out, [("BackupCreationDateTime", backup.id.ms)]);
    if let Some(expires_ms) = backup.expires_ms {
        write_times(out, [("BackupExpiryDateTime", expires_ms)]);
    }
}

/// Writes the source table's features. A restore keeps only the indexes.
fn write_features(out: &mut Vec<u8>, table: &TableRow) {
    let features = &table.features;
    if !features.local.is_empty() {
        member(out, "LocalSecondaryIndexes");
        write_list(out, *b"[]", &features.local, |out, index| {
            begin_index(out, &index.name);
            write_key_schema(out, [&table.schema.partition], [&index.sort]);
            write_projection(out, &index.projection);
            out.push(b'}');
        });
    }
    if features.secondary().next().is_some() {
        member(out, "GlobalSecondaryIndexes");
        write_list(out, *b"[]", features.secondary(), |out, (index, key)| {
            begin_index(out, &index.name);
            write_key_schema(out, &key.partition, &key.sort);
            write_projection(out, &index.projection);
            out.push(b'}');
        });
    }
    if features.vectors().next().is_some() {
        member(out, "VectorIndexes");
        write_list(out, *b"[]", features.vectors(), |out, (_, index)| {
            begin_vector_index(out, &index);
            write_projection(out, &index.projection);
            out.push(b'}');
        });
    }
    if let Some(stream) = features.stream.filter(|stream| stream.is_on) {
        member(out, "StreamDescription");
        push(out, format_args!("{{\"StreamEnabled\":true,\"StreamViewType\":\"{}\"}}", stream.view.name()));
    }
    if features.expiry.is_some() {
        member(out, "TimeToLiveDescription");
        write_time_to_live_of(out, table);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::indexed_table;
    use evenkeel_model::catalogue::features::{Expiry, Stream, StreamView};
    use evenkeel_model::{BackupKind, JobId, Timestamp};
    use serde_json::{Value, json};

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> Value {
        let mut out = Vec::new();
        write(&mut out);
        serde_json::from_slice(&out).unwrap()
    }

    #[test]
    fn recovery_description_omits_absent_fields() {
        let described = |backups: &ContinuousBackups| {
            written(|out| write_continuous_backups(out, backups))["ContinuousBackupsDescription"].take()
        };
        let off = described(&ContinuousBackups::default());
        let recovery = json!({ "PointInTimeRecoveryStatus": "DISABLED" });
        assert_eq!(
            off,
            json!({ "ContinuousBackupsStatus": "DISABLED", "PointInTimeRecoveryDescription": recovery })
        );
        let on = described(&ContinuousBackups {
            is_available: true,
            days: Some(35),
            window: Some((1500, 9000)),
            is_latest_unknown: false,
            gaps: vec![(2000, 3250)],
        });
        let recovery = json!({
            "PointInTimeRecoveryStatus": "ENABLED",
            "RecoveryPeriodInDays": 35,
            "EarliestRestorableDateTime": 2.0,
            "LatestRestorableDateTime": 9.0,
            "Gaps": [{ "From": 2.0, "To": 3.25 }]
        });
        assert_eq!(
            on,
            json!({ "ContinuousBackupsStatus": "ENABLED", "PointInTimeRecoveryDescription": recovery })
        );
        let window = Some((1500, 1900));
        let begun = described(&ContinuousBackups {
            is_available: true,
            days: Some(35),
            window,
            ..Default::default()
        });
        let recovery = json!({ "PointInTimeRecoveryStatus": "ENABLED", "RecoveryPeriodInDays": 35 });
        assert_eq!(begun["PointInTimeRecoveryDescription"], recovery, "it has no whole second yet");
        let unknown =
            ContinuousBackups { window: Some((1500, 9000)), is_latest_unknown: true, ..Default::default() };
        let recovery = &described(&unknown)["PointInTimeRecoveryDescription"];
        assert_eq!(recovery["EarliestRestorableDateTime"], 2.0);
        assert!(recovery.get("LatestRestorableDateTime").is_none(), "{recovery}");
    }

    #[test]
    fn a_backup_is_described_with_its_table_as_it_was() {
        let mut table = indexed_table();
        let view = StreamView::NewImage;
        let made_ms = 5;
        table.features.stream = Some(Stream { view, since: 1, made_ms, is_on: true });
        table.features.expiry = Some(Expiry { attribute: "until".to_owned() });
        let backup = Backup {
            id: JobId { ms: 1_489_602_797_149, random: 0x73d8_d5bc },
            name: "before the move".to_owned(),
            kind: BackupKind::System,
            table: Vec::new(),
            time: Timestamp(1),
            items: 3,
            bytes: 40,
            expires_ms: Some(2_000),
            parts: Vec::new(),
        };
        let described = BackupDescription { region: "eu-west-1", backup: &backup, table: &table };
        let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/abc";
        let details = json!({
            "BackupArn": format!("{arn}/backup/01489602797149-73d8d5bc"),
            "BackupName": "before the move",
            "BackupStatus": "AVAILABLE",
            "BackupType": "SYSTEM",
            "BackupSizeBytes": 40,
            "BackupCreationDateTime": 1_489_602_797.149,
            "BackupExpiryDateTime": 2.0
        });
        assert_eq!(written(|out| write_backup_details(out, &described)), json!({ "BackupDetails": details }));
        let whole = written(|out| write_backup(out, &described, true))["BackupDescription"].take();
        assert_eq!(whole["BackupDetails"]["BackupStatus"], "DELETED");
        let source = &whole["SourceTableDetails"];
        assert_eq!((&source["TableArn"], &source["ItemCount"]), (&json!(arn), &json!(3)));
        assert_eq!(source["KeySchema"][1], json!({ "AttributeName": "sk", "KeyType": "RANGE" }));
        assert_eq!(
            (&source["BillingMode"], &source["ProvisionedThroughput"]["ReadCapacityUnits"]),
            (&json!("PAY_PER_REQUEST"), &json!(0))
        );
        let features = &whole["SourceTableFeatureDetails"];
        assert_eq!(features["GlobalSecondaryIndexes"][0]["IndexName"], "byCity");
        let projection = &features["LocalSecondaryIndexes"][0]["Projection"];
        assert_eq!(projection, &json!({ "ProjectionType": "KEYS_ONLY" }));
        assert_eq!(features["StreamDescription"]["StreamViewType"], "NEW_IMAGE");
        assert_eq!(features["TimeToLiveDescription"]["AttributeName"], "until");
        let list = written(|out| write_backups(out, &[described], Some("last")));
        assert_eq!(list["BackupSummaries"][0]["TableName"], "abc");
        assert_eq!(list["LastEvaluatedBackupArn"], "last");
    }
}
