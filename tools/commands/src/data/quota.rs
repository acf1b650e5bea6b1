//! `evenkeel table quota`: limits how much a table may store.

use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, print, print_json, size};
use bytesize::ByteSize;
use clap::Args;
use evenkeel_client_core::Client;
use evenkeel_client_core::health::{QuotaUsage, quota_usage};
use evenkeel_model::catalogue::is_hidden;
use evenkeel_model::catalogue::quotas::QUOTA_PREFIX;
use serde_json::json;

#[derive(Args, Clone, Debug)]
pub struct QuotaArguments {
    /// Table name; omit it to show all quotas.
    name: Option<String>,
    /// The limit for its items and indexes, such as 50GiB; omit it to show the quota.
    size: Option<ByteSize>,
    /// Remove the quota.
    #[arg(long, requires = "name", conflicts_with = "size")]
    off: bool,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(QuotaArguments { name, size, off, cluster }: &QuotaArguments) -> Result<(), CommandError> {
    cluster.ask(async |client| {
        match (name, size) {
            (Some(name), Some(size)) => set(client, name, size.as_u64()).await?,
            (Some(name), None) if *off => drop(client.change_security(&setting(name), None, None).await?),
            _ => {}
        }
        let mut quotas = quota_usage(client, &client.security_rows().await?).await?;
        quotas.retain(|quota| name.as_ref().is_none_or(|name| *name == quota.table));
        show(&quotas, cluster.output)
    })
}

fn setting(table: &str) -> String {
    format!("{QUOTA_PREFIX}{table}")
}

async fn set(client: &Client, table: &str, bytes: u64) -> Result<(), CommandError> {
    let row = client.describe_table(table).await?;
    if is_hidden(&row.name) {
        return Err(failure!(
            "{table} is an index or an internal table; a table's quota includes its indexes"
        ));
    }
    client.change_security(&setting(&row.name), Some(bytes.to_string().into_bytes()), None).await?;
    Ok(())
}

fn show(quotas: &[QuotaUsage], output: Output) -> Result<(), CommandError> {
    let entry = |quota: &QuotaUsage| json!({ "table": quota.table, "bytes_max": quota.bytes_max, "bytes": quota.bytes });
    let row = |quota: &QuotaUsage| {
        [
            quota.table.clone(),
            size(quota.bytes_max),
            quota.bytes.map_or_else(|| "no such table".to_owned(), size),
        ]
    };
    Ok(match output {
        Output::Json => print_json(&quotas.iter().map(entry).collect()),
        Output::Table if quotas.is_empty() => print("no quota is set\n"),
        Output::Table => print(&columns(["TABLE", "QUOTA", "USED"], &Vec::from_iter(quotas.iter().map(row)))),
    }?)
}
