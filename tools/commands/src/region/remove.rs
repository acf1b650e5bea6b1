//! `evenkeel region remove`: removes a lost region's replicas without its consent.

use super::global_tables;
use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, confirm, eprint, print, print_json};
use clap::Args;
use evenkeel_client_core::Client;
use evenkeel_client_core::global_tables::{FaultKind, GlobalTableRow, Link};
use evenkeel_console::regions::unix_ms;
use evenkeel_model::text::{date, duration};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct RemoveArguments {
    /// The region to remove.
    region: String,
    /// Remove only this table's replica, and keep the pairing. May be repeated.
    #[arg(long = "table", value_name = "TABLE")]
    tables: Vec<String>,
    /// Keep the pairing, so that the region can get new replicas when it returns.
    #[arg(long)]
    keep_pairing: bool,
    /// Reject even the connections of that region, as after a compromise. It then never learns of its removal.
    #[arg(long, conflicts_with_all = ["keep_pairing", "tables"])]
    forget: bool,
    /// Also remove replicas that are still reachable.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// How long to wait for the remaining regions to agree.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &RemoveArguments) -> Result<(), CommandError> {
    arguments.cluster.ask(async |client| arguments.remove(client).await)
}

impl RemoveArguments {
    async fn remove(&self, client: &Client) -> Result<(), CommandError> {
        let (region, pairings) = (self.region.as_str(), client.pairings().await?);
        if pairings.name() == Some(region) {
            return Err(format!(
                "{region} is this cluster's own region; run the command in a region that remains"
            )
            .into());
        }
        let tables = global_tables(client, &self.tables).await?;
        if let Some(table) = tables.iter().find(|table| !self.tables.is_empty() && self.link(table).is_none())
        {
            return Err(format!("table {} has no replica in region {region}", table.name()).into());
        }
        let replicas: Vec<_> =
            tables.iter().filter_map(|table| Some((table.name(), self.link(table)?))).collect();
        if replicas.is_empty() {
            pairings.require(region)?;
        } else {
            self.confirm(client, &replicas).await?;
        }
        for (table, _) in &replicas {
            client.expel_replica(table, region).await?;
        }
        self.wait(client, &replicas).await?;
        let unpairs = self.tables.is_empty() && !self.keep_pairing;
        if let Some(peer) = pairings.peer(region).filter(|_| unpairs) {
            client.set_region_removed(peer, !self.forget).await?;
            client.unpair_region(region).await?;
        }
        if self.cluster.output == Output::Json {
            let entry = |(table, link): &(&str, &Link)| json!({ "table": table, "received_until_ms": unix_ms(link.received) });
            let removed: Value = replicas.iter().map(entry).collect();
            return Ok(print_json(&json!({ "region": region, "removed": removed, "unpaired": unpairs }))?);
        }
        for (table, _) in &replicas {
            print(&format!("table {table}: removed the replica in {region}\n"))?;
        }
        Ok(print(&if unpairs {
            format!("deleted the pairing with {region}; repeat this in every other region paired with it\n")
        } else {
            format!("kept the pairing with {region}\n")
        })?)
    }

    fn link<'a>(&self, table: &'a GlobalTableRow) -> Option<&'a Link> {
        table.links.iter().find(|link| link.region == self.region)
    }

    /// Shows the bound of the loss, and asks the operator.
    async fn confirm(&self, client: &Client, replicas: &[(&str, &Link)]) -> Result<(), CommandError> {
        let region = &self.region;
        let may_work =
            |link: &Link| link.fault.as_ref().is_none_or(|fault| fault.kind == FaultKind::Unreachable);
        if let Some((table, _)) = replicas.iter().find(|(_, link)| !self.force && may_work(link))
            && super::ping(client, region).await.is_ok()
        {
            return Err(format!(
                "region {region} is reachable and replicates table {table}; delete the replica without loss by UpdateTable \
                 with ReplicaUpdates, or add --force"
            )
            .into());
        }
        for (table, link) in replicas {
            eprint(match link.received {
                Some(time) => format!(
                    "table {table}: writes made in {region} after {} (its last watermark) may be lost",
                    date::shown(time)
                ),
                None => format!(
                    "table {table}: any write made in {region} may be lost: it has reported no watermark"
                ),
            });
        }
        if self.yes {
            return Ok(());
        }
        let question =
            format!("Region {region} can return only with new, empty replicas. Type yes to remove it:");
        if confirm(&question).await? {
            Ok(())
        } else {
            Err("not confirmed, so nothing was changed; --yes skips the question".into())
        }
    }

    async fn wait(&self, client: &Client, replicas: &[(&str, &Link)]) -> Result<(), CommandError> {
        let began = Instant::now();
        for (table, link) in replicas {
            while client
                .global_table(table)
                .await?
                .is_some_and(|row| row.descriptor.member(link.peer).is_some())
            {
                if began.elapsed() >= self.timeout {
                    return Err(format!(
                        "the removal from table {table} is recorded, and completes when the remaining regions are reachable. \
                         If another one is lost, remove it too; then repeat this command"
                    )
                    .into());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
