//! Supervises nodes, metadata servers and routers as child processes.
//!
//! Each has a pid file in the cluster directory. A process that exits is restarted after a delay, unless restarts are
//! disabled for it or it is a node that was removed from the cluster. Each shuts down gracefully when its standard
//! input closes: on a stop request, or when this process exits for any reason.

use crate::error::LocalError;
use crate::launcher::attached;
use crate::{LocalConfig, layout, warn, warn_missing};
use evenkeel_node::REMOVED_STATUS;
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Delay before an exited process is restarted.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// Timeout for the processes of an earlier run to exit.
const PREVIOUS_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a process may take to stop before a message says which one is being waited for.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval while a process ends.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub struct Program {
    /// Its name: `node-1`, `metadata-1`, `router`.
    pub name: String,
    /// The subcommand.
    pub command: &'static str,
    pub config: PathBuf,
    pub pid_file: PathBuf,
    binary: Option<PathBuf>,
    environment: Vec<(OsString, OsString)>,
}

impl Program {
    pub fn new(cluster: &LocalConfig, name: String, command: &'static str, config: PathBuf) -> Program {
        let pid_file = cluster.data.join(format!("{name}.pid"));
        let (binary, environment) = (cluster.program.clone(), cluster.environment(command));
        Program { name, command, config, pid_file, binary, environment }
    }

    fn spawn(&self) -> std::io::Result<Child> {
        let mut command = Command::new(self.binary.clone().map_or_else(std::env::current_exe, Ok)?);
        command.envs(self.environment.iter().cloned());
        attached(&mut command, self.command, &self.config).spawn()
    }

    /// Waits for any process left from an earlier run to exit.
    pub fn await_previous(&self) -> Result<(), LocalError> {
        let started = Instant::now();
        while let Some(pid) = self.old_pid() {
            if started.elapsed() > PREVIOUS_TIMEOUT {
                return Err(LocalError::StillAlive { name: self.name.clone(), pid });
            }
            thread::sleep(STOP_POLL_INTERVAL);
        }
        Ok(())
    }

    /// The id in the file, if a process of that id runs this program.
    fn old_pid(&self) -> Option<u32> {
        let pid: u32 = fs::read_to_string(&self.pid_file).ok()?.trim().parse().ok()?;
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let config = self.config.to_str()?.as_bytes();
        command.split(|&byte| byte == 0).any(|argument| argument == config).then_some(pid)
    }
}

