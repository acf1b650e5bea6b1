//! `init --single-replica`: the consent that several nodes in fewer than three zones need.
//!
//! A new cluster records it from its nodes' files. A running one records it directly, because it may still return to a
//! release that rejects that key.

use super::cluster::Cluster;
use super::{OPERATOR, file_error};
use crate::cluster::{ask_if_reachable, file_of_ca};
use crate::error::{CommandError, failure};
use crate::replication;
use evenkeel_console::findings::ACCEPT_SINGLE_REPLICA;
use std::fs;
use std::path::{Path, PathBuf};

/// The file that remembers the consent for `init --add`. Earlier releases would reject a key in `cluster.toml`.
fn marker(directory: &Path) -> PathBuf {
    directory.join(OPERATOR).join("single-replica")
}

/// Checks that nodes may be added without the flag: the zones suffice, or the consent was given earlier.
pub fn check(directory: &Path, before: &Cluster, cluster: &Cluster) -> Result<(), CommandError> {
    let Err(risk) = cluster.check_zones() else { return Ok(()) };
    // A consent from before the third zone does not cover giving it up.
    if !before.machines.is_empty() && !before.is_replicated() && is_recorded(directory) {
        return Ok(());
    }
    Err(failure!("{risk}; put the nodes in three zones, or accept that with --single-replica"))
}

fn is_recorded(directory: &Path) -> bool {
    let answer =
        file_of_ca(directory).and_then(|file| ask_if_reachable(&file, replication::is_accepted)?.ok());
    answer.unwrap_or_else(|| marker(directory).exists())
}

/// Remembers the consent, and records it in an existing cluster. Returns the script's step for one that did not respond.
pub fn record(directory: &Path, is_new: bool) -> Result<Option<String>, CommandError> {
    let path = marker(directory);
    let text =
        "This cluster accepts a single replica on several nodes; see `evenkeel node replication --help`.\n";
    fs::write(&path, text).map_err(file_error(&path))?;
    let in_cluster =
        |file: PathBuf| ask_if_reachable(&file, async |client| replication::record(client, true).await)?.ok();
    let is_done = is_new || file_of_ca(directory).and_then(in_cluster).is_some();
    let operator = evenkeel_machines::quoted(&directory.join(OPERATOR).display().to_string());
    Ok((!is_done).then(|| {
        format!(
            "\n# Record the choice of a single replica:\n{} --cluster {operator}\n",
            ACCEPT_SINGLE_REPLICA
        )
    }))
}
