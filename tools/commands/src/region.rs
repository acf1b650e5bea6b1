//! `evenkeel region`: paired regions and their global tables.

mod detach;
mod pair;
mod remove;
pub mod status;
pub mod stretch;
mod verify;

use crate::error::CommandError;
use clap::{Args, Subcommand};
use evenkeel_client_core::global_tables::GlobalTableRow;
use evenkeel_client_core::{Client, Error};
use std::time::Duration;

/// Longer than a node waits for the other region.
const PING_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Args)]
pub struct RegionArguments {
    #[command(subcommand)]
    command: RegionCommand,
}

#[derive(Subcommand)]
enum RegionCommand {
    /// Pair this cluster with another region, or change a pairing.
    ///
    /// In each region, export its file: `evenkeel region pair --name us-east-1 --export us-east-1.toml`. Then import the
    /// other's: `evenkeel region pair eu-west-1.toml --tables 'orders,app-*'`. Repeat either step to change it; no restart
    /// is needed. The reference is docs/regions.md#pair-regions.
    Pair(pair::PairArguments),
    /// Show the paired regions, and each global table's lag, backlog, conflicts and last verification.
    Status(status::StatusArguments),
    /// Compare global tables with their other replicas, and list the keys that differ.
    ///
    /// Writes may continue meanwhile. Exits with status 1 if replicas differ or could not be compared.
    Verify(verify::VerifyArguments),
    /// Remove a lost region from all global tables, and delete the pairing with it.
    ///
    /// Shows which of its writes may be lost, and asks for confirmation. To drop the replica of a reachable region
    /// without loss, use UpdateTable with a Delete in ReplicaUpdates.
    Remove(remove::RemoveArguments),
    /// Keep a replica that other regions have removed as an ordinary table, and accept writes again.
    ///
    /// Its writes reach no other region. To rejoin the global table instead, see docs/regions.md.
    Detach(detach::DetachArguments),
    /// Declare that this cluster's three zones are regions, for MultiRegionConsistency=STRONG.
    ///
    /// Routers and clients then keep lookups in their own region. No restart is needed; see docs/stretched.md.
    Stretch(stretch::StretchArguments),
}

pub fn run(arguments: &RegionArguments) -> Result<(), CommandError> {
    match &arguments.command {
        RegionCommand::Pair(arguments) => pair::run(arguments),
        RegionCommand::Status(arguments) => status::run(arguments),
        RegionCommand::Verify(arguments) => verify::run(arguments),
        RegionCommand::Remove(arguments) => remove::run(arguments),
        RegionCommand::Detach(arguments) => detach::run(arguments),
        RegionCommand::Stretch(arguments) => stretch::run(arguments),
    }
}

/// The round-trip time to a region, or why it is unreachable.
async fn ping(client: &Client, region: &str) -> Result<Duration, String> {
    let response =
        client.within(PING_TIMEOUT).ping_region(region).await.map_err(|error| error.to_string())?;
    response.map_err(|error| error.to_string())
}

/// The named global tables, or all.
async fn global_tables(client: &Client, names: &[String]) -> Result<Vec<GlobalTableRow>, CommandError> {
    let mut tables = client.global_tables().await?;
    if let Some(name) = names.iter().find(|name| tables.iter().all(|table| table.name() != *name)) {
        client.describe_table(name).await?;
        let message =
            format!("table {name} is not a global table; add a replica with UpdateTable (docs/regions.md)");
        return Err(Error::invalid(message).into());
    }
    tables.retain(|table| names.is_empty() || names.iter().any(|name| name == table.name()));
    Ok(tables)
}
