//! The machines of a run and their processes: a node on each, metadata servers on two of them, and the router on one of
//! its own. As an operator would, the run configures them by files and controls them by signals.
//!
//! A machine whose node has left permanently carries on with a fresh one. So machines have an index of their own, apart
//! from the ids of nodes.

mod damage;
mod metadata;

pub use metadata::{CACHED_ROUTES, SERVERS as METADATA_SERVERS};

use super::ChaosError;
use super::disk::SlowDisk;
use super::network::{self, End};
use evenkeel_local::launcher::{ClusterFiles, Launcher, NodeEntry, Process};
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Two per zone, so that lost replicas can be rebuilt within the zone.
pub const MACHINES: usize = 6;
/// Nodes that have a certificate: the first ones, and those that come later.
const NODES_MAX: u32 = 256;
/// The zones they are in, in turn.
pub const ZONES: [&str; 3] = ["a", "b", "c"];
/// Downtime before a node's replicas are replaced: the minimum allowed.
const REPLACE_AFTER_SECONDS: u32 = 10;
const NODE_PORT: u16 = 7101;
const HTTP_PORT: u16 = 8000;
const ADMIN_PORT: u16 = 8001;
/// The zone of the router, whose eventually consistent reads go there.
const ROUTER_ZONE: &str = "b";
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Timeout of a graceful shutdown, regardless of other nodes.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);
const SIGTERM: i32 = 15;
/// Node settings with which flushes, checkpoints and the reuse of segments are frequent.
pub const SMALL_STORAGE: &str = "[storage]\nwal_segment_bytes = 8388608\nwal_bytes_max = 134217728\n\
                                 memtable_bytes_max = 33554432\npage_cache_bytes = 16777216";
const ROUTER: &str = "router";

struct Machine {
    /// The node on it, or the last one that was.
    node: u32,
    /// The node that this one replaced, if any.
    replaces: Option<u32>,
    /// Whether the node has left permanently, and no other has come yet.
    is_vacant: bool,
    is_stopped: bool,
}

impl Machine {
    fn new(node: u32, replaces: Option<u32>) -> Machine {
        Machine { node, replaces, is_vacant: false, is_stopped: false }
    }

    fn name(&self) -> String {
        format!("node-{}", self.node)
    }
}

pub struct Machines {
    evenkeel: PathBuf,
    files: ClusterFiles,
    launcher: Launcher,
    machines: Vec<Machine>,
    hosts: Vec<usize>,
    slow_disk: SlowDisk,
    /// Processes that exited unexpectedly.
    pub ended: Vec<String>,
}

impl Machines {
    /// Starts a new cluster on machines; returns when the router answers.
    ///
    /// # Errors
    /// If they cannot be set up, or something does not become ready.
    pub fn start(evenkeel: &Path, data: &Path, cluster: u128) -> Result<Machines, ChaosError> {
        let machines: Vec<_> = (1..=MACHINES as u32).map(|node| Machine::new(node, None)).collect();
        let mut files = ClusterFiles::create(data, members(&machines), NODES_MAX)?;
        files.id = format!("{cluster:032x}");
        files.client("client.toml", "client")?;
        let mut machines = Machines {
            evenkeel: evenkeel.to_owned(),
            files,
            launcher: Launcher::logging_to(data),
            machines,
            hosts: (0..MACHINES).collect(),
            slow_disk: SlowDisk::find(data),
            ended: Vec::new(),
        };
        (0..MACHINES).try_for_each(|at| machines.start_node(at))?;
        machines.launcher.ready(READY_WITHIN)?;
        // From now on the catalogue may be anywhere, and nodes find it by each other.
        machines.files.is_formed = true;
        (0..MACHINES).try_for_each(|at| machines.write_node_file(at).map(drop))?;
        machines.start_metadata()?;
        machines.launcher.ready(READY_WITHIN)?;
        machines.write_router_file(CACHED_ROUTES)?;
        machines.start_router()?;
        machines.launcher.ready(READY_WITHIN)?;
        Ok(machines)
    }

    pub fn client_file(&self) -> PathBuf {
        self.files.directory.join("client.toml")
    }

    pub fn http_address() -> String {
        format!("{}:{HTTP_PORT}", End::Router.address())
    }

