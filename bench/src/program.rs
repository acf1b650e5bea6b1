//! Runs a cluster from any build of `evenkeel`, and measures server CPU time.

use crate::error::{BenchError, InPhase};
use crate::machine::{TICKS_PER_SECOND, process_ticks};
use evenkeel_local::launcher::{self, Process};
use evenkeel_local::memory_mib_default;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PREALLOCATE: &str = "--preallocate";
const PHASE: &str = "program";
/// A server may preallocate gigabytes on a slow disk.
pub const READY_TIMEOUT: Duration = Duration::from_secs(600);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A running cluster, stopped on drop.
pub struct Cluster {
    /// Where the DynamoDB API listens.
    pub address: SocketAddr,
    data: PathBuf,
    process: Process,
}

impl Cluster {
    /// Runs `PROGRAM dev` with this data directory and extra arguments, and waits until it is ready. Sized so that two
    /// clusters fit in memory.
    ///
    /// # Errors
    /// If the program cannot be run or starts no cluster.
    pub fn start(program: &Path, data: &Path, arguments: &[&str]) -> Result<Cluster, BenchError> {
        // Earlier releases always preallocate their files, and lack the flag.
        let has_flag = has_dev_flag(program, PREALLOCATE);
        let mut command = launcher::dev(program, data);
        command.args(["--memory-mib", &memory_mib().to_string()]).args(has_flag.then_some(PREALLOCATE));
        let process = Process::spawn(command.args(arguments))?;
        let address = process.ready(READY_TIMEOUT)?.trim_start_matches("http://").parse().phase(PHASE)?;
        Ok(Cluster { address, data: data.to_owned(), process })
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

impl Drop for Cluster {
    fn drop(&mut self) {
        self.process.signal("TERM");
        // After the timeout it is killed.
        let _ = self.process.wait(STOP_TIMEOUT);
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
        assert!(
            refused.starts_with("sh exited before it was ready\n  sh: ") && refused.len() > 40,
            "{refused}"
        );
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
