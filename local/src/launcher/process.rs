//! A child process whose output is collected, and that never outlives its handle.

use crate::error::LocalError;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LOG_LINES_SHOWN: usize = 5;

/// A child process, killed on drop.
pub struct Process {
    name: String,
    child: Child,
    /// Set once it is reaped, after which its id may belong to another process.
    status: Option<ExitStatus>,
    output: Arc<Mutex<Output>>,
    /// One per pipe. Each ends when the process and its children have closed that pipe.
    readers: Vec<JoinHandle<()>>,
    log: Option<PathBuf>,
}

#[derive(Default)]
struct Output {
    stdout: String,
    /// The lines of both pipes, in the order of their arrival.
    both: String,
}

impl Process {
    /// Starts a command, and collects those of its standard output and standard error that are piped.
    ///
    /// # Errors
    /// If the program cannot be run.
    pub fn spawn(command: &mut Command) -> Result<Process, LocalError> {
        let program = PathBuf::from(command.get_program());
        let mut child = command.spawn().map_err(crate::layout::file_error(&program))?;
        let output = Arc::default();
        let stdout = child.stdout.take().map(|pipe| collect(pipe, true, Arc::clone(&output)));
        let stderr = child.stderr.take().map(|pipe| collect(pipe, false, Arc::clone(&output)));
        let readers = stdout.into_iter().chain(stderr).collect();
        Ok(Process { name: program.display().to_string(), child, status: None, output, readers, log: None })
    }

    pub(super) fn named(mut self, name: &str, log: Option<PathBuf>) -> Process {
        name.clone_into(&mut self.name);
        self.log = log;
        self
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Its standard output so far.
    pub fn stdout(&self) -> String {
        lock(&self.output).stdout.clone()
    }

    /// Its standard output and standard error so far.
    pub fn logged(&self) -> String {
        lock(&self.output).both.clone()
    }

    /// The end of its log for an error message, each line after a line break and its name.
    pub fn log_tail(&self) -> String {
        let read = |file| std::fs::read_to_string(file).unwrap_or_default();
        let log = self.log.as_ref().map_or_else(|| self.logged(), read);
        let last = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_SHOWN));
        last.map(|line| format!("\n  {}: {line}", self.name)).collect()
    }

    /// Whether its output is complete.
    pub fn has_closed_output(&self) -> bool {
        self.readers.iter().all(JoinHandle::is_finished)
    }

    /// Whether it has printed the line `ready`.
    pub fn is_ready(&self) -> bool {
        matches!(self.poll_ready(), Poll::Ready(Ok(_)))
    }

    /// Waits for the line `ready`. Returns the rest of that line, which is the URL of a router or of `dev`.
    ///
    /// # Errors
    /// If it exits first, or after the timeout.
    pub fn ready(&self, timeout: Duration) -> Result<String, LocalError> {
        block(timeout, || self.poll_ready()).unwrap_or_else(|| Err(self.stuck("is not ready", timeout)))
    }

    /// The same, while other tasks of this thread continue.
    ///
    /// # Errors
    /// As for [`Process::ready`].
    pub async fn ready_async(&self, timeout: Duration) -> Result<String, LocalError> {
        let ready = suspend(timeout, || self.poll_ready()).await;
        ready.unwrap_or_else(|| Err(self.stuck("is not ready", timeout)))
    }

    /// Sends a signal, named as for [`signal`], unless it is known to have exited.
    pub fn signal(&self, name: &str) {
        if self.status.is_none() {
            signal(name, self.id()).expect("a child accepts signals until it is reaped");
        }
    }

    /// Closes its standard input, which stops a server gracefully.
    pub fn close_input(&mut self) {
        self.child.stdin = None;
    }

    /// Its status, if it has exited.
    pub fn try_wait(&mut self) -> Option<ExitStatus> {
        self.status = self.child.try_wait().expect("it is our child");
        self.status
    }

    /// Waits until it has exited and its output is complete, which includes children that share its pipes.
    ///
    /// # Errors
    /// After the timeout.
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus, LocalError> {
        block(timeout, || self.poll_exit()).ok_or_else(|| self.stuck("still runs", timeout))
    }

    /// The same, while other tasks of this thread continue.
    ///
    /// # Errors
    /// After the timeout.
    pub async fn wait_async(&mut self, timeout: Duration) -> Result<ExitStatus, LocalError> {
        suspend(timeout, || self.poll_exit()).await.ok_or_else(|| self.stuck("still runs", timeout))
    }

    fn poll_ready(&self) -> Poll<Result<String, LocalError>> {
        // Checked first, so that a line just before the exit is not missed.
        let has_closed = self.has_closed_output();
        match self.stdout().lines().find_map(|line| line.strip_prefix("ready")) {
            Some(rest) => Poll::Ready(Ok(rest.trim_start_matches([':', ' ']).to_owned())),
            None if has_closed => {
                Poll::Ready(Err(LocalError::NotReady { name: self.name.clone(), log: self.log_tail() }))
            }
            None => Poll::Pending,
        }
    }

    fn poll_exit(&mut self) -> Poll<ExitStatus> {
        self.try_wait().filter(|_| self.has_closed_output()).map_or(Poll::Pending, Poll::Ready)
    }

    fn stuck(&self, state: &'static str, timeout: Duration) -> LocalError {
        LocalError::Stuck { name: self.name.clone(), state, timeout, log: self.log_tail() }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends `TERM`, `INT`, `HUP`, `KILL`, `STOP` or `CONT` to any process.
///
/// # Errors
/// If there is no such process or signal.
pub fn signal(name: &str, pid: u32) -> io::Result<()> {
    let signal = match name {
        "TERM" => Signal::TERM,
        "INT" => Signal::INT,
        "HUP" => Signal::HUP,
        "KILL" => Signal::KILL,
        "STOP" => Signal::STOP,
        "CONT" => Signal::CONT,
        _ => return Err(io::Error::other(format!("unknown signal {name}"))),
    };
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(pid, signal)?)
}

