//! A cluster of node processes in three zones, whose nodes can be stopped, restarted and replaced.

use crate::error::{BenchError, InPhase};
use crate::harness::temporary_directory;
use crate::native;
use crate::servers::{self, HOST, Metrics, POLL_INTERVAL, Process};
use evenkeel_client_core::{Client, ClientConfig, PartitionDescription, health};
use evenkeel_local::{certificates, new_cluster_id};
use evenkeel_model::{MemberKind, NodeStatus};
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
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
const LOG_LINES_SHOWN: usize = 5;

/// The shape of a cluster and its nodes' settings. A node reads them when it starts.
pub struct Settings {
    pub nodes: u16,
    pub shards: u16,
    pub wal_bytes: u64,
    /// Further keys of `[node]`.
    pub node: Vec<String>,
    /// Further keys of `[storage]`.
    pub storage: BTreeMap<&'static str, toml::Value>,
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
    running: BTreeMap<u16, Process>,
    resident_bytes_max: u64,
    program: PathBuf,
    id: String,
    first_port: u16,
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
        let with_replacement = settings.nodes + 1;
        certificates::create(&directory.path().join("certs"), with_replacement.into())?;
        let first_port = servers::free_ports(with_replacement * settings.shards)?.start;
        let (running, program, id) = (BTreeMap::new(), program.to_owned(), new_cluster_id());
        let mut cluster =
            Cluster { settings, running, resident_bytes_max: 0, program, id, first_port, directory };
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
        let seeds: Vec<_> = (1..=ZONES).map(|node| format!("{HOST}:{}", self.port(node))).collect();
        let file = self.directory.path().join(format!("{role}.toml"));
        servers::write(&file, &format!("seeds = {seeds:?}\n{}", servers::tls(role)))?;
        let mut config = native::config(&file)?;
        config.timeout = REQUEST_TIMEOUT;
        Ok(config)
    }

    /// Starts a node. The one after the initial nodes replaces the last of them.
    pub fn spawn(&mut self, node: u16) -> Result<(), BenchError> {
        let file = self.data(node).with_extension("toml");
        servers::write(&file, &self.config(node))?;
        let child = servers::command(&self.program, "node", &file)?.spawn().phase(PHASE)?;
        self.running.insert(node, Process(child));
        Ok(())
    }

    /// Starts a stopped node, and waits until it has caught up.
    pub async fn rejoin(&mut self, node: u16, client: &Client) -> Result<(), BenchError> {
        self.spawn(node)?;
        self.wait_until_healthy(client).await
    }

    /// Shuts a node down gracefully.
    pub async fn stop(&mut self, node: u16) -> Result<(), BenchError> {
        let mut process = self.running.remove(&node).expect("the node runs");
        drop(process.0.stdin.take());
        let deadline = Instant::now() + self.settings.timeout;
        while Instant::now() < deadline {
            self.resident_bytes_max = self.resident_bytes_max.max(peak_resident_bytes(&process));
            match process.0.try_wait().phase(PHASE)? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    return Err(self.failure(&format!("node {node} stopped with {status}"), [node]));
                }
                None => sleep(POLL_INTERVAL).await,
            }
        }
        Err(self.failure(&format!("node {node} did not stop"), [node]))
    }

    pub fn kill(&mut self, node: u16) {
        self.resident_bytes_max = self.resident_bytes_max();
        self.running.remove(&node);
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
                    return Err(self.failure(&reason, self.running.keys().copied()));
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Fails with its log if a node has exited by itself.
    pub fn check_running(&mut self) -> Result<(), BenchError> {
        let exited =
            self.running.iter_mut().find_map(|(node, process)| Some((*node, process.0.try_wait().ok()??)));
        exited.map_or(Ok(()), |(node, status)| {
            Err(self.failure(&format!("node {node} ended with {status}"), [node]))
        })
    }

    pub async fn check_health(&self, client: &Client) -> Result<(), BenchError> {
        let health = health::describe(client).await.phase("health")?;
        let up = health.state.nodes.iter().filter(|node| node.life == NodeStatus::Up).count();
        let partitions = health.state.partitions;
        if up != self.running.len()
            || !matches!(partitions, [0, 0, 0, _])
            || health.problems.replica_count > 0
        {
            return Err(format!("{up} nodes are up; partitions with 0 to 3 replicas: {partitions:?}"))
                .phase("health");
        }
        for &node in self.running.keys() {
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
        Ok(try_join_all(nodes.into_iter().map(of_node)).await?.into_iter().collect())
    }

    /// A node's metrics, up to a second old.
    pub async fn latest_metrics(&self, node: u16) -> Result<Metrics, BenchError> {
        let page = timeout(self.settings.timeout, Metrics::latest(self.port(node))).await;
        page.ok().flatten().ok_or_else(|| format!("node {node} serves no metrics")).phase(PHASE)
    }

    /// The peak resident memory of any node process so far.
    pub fn resident_bytes_max(&self) -> u64 {
        self.running.values().map(peak_resident_bytes).fold(self.resident_bytes_max, u64::max)
    }

    /// The length of the page file of a node's first shard.
    pub fn page_file_bytes(&self, node: u16) -> Result<f64, BenchError> {
        let path = self.data(node).join("shard-0000/pages.dat");
        Ok(fs::metadata(&path).map_err(|source| BenchError::File { path, source })?.len() as f64)
    }

    fn data(&self, node: u16) -> PathBuf {
        self.directory.path().join(certificates::node(node.into()))
    }

    /// UDP for the node's first shard, and TCP for its admin endpoint.
    fn port(&self, node: u16) -> u16 {
        self.first_port + (node - 1) * self.settings.shards
    }

    fn config(&self, node: u16) -> String {
        let Settings { nodes, shards, wal_bytes, .. } = self.settings;
        let member = |id: u16| {
            let (zone, port) = (id.min(nodes) % ZONES, self.port(id));
            format!("{{ id = {id}, zone = 'z{zone}', host = '{HOST}', port = {port}, shards = {shards} }},")
        };
        let members: String = (1..nodes).chain([node.max(nodes)]).map(member).collect();
        let (replaces, bootstrap) = if node > nodes {
            (format!("replaces = {nodes}"), String::new())
        } else {
            (String::new(), format!("catalogue_nodes = [1, 2, 3]\nform = {}", !self.data(node).exists()))
        };
        let name = certificates::node(node.into());
        format!(
            "[node]\nid = {node}\ndata = '{name}'\npin = false\nio_backend = 'auto'\n{replaces}\n{}\n\
             [cluster]\nid = '{}'\nnodes = [{members}]\n{bootstrap}\n\
             [admin]\nlisten = '{HOST}:{}'\n{}\
             [admission]\nthrottle = false\npartition_units = 1000000\n\
             [storage]\nwal_segment_bytes = {SEGMENT_BYTES}\nwal_bytes_max = {wal_bytes}\n{}",
            self.settings.node.join("\n"),
            self.id,
            self.port(node),
            servers::tls(&name),
            toml::to_string(&self.settings.storage).expect("the values are TOML")
        )
    }

    /// An error with the end of these nodes' logs, which are deleted with the cluster.
    fn failure(&self, reason: &str, nodes: impl IntoIterator<Item = u16>) -> BenchError {
        let mut reason = reason.to_owned();
        for node in nodes {
            let log = fs::read_to_string(self.data(node).with_extension("log")).unwrap_or_default();
            let last = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_SHOWN));
            reason.extend(last.map(|line| format!("\n  node {node}: {line}")));
        }
        BenchError::Phase { phase: PHASE, reason }
    }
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
    crate::machine::proc_bytes(&format!("{}/status", process.0.id()), "VmHWM").unwrap_or(0)
}
