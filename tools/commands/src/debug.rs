//! `evenkeel debug bundle`: status, configuration and metrics in one JSON file, without secrets or item data.
//!
//! A bundle is needed most when the cluster is broken, so every part is optional and has a timeout.

mod cluster;
mod local;
pub mod redact;

use crate::cluster::client_file;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::{eprint, print};
use crate::signals::waiting_runtime;
use clap::{Args, Subcommand};
use evenkeel_host::join::at_most;
use evenkeel_machines::{Fleet, Machine};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::text::date::rfc3339;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// The file in which `evenkeel dev` records its admin address, whose port it may have chosen itself.
const ADMIN_ADDRESS_FILE: &str = "admin-address";
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// Machines or endpoints queried at a time.
const CONCURRENCY: usize = 16;
/// What `--machines` runs on each machine.
const REMOTE_COMMAND: &str = "evenkeel debug bundle --local --out -";

#[derive(Args)]
pub struct DebugArguments {
    #[command(subcommand)]
    command: DebugCommand,
}

#[derive(Subcommand)]
enum DebugCommand {
    /// Collect status, configuration and metrics into one JSON file, without secrets or item data.
    ///
    /// It also works on a degraded or stopped cluster, and lists what it could not collect.
    Bundle(BundleArguments),
}

#[derive(Args)]
struct BundleArguments {
    /// Client configuration file or its directory: the data directory of `evenkeel dev`, or `operator` from `evenkeel
    /// init`.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-data/client.toml")]
    #[arg(value_parser = client_file())]
    cluster: PathBuf,
    /// File to write, or - for standard output [default: evenkeel-debug-TIME.json].
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Configuration file or directory of servers on this machine; may be repeated [default: those beside --cluster, or
    /// else /etc/evenkeel].
    #[arg(long, value_name = "PATH")]
    config: Vec<PathBuf>,
    /// Another admin endpoint to collect metrics from; may be repeated.
    #[arg(long, value_name = "HOST:PORT")]
    admin: Vec<String>,
    /// File with `name:password` for admin endpoints [default: that of this machine's canary].
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Also collect from each machine in this machines.toml, over its remote shell.
    #[arg(long, value_name = "FILE")]
    machines: Option<PathBuf>,
    /// Collect only this machine's configuration and metrics.
    #[arg(long, conflicts_with = "machines")]
    local: bool,
}

/// The parts that could not be collected, with the reasons.
#[derive(Default)]
struct Missing(RefCell<BTreeMap<String, String>>);

impl Missing {
    fn add(&self, part: impl Display, reason: impl Display) {
        self.0.borrow_mut().insert(part.to_string(), reason.to_string());
    }

    /// Collects a part, or records why it is missing.
    async fn collect<T, E: Display>(
        &self,
        part: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        match timeout(PART_TIMEOUT, work).await {
            Ok(Ok(value)) => return Some(value),
            Ok(Err(error)) => self.add(part, redact::message(&error.to_string())),
            Err(_) => self.add(part, format_args!("no response within {PART_TIMEOUT:?}")),
        }
        None
    }
}

/// Records the admin address of `evenkeel dev` in its data directory, where bundles look for it.
pub fn record_admin_address(data: &Path, address: SocketAddr) {
    if let Err(error) = std::fs::write(data.join(ADMIN_ADDRESS_FILE), format!("{address}\n")) {
        tracing::debug!("cannot record the admin address: {error}");
    }
}

pub fn run(
    DebugArguments { command: DebugCommand::Bundle(arguments) }: &DebugArguments,
) -> Result<(), CommandError> {
    let runtime = waiting_runtime().context(SETUP)?;
    let (created, missing) = (rfc3339(evenkeel_client_core::now_s()), Missing::default());
    let mut bundle = evenkeel_tasks::block_on(&runtime, collect(arguments, &missing));
    let missing = missing.0.into_inner();
    missing.iter().for_each(|(part, reason)| eprint(format_args!("not collected: {part}: {reason}")));
    bundle["missing"] = json!(missing);
    bundle["created"] = json!(created);
    let default = || format!("evenkeel-debug-{}.json", created.replace([':', '-'], "")).into();
    let (path, text) = (arguments.out.clone().unwrap_or_else(default), format!("{bundle:#}\n"));
    if path == Path::new("-") {
        return Ok(print(&text)?);
    }
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| {
        failure!("cannot write {}: {error}; choose another file with --out", path.display())
    })?;
    Ok(print(&format!("{}\n", path.display()))?)
}

async fn collect(arguments: &BundleArguments, missing: &Missing) -> Value {
    if arguments.local {
        return local::collect(arguments, missing).await;
    }
    let (mut bundle, cluster, machines) = tokio::join!(
        local::collect(arguments, missing),
        cluster::collect(&arguments.cluster, missing),
        machines(arguments.machines.as_deref(), missing),
    );
    let scraped: BTreeSet<u64> =
        machines.values().chain([&bundle]).flat_map(scraped_nodes).collect_by_insert();
    let nodes =
        ["status", "outage"].into_iter().filter_map(|part| cluster[part]["nodes"].as_array()).flatten();
    for id in nodes.filter_map(|node| node["node"].as_u64()).filter(|id| !scraped.contains(id)) {
        let reason = "its admin endpoint is unknown, disabled or unreachable; see --machines and --admin";
        missing.add(format_args!("metrics of node {id}"), reason);
    }
    bundle["cluster"] = cluster;
    bundle["machines"] = json!(machines);
    bundle
}

/// The nodes whose metrics are in a machine's bundle.
fn scraped_nodes(bundle: &Value) -> impl Iterator<Item = u64> {
    let endpoints = bundle["endpoints"].as_object().into_iter().flatten();
    let lines = endpoints.filter_map(|(_, endpoint)| endpoint["metrics"].as_array()).flatten();
    lines.filter_map(|line| line.as_str()?.split_once("node=\"")?.1.split('"').next()?.parse().ok())
}

/// The bundle of each listed machine, by host. Each machine redacts its own.
async fn machines(list: Option<&Path>, missing: &Missing) -> BTreeMap<String, Value> {
    let fleet = missing.collect("machines", async { list.map(Fleet::read).transpose() }).await;
    let Some(fleet) = fleet.flatten() else { return BTreeMap::new() };
    let collect = async |machine: &Machine| {
        let host = &machine.host;
        let output = fleet.run(machine, REMOTE_COMMAND, None, 2 * PART_TIMEOUT).await;
        let parse = |text: String| serde_json::from_str::<Value>(&text).map_err(|error| error.to_string());
        let bundle = output.map_err(|error| error.to_string().replace('`', "")).and_then(parse);
        let bundle = missing.collect(host, async { bundle }).await?;
        for (part, reason) in bundle["missing"].as_object().into_iter().flatten() {
            missing.add(format_args!("{host}: {part}"), reason.as_str().unwrap_or_default());
        }
        Some((host.clone(), bundle))
    };
    at_most(CONCURRENCY, fleet.machines().iter().map(&collect)).await.into_iter().flatten().collect()
}
