//! `evenkeel partition`: replica placement, leadership and lag.
//!
//! Each replica is queried directly, and failures are shown. `scrub` rebuilds replicas that differ from the majority,
//! `recover` lets one continue despite data loss, and `release` ends a quarantine. The other subcommands are read-only.

mod reference;
mod release;
mod scrub;
mod settings;

use crate::cluster::client_file;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::{Output, columns, eprint, print, print_json};
use crate::signals::waiting_runtime;
use clap::{Args, Subcommand};
use evenkeel_client_core::{Client, ClientConfig, PartitionDescription, ReplicaDescription, ReplicaReport};
use evenkeel_model::hex::Hex;
use evenkeel_model::{MemberKind, PartitionId, ShardAddr};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct PartitionArguments {
    #[command(subcommand)]
    command: PartitionCommand,
    /// Client configuration file or its directory: the data directory of `evenkeel dev`, or `operator` from `evenkeel
    /// init`.
    #[arg(long, global = true, value_name = "FILE", default_value = "./evenkeel-data/client.toml")]
    #[arg(value_parser = client_file())]
    cluster: PathBuf,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Subcommand, Clone, Debug)]
enum PartitionCommand {
    /// List partitions with their table, leader, replicas and the slowest replica's lag in slots.
    List {
        /// Only this table's partitions.
        #[arg(long)]
        table: Option<String>,
    },
    /// Show a partition's key range and table settings, and each replica's ballot, slots, lag, checksum and sorted runs.
    Describe {
        /// Partition id; 0 is the catalogue.
        partition: u64,
    },
    /// Run a consistency check now. A replica that differs from the majority is rebuilt.
    Scrub {
        /// Partition id or table name.
        #[arg(value_name = "ID|TABLE")]
        what: String,
        /// Also compare with the archive and list the key ranges that differ.
        #[arg(long)]
        reference: bool,
    },
    /// Resume a partition whose only replica is damaged, or that has lost two of its three replicas for good. All other
    /// partitions are repaired automatically.
    Recover {
        /// Partition id; 0 is the catalogue.
        partition: u64,
        /// Confirm that acknowledged writes will be lost. The node's log and `partition describe` show what is missing.
        #[arg(long, required = true)]
        accept_loss: bool,
    },
    /// End the quarantine of a replica that crashed its node repeatedly. Run it on that node's machine, then restart the
    /// node.
    Release {
        /// Partition id, as shown by `evenkeel status`.
        partition: u64,
        /// Data directory of the node, or of `evenkeel dev`. Repeat for several drives.
        #[arg(long, value_name = "DIR", required = true)]
        data: Vec<PathBuf>,
        /// Replace the replica with a new one from the other replicas. It is kept until a majority of them is up.
        #[arg(long)]
        rebuild: bool,
    },
}

pub fn run(arguments: &PartitionArguments) -> Result<(), CommandError> {
    let runtime = waiting_runtime().context(SETUP)?;
    let config = || ClientConfig::from_file(&arguments.cluster).map(ClientConfig::for_operator);
    let output = arguments.output;
    evenkeel_tasks::block_on(&runtime, async {
        match &arguments.command {
            PartitionCommand::List { table } => {
                ask(config()?, async |client| print_list(client, table.as_deref(), output).await).await
            }
            PartitionCommand::Describe { partition } => {
                ask(config()?, async |client| print_one(client, PartitionId(*partition), output).await).await
            }
            PartitionCommand::Scrub { what, reference } => {
                ask(config()?, async |client| scrub::run(client, what, *reference, output).await).await
            }
            // The catalogue itself may be what is to be recovered, and without it no client connects.
            PartitionCommand::Recover { partition, .. } => recover(config()?, *partition, output).await,
            PartitionCommand::Release { partition, data, rebuild } => {
                release::run(PartitionId(*partition), data, *rebuild, output)
            }
        }
    })
}

/// Runs a closure with a connected client.
async fn ask(
    config: ClientConfig,
    question: impl AsyncFnOnce(&Client) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let client = Client::connect(config).await?;
    let done = question(&client).await;
    client.close().await;
    done
}

async fn print_list(client: &Client, table: Option<&str>, output: Output) -> Result<(), CommandError> {
    let mut partitions = client.admin().partitions().await?;
    if let Some(table) = table {
        partitions.retain(|partition| partition.table == *table);
        if partitions.is_empty() {
            return Err(failure!("table {table} does not exist"));
        }
    }
    match output {
        Output::Table => {
            print(&list(&partitions))?;
            unavailable(&partitions).iter().for_each(eprint);
        }
        Output::Json => print_json(&Value::Array(partitions.iter().map(as_json).collect()))?,
    }
    Ok(())
}

