//! The servers of `evenkeel bench cost`: three one-core nodes, a plain router, and a router with signatures and TLS.
//!
//! `evenkeel dev` offers neither TLS nor the metrics of node processes, so this module writes the configurations. It
//! uses only keys that earlier releases know, unless it encrypts.

use super::probe::{Counters, Probe, cpu_us};
use super::report::{Metric, Role, Sample};
use crate::error::{BenchError, InPhase};
use crate::harness::{block_on, with_client};
use crate::native::{self, Preloaded};
use crate::servers::{self, HOST, Metrics, POLL_INTERVAL, free_ports, tls};
use evenkeel_authentication::SealingKey;
use evenkeel_client::Client;
use evenkeel_http::{Endpoint, users};
use evenkeel_keys::RootKey;
use evenkeel_local::ca::{CertificateAuthority, Owner, Validity};
use evenkeel_local::{certificates, new_cluster_id};
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const PHASE: &str = "cluster";
const NODES: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The storage limits of `evenkeel dev`. Neither the scrub nor a split disturbs the measurement.
const NODE_LIMITS: &str = "
[admission]
throttle = false
partition_units = 1000000
[storage]
wal_segment_bytes = 8388608
wal_bytes_max = 536870912
scrub_bytes_per_second = 0
";
const WARM_MEMORY: &str = "table_bytes_max = 234881024\npage_cache_bytes = 234881024\n";
const COLD_MEMORY: &str = "table_bytes_max = 16777216\npage_cache_bytes = 1048576\n";

/// The columns that come from the nodes' own counters.
pub const EXPORTED: [(Metric, &str); 4] = [
    (Metric::PeerFrames, "link_messages_sent_total"),
    (Metric::SentBytes, "quic_sent_bytes_total"),
    (Metric::WalWrites, "wal_frames_total"),
    (Metric::WalBytes, "wal_written_bytes_total"),
];

/// How the nodes store the table.
#[derive(Clone, Copy)]
pub struct Storage {
    pub is_encrypted: bool,
    pub is_cold: bool,
    pub partitions: Option<u64>,
}

/// A running cluster with a preloaded table.
pub struct Cluster {
    pub nodes: Vec<Server>,
    pub plain_router: (Server, SocketAddr),
    pub secure_router: (Server, Endpoint),
    pub table: Preloaded,
    pub storage: Storage,
    /// Last, so that the directory is deleted after the servers have exited.
    launcher: Launcher,
}

/// A server process, killed on drop.
pub struct Server {
    child: Child,
    log: PathBuf,
    counters: Option<Counters>,
}

struct Launcher {
    program: PathBuf,
    directory: TempDir,
    probe: Option<Probe>,
    cluster_id: String,
    /// One per node: UDP for its shard, TCP for its admin endpoint.
    ports: Range<u16>,
}

impl Cluster {
    /// Starts the servers of `program`, instrumented if there is a probe.
    pub fn start(
        program: &Path,
        storage: Storage,
        directory: TempDir,
        probe: Option<Probe>,
    ) -> Result<Cluster, BenchError> {
        let (program, cluster_id, ports) = (program.to_owned(), new_cluster_id(), free_ports(NODES)?);
        let launcher = Launcher { program, directory, probe, cluster_id, ports };
        certificates::create(&launcher.path("certs"), NODES.into())?;
        let nodes = launcher.start_nodes(storage)?;
        let client_file =
            launcher.write("client.toml", &format!("{}\n{}", launcher.seeds(), tls("client")))?;
        wait_for_catalogue(&client_file)?;
        let table = Preloaded::create_as(&client_file, crate::items::TABLE, storage.partitions)?;
        let (router, url) = launcher.start_router("router", "[authentication]\nmode = 'off'")?;
        let plain_router = (router, url.trim_start_matches("http://").parse().phase(PHASE)?);
        let secure_router = launcher.start_secure_router(&table)?;
        Ok(Cluster { nodes, plain_router, secure_router, table, storage, launcher })
    }

    /// The [`EXPORTED`] totals of all nodes. Takes up to a second, because that is how often nodes publish metrics.
    pub async fn exported(&self) -> Sample {
        let all =
            timeout(TIMEOUT, futures_util::future::join_all(self.launcher.ports.clone().map(Metrics::next)))
                .await;
        let all: Option<Metrics> = all.ok().and_then(|pages| pages.into_iter().collect());
        EXPORTED
            .into_iter()
            .filter_map(|(metric, name)| Some(((Role::Nodes, metric), all.as_ref()?.sum(name).ok()?)))
            .collect()
    }
}

