//! The last known addresses of other nodes, for a restart after all configured seeds have moved.

use evenkeel_control::Nodes;
use evenkeel_driver::write_file;
use evenkeel_host::Runtime;
use evenkeel_model::NodeStatus;
use evenkeel_process::config::in_url;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

const SEEDS_MAX: usize = 16;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The file `seeds` in a data directory, with one `HOST:PORT` per line.
pub struct SavedSeeds {
    path: PathBuf,
    pub seeds: Vec<String>,
}

impl SavedSeeds {
    pub fn read(data: &Path) -> SavedSeeds {
        let path = data.join("seeds");
        let seeds = std::fs::read_to_string(&path).unwrap_or_default().lines().map(str::to_owned).collect();
        SavedSeeds { path, seeds }
    }

    /// Keeps the file in step with the cluster map, without blocking the core. Never returns.
    pub async fn follow(mut self, runtime: &impl Runtime, nodes: &Nodes) {
        let mut writer = None;
        loop {
            let map = nodes.map();
            let newest = map.nodes.iter().rev().filter(|node| node.life != NodeStatus::Gone).take(SEEDS_MAX);
            let seeds: Vec<String> = newest
                .map(|node| format!("{}:{}", in_url(&node.address.host), node.address.port_base))
                .collect();
            if !seeds.is_empty() && seeds != self.seeds && writer.as_ref().is_none_or(JoinHandle::is_finished)
            {
                let path = self.path.clone();
                let text = seeds.join("\n");
                let write = move || {
                    if let Err(error) = write_file(&path, text.as_bytes()) {
                        tracing::warn!(
                            "cannot save {}, so keep cluster.seeds current: {error}",
                            path.display()
                        );
                    }
                };
                (writer, self.seeds) = (evenkeel_tasks::spawn_thread("seeds", write).ok(), seeds);
            }
            runtime.until_round(CHECK_INTERVAL).await;
        }
    }
}
