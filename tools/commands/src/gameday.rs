//! `evenkeel gameday`: injects faults from a plan and reports their impact.

use crate::machines::MachinesArguments;
use crate::output::{PrintError, announce, print};
use crate::signals::{StopSignals, waiting_runtime};
use clap::Args;
use evenkeel_canary::ALARMS;
use evenkeel_client::{Client, ClientConfig, ClientFileError};
use evenkeel_gameday::{Addresses, GameDay, GamedayError, Plan, list_commands};
use evenkeel_machines::FleetError;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use tokio::task::LocalSet;

/// Arguments of `evenkeel gameday`.
#[derive(Args)]
pub struct GamedayArguments {
    /// TOML file with the faults to inject, their timing and the expected alarms.
    #[arg(value_name = "PLAN")]
    plan: PathBuf,
    #[command(flatten)]
    machines: MachinesArguments,
    /// Report directory, created if missing.
    #[arg(long, value_name = "DIR", default_value = "./gameday")]
    out: PathBuf,
    /// Print each command with its machine and time, without running it.
    #[arg(long)]
    dry_run: bool,
}

/// Why a game day did not run or did not pass.
#[derive(Debug, thiserror::Error)]
pub enum GamedayCommandError {
    /// The plan cannot be used.
    #[error("{}: {reason}", path.display())]
    Plan {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The client's configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ClientFileError),
    /// The cluster's nodes could not be listed.
    #[error(transparent)]
    Cluster(#[from] evenkeel_client::Error),
    /// The list of machines cannot be used, or lacks a command.
    #[error(transparent)]
    Machines(#[from] FleetError),
    /// The game day failed.
    #[error(transparent)]
    Day(#[from] GamedayError),
    /// Signal or thread setup failed.
    #[error("cannot initialize the process: {0}")]
    Process(#[from] io::Error),
    /// The result cannot be printed.
    #[error(transparent)]
    Print(#[from] PrintError),
}

/// Runs the command.
pub fn run(arguments: &GamedayArguments) -> Result<(), GamedayCommandError> {
    let GamedayArguments { plan: path, machines, out, dry_run } = arguments;
    let unusable = |reason| GamedayCommandError::Plan { path: path.clone(), reason };
    let text = std::fs::read_to_string(path).map_err(|error| unusable(error.to_string()))?;
    waiting_runtime()?.block_on(async {
        let client = Client::connect(ClientConfig::from_file(&machines.cluster)?.for_operator()).await?;
        let state = client.cluster_state().await;
        client.close().await;
        let fleet = machines.fleet(&state?)?;
        let plan = Plan::parse(&text, fleet.machines(), ALARMS).map_err(unusable)?;
        if *dry_run {
            let addresses = Addresses::find(fleet.machines()).await.map_err(GamedayError::Refused)?;
            return Ok(print(&(list_commands(&fleet, &plan, &addresses)?.join("\n") + "\n"))?);
        }
        let mut signals = StopSignals::catch()?;
        let day = GameDay {
            plan,
            endpoints: machines.endpoints(&fleet),
            authorities: machines.ca.clone(),
            fleet: Rc::new(fleet),
            client: machines.cluster.clone(),
            out: out.clone(),
        };
        let say = |line: &str| announce(line);
        let running = evenkeel_gameday::run(&day, &say, async || signals.received().await);
        Ok(LocalSet::new().run_until(running).await?)
    })
}
