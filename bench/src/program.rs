//! Runs a cluster from any build of `evenkeel`, and measures server CPU time.

use crate::error::BenchError;
use crate::machine::{TICKS_PER_SECOND, process_ticks};
use evenkeel_local::memory_mib_default;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

const PREALLOCATE: &str = "--preallocate";
const PHASE: &str = "program";
/// The ready line's prefix, followed by the address.
const READY: &str = "ready: http://";
/// Graceful shutdown timeout, and its poll interval.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running cluster, stopped on drop.
pub struct Cluster {
    /// Where the DynamoDB API listens.
    pub address: SocketAddr,
    data: PathBuf,
    _running: RunningProcess,
}

/// The process and its stdout, of which only the first line is read.
struct RunningProcess(Child, BufReader<ChildStdout>);

impl Cluster {
    /// Runs `PROGRAM dev` with this data directory and extra arguments, and waits until it is ready. Sized so that two
    /// clusters fit in memory.
    ///
    /// # Errors
    /// If the program cannot be run or starts no cluster.
    pub fn start(program: &Path, data: &Path, arguments: &[&str]) -> Result<Cluster, BenchError> {
        let log = data.with_extension("log");
        let errors = File::create(&log).map_err(|source| BenchError::File { path: log.clone(), source })?;
        // Earlier releases always preallocate their files, and lack the flag.
        let has_flag = has_dev_flag(program, PREALLOCATE);
        let spawned = Command::new(program)
            .args(["dev", "--port", "0", "--memory-mib"])
            .arg(memory_mib().to_string())
            .arg("--data")
            .arg(data)
            .args(has_flag.then_some(PREALLOCATE))
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(errors)
            .spawn();
        let mut child = spawned.map_err(|source| BenchError::File { path: program.to_owned(), source })?;
        let output = BufReader::new(child.stdout.take().expect("it was asked for"));
        let mut running = RunningProcess(child, output);
        let mut line = String::new();
        // If reading fails, there is no such line.
        let _ = running.1.read_line(&mut line);
        match line.trim().strip_prefix(READY).and_then(|address| address.parse().ok()) {
            Some(address) => Ok(Cluster { address, data: data.to_owned(), _running: running }),
            None => {
                drop(running);
                let stderr = fs::read_to_string(&log).unwrap_or_default();
                let reason = format!("{} dev did not start: {line}{}", program.display(), stderr.trim());
                Err(BenchError::Phase { phase: PHASE, reason })
            }
        }
    }

    /// Total CPU time of the node and router processes.
    ///
    /// # Errors
    /// One of them does not run.
    pub fn processor_time(&self) -> Result<Duration, BenchError> {
        let pid_files =
            ["node-1", "node-2", "node-3", "router"].map(|name| self.data.join(format!("{name}.pid")));
        processor_time(&pid_files).ok_or_else(|| {
            let reason = format!("not every process of {} runs", self.data.display());
            BenchError::Phase { phase: PHASE, reason }
        })
    }
}

/// The memory budget of a [`Cluster`].
pub fn memory_mib() -> u32 {
    memory_mib_default() / 2
}

/// Whether `PROGRAM dev` has this flag, which earlier releases may lack.
pub fn has_dev_flag(program: &Path, flag: &str) -> bool {
    let help = Command::new(program).args(["dev", "--help"]).output();
    help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains(flag))
}

/// Total CPU time of these processes; `None` if there are none or it is unavailable.
pub fn processor_time(pid_files: &[PathBuf]) -> Option<Duration> {
    let ticks = |file: &PathBuf| {
        let pid = fs::read_to_string(file).ok()?;
        process_ticks(&fs::read_to_string(format!("/proc/{}/stat", pid.trim())).ok()?)
    };
    let ticks: Vec<u64> = pid_files.iter().map(ticks).collect::<Option<_>>()?;
    let all = ticks.iter().sum::<u64>() as f64;
    (!ticks.is_empty()).then(|| Duration::from_secs_f64(all / TICKS_PER_SECOND))
}

impl Drop for RunningProcess {
    fn drop(&mut self) {
        // It fails only if the process has ended already.
        let _ = Command::new("kill").arg(self.0.id().to_string()).stderr(Stdio::null()).status();
        let began = Instant::now();
        while matches!(self.0.try_wait(), Ok(None)) {
            if began.elapsed() > STOP_TIMEOUT {
                let _ = self.0.kill();
            }
            sleep(POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_start_reports_the_program_and_its_output() {
        let directory = tempfile::tempdir().unwrap();
        let start = |program: &str| {
            let started = Cluster::start(Path::new(program), &directory.path().join("a"), &[]);
            started.err().map(|error| error.to_string()).unwrap_or_default()
        };
        // The shell looks for a script of this name.
        let refused = start("sh");
        assert!(refused.contains("sh dev did not start: ") && refused.len() > 40, "{refused}");
        assert!(start("./not-built").contains("not-built: "));
    }

    #[test]
    fn cpu_time_covers_the_processes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), format!("{}\n", std::process::id())).unwrap();
        assert!(processor_time(&[file.path().to_owned()]).is_some());
        assert_eq!(processor_time(&[]), None);
        assert_eq!(processor_time(&[PathBuf::from("nowhere")]), None);
    }
}