impl Launcher {
    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) -> Result<PathBuf, BenchError> {
        let path = self.path(name);
        servers::write(&path, text)?;
        Ok(path)
    }

    fn seeds(&self) -> String {
        format!("seeds = {:?}", self.ports.clone().map(|port| format!("{HOST}:{port}")).collect::<Vec<_>>())
    }

    fn spawn(&self, role: &str, name: &str, config: &str) -> Result<Server, BenchError> {
        let (config, log) = (self.write(&format!("{name}.toml"), config)?, self.path(&format!("{name}.log")));
        let mut command = servers::command(&self.program, role, &config)?;
        let counters =
            self.probe.as_ref().map(|probe| probe.attach(&mut command)).transpose().phase(PHASE)?;
        let child =
            command.spawn().map_err(|source| BenchError::File { path: self.program.clone(), source })?;
        Ok(Server { child, log, counters })
    }

    /// Returns the line that a server prints when it is ready.
    fn wait_until_ready(&self, server: &mut Server) -> Result<String, BenchError> {
        let mut line = String::new();
        BufReader::new(server.child.stdout.as_mut().expect("it is piped"))
            .read_line(&mut line)
            .phase(PHASE)?;
        if line.starts_with("ready") {
            return Ok(line);
        }
        let log = fs::read_to_string(&server.log).unwrap_or_default();
        let output = Some(log.trim()).filter(|log| !log.is_empty()).unwrap_or("is it an evenkeel binary?");
        Err(format!("{} did not start a server: {output}", self.program.display())).phase(PHASE)
    }

    fn start_nodes(&self, storage: Storage) -> Result<Vec<Server>, BenchError> {
        let has_backends = crate::program::has_dev_flag(&self.program, "--io-backend");
        let backend = if has_backends { "io_backend = 'auto'" } else { "" };
        let memory = if storage.is_cold { COLD_MEMORY } else { WARM_MEMORY };
        let mut encryption = "";
        if storage.is_encrypted {
            RootKey::create_file(&self.path("root.key")).phase(PHASE)?;
            encryption = "[encryption]\nkey_file = 'root.key'\n";
        }
        let nodes = || (1..).zip(self.ports.clone());
        let member = |(id, port)| {
            format!("{{ id = {id}, zone = 'z{id}', host = '{HOST}', port = {port}, shards = 1 }},")
        };
        let (members, cluster_id) = (nodes().map(member).collect::<String>(), &self.cluster_id);
        let spawn = |(id, port)| {
            let name = certificates::node(id);
            let config = format!(
                "[node]\nid = {id}\ndata = '{name}'\npin = false\n{backend}\n\
                 [cluster]\nid = '{cluster_id}'\ncatalogue_nodes = [1, 2, 3]\nform = true\nnodes = [{members}]\n\
                 [admin]\nlisten = '{HOST}:{port}'\n{}{NODE_LIMITS}{memory}{encryption}",
                tls(&name)
            );
            self.spawn("node", &name, &config)
        };
        let mut servers = nodes().map(spawn).collect::<Result<Vec<_>, _>>()?;
        servers.iter_mut().try_for_each(|server| self.wait_until_ready(server).map(drop))?;
        Ok(servers)
    }

    /// Starts a router with these further sections. Also returns its URL.
    fn start_router(&self, name: &str, sections: &str) -> Result<(Server, String), BenchError> {
        let config = format!(
            "[http]\nlisten = '{HOST}:0'\nworkers = 1\n[admin]\nlisten = '{HOST}:0'\n[admission]\nthrottle = false\n\
             [cluster]\nid = '{}'\n{}\n{}{sections}",
            self.cluster_id,
            self.seeds(),
            tls("router")
        );
        let mut router = self.spawn("router", name, &config)?;
        let line = self.wait_until_ready(&mut router)?;
        Ok((router, line.trim_start_matches("ready:").trim().to_owned()))
    }

    fn start_secure_router(&self, table: &Preloaded) -> Result<(Server, Endpoint), BenchError> {
        let sealing = SealingKey::create(&self.path("users.key")).phase(PHASE)?;
        let key = with_client(&table.config, async |client| {
            users::get_or_add_key(client, &sealing, "bench", None).await.phase(PHASE)
        })?;
        let ca = CertificateAuthority::create(Validity::Always).phase(PHASE)?;
        let identity = ca.issue(&Owner::Front(vec![HOST.to_string()]), Validity::Always).phase(PHASE)?;
        let ca = self.write("certs/api-ca.pem", ca.certificates())?;
        self.write("certs/api.pem", &identity.certificate)?;
        self.write("certs/api.key", &identity.key)?;
        let sections = "[authentication]\nmode = 'enforce'\nkey_file = 'users.key'\n\
                        [http.tls]\ncertificate = 'certs/api.pem'\nkey = 'certs/api.key'";
        let (router, url) = self.start_router("secure-router", sections)?;
        Ok((router, Endpoint::with_key(&url.parse().phase(PHASE)?, Some((key, "us-east-1")), Some(&ca))?))
    }
}

impl Server {
    /// The totals so far: the counts of an instrumented server, or the CPU time of a plain one.
    pub fn sample(&self) -> BTreeMap<Metric, f64> {
        match &self.counters {
            Some(counters) => counters.read().into_iter().flatten().collect(),
            None => cpu_us(self.child.id()).map(|time| (Metric::CpuUs, time)).into_iter().collect(),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Its data is discarded, so it need not shut down gracefully.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn wait_for_catalogue(client_file: &Path) -> Result<(), BenchError> {
    let config = native::config(client_file)?;
    let connect = async {
        loop {
            match Client::connect(config.clone()).await {
                Ok(client) => return client,
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    };
    block_on(async {
        let client = timeout(TIMEOUT, connect).await.phase("waiting for the catalogue's leader")?;
        let adopted = client.adopt_formats_unchecked().await;
        client.close().await;
        adopted.map(drop).phase(PHASE)
    })
}
