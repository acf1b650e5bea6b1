//! A rollout's commands, for pasting into a shell.

use super::Packages;
use super::steps::{Package, Step, StepOutcome, Steps};
use evenkeel_machines::{Action, Fleet, FleetError, Machine};

/// The commands that install a version on one machine.
pub fn of_one(
    fleet: &Fleet,
    machine: &Machine,
    packages: &Packages,
    package: Package,
) -> Result<String, FleetError> {
    let mut lines = String::new();
    for (action, input) in
        [(Action::Bring, Some(packages.of(package))), (Action::Install, None), (Action::Restart, None)]
    {
        let command = fleet.command(action, machine, &[])?;
        lines += &fleet.line(machine, &command, input)?;
        lines.push('\n');
    }
    Ok(lines)
}

/// The commands of a successful rollout.
pub fn of_all(fleet: &Fleet, mut steps: Steps, packages: &Packages) -> Result<String, FleetError> {
    let mut lines = String::new();
    loop {
        match steps.next(StepOutcome::Succeeded) {
            Step::Replace(machines, package) => {
                for machine in &machines {
                    lines += &format!("# {}, zone {}\n", machine.host, machine.zone);
                    lines += &of_one(fleet, machine, packages, package)?;
                }
            }
            Step::Watch(lasts) => lines += &format!("# monitor the cluster for {lasts:?}\n"),
            _ => return Ok(lines),
        }
    }
}
