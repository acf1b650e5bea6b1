//! A cluster of node processes in three zones, whose nodes can be stopped, restarted and replaced.

use crate::error::{BenchError, InPhase};
use crate::harness::temporary_directory;
use crate::native;
use crate::servers::{Metrics, POLL_INTERVAL, measured_node};
use evenkeel_client_core::{Client, ClientConfig, PartitionDescription, health};
use evenkeel_host::join;
use evenkeel_local::launcher::{ClusterFiles, Launcher, NodeEntry, Process, loopback_nodes};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{MemberKind, NodeStatus};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

pub const MIB: u64 = 1 << 20;
pub const SEGMENT_BYTES: u64 = 8 * MIB;
const PHASE: &str = "cluster";
const ZONES: u16 = 3;
/// Every shard publishes its metrics this often.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// Dozens of shards may share two CPUs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The shape of a cluster and its nodes' settings. A node reads them when it starts.
pub struct Settings {
    pub nodes: u16,
    pub shards: u16,
    pub wal_bytes: u64,
    /// Further keys of `[node]`.
    pub node: Vec<String>,
    /// Further keys of `[storage]`.
    pub storage: SortedMap<&'static str, toml::Value>,
    /// The longest wait for any one event.
    pub timeout: Duration,
}

impl Default for Settings {
    /// Three one-core nodes with small memtables and caches, and no scrub.
    fn default() -> Settings {
        let storage =
            [("memtable_bytes_max", 16 << 20), ("page_cache_bytes", 16 << 20), ("scrub_bytes_per_second", 0)];
        Settings {
            nodes: ZONES,
            shards: 1,
            wal_bytes: 4 * SEGMENT_BYTES,
            node: Vec::new(),
            storage: storage.map(|(key, value)| (key, toml::Value::Integer(value))).into(),
            timeout: Duration::from_secs(180),
        }
    }
}

pub struct Cluster {
    pub settings: Settings,
    launcher: Launcher,
    files: ClusterFiles,
    /// The initial nodes, and then the replacement of the last one.
    nodes: Vec<NodeEntry>,
    resident_bytes_max: u64,
    program: PathBuf,
    /// Last, so that the directory is deleted after the nodes have exited.
    directory: TempDir,
}

impl Cluster {
    /// Starts a cluster of `program` under `parent` and waits until it is healthy. Also returns an operator's client.
    pub async fn start(
        program: &Path,
        parent: &Path,
        settings: Settings,
    ) -> Result<(Cluster, Client), BenchError> {
        let directory = temporary_directory(Some(parent))?;
        let count = usize::from(settings.nodes);
        let mut nodes = loopback_nodes(settings.nodes + 1, settings.shards)?;
        nodes[count].zone = nodes[count - 1].zone.clone();
        let files = ClusterFiles::create(directory.path(), nodes[..count].to_vec(), nodes[count].id)?;
        let (launcher, program) = (Launcher::logging_to(directory.path()), program.to_owned());
        let mut cluster =
            Cluster { settings, launcher, files, nodes, resident_bytes_max: 0, program, directory };
        (1..=cluster.settings.nodes).try_for_each(|node| cluster.spawn(node))?;
        let config = cluster.client_config("admin")?;
        let connect = async |_: &Cluster| Client::connect(config.clone()).await.phase(PHASE);
        let client = cluster.wait_for("the catalogue's leader", connect).await?;
        cluster.wait_until_healthy(&client).await?;
        cluster
            .wait_for("the formats", async |_: &Cluster| client.adopt_formats_unchecked().await.phase(PHASE))
            .await?;
        Ok((cluster, client))
    }

    /// The configuration of a client with this role's certificate.
    pub fn client_config(&self, role: &str) -> Result<ClientConfig, BenchError> {
        let mut config = native::config(&self.files.client(&format!("{role}.toml"), role)?)?;
        config.seeds.truncate(ZONES.into());
        config.timeout = REQUEST_TIMEOUT;
        Ok(config)
    }

