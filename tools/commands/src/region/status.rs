//! `evenkeel region status`, and the lines about global tables in `evenkeel status`.

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, columns, print, print_json, size, span, warning_lines};
use clap::Args;
use evenkeel_client_core::Client;
use evenkeel_client_core::global_tables::{GlobalTableRow, Verification};
use evenkeel_console::regions::{self, link_state, links};
use evenkeel_model::catalogue::pairing::{Pairings, PeerRegion};
use evenkeel_model::cold::IndirectSort;
use evenkeel_process::system::now_ms;
use evenkeel_tasks::TaskSet;
use serde_json::{Value, json};
use std::time::Duration;

/// The round-trip time to a region, or why it is unreachable.
type Probe = Result<Duration, String>;

#[derive(Args)]
pub struct StatusArguments {
    /// Tables to show. Default: all global tables.
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &StatusArguments) -> Result<(), CommandError> {
    arguments.cluster.ask(async |client| {
        let pairings = client.pairings().await?;
        let (peers, retired) = tokio::join!(probe(client, &pairings), retired_authorities(client, &pairings));
        let tables = super::global_tables(client, &arguments.tables).await?;
        let stretched = client.stretched_regions().await?;
        if !stretched.is_empty() && matches!(arguments.cluster.output, Output::Table) {
            print(&super::stretch::summary(&stretched))?;
        }
        Ok(match (arguments.cluster.output, pairings.name()) {
            (Output::Json, name) => print_json(&json!({
                "region": name,
                "gateways": pairings.gateways().iter().map(|gateway| gateway.address.as_str()).collect::<Value>(),
                "peers": peers.iter().map(peer_json).collect::<Value>(),
                "global_tables": regions::as_json(&tables),
                "problems": regions::problems(&tables),
                "warnings": retired,
                "stretched_regions": stretched,
            })),
            (Output::Table, None) if !stretched.is_empty() => Ok(()),
            (Output::Table, None) => print("this cluster is not paired with any region; see `evenkeel region pair --help`\n"),
            (Output::Table, Some(name)) => {
                let rows: Vec<_> = peers.iter().map(peer_row).collect();
                let peers = columns(["PEER", "TABLES", "FORWARDING", "ROUND TRIP"], &rows);
                let tables = if tables.is_empty() { "\nno global tables\n".to_owned() } else { summary(&tables, now_ms()) };
                print(&format!("region {name}\n\n{peers}{tables}{}", warning_lines(&retired)))
            }
        }?)
    })
}

async fn probe(client: &Client, pairings: &Pairings) -> Vec<(PeerRegion, Probe)> {
    let ping = |peer: &PeerRegion| {
        let (client, peer) = (client.clone(), peer.clone());
        async move {
            let response = super::ping(&client, &peer.name).await;
            (peer, response)
        }
    };
    let mut peers = pairings.peers.values().map(ping).collect::<TaskSet<_>>().join_all().await;
    peers.sort_indirect_by(|(a, _), (b, _)| a.name.cmp(&b.name));
    peers
}

/// One line per pairing, on either side, that trusts a retired CA. Regions that do not respond are left out.
pub async fn retired_authorities(client: &Client, pairings: &Pairings) -> Vec<String> {
    let ask = |peer: &String| {
        let (client, peer) = (client.within(super::PING_TIMEOUT), peer.clone());
        async move { client.peer_trust(&peer).await.map(|trust| (peer, trust)) }
    };
    let (own, mut lines) = (pairings.name().unwrap_or_default(), Vec::new());
    for (peer, trust) in
        pairings.peers.keys().map(ask).collect::<TaskSet<_>>().join_all().await.into_iter().flatten()
    {
        lines.extend(trust.peer_trusts_retired.then(|| trusts_old_ca(&peer, own)));
        lines.extend(trust.caller_trusts_retired.then(|| trusts_old_ca(own, &peer)));
    }
    lines.sort_indirect();
    lines
}

/// The warning that the pairing in `holder` has a retired CA of `subject`.
pub fn trusts_old_ca(holder: &str, subject: &str) -> String {
    format!(
        "region {holder} still trusts an old CA of {subject}; run `evenkeel region pair --export FILE` in \
         {subject}, then `evenkeel region pair FILE` in {holder}"
    )
}

fn peer_json((peer, probe): &(PeerRegion, Probe)) -> Value {
    json!({
        "region": peer.name,
        "cluster": peer.cluster.to_string(),
        "gateways": peer.gateways,
        "tables": peer.tables,
        "forwarding": peer.forwarding,
        "reachable": probe.is_ok(),
        "round_trip_ms": probe.as_ref().ok().map(Duration::as_millis),
        "error": probe.as_ref().err(),
    })
}

fn peer_row((peer, probe): &(PeerRegion, Probe)) -> [String; 4] {
    let probe = match probe {
        Ok(round_trip) => format!("{} ms", round_trip.as_millis()),
        Err(reason) => format!("unreachable: {reason}"),
    };
    [peer.name.clone(), peer.tables.join(","), if peer.forwarding { "on" } else { "off" }.to_owned(), probe]
}

/// A row per table and remote region, then a line per problem. Empty without global tables.
pub fn summary(tables: &[GlobalTableRow], now_ms: u64) -> String {
    let verified = |last: &Verification| {
        let age = span(now_ms.saturating_sub(last.finished_ms));
        match last.differences {
            0 => format!("equal, {age} ago"),
            count => format!("{count} DIFFERENT"),
        }
    };
    let lag = |ms: u64| if ms < 10_000 { format!("{ms} ms") } else { span(ms) };
    let mut rows = Vec::new();
    for table in tables {
        rows.extend(links(table).map(|(peer, link)| {
            [
                table.name().to_owned(),
                peer.region.clone(),
                table.status(peer).to_owned(),
                link_state(link).to_owned(),
                lag(link.lag_ms),
                link.inbound_lag_ms.map_or_else(|| "-".to_owned(), lag),
                if link.backlog_bytes < 100_000 {
                    format!("{} B", link.backlog_bytes)
                } else {
                    size(link.backlog_bytes)
                },
                link.conflicts.to_string(),
                link.verification.as_ref().map_or_else(|| "not yet".to_owned(), verified),
            ]
        }));
    }
    let head =
        ["GLOBAL TABLE", "REGION", "STATUS", "LINK", "LAG OUT", "LAG IN", "BACKLOG", "CONFLICTS", "VERIFIED"];
    let text = if rows.is_empty() { String::new() } else { format!("\n{}", columns(head, &rows)) };
    regions::problems(tables).iter().fold(text, |text, line| text + line + "\n")
}
