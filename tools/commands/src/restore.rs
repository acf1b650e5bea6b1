//! `evenkeel restore`: restores one table to a point in time, or a lost cluster, from an archive.

mod backup;
mod cluster;
mod cut;
mod deleted;
mod point;
mod policies;
mod target;
mod users;

use crate::archive::{parse_moment, shown_moment};
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, eprint, print, print_json};
use backup::BackupRestore;
use clap::{Args, Subcommand};
use cluster::ClusterRestore;
use deleted::DeletedTable;
use evenkeel_client_core::{Client, CreateTable, Error, RestoreTable, Restoring, index_tables};
use evenkeel_model::catalogue::features::IndexStatus;
use evenkeel_model::catalogue::{
    LEADER_ZONE_TAG, Restored, SettingsChange, TableFeatures, TableRow, TableStatus,
};
use evenkeel_model::{JobId, NodeStatus, Part, Timestamp};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use std::convert::Infallible;
use std::time::{Duration, Instant};

pub use cluster::missing_features;
pub use cut::{Cut, tables_as_of};
pub use policies::{restore_cluster_settings, restore_table_policies};
pub use target::TargetArguments;
pub use users::{UserArguments, restore_user};

/// Tables that the new cluster's canaries create by themselves.
pub const MONITORING_TABLES: [&str; 2] = [evenkeel_availability::TABLE, evenkeel_availability::CANARY_TABLE];
const NS_PER_MS: u64 = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long progress polls may keep failing; longer than an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the archive may take to get the last entries of a table.
const CUT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a restore waits for the archive before it asks why.
const WAIT_SHOWN_AFTER: Duration = Duration::from_secs(3);
/// Nodes check once per second whether an on-demand archive was started, so one poll proves nothing.
const ARCHIVE_START_POLLS: usize = 5;

