//! Table operation responses.

use super::indexes::{IndexStatistics, write_indexes, write_key_schema, write_stream};
use super::replicas::{global_status, write_replicas};
use super::{ACCOUNT, member, push, write_list, write_string};
use crate::key::key_attributes;
use evenkeel_model::catalogue::features::IndexStatus;
use evenkeel_model::catalogue::global::GlobalTableRow;
use evenkeel_model::catalogue::{Rates, TableRow, TableStatus, Throughput};
use evenkeel_model::cold::IndirectSort;

pub fn write_list_tables(out: &mut Vec<u8>, names: &[String], more: bool) {
    out.extend_from_slice(b"{\"TableNames\":");
    write_list(out, *b"[]", names, |out, name| write_string(out, name));
    if let Some(last) = names.last().filter(|_| more) {
        member(out, "LastEvaluatedTableName");
        write_string(out, last);
    }
    out.push(b'}');
}

pub struct TableDescription<'a> {
    pub row: &'a TableRow,
    pub items: u64,
    /// Their size, with their rows in local indexes.
    pub bytes: u64,
    /// The figures of its global indexes, in order.
    pub indexes: &'a [IndexStatistics],
    /// The item count and size of its local indexes, in order; empty if unknown.
    pub local_indexes: &'a [(u64, u64)],
    pub source: RestoreSource<'a>,
    /// The KMS key that its SSESpecification named.
    pub sse_key: Option<&'a str>,
    pub global: Option<&'a GlobalTableRow>,
}

/// ARNs of what a table was restored from, as far as they are known.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreSource<'a> {
    pub table: Option<&'a str>,
    pub backup: Option<&'a str>,
}

/// Writes a table's description as the member `name`: `Table` of DescribeTable, `TableDescription` of the others.
pub fn write_table(out: &mut Vec<u8>, name: &str, region: &str, described: &TableDescription<'_>) {
    let TableDescription { row: table, items, bytes, indexes, local_indexes, source, sse_key, global } =
        *described;
    push(out, format_args!("{{\"{name}\":{{\"AttributeDefinitions\":"));
    let mut attributes = key_attributes(table);
    if !(table.features.local.is_empty() && table.features.global.is_empty()) {
        attributes.sort_indirect_by(|a, b| a.name.cmp(&b.name));
    }
    write_list(out, *b"[]", attributes, |out, key| {
        out.extend_from_slice(b"{\"AttributeName\":");
        write_string(out, &key.name);
        push(out, format_args!(",\"AttributeType\":\"{}\"}}", key.key_type.name()));
    });
    out.extend_from_slice(b",\"TableName\":");
    write_string(out, &table.name);
    write_key_schema(out, [&table.schema.partition], &table.schema.sort);
    push(out, format_args!(",\"TableStatus\":\"{}\"", status_of(table, global)));
    member(out, "CreationDateTime");
    write_time(out, table.created_ms);
    write_units(out, table.throughput);
    push(out, format_args!(",\"TableSizeBytes\":{bytes},\"ItemCount\":{items}"));
    push(out, format_args!(",\"TableArn\":\"{}\"", table_arn(region, &table.name)));
    let id = table_uuid(table);
    push(out, format_args!(",\"TableId\":\"{id}\""));
    if let Some(since) = table.on_demand_since_ms {
        let mode = if table.throughput.is_none() { "PAY_PER_REQUEST" } else { "PROVISIONED" };
        push(out, format_args!(",\"BillingModeSummary\":{{\"BillingMode\":\"{mode}\""));
        member(out, "LastUpdateToPayPerRequestDateTime");
        write_time(out, since);
        out.push(b'}');
    }
    write_indexes(out, region, table, indexes, local_indexes);
    write_stream(out, region, table);
    write_settings(out, table);
    write_restored(out, table, source);
    if let Some(global) = global {
        write_replicas(out, global);
    }
    super::replicas::write_strong_replicas(out, region, table);
    if let Some(key) = sse_key {
        out.extend_from_slice(br#","SSEDescription":{"Status":"ENABLED","SSEType":"KMS","KMSMasterKeyArn":"#);
        // Tools compare an ARN with the one that they sent.
        if key.starts_with("arn:") {
            write_string(out, key);
        } else {
            write_string(out, &root_key_arn(region));
        }
        out.push(b'}');
    }
    push(out, format_args!(",\"DeletionProtectionEnabled\":{}}}}}", table.deletion_protection));
}

/// The ARN that stands for the cluster's root key. Rotation does not change it.
pub fn root_key_arn(region: &str) -> String {
    format!("arn:aws:kms:{region}:{ACCOUNT}:key/evenkeel")
}

/// A table's status in DynamoDB's terms. It also reflects indexes: the table cannot be changed while one is not yet
/// placed.
fn status_of(table: &TableRow, global: Option<&GlobalTableRow>) -> &'static str {
    let is_changing = table.features.global.iter().any(|index| index.status == IndexStatus::Creating);
    match table.status {
        TableStatus::Active if is_changing => "UPDATING",
        TableStatus::Active => global.map_or("ACTIVE", global_status),
        status => status.name(),
    }
}

