//! The launcher's processes and signals with panics for errors, and the pids and health of `evenkeel dev --processes`.

use crate::{Dev, HANG_TIMEOUT, binary, block_until, until};
use evenkeel_local::LocalError;
use evenkeel_local::launcher::{self, Process};
use serde_json::Value;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A process that is killed when this is dropped. If the test has failed, its output is printed then.
pub struct ChildGuard(Process);

/// Unlike `expect`, this prints the log in an error as lines.
#[track_caller]
pub fn or_panic<T>(result: Result<T, LocalError>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

impl ChildGuard {
    #[track_caller]
    pub fn spawn(command: &mut Command) -> ChildGuard {
        ChildGuard(or_panic(Process::spawn(command)))
    }

    /// Starts a server as a service manager would, with variables that override its file.
    pub fn server(role: &str, config: &Path, variables: &[(&str, &str)]) -> ChildGuard {
        ChildGuard::spawn(binary::command(&[role, "--config"]).arg(config).envs(variables.iter().copied()))
    }

    /// Waits for the line `ready`, and returns the URL in it, if any.
    #[track_caller]
    pub fn until_ready(&self) -> String {
        or_panic(self.ready(HANG_TIMEOUT))
    }

    /// Waits for the first line of standard output.
    #[track_caller]
    pub fn first_line(&self) -> String {
        block_until!(self.has_closed_output() || !self.stdout().is_empty());
        self.stdout().split_inclusive('\n').next().unwrap_or_default().to_owned()
    }

    /// Waits for a line that contains this text, and returns it.
    #[track_caller]
    pub fn until_logged(&self, text: &str) -> String {
        block_until!(self.has_closed_output() || self.logged().contains(text));
        let line = self.logged().lines().find(|line| line.contains(text)).map(str::to_owned);
        line.unwrap_or_else(|| panic!("it never printed {text:?}"))
    }

    #[track_caller]
    pub fn until_exit(&mut self) -> ExitStatus {
        or_panic(self.wait(HANG_TIMEOUT))
    }
}

impl Deref for ChildGuard {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.0
    }
}

impl DerefMut for ChildGuard {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.0
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("process {} had printed:\n{}", self.id(), self.logged());
        }
    }
}

/// The id of the process with this name, such as `node-1`, while it is watched.
pub fn pid(data: &Path, name: &str) -> Option<u32> {
    std::fs::read_to_string(data.join(format!("{name}.pid"))).ok()?.trim().parse().ok()
}

pub fn signal(name: &str, pid: u32) {
    launcher::signal(name, pid).unwrap_or_else(|error| panic!("SIG{name} to {pid}: {error}"));
    // Threads run on until the one that takes the signal is scheduled, and may serve a request meanwhile.
    while name == "STOP" && has_running_thread(pid) {
        thread::yield_now();
    }
}

fn has_running_thread(pid: u32) -> bool {
    let is_running = |thread: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The kernel's workers for io_uring may stay in an uninterruptible wait.
        let is_kernel = stat.contains("(iou-");
        !is_kernel && stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(['R', 'S']))
    };
    std::fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| threads.flatten().any(is_running))
}

/// Processes that are killed again whenever they have been started again. They may come back once this is dropped.
pub struct KeptDown {
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl KeptDown {
    /// Kills the processes with these names.
    pub fn new(data: &Path, names: &[&str]) -> KeptDown {
        let kill = |data: &Path, name: &str| {
            if let Some(pid) = pid(data, name).filter(|pid| is_of(data, *pid)) {
                // It fails only if the process has just ended.
                let _ = launcher::signal("KILL", pid);
            }
        };
        names.iter().for_each(|name| kill(data, name));
        let (data, names): (PathBuf, Vec<String>) =
            (data.to_owned(), names.iter().map(ToString::to_string).collect());
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&is_over);
        let thread = thread::spawn(move || {
            while !ends.load(Ordering::Relaxed) {
                names.iter().for_each(|name| kill(&data, name));
                thread::sleep(Duration::from_millis(10));
            }
        });
        KeptDown { is_over, thread: Some(thread) }
    }
}

impl Drop for KeptDown {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        // The thread only kills, and cannot panic.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Whether a process runs on a file in this directory: its id may have been given to another one.
fn is_of(data: &Path, pid: u32) -> bool {
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&arguments).contains(&*data.to_string_lossy())
}

pub async fn partitions(dev: &Dev) -> Vec<Value> {
    let mut command = dev.command(&["partition", "list", "--output", "json"]);
    // Writers of the test go on meanwhile.
    let listing = tokio::task::spawn_blocking(move || command.output());
    let listed = listing.await.expect("it does not panic").expect("the binary starts");
    assert!(listed.status.success(), "{listed:?}");
    serde_json::from_slice(&listed.stdout).expect("a JSON array")
}

/// Waits until every partition of a cluster with one table has three replicas that answer.
pub async fn until_synced(dev: &Dev) {
    let is_whole = |partition: &Value| {
        let replicas = partition["replicas"].as_array().expect("an array");
        partition["leader"].is_object()
            && replicas.len() == 3
            && replicas
                .iter()
                .all(|replica| replica["role"].is_string() && replica["lag"].as_u64() < Some(100))
    };
    until!(listed = partitions(dev).await, listed.len() == 4 && listed.iter().all(is_whole));
}
