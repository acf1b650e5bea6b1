//! Process guards, signals, and the pids and health of `evenkeel dev --processes`.

use crate::{Dev, block_until, until};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A process that is killed when this is dropped.
pub struct ChildGuard(pub Child);

impl ChildGuard {
    pub fn spawn(command: &mut Command) -> ChildGuard {
        ChildGuard(command.spawn().expect("the binary starts"))
    }

    /// Reads the first line of standard output, and closes the pipe.
    pub fn first_line(&mut self) -> String {
        let mut line = String::new();
        BufReader::new(self.0.stdout.take().expect("piped")).read_line(&mut line).expect("text");
        line
    }

    #[track_caller]
    pub fn until_exit(&mut self) -> ExitStatus {
        block_until!(status = self.0.try_wait().expect("it is our child"), status.is_some())
            .expect("it has exited")
    }
}

impl Deref for ChildGuard {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for ChildGuard {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The id of the process with this name, such as `node-1`, while it is watched.
pub fn pid(data: &Path, name: &str) -> Option<u32> {
    std::fs::read_to_string(data.join(format!("{name}.pid"))).ok()?.trim().parse().ok()
}

pub fn signal(name: &str, pid: u32) {
    let sent = Command::new("kill").args([format!("-{name}"), pid.to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()), "kill -{name} {pid}");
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
                let _ = Command::new("kill").args(["-KILL", &pid.to_string()]).status();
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
