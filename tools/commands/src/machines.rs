//! Machine selection for `evenkeel rollout` and `evenkeel gameday`.

use crate::cluster::client_file;
use crate::output::eprint;
use clap::Args;
use evenkeel_client_core::{ClusterState, NodeState};
use evenkeel_machines::{Fleet, FleetError, Machine};
use evenkeel_model::NodeStatus;
use std::path::{Path, PathBuf};

/// Which machines those are, and how they and the API are reached.
#[derive(Args, Clone, Debug)]
pub struct MachinesArguments {
    /// File that lists the cluster's machines and how to run commands on them.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-cluster/machines.toml")]
    machines: PathBuf,
    /// Client configuration file or its directory: `operator` from `evenkeel init`.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-data/client.toml")]
    #[arg(value_parser = client_file())]
    pub cluster: PathBuf,
    // Ignore environment variables: those set for applications may point to another cluster.
    /// API URL; may be repeated [default: port 8000 of each router machine].
    #[arg(long = "endpoint", value_name = "URL")]
    pub endpoints: Vec<String>,
    /// CA bundle (PEM) for verifying the API's certificate [default: the cluster's CA].
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

impl MachinesArguments {
    /// The machines that belong to a cluster in this state. The file may still list others, after an automatic removal.
    ///
    /// # Errors
    /// The file cannot be used, or names none of them.
    pub fn fleet(&self, state: &ClusterState) -> Result<Fleet, FleetError> {
        members(&self.machines, state)
    }

    /// Where the API is.
    pub fn endpoints(&self, fleet: &Fleet) -> Vec<String> {
        if self.endpoints.is_empty() { fleet.endpoints() } else { self.endpoints.clone() }
    }
}

/// See [`MachinesArguments::fleet`].
pub fn members(path: &Path, state: &ClusterState) -> Result<Fleet, FleetError> {
    let mut fleet = Fleet::read(path)?;
    fleet.retain(|machine| {
        let is_member = is_member(state, machine);
        if !is_member {
            eprint(format_args!("skipping {}: its node is no longer in the cluster", machine.host));
        }
        is_member
    });
    if fleet.machines().is_empty() {
        let reason = "none of its machines belongs to this cluster".to_owned();
        Err(FleetError::Malformed { path: path.to_owned(), reason })
    } else {
        Ok(fleet)
    }
}

fn is_member(state: &ClusterState, machine: &Machine) -> bool {
    let is_match =
        |node: &NodeState| machine.node == Some(node.address.id.0) && node.life != NodeStatus::Gone;
    machine.node.is_none() || state.nodes.iter().any(is_match)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::tests::{node, state};

    #[test]
    fn machines_whose_nodes_have_left_are_left_out() {
        let state = state(vec![node(1, "a", NodeStatus::Up, 7), node(2, "b", NodeStatus::Gone, 0)]);
        let units = vec!["evenkeel-router".to_owned()];
        let machine =
            |node| Machine { host: "db".to_owned(), zone: "a".to_owned(), node, units: units.clone() };
        let members = [None, Some(1), Some(2), Some(9)].map(|node| is_member(&state, &machine(node)));
        assert_eq!(members, [true, true, false, false], "node 2 is gone, and node 9 is unknown");
    }
}
