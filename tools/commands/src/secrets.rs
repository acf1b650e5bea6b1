//! Commands that retire a leaked secret without downtime.
//!
//! Each writes new files, optionally installs them on the machines, and waits until the running processes report that
//! they have loaded them. Only then does the old secret stop working. Progress is kept in the files, so repeating a
//! command resumes it.

mod authority;
mod key_file;
pub mod removed_machines;
mod revocation;

pub use key_file::rotate_key_file;

use crate::certs::machines::{Machines, until_revoked};
use crate::cluster::client_file;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::machines::members;
use crate::output::{Output, eprint};
use crate::signals::waiting_runtime;
use clap::{Args, Subcommand};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_local::bundles::BundleError;
use evenkeel_machines::{Action, Fleet, Machine, quoted};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_trust::Credentials;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The security row that exists between the two runs of `certs replace-ca`.
pub const CA_REPLACEMENT: &str = "ca-replacement";
/// What `status` says meanwhile.
pub const CA_WARNING: &str =
    "warning: the old CA is still trusted; run `evenkeel certs replace-ca --finish`\n";

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The subcommands of `evenkeel certs` that need a running cluster.
#[derive(Subcommand, Clone, Debug)]
pub enum RetireCommand {
    /// Revoke a certificate and its renewals, and close its open connections. This cannot be undone.
    Revoke(revocation::RevokeArguments),
    /// List the revoked certificates, and the age of each node's copy of the list.
    Revoked {
        #[command(flatten)]
        target: Target,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Tell the cluster which certificates are on each node's machine, and revoke those of machines that have left.
    ///
    /// The cluster then revokes them when the node is removed or replaced. The steps that `evenkeel init` prints include
    /// this command.
    Sync(Target),
    /// Replace the CA and all its certificates and keys, without downtime.
    ///
    /// The old CA stays trusted, so that applications keep working. Give them their new files, then repeat the command
    /// with --finish.
    ReplaceCa {
        /// Switch HTTPS to the new CA, stop trusting the old one, and close the connections that rest on it.
        #[arg(long)]
        finish: bool,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        delivery: Delivery,
    },
}

/// The cluster of a CA directory.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// An administrator's client configuration, or its directory [default: the one beside the CA, else ./evenkeel-data].
    #[arg(long, value_name = "FILE", value_parser = client_file())]
    cluster: Option<PathBuf>,
}

/// How new files reach the running processes.
#[derive(Args, Clone, Debug)]
pub struct Delivery {
    /// Install the new files on the machines in this list, machines.toml from `evenkeel init`. Otherwise, copy them
    /// yourself when asked.
    #[arg(long, value_name = "FILE")]
    machines: Option<PathBuf>,
    /// How long to wait for running processes at each step.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = evenkeel_model::text::duration::parse)]
    timeout: Duration,
    /// Continue despite unreachable machines, timeouts and safety checks. This may cause an outage.
    #[arg(long)]
    force: bool,
}

/// Runs a command on the CA in this directory.
pub fn run(command: &RetireCommand, directory: &Path) -> Result<(), CommandError> {
    match command {
        RetireCommand::Revoke(arguments) => revocation::run(arguments, directory),
        RetireCommand::Revoked { target, output } => {
            with_client(&target.file(directory), async |client| revocation::list(client, *output).await)
        }
        RetireCommand::Sync(target) => {
            let cluster = target.file(directory);
            let machines = Machines::of_cluster(&cluster, Some(directory))?;
            with_client(&cluster, async |client| {
                machines.expect("the directory is given").sync(client).await?;
                until_revoked(client).await
            })
        }
        RetireCommand::ReplaceCa { finish, target, delivery } => {
            authority::run(directory, &target.file(directory), *finish, delivery)
        }
    }
}

impl Target {
    fn file(&self, directory: &Path) -> PathBuf {
        // The layouts of `init` and of `dev`.
        let defaults = ["operator/client.toml", "../client.toml"].map(|name| directory.join(name));
        let found = self.cluster.clone().or_else(|| defaults.into_iter().find(|file| file.exists()));
        found.unwrap_or_else(|| "./evenkeel-data/client.toml".into())
    }
}