#[derive(Args, Clone, Debug)]
pub struct RestoreArguments {
    #[command(subcommand)]
    command: RestoreCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum RestoreCommand {
    /// Restore a table to a point in time, as a new table.
    ///
    /// Keys, indexes and throughput are restored; tags, stream and TTL settings are not. A deleted table is restored
    /// from its system backup.
    Table {
        /// Source table.
        source: String,
        /// The name of the new table.
        target: String,
        /// Restore time, as in 2026-08-01T12:00:00Z [default: now, or a deleted table's system backup].
        #[arg(long, value_name = "TIME", value_parser = parse_moment)]
        at: Option<Timestamp>,
        /// The id of a system backup, which selects one of several tables that had this name.
        #[arg(long, value_name = "ID")]
        backup: Option<JobId>,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Create a table from a backup of any cluster, which need not exist any more.
    Backup(BackupRestore),
    /// Restore the users, tables and backups of a lost cluster into a new one.
    ///
    /// Existing data is left unchanged, so running it again resumes an interrupted restore. Secret access keys are
    /// encrypted: the new routers need the lost cluster's key file.
    Cluster(ClusterRestore),
}

/// A failure whose message already names the table.
#[derive(Debug, thiserror::Error)]
#[error("table {table} was not restored: {reason}")]
struct NotRestored {
    table: String,
    reason: String,
}

pub fn run(arguments: &RestoreArguments) -> Result<(), CommandError> {
    let cluster = match &arguments.command {
        RestoreCommand::Table { cluster, .. } => cluster,
        RestoreCommand::Cluster(restore) => &restore.cluster,
        RestoreCommand::Backup(restore) => &restore.cluster,
    };
    cluster.ask(async |client| match &arguments.command {
        RestoreCommand::Table { source, target, at, backup, cluster } => {
            match DeletedTable::find(client, source, *at, *backup).await? {
                Some(deleted) => deleted.restore(client, target, *at, cluster.output).await,
                None => restore_table(client, (source, target), *at, cluster.output).await,
            }
        }
        RestoreCommand::Cluster(restore) => restore.run(client).await,
        RestoreCommand::Backup(restore) => restore.run(client).await,
    })
}

async fn restore_table(
    client: &Client,
    (source, target): (&str, &str),
    at: Option<Timestamp>,
    output: Output,
) -> Result<(), CommandError> {
    let waiting_client = client.within(CUT_TIMEOUT);
    let cut = tokio::select! {
        cut = waiting_client.cut_table(source, at) => cut?,
        never = explain_wait(client, source) => match never {},
        true = is_archive_idle(client) => {
            return Err(failure!(
                "table {source} cannot be restored, because the archive has not started; create a backup or enable \
                 point-in-time recovery first"
            ));
        }
    };
    let (is_copy, name) = (true, target.to_owned());
    let capacity = index_tables::capacity(&cut.table, &index_tables::read(client, &cut.table).await?);
    let order = order(&TableRow { name, ..cut.table }, is_copy, cut.time, cut.parts);
    index_tables::restore(client, order, capacity).await?;
    until_active(client, target).await?;
    print_restored((source, target), cut.time, output)
}

/// Prints what a restore point waits for, whenever that changes.
async fn explain_wait(client: &Client, table: &str) -> Infallible {
    let mut shown = String::new();
    loop {
        tokio::time::sleep(WAIT_SHOWN_AFTER).await;
        if let Some(message) = client.archive_wait_reason(table).await
            && message != shown
        {
            eprint(&message);
            shown = message;
        }
    }
}

/// Whether every shard still waits for the first use of an on-demand archive, so that no restore point can complete.
async fn is_archive_idle(client: &Client) -> bool {
    for _ in 0..ARCHIVE_START_POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(shards) = client.archive_states().await else { return false };
        if !shards.iter().all(|shard| shard.state.as_ref().is_ok_and(|state| !state.is_on)) {
            return false;
        }
    }
    true
}

fn print_restored(
    (source, target): (&str, &str),
    time: Timestamp,
    output: Output,
) -> Result<(), CommandError> {
    let at = shown_moment(time);
    match output {
        Output::Table => print(&format!("table {target} restored from {source} as of {at}\n"))?,
        Output::Json => print_json(&json!({ "table": target, "source": source, "at": at }))?,
    }
    Ok(())
}

/// A restore request modelled on `row`, without stream and TTL. A copy also omits tags and deletion protection.
fn order(row: &TableRow, is_copy: bool, time: Timestamp, parts: Vec<Part>) -> RestoreTable {
    let (table, settings) = definition(row, is_copy);
    let features = TableFeatures { stream: None, expiry: None, ..kept_features(row) };
    let has_indexes = !features.local.is_empty() || !features.global.is_empty();
    RestoreTable {
        table,
        settings,
        features: if has_indexes { features.encode() } else { Vec::new() },
        restored: Restored { source: row.id, at_ms: time.0 / NS_PER_MS },
        parts,
    }
}

/// Removes a leader zone that the new cluster lacks, because CreateTable would reject it.
pub async fn without_unknown_zone(client: &Client, mut table: CreateTable) -> Result<CreateTable, Error> {
    let Some(at) = table.tags.iter().position(|(key, _)| key == LEADER_ZONE_TAG) else { return Ok(table) };
    let nodes = client.admin().cluster_state().await?.nodes;
    if !nodes.iter().any(|node| node.life != NodeStatus::Gone && node.address.zone == table.tags[at].1) {
        let (_, zone) = table.tags.remove(at);
        eprint(format_args!("table {} loses its leader zone: this cluster has no zone {zone}", table.name));
    }
    Ok(table)
}

/// The definition and settings of a table like `row`, without table features.
pub fn definition(row: &TableRow, is_copy: bool) -> (CreateTable, SettingsChange) {
    let table = CreateTable {
        name: row.name.clone(),
        schema: row.schema.clone(),
        throughput: row.throughput,
        deletion_protection: row.deletion_protection && !is_copy,
        tags: if is_copy { Vec::new() } else { row.tags.clone().into_iter().collect() },
    };
    let settings = SettingsChange {
        class: row.settings.class,
        on_demand_max: row.settings.on_demand_max,
        warm: row.settings.warm,
    };
    (table, settings)
}

/// A table's features, excluding indexes that were being deleted.
pub fn kept_features(row: &TableRow) -> TableFeatures {
    let mut features = row.features.clone();
    features.global.retain(|index| index.status != IndexStatus::Deleting);
    features
}

/// Waits until a restoring table is active and returns its row.
async fn until_active(client: &Client, table: &str) -> Result<TableRow, CommandError> {
    let style = ProgressStyle::with_template("{prefix}  {bar:30} {bytes} of {total_bytes}  {msg}");
    // Shown on a terminal only.
    let bar =
        ProgressBar::new(0).with_style(style.expect("the template is right")).with_prefix(table.to_owned());
    let mut last_ok = Instant::now();
    loop {
        let state = client.restoring(table).await;
        match client.describe_table(table).await {
            Ok(row) if row.status == TableStatus::Active => {
                bar.finish_and_clear();
                return Ok(row);
            }
            Ok(_) => last_ok = Instant::now(),
            Err(Error::TableNotFound { .. }) => {
                // The last status may predate the end of the restore.
                let waiting = client.restoring(table).await.map(|state| state.waits.join("; "));
                let waiting = waiting.unwrap_or_default();
                let reason =
                    if waiting.is_empty() { "see the nodes' logs for the cause".to_owned() } else { waiting };
                return Err(NotRestored { table: table.to_owned(), reason }.into());
            }
            // The catalogue may be electing a leader.
            Err(error) if last_ok.elapsed() > RETRY_TIMEOUT => return Err(error.into()),
            Err(_) => {}
        }
        if let Ok(Restoring { partitions, whole, bytes, bytes_done, waits, .. }) = state {
            bar.set_length(bytes);
            bar.set_position(bytes_done);
            let waits: String = waits.first().map(|first| format!(", {first}")).unwrap_or_default();
            bar.set_message(format!("{whole} of {partitions} partitions have enough replicas{waits}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::Throughput;
    use evenkeel_model::catalogue::features::{Expiry, GlobalIndex, IndexKind, Stream, StreamView};
    use evenkeel_model::index::{IndexKey, Projection};
    use evenkeel_model::{KeyAttribute, KeySchema, KeyType, TableId};

    /// A table with every feature.
    pub(super) fn table() -> TableRow {
        let index = |name: &str, status| GlobalIndex {
            name: name.to_owned(),
            table: TableId(9),
            status,
            made_ms: 1,
            kind: IndexKind::Secondary(IndexKey { partition: Vec::new(), sort: Vec::new() }),
            projection: Projection::All,
        };
        let partition = KeyAttribute { name: "name".to_owned(), key_type: KeyType::S };
        TableRow {
            version: 5,
            created_ms: 1,
            throughput: Some(Throughput { read_units: 5, write_units: 6 }),
            deletion_protection: true,
            tags: [("team".to_owned(), "sea".to_owned())].into(),
            features: TableFeatures {
                version: 5,
                global: vec![index("port", IndexStatus::Active), index("old", IndexStatus::Deleting)],
                stream: Some(Stream { view: StreamView::KeysOnly, since: 2, made_ms: 3, is_on: true }),
                expiry: Some(Expiry { attribute: "until".to_owned() }),
                ..TableFeatures::default()
            },
            ..TableRow::new(TableId(7), "ships", KeySchema { partition, sort: None })
        }
    }

    #[test]
    fn kept_indexes_keep_their_own_capacity() {
        let throughput = Some(Throughput { read_units: 7, write_units: 8 });
        let mut index = TableRow { throughput, ..TableRow::new(TableId(9), "ships:port", table().schema) };
        index.settings.warm.read_units = Some(13_000);
        let settings = SettingsChange { warm: index.settings.warm, ..SettingsChange::default() };
        let capacity = index_tables::capacity(&table(), &[table(), index]);
        assert_eq!(capacity.throughputs, [("port".to_owned(), throughput)]);
        assert_eq!(capacity.settings, [("port".to_owned(), settings)]);
    }

    #[test]
    fn a_restore_starts_with_indexes_but_no_stream_or_ttl() {
        let time = Timestamp(5 * NS_PER_MS);
        let [copy, same] = [true, false].map(|is_copy| order(&table(), is_copy, time, Vec::new()));
        for (order, is_copy) in [(&copy, true), (&same, false)] {
            let features = TableFeatures::decode(&order.features).unwrap();
            let indexes: Vec<&str> = features.global.iter().map(|index| index.name.as_str()).collect();
            assert_eq!(indexes, ["port"]);
            assert!(features.stream.is_none() && features.expiry.is_none());
            assert_eq!((order.table.tags.is_empty(), order.table.deletion_protection), (is_copy, !is_copy));
            assert_eq!(order.restored, Restored { source: TableId(7), at_ms: 5 });
        }
        let plain = TableRow { features: TableFeatures::default(), ..table() };
        assert!(order(&plain, false, time, Vec::new()).features.is_empty());
    }
}