    /// Starts a node. The one after the initial nodes replaces the last of them.
    pub fn spawn(&mut self, node: u16) -> Result<(), BenchError> {
        let Settings { nodes, wal_bytes, .. } = self.settings;
        self.files.nodes[usize::from(nodes - 1)] = self.nodes[usize::from(node.max(nodes) - 1)].clone();
        self.files.is_formed = node > nodes;
        let membership = if node > nodes {
            format!("node.replaces = {nodes}")
        } else {
            format!("cluster.form = {}", !self.data(node).exists())
        };
        let settings = format!(
            "[node]\nio_backend = 'auto'\n{}\n\
             [storage]\nwal_segment_bytes = {SEGMENT_BYTES}\nwal_bytes_max = {wal_bytes}\n{}",
            self.settings.node.join("\n"),
            toml::to_string(&self.settings.storage).expect("the values are TOML")
        );
        let config =
            self.files.node(node.into(), &[&measured_node(self.port(node)), &membership, &settings])?;
        self.launcher.spawn(&name(node), Command::new(&self.program), "node", &config)?;
        Ok(())
    }

    /// Starts a stopped node, and waits until it has caught up.
    pub async fn rejoin(&mut self, node: u16, client: &Client) -> Result<(), BenchError> {
        self.spawn(node)?;
        self.wait_until_healthy(client).await
    }

    /// Shuts a node down gracefully.
    pub async fn stop(&mut self, node: u16) -> Result<(), BenchError> {
        let mut process = self.launcher.take(&name(node)).expect("the node runs");
        process.close_input();
        let deadline = Instant::now() + self.settings.timeout;
        let outcome = loop {
            self.resident_bytes_max = self.resident_bytes_max.max(peak_resident_bytes(&process));
            match process.try_wait() {
                Some(status) if status.success() => return Ok(()),
                Some(status) => break format!("stopped with {status}"),
                None if Instant::now() > deadline => break "did not stop".to_owned(),
                None => sleep(POLL_INTERVAL).await,
            }
        };
        Err(format!("node {node} {outcome}{}", process.log_tail())).phase(PHASE)
    }

    pub fn kill(&mut self, node: u16) {
        self.resident_bytes_max = self.resident_bytes_max();
        self.launcher.kill(&name(node));
    }

    /// Kills the last node, deletes its data and starts its replacement, whose id it returns.
    pub async fn replace_last(&mut self) -> Result<u16, BenchError> {
        let lost = self.settings.nodes;
        self.kill(lost);
        tokio::fs::remove_dir_all(self.data(lost)).await.phase(PHASE)?;
        self.spawn(lost + 1)?;
        Ok(lost + 1)
    }

    /// Waits until every partition has three full replicas in sync on running nodes.
    pub async fn wait_until_healthy(&mut self, client: &Client) -> Result<(), BenchError> {
        self.wait_for("three replicas in sync", async |cluster: &Cluster| cluster.check_health(client).await)
            .await
    }