fn with_client(
    file: &Path,
    work: impl AsyncFnOnce(&Client) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let config = ClientConfig::from_file(file)?.for_operator();
    // An unnamed process does not report, so the command never waits for itself.
    config.tls.trust().describe(|credentials| credentials.process.clear());
    evenkeel_tasks::block_on(&waiting_runtime().context(SETUP)?, async {
        let client = Client::connect(config).await?;
        let result = work(&client).await;
        client.close().await;
        result
    })
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> BundleError {
    |source| BundleError::File { path: path.to_owned(), source }
}

/// The names of these processes, as a list.
fn names<'a>(processes: impl Iterator<Item = &'a Credentials>) -> String {
    let names: BTreeSet<String> =
        processes.map(|report| report.process.escape_debug().to_string()).collect_by_insert();
    Vec::from_iter(names).join(", ")
}

/// Names the processes that lack something, and those of `nodes` that have not reported.
fn pending_names(
    mut reports: Vec<Credentials>,
    nodes: &[u32],
    lacks: impl Fn(&Credentials) -> bool,
) -> String {
    let reported: BTreeSet<u32> = reports.iter().filter_map(|report| report.node).collect_by_insert();
    reports.retain(lacks);
    for node in nodes.iter().filter(|node| !reported.contains(node)) {
        let mut report = Credentials::default();
        report.process = format!("node {node} (unreachable)");
        reports.push(report);
    }
    names(reports.iter())
}

impl Delivery {
    /// Fails with this reason, or only warns under `--force`.
    fn object(&self, reason: String) -> Result<(), CommandError> {
        if !self.force {
            return Err(failure!("{reason}; --force continues anyway"));
        }
        eprint(format_args!("warning: {reason}"));
        Ok(())
    }

    /// Checks, before any file changes, that the caller may use these commands.
    async fn prepare(&self, client: &Client) -> Result<Option<Fleet>, CommandError> {
        // Only an administrator may read these.
        client.loaded_credentials().await?;
        let Some(file) = &self.machines else { return Ok(None) };
        Ok(Some(members(file, &client.admin().cluster_state().await?)?))
    }

    /// Installs each machine's files, or else prints this instruction.
    async fn install(
        &self,
        fleet: Option<&Fleet>,
        instruction: &str,
        files: impl Fn(&Machine) -> Result<Vec<PathBuf>, BundleError>,
    ) -> Result<(), CommandError> {
        let Some(fleet) = fleet else {
            eprint(instruction);
            return Ok(());
        };
        let mut failures = Vec::new();
        for machine in fleet.machines() {
            for file in files(machine)? {
                let name = quoted(&file.file_name().unwrap_or_default().to_string_lossy());
                let command = fleet.command(Action::PutFile, machine, &[])?.replace("{file}", &name);
                if let Err(error) = fleet.run(machine, &command, Some(&file), INSTALL_TIMEOUT).await {
                    failures.push(error.to_string());
                    break;
                }
            }
        }
        if failures.is_empty() {
            Ok(())
        } else {
            self.object(format!("{}\nRepeat the command to resume", failures.join("\n")))
        }
    }

    /// Waits until no running process lacks `what`, and these nodes have all reported.
    async fn wait(
        &self,
        client: &Client,
        nodes: &[u32],
        what: &str,
        lacks: impl Fn(&Credentials) -> bool,
    ) -> Result<(), CommandError> {
        let began = Instant::now();
        loop {
            let reports = client.loaded_credentials().await;
            match reports.map(|reports| pending_names(reports, nodes, &lacks)) {
                Ok(pending) if pending.is_empty() => return Ok(()),
                _ if began.elapsed() < self.timeout => sleep(POLL_INTERVAL).await,
                pending => {
                    let remedy = "Copy the files there, and repeat the command";
                    return self
                        .object(format!("these processes have not loaded {what}: {}. {remedy}", pending?));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_node_has_not_loaded_its_files() {
        let reports = || vec![Credentials::decode(br#"{"process": "node 1 on a", "node": 1}"#).unwrap()];
        assert_eq!(pending_names(reports(), &[1], |_| false), "");
        assert_eq!(pending_names(reports(), &[1, 2], |_| false), "node 2 (unreachable)");
        assert_eq!(pending_names(reports(), &[1, 2], |_| true), "node 1 on a, node 2 (unreachable)");
    }
}