pub struct SupervisedProcess {
    name: String,
    pid_file: PathBuf,
    input: Arc<Mutex<Input>>,
    /// Dropped to end the pause before a restart.
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

/// The standard input that keeps the process running.
#[derive(Default)]
struct Input {
    held: Option<ChildStdin>,
    stopping: bool,
    /// Whether the next exit was requested by [`restart`].
    restarting: bool,
}

/// Starts processes and waits until all are ready. If some exit first, `can_run` gets their indexes and decides whether
/// to continue without them.
///
/// # Errors
/// The first process that failed to start or exited before it was ready, or cancellation. All processes are then
/// stopped.
pub fn start(
    programs: Vec<Program>,
    can_run: impl Fn(&[usize]) -> bool,
    cancel: &AtomicBool,
) -> Result<Vec<SupervisedProcess>, LocalError> {
    let mut watched = Vec::new();
    let mut waiting = Vec::new();
    for program in programs {
        let (ready, is_ready) = mpsc::channel();
        watched.push(watch(program, ready));
        waiting.push(is_ready);
    }
    let mut missing = Vec::new();
    for (index, is_ready) in waiting.into_iter().enumerate() {
        let Err(error) = await_ready(&is_ready, cancel) else { continue };
        missing.push(index);
        if matches!(error, LocalError::Cancelled) || !can_run(&missing) {
            stop(watched);
            return Err(error);
        }
        warn_missing(&error);
    }
    // Missing processes are not supervised.
    let mut index = 0..;
    watched.retain(|_| !missing.contains(&index.next().expect("it has no end")));
    Ok(watched)
}

fn await_ready(
    is_ready: &mpsc::Receiver<Result<(), LocalError>>,
    cancel: &AtomicBool,
) -> Result<(), LocalError> {
    loop {
        match is_ready.recv_timeout(STOP_POLL_INTERVAL) {
            Ok(ready) => return ready,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            Err(RecvTimeoutError::Timeout) if cancel.load(Ordering::Relaxed) => {
                return Err(LocalError::Cancelled);
            }
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
}

/// Disables restarts of the process with this pid file.
pub fn keep_down(watched: &[SupervisedProcess], pid_file: &Path) {
    for process in watched.iter().filter(|process| process.pid_file == pid_file) {
        lock(&process.input).stopping = true;
    }
}

/// Stops the process with this name gracefully. Its supervisor starts it again at once.
pub fn restart(watched: &[SupervisedProcess], name: &str) {
    for process in watched.iter().filter(|process| process.name == name) {
        let mut input = lock(&process.input);
        input.restarting = true;
        input.held = None;
    }
}

/// Stops processes gracefully and concurrently.
pub fn stop(watched: Vec<SupervisedProcess>) {
    for process in &watched {
        let mut input = lock(&process.input);
        input.stopping = true;
        input.held = None;
    }
    for process in watched {
        let SupervisedProcess { name, pid_file, stop, thread, .. } = process;
        drop(stop);
        let started = Instant::now();
        while !thread.is_finished() && started.elapsed() < STOP_TIMEOUT {
            thread::sleep(STOP_POLL_INTERVAL);
        }
        if !thread.is_finished() {
            let pid = fs::read_to_string(&pid_file).unwrap_or_default();
            warn(format_args!(
                "{name} (process {}) has not stopped yet; use `kill -9` to force it",
                pid.trim()
            ));
        }
        thread.join().expect("a watch does not panic");
    }
}

fn watch(program: Program, ready: mpsc::Sender<Result<(), LocalError>>) -> SupervisedProcess {
    let (stop, stopped) = mpsc::channel();
    let input = Arc::new(Mutex::new(Input::default()));
    let (name, pid_file) = (program.name.clone(), program.pid_file.clone());
    let shared = Arc::clone(&input);
    let thread = thread::spawn(move || {
        run_until_stopped(&program, &shared, &stopped, ready);
        let _ = fs::remove_file(&program.pid_file);
    });
    SupervisedProcess { name, pid_file, input, stop, thread }
}

fn run_until_stopped(
    program: &Program,
    input: &Mutex<Input>,
    stopped: &mpsc::Receiver<()>,
    ready: mpsc::Sender<Result<(), LocalError>>,
) {
    let mut ready = Some(ready);
    loop {
        let ended = run_once(program, input, &mut ready);
        if lock(input).stopping {
            return;
        }
        if std::mem::take(&mut lock(input).restarting) && ended.as_ref().is_ok_and(ExitStatus::success) {
            continue;
        }
        let is_removed = ended.as_ref().is_ok_and(|status| status.code() == Some(i32::from(REMOVED_STATUS)));
        let reason = match ended {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        if let Some(ready) = ready.take() {
            let name = program.name.clone();
            // Startup may have been aborted because of another process.
            let _ = ready.send(Err(LocalError::Process { name, reason }));
            return;
        }
        if is_removed {
            warn_missing(&format_args!("{} was removed from the cluster", program.name));
            return;
        }
        warn(format_args!("{} exited unexpectedly ({reason}); restarting it", program.name));
        if stopped.recv_timeout(RESTART_PAUSE) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

/// Runs the process until it exits.
fn run_once(
    program: &Program,
    input: &Mutex<Input>,
    ready: &mut Option<mpsc::Sender<Result<(), LocalError>>>,
) -> std::io::Result<ExitStatus> {
    let mut child = program.spawn()?;
    if let Err(error) = layout::write(&program.pid_file, &format!("{}\n", child.id())) {
        warn(format_args!("{}: {error}", program.name));
    }
    {
        let mut input = lock(input);
        input.held = child.stdin.take().filter(|_| !input.stopping);
    }
    if let Some(output) = child.stdout.take() {
        let mut output = BufReader::new(output);
        let mut line = String::new();
        if output.read_line(&mut line)? > 0
            && let Some(ready) = ready.take()
        {
            let _ = ready.send(Ok(()));
        }
        // Discard the remaining output until the process exits.
        std::io::copy(&mut output.by_ref(), &mut std::io::sink())?;
    }
    child.wait()
}

fn lock(input: &Mutex<Input>) -> MutexGuard<'_, Input> {
    input.lock().unwrap_or_else(PoisonError::into_inner)
}
