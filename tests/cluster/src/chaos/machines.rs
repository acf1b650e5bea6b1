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
use std::cell::Cell;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Two per zone, so that lost replicas can be rebuilt within the zone.
pub const MACHINES: usize = 6;
/// Nodes that have a certificate: the first ones, and those that come later.
const NODES_MAX: u32 = 256;
/// The zones they are in, in turn.
pub const ZONES: [&str; 3] = ["a", "b", "c"];
/// Catalogue replicas, initially on the first machines.
const CATALOGUE_REPLICAS: usize = 3;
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
const POLL_PERIOD: Duration = Duration::from_millis(10);

struct Process {
    child: Child,
    /// Gets a message when the process has said that it is ready.
    ready: mpsc::Receiver<()>,
    /// Whether that message was received.
    is_ready: Cell<bool>,
}

struct Machine {
    /// The node on it, or the last one that was.
    node: u32,
    /// The node that this one replaced, if any.
    replaces: Option<u32>,
    /// Whether the node has left permanently, and no other has come yet.
    is_vacant: bool,
    process: Option<Process>,
    is_stopped: bool,
}

impl Machine {
    fn new(node: u32, replaces: Option<u32>) -> Machine {
        Machine { node, replaces, is_vacant: false, process: None, is_stopped: false }
    }
}