fn collect(pipe: impl Read + Send + 'static, is_stdout: bool, output: Arc<Mutex<Output>>) -> JoinHandle<()> {
    thread::spawn(move || {
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let line = format!("{}\n", String::from_utf8_lossy(&line));
            let mut output = lock(&output);
            output.both.push_str(&line);
            if is_stdout {
                output.stdout.push_str(&line);
            }
        }
    })
}

fn lock(output: &Mutex<Output>) -> MutexGuard<'_, Output> {
    output.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Polls until the timeout, and blocks the thread in between.
fn block<T>(timeout: Duration, mut poll: impl FnMut() -> Poll<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        match poll() {
            Poll::Ready(value) => return Some(value),
            Poll::Pending if began.elapsed() >= timeout => return None,
            Poll::Pending => thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Polls until the timeout, and suspends the task in between.
async fn suspend<T>(timeout: Duration, mut poll: impl FnMut() -> Poll<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        match poll() {
            Poll::Ready(value) => return Some(value),
            Poll::Pending if began.elapsed() >= timeout => return None,
            Poll::Pending => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Stdio;

    const TIMEOUT: Duration = Duration::from_secs(240);

    fn shell(script: &str) -> Process {
        Process::spawn(Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).stderr(Stdio::piped()))
            .unwrap()
    }

    #[test]
    fn a_wait_includes_the_output_of_children() {
        let mut process = shell("(sleep 0.1; echo late >&2) & echo ready; exit 3");
        assert_eq!(process.wait(TIMEOUT).unwrap().code(), Some(3));
        assert_eq!(process.ready(TIMEOUT).unwrap(), "");
        assert!(process.stdout() == "ready\n" && process.logged().contains("late\n"));
    }

    #[tokio::test]
    async fn a_process_that_hangs_is_named_and_can_be_signalled() {
        let (mut process, short) = (shell("exec sleep 600"), Duration::from_millis(10));
        assert_eq!(process.ready_async(short).await.unwrap_err().to_string(), "sh is not ready after 10ms");
        assert_eq!(process.wait(short).unwrap_err().to_string(), "sh still runs after 10ms");
        process.signal("KILL");
        assert_eq!(process.wait_async(TIMEOUT).await.unwrap().signal(), Some(9));
    }
}
