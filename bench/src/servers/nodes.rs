//! One or three one-core nodes of any `evenkeel` binary, and a directory for further servers of their cluster.
//!
//! The configurations use only keys that earlier releases know, unless the caller adds others.

use super::{HOST, Metrics, POLL_INTERVAL, Process, free_ports, tls};
use crate::error::{BenchError, InPhase};
use crate::native;
use crate::target::native::{Native, NativeSession};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_keys::RootKey;
use evenkeel_load::steady::{Background, Driver};
use evenkeel_load::{Dataset, Target, ThreadIndex};
use evenkeel_local::{certificates, new_cluster_id};
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::ops::Range;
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
    pub processes: Vec<Process>,
    /// One per node: UDP for its shard, TCP for its admin endpoint.
    pub ports: Range<u16>,
    pub cluster_id: String,
    program: PathBuf,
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
        let (program, cluster_id, ports) =
            (program.to_owned(), new_cluster_id(), free_ports(settings.count)?);
        let mut nodes = Nodes { processes: Vec::new(), ports, cluster_id, program, directory };
        certificates::create(&nodes.path("certs"), settings.count.into())?;
        nodes.write("client.toml", &format!("{}\n{}", nodes.seeds(), tls("client")))?;
        let mut processes = Vec::new();
        for (index, (name, config)) in nodes.configs(settings)?.into_iter().enumerate() {
            processes.push((nodes.spawn("node", &name, &config, |command| prepare(index, command))?, name));
        }
        for (mut process, name) in processes {
            nodes.wait_until_ready(&mut process, &name)?;
            nodes.processes.push(process);
        }
        wait_for_catalogue(&native::config(&nodes.path("client.toml"))?).await?;
        Ok(nodes)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf, BenchError> {
        let path = self.path(name);
        super::write(&path, text)?;
        Ok(path)
    }

    pub fn seeds(&self) -> String {
        format!("seeds = {:?}", self.ports.clone().map(|port| format!("{HOST}:{port}")).collect::<Vec<_>>())
    }

    /// Starts a server in the cluster's directory.
    pub fn spawn(
        &self,
        role: &str,
        name: &str,
        config: &str,
        prepare: impl FnOnce(&mut Command) -> io::Result<()>,
    ) -> Result<Process, BenchError> {
        let mut command = super::command(&self.program, role, &self.write(&format!("{name}.toml"), config)?)?;
        prepare(&mut command).phase(PHASE)?;
        command.spawn().map(Process).map_err(|source| BenchError::File { path: self.program.clone(), source })
    }

    /// Returns the line that a server prints when it is ready.
    pub fn wait_until_ready(&self, server: &mut Process, name: &str) -> Result<String, BenchError> {
        let mut line = String::new();
        BufReader::new(server.0.stdout.as_mut().expect("it is piped")).read_line(&mut line).phase(PHASE)?;
        if line.starts_with("ready") {
            return Ok(line);
        }
        let log = fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default();
        let output = Some(log.trim()).filter(|log| !log.is_empty()).unwrap_or("is it an evenkeel binary?");
        Err(format!("{} did not start a server: {output}", self.program.display())).phase(PHASE)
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
        let pages = timeout(TIMEOUT, futures_util::future::join_all(self.ports.clone().map(Metrics::latest)));
        let all: Option<Metrics> = pages.await.phase(PHASE)?.into_iter().collect();
        let all = all.ok_or("a node serves no metrics").phase(PHASE)?;
        let total = |(name, metric): (&str, &str)| Some((name.to_owned(), all.sum(metric).ok()? as u64));
        Ok(BACKGROUND.into_iter().filter_map(total).collect())
    }

    /// The name and configuration of each node. Neither throttling nor a split disturbs the measurement.
    fn configs(&self, settings: &Settings) -> Result<Vec<(String, String)>, BenchError> {
        let Settings { count, node, storage, is_encrypted } = settings;
        let has_backends = crate::program::has_dev_flag(&self.program, "--io-backend");
        let backend = if has_backends { "io_backend = 'auto'" } else { "" };
        let mut encryption = "";
        if *is_encrypted {
            RootKey::create_file(&self.path("root.key")).phase(PHASE)?;
            encryption = "[encryption]\nkey_file = 'root.key'\n";
        }
        let nodes = || (1..).zip(self.ports.clone());
        let member = |(id, port)| {
            format!("{{ id = {id}, zone = 'z{id}', host = '{HOST}', port = {port}, shards = 1 }},")
        };
        let (members, cluster_id) = (nodes().map(member).collect::<String>(), &self.cluster_id);
        let ids = Vec::from_iter(1..=*count);
        let config = |(id, port)| {
            let name = certificates::node(id);
            let config = format!(
                "[node]\nid = {id}\ndata = '{name}'\npin = false\n{backend}\n{node}\n\
                 [cluster]\nid = '{cluster_id}'\ncatalogue_nodes = {ids:?}\nform = true\nnodes = [{members}]\n\
                 [admin]\nlisten = '{HOST}:{port}'\n{}\
                 [admission]\nthrottle = false\npartition_units = 1000000\n[storage]\n{storage}\n{encryption}",
                tls(&name)
            );
            (name, config)
        };
        Ok(nodes().map(config).collect())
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