    pub fn slow_disk(&self) -> &SlowDisk {
        &self.slow_disk
    }

    pub fn node(&self, at: usize) -> u32 {
        self.machines[at].node
    }

    /// The machine of each node that there ever was, from node 1 on.
    pub fn hosts(&self) -> &[usize] {
        &self.hosts
    }

    /// Whether the node of a machine has left permanently, and no other has come yet.
    pub fn is_vacant(&self, at: usize) -> bool {
        self.machines[at].is_vacant
    }

    /// Whether the node of a machine is ready.
    pub fn is_ready(&self, at: usize) -> bool {
        self.process(at).is_some_and(Process::is_ready)
    }

    /// Starts the node of a machine, if there is one that does not run.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_node(&mut self, at: usize) -> Result<(), ChaosError> {
        if self.process(at).is_some() || self.machines[at].is_vacant {
            return Ok(());
        }
        let file = self.write_node_file(at)?;
        self.spawn(End::Machine(at), &self.machines[at].name(), "node", &file)?;
        self.machines[at].is_stopped = false;
        Ok(())
    }

    /// Starts the router, if it does not run.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_router(&mut self) -> Result<(), ChaosError> {
        self.spawn(End::Router, ROUTER, "router", &self.files.directory.join("router.toml"))
    }

    pub fn kill_node(&mut self, at: usize) {
        self.launcher.kill(&self.machines[at].name());
    }

    pub fn kill_router(&mut self) {
        self.launcher.kill(ROUTER);
    }

    /// Tells the node of a machine to stop, and does not wait until it has.
    pub fn request_stop(&self, at: usize) {
        if let Some(process) = self.process(at) {
            process.signal("TERM");
        }
    }

    /// Waits until a node that was told to stop has ended.
    ///
    /// # Errors
    /// [`ChaosError::Stuck`] if it does not, or ends with a fault.
    pub fn await_stopped(&mut self, at: usize) -> Result<(), ChaosError> {
        let node = self.machines[at].node;
        let Some(mut process) = self.launcher.take(&self.machines[at].name()) else { return Ok(()) };
        let what = format!("node {node}, which was told to stop");
        match process.wait(STOPPED_WITHIN) {
            Ok(status) if status.success() => Ok(()),
            // The process had just been started, and did not catch signals yet.
            Ok(status) if status.signal() == Some(SIGTERM) && !process.is_ready() => Ok(()),
            Ok(status) => Err(ChaosError::Stuck { what, reason: format!("ended with {status}") }),
            Err(error) => Err(ChaosError::Stuck { what, reason: error.to_string() }),
        }
    }

    /// Suspends the process of a machine, or lets it go on (SIGSTOP, SIGCONT).
    pub fn hold(&mut self, at: usize, stopped: bool) {
        if let Some(process) = self.process(at).filter(|_| self.machines[at].is_stopped != stopped) {
            process.signal(if stopped { "STOP" } else { "CONT" });
            self.machines[at].is_stopped = stopped;
        }
    }

    /// Makes the disk of a machine slow, or fast again; returns whether a control group does it.
    pub fn slow(&mut self, at: usize, slow: bool) -> bool {
        let process = self.process(at).map(Process::id);
        process.is_none_or(|process| self.slow_disk.hold(process, slow))
    }

    /// Kills a machine's node and wipes its disk, leaving it vacant. Returns the node id.
    ///
    /// # Errors
    /// If files refuse.
    pub fn lose(&mut self, at: usize) -> Result<u32, ChaosError> {
        self.kill_node(at);
        let lost = self.machines[at].node;
        let directory = self.files.directory.join(self.machines[at].name());
        fs::remove_dir_all(&directory).map_err(system(&directory))?;
        self.machines[at].is_vacant = true;
        Ok(lost)
    }

    /// Shuts a machine's node down permanently, leaving it vacant.
    ///
    /// # Errors
    /// As for [`Machines::await_stopped`].
    pub fn shut_down(&mut self, at: usize) -> Result<(), ChaosError> {
        self.request_stop(at);
        self.await_stopped(at)?;
        self.machines[at].is_vacant = true;
        Ok(())
    }

    /// Starts a fresh node on a vacant machine; it may take the place of another one.
    pub fn settle(&mut self, at: usize, replaces: Option<u32>) -> Result<(), ChaosError> {
        assert!(self.machines[at].is_vacant, "a machine has one node");
        self.hosts.push(at);
        self.machines[at] = Machine::new(self.hosts.len() as u32, replaces);
        self.start_node(at)
    }

    /// Whether there are certificates for one more node on each machine.
    pub fn can_settle(&self) -> bool {
        self.hosts.len() + MACHINES <= NODES_MAX as usize
    }

    /// Records unexpected exits and restarts those processes, like a service manager.
    ///
    /// # Errors
    /// If they cannot be started.
    pub fn supervise(&mut self, stop_requested: impl Fn(usize) -> bool) -> Result<(), ChaosError> {
        for at in (0..MACHINES).filter(|&at| !stop_requested(at)) {
            if self.has_ended(&self.machines[at].name()) {
                self.start_node(at)?;
            }
        }
        if self.has_ended(ROUTER) {
            self.start_router()?;
        }
        self.supervise_metadata()
    }

    /// Stops all processes gracefully, the nodes concurrently.
    ///
    /// # Errors
    /// The first node that does not stop.
    pub fn stop(&mut self) -> Result<(), ChaosError> {
        self.kill_router();
        self.kill_metadata();
        (0..MACHINES).for_each(|at| self.request_stop(at));
        (0..MACHINES).try_for_each(|at| self.await_stopped(at))
    }

    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = network::on(End::Clients, &self.evenkeel);
        command.args(words).arg("--cluster").arg(self.client_file());
        command
    }

    fn process(&self, at: usize) -> Option<&Process> {
        self.launcher.get(&self.machines[at].name())
    }

    /// Whether a process has exited unexpectedly, which is recorded.
    fn has_ended(&mut self, name: &str) -> bool {
        self.launcher.reap(name).map(|report| self.ended.push(report)).is_some()
    }

    /// Starts a server on a machine, unless it runs.
    fn spawn(&mut self, end: End, name: &str, role: &str, file: &Path) -> Result<(), ChaosError> {
        if self.launcher.get(name).is_none() {
            self.launcher.spawn(name, network::on(end, &self.evenkeel), role, file)?;
        }
        Ok(())
    }

    /// Writes the configuration of a machine's node; returns the file.
    fn write_node_file(&mut self, at: usize) -> Result<PathBuf, ChaosError> {
        let Machine { node, replaces, .. } = self.machines[at];
        let replaces = replaces.map(|lost| format!("node.replaces = {lost}")).unwrap_or_default();
        let cluster = format!(
            "cluster = {{ replace_after_seconds = {REPLACE_AFTER_SECONDS}, metadata = {:?} }}",
            metadata::addresses()
        );
        self.files.nodes = members(&self.machines);
        Ok(self.files.node(node, &[&replaces, &cluster, SMALL_STORAGE])?)
    }

    /// Writes the router's configuration with this route cache size.
    fn write_router_file(&self, cached_routes: usize) -> Result<PathBuf, ChaosError> {
        let seeds =
            Vec::from_iter((0..MACHINES).map(|at| format!("{}:{NODE_PORT}", End::Machine(at).address())));
        let host = End::Router.address();
        let settings = format!(
            "http = {{ listen = '{host}:{HTTP_PORT}', region = 'us-east-1', workers = 2, allow_plain_http = true }}\n\
             admin = {{ listen = '{host}:{ADMIN_PORT}', allow_plain_http = true }}\n\
             cluster = {{ seeds = {seeds:?}, zone = '{ROUTER_ZONE}', cached_routes = {cached_routes} }}"
        );
        Ok(self.files.router("router.toml", &[&settings])?)
    }
}

/// The nodes that have not left.
fn members(machines: &[Machine]) -> Vec<NodeEntry> {
    let entry = |(at, machine): (usize, &Machine)| NodeEntry {
        id: machine.node,
        zone: ZONES[at % ZONES.len()].to_owned(),
        host: End::Machine(at).address().to_string(),
        port: NODE_PORT,
        shards: 1,
    };
    machines.iter().enumerate().filter(|(_, machine)| !machine.is_vacant).map(entry).collect()
}

fn system(path: &Path) -> impl FnOnce(std::io::Error) -> ChaosError {
    let what = path.display().to_string();
    move |error| ChaosError::System { what, reason: error.to_string() }
}
