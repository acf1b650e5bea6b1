//! Translates faults into per-machine inject and undo commands.

use crate::plan::{Fault, FaultType, Plan};
use evenkeel_machines::{Fleet, FleetError, Machine};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;
use tokio::net::lookup_host;

/// A command on a machine, and what undoes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub machine: Machine,
    /// What is done there.
    pub command: String,
    /// What undoes it.
    pub undo: String,
    /// Whether the fault powers the machine off, so that the undo command must run locally.
    pub is_off: bool,
}

/// The addresses of machines, by their hosts.
#[derive(Debug, Default)]
pub struct Addresses(SortedMap<String, Vec<IpAddr>>);

impl Addresses {
    /// Resolves the machines' names.
    ///
    /// # Errors
    /// If a name does not resolve, or is this machine: cutting it off would end the game day and leave the fault
    /// active.
    pub async fn find(machines: &[Machine]) -> Result<Addresses, String> {
        let mut addresses = SortedMap::new();
        for Machine { host, .. } in machines {
            let found = lookup_host((host.as_str(), 0)).await.map_err(|error| format!("{host}: {error}"))?;
            let mut found: Vec<IpAddr> = found.map(|address| address.ip()).collect();
            found.sort_indirect();
            found.dedup();
            // Only local addresses can be bound.
            if found.iter().any(|address| UdpSocket::bind((*address, 0)).is_ok()) {
                return Err(format!(
                    "{host} is this machine: run the game day from a machine that it does not target"
                ));
            }
            addresses.insert(host.clone(), found);
        }
        Ok(Addresses(addresses))
    }

    fn of(&self, machines: &[&Machine]) -> Vec<IpAddr> {
        machines.iter().filter_map(|machine| self.0.get(&machine.host)).flatten().copied().collect()
    }

    /// The machine with this address, if there is one.
    pub fn host(&self, address: IpAddr) -> Option<&str> {
        self.0.iter().find(|(_, own)| own.contains(&address)).map(|(host, _)| host.as_str())
    }
}

/// The commands of a fault.
///
/// # Errors
/// The list of machines has no such command.
pub fn steps(fleet: &Fleet, fault: &Fault, addresses: &Addresses) -> Result<Vec<Step>, FleetError> {
    let Some((done, undone)) = fault.what.actions() else { return Ok(Vec::new()) };
    let step = |machine: &Machine, peers: &[IpAddr]| -> Result<Step, FleetError> {
        Ok(Step {
            machine: machine.clone(),
            command: fleet.command(done, machine, peers)?,
            undo: fleet.command(undone, machine, peers)?,
            is_off: fault.what == FaultType::PowerOff,
        })
    };
    if fault.what != FaultType::Cut {
        return fault.machines.iter().map(|machine| step(machine, &[])).collect();
    }
    // Each side drops its packets to the other.
    let (inside, outside): (Vec<&Machine>, Vec<&Machine>) =
        fleet.machines().iter().partition(|machine| fault.machines.contains(machine));
    let (from_inside, from_outside) = (addresses.of(&outside), addresses.of(&inside));
    let inside = inside.into_iter().map(|machine| step(machine, &from_inside));
    inside.chain(outside.into_iter().map(|machine| step(machine, &from_outside))).collect()
}

/// All commands of a plan in the order in which they would run, a line each.
///
/// # Errors
/// The list of machines lacks a command.
pub fn list_commands(fleet: &Fleet, plan: &Plan, addresses: &Addresses) -> Result<Vec<String>, FleetError> {
    let mut lines: Vec<(Duration, String)> = Vec::new();
    for fault in &plan.faults {
        let (from, until) = (fault.at, fault.at + fault.lasts);
        lines.push((from, format!("{}: {}", shown(from), fault.text)));
        for Step { machine, command, undo, is_off } in steps(fleet, fault, addresses)? {
            let undone_on = if is_off { "here" } else { machine.host.as_str() };
            lines.push((from, format!("{}: on {}: {command}", shown(from), machine.host)));
            lines.push((until, format!("{}: on {undone_on}: {undo}", shown(until))));
        }
    }
    // The stable sort keeps simultaneous commands in order.
    lines.sort_indirect_by_key(|(at, _)| *at);
    Ok(lines.into_iter().map(|(_, line)| line).collect())
}

/// A time since the day began: `12:05`.
pub fn shown(at: Duration) -> String {
    format!("{:02}:{:02}", at.as_secs() / 60, at.as_secs() % 60)
}
