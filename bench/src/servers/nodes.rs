//! One or three one-core nodes of any `evenkeel` binary, and a directory for further servers of their cluster.
//!
//! The configurations use only keys that earlier releases know, unless the caller adds others.

use super::{Metrics, POLL_INTERVAL, measured_node};
use crate::error::{BenchError, InPhase};
use crate::native;
use crate::program::READY_TIMEOUT;
use crate::target::native::{Native, NativeSession};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_keys::RootKey;
use evenkeel_load::steady::{Background, Driver};
use evenkeel_load::{Dataset, Target, ThreadIndex};
use evenkeel_local::launcher::{ClusterFiles, Launcher, loopback_nodes};
use evenkeel_model::cold::CollectByInsert;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const PHASE: &str = "cluster";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Nodes publish their metrics once per second.
const PUBLISHED_WITHIN: Duration = Duration::from_millis(1100);
const BACKGROUND: [(&str, &str); 3] = [
    ("flushes", "memtable_flushes_total"),
    ("compactions", "run_compactions_total"),
    ("folds", "run_folds_total"),
];

/// What the nodes' configurations differ in.
pub struct Settings {
    pub count: u16,
    /// Further keys of `[node]`.
    pub node: String,
    /// The keys of `[storage]`.
    pub storage: String,
    pub is_encrypted: bool,
}

/// Running nodes, killed on drop.
pub struct Nodes {
    pub launcher: Launcher,
    pub files: ClusterFiles,
    /// Last, so that the directory is deleted after the nodes have exited.
    directory: TempDir,
}

impl Nodes {
    /// Starts them and waits for the catalogue. `prepare` gets the index and the command of each.
    pub async fn start(
        program: &Path,
        directory: TempDir,
        settings: &Settings,
        mut prepare: impl FnMut(usize, &mut Command) -> io::Result<()>,
    ) -> Result<Nodes, BenchError> {
        let members = loopback_nodes(settings.count, 1)?;
        let files = ClusterFiles::create(directory.path(), members, settings.count.into())?;
        let mut nodes = Nodes { launcher: Launcher::logging_to(directory.path()), files, directory };
        let Settings { node, storage, is_encrypted, .. } = settings;
        let has_backends = crate::program::has_dev_flag(program, "--io-backend");
        let backend = if has_backends { "io_backend = 'auto'" } else { "" };
        // Release 0.5.0, with which this one is compared, has neither that flag nor the key.
        let needs_choice = *is_encrypted && crate::program::has_dev_flag(program, "--trusted-proxy");
        let key_location = if needs_choice { "allow_key_on_data_disk = true" } else { "" };
        let mut shared = format!("[node]\n{backend}\n{key_location}\n{node}\n[storage]\n{storage}\n");
        if *is_encrypted {
            RootKey::create_file(&nodes.path("root.key")).phase(PHASE)?;
            shared.push_str("[encryption]\nkey_file = '../root.key'");
        }
        for (index, member) in nodes.files.nodes.iter().enumerate() {
            let config = nodes.files.node(member.id, &[&measured_node(member.port), &shared])?;
            let mut command = Command::new(program);
            prepare(index, &mut command).phase(PHASE)?;
            nodes.launcher.spawn(&format!("node-{}", member.id), command, "node", &config)?;
        }
        nodes.until_ready(program).await?;
        wait_for_catalogue(&native::config(&nodes.path("client.toml"))?).await?;
        Ok(nodes)
    }

    /// Kills the nodes, and starts each again with the command for its name, which must end in `program`.
    /// Does not wait for the catalogue, because the nodes may be too slow for a client on this process's clock.
    pub async fn restart(
        &mut self,
        program: &Path,
        command: &dyn Fn(&str) -> Command,
    ) -> Result<(), BenchError> {
        let names = Vec::from_iter(self.files.nodes.iter().map(|member| format!("node-{}", member.id)));
        names.iter().for_each(|name| self.launcher.kill(name));
        for name in &names {
            let config = self.path(name).join("node.toml");
            self.launcher.spawn(name, command(name), "node", &config)?;
        }
        self.until_ready(program).await
    }

    async fn until_ready(&self, program: &Path) -> Result<(), BenchError> {
        for process in self.launcher.processes() {
            let ready = process.ready_async(READY_TIMEOUT).await;
            ready
                .map_err(|error| format!("{} did not start a server: {error}", program.display()))
                .phase(PHASE)?;
        }
        Ok(())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// One per node: UDP for its shard, TCP for its admin endpoint.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.files.nodes.iter().map(|node| node.port)
    }

    /// The process ids of the nodes, and then of the routers.
    pub fn pids(&self) -> Vec<u32> {
        self.launcher.processes().map(|process| process.id()).collect()
    }

    /// Creates the table of the steady-state workload. Also returns its items in the order of their hashed keys.
    pub async fn driver(
        &self,
        dataset: &Dataset,
        item_bytes: u32,
        in_flight: u32,
    ) -> Result<(Driver<NativeSession>, Vec<u64>), BenchError> {
        let mut config = native::config(&self.path("client.toml"))?;
        config.timeout = TIMEOUT;
        let target = Native::from(config);
        target.prepare(dataset).await.phase(PHASE)?;
        let share = ThreadIndex { thread: 0, threads: 1, in_flight_max: in_flight };
        let session = Rc::new(target.connect(dataset, share).await.phase(PHASE)?);
        let mut order: Vec<u64> = (0..dataset.items).collect();
        order.sort_by_cached_key(|item| session.key(*item).first_chunk::<8>().copied());
        Ok((Driver::new(vec![session; in_flight as usize], dataset.items, item_bytes), order))
    }

    /// The flushes, compactions and folds of all nodes until now. Omits those that an earlier release does not count.
    pub async fn background(&self) -> Result<Background, BenchError> {
        sleep(PUBLISHED_WITHIN).await;
        let pages = timeout(TIMEOUT, evenkeel_host::join::all(self.ports().map(Metrics::latest)));
        let all: Option<Metrics> = pages.await.phase(PHASE)?.into_iter().collect();
        let all = all.ok_or("a node serves no metrics").phase(PHASE)?;
        let total = |(name, metric): (&str, &str)| Some((name.to_owned(), all.sum(metric).ok()? as u64));
        Ok(BACKGROUND.into_iter().filter_map(total).collect_by_insert())
    }
}

async fn wait_for_catalogue(config: &ClientConfig) -> Result<(), BenchError> {
    let connect = async {
        loop {
            match Client::connect(config.clone()).await {
                Ok(client) => return client,
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    };
    let client = timeout(TIMEOUT, connect).await.phase("waiting for the catalogue's leader")?;
    let adopted = client.adopt_formats_unchecked().await;
    client.close().await;
    adopted.map(drop).phase(PHASE)
}
