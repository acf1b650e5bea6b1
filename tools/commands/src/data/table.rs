//! `evenkeel table`: creates, lists, describes, updates and deletes tables, and shows their hot keys.

use super::discard_stream::{self, DiscardArguments};
use super::features::{self, IndexCommand};
use super::{hot, quota, recovery};
use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::import::key_attribute;
use crate::output::{Output, columns, print, print_json, size, span};
use clap::{Args, Subcommand};
use evenkeel_client_core::{Client, CreateTable, Recovery, StreamChange};
use evenkeel_model::catalogue::features::{GlobalIndex, LocalIndex};
use evenkeel_model::catalogue::{
    LEADER_ZONE_TAG, SettingsChange, TableRow, TableStatus, Throughput, is_hidden,
};
use evenkeel_model::{KeyAttribute, KeySchema};
use evenkeel_process::system::now_ms;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// How long a new table is waited for. If it takes longer, it is shown as CREATING.
const ACTIVE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Subcommand, Clone, Debug)]
pub enum TableCommand {
    /// Create a table and wait until it is active.
    Create(CreateArguments),
    /// List the tables.
    List {
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Show a table's keys, settings and size.
    Describe {
        /// Table name.
        name: String,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Show a table's hottest partitions and keys, and the action the cluster takes.
    ///
    /// Figures cover the last ten seconds. Keys are listed only for the busiest partitions.
    Hot {
        /// Table name.
        name: String,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Add and delete global and vector indexes.
    #[command(subcommand)]
    Index(IndexCommand),
    /// Enable or disable time to live (TTL).
    #[command(name = "ttl")]
    Expiry {
        /// Table name.
        name: String,
        /// Attribute that holds the expiry time, in Unix epoch seconds.
        #[arg(required_unless_present = "off")]
        attribute: Option<String>,
        /// Disable TTL.
        #[arg(long, conflicts_with = "attribute")]
        off: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Enable or disable the table's stream, which keeps changes for 24 hours.
    Stream {
        /// Table name.
        name: String,
        /// Stream view type: keys-only, new-image, old-image or new-and-old-images; or off.
        #[arg(value_name = "VIEW-TYPE", value_parser = features::stream_change)]
        stream: StreamChange,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Permanently discard the table's stream records, to free disk space.
    ///
    /// This covers its enabled, disabled and replaced streams. Readers that have missed records get
    /// TrimmedDataAccessException. Items, indexes, backups and other regions are unaffected.
    DiscardStream(DiscardArguments),
    /// Set, show or clear the preferred zone for the leaders of a table and its indexes.
    ///
    /// Writes and consistent reads from that zone then save a round trip between zones. Failover is unaffected.
    LeaderZone {
        /// Table name.
        name: String,
        /// The zone; omit it to show the setting.
        zone: Option<String>,
        /// Clear the setting, and spread the leaders over all zones.
        #[arg(long, conflicts_with = "zone")]
        off: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Set, show or remove storage quotas.
    ///
    /// A table that has reached its quota rejects the writes that would grow it. Reads and deletes still work.
    Quota(quota::QuotaArguments),
    /// Enable or disable point-in-time recovery.
    Recovery {
        /// Table name.
        name: String,
        /// How far back the table can be restored, from 1 to 35 days.
        #[arg(required_unless_present = "off")]
        days: Option<u16>,
        /// Disable recovery, which discards its history. This needs no archive.
        #[arg(long, conflicts_with = "days")]
        off: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Permanently delete a table and all its items.
    ///
    /// On a terminal, asks for confirmation. A table with point-in-time recovery leaves a system backup for 35 days.
    Delete {
        /// Table name.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

#[derive(Args, Clone, Debug)]
pub struct CreateArguments {
    /// Table name: 3 to 255 characters from a-z, A-Z, 0-9, _, . and -
    name: String,
    /// Partition key attribute; the default type is S.
    #[arg(long, value_name = "NAME[:S|N|B]", value_parser = key_attribute)]
    partition_key: KeyAttribute,
    /// Sort key attribute; the default type is S.
    #[arg(long, value_name = "NAME[:S|N|B]", value_parser = key_attribute)]
    sort_key: Option<KeyAttribute>,
    /// Global secondary index; may be repeated. The default key type is S.
    #[arg(long = "index", value_name = "NAME=KEY[,SORT-KEY]", value_parser = features::index)]
    indexes: Vec<GlobalIndex>,
    /// Local secondary index; may be repeated.
    #[arg(long = "local-index", value_name = "NAME=SORT-KEY", value_parser = features::local_index, requires = "sort_key")]
    local_indexes: Vec<LocalIndex>,
    /// Enable deletion protection; disable it with UpdateTable.
    #[arg(long)]
    protect: bool,
    /// Preferred zone for the leaders of the table and its indexes [default: all zones].
    #[arg(long, value_name = "ZONE")]
    leader_zone: Option<String>,
    /// A tag; may be repeated.
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = tag)]
    tags: Vec<(String, String)>,
    /// Provisioned read capacity units [default: on demand].
    #[arg(long, value_name = "UNITS", requires = "write_units")]
    read_units: Option<u64>,
    /// Provisioned write capacity units.
    #[arg(long, value_name = "UNITS", requires = "read_units")]
    write_units: Option<u64>,
    #[command(flatten)]
    cluster: ClusterArguments,
}

fn tag(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected a key and a value, as in team=sea")?;
    Ok((key.to_owned(), value.to_owned()))
}

pub fn run(command: &TableCommand) -> Result<(), CommandError> {
    match command {
        TableCommand::Create(arguments) => arguments.cluster.ask(async |client| {
            let created = arguments.create(client).await?;
            print_one(&until_active(client, created).await?, Some((0, 0)), arguments.cluster.output)
        }),
        TableCommand::List { cluster } => cluster.ask(async |client| {
            let mut tables = client.tables().await?;
            tables.retain(|row| !is_hidden(&row.name));
            match cluster.output {
                Output::Table => print(&list(&tables))?,
                Output::Json => {
                    print_json(&Value::Array(tables.iter().map(|row| as_json(row, None)).collect()))?;
                }
            }
            Ok(())
        }),
        TableCommand::Describe { name, cluster } => cluster.ask(async |client| {
            let row = client.describe_table(name).await?;
            let counts = match row.status {
                TableStatus::Active => Some(client.table_counts(&row).await?),
                TableStatus::Creating | TableStatus::Deleting => None,
            };
            print_with(&row, counts, recovery::read(client, name).await?, cluster.output)
        }),
        TableCommand::Hot { name, cluster } => cluster.ask(async |client| {
            let partitions = hot::by_load(client.heat(name).await?);
            let table = client.describe_table(name).await?;
            match cluster.output {
                Output::Table => print(&hot::text(&partitions, &table))?,
                Output::Json => print_json(&hot::as_json(&partitions, &table.schema)?)?,
            }
            Ok(())
        }),
        TableCommand::Index(command) => {
            features::run(command, |row, cluster| print_one(row, None, cluster.output))
        }
        TableCommand::Expiry { name, attribute, cluster, .. } => cluster.ask(async |client| {
            print_one(&features::expire(client, name, attribute.as_deref()).await?, None, cluster.output)
        }),
        TableCommand::Stream { name, stream, cluster } => cluster.ask(async |client| {
            print_one(&features::stream(client, name, *stream).await?, None, cluster.output)
        }),
        TableCommand::Quota(arguments) => quota::run(arguments),
        TableCommand::DiscardStream(arguments) => discard_stream::run(arguments),
        TableCommand::LeaderZone { name, zone, off, cluster } => cluster.ask(async |client| {
            let row = if zone.is_some() || *off {
                client.set_leader_zone(name, zone.as_deref()).await?
            } else {
                client.describe_table(name).await?
            };
            match (cluster.output, row.preferred_zone(|_| true)) {
                (Output::Table, Some(zone)) => {
                    print(&format!("table {name} prefers leaders in zone {zone}\n"))?
                }
                (Output::Table, None) => print(&format!("table {name} has no leader zone\n"))?,
                (Output::Json, _) => print_json(&as_json(&row, None))?,
            }
            Ok(())
        }),
        TableCommand::Recovery { name, days, cluster, .. } => cluster.ask(async |client| {
            let recovery = recovery::change(client, name, *days).await?;
            print_with(&client.describe_table(name).await?, None, Some(recovery), cluster.output)
        }),
        TableCommand::Delete { name, yes, cluster } => cluster.ask(async |client| {
            let row = recovery::delete_table(client, name, *yes).await?;
            match cluster.output {
                Output::Table => print(&format!("table {} is deleted\n", row.name))?,
                Output::Json => print_json(&as_json(&row, None))?,
            }
            Ok(())
        }),
    }
}

impl CreateArguments {
    async fn create(&self, client: &Client) -> Result<TableRow, CommandError> {
        let table = self.table();
        if self.indexes.is_empty() && self.local_indexes.is_empty() {
            return Ok(client.create_table(table).await?);
        }
        let features = features::table_features(&self.indexes, &self.local_indexes);
        // Each index gets the throughput of its table, if that has any.
        Ok(client.create_full_table(table, SettingsChange::default(), &features, Vec::new()).await?)
    }

    fn table(&self) -> CreateTable {
        let throughput = |(read_units, write_units)| Throughput { read_units, write_units };
        let leader_zone = self.leader_zone.clone().map(|zone| (LEADER_ZONE_TAG.to_owned(), zone));
        CreateTable {
            name: self.name.clone(),
            schema: KeySchema { partition: self.partition_key.clone(), sort: self.sort_key.clone() },
            throughput: self.read_units.zip(self.write_units).map(throughput),
            deletion_protection: self.protect,
            tags: self.tags.iter().cloned().chain(leader_zone).collect(),
        }
    }
}

async fn until_active(client: &Client, created: TableRow) -> Result<TableRow, CommandError> {
    let (mut row, began) = (created, Instant::now());
    while row.status == TableStatus::Creating && began.elapsed() < ACTIVE_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        row = client.describe_table(&row.name).await?;
    }
    Ok(row)
}

/// Prints a table, with how many items and bytes it holds, if that is known.
fn print_one(row: &TableRow, counts: Option<(u64, u64)>, output: Output) -> Result<(), CommandError> {
    print_with(row, counts, None, output)
}

/// The same with its point-in-time recovery, if that is known.
fn print_with(
    row: &TableRow,
    counts: Option<(u64, u64)>,
    recovery: Option<Recovery>,
    output: Output,
) -> Result<(), CommandError> {
    match output {
        Output::Table => print(&description(row, counts, recovery, now_ms()))?,
        Output::Json => {
            let mut table = as_json(row, counts);
            if let Some(recovery) = &recovery {
                table["recovery"] = recovery::as_json(recovery);
            }
            print_json(&table)?;
        }
    }
    Ok(())
}

fn key(attribute: &KeyAttribute) -> String {
    format!("{}:{}", attribute.name, attribute.key_type.name())
}

fn billing(row: &TableRow) -> String {
    match row.throughput {
        None => "on demand".to_owned(),
        Some(Throughput { read_units, write_units }) => {
            format!("{read_units} read and {write_units} write units per second")
        }
    }
}

fn list(tables: &[TableRow]) -> String {
    let row = |row: &TableRow| {
        let sort = row.schema.sort.as_ref().map_or("-".to_owned(), key);
        [row.name.clone(), row.status.name().to_owned(), key(&row.schema.partition), sort, billing(row)]
    };
    let rows: Vec<_> = tables.iter().map(row).collect();
    columns(["TABLE", "STATUS", "PARTITION KEY", "SORT KEY", "BILLING"], &rows)
}

fn description(
    row: &TableRow,
    counts: Option<(u64, u64)>,
    recovery: Option<Recovery>,
    now_ms: u64,
) -> String {
    let regions: Vec<String> =
        row.region_roles().map(|(role, region)| format!("{region} ({})", role.name())).collect();
    let tags: Vec<String> = row.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let lines = [
        ("status", Some(row.status.name().to_owned())),
        ("partition key", Some(key(&row.schema.partition))),
        ("sort key", row.schema.sort.as_ref().map(key)),
        ("items", counts.map(|(items, _)| items.to_string())),
        ("size", counts.map(|(_, bytes)| size(bytes))),
        ("billing", Some(billing(row))),
        ("created", Some(format!("{} ago", span(now_ms.saturating_sub(row.created_ms))))),
        ("protected", row.deletion_protection.then(|| "from deletion".to_owned())),
        ("recovery", recovery.as_ref().map(recovery::text)),
        ("regions", (!regions.is_empty()).then(|| format!("{}; STRONG", regions.join(", ")))),
        ("leader zone", row.preferred_zone(|_| true).map(str::to_owned)),
        ("tags", (!tags.is_empty()).then(|| tags.join(", "))),
    ];
    let present = lines.into_iter().filter_map(|(what, value)| Some([what.to_owned(), value?]));
    columns(["table", &row.name], &present.chain(features::describe(&row.features)).collect::<Vec<_>>())
}

/// A table as JSON, with its item and byte counts if known.
pub fn as_json(row: &TableRow, counts: Option<(u64, u64)>) -> Value {
    let key = |key: &KeyAttribute| json!({ "name": key.name, "type": key.key_type.name() });
    let mut table = json!({
        "table": row.name,
        "status": row.status.name(),
        "partition_key": key(&row.schema.partition),
        "sort_key": row.schema.sort.as_ref().map(key),
        "items": counts.map(|(items, _)| items),
        "bytes": counts.map(|(_, bytes)| bytes),
        "read_units": row.throughput.map(|units| units.read_units),
        "write_units": row.throughput.map(|units| units.write_units),
        "created_ms": row.created_ms,
        "deletion_protection": row.deletion_protection,
        "leader_zone": row.preferred_zone(|_| true),
        "tags": row.tags,
    });
    for (name, value) in features::as_json(&row.features) {
        table[name] = value;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::super::keys::tests::table;
    use super::*;

    #[test]
    fn a_description_lists_enabled_features() {
        let mut row = table("ship:S", None);
        let minutes = |minutes: u64| minutes * 60_000;
        let text = description(&row, Some((2, 3 << 20)), None, minutes(5));
        assert_eq!(
            text,
            "table          voyages\n\
             status         ACTIVE\n\
             partition key  ship:S\n\
             items          2\n\
             size           3.0 MiB\n\
             billing        on demand\n\
             created        5 min ago\n"
        );
        row.deletion_protection = true;
        row.tags.insert("team".to_owned(), "sea".to_owned());
        row.throughput = Some(Throughput { read_units: 5, write_units: 6 });
        row.schema.sort = table("a:S", Some("leg:N")).schema.sort;
        let text = description(&row, None, None, 0);
        for line in ["sort key       leg:N", "protected      from deletion", "tags           team=sea"] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        assert!(list(&[row.clone()]).ends_with("5 read and 6 write units per second\n"));
        let actual = as_json(&row, Some((2, 9)));
        assert_eq!(
            (&actual["sort_key"]["type"], &actual["items"], &actual["tags"]["team"]),
            (&json!("N"), &json!(2), &json!("sea"))
        );
    }
}
