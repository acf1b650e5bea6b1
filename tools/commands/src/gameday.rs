//! `evenkeel gameday`: injects faults from a plan and reports their impact.

use crate::error::{CommandError, Context, SETUP, failure};
use crate::machines::MachinesArguments;
use crate::output::{announce, print};
use crate::signals::{StopSignals, waiting_runtime};
use clap::Args;
use evenkeel_canary::ALARMS;
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_gameday::{Addresses, GameDay, GamedayError, Plan, list_commands};
use std::path::PathBuf;
use std::rc::Rc;
use tokio::task::LocalSet;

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

pub fn run(arguments: &GamedayArguments) -> Result<(), CommandError> {
    let GamedayArguments { plan: path, machines, out, dry_run } = arguments;
    let unusable = |reason| failure!("{}: {reason}", path.display());
    let text = std::fs::read_to_string(path).map_err(|error| unusable(error.to_string()))?;
    evenkeel_tasks::block_on(&waiting_runtime().context(SETUP)?, async {
        let client = Client::connect(ClientConfig::from_file(&machines.cluster)?.for_operator()).await?;
        let state = client.admin().cluster_state().await;
        client.close().await;
        let fleet = machines.fleet(&state?)?;
        let plan = Plan::parse(&text, fleet.machines(), ALARMS).map_err(unusable)?;
        if *dry_run {
            let addresses = Addresses::find(fleet.machines()).await.map_err(GamedayError::Refused)?;
            return Ok(print(&(list_commands(&fleet, &plan, &addresses)?.join("\n") + "\n"))?);
        }
        let mut signals = StopSignals::catch().context(SETUP)?;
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
