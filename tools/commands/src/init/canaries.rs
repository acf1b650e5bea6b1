//! The canaries beside the routers, and the list of machines by which `evenkeel rollout` reaches them. Clusters that an
//! earlier version has made lack both until `init --add --canaries`.

use super::cluster::{Cluster, Machine};
use super::{Settings, file_error, malformed, prometheus};
use crate::error::CommandError;
use evenkeel_machines::{Fleet, Machine as Listed, written};
use evenkeel_model::NodeId;
use std::fs;
use std::path::{Path, PathBuf};

const CANARY_FILE: &str = "canary.toml";
const LIST_FILE: &str = "machines.toml";

fn path(directory: &Path, machine: &Machine) -> PathBuf {
    directory.join(&machine.host).join(CANARY_FILE)
}

/// Writes a router machine's canary configuration. An existing one is kept, since it may have been edited.
pub fn write_file(
    directory: &Path,
    cluster: &Cluster,
    settings: &Settings,
    host: &str,
) -> Result<(), CommandError> {
    let is_match = |machine: &&Machine| machine.host == host && machine.has_router;
    match cluster.machines.iter().find(is_match) {
        Some(machine) if !path(directory, machine).exists() => {
            settings.write(&path(directory, machine), evenkeel_canary::KEYS, cluster.canary_file(machine))
        }
        _ => Ok(()),
    }
}

/// The machines whose routers have no canary beside them.
pub fn missing<'a>(directory: &Path, cluster: &'a Cluster) -> Vec<&'a str> {
    let is_missing = |machine: &&Machine| machine.has_router && !path(directory, machine).exists();
    cluster.machines.iter().filter(is_missing).map(|machine| machine.host.as_str()).collect()
}

/// The existing machine list.
pub struct List {
    path: PathBuf,
    former: Option<(String, Vec<Listed>)>,
}

impl List {
    /// # Errors
    /// If the file exists but is invalid.
    pub fn read(directory: &Path) -> Result<List, CommandError> {
        let path = directory.join(LIST_FILE);
        let former = if path.exists() {
            let text = fs::read_to_string(&path).map_err(file_error(&path))?;
            Some((text, Fleet::read(&path)?.machines().to_vec()))
        } else {
            None
        };
        Ok(List { path, former })
    }

    /// Drops the machines of these nodes, and returns whether any was listed.
    pub fn forget(&mut self, nodes: &[NodeId]) -> bool {
        let Some((_, machines)) = &mut self.former else { return false };
        let count = machines.len();
        machines.retain(|machine| machine.node.is_none_or(|node| !nodes.contains(&NodeId(node))));
        machines.len() < count
    }

    /// Updates these machines' entries, preserving other edits, and Prometheus' targets.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn write(self, directory: &Path, cluster: &Cluster, hosts: &[&str]) -> Result<(), CommandError> {
        let (text, former) = self.former.unzip();
        let is_changed = |machine: &&Machine| former.is_none() || hosts.contains(&machine.host.as_str());
        let changed = cluster.machines.iter().filter(is_changed);
        let changed: Vec<Listed> =
            changed.map(|machine| machine.listed(path(directory, machine).exists())).collect();
        let mut machines = former.unwrap_or_default();
        machines.retain(|known| changed.iter().all(|machine| machine.host != known.host));
        machines.extend(changed);
        let text = written(&cluster.data[0].to_string_lossy(), &machines, text.as_deref());
        fs::write(&self.path, text.map_err(malformed(&self.path))?).map_err(file_error(&self.path))?;
        prometheus::update(directory, &machines)
    }
}
