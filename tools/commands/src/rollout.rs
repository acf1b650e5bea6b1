//! `evenkeel rollout`: a zone-by-zone upgrade that rolls back automatically on client-visible impact.

mod commands;
mod driver;
mod eligibility;
mod events;
mod executor;
mod finish;
mod health_check;
mod kubernetes;
mod notices;
mod shell;
mod steps;

use crate::error::{CommandError, Context, SETUP, failure};
use crate::machines::MachinesArguments;
use crate::output::{announce, eprint, print};
use crate::signals::{StopSignals, waiting_runtime};
use clap::Args;
use driver::Driver;
use evenkeel_canary::{CanaryConfig, CanaryHandle};
use evenkeel_client_core::{Client, ClientFile};
use executor::Executor;
use shell::Shell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use steps::{Package, Steps};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The rollout canary's requests per second: two for each of five routers.
const CANARY_PER_SECOND: u32 = 10;

#[derive(Args, Clone, Debug)]
pub struct RolloutArguments {
    /// Debian package of the new version.
    #[arg(value_name = "NEW.deb", requires = "former")]
    #[arg(required_unless_present_any = ["finish", "kubernetes", "check_versions"])]
    next: Option<PathBuf>,
    /// Debian package of the current version, reinstalled if the new one causes client-visible errors.
    #[arg(
        long = "rollback-to",
        value_name = "OLD.deb",
        required_unless_present_any = ["finish", "kubernetes", "check_versions"]
    )]
    former: Option<PathBuf>,
    #[command(flatten)]
    machines: MachinesArguments,
    /// Upgrade the outdated pods of the stateful sets that match this label selector. Runs in a pod.
    ///
    /// The Helm chart runs this after each upgrade; see docs/kubernetes.md.
    #[arg(long, value_name = "SELECTOR", requires_all = ["endpoints", "admin_token_file"])]
    #[arg(conflicts_with_all = ["next", "former", "from", "dry_run", "finish"])]
    kubernetes: Option<String>,
    /// With --kubernetes: the routers' `admin.token_file`, for reading their metrics.
    #[arg(long, value_name = "FILE", requires = "kubernetes")]
    admin_token_file: Option<PathBuf>,
    /// With --kubernetes: first remove drained nodes that were scaled away, and delete their volume claims.
    #[arg(long, requires = "kubernetes")]
    prune: bool,
    /// Only check that no node is too old for a rolling upgrade. An unreachable cluster passes.
    ///
    /// The Helm chart runs this before each upgrade.
    #[arg(long)]
    #[arg(conflicts_with_all = ["next", "former", "from", "dry_run", "finish", "kubernetes"])]
    check_versions: bool,
    /// Number of machines in a zone to upgrade in parallel.
    #[arg(long = "parallel")]
    #[arg(value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    at_once: u16,
    /// Resume an interrupted rollout at this machine.
    #[arg(long, value_name = "HOST")]
    from: Option<String>,
    /// How long to monitor the cluster after each zone.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = evenkeel_model::text::duration::parse)]
    watch: Duration,
    /// How long to wait for a service to start and for all replicas to be in sync.
    #[arg(long = "timeout")]
    #[arg(value_name = "TIME", default_value = "5m", value_parser = evenkeel_model::text::duration::parse)]
    timeout: Duration,
    /// Print the commands without running them.
    #[arg(long)]
    dry_run: bool,
    /// Finalize the upgrade: switch all nodes to the latest WAL format. Rollback is then impossible.
    ///
    /// Changes nothing unless every node responds, and all nodes and connected routers support the format. It
    /// also lists the certificates without a user that are in use and switches security enforcement on, and runs `evenkeel
    /// certs sync`.
    #[arg(long, conflicts_with_all = ["next", "former", "dry_run", "from"])]
    finish: bool,
    /// Confirm --finish: nodes cannot be downgraded afterwards. Required only in a terminal.
    #[arg(long, requires = "finish")]
    yes: bool,
}

struct Packages {
    next: PathBuf,
    former: PathBuf,
}

