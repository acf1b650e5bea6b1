//! `evenkeel audit`: reads and verifies the audit log, and selects the tables with data events.

mod show;
mod source;
mod verify;

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, columns, eprint, print, print_json, size};
use clap::{Args, Subcommand};
use evenkeel_audit::{Event, Identity, KEYS_SUFFIX, SELECTION_PREFIX, Source, Trail};
use evenkeel_authentication::Session;
use evenkeel_client_core::Client;
use evenkeel_process::system::now_ms;
use serde_json::{Map, json};
use source::{SourceArguments, head};

#[derive(Args)]
pub struct AuditArguments {
    #[command(subcommand)]
    command: AuditCommand,
}

#[derive(Subcommand)]
enum AuditCommand {
    /// Print events, oldest first. With `-o json`, each is one line of JSON.
    Show(Box<show::ShowArguments>),
    /// Check that no event was changed or removed, and print the last hash of each trail.
    ///
    /// Checks the events in the cluster and in its archive, and that both agree. Prints one line per problem and exits
    /// with status 1 if there is any.
    Verify(Box<SourceArguments>),
    /// Show how many events are stored and archived, and which tables record data events.
    Status(ClusterArguments),
    /// Record data events for a table: who reads and writes its items, indexes and stream.
    Enable {
        /// The table.
        table: String,
        /// Which requests to record.
        #[arg(long, default_value = "all", value_parser = ["all", "read", "write"])]
        events: String,
        /// Include item keys, with one event per item.
        #[arg(long)]
        keys: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Stop recording data events for a table. Management actions and denials are always recorded.
    Disable {
        /// The table.
        table: String,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

pub fn run(arguments: &AuditArguments) -> Result<(), CommandError> {
    match &arguments.command {
        AuditCommand::Show(show) => show.source.open(async |source| show::run(source, show).await),
        AuditCommand::Verify(arguments) => {
            arguments.open(async |source| verify::run(source, arguments).await)
        }
        AuditCommand::Status(cluster) => {
            Ok(cluster.ask(async |client| status(client, cluster.output).await)?)
        }
        AuditCommand::Enable { table, events, keys, cluster } => Ok(select(
            cluster,
            table,
            Some(&[events.as_str(), if *keys { KEYS_SUFFIX } else { "" }].concat()),
        )?),
        AuditCommand::Disable { table, cluster } => Ok(select(cluster, table, None)?),
    }
}

/// Records temporary credentials, which the cluster would otherwise not learn of.
pub async fn record_session(client: &Client, session: &Session) {
    let mut event = Event::new(now_ms(), Source::Native, "GetSessionToken", Identity::unknown(None), None);
    event.add_resource("user", &session.user);
    event.add_parameter("accessKeyId", session.key.id.as_str());
    event.add_parameter("expiration", session.ends_s);
    if let Err(error) = evenkeel_client_core::audit::append(client, vec![event.encode()]).await {
        eprint(format_args!("warning: the session is not in the audit log: {error}"));
    }
}

fn select(cluster: &ClusterArguments, table: &str, events: Option<&str>) -> Result<(), CommandError> {
    cluster.ask(async |client| {
        // The setting outlives its table. Otherwise the table must exist, which catches typos.
        let is_set = client.security_rows().await?.get(&format!("{SELECTION_PREFIX}{table}")).is_some();
        let table = if is_set { table.to_owned() } else { client.describe_table(table).await?.name };
        client.change_security(&format!("{SELECTION_PREFIX}{table}"), events.map(Vec::from), None).await?;
        let events = events.unwrap_or("none");
        Ok(match cluster.output {
            Output::Table => print(&format!("data events of table {table}: {events}\n")),
            Output::Json => print_json(&json!({ "table": table, "events": events })),
        }?)
    })
}

async fn status(client: &Client, output: Output) -> Result<(), CommandError> {
    let (mut rows, mut trails, mut has_archive) = (Vec::new(), Vec::new(), false);
    for trail in Trail::ALL {
        let state;
        (state, has_archive) = head(client, trail).await?;
        let (name, kept) = (trail.to_string(), state.last - state.trimmed);
        trails.push(json!({
            "trail": name, "events": state.last, "in_cluster": kept, "bytes": state.bytes, "archived": state.archived,
        }));
        rows.push([
            name,
            state.last.to_string(),
            kept.to_string(),
            size(state.bytes),
            state.archived.to_string(),
        ]);
    }
    let (mut text, mut tables) =
        (columns(["TRAIL", "EVENTS", "IN CLUSTER", "SIZE", "ARCHIVED"], &rows), Map::new());
    for row in client.security_rows().await?.with_prefix(SELECTION_PREFIX) {
        let (table, events) = (&row.name[SELECTION_PREFIX.len()..], String::from_utf8_lossy(&row.value));
        text += &format!("data events of table {table}: {events}\n");
        tables.insert(table.to_owned(), events.into());
    }
    if !has_archive {
        text += "the cluster writes no archive, so it keeps only the latest events of each trail\n";
    }
    Ok(match output {
        Output::Table => print(&text),
        Output::Json => print_json(&json!({ "trails": trails, "tables": tables, "archive": has_archive })),
    }?)
}