/// Writes a time in seconds since the Unix epoch.
pub(super) fn write_time(out: &mut Vec<u8>, ms: u64) {
    push(out, format_args!("{}.{:03}", ms / 1000, ms % 1000));
}

/// Writes provisioned throughput; 0 for on demand.
pub(super) fn write_units(out: &mut Vec<u8>, throughput: Option<Throughput>) {
    let Throughput { read_units, write_units } =
        throughput.unwrap_or(Throughput { read_units: 0, write_units: 0 });
    push(
        out,
        format_args!(
            ",\"ProvisionedThroughput\":{{\"NumberOfDecreasesToday\":0,\"ReadCapacityUnits\":{read_units},\"WriteCapacityUnits\":{write_units}}}"
        ),
    );
}

/// Writes the restore summary, if the table was restored.
fn write_restored(out: &mut Vec<u8>, table: &TableRow, source: RestoreSource<'_>) {
    let Some(restored) = table.settings.restored else { return };
    let is_in_flight = table.status == TableStatus::Creating;
    push(out, format_args!(",\"RestoreSummary\":{{\"RestoreInProgress\":{is_in_flight}"));
    for (name, arn) in [("SourceTableArn", source.table), ("SourceBackupArn", source.backup)] {
        if let Some(arn) = arn {
            member(out, name);
            write_string(out, arn);
        }
    }
    member(out, "RestoreDateTime");
    write_time(out, restored.at_ms);
    out.push(b'}');
}

/// Writes those of a table's settings that were set.
fn write_settings(out: &mut Vec<u8>, table: &TableRow) {
    let settings = &table.settings;
    if let Some(class) = settings.class {
        push(out, format_args!(",\"TableClassSummary\":{{\"TableClass\":\"{}\"", class.name()));
        if let Some(changed) = settings.class_changed_ms {
            member(out, "LastUpdateDateTime");
            write_time(out, changed);
        }
        out.push(b'}');
    }
    write_on_demand(out, settings.on_demand_max);
    // A new table has its warm throughput as soon as it exists, unless the request set one.
    let status = match (table.status, settings.warm == Rates::default()) {
        (TableStatus::Creating, true) => return,
        (TableStatus::Creating, false) => "UPDATING",
        (TableStatus::Active | TableStatus::Deleting, _) => "ACTIVE",
    };
    write_warm(out, table.warm(), status);
}

/// Writes the warm throughput of a table or index.
pub(super) fn write_warm(out: &mut Vec<u8>, warm: Throughput, status: &str) {
    let Throughput { read_units, write_units } = warm;
    push(
        out,
        format_args!(
            ",\"WarmThroughput\":{{\"ReadUnitsPerSecond\":{read_units},\"WriteUnitsPerSecond\":{write_units},\"Status\":\"{status}\"}}"
        ),
    );
}

pub(super) fn write_on_demand(out: &mut Vec<u8>, rates: Rates) {
    let Rates { read_units, write_units } = rates;
    if read_units.or(write_units).is_none() {
        return;
    }
    out.extend_from_slice(b",\"OnDemandThroughput\":{");
    for (name, units) in [("MaxReadRequestUnits", read_units), ("MaxWriteRequestUnits", write_units)] {
        if let Some(units) = units {
            member(out, name);
            push(out, format_args!("{units}"));
        }
    }
    out.push(b'}');
}

/// The table's UUID, derived from its ID and creation time.
pub fn table_uuid(table: &TableRow) -> String {
    let created = table.created_ms;
    format!(
        "{:08x}-{:04x}-8{:03x}-8{:03x}-{:012x}",
        created >> 16 & 0xFFFF_FFFF,
        created & 0xFFFF,
        table.id.0 >> 60 & 0xFFF,
        table.id.0 >> 48 & 0xFFF,
        table.id.0 & 0xFFFF_FFFF_FFFF
    )
}

/// The ARN of a table; that of the index, if the table is the hidden one of an index.
pub fn table_arn(region: &str, table: &str) -> String {
    let path = table.replacen(':', "/index/", 1);
    format!("arn:aws:dynamodb:{region}:{ACCOUNT}:table/{path}")
}

pub fn write_tags(out: &mut Vec<u8>, table: &TableRow) {
    out.extend_from_slice(b"{\"Tags\":");
    write_list(out, *b"[]", table.tags.iter(), |out, (key, value)| {
        out.extend_from_slice(b"{\"Key\":");
        write_string(out, key);
        out.extend_from_slice(b",\"Value\":");
        write_string(out, value);
        out.push(b'}');
    });
    out.push(b'}');
}

/// Writes the response to DescribeLimits: what the service grants a new account.
pub fn write_limits(out: &mut Vec<u8>) {
    push(
        out,
        format_args!(
            "{{\"AccountMaxReadCapacityUnits\":80000,\"AccountMaxWriteCapacityUnits\":80000,\"TableMaxReadCapacityUnits\":40000,\"TableMaxWriteCapacityUnits\":40000}}"
        ),
    );
}

/// Writes the response to DescribeEndpoints: the address that this request was sent to.
pub fn write_endpoints(out: &mut Vec<u8>, address: &str) {
    out.extend_from_slice(b"{\"Endpoints\":[{\"Address\":");
    write_string(out, address);
    out.extend_from_slice(b",\"CachePeriodInMinutes\":1440}]}");
}