    /// Polls until `attempt` succeeds. Fails with its last error after the timeout, and at once if a node exits.
    pub async fn wait_for<T>(
        &mut self,
        event: &str,
        mut attempt: impl AsyncFnMut(&Cluster) -> Result<T, BenchError>,
    ) -> Result<T, BenchError> {
        let deadline = Instant::now() + self.settings.timeout;
        loop {
            self.check_running()?;
            match attempt(self).await {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => {
                    let reason = format!("waited {:?} for {event}: {error}", self.settings.timeout);
                    return Err(self.failure(&reason, self.running()));
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Fails with its log if a node has exited by itself.
    pub fn check_running(&mut self) -> Result<(), BenchError> {
        self.running()
            .into_iter()
            .find_map(|node| self.launcher.reap(&name(node)))
            .map_or(Ok(()), Err)
            .phase(PHASE)
    }

    pub async fn check_health(&self, client: &Client) -> Result<(), BenchError> {
        let health = health::describe(client).await.phase("health")?;
        let up = health.state.nodes.iter().filter(|node| node.life == NodeStatus::Up).count();
        let partitions = health.state.partitions;
        if up != self.running().len()
            || !matches!(partitions, [0, 0, 0, _])
            || health.problems.replica_count > 0
        {
            return Err(format!("{up} nodes are up; partitions with 0 to 3 replicas: {partitions:?}"))
                .phase("health");
        }
        for node in self.running() {
            if self.latest_metrics(node).await?.sum("ready")? < 1.0 {
                return Err(format!("node {node} is not ready")).phase("health");
            }
        }
        // The census may predate a restart, so the replicas must confirm it.
        let before = client.admin().partitions().await.phase("health")?;
        sleep(POLL_INTERVAL).await;
        let after = client.admin().partitions().await.phase("health")?;
        match before.iter().zip(&after).find(|(before, after)| !has_caught_up(before, after)) {
            Some((_, after)) => Err(format!("partition {} is not in sync", after.partition)).phase("health"),
            None => Ok(()),
        }
    }

    /// The metrics of these nodes, including everything that happened before the call.
    pub async fn metrics(&self, nodes: impl IntoIterator<Item = u16>) -> Result<Metrics, BenchError> {
        if self.settings.shards > 1 {
            sleep(PUBLISH_INTERVAL).await;
        }
        let of_node = async |node| {
            let page = timeout(self.settings.timeout, Metrics::next(self.port(node))).await;
            page.ok().flatten().ok_or_else(|| self.failure(&format!("node {node} serves no metrics"), [node]))
        };
        Ok(join::try_all(nodes.into_iter().map(of_node)).await?.into_iter().collect())
    }

    /// A node's metrics, up to a second old.
    pub async fn latest_metrics(&self, node: u16) -> Result<Metrics, BenchError> {
        let page = timeout(self.settings.timeout, Metrics::latest(self.port(node))).await;
        page.ok().flatten().ok_or_else(|| format!("node {node} serves no metrics")).phase(PHASE)
    }

    /// The peak resident memory of any node process so far.
    pub fn resident_bytes_max(&self) -> u64 {
        self.launcher.processes().map(peak_resident_bytes).fold(self.resident_bytes_max, u64::max)
    }

    /// The length of the page file of a node's first shard.
    pub fn page_file_bytes(&self, node: u16) -> Result<f64, BenchError> {
        let path = self.data(node).join("shard-0000/pages.dat");
        Ok(fs::metadata(&path).map_err(|source| BenchError::File { path, source })?.len() as f64)
    }

    fn data(&self, node: u16) -> PathBuf {
        self.directory.path().join(name(node)).join("data")
    }

    /// UDP for the node's first shard, and TCP for its admin endpoint.
    fn port(&self, node: u16) -> u16 {
        self.nodes[usize::from(node - 1)].port
    }

    fn running(&self) -> Vec<u16> {
        (1..=self.settings.nodes + 1).filter(|&node| self.launcher.get(&name(node)).is_some()).collect()
    }

    /// An error with the end of these nodes' logs, which are deleted with the cluster.
    fn failure(&self, reason: &str, nodes: impl IntoIterator<Item = u16>) -> BenchError {
        let logs = nodes.into_iter().filter_map(|node| self.launcher.get(&name(node))).map(Process::log_tail);
        BenchError::Phase { phase: PHASE, reason: format!("{reason}{}", logs.collect::<String>()) }
    }
}

fn name(node: u16) -> String {
    format!("node-{node}")
}

/// Whether three full replicas have everything that any replica had applied before.
fn has_caught_up(before: &PartitionDescription, after: &PartitionDescription) -> bool {
    let applied =
        before.replicas.iter().filter_map(|replica| Some(replica.state.as_ref().ok()?.applied)).max();
    let full = after.replicas.iter().filter(|replica| replica.kind == MemberKind::Storage);
    let in_sync =
        full.filter(|replica| replica.state.as_ref().is_ok_and(|report| Some(report.end) >= applied));
    before.partition == after.partition && in_sync.count() == usize::from(ZONES)
}

/// The kernel's high-water mark; 0 once the process has exited.
fn peak_resident_bytes(process: &Process) -> u64 {
    crate::machine::proc_bytes(&format!("{}/status", process.id()), "VmHWM").unwrap_or(0)
}
