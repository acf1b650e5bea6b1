//! A cluster whose processes the test manages, so it can change each one's configuration and binary.

use crate::http::Http;
use crate::processes::or_panic;
use crate::{HANG_TIMEOUT, free_address, free_port, native, until};
use evenkeel_client_core::{Client, PartitionDescription};
use evenkeel_local::launcher::{self, Launcher, Process};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use toml::Table;

/// What the status of a process that was killed says.
const SIGKILL: i32 = 9;
/// The processes, by index.
const NAMES: [&str; 4] = ["node-1", "node-2", "node-3", "router"];
const ROUTER: usize = 3;

type Environment = &'static [(&'static str, &'static str)];

/// Three nodes and a router, killed when this is dropped.
pub struct Cluster {
    pub data: PathBuf,
    pub address: String,
    pub client: Client,
    launcher: Launcher,
    environment: Environment,
}

/// Sends a process a signal that ends it, and waits.
async fn end(mut process: Process, signal: &str) -> ExitStatus {
    process.signal(signal);
    or_panic(process.wait_async(HANG_TIMEOUT).await)
}

async fn stop(process: Process) {
    let ended = end(process, "TERM").await;
    assert!(ended.success(), "{ended}");
}

pub fn node_file(data: &Path, id: u32) -> PathBuf {
    data.join(format!("node-{id}/node.toml"))
}

/// Writes the file of a new node, with the zone and settings of a member. Returns it with its port.
pub fn write_joining_node(data: &Path, id: u32, member: u32) -> (PathBuf, u16) {
    let (mut config, port) = (read_toml(&node_file(data, member)), free_port());
    config["node"]["id"] = id.into();
    config["tls"]["certificate"] = format!("../certs/node-{id}.pem").into();
    config["tls"]["key"] = format!("../certs/node-{id}.key").into();
    config["cluster"].as_table_mut().expect("a section").remove("catalogue_nodes");
    let nodes = config["cluster"]["nodes"].as_array_mut().expect("a list");
    let mut own = nodes.iter().find(|node| node["id"] == member.into()).expect("it lists itself").clone();
    (own["id"], own["port"]) = (id.into(), u32::from(port).into());
    nodes.push(own);
    std::fs::create_dir_all(data.join(format!("node-{id}"))).expect("a directory of the test");
    std::fs::write(node_file(data, id), config.to_string()).expect("a file of the test");
    (node_file(data, id), port)
}

/// The subcommand and the file of the process at this index.
fn server(data: &Path, at: usize) -> (&'static str, PathBuf) {
    if at == ROUTER { ("router", data.join("router.toml")) } else { ("node", node_file(data, at as u32 + 1)) }
}

/// Starts the processes at these indexes together, and waits until they are ready.
async fn start(
    launcher: &mut Launcher,
    program: &Path,
    data: &Path,
    indexes: &[usize],
    environment: Environment,
) {
    for &at in indexes {
        let (role, config) = server(data, at);
        let mut command = Command::new(program);
        command.envs(environment.iter().copied());
        or_panic(launcher.spawn(NAMES[at], command, role, &config));
    }
    for process in indexes.iter().filter_map(|&at| launcher.get(NAMES[at])) {
        or_panic(process.ready_async(HANG_TIMEOUT).await);
    }
}

/// Starts the nodes together, because they wait for each other, and then the router.
async fn start_all(launcher: &mut Launcher, program: &Path, data: &Path, environment: Environment) {
    crate::ports::reserve_node_ports(data);
    start(launcher, program, data, &[0, 1, 2], environment).await;
    start(launcher, program, data, &[ROUTER], environment).await;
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

/// Replaces the data of all nodes by a copy of another directory of each.
pub fn copy_disks(data: &Path, from: &str, to: &str) {
    for node in (1..=3).map(|id| data.join(format!("node-{id}"))) {
        drop(std::fs::remove_dir_all(node.join(to)));
        let copied = Command::new("cp").arg("-a").args([node.join(from), node.join(to)]).status();
        assert!(copied.is_ok_and(|status| status.success()));
    }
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
        Cluster::form(program, data, &[]).await;
        (1..=3).for_each(|id| change_file(&node_file(data, id), change));
        Cluster::launch(program, data, &[]).await
    }

    /// Creates a cluster with these arguments of `evenkeel dev`, and stops it.
    pub async fn form(program: &Path, data: &Path, arguments: &[&str]) {
        let dev = or_panic(Process::spawn(
            launcher::dev(program, data).arg("--processes").args(arguments).stderr(Stdio::inherit()),
        ));
        or_panic(dev.ready_async(HANG_TIMEOUT).await);
        stop(dev).await;
    }

    /// Starts the processes of a formed cluster, with these environment variables.
    pub async fn launch(program: &Path, data: &Path, environment: Environment) -> Cluster {
        let (address, router) = (free_address().to_string(), data.join("router.toml"));
        // It stays the same however often the router is started.
        change_file(&router, |router| {
            let http = router["http"].as_table_mut().expect("a section");
            http.insert("listen".to_owned(), address.clone().into());
        });
        let mut launcher = Launcher::default();
        start_all(&mut launcher, program, data, environment).await;
        let client = native::connect(&data.join("client.toml")).await;
        Cluster { data: data.to_owned(), address, client, launcher, environment }
    }

    pub async fn http(&self) -> Http {
        Http::connect(&self.address).await.expect("the router takes connections")
    }

    /// The number of processes: the nodes, then the router.
    pub fn process_count(&self) -> usize {
        NAMES.len()
    }

    pub fn node_pids(&self) -> Vec<u32> {
        NAMES[..ROUTER].iter().filter_map(|name| self.launcher.get(name)).map(Process::id).collect()
    }

    /// Gives a process an admin port from its next start on; returns the address.
    pub fn add_admin_port(&self, at: usize) -> String {
        let address = free_address().to_string();
        let admin = Table::from_iter([("listen".to_owned(), address.clone().into())]);
        change_file(&server(&self.data, at).1, |config| {
            drop(config.insert("admin".to_owned(), admin.into()))
        });
        address
    }

    pub async fn stop(&mut self, at: usize) {
        stop(self.launcher.take(NAMES[at]).expect("it runs")).await;
    }

    pub async fn kill(&mut self, at: usize) {
        let ended = end(self.launcher.take(NAMES[at]).expect("it runs"), "KILL").await;
        assert_eq!(ended.signal(), Some(SIGKILL), "it had ended before: {ended}");
    }

    /// Starts a process that has ended, with this program.
    pub async fn respawn(&mut self, at: usize, program: &Path) {
        start(&mut self.launcher, program, &self.data, &[at], self.environment).await;
    }

    /// Kills every process that the test has not ended yet, and starts all of them with this program.
    pub async fn kill_and_restart_all(&mut self, program: &Path) {
        for (at, name) in NAMES.into_iter().enumerate() {
            if self.launcher.get(name).is_some() {
                self.kill(at).await;
            }
        }
        start_all(&mut self.launcher, program, &self.data, self.environment).await;
    }

    /// Waits until every partition has a leader and three in-sync replicas.
    pub async fn until_synced(&self) {
        until_synced(&self.client).await;
    }
}