pub struct Machines {
    evenkeel: PathBuf,
    data: PathBuf,
    cluster: String,
    machines: Vec<Machine>,
    router: Option<Process>,
    metadata: [Option<Process>; metadata::SERVERS.len()],
    hosts: Vec<usize>,
    is_formed: bool,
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
        let mut machines = Machines {
            evenkeel: evenkeel.to_owned(),
            data: data.to_owned(),
            cluster: format!("{cluster:032x}"),
            machines: (1..=MACHINES as u32).map(|node| Machine::new(node, None)).collect(),
            router: None,
            metadata: Default::default(),
            hosts: (0..MACHINES).collect(),
            is_formed: false,
            slow_disk: SlowDisk::find(data),
            ended: Vec::new(),
        };
        let certificates = evenkeel_local::certificates::create(&data.join("certs"), NODES_MAX);
        certificates.map_err(|error| ChaosError::NotRun(error.to_string()))?;
        for at in 0..MACHINES {
            machines.start_node(at)?;
        }
        for at in 0..MACHINES {
            let process = machines.machines[at].process.as_ref().expect("started above");
            await_ready(process, &End::Machine(at).to_string())?;
        }
        machines.is_formed = true;
        (0..MACHINES).try_for_each(|at| machines.write_node_file(at).map(|_| ()))?;
        machines.start_metadata()?;
        for server in machines.metadata.iter().flatten() {
            await_ready(server, "a metadata server")?;
        }
        machines.write_client_files()?;
        machines.start_router()?;
        await_ready(machines.router.as_ref().expect("started above"), "the router")?;
        Ok(machines)
    }

    pub fn client_file(&self) -> PathBuf {
        self.data.join("client.toml")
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

    /// Whether the node of a machine has become ready since this was asked last.
    pub fn is_ready(&self, at: usize) -> bool {
        self.machines[at].process.as_ref().is_some_and(|process| process.ready.try_recv().is_ok())
    }

    /// Starts the node of a machine, if there is one that does not run.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_node(&mut self, at: usize) -> Result<(), ChaosError> {
        if self.machines[at].process.is_some() || self.machines[at].is_vacant {
            return Ok(());
        }
        let file = self.write_node_file(at)?;
        let name = format!("node-{}", self.machines[at].node);
        let process = self.spawn(End::Machine(at), "node", &file, &name)?;
        self.machines[at].process = Some(process);
        self.machines[at].is_stopped = false;
        Ok(())
    }

    /// Starts the router, if it does not run.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_router(&mut self) -> Result<(), ChaosError> {
        if self.router.is_none() {
            self.router =
                Some(self.spawn(End::Router, "router", &self.data.join("router.toml"), "router")?);
        }
        Ok(())
    }

    pub fn kill_node(&mut self, at: usize) {
        kill(self.machines[at].process.take());
    }

    pub fn kill_router(&mut self) {
        kill(self.router.take());
    }

    /// Tells the node of a machine to stop, and does not wait until it has.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn request_stop(&mut self, at: usize) -> Result<(), ChaosError> {
        match &self.machines[at].process {
            Some(process) => signal("TERM", process.child.id()),
            None => Ok(()),
        }
    }

    /// Waits until a node that was told to stop has ended.
    ///
    /// # Errors
    /// [`ChaosError::Stuck`] if it does not, or ends with a fault.
    pub fn await_stopped(&mut self, at: usize) -> Result<(), ChaosError> {
        let node = self.machines[at].node;
        let Some(mut process) = self.machines[at].process.take() else { return Ok(()) };
        let what = format!("node {node}, which was told to stop");
        match wait(&mut process.child, STOPPED_WITHIN) {
            Some(status) if status.success() => Ok(()),
            // The process had just been started, and did not catch signals yet.
            Some(status) if status.signal() == Some(SIGTERM) && process.ready.try_recv().is_err() => Ok(()),
            Some(status) => Err(ChaosError::Stuck { what, reason: format!("ended with {status}") }),
            None => {
                kill(Some(process));
                Err(ChaosError::Stuck { what, reason: format!("still ran after {STOPPED_WITHIN:?}") })
            }
        }
    }

    /// Suspends the process of a machine, or lets it go on (SIGSTOP, SIGCONT).
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn hold(&mut self, at: usize, stopped: bool) -> Result<(), ChaosError> {
        let machine = &mut self.machines[at];
        match &machine.process {
            Some(process) if machine.is_stopped != stopped => {
                machine.is_stopped = stopped;
                signal(if stopped { "STOP" } else { "CONT" }, process.child.id())
            }
            _ => Ok(()),
        }
    }

    /// Makes the disk of a machine slow, or fast again; returns whether a control group does it.
    pub fn slow(&mut self, at: usize, slow: bool) -> bool {
        let process = self.machines[at].process.as_ref().map(|process| process.child.id());
        process.is_none_or(|process| self.slow_disk.hold(process, slow))
    }

    /// Kills a machine's node and wipes its disk, leaving it vacant. Returns the node id.
    ///
    /// # Errors
    /// If files refuse.
    pub fn lose(&mut self, at: usize) -> Result<u32, ChaosError> {
        self.kill_node(at);
        let lost = self.machines[at].node;
        let directory = self.data.join(format!("node-{lost}"));
        fs::remove_dir_all(&directory).map_err(system(&directory))?;
        self.machines[at].is_vacant = true;
        Ok(lost)
    }

    /// Shuts a machine's node down permanently, leaving it vacant.
    ///
    /// # Errors
    /// As for [`Machines::await_stopped`].
    pub fn shut_down(&mut self, at: usize) -> Result<(), ChaosError> {
        self.request_stop(at)?;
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
            if let Some(status) = ended(&mut self.machines[at].process) {
                let node = self.machines[at].node;
                self.ended.push(format!("node {node}: {status}; {}", self.log_tail(&format!("node-{node}"))));
                self.start_node(at)?;
            }
        }
        if let Some(status) = ended(&mut self.router) {
            self.ended.push(format!("the router: {status}; {}", self.log_tail("router")));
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
        (0..MACHINES).try_for_each(|at| self.request_stop(at))?;
        (0..MACHINES).try_for_each(|at| self.await_stopped(at))
    }

    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = network::on(End::Clients, &self.evenkeel);
        command.args(words).arg("--cluster").arg(self.client_file());
        command
    }

    fn log_tail(&self, name: &str) -> String {
        let logged = fs::read_to_string(self.log(name)).unwrap_or_default();
        logged.lines().last().unwrap_or_default().to_owned()
    }

    fn log(&self, name: &str) -> PathBuf {
        self.data.join(format!("{name}.log"))
    }

    fn spawn(&self, end: End, command: &str, file: &Path, name: &str) -> Result<Process, ChaosError> {
        let log = self.log(name);
        let log_file = fs::OpenOptions::new().create(true).append(true).open(&log).map_err(system(&log))?;
        let mut child = network::on(end, &self.evenkeel)
            .args([command, "--attached", "--config"])
            .arg(file)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log_file)
            .spawn()
            .map_err(system(&self.evenkeel))?;
        let output = child.stdout.take().expect("piped");
        let (sender, ready) = mpsc::channel();
        thread::spawn(move || listen(output, &sender));
        Ok(Process { child, ready, is_ready: Cell::default() })
    }

    /// Writes the configuration of a machine's node; returns the file.
    fn write_node_file(&self, at: usize) -> Result<PathBuf, ChaosError> {
        let Machine { node, replaces, .. } = self.machines[at];
        let replaces = replaces.map(|lost| format!("replaces = {lost}\n")).unwrap_or_default();
        // Later the catalogue may be anywhere, and nodes find it by each other.
        let initial: Vec<u32> = if self.is_formed {
            Vec::new()
        } else {
            self.machines[..CATALOGUE_REPLICAS].iter().map(|machine| machine.node).collect()
        };
        let mut text = format!(
            "[node]\nid = {node}\ndata = \"data\"\npin = false\n{replaces}\n[cluster]\nid = \"{}\"\n\
             catalogue_nodes = {initial:?}\nform = {}\nreplace_after_seconds = {REPLACE_AFTER_SECONDS}\n\
             metadata = {:?}\n",
            self.cluster,
            !self.is_formed,
            metadata::addresses(),
        );
        text += &self.listed_nodes();
        text += &tls("../certs", &format!("node-{node}"));
        text += "\n[storage]\nwal_segment_bytes = 8388608\nwal_bytes_max = 134217728\n\
                 memtable_bytes_max = 33554432\npage_cache_bytes = 16777216\n";
        let directory = self.data.join(format!("node-{node}"));
        fs::create_dir_all(&directory).map_err(system(&directory))?;
        write(&directory.join("node.toml"), &text)
    }

    /// The nodes that there are, as files list them.
    fn listed_nodes(&self) -> String {
        let there = self.machines.iter().enumerate().filter(|(_, machine)| !machine.is_vacant);
        let listed = there.map(|(at, machine)| {
            let (id, zone, host) = (machine.node, ZONES[at % ZONES.len()], End::Machine(at).address());
            format!(
                "\n[[cluster.nodes]]\nid = {id}\nzone = \"{zone}\"\nhost = \"{host}\"\nport = {NODE_PORT}\nshards = 1\n"
            )
        });
        listed.collect()
    }

    fn seeds() -> Vec<String> {
        (0..MACHINES).map(|at| format!("{}:{NODE_PORT}", End::Machine(at).address())).collect()
    }

    fn write_client_files(&self) -> Result<(), ChaosError> {
        let (seeds, cluster) = (Machines::seeds(), &self.cluster);
        let client = format!(
            "seeds = {seeds:?}\ncluster = \"{cluster}\"\nkey_file = \"users.key\"\n{}",
            tls("certs", "client")
        );
        write(&self.client_file(), &client)?;
        self.write_router_file(CACHED_ROUTES)
    }

    /// Writes the router's configuration with this route cache size.
    fn write_router_file(&self, cached_routes: usize) -> Result<(), ChaosError> {
        let (seeds, cluster, host) = (Machines::seeds(), &self.cluster, End::Router.address());
        let router = format!(
            "[http]\nlisten = \"{host}:{HTTP_PORT}\"\nregion = \"us-east-1\"\nworkers = 2\nallow_plain_http = true\n\n\
             [admin]\nlisten = \"{host}:{ADMIN_PORT}\"\nallow_plain_http = true\n\n\
             [cluster]\nid = \"{cluster}\"\nseeds = {seeds:?}\n\
             zone = \"{ROUTER_ZONE}\"\ncached_routes = {cached_routes}\n\n[authentication]\nmode = \"off\"\n{}",
            tls("certs", "router")
        );
        write(&self.data.join("router.toml"), &router).map(|_| ())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.kill_router();
        self.kill_metadata();
        (0..MACHINES).for_each(|at| self.kill_node(at));
    }
}