async fn print_one(client: &Client, id: PartitionId, output: Output) -> Result<(), CommandError> {
    let partitions = client.admin().partitions().await?;
    let found = partitions.iter().find(|partition| partition.partition == id);
    let missing = || failure!("partition {id} does not exist; {}", present(&partitions));
    let found = found.ok_or_else(missing)?;
    let known = client.partition_settings(id).await;
    let mut runs = Vec::new();
    for replica in &found.replicas {
        let at = ShardAddr { node: replica.node, shard: replica.shard };
        runs.push(match replica.state {
            Ok(_) => client.replica_runs(id, found.generation, at).await.ok(),
            Err(_) => None,
        });
    }
    match output {
        Output::Table => print(&describe(found, &known, &runs))?,
        Output::Json => {
            let mut described = as_json(found);
            described["settings"] = settings::as_json(&known);
            for (index, runs) in runs.iter().enumerate() {
                described["replicas"][index]["runs"] = json!(runs);
            }
            print_json(&described)?;
        }
    }
    Ok(())
}

async fn recover(config: ClientConfig, partition: u64, output: Output) -> Result<(), CommandError> {
    let lost = evenkeel_client_core::accept_loss(config, PartitionId(partition)).await?;
    match output {
        Output::Table => print(&format!("partition {partition} resumes without {lost}\n"))?,
        Output::Json => print_json(&json!({ "partition": partition, "lost": lost }))?,
    }
    Ok(())
}

fn place(replica: &ReplicaDescription) -> String {
    format!("{}/{}", replica.node, replica.shard)
}

/// The replica that reports itself as confirmed leader.
fn leader(partition: &PartitionDescription) -> Option<(&ReplicaDescription, &ReplicaReport)> {
    let reports =
        partition.replicas.iter().filter_map(|replica| Some((replica, replica.state.as_ref().ok()?)));
    reports.filter(|(_, report)| report.leads).max_by_key(|(_, report)| (report.leased, report.ballot))
}

fn list(partitions: &[PartitionDescription]) -> String {
    let row = |partition: &PartitionDescription| {
        let lag = |replica: &ReplicaDescription| match &replica.state {
            Ok(report) => partition.lag(report).to_string(),
            Err(_) => "?".to_owned(),
        };
        [
            partition.partition.to_string(),
            table_name(partition).to_owned(),
            partition.generation.to_string(),
            leader(partition).map_or("none".to_owned(), |(replica, _)| place(replica)),
            partition.replicas.iter().map(place).collect::<Vec<_>>().join(" "),
            partition.replicas.iter().map(lag).collect::<Vec<_>>().join(" "),
        ]
    };
    let rows: Vec<_> = partitions.iter().map(row).collect();
    columns(["PARTITION", "TABLE", "GENERATION", "LEADER", "REPLICAS", "LAG"], &rows)
}

/// Why replicas did not report, one line per shard.
fn unavailable(partitions: &[PartitionDescription]) -> BTreeSet<String> {
    let replicas = partitions.iter().flat_map(|partition| &partition.replicas);
    let line = |replica: &ReplicaDescription| {
        let reason = replica.state.as_ref().err()?;
        Some(format!("?: {} is unavailable: {reason}", place(replica)))
    };
    replicas.filter_map(line).collect()
}

fn table_name(partition: &PartitionDescription) -> &str {
    if partition.partition == PartitionId::CATALOGUE { "(catalogue)" } else { &partition.table }
}

fn present(partitions: &[PartitionDescription]) -> String {
    const LISTED_MAX: usize = 10;
    let named = |partition: &PartitionDescription| {
        format!("{} ({})", partition.partition, table_name(partition).trim_matches(['(', ')']))
    };
    let names: Vec<String> = partitions.iter().take(LISTED_MAX).map(named).collect();
    match partitions.len() {
        0 | 1 => format!("the only partition is {}, because there are no tables yet", names.join("")),
        2..=LISTED_MAX => format!("there are {}", names.join(", ")),
        count => {
            format!("there are {count}, among them {}; `evenkeel partition list` shows all", names.join(", "))
        }
    }
}

fn describe(
    partition: &PartitionDescription,
    known: &settings::LeaderSettings,
    runs: &[Option<u64>],
) -> String {
    let bound = |key: &[u8]| if key.is_empty() { "-".to_owned() } else { Hex(key).to_string() };
    let head = format!(
        "partition {} of table {}, generation {}\nencoded keys from {} to {}\n{}\n\n",
        partition.partition,
        table_name(partition),
        partition.generation,
        bound(&partition.lower),
        partition.upper.as_deref().map_or("-".to_owned(), bound),
        settings::as_text(known),
    );
    let row = |(replica, runs): (&ReplicaDescription, &Option<u64>)| {
        let place = [place(replica), replica.zone.clone()];
        let report = match &replica.state {
            Err(reason) => {
                let unknown = std::array::from_fn::<String, 10, _>(|_| "?".to_owned());
                return join(place, [&[format!("unavailable: {reason}")][..], &unknown].concat());
            }
            Ok(report) => report,
        };
        let fields = vec![
            role(replica, report).to_owned(),
            report.member.to_string(),
            ballot(report),
            report.applied.to_string(),
            report.end.to_string(),
            report.mark.map_or("-".to_owned(), |(slot, _)| slot.to_string()),
            report.mark.map_or("-".to_owned(), |(_, hash)| format!("{hash:032x}")),
            partition.lag(report).to_string(),
            report.items.to_string(),
            report.bytes.to_string(),
            runs.map_or("?".to_owned(), |runs| runs.to_string()),
        ];
        join(place, fields)
    };
    let rows: Vec<[String; 13]> = partition.replicas.iter().zip(runs).map(row).collect();
    let place = ["REPLICA", "ZONE"];
    let fields = [
        "ROLE", "MEMBER", "BALLOT", "APPLIED", "END", "CHECKED", "CHECKSUM", "LAG", "ITEMS", "BYTES", "RUNS",
    ];
    head + &columns(join(place, fields.into()), &rows)
}

