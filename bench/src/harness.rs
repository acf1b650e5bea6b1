//! What the experiments share: a working directory, a cluster, a client, helper threads and result files.

use crate::error::{BenchError, InPhase};
use crate::load;
use crate::plot::{self, Span, Timeline};
use clap::Args;
use evenkeel_client_core::{Client, ClientConfig, NodeId, PartitionDescription};
use evenkeel_driver::{Core, CoreConfig, run_core};
use evenkeel_local::{LocalCluster, LocalConfig, launcher};
use evenkeel_process::build::{IS_UNOPTIMISED, UNOPTIMISED};
use serde::Serialize;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

const SECONDS_MAX: f64 = 3600.0;
const ITEMS_MAX: u64 = 100_000_000;

/// The `--data` flag.
#[derive(Args, Clone, Debug, Default)]
pub struct DataDirectory {
    /// Parent directory for temporary data; its file system must support direct I/O [default: the system's temporary
    /// directory, or the current one if that is in memory].
    #[arg(id = "data", long = "data", value_name = "DIR")]
    pub parent: Option<PathBuf>,
}

impl DataDirectory {
    /// Creates the working directory and prints its path.
    pub fn create(&self) -> Result<TempDir, BenchError> {
        let directory = temporary_directory(self.parent.as_deref())?;
        println!("measuring in {}", directory.path().display());
        Ok(directory)
    }
}

/// Rejects invalid durations and round counts.
pub fn check_span(seconds: f64, rounds: u32) -> Result<(), BenchError> {
    check_seconds("--seconds", seconds)?;
    if rounds == 0 {
        return Err(BenchError::Argument { flag: "--rounds", reason: "at least one is needed".to_owned() });
    }
    Ok(())
}

/// Rejects an invalid duration.
pub fn check_seconds(flag: &'static str, seconds: f64) -> Result<(), BenchError> {
    if seconds > 0.0 && seconds <= SECONDS_MAX {
        return Ok(());
    }
    let reason = format!("must be more than 0 and at most {SECONDS_MAX}, not {seconds}");
    Err(BenchError::Argument { flag, reason })
}

/// Rejects a table whose item numbers, which the load sorts, would take gigabytes of memory.
pub(crate) fn check_items(items: u64) -> Result<(), BenchError> {
    if items <= ITEMS_MAX {
        return Ok(());
    }
    let reason = format!("that takes {items} items; the limit is {ITEMS_MAX}");
    Err(BenchError::Argument { flag: "--ratio", reason })
}

/// A temporary directory that supports direct I/O: the system default, unless that is in memory.
pub fn temporary_directory(parent: Option<&Path>) -> Result<TempDir, BenchError> {
    let parent = match parent {
        Some(parent) if parent.exists() && !parent.is_dir() => {
            let reason =
                format!("{} is not a directory; name a directory for the temporary data", parent.display());
            return Err(BenchError::Argument { flag: "--data", reason });
        }
        Some(parent) => parent.to_owned(),
        None => Some(std::env::temp_dir())
            .filter(|system| !evenkeel_node::is_memory_backed(system))
            .unwrap_or_else(|| PathBuf::from(".")),
    };
    let created = fs::create_dir_all(&parent)
        .and_then(|()| tempfile::Builder::new().prefix("evenkeel-bench-").tempdir_in(&parent));
    created.map_err(|source| BenchError::Directory { path: parent, source })
}

/// A cluster whose nodes and routers are separate processes.
pub fn multi_process(data: &Path) -> LocalConfig {
    LocalConfig { processes: true, ..LocalConfig::measured(data.to_owned()) }
}

/// Runs `work` on a new cluster, and stops the cluster.
pub fn with_cluster<T>(
    config: LocalConfig,
    work: impl FnOnce(&LocalCluster) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let cluster = LocalCluster::start(config)?;
    let result = work(&cluster);
    // Report the first error, not its consequences.
    let stopped = cluster.stop();
    let value = result?;
    stopped?;
    Ok(value)
}

/// Runs `work` on a new runtime that can spawn local tasks.
pub fn block_on<T>(work: impl Future<Output = Result<T, BenchError>>) -> Result<T, BenchError> {
    evenkeel_tasks::block_on_local(&load::runtime().phase("runtime")?, work)
}