fn tls(directory: &str, role: &str) -> String {
    format!(
        "\n[tls]\nca = \"{directory}/ca.pem\"\ncertificate = \"{directory}/{role}.pem\"\nkey = \"{directory}/{role}.key\"\n"
    )
}

fn write(path: &Path, text: &str) -> Result<PathBuf, ChaosError> {
    fs::write(path, text).map_err(system(path))?;
    Ok(path.to_owned())
}

fn system(path: &Path) -> impl FnOnce(std::io::Error) -> ChaosError {
    let what = path.display().to_string();
    move |error| ChaosError::System { what, reason: error.to_string() }
}

/// Passes on that the process is ready, then reads the rest of its output and ignores it.
fn listen(output: impl Read, ready: &mpsc::Sender<()>) {
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        if line.starts_with("ready") {
            // Only the first start has a receiver.
            let _ = ready.send(());
        }
    }
}

fn await_ready(process: &Process, what: &str) -> Result<(), ChaosError> {
    let received = process.ready.recv_timeout(READY_WITHIN);
    process.is_ready.set(received.is_ok());
    received
        .map_err(|_| ChaosError::NotRun(format!("{what} is not ready after {READY_WITHIN:?}, or has ended")))
}

fn ended(process: &mut Option<Process>) -> Option<ExitStatus> {
    let status = process.as_mut()?.child.try_wait().ok()??;
    *process = None;
    Some(status)
}

fn wait(child: &mut Child, at_most: Duration) -> Option<ExitStatus> {
    let began = Instant::now();
    while began.elapsed() < at_most {
        if let Ok(Some(status)) = child.try_wait() {
            return Some(status);
        }
        thread::sleep(POLL_PERIOD);
    }
    None
}

fn kill(process: Option<Process>) {
    if let Some(mut process) = process {
        // Both fail only if the process has ended already.
        let _ = process.child.kill();
        let _ = process.child.wait();
    }
}

fn signal(name: &str, process: u32) -> Result<(), ChaosError> {
    let sent = Command::new("kill").args([&format!("-{name}"), &process.to_string()]).status();
    match sent {
        Ok(status) if status.success() => Ok(()),
        // The process has ended by itself; the next check will notice that.
        Ok(_) => Ok(()),
        Err(error) => Err(ChaosError::System { what: "kill".to_owned(), reason: error.to_string() }),
    }
}
