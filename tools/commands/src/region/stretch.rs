//! `evenkeel region stretch`: declares that a cluster's zones are regions.

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, print, print_json};
use clap::Args;
use evenkeel_client_core::{Client, Error};
use evenkeel_model::NodeStatus;
use evenkeel_model::catalogue::pairing::check_region_name;
use evenkeel_model::catalogue::stretched::REGION_COUNT;
use evenkeel_model::cold::CollectByInsert;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Args)]
pub struct StretchArguments {
    /// Withdraw the declaration. No data moves.
    #[arg(long)]
    off: bool,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &StretchArguments) -> Result<(), CommandError> {
    arguments.cluster.ask(async |client| {
        let regions = if arguments.off { Vec::new() } else { zones(client).await? };
        if client.stretched_regions().await? != regions {
            check_tables(client).await?;
            client.set_stretched_regions(&regions).await?;
        }
        Ok(match arguments.cluster.output {
            Output::Json => print_json(&json!({ "stretched_regions": regions })),
            Output::Table if arguments.off => print("this cluster is not stretched\n"),
            Output::Table => print(&summary(&regions)),
        }?)
    })
}

/// One line about a stretched cluster.
pub fn summary(regions: &[String]) -> String {
    format!(
        "this cluster is stretched over {}; every table is stored in all three regions\n",
        regions.join(", ")
    )
}

async fn zones(client: &Client) -> Result<Vec<String>, Error> {
    let nodes =
        client.admin().cluster_state().await?.nodes.into_iter().filter(|node| node.life != NodeStatus::Gone);
    let zones = Vec::from_iter(nodes.map(|node| node.address.zone).collect_by_insert::<BTreeSet<_>>());
    if zones.len() != REGION_COUNT {
        let message = format!(
            "a stretched cluster needs exactly three zones, one per region; this one has {}",
            zones.join(", ")
        );
        return Err(Error::invalid(message));
    }
    zones.iter().try_for_each(|zone| check_region_name(zone)).map_err(Error::invalid)?;
    let pairings = client.pairings().await?;
    if let Some(zone) = zones.iter().find(|zone| pairings.peer(zone).is_some()) {
        let message = format!(
            "zone {zone} has the name of a paired region, which is a separate cluster; paired clusters cannot be joined into a stretched one"
        );
        return Err(Error::invalid(message));
    }
    Ok(zones)
}

/// Strongly consistent tables name the regions.
async fn check_tables(client: &Client) -> Result<(), Error> {
    match client.tables().await?.iter().find(|table| table.region_roles().next().is_some()) {
        Some(table) => Err(Error::invalid(format!(
            "table {} has MultiRegionConsistency STRONG; first delete its replicas with UpdateTable, which keeps the items",
            table.name
        ))),
        None => Ok(()),
    }
}
