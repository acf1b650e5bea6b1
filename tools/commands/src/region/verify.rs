//! `evenkeel region verify`: compares global tables between regions on demand, and repairs them.

use super::global_tables;
use crate::cluster::ClusterArguments;
use crate::data::display;
use crate::error::CommandError;
use crate::output::{Output, print, print_json};
use clap::Args;
use evenkeel_client_core::{Client, KeyDifference, RegionComparison, VerifyOptions};
use evenkeel_model::Timestamp;
use evenkeel_model::compact;
use evenkeel_model::text::{date, duration};
use serde_json::{Value, json};
use std::time::Duration;

#[derive(Args)]
pub struct VerifyArguments {
    /// Tables to verify. Default: all global tables.
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    /// Repair differences by writing their keys again in this region, whose content is correct. Then verify again.
    #[arg(long, value_name = "REGION", requires = "tables")]
    repair_from: Option<String>,
    /// Give up on a table after this long without progress.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &VerifyArguments) -> Result<(), CommandError> {
    arguments.cluster.ask(async |client| arguments.verify(client).await)
}

impl VerifyArguments {
    async fn verify(&self, client: &Client) -> Result<(), CommandError> {
        let tables = global_tables(client, &self.tables).await?;
        if tables.is_empty() && client.is_stretched() {
            return Err("the regions of a stretched cluster hold replicas of the same partitions; compare them with `evenkeel partition scrub`".into());
        }
        if tables.is_empty() {
            return Err(
                "there are no global tables to verify; add a replica with UpdateTable (docs/regions.md)"
                    .into(),
            );
        }
        if let Some(source) = &self.repair_from
            && let Some(table) = tables.iter().find(|table| table.descriptor.member_in(source).is_none())
        {
            return Err(
                format!("--repair-from: table {} has no replica in region {source}", table.name()).into()
            );
        }
        let (mut results, mut failures) = (Vec::new(), Vec::new());
        for table in &tables {
            let name = table.name();
            let comparisons = if table.is_global() { self.compare(client, name).await? } else { Vec::new() };
            if comparisons.iter().any(|comparison| comparison.differences > 0) {
                failures.push(format!(
                    "table {name} differs between regions; decide which is correct, then run `evenkeel region verify {name} --repair-from REGION`"
                ));
            } else if comparisons.is_empty() || !comparisons.iter().all(RegionComparison::is_equal) {
                failures.push(format!("table {name} could not be compared; see `evenkeel region status`"));
            }
            for comparison in &comparisons {
                match self.cluster.output {
                    Output::Table => print(&as_text(name, comparison)?)?,
                    Output::Json => results.push(as_json(name, comparison)?),
                }
            }
        }
        if self.cluster.output == Output::Json {
            print_json(&json!({ "equal": failures.is_empty(), "comparisons": results }))?;
        }
        if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
    }

    /// Compares a table, after repairing it if requested.
    async fn compare(&self, client: &Client, table: &str) -> Result<Vec<RegionComparison>, CommandError> {
        let mut options = VerifyOptions::default();
        (options.timeout, options.repair_from) = (self.timeout, self.repair_from.clone());
        let mut first = client.admin().verify_replicas(table, &options).await?;
        // A replica that was just removed has nothing to compare.
        let row = client.global_table(table).await?;
        first.retain(|one| row.as_ref().is_some_and(|row| row.descriptor.member_in(&one.region).is_some()));
        if options.repair_from.take().is_none() || first.iter().all(|comparison| comparison.differences == 0)
        {
            return Ok(first);
        }
        let mut second = client.admin().verify_replicas(table, &options).await?;
        for after in &mut second {
            let before = first.iter().find(|before| before.region == after.region);
            after.repaired = before.map_or(0, |before| before.repaired);
        }
        Ok(second)
    }
}

fn as_text(table: &str, comparison: &RegionComparison) -> Result<String, CommandError> {
    let RegionComparison { region, items, skipped, differences, repaired, keys, .. } = comparison;
    let verdict = match (differences, &comparison.incomplete) {
        (0, None) => "equal".to_owned(),
        (0, Some(reason)) => format!("INCOMPLETE: {reason}"),
        (_, None) => format!("{differences} DIFFERENT"),
        (_, Some(reason)) => format!("{differences} DIFFERENT, INCOMPLETE: {reason}"),
    };
    let part = |count: &u64, what| if *count > 0 { format!(", {count} {what}") } else { String::new() };
    let (skipped, repaired) = (part(skipped, "skipped as recently written"), part(repaired, "repaired"));
    let mut lines =
        vec![format!("{table} in {region}: {verdict} ({items} items compared{skipped}{repaired})")];
    let version = |time: &Option<Timestamp>| {
        time.map_or_else(|| "no item".to_owned(), |time| format!("written {}", date::exact(time)))
    };
    for KeyDifference { key, local, remote, .. } in keys {
        let key = display::json(&compact::encode(key))?;
        lines.push(format!("  {}  here: {}; {region}: {}", key.trim_end(), version(local), version(remote)));
    }
    let unlisted = differences.saturating_sub(keys.len() as u64);
    lines.extend((unlisted > 0).then(|| format!("  and {unlisted} more")));
    Ok(lines.join("\n") + "\n")
}

fn as_json(table: &str, comparison: &RegionComparison) -> Result<Value, CommandError> {
    let mut keys = Vec::new();
    for KeyDifference { key, local, remote, .. } in &comparison.keys {
        let key: Value = evenkeel_json::with_items(display::json(&compact::encode(key))?.as_ref())?;
        keys.push(json!({ "key": key, "local": local.map(date::exact), "remote": remote.map(date::exact) }));
    }
    Ok(json!({
        "table": table,
        "region": comparison.region,
        "equal": comparison.is_equal(),
        "incomplete": comparison.incomplete,
        "items": comparison.items,
        "skipped": comparison.skipped,
        "differences": comparison.differences,
        "repaired": comparison.repaired,
        "keys": keys,
    }))
}
