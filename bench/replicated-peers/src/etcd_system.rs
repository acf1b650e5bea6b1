//! etcd with three members. All puts go to the leader over one HTTP/2 connection.
//!
//! Members sync their WAL before acknowledging, which is etcd's default. Neither clients nor peers use TLS.

use crate::load_etcd::{self, EtcdSession};
use crate::process::{self, HOST, Process};
use crate::{Fault, ONLY_THREAD, Peer, Put};
use etcd_client::{Client, KvClient};
use evenkeel_load::steady::{Background, IN_FLIGHT, Plan};
use evenkeel_load::{Dataset, Target};
use http_body_util::BodyExt;
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::rt::TokioExecutor;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;

const MEMBERS: usize = 3;
/// All revisions are kept until compaction, so a long run would exceed the default 2 GiB.
const QUOTA_BYTES: u64 = 8 << 30;
/// The maintenance guide requires compaction of the history, and the tuning guide suggests this snapshot count where
/// memory is short. The retention is short so that compactions fall into the measurement.
const STEADY_FLAGS: &str =
    "--auto-compaction-mode=periodic --auto-compaction-retention=10s --snapshot-count=5000";
const BACKGROUND: [(&str, &str); 2] = [
    ("compactions", "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count "),
    ("snapshots", "etcd_snap_fsync_duration_seconds_count "),
];

pub struct Etcd {
    endpoints: Vec<String>,
    version: String,
    settings: String,
    _members: Vec<Process>,
}

impl Peer for Etcd {
    type Connection = KvClient;
    type Session = EtcdSession;

    /// A member keeps thousands of log entries in memory, so each holds only one item.
    const LOAD_BATCH_BYTES: u32 = 1;

    async fn start(directory: &Path, plan: Option<&Plan>) -> Result<Etcd, Fault> {
        // Go's collector does not know the cgroup's limit, and would let the heap double.
        let heap_limit = |plan: &Plan| format!("{}MiB", (plan.memory_bytes >> 20) * 3 / 4);
        let program = process::find("etcd", Vec::new(), "etcd-server")?;
        let ports: [u16; 2 * MEMBERS] = process::free_ports()?;
        let urls: Vec<String> = ports.iter().map(|port| format!("http://{HOST}:{port}")).collect();
        let (clients, peers) = urls.split_at(MEMBERS);
        let cluster: Vec<String> =
            peers.iter().enumerate().map(|(at, peer)| format!("{}={peer}", name(at))).collect();
        let mut members = Vec::new();
        for (at, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let mut command = Command::new(&program);
            command.arg("--name").arg(name(at)).arg("--data-dir").arg(directory.join(name(at)));
            command.args(["--listen-client-urls", client, "--advertise-client-urls", client]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            command.args(["--initial-cluster", &cluster.join(","), "--logger", "zap", "--log-level", "warn"]);
            command.args(["--quota-backend-bytes", &QUOTA_BYTES.to_string()]);
            if let Some(plan) = plan {
                command.args(STEADY_FLAGS.split(' ')).env("GOMEMLIMIT", heap_limit(plan));
                plan.cgroups[at].attach(&mut command)?;
            }
            members.push(Process::start(&name(at), directory, &mut command, libc::SIGKILL)?);
        }
        let version = process::until_ready(&mut members, async || {
            let (mut leader, _) = leader(clients).await?;
            Ok(leader.status().await?.version().to_owned())
        });
        let version = version.await?;
        let settings =
            plan.map(|plan| format!("; {STEADY_FLAGS} GOMEMLIMIT={}", heap_limit(plan))).unwrap_or_default();
        Ok(Etcd { endpoints: clients.to_vec(), version, settings, _members: members })
    }

    fn about(&self) -> String {
        format!(
            "etcd {}: three members, each flushes its log; one HTTP/2 connection to the leader{}",
            self.version, self.settings
        )
    }

    async fn sessions(&self, dataset: &Dataset) -> Result<Vec<Rc<EtcdSession>>, Fault> {
        let (_, address) = leader(&self.endpoints).await?;
        let session = load_etcd::Etcd::new(address).connect(dataset, ONLY_THREAD).await;
        Ok(vec![Rc::new(session.map_err(|fault| fault.message)?); IN_FLIGHT as usize])
    }

    async fn background(&self) -> Result<Background, Fault> {
        let client = HttpClient::builder(TokioExecutor::new()).build_http::<String>();
        let mut totals = Background::new();
        for endpoint in &self.endpoints {
            let response = client.get(format!("{endpoint}/metrics").parse()?).await?;
            let page = String::from_utf8(response.into_body().collect().await?.to_bytes().into())?;
            for (name, metric) in BACKGROUND {
                let count = page.lines().find_map(|line| line.strip_prefix(metric)?.parse::<u64>().ok());
                *totals.entry(name.to_owned()).or_default() += count.ok_or(format!("no metric {metric}"))?;
            }
        }
        Ok(totals)
    }

    async fn connect(&self, connections: u32) -> Result<Vec<KvClient>, Fault> {
        let (leader, _) = leader(&self.endpoints).await?;
        Ok((0..connections).map(|_| leader.kv_client()).collect())
    }
}

impl Put for KvClient {
    async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        KvClient::put(self, key, value, None).await?;
        Ok(())
    }
}

fn name(member: usize) -> String {
    format!("member-{member}")
}

fn address(endpoint: &str) -> &str {
    endpoint.trim_start_matches("http://")
}

/// Connects to the leader, which all members must know. Also returns its address.
async fn leader(endpoints: &[String]) -> Result<(Client, &str), Fault> {
    let mut leader = None;
    for endpoint in endpoints {
        let mut client = Client::connect([endpoint], None).await?;
        let status = client.status().await?;
        if status.header().is_some_and(|header| header.member_id() == status.leader()) {
            leader = Some((client, address(endpoint)));
        }
    }
    leader.ok_or_else(|| "no member is the leader".into())
}
