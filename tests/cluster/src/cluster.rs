//! A cluster whose processes the test manages, so it can change each one's configuration and binary.

use crate::http::Http;
use crate::processes::signal;
use crate::{HANG_TIMEOUT, free_address, native, until};
use evenkeel_client_core::{Client, PartitionDescription};
use std::ffi::OsStr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use toml::Table;

/// What the status of a process that was killed says.
const SIGKILL: i32 = 9;

/// Three nodes and a router, killed when this is dropped.
pub struct Cluster {
    pub data: PathBuf,
    pub address: String,
    pub client: Client,
    /// The nodes, then the router.
    processes: Vec<Process>,
}

struct Process {
    command: &'static str,
    config: PathBuf,
    child: Child,
}

/// Starts a program and waits until it says that it is ready.
async fn start(program: &Path, arguments: &[&OsStr]) -> Child {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().expect("the program starts");
    let (mut output, mut line) = (BufReader::new(child.stdout.take().expect("piped")), String::new());
    let read = timeout(HANG_TIMEOUT, output.read_line(&mut line)).await;
    assert!(read.is_ok() && line.starts_with("ready"), "{program:?} {arguments:?} said {line:?}");
    child
}

/// Sends a process a signal that ends it, and waits.
async fn end(child: &mut Child, name: &str) -> ExitStatus {
    signal(name, child.id().expect("it was not reaped"));
    timeout(HANG_TIMEOUT, child.wait()).await.expect("it ends").expect("it is our child")
}

async fn stop(child: &mut Child) {
    let ended = end(child, "TERM").await;
    assert!(ended.success(), "{ended}");
}

impl Process {
    async fn start(program: &Path, command: &'static str, config: PathBuf) -> Process {
        let child = start(program, &[command.as_ref(), "--config".as_ref(), config.as_ref()]).await;
        Process { command, config, child }
    }
}

pub fn node_file(data: &Path, id: u32) -> PathBuf {
    data.join(format!("node-{id}/node.toml"))
}

/// Starts the nodes together, because they wait for each other, and then the router.
async fn start_all(program: &Path, data: &Path) -> Vec<Process> {
    crate::ports::reserve_node_ports(data);
    let node = |id: u32| Process::start(program, "node", node_file(data, id));
    let (one, two, three) = tokio::join!(node(1), node(2), node(3));
    vec![one, two, three, Process::start(program, "router", data.join("router.toml")).await]
}

/// Issues a console's certificate in the directory of `evenkeel dev`, and returns its client configuration.
pub async fn console_file(data: &Path) -> PathBuf {
    let certificates = data.join("certs").display().to_string();
    crate::binary::printed(&["certs", "console", "--dir", &certificates]).await;
    let file = data.join("as-console.toml");
    let text = std::fs::read_to_string(data.join("client.toml")).expect("`dev` wrote it");
    std::fs::write(&file, text.replace("certs/admin.", "certs/console/console."))
        .expect("a file of the test");
    file
}

pub fn read_toml(file: &Path) -> Table {
    let text = std::fs::read_to_string(file).expect("dev has written it");
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

pub fn cluster_id(data: &Path) -> String {
    read_toml(&node_file(data, 1))["cluster"]["id"].as_str().expect("every cluster has one").to_owned()
}

pub fn change_file(file: &Path, change: impl FnOnce(&mut Table)) {
    let mut config = read_toml(file);
    change(&mut config);
    std::fs::write(file, config.to_string()).expect("it was written here before");
}

fn is_synced(partition: &PartitionDescription, lag_max: u64) -> bool {
    let reports: Vec<_> =
        partition.replicas.iter().filter_map(|replica| replica.state.as_ref().ok()).collect();
    reports.len() == 3
        && reports.iter().any(|report| report.leased)
        && reports.iter().all(|report| partition.lag(report) <= lag_max)
}

/// Waits until every partition has a leader and three replicas that keep up.
pub async fn until_synced(client: &Client) {
    until_lag_at_most(client, 99).await;
}

/// The same, with a limit on the entries that a replica may lack.
pub async fn until_lag_at_most(client: &Client, entries: u64) {
    until!(
        partitions = client.admin().partitions().await.unwrap_or_default(),
        !partitions.is_empty() && partitions.iter().all(|partition| is_synced(partition, entries))
    );
}

impl Cluster {
    /// Creates a cluster with `program`, so that its files match a user's, and starts each process. `change` first
    /// edits each node's configuration.
    pub async fn start(program: &Path, data: &Path, change: impl Fn(&mut Table)) -> Cluster {
        Cluster::create(program, data, &change).await
    }

    /// Not generic, so that it is not compiled for each test.
    async fn create(program: &Path, data: &Path, change: &dyn Fn(&mut Table)) -> Cluster {
        let dev = ["dev", "--processes", "--port", "0", "--data"].map(OsStr::new);
        stop(&mut start(program, &[&dev[..], &[data.as_os_str()]].concat()).await).await;
        (1..=3).for_each(|id| change_file(&node_file(data, id), change));
        let (address, router) = (free_address().to_string(), data.join("router.toml"));
        // It stays the same however often the router is started.
        change_file(&router, |router| {
            let http = router["http"].as_table_mut().expect("a section");
            http.insert("listen".to_owned(), address.clone().into());
        });
        let processes = start_all(program, data).await;
        let client = native::connect(&data.join("client.toml")).await;
        Cluster { data: data.to_owned(), address, client, processes }
    }

    pub async fn http(&self) -> Http {
        Http::connect(&self.address).await.expect("the router takes connections")
    }

    /// The number of processes: the nodes, then the router.
    pub fn process_count(&self) -> usize {
        self.processes.len()
    }

    pub fn node_pids(&self) -> Vec<u32> {
        let nodes = self.processes.iter().filter(|process| process.command == "node");
        nodes.filter_map(|node| node.child.id()).collect()
    }

    /// Gives a process an admin port from its next start on; returns the address.
    pub fn add_admin_port(&self, at: usize) -> String {
        let address = free_address().to_string();
        let admin = Table::from_iter([("listen".to_owned(), address.clone().into())]);
        change_file(&self.processes[at].config, |config| {
            drop(config.insert("admin".to_owned(), admin.into()))
        });
        address
    }

    pub async fn stop(&mut self, at: usize) {
        stop(&mut self.processes[at].child).await;
    }

    pub async fn kill(&mut self, at: usize) {
        let ended = end(&mut self.processes[at].child, "KILL").await;
        assert_eq!(ended.signal(), Some(SIGKILL), "it had ended before: {ended}");
    }

    /// Starts a process that has ended, with this program.
    pub async fn respawn(&mut self, at: usize, program: &Path) {
        let (command, config) = (self.processes[at].command, self.processes[at].config.clone());
        self.processes[at] = Process::start(program, command, config).await;
    }

    /// Kills every process that the test has not ended yet, and starts all of them with this program.
    pub async fn kill_and_restart_all(&mut self, program: &Path) {
        for at in 0..self.processes.len() {
            if self.processes[at].child.id().is_some() {
                self.kill(at).await;
            }
        }
        self.processes = start_all(program, &self.data).await;
    }

    /// Waits until every partition has a leader and three in-sync replicas.
    pub async fn until_synced(&self) {
        until_synced(&self.client).await;
    }
}
