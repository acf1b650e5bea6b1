//! The servers of `evenkeel bench cost`: three one-core nodes, a plain router, and a router with signatures and TLS.
//!
//! `evenkeel dev` offers neither TLS nor the metrics of node processes, so this module configures the servers itself.

use super::probe::{Counters, Probe, cpu_us};
use super::report::{Metric, Role, Sample};
use crate::error::{BenchError, InPhase};
use crate::harness::{block_on, with_client};
use crate::native::Preloaded;
use crate::program::READY_TIMEOUT;
use crate::servers::{HOST, Metrics, NodeSettings, Nodes};
use evenkeel_authentication::{AccessKey, SealingKey};
use evenkeel_client_core::ClientConfig;
use evenkeel_http::{Endpoint, users};
use evenkeel_local::ca::{CertificateAuthority, Owner, Validity};
use evenkeel_model::catalogue::Permissions;
use evenkeel_model::cold::SortedMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;

const PHASE: &str = "cluster";
const NODES: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The storage limits of `evenkeel dev`. The scrub does not disturb the measurement.
pub const STORAGE_LIMITS: &str =
    "wal_segment_bytes = 8388608\nwal_bytes_max = 536870912\nscrub_bytes_per_second = 0\n";
pub const WARM_MEMORY: &str = "memtable_bytes_max = 234881024\npage_cache_bytes = 234881024\n";
pub const COLD_MEMORY: &str = "memtable_bytes_max = 16777216\npage_cache_bytes = 1048576\n";
/// The settings of a router that verifies the signatures of [`create_user`].
pub const ENFORCE: &str = "[authentication]\nmode = 'enforce'\nkey_file = 'users.key'";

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
    servers: Servers,
}

/// The means to measure a server process.
pub struct Server {
    pid: u32,
    counters: Option<Counters>,
}

struct Servers {
    program: PathBuf,
    probe: Option<Probe>,
    /// Last, because it owns the directory.
    nodes: Nodes,
}

impl Cluster {
    /// Starts the servers of `program`, instrumented if there is a probe.
    pub fn start(
        program: &Path,
        storage: Storage,
        directory: TempDir,
        probe: Option<Probe>,
    ) -> Result<Cluster, BenchError> {
        let memory = if storage.is_cold { COLD_MEMORY } else { WARM_MEMORY };
        let settings = NodeSettings {
            count: NODES,
            node: String::new(),
            storage: format!("{STORAGE_LIMITS}{memory}"),
            is_encrypted: storage.is_encrypted,
        };
        let mut counters = Vec::new();
        let started = block_on(Nodes::start(program, directory, &settings, |_, command| {
            attach(probe.as_ref(), command).map(|attached| counters.push(attached))
        }))?;
        let server = |(pid, counters)| Server { pid, counters };
        let nodes = started.pids().into_iter().zip(counters).map(server).collect();
        let table =
            Preloaded::create_as(&started.path("client.toml"), crate::items::TABLE, storage.partitions)?;
        let mut servers = Servers { program: program.to_owned(), probe, nodes: started };
        let (router, url) = servers.start_router("router", "")?;
        let plain_router = (router, url.trim_start_matches("http://").parse().phase(PHASE)?);
        let secure_router = servers.start_secure_router(&table)?;
        Ok(Cluster { nodes, plain_router, secure_router, table, storage, servers })
    }

    /// The [`EXPORTED`] totals of all nodes. Takes up to a second, because that is how often nodes publish metrics.
    pub async fn exported(&self) -> Sample {
        let all =
            timeout(TIMEOUT, evenkeel_host::join::all(self.servers.nodes.ports().map(Metrics::next))).await;
        let all: Option<Metrics> = all.ok().and_then(|pages| pages.into_iter().collect());
        EXPORTED
            .into_iter()
            .filter_map(|(metric, name)| Some(((Role::Nodes, metric), all.as_ref()?.sum(name).ok()?)))
            .collect()
    }
}

impl Servers {
    /// Starts a router with these further sections. Also returns its URL.
    fn start_router(&mut self, name: &str, sections: &str) -> Result<(Server, String), BenchError> {
        let config =
            self.nodes.files.router(&format!("{name}.toml"), &["admission.throttle = false", sections])?;
        let mut command = Command::new(&self.program);
        let counters = attach(self.probe.as_ref(), &mut command).phase(PHASE)?;
        let process = self.nodes.launcher.spawn(name, command, "router", &config)?;
        Ok((Server { pid: process.id(), counters }, process.ready(READY_TIMEOUT)?))
    }

    fn start_secure_router(&mut self, table: &Preloaded) -> Result<(Server, Endpoint), BenchError> {
        let key = create_user(&self.nodes, &table.config)?;
        let ca = CertificateAuthority::create(Validity::Always).phase(PHASE)?;
        let identity = ca.issue(&Owner::Front(vec![HOST.to_string()]), Validity::Always).phase(PHASE)?;
        let files = [
            ("api-ca.pem", ca.certificates()),
            ("api.pem", &identity.certificate),
            ("api.key", &identity.key),
        ];
        for (name, text) in files {
            std::fs::write(self.nodes.path("certs").join(name), text).phase(PHASE)?;
        }
        let ca = self.nodes.path("certs/api-ca.pem");
        let sections = format!("{ENFORCE}\n[http.tls]\ncertificate = 'certs/api.pem'\nkey = 'certs/api.key'");
        let (router, url) = self.start_router("secure-router", &sections)?;
        Ok((router, Endpoint::with_key(&url.parse().phase(PHASE)?, Some((key, "us-east-1")), Some(&ca))?))
    }
}

impl Server {
    /// The totals so far: the counts of an instrumented server, or the CPU time of a plain one.
    pub fn sample(&self) -> SortedMap<Metric, f64> {
        match &self.counters {
            Some(counters) => counters.read().into_iter().flatten().collect(),
            None => cpu_us(self.pid).map(|time| (Metric::CpuUs, time)).into_iter().collect(),
        }
    }
}

/// Creates `users.key`, and a user with all permissions.
pub fn create_user(nodes: &Nodes, config: &ClientConfig) -> Result<AccessKey, BenchError> {
    let sealing = SealingKey::create(&nodes.path("users.key")).phase(PHASE)?;
    with_client(config, async |client| {
        users::get_or_add_key(client, &sealing, "bench", Permissions::All).await.phase(PHASE)
    })
}

fn attach(probe: Option<&Probe>, command: &mut Command) -> io::Result<Option<Counters>> {
    probe.map(|probe| probe.attach(command)).transpose()
}