fn join<T: Default>(place: [T; 2], fields: Vec<T>) -> [T; 13] {
    let mut cells = place.into_iter().chain(fields);
    std::array::from_fn(|_| cells.next().unwrap_or_default())
}

fn role(replica: &ReplicaDescription, report: &ReplicaReport) -> &'static str {
    match (report.leads, report.leased) {
        (true, true) => "leader",
        (true, false) => "leader without lease",
        (false, _) if replica.kind == MemberKind::Log => "log replica",
        (false, _) => "follower",
    }
}

fn ballot(report: &ReplicaReport) -> String {
    format!("{}.{}", report.ballot.round, report.ballot.replica)
}

pub fn as_json(partition: &PartitionDescription) -> Value {
    let replica = |replica: &ReplicaDescription| {
        let mut row = json!({ "node": replica.node.0, "shard": replica.shard.0, "zone": replica.zone });
        let fields = match &replica.state {
            Err(reason) => json!({ "away": reason }),
            Ok(report) => json!({
                "role": role(replica, report),
                "member": report.member,
                "ballot": ballot(report),
                "applied": report.applied.0,
                "end": report.end.0,
                "mark": report.mark.map(|(slot, _)| slot.0),
                "content": report.mark.map(|(_, hash)| format!("{hash:032x}")),
                "lag": partition.lag(report),
                "items": report.items,
                "bytes": report.bytes,
            }),
        };
        let fields = fields.as_object().cloned().unwrap_or_default();
        row.as_object_mut().expect("made as an object above").extend(fields);
        row
    };
    json!({
        "partition": partition.partition.0,
        "table": partition.table,
        "generation": partition.generation.0,
        "lower": Hex(&partition.lower).to_string(),
        "upper": partition.upper.as_deref().map(|upper| Hex(upper).to_string()),
        "leader": leader(partition).map(|(replica, _)| json!({ "node": replica.node.0, "shard": replica.shard.0 })),
        "replicas": partition.replicas.iter().map(replica).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{Ballot, Generation, NodeId, ShardId, Slot};

    #[test]
    fn a_log_replica_is_not_shown_as_empty() {
        let report = ReplicaReport {
            member: 4,
            leads: false,
            leased: false,
            leader: None,
            ballot: Ballot { round: 1, replica: 1 },
            applied: Slot(9),
            end: Slot(9),
            mark: None,
            items: 0,
            bytes: 0,
        };
        let role = |kind| {
            let (node, shard, zone) = (NodeId(4), ShardId(0), "a".to_owned());
            role(&ReplicaDescription { node, shard, zone, kind, state: Ok(report) }, &report)
        };
        assert_eq!((role(MemberKind::Storage), role(MemberKind::Log)), ("follower", "log replica"));
    }

    #[test]
    fn an_unavailable_replica_is_reported_once_with_the_reason() {
        let replica = |node, reason: &str| ReplicaDescription {
            node: NodeId(node),
            shard: ShardId(0),
            zone: "a".to_owned(),
            kind: MemberKind::Storage,
            state: Err(reason.to_owned()),
        };
        let partition = |number| PartitionDescription {
            partition: PartitionId(number),
            table: "t".to_owned(),
            generation: Generation(1),
            lower: Vec::new(),
            upper: None,
            replicas: vec![replica(2, "its certificate has expired"), replica(3, "no answer")],
        };
        let expected =
            ["?: 2/0 is unavailable: its certificate has expired", "?: 3/0 is unavailable: no answer"];
        assert!(unavailable(&[partition(1), partition(2)]).iter().eq(expected));
    }

    #[test]
    fn a_missing_partition_error_lists_existing_ones() {
        let partition = |number: u64| PartitionDescription {
            partition: PartitionId(number),
            table: if number == 0 { String::new() } else { format!("t{number}") },
            generation: Generation(1),
            lower: Vec::new(),
            upper: None,
            replicas: Vec::new(),
        };
        let message = |count: u64| present(&(0..count).map(partition).collect::<Vec<_>>());
        assert_eq!(message(1), "the only partition is 0 (catalogue), because there are no tables yet");
        assert_eq!(message(3), "there are 0 (catalogue), 1 (t1), 2 (t2)");
        assert!(message(40).starts_with("there are 40, among them 0 (catalogue), 1 (t1)"), "{}", message(40));
        assert!(message(40).ends_with("9 (t9); `evenkeel partition list` shows all"), "{}", message(40));
    }
}