/// Runs `work`, but drops it on SIGINT or SIGTERM, which deletes its data.
pub fn until_interrupted<T>(work: impl Future<Output = Result<T, BenchError>>) -> Result<T, BenchError> {
    block_on(async {
        let mut interrupt = signal(SignalKind::interrupt()).phase("signals")?;
        let mut terminate = signal(SignalKind::terminate()).phase("signals")?;
        tokio::select! {
            result = work => return result,
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Err("interrupted").phase("benchmark")
    })
}

/// Runs `work` with a new client, and closes the client.
pub fn with_client<T>(
    config: &ClientConfig,
    work: impl AsyncFnOnce(&Client) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    block_on(async {
        let client = Client::connect(config.clone()).await.phase("native client")?;
        let result = work(&client).await;
        client.close().await;
        result
    })
}

/// Runs `work` on a dedicated core with this thread name.
pub fn on_core<T: Send + 'static, Work: Future<Output = Result<T, BenchError>> + 'static>(
    name: &'static str,
    work: impl FnOnce(Core) -> Work + Send + 'static,
) -> Result<T, BenchError> {
    let config = CoreConfig::new(name);
    run_core(config, work).phase(name)?.join().phase(name)?
}

/// A thread that runs until its flag is set, at the latest on drop.
pub struct Background<T> {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> Background<T> {
    pub fn start(
        name: &'static str,
        work: impl FnOnce(Arc<AtomicBool>) -> T + Send + 'static,
    ) -> Result<Background<T>, BenchError> {
        let stop = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&stop);
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || work(flag)).phase(name)?;
        Ok(Background { stop, thread: Some(thread) })
    }

    /// Stops the thread and returns its result.
    pub fn end(mut self) -> T {
        let thread = self.thread.take().expect("it ends only once");
        drop(self);
        thread.join().expect("helper threads do not panic")
    }
}

impl<T> Drop for Background<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The node that leads a partition.
pub fn leader(partition: &PartitionDescription) -> Option<NodeId> {
    let mut replicas = partition.replicas.iter();
    replicas
        .find(|replica| replica.state.as_ref().is_ok_and(|report| report.leads))
        .map(|replica| replica.node)
}

/// Sends a signal to a process of the cluster.
pub fn send(signal: &str, pid_file: &Path) -> Result<(), BenchError> {
    let read = fs::read_to_string(pid_file);
    let pid = read.map_err(|source| BenchError::File { path: pid_file.to_owned(), source })?;
    let sent = launcher::signal(signal, pid.trim().parse().phase("signal")?);
    sent.map_err(|error| format!("SIG{signal} to {}: {error}", pid.trim())).phase("signal")
}

/// Writes the `--json` file, if requested.
pub fn write_report(file: Option<&Path>, report: &impl Serialize) -> Result<(), BenchError> {
    let Some(file) = file else { return Ok(()) };
    fs::write(file, report_json(report)?).map_err(|source| BenchError::File { path: file.to_owned(), source })
}

/// A report as JSON. An unoptimised build adds `"unoptimised": true`.
pub fn report_json(report: &impl Serialize) -> Result<String, BenchError> {
    let json = serde_json::to_string_pretty(report).phase("report")?;
    if IS_UNOPTIMISED && let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_str(&json) {
        fields.insert(UNOPTIMISED.to_owned(), true.into());
        return serde_json::to_string_pretty(&fields).phase("report");
    }
    Ok(json)
}

/// Writes the `--plot` file and prints its path.
pub fn write_plot(file: &Path, panels: &[Timeline<'_>], spans: &[Span]) -> Result<(), BenchError> {
    plot::timelines(file, panels, spans)?;
    println!("plot: {}", file.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_durations_and_directories_say_what_is_expected() {
        let error = check_span(0.0, 1).unwrap_err().to_string();
        assert_eq!(error, "--seconds: must be more than 0 and at most 3600, not 0");
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = temporary_directory(Some(file.path())).unwrap_err().to_string();
        assert!(error.starts_with("--data: ") && error.contains("is not a directory"), "{error}");
    }
}