impl Packages {
    fn of(&self, package: Package) -> &Path {
        match package {
            Package::Next => &self.next,
            Package::Former => &self.former,
        }
    }
}

pub fn run(arguments: &RolloutArguments) -> Result<(), CommandError> {
    evenkeel_tasks::block_on(&waiting_runtime().context(SETUP)?, async {
        if arguments.check_versions {
            return eligibility::run(&arguments.machines.cluster).await;
        }
        if let (Some(selector), Some(token_file)) = (&arguments.kubernetes, &arguments.admin_token_file) {
            return kubernetes::run(arguments, selector, token_file).await;
        }
        match arguments.next.clone().zip(arguments.former.clone()) {
            Some((next, former)) if !arguments.finish => upgrade(arguments, Packages { next, former }).await,
            _ => finish::run(&arguments.machines.cluster, arguments.yes).await,
        }
    })
}

async fn upgrade(arguments: &RolloutArguments, packages: Packages) -> Result<(), CommandError> {
    if let Some(missing) = [&packages.next, &packages.former].into_iter().find(|package| !package.is_file()) {
        return Err(refused(format!("{} is not a file", missing.display())));
    }
    let client = eligibility::connect(&arguments.machines.cluster).await?;
    let fleet = arguments.machines.fleet(&client.admin().cluster_state().await?)?;
    let (from, at_once) = (arguments.from.as_deref(), usize::from(arguments.at_once));
    let steps = Steps::new(fleet.machines(), from, at_once, arguments.watch);
    let steps =
        steps.ok_or_else(|| refused(format!("the cluster has no machine named {}", from.unwrap_or(""))))?;
    notices::print(&client).await?;
    if arguments.dry_run {
        client.close().await;
        return Ok(print(&commands::of_all(&fleet, steps, &packages)?)?);
    }
    let endpoints = arguments.machines.endpoints(&fleet);
    let shell = Shell { fleet, packages };
    execute(arguments, shell, steps, client, endpoints).await
}

/// Runs the steps while a canary probes `endpoints`.
async fn execute(
    arguments: &RolloutArguments,
    driver: impl Driver,
    steps: Steps,
    client: Client,
    endpoints: Vec<String>,
) -> Result<(), CommandError> {
    let (interrupted, canary) = (interrupts().context(SETUP)?, canary(arguments, endpoints)?);
    let mut work = Executor::new(driver, arguments.timeout, client, canary, interrupted);
    // Pods show their revision, so a Kubernetes rollout always resumes an interrupted one.
    let done = work.execute(steps, arguments.from.is_some() || arguments.kubernetes.is_some()).await;
    work.end().await;
    done
}

/// Starts the canary that measures client impact.
fn canary(arguments: &RolloutArguments, endpoints: Vec<String>) -> Result<CanaryHandle, CommandError> {
    let client = ClientFile::read(&arguments.machines.cluster)?;
    let mut config = CanaryConfig::inside(&client, "rollout", endpoints, CANARY_PER_SECOND);
    config.canary.ca.clone_from(&arguments.machines.ca);
    Ok(evenkeel_canary::start(config)?)
}

/// Becomes true on an interrupt or a terminal hangup.
fn interrupts() -> io::Result<watch::Sender<bool>> {
    let (mut stop, mut hangup) = (StopSignals::catch()?, signal(SignalKind::hangup())?);
    let interrupted = watch::Sender::new(false);
    let sender = interrupted.clone();
    evenkeel_tasks::spawn(async move {
        loop {
            let is_typed = tokio::select! {
                () = stop.received() => true,
                _ = hangup.recv() => false,
            };
            if sender.send_replace(true) && is_typed {
                eprint("interrupted while upgrading a machine: check `evenkeel status` before resuming");
                std::process::exit(1);
            }
            announce("stopping after the current machine; interrupt again to stop immediately");
        }
    });
    Ok(interrupted)
}

/// A failed precondition.
fn refused(reason: String) -> CommandError {
    failure!("no machine was changed: {reason}")
}
