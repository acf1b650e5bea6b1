//! `evenkeel encryption`: the state of encryption at rest, and key rotation.

mod options;

pub use options::RootKeyOptions;

use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json};
use clap::{Args, Subcommand};
use evenkeel_client_core::Client;
use evenkeel_client_core::encryption::{ALIAS_PREFIX, ChangeKeys, NodeKeys, change_keys};
use evenkeel_console::encryption::{EncryptionReport, list, node_failures};
use evenkeel_keys::KeyFile;
use evenkeel_model::NodeId;
use evenkeel_model::catalogue::pairing::{PLAINTEXT_REGION_PREFIX, check_region_name};
use evenkeel_model::cold::CollectByInsert;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Clone, Debug)]
pub struct EncryptionArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Clone, Debug)]
enum Command {
    /// Show the keys of each node and of the archive, and what is still in plaintext.
    Status(ClusterArguments),
    /// Create a root key file, or add a new current key to one. Its older keys still decrypt.
    NewKey {
        /// The root key file.
        file: PathBuf,
    },
    /// Wrap the data keys of all nodes and the archive with the current root key, online.
    ///
    /// First add a key with `new-key` and copy the file to every node and router, or rotate the key in Vault.
    RotateRootKey(ClusterArguments),
    /// Remove the old keys from a root key file, if no node and no archive key needs them.
    RetireKey {
        /// The root key file.
        file: PathBuf,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Give every node and the archive a new data key, online. Nodes rewrite their data in the background.
    RotateDataKey {
        /// Wait until the nodes have rewritten their data and dropped the old keys.
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// List, add or remove the names of the root key that SSESpecification accepts as KMSMasterKeyId.
    Alias {
        /// A key ARN, key id or alias to add, exactly as requests give it.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: Option<String>,
        /// Remove the name instead. Tables that use it are unaffected.
        #[arg(long, requires = "name")]
        remove: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// List, add or remove the regions in which this cluster may create replicas that are not encrypted.
    AllowPlaintext {
        /// A paired region to add.
        #[arg(value_parser = |text: &str| check_region_name(text).map(|()| text.to_owned()))]
        region: Option<String>,
        /// Remove the region instead. Its existing replicas are unaffected.
        #[arg(long, requires = "region")]
        remove: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

pub fn run(arguments: &EncryptionArguments) -> Result<(), CommandError> {
    match &arguments.command {
        Command::NewKey { file } => new_key(file),
        Command::Status(cluster) => cluster.ask(async |client| show(client, cluster.output).await),
        Command::RotateRootKey(cluster) => change(cluster, rotate_root_key),
        Command::RetireKey { file, cluster } => change(cluster, async |_, report| retire_key(file, report)),
        Command::RotateDataKey { wait, cluster } => {
            change(cluster, async |client, report| rotate_data_key(client, report, *wait).await)
        }
        Command::Alias { name, remove, cluster } => {
            edit_names(cluster, ALIAS_PREFIX, name.as_deref(), *remove)
        }
        Command::AllowPlaintext { region, remove, cluster } => {
            if let Some(region) = region.as_ref().filter(|_| !remove) {
                cluster.ask(async |client| require_pairing(client, region).await)?;
            }
            edit_names(cluster, PLAINTEXT_REGION_PREFIX, region.as_deref(), *remove)
        }
    }
}

/// Runs a change on an encrypted cluster, and shows the new state.
fn change(
    cluster: &ClusterArguments,
    work: impl AsyncFnOnce(&Client, &EncryptionReport) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    cluster.ask(async |client| {
        let report = EncryptionReport::read(client).await?;
        if report.nodes.is_empty() {
            return Err(failure!("the cluster is not encrypted; see docs/encryption.md"));
        }
        work(client, &report).await?;
        show(client, cluster.output).await
    })
}

async fn show(client: &Client, output: Output) -> Result<(), CommandError> {
    let report = EncryptionReport::read(client).await?;
    match output {
        Output::Table => Ok(print(&text(&report))?),
        Output::Json => Ok(print_json(&report.as_json())?),
    }
}

/// A table of the keyrings, and the summary.
fn text(report: &EncryptionReport) -> String {
    if report.nodes.is_empty() {
        return "encryption at rest is off: see docs/encryption.md\n".to_owned();
    }
    let nodes = report.responses().map(|(node, keys)| {
        let ids = keys.data_keys.iter().map(|id| format!("id {id}"));
        [format!("node {node}"), keys.root_key.clone(), list(ids)]
    });
    let archive = report.cluster.archive.iter().filter(|archive| archive.data_key_count > 0).map(|archive| {
        ["archive".to_owned(), list(&archive.root_keys), format!("{} in total", archive.data_key_count)]
    });
    columns(["KEYRING", "ROOT KEY", "DATA KEYS"], &Vec::from_iter(nodes.chain(archive))) + &report.summary()
}

fn new_key(path: &Path) -> Result<(), CommandError> {
    let (file, next) = if path.exists() {
        let mut file = KeyFile::read(path)?;
        file.add_key()?;
        (file, "Back it up, copy it to every node and router, and run `evenkeel encryption rotate-root-key`.")
    } else {
        (KeyFile::create(path)?, "Back it up: without it, neither the disks nor the archive can be read.")
    };
    Ok(print(&format!("{} has the new root key {}.\n{next}\n", path.display(), file.ids()[0]))?)
}

async fn rotate_root_key(client: &Client, before: &EncryptionReport) -> Result<(), CommandError> {
    let root = change_all(client, before, ChangeKeys::RewrapNode, ChangeKeys::RewrapArchive).await?;
    if before.root_keys() == BTreeSet::from([&root]) {
        return Err(failure!(
            "the root key is unchanged: all keyrings already use {root}. To replace it, first copy the file from `evenkeel encryption new-key` to every \
             node and router, or rotate the key in Vault"
        ));
    }
    Ok(())
}

fn retire_key(path: &Path, report: &EncryptionReport) -> Result<(), CommandError> {
    let mut file = KeyFile::read(path)?;
    confirm(report.failures())?;
    let ids = file.ids();
    if report.root_keys() != BTreeSet::from([&ids[0]]) {
        return Err(failure!(
            "the file's current key is {}, but the cluster uses {}; copy the file to every node and \
             router, and run `evenkeel encryption rotate-root-key` first",
            ids[0],
            list(report.root_keys())
        ));
    }
    if ids.len() > 1 {
        file.retire_old_keys()?;
        eprint(format_args!(
            "removed {} from {}; copy it to every node and router",
            list(&ids[1..]),
            path.display()
        ));
    }
    Ok(())
}

async fn rotate_data_key(client: &Client, before: &EncryptionReport, wait: bool) -> Result<(), CommandError> {
    change_all(client, before, ChangeKeys::RotateNode, ChangeKeys::RotateArchive).await?;
    let (mut is_pending, mut shown) = (wait, String::new());
    while is_pending {
        tokio::time::sleep(POLL_INTERVAL).await;
        let report = EncryptionReport::read(client).await?;
        is_pending = !report.rewriting().is_empty() || node_failures(&report.nodes).next().is_some();
        if is_pending && shown != report.summary() {
            shown = report.summary();
            eprint(shown.trim_end());
        }
    }
    Ok(())
}

async fn require_pairing(client: &Client, region: &str) -> Result<(), CommandError> {
    if client.pairings().await?.peers.contains_key(region) {
        return Ok(());
    }
    Err(failure!("region {region} is not paired with this cluster; see `evenkeel region status`"))
}

/// Adds or removes a name in the set that the settings with this prefix form, and lists the set.
fn edit_names(
    cluster: &ClusterArguments,
    prefix: &str,
    name: Option<&str>,
    remove: bool,
) -> Result<(), CommandError> {
    cluster.ask(async |client| {
        if let Some(name) = name {
            client.change_security(&format!("{prefix}{name}"), (!remove).then(Vec::new), None).await?;
        }
        let rows = client.security_rows().await?;
        let names = rows.with_prefix(prefix).map(|row| &row.name[prefix.len()..]);
        match cluster.output {
            Output::Table => Ok(print(&names.map(|name| format!("{name}\n")).collect::<String>())?),
            Output::Json => Ok(print_json(&names.collect())?),
        }
    })
}

/// Changes the keyrings of all nodes, and then the archive's. Returns the root key that they now use.
async fn change_all(
    client: &Client,
    before: &EncryptionReport,
    of_nodes: ChangeKeys,
    of_archive: ChangeKeys,
) -> Result<String, CommandError> {
    let nodes = send(client, &before.cluster.nodes(true), of_nodes).await?;
    let roots: BTreeSet<&String> =
        nodes.iter().flat_map(|(_, keys)| keys).map(|keys| &keys.root_key).collect_by_insert();
    // Every node must be able to unwrap the archive's keys.
    if roots.len() > 1 {
        let used = nodes.iter().filter_map(|(node, keys)| Some((node, &keys.as_ref().ok()?.root_key)));
        return Err(failure!(
            "the nodes have different current root keys ({}); give all the same key, and repeat the command",
            list(used.map(|(node, key)| format!("node {node}: {key}")))
        ));
    }
    send(client, &[nodes[0].0], of_archive).await?;
    Ok(list(roots))
}

/// Sends a change that all these nodes must confirm.
async fn send(client: &Client, nodes: &[NodeId], change: ChangeKeys) -> Result<NodeKeys, CommandError> {
    let nodes = change_keys(client, nodes, change).await?;
    confirm(node_failures(&nodes).collect()).map(|()| nodes)
}

fn confirm(failures: Vec<String>) -> Result<(), CommandError> {
    if !failures.is_empty() {
        return Err(failure!(
            "not all keyrings have confirmed; keep the old keys, fix this and repeat the command:\n  {}",
            failures.join("\n  ")
        ));
    }
    Ok(())
}
