//! `evenkeel security`: the switch that ends the access which earlier releases gave to every certificate and user.

use crate::certs::machines::Machines;
use crate::certs::make_admin;
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, print, print_json};
use clap::{Args, Subcommand};
use evenkeel_client_core::{Client, ClientConfig, Error};
use evenkeel_model::catalogue::ENFORCEMENT;
use evenkeel_model::cold::SortedMap;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

/// What `status` says while enforcement is off.
pub const WARNING: &str = "warning: security enforcement is off: every certificate without a user is an administrator, \
    and users without bucket permissions can use the routers' buckets; see `evenkeel security enforce --help`\n";

#[derive(Args, Clone, Debug)]
pub struct SecurityArguments {
    #[command(subcommand)]
    command: SecurityCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum SecurityCommand {
    /// Show whether enforcement is on, and otherwise which certificates it would deny.
    Status(ClusterArguments),
    /// Switch enforcement on, as it is in new clusters. Requires an administrator's certificate.
    ///
    /// Client certificates without a user stop working, also on open connections, and imports and exports require bucket
    /// permissions. `evenkeel rollout --finish` does this too. First issue certificates to operators (`evenkeel certs admin
    /// --machine operator`) and applications (`evenkeel certs client --user NAME`); `evenkeel security status` lists the
    /// old ones that are in use.
    Enforce(ClusterArguments),
    /// Switch enforcement off, until the next `rollout --finish`. Certificates that name a user stay limited to its permissions.
    Warn(ClusterArguments),
}

pub fn run(SecurityArguments { command }: &SecurityArguments) -> Result<(), CommandError> {
    let (cluster, enforces) = match command {
        SecurityCommand::Status(cluster) => (cluster, None),
        SecurityCommand::Enforce(cluster) => (cluster, Some(true)),
        SecurityCommand::Warn(cluster) => (cluster, Some(false)),
    };
    cluster.ask(async |client| {
        if let Some(enforces) = enforces {
            client.change_security(ENFORCEMENT, enforces.then(Vec::new), None).await?;
        }
        let is_enforced = client.security_rows().await?.is_enforced();
        // A console's certificate may show the mode, but not the certificates.
        let used = if is_enforced { None } else { unenforced(client, cluster.file()).await.ok() };
        match cluster.output {
            Output::Table if is_enforced => Ok(print("security enforcement is on\n")?),
            Output::Table => {
                Ok(print(&(WARNING.to_owned() + &used.as_deref().map(list).unwrap_or_default()))?)
            }
            Output::Json => {
                let mut shown = as_json(is_enforced);
                shown["certificates_without_user"] = json!(used);
                Ok(print_json(&shown)?)
            }
        }
    })
}

/// The last step of an upgrade: lists the certificates that depend on enforcement being off, and switches it on.
pub async fn enforce_after_upgrade(client: &Client, cluster: &Path) -> Result<(), CommandError> {
    if client.security_rows().await?.is_enforced() {
        return Ok(());
    }
    print(&list(&unenforced(client, cluster).await?))?;
    match client.change_security(ENFORCEMENT, Some(Vec::new()), None).await {
        // The operator's own certificate has no user either, in a cluster that began with 0.1.1.
        Err(Error::Forbidden { .. }) => enforce_as_admin(cluster).await.map_err(|error| {
            failure!(
                "security enforcement is still off, because {} needs an administrator's certificate ({error}); issue \
                 one with `evenkeel certs admin`, and repeat this command",
                cluster.display()
            )
        })?,
        result => drop(result?),
    }
    Ok(print(
        "security enforcement is on: certificates without a user are denied, and imports and exports need bucket \
         permissions. Issue new certificates with `evenkeel certs client --user NAME`; `evenkeel security warn` switches back\n",
    )?)
}

async fn enforce_as_admin(cluster: &Path) -> Result<(), CommandError> {
    make_admin(cluster)?;
    let admin = Client::connect(ClientConfig::from_file(cluster)?.for_operator()).await?;
    let changed = admin.change_security(ENFORCEMENT, Some(Vec::new()), None).await;
    admin.close().await;
    Ok(changed.map(drop)?)
}

/// A certificate that enforcement would deny.
#[derive(Serialize)]
struct Unenforced {
    key: String,
    role: String,
    /// Its file in the CA directory.
    file: Option<String>,
    addresses: BTreeSet<String>,
}

/// Those that have been used since the nodes started.
async fn unenforced(client: &Client, cluster: &Path) -> Result<Vec<Unenforced>, CommandError> {
    let (machines, mut all) = (Machines::of_cluster(cluster, None)?, SortedMap::new());
    for used in client.loaded_credentials().await?.into_iter().flat_map(|report| report.unenforced) {
        let file =
            machines.as_ref().and_then(|machines| Some(machines.file_of(used.key)?.display().to_string()));
        let first =
            Unenforced { key: used.key.to_string(), role: used.caller, file, addresses: BTreeSet::new() };
        all.entry(used.key).or_insert(first).addresses.insert(used.address.to_string());
    }
    Ok(all.into_values().collect())
}

fn list(all: &[Unenforced]) -> String {
    if all.is_empty() {
        return "no node of this release has seen a certificate without a user since it started\n".to_owned();
    }
    let row = |Unenforced { key, role, file, addresses }: &Unenforced| {
        let addresses = Vec::from_iter(addresses.iter().cloned()).join(",");
        [key.clone(), role.clone(), addresses, file.clone().unwrap_or_else(|| "-".to_owned())]
    };
    "these certificates without a user have been used since the nodes started:\n".to_owned()
        + &columns(["KEY", "ROLE", "USED FROM", "FILE"], &Vec::from_iter(all.iter().map(row)))
}

pub fn as_json(is_enforced: bool) -> Value {
    json!({
        "enforcement": if is_enforced { "enforce" } else { "warn" },
        "warning": (!is_enforced).then(|| WARNING.trim_start_matches("warning: ").trim_end()),
    })
}
